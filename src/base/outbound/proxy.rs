//! Chooses the proxy for an address, from the conventional environment variables.

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

/// The addresses for which a client may use a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxying {
    /// None.
    Never,
    /// Only those with TLS, because the proxy could read the credentials in other requests.
    Https,
    /// Plain HTTP too, except to this machine.
    All,
}

#[derive(Debug)]
pub(crate) struct Proxies {
    http: Matcher,
    https: Matcher,
    /// The entries of `NO_PROXY` as patterns, because the library knows no wildcards and no ports.
    exempt: Vec<String>,
}

impl Proxies {
    pub(crate) fn from_environment() -> Result<Self, String> {
        Self::read(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    pub(crate) fn read(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let value = |name: &str| {
            let spellings = [variable(name), variable(&name.to_lowercase())];
            let found = spellings
                .into_iter()
                .flatten()
                .find(|text| !text.trim().is_empty());
            found.unwrap_or_default().trim().to_owned()
        };
        let matcher = |name: &str, exempt: String| {
            let name = if value(name).is_empty() {
                "ALL_PROXY"
            } else {
                name
            };
            let address = value(name);

            // The library would ignore such an address. It may have a password, so it is not shown.
            if !address.is_empty() && !is_proxy_address(&address) {
                return Err(format!(
                    "{name} must have the form http://HOST:PORT or \
                     http://USER:PASSWORD@HOST:PORT, with the user and the password percent-encoded"
                ));
            }
            Ok(Matcher::builder().all(address).no(exempt).build())
        };

        let list = value("NO_PROXY").to_lowercase().replace([' ', ';'], ",");
        Ok(Self {
            exempt: list.split(',').map(str::to_owned).collect(),
            http: matcher("HTTP_PROXY", format!("{list},localhost,127.0.0.1,::1"))?,
            https: matcher("HTTPS_PROXY", list)?,
        })
    }

    pub(crate) fn choose(&self, to: &Uri, proxying: Proxying) -> Option<Intercept> {
        let (proxy, default_port) = match proxying {
            Proxying::Https | Proxying::All if is_https(to) => (self.https.intercept(to)?, 443),
            Proxying::All => (self.http.intercept(to)?, 80),
            Proxying::Never | Proxying::Https => return None,
        };

        let host = to.host()?.to_lowercase();
        let with_port = format!("{host}:{}", to.port_u16().unwrap_or(default_port));
        let mut exempt = self.exempt.iter();
        if exempt.any(|pattern| fits(&host, pattern) || fits(&with_port, pattern)) {
            return None;
        }
        Some(proxy)
    }
}

/// Returns whether `text` equals `pattern`, in which `*` stands for any characters.
fn fits(text: &str, pattern: &str) -> bool {
    let Some((start, later)) = pattern.split_once('*') else {
        return text == pattern;
    };
    let Some(rest) = text.strip_prefix(start) else {
        return false;
    };
    let mut endings = (0..=rest.len()).filter_map(|skipped| rest.get(skipped..));
    endings.any(|ending| fits(ending, later))
}

pub(crate) fn is_https(address: &Uri) -> bool {
    address.scheme_str() == Some("https")
}

fn is_proxy_address(address: &str) -> bool {
    let matcher = Matcher::builder().all(address).build();
    let Some(proxy) = matcher.intercept(&Uri::from_static("http://any/")) else {
        return false;
    };
    let Some(authority) = proxy.uri().authority() else {
        return false;
    };

    // A password with `@` or `/` would make a part of it count as the host.
    let has_one_login = address.matches('@').count() <= 1;
    let has_path = !address.trim_end_matches('/').ends_with(authority.as_str());
    let has_valid_port = authority.port().is_some() || authority.as_str() == authority.host();
    has_one_login && !has_path && has_valid_port && !authority.host().is_empty()
}

#[cfg(test)]
mod tests {
    use super::Proxying::{All, Https, Never};
    use super::*;

    fn read(variables: &str) -> Result<Proxies, String> {
        Proxies::read(|name| {
            let mut pairs = variables.split(';').filter_map(|pair| pair.split_once('='));
            Some(pairs.find(|(known, _)| *known == name)?.1.to_owned())
        })
    }

    #[test]
    fn an_invalid_proxy_is_an_error_that_reveals_no_password() {
        for address in [
            "http://",
            "http://:3128",
            "htp://proxy:3128",
            "http://proxy:port",
            "http://proxy:99999",
            "http://pro xy:3128",
            "\"http://proxy:3128\"",
            "http://proxy/settings.pac",
            "http://me:a@hush@proxy:3128",
            "http://me:12/hush@proxy:3128",
            "http://me:12#hush@proxy:3128",
        ] {
            for name in ["HTTPS_PROXY", "http_proxy", "ALL_PROXY"] {
                let error = read(&format!("{name}={address}")).expect_err(address);
                assert!(error.starts_with(&name.to_uppercase()), "{error}");
                assert!(!error.contains("hush"), "{error}");
            }
        }
    }

    #[test]
    fn the_scheme_and_the_exemptions_choose_the_proxy() {
        for (variables, proxying, to, expected) in [
            ("", All, "https://a", None),
            ("https_proxy=p:1", Https, "https://a", Some("p")),
            (
                "HTTPS_PROXY=http://me:a%40b@p/",
                All,
                "https://a",
                Some("p"),
            ),
            (
                "HTTPS_PROXY=;ALL_PROXY=[::1]:1",
                All,
                "https://a",
                Some("[::1]"),
            ),
            ("HTTP_PROXY=p;ALL_PROXY=q", All, "http://a", Some("p")),
            ("HTTPS_PROXY=p", All, "http://a", None),
            ("ALL_PROXY=socks5://p:1", Https, "http://a", None),
            ("ALL_PROXY=p", Never, "https://a", None),
            ("ALL_PROXY=p", All, "http://localhost:1", None),
            ("ALL_PROXY=p;no_proxy=b, a", All, "http://x.a", None),
            ("HTTPS_PROXY=;https_proxy=p", All, "https://a", Some("p")),
            ("ALL_PROXY=p;NO_PROXY=b *.A", All, "https://x.a", None),
            ("ALL_PROXY=p;NO_PROXY=*.a", All, "https://x.ab", Some("p")),
            ("ALL_PROXY=p;NO_PROXY=192.*", All, "https://192.0.2.1", None),
            ("ALL_PROXY=p;NO_PROXY=a:443", All, "https://a", None),
            ("ALL_PROXY=p;NO_PROXY=a:443", All, "https://a:1", Some("p")),
            ("ALL_PROXY=p;NO_PROXY=*", All, "https://192.0.2.1", None),
        ] {
            let proxy = read(variables)
                .unwrap()
                .choose(&Uri::from_static(to), proxying);
            let host = proxy.as_ref().and_then(|proxy| proxy.uri().host());
            assert_eq!(host, expected, "{to} with {variables}");
        }
    }
}
