//! Validates the address at which other members reach a member, and suggests the correct spelling.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use consortium_api::Membership;
use consortium_blocks::is_address;
use consortium_committee::MemberId;

use crate::members::address_of;

/// The reason why other members could not connect to the address `given`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// `example` is the correct spelling, or else any valid address.
    #[error("'{given}' is not a valid member address: {why}")]
    Malformed {
        given: String,
        why: &'static str,
        example: String,
    },
    #[error(
        "'{given}' is not a valid member address: other members cannot connect to a wildcard \
         address"
    )]
    Wildcard { given: String, port: u16 },
    #[error("members on other machines cannot reach the loopback address '{given}'")]
    Loopback { given: String },
}

/// Returns the address `given` if it is a `HOST:PORT` that other members can connect to.
pub fn reachable(given: &str) -> Result<String, AddressError> {
    let refused = |why: &'static str, example: String| {
        Err(AddressError::Malformed {
            given: given.into(),
            why,
            example,
        })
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
        Ok(ip) if ip.is_unspecified() => Err(AddressError::Wildcard {
            given: given.into(),
            port,
        }),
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
pub fn reachable_from(given: &str, others: &[&str]) -> Result<String, AddressError> {
    let known = others.iter().filter(|address| !address.is_empty());
    let remote = known
        .clone()
        .filter(|address| !is_loopback(address))
        .count();

    if is_loopback(given) && 2 * remote > known.count() {
        let given = given.into();
        return Err(AddressError::Loopback { given });
    }

    reachable(given)
}

/// Returns `given` if the other members in `list` could reach the member `me` there.
pub fn reachable_in(given: &str, list: &Membership, me: MemberId) -> Result<String, AddressError> {
    let others = list.members.iter().filter(|member| member.id != me);
    reachable_from(given, &others.map(address_of).collect::<Vec<_>>())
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
}
