//! Reads an entry of `NO_PROXY`. The HTTP library knows no wildcards and no ports, and takes
//! whatever it cannot parse for a name that never matches.

use std::net::IpAddr;

#[derive(Debug)]
pub(crate) struct Exemption {
    hosts: Hosts,
    port: Option<u16>,
}

#[derive(Debug)]
enum Hosts {
    /// An address, and the number of its last bits that may differ.
    Network(IpAddr, u32),
    /// A name and all names below it.
    Domain(String),
    Pattern(String),
    /// The names without a dot, which Windows calls `<local>`.
    Local,
}

impl Exemption {
    pub(crate) fn parse(entry: &str) -> Option<Self> {
        if let Some(hosts) = Hosts::parse(entry) {
            return Some(Self { hosts, port: None });
        }

        let (hosts, port) = entry.rsplit_once(':')?;
        let port = match port {
            "*" => None,
            number => Some(number.parse().ok()?),
        };
        let hosts = Hosts::parse(hosts)?;
        Some(Self { hosts, port })
    }

    pub(crate) fn covers(&self, host: &str, port: u16) -> bool {
        if self.port.is_some_and(|own| own != port) {
            return false;
        }

        let host = bare(host);
        match &self.hosts {
            Hosts::Network(own, free_bits) => {
                let difference = match (own, host.parse()) {
                    (IpAddr::V4(own), Ok(IpAddr::V4(ip))) => {
                        u128::from(own.to_bits() ^ ip.to_bits())
                    }
                    (IpAddr::V6(own), Ok(IpAddr::V6(ip))) => own.to_bits() ^ ip.to_bits(),
                    _ => return false,
                };
                difference.unbounded_shr(*free_bits) == 0
            }
            Hosts::Domain(name) => host == *name || host.ends_with(&format!(".{name}")),
            Hosts::Pattern(pattern) => fits(&host, pattern),
            Hosts::Local => !host.contains(['.', ':']),
        }
    }
}

impl Hosts {
    fn parse(text: &str) -> Option<Self> {
        if let Some((address, length)) = text.split_once('/') {
            // macOS omits zeros, as in 169.254/16.
            let mut padded = (0..4).map(|zeros| bare(address) + &".0".repeat(zeros));
            let address: IpAddr = padded.find_map(|address| address.parse().ok())?;
            let bits: u32 = if address.is_ipv4() { 32 } else { 128 };
            return Some(Self::Network(
                address,
                bits.checked_sub(length.parse().ok()?)?,
            ));
        }

        let name = bare(text);
        if let Ok(address) = name.parse() {
            return Some(Self::Network(address, 0));
        }
        if name == "<local>" {
            return Some(Self::Local);
        }

        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.*".contains(letter);
        if !name.chars().all(is_allowed) || name.contains("..") {
            return None;
        }
        if name.contains('*') {
            return Some(Self::Pattern(name));
        }

        // Without a letter, this is a part of an address or a range.
        name.contains(char::is_alphabetic)
            .then_some(Self::Domain(name))
    }
}

fn bare(host: &str) -> String {
    host.trim_matches(['[', ']', '.']).to_lowercase()
}

/// Returns whether `text` equals `pattern`, in which `*` stands for any characters.
fn fits(text: &str, pattern: &str) -> bool {
    let Some((start, later)) = pattern.split_once('*') else {
        return text == pattern;
    };
    let (middle, end) = later.rsplit_once('*').unwrap_or(("", later));
    let Some(mut rest) = text.strip_prefix(start) else {
        return false;
    };

    // The first occurrence of each piece leaves the most room for the others.
    for piece in middle.split('*') {
        let Some((_, after)) = rest.split_once(piece) else {
            return false;
        };
        rest = after;
    }
    rest.ends_with(end)
}
