//! Validates the address at which other members reach a member, and suggests the correct spelling.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::failure::Failure;
use crate::blocks::is_address;

/// Returns the address `given` if it is a `HOST:PORT` that other members can connect to.
pub(crate) fn reachable(given: &str) -> Result<String, Failure> {
    let refused = |why: &str, right: String| {
        let what = format!("'{given}' is not a valid member address: {why}");
        Err(Failure::usage(
            what,
            format!("use the form HOST:PORT, for example {right}"),
        ))
    };
    let example = || "ledger.example.org:7100".to_owned();

    if let Some((_, rest)) = given.split_once("://") {
        return refused("it must not be a URL", without_path(rest));
    }
    if given.contains('/') {
        return refused("it has a path", without_path(given));
    }
    if !is_address(given) {
        return refused("it contains white space or is too long", example());
    }

    let Some((host, port)) = given.rsplit_once(':') else {
        return refused("it has no port", format!("{given}:7100"));
    };
    let port = match port.parse::<u16>() {
        Ok(port) if !host.is_empty() => port,
        Ok(_) | Err(_) => {
            return refused("the host is missing or the port is not a number", example());
        }
    };

    if host.contains(':') && !host.starts_with('[') {
        let whole: Result<Ipv6Addr, _> = given.parse();
        let right = match host.parse::<Ipv6Addr>() {
            Ok(host) => format!("[{host}]:{port}"),
            Err(_) => whole.map_or_else(|_| example(), |host| format!("[{host}]:7100")),
        };
        return refused("an IPv6 address must be in brackets", right);
    }

    if port == 0 {
        return refused(
            "other members cannot connect to port 0",
            format!("{host}:7100"),
        );
    }

    let is_numeric = host.bytes().all(|byte| b"0123456789.".contains(&byte));
    let socket = given.parse::<SocketAddr>();
    match socket.map(|address| address.ip().to_canonical()) {
        Ok(ip) if ip.is_unspecified() => everywhere(given, port),
        Ok(ip) if ip.is_multicast() || ip == IpAddr::from([255; 4]) => {
            refused("it is a multicast or broadcast address", example())
        }
        // A resolver would read a host such as `0` or `10.1` as an abbreviated IP address.
        Err(_) if host.starts_with('[') || is_numeric => {
            refused("the IP address is malformed", example())
        }
        Ok(_) | Err(_) => Ok(given.to_owned()),
    }
}

/// Like [`reachable`], but also rejects a loopback address if most of the `others` are not.
pub(crate) fn reachable_from(given: &str, others: &[&str]) -> Result<String, Failure> {
    let known = others.iter().filter(|address| !address.is_empty());
    let remote = known
        .clone()
        .filter(|address| !is_loopback(address))
        .count();

    if is_loopback(given) && 2 * remote > known.count() {
        return Err(Failure::usage(
            format!("members on other machines cannot reach the loopback address '{given}'"),
            "give the address that other members connect to, such as ledger.example.org:7100",
        ));
    }

    reachable(given)
}

pub(crate) fn is_loopback(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.ip().to_canonical().is_loopback(),
        Err(_) => address.to_ascii_lowercase().starts_with("localhost:"),
    }
}

/// Returns the `HOST:PORT` at the start of `text`, adding the default port if there is none.
fn without_path(text: &str) -> String {
    let place = text.split('/').next().unwrap_or_default();
    let port = place.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    match port {
        Some(Ok(_)) => place.to_owned(),
        Some(Err(_)) | None => format!("{place}:7100"),
    }
}

fn everywhere(given: &str, port: u16) -> Result<String, Failure> {
    let what = format!(
        "'{given}' is not a valid member address: other members cannot connect to a wildcard \
         address"
    );
    let next = format!(
        "give the address that other members connect to, such as ledger.example.org:{port}. To \
         listen on all interfaces, set listen_p2p in member.toml"
    );
    Err(Failure::usage(what, next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_can_dial_is_taken_as_it_is() {
        for given in [
            "ledger.example.org:7100",
            "10.0.0.7:1",
            "[2001:db8::1]:7100",
            "localhost:65535",
        ] {
            assert_eq!(reachable(given).expect(given), given);
        }
    }

    #[test]
    fn an_address_must_be_reachable_from_most_other_members() {
        let (local, remote) = ("127.0.0.1:1", "a.example:1");
        for (given, others, is_valid) in [
            ("localhost:2", [local, local, remote], true),
            ("localhost:2", [local, remote, remote], false),
            ("[::1]:2", [remote, "", ""], false),
            ("10.0.0.1:2", [remote; 3], true),
            ("0:2", [remote; 3], false),
            ("[::ffff:0.0.0.0]:2", [remote; 3], false),
            ("224.0.0.1:2", [remote; 3], false),
        ] {
            assert_eq!(reachable_from(given, &others).is_ok(), is_valid, "{given}");
        }
    }

    #[test]
    fn what_nobody_can_dial_is_refused_with_the_right_spelling() {
        for (given, right) in [
            ("http://127.0.0.1:7100", "127.0.0.1:7100"),
            ("https://a.example/x", "a.example:7100"),
            ("http://[::1]/", "[::1]:7100"),
            ("a.example:7200/", "a.example:7200"),
            ("::1:29303", "[::1]:29303"),
            ("2001:db8::1", "[2001:db8::1]:7100"),
            ("127.0.0.1:0", "127.0.0.1:7100"),
            ("a.example", "a.example:7100"),
            ("0.0.0.0:7100", "ledger.example.org:7100"),
            ("[::]:7100", "ledger.example.org:7100"),
            (":7100", "ledger.example.org:7100"),
            ("a.example:seventy", "ledger.example.org:7100"),
            ("a b:7100", "ledger.example.org:7100"),
        ] {
            let refused = reachable(given).expect_err(given);
            assert!(
                refused.next.to_string().contains(right),
                "{given}: {}",
                refused.next
            );
        }
    }
}
