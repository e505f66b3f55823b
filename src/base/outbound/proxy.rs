//! Chooses the proxy for an address, from the conventional environment variables.

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use crate::exemption::Exemption;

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
    exempt: Vec<Exemption>,
    pub(crate) warnings: Vec<String>,
}

impl Proxies {
    pub(crate) fn from_environment() -> Result<Self, String> {
        Self::read(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    pub(crate) fn read(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let mut warnings = Vec::new();
        // The library for object stores has its own variables, but uses our connections.
        for cloud in ["AWS", "AZURE", "GOOGLE"] {
            let name = format!("{cloud}_PROXY_URL");
            if variable(&name).is_some_and(|address| !address.is_empty()) {
                warnings.push(format!("{name} is ignored, so set HTTPS_PROXY instead"));
            }
        }

        let mut value = |name: &str| {
            let lowercase = name.to_lowercase();
            let read = |name: &str| variable(name).unwrap_or_default().trim().to_owned();
            let first = read(name);
            let second = read(&lowercase);
            if first.is_empty() {
                return second;
            }
            if !second.is_empty() && second != first {
                warnings.push(format!(
                    "{lowercase} is ignored, because {name} has another value"
                ));
            }
            first
        };

        let fallback = value("ALL_PROXY");
        let mut has_proxy = false;
        let mut matcher = |name: &str, exempt: &str| {
            let (name, address) = match value(name) {
                address if address.is_empty() => ("ALL_PROXY", fallback.clone()),
                address => (name, address),
            };
            has_proxy |= !address.is_empty();

            // The library would ignore such an address. It may have a password, so it is not shown.
            if !address.is_empty() && !is_proxy_address(&address) {
                return Err(format!(
                    "{name} must have the form http://HOST:PORT or \
                     http://USER:PASSWORD@HOST:PORT, with the user and the password percent-encoded"
                ));
            }
            Ok(Matcher::builder().all(address).no(exempt).build_lossy())
        };
        let http = matcher("HTTP_PROXY", "localhost,127.0.0.1,::1")?;
        let https = matcher("HTTPS_PROXY", "")?;

        // An entry may be meant for another program, so it must not stop this one.
        let mut exempt = Vec::new();
        if has_proxy {
            let list = value("NO_PROXY").replace([',', ';', '|', '"', '\''], " ");
            for entry in list.split_whitespace() {
                match Exemption::parse(entry) {
                    Some(exemption) => exempt.push(exemption),
                    None => warnings.push(format!(
                        "{entry:?} in NO_PROXY is ignored, because it is not a host or a network \
                         such as example.com, example.com:443 or 10.0.0.0/8"
                    )),
                }
            }
        }
        Ok(Self {
            http,
            https,
            exempt,
            warnings,
        })
    }

    pub(crate) fn choose(&self, to: &Uri, proxying: Proxying) -> Option<Intercept> {
        let (proxy, default_port) = match proxying {
            Proxying::Https | Proxying::All if is_https(to) => (self.https.intercept(to)?, 443),
            Proxying::All => (self.http.intercept(to)?, 80),
            Proxying::Never | Proxying::Https => return None,
        };

        let host = to.host()?;
        let port = to.port_u16().unwrap_or(default_port);
        if self.exempt.iter().any(|entry| entry.covers(host, port)) {
            return None;
        }
        Some(proxy)
    }
}

pub(crate) fn is_https(address: &Uri) -> bool {
    address.scheme_str() == Some("https")
}

fn is_proxy_address(address: &str) -> bool {
    let matcher = Matcher::builder().all(address).build_lossy();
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
    fn an_exemption_covers_its_hosts_and_no_others() {
        for (list, direct, proxied) in [
            ("\"b,a\"", "a", "ba"),
            ("'a'", "x.a", "a.x"),
            ("b|a", "a", "c"),
            ("b\n\ta,,", "A.", "c"),
            ("localhost.", "localhost", "host"),
            ("<local>", "a", "a.b"),
            ("<local>", "a", "[::1]"),
            (".a:8443", "x.a:8443", "x.a"),
            ("a:*", "a:1", "b:1"),
            ("*:1", "a:1", "a"),
            ("a*b*a", "abxba", "ab"),
            ("ab*ba", "abba", "aba"),
            ("my_host.svc", "my_host.svc", "svc"),
            ("192.0.2.1", "192.0.2.1", "192.0.2.0"),
            ("192.0.2.9/25", "192.0.2.127", "192.0.2.128"),
            ("192.0.2/24", "192.0.2.1", "192.0.3.1"),
            ("192.0.2.0/24:1", "192.0.2.1:1", "192.0.2.1"),
            ("0.0.0.0/0", "192.0.2.1", "[::1]"),
            ("::/0", "[2001:db8::1]", "192.0.2.1"),
            ("2001:DB8::/32", "[2001:db8::1]", "[2001:db9::1]"),
            ("::1", "[0::1]", "[::2]"),
            ("[::1]:1", "[::1]:1", "[::1]"),
        ] {
            let proxies = read(&format!("HTTPS_PROXY=p;NO_PROXY={list}")).unwrap();
            let choose = |host| proxies.choose(&format!("https://{host}").parse().unwrap(), All);
            assert!(proxies.warnings.is_empty(), "{list}");
            assert!(choose(direct).is_none(), "{list}");
            assert!(choose(proxied).is_some(), "{list}");
        }
    }

    #[test]
    fn an_ignored_entry_is_reported_only_if_there_is_a_proxy() {
        let entries = "https://b b/path b:port b:99999 10.0.0.0/33 ::/129 10.0.0.0/255.0.0.0 \
                       192.168. 10.0.0.256 10.0.0.1-9 . b..c <-loopback> $HOSTS bücher.example";
        for entry in entries.split(' ') {
            let list = format!("NO_PROXY={entry},a");
            assert!(read(&list).unwrap().warnings.is_empty(), "{entry}");

            let proxies = read(&format!("ALL_PROXY=p;{list}")).unwrap();
            assert_eq!(proxies.warnings.len(), 1, "{entry}");
            assert!(proxies.warnings[0].contains(entry), "{entry}");
            assert!(
                proxies
                    .choose(&Uri::from_static("https://a"), All)
                    .is_none()
            );
        }
    }

    #[test]
    fn two_spellings_with_different_values_are_reported() {
        for (variables, count) in [
            ("ALL_PROXY=p;all_proxy=p", 0),
            ("ALL_PROXY=p;all_proxy=q", 1),
            ("NO_PROXY=a;no_proxy=b", 0),
            ("http_proxy=p;NO_PROXY=a;no_proxy=b", 1),
        ] {
            assert_eq!(
                read(variables).unwrap().warnings.len(),
                count,
                "{variables}"
            );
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
