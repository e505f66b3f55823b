//! Gives reqwest the proxy that the conventional environment variables name.
//!
//! The library can read them itself. However, it would then ignore an address that it cannot parse,
//! and send plain HTTP with its credentials through the proxy.

use hyper::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{NoProxy, Url};

/// The addresses for which a client may use a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxying {
    /// None.
    Never,
    /// Only those with TLS, because the proxy could read the credentials in other requests.
    Https,
    /// Only those without TLS. The requests must have no credentials.
    Http,
}

impl Proxying {
    pub(crate) fn covers(self, to: &Uri) -> bool {
        matches!(
            (self, to.scheme_str()),
            (Self::Https, Some("https")) | (Self::Http, Some("http"))
        )
    }
}

pub(crate) struct Proxy {
    pub(crate) setting: reqwest::Proxy,
    /// The same choice as reqwest makes, for messages. Its address has no password.
    pub(crate) matcher: Matcher,
}

impl Proxy {
    /// Returns the proxy that the variables name, or a message about the one that is invalid.
    pub(crate) fn read(
        proxying: Proxying,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, String> {
        let (upper, lower) = match proxying {
            Proxying::Never => return Ok(None),
            Proxying::Https => ("HTTPS_PROXY", "https_proxy"),
            Proxying::Http => ("HTTP_PROXY", "http_proxy"),
        };
        let setting = |name: &'static str| {
            let value = variable(name)?.trim().to_owned();
            (!value.is_empty()).then_some((name, value))
        };

        let names = [upper, lower, "ALL_PROXY", "all_proxy"];
        let Some((name, mut address)) = names.into_iter().find_map(setting) else {
            return Ok(None);
        };
        if !address.contains("://") {
            address.insert_str(0, "http://");
        }

        let exempt = ["NO_PROXY", "no_proxy"].into_iter().find_map(setting);
        match Self::new(proxying, &address, &exempt.unwrap_or_default().1) {
            Some(proxy) => Ok(Some(proxy)),
            None => Err(format!(
                "{name} must have the form http://[USER:PASSWORD@]HOST:PORT, with the user and the \
                 password percent-encoded"
            )),
        }
    }

    fn new(proxying: Proxying, address: &str, exempt: &str) -> Option<Self> {
        let address = Url::parse(address).ok().filter(is_safe)?;
        let matcher = Matcher::builder().all(address.as_str()).no(exempt);
        let setting = if proxying == Proxying::Https {
            reqwest::Proxy::https(address)
        } else {
            reqwest::Proxy::http(address)
        };

        Some(Self {
            setting: setting.ok()?.no_proxy(NoProxy::from_string(exempt)),
            matcher: matcher.build_strict().ok()?,
        })
    }
}

/// Rejects a proxy with TLS, which would be offered the client's certificate. Also rejects text
/// after the port, because a `/`, `?` or `#` in a password makes its start look like the host.
fn is_safe(address: &Url) -> bool {
    address.scheme() != "https"
        && address.path().len() <= 1
        && address.query().is_none()
        && address.fragment().is_none()
}

#[cfg(test)]
mod tests {
    use super::Proxying::{Http, Https, Never};
    use super::*;

    fn read(proxying: Proxying, variables: &str) -> Result<Option<Proxy>, String> {
        Proxy::read(proxying, |name| {
            let mut pairs = variables.split(';').filter_map(|pair| pair.split_once('='));
            Some(pairs.find(|(known, _)| *known == name)?.1.to_owned())
        })
    }

    #[test]
    fn an_invalid_proxy_is_an_error_that_reveals_no_password() {
        for address in [
            "socks://proxy:1080",
            "https://me:hush@proxy",
            "http://me:12/hush@proxy:3128",
            "http://me:12#hush@proxy:3128",
        ] {
            let error = read(Https, &format!("all_proxy={address}")).err();
            let error = error.expect(address);
            assert!(error.starts_with("all_proxy") && !error.contains("hush"));
        }
    }

    #[test]
    fn the_scheme_and_the_exemptions_choose_the_proxy() {
        for (variables, proxying, to, expected) in [
            (
                "HTTPS_PROXY=;https_proxy=p:1",
                Https,
                "https://a",
                Some("p"),
            ),
            ("HTTP_PROXY=p;ALL_PROXY=q", Http, "http://a", Some("p")),
            ("HTTPS_PROXY=p", Http, "http://a", None),
            ("ALL_PROXY=p", Https, "http://a", None),
            ("ALL_PROXY=p", Never, "https://a", None),
            ("ALL_PROXY=p;no_proxy=b, a", Https, "https://x.a", None),
        ] {
            let proxy = read(proxying, variables).unwrap();
            let to = Uri::from_static(to);
            let proxy = proxy.filter(|_| proxying.covers(&to));
            let used = proxy.and_then(|proxy| proxy.matcher.intercept(&to));
            let host = used.as_ref().and_then(|used| used.uri().host());
            assert_eq!(host, expected, "{variables}");
        }
    }
}
