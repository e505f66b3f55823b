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
}

impl Proxies {
    pub(crate) fn from_environment() -> Result<Self, String> {
        Self::read(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    pub(crate) fn read(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let value = |name: &str| {
            let found = variable(name).or_else(|| variable(&name.to_lowercase()));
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
                     http://USER:PASSWORD@HOST:PORT, with a percent-encoded password"
                ));
            }
            Ok(Matcher::builder().all(address).no(exempt).build())
        };

        // The library applies the wildcard only to names.
        let mut exempt = value("NO_PROXY");
        if exempt == "*" {
            exempt.push_str(",0.0.0.0/0,::/0");
        }
        Ok(Self {
            http: matcher("HTTP_PROXY", format!("{exempt},localhost,127.0.0.1,::1"))?,
            https: matcher("HTTPS_PROXY", exempt)?,
        })
    }

    pub(crate) fn choose(&self, to: &Uri, proxying: Proxying) -> Option<Intercept> {
        match proxying {
            Proxying::Https | Proxying::All if is_https(to) => self.https.intercept(to),
            Proxying::All => self.http.intercept(to),
            Proxying::Never | Proxying::Https => None,
        }
    }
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
