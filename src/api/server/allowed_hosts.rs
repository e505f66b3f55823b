//! Keeps web pages from using a visitor's browser to reach a member.
//!
//! A page can point its own domain name at 127.0.0.1 (DNS rebinding). The browser then treats the
//! member as part of the page's site, but it still sends the page's domain in the `Host` header. So
//! the server accepts only hosts that a stranger cannot register: IP addresses, names without a dot
//! (such as `localhost`), the names in the `api_hosts` setting, and those in its own certificate.
//!
//! A page that does not use rebinding cannot read the member's responses, but it can still send a
//! write. The server therefore also checks the `Origin` header of a write. If that header is
//! present, it must name the member itself or an origin that the operator has allowed.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex};

use axum::http::header::{HOST, ORIGIN};
use axum::http::{HeaderMap, HeaderValue, Method};

use super::access::Gate;
use super::lock;
use crate::{Problem, ProblemCode};

/// The maximum number of warnings that one process logs, so that callers cannot fill the log.
const WARNINGS_MAX: usize = 16;
/// The maximum number of characters of a header that an error message quotes.
const SHOWN_CHARS_MAX: usize = 80;

/// The host names under which a member may be reached.
#[derive(Debug, Default)]
pub struct AllowedHosts {
    /// The host names from the `api_hosts` setting. If the setting is absent, a request with an
    /// unexpected `Host` or `Origin` header is logged but still served.
    names: Option<Vec<String>>,
    /// The source of the member's certificate.
    gate: Arc<Gate>,
    warned: Mutex<BTreeSet<String>>,
}

impl AllowedHosts {
    /// Creates the check for the given `api_hosts` setting.
    pub fn new(names: Option<Vec<String>>) -> Self {
        Self {
            names,
            ..Self::default()
        }
    }

    /// Also accepts the names in the current certificate of `gate`.
    pub(super) fn with_certificate_of(self, gate: Arc<Gate>) -> Self {
        Self { gate, ..self }
    }

    /// Rejects a request that a foreign web page may have sent.
    pub(super) fn check(&self, method: &Method, headers: &HeaderMap) -> Result<(), Problem> {
        let Some(message) = self.violation(method, headers) else {
            return Ok(());
        };
        if self.names.is_some() {
            let help = "Use the member's IP address, or add the host name to api_hosts in its \
                        member.toml and restart it.";
            return Err(Problem::new(403, ProblemCode::NotAllowed, message, help));
        }

        let mut warned = lock(&self.warned);
        if warned.len() < WARNINGS_MAX && warned.insert(message.clone()) {
            tracing::warn!(
                "{message}, but the request was served because api_hosts is not set. Web pages \
                 can reach this member until you list its host names in member.toml, for example \
                 api_hosts = [\"ledger.example\"], or api_hosts = [] if it has none"
            );
        }
        Ok(())
    }

    fn violation(&self, method: &Method, headers: &HeaderMap) -> Option<String> {
        let mut hosts = headers.get_all(HOST).iter();
        if let Some(host) = hosts.find(|host| !self.allows_host(host)) {
            let host = shown(host);
            return Some(format!("the host '{host}' is not a name of this member"));
        }

        if method.is_safe() {
            return None;
        }

        let mut origins = headers.get_all(ORIGIN).iter();
        let origin = origins.find(|origin| !self.allows_origin(origin, headers.get(HOST)))?;
        let origin = shown(origin);
        Some(format!(
            "a page at '{origin}' may not write to this member, because that web origin is not \
             allowed"
        ))
    }

    fn allows_host(&self, host: &HeaderValue) -> bool {
        let Ok(authority) = host.to_str() else {
            return false;
        };

        let name = without_port(authority);
        is_ip_address(name)
            || !name.contains('.')
            || self.lists(name)
            || self.gate.certifies(name.strip_suffix('.').unwrap_or(name))
    }

    /// Returns whether a web page from `origin` may send writes. Any IP address is allowed in the
    /// `Host` header. An origin, however, is not trusted merely because it is an IP address, since
    /// anybody can serve a page from one.
    fn allows_origin(&self, origin: &HeaderValue, host: Option<&HeaderValue>) -> bool {
        let Some((_, authority)) = origin.to_str().ok().and_then(|text| text.split_once("://"))
        else {
            return false;
        };

        let is_own =
            host.is_some_and(|host| host.as_bytes().eq_ignore_ascii_case(authority.as_bytes()));
        is_own || self.lists(without_port(authority))
    }

    fn lists(&self, name: &str) -> bool {
        let name = name.strip_suffix('.').unwrap_or(name);
        let mut listed = self.names.iter().flatten();
        listed.any(|listed| listed.eq_ignore_ascii_case(name))
    }
}

fn without_port(authority: &str) -> &str {
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    match authority.rsplit_once(':') {
        Some((name, port)) if is_port(port) => name,
        _ => authority,
    }
}

fn is_ip_address(name: &str) -> bool {
    let bracketed = name
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    name.parse::<Ipv4Addr>().is_ok()
        || bracketed.is_some_and(|inner| inner.parse::<Ipv6Addr>().is_ok())
}

fn shown(value: &HeaderValue) -> String {
    let escaped = value.as_bytes().escape_ascii();
    escaped.take(SHOWN_CHARS_MAX).map(char::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(host: &'static str, origin: Option<&'static str>) -> HeaderMap {
        let origin = origin.map(|origin| (ORIGIN, HeaderValue::from_static(origin)));
        let host = (HOST, HeaderValue::from_static(host));
        origin.into_iter().chain([host]).collect()
    }

    fn listing() -> AllowedHosts {
        AllowedHosts::new(Some(vec!["ledger.example".into()]))
    }

    #[test]
    fn only_addresses_names_without_a_dot_and_listed_names_are_hosts() {
        for (host, is_allowed) in [
            ("127.0.0.1:7200", true),
            ("203.0.113.7", true),
            ("[::1]:7200", true),
            ("[::ffff:127.0.0.1]", true),
            ("localhost:7200", true),
            ("member-0", true),
            ("Ledger.Example:443", true),
            ("ledger.example.", true),
            ("page.example:7200", false),
            ("127.0.0.1.page.example", false),
            ("ledger.example.page.example", false),
            ("www.ledger.example", false),
            ("ledger.example:1@page.example", false),
            ("page.", false),
        ] {
            let checked = listing().check(&Method::GET, &headers(host, None));
            assert_eq!(checked.is_ok(), is_allowed, "{host}");
        }
    }

    #[test]
    fn only_the_own_origin_and_listed_names_may_write() {
        for (origin, may_write) in [
            (None, true),
            (Some("http://127.0.0.1:7200"), true),
            (Some("https://ledger.example"), true),
            (Some("http://127.0.0.1:3000"), false),
            (Some("http://203.0.113.7:7200"), false),
            (Some("http://intranet"), false),
            (Some("https://page.example"), false),
            (Some("null"), false),
        ] {
            let headers = headers("127.0.0.1:7200", origin);
            for method in [Method::POST, Method::PUT, Method::DELETE] {
                let checked = listing().check(&method, &headers);
                assert_eq!(checked.is_ok(), may_write, "{method} from {origin:?}");
            }
            assert_eq!(listing().check(&Method::GET, &headers), Ok(()));
        }
    }

    #[test]
    fn without_the_setting_foreign_requests_are_served_with_a_bounded_number_of_warnings() {
        let hosts = AllowedHosts::default();
        for number in 0..2 * WARNINGS_MAX {
            let host = format!("page-{number}.example").parse().expect("a header");
            let headers = [(HOST, host)].into_iter().collect();
            assert_eq!(hosts.check(&Method::POST, &headers), Ok(()));
        }
        assert_eq!(lock(&hosts.warned).len(), WARNINGS_MAX);
    }
}
