//! Chooses free loopback ports for new members.
//!
//! A port is written to `member.toml` some time before the member binds it. Ports are therefore
//! chosen below the ephemeral range, so that the kernel does not give one to an outgoing connection
//! in the meantime.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use rand::TryRng;
use rand::rngs::SysRng;

use super::failure::Failure;

/// The lowest port to choose, which avoids most ports of well-known services.
const LOWEST: u16 = 10_000;
/// The start of Linux's default ephemeral range, used if the actual range is unknown.
const DRAWN_FROM: u16 = 32_768;

/// Returns a peer address and an HTTP address for each of `count` members. Ports in `spoken_for`
/// are skipped even if nothing listens on them yet.
pub(crate) fn free_pairs(
    count: usize,
    spoken_for: &BTreeSet<u16>,
) -> Result<Vec<(SocketAddr, SocketAddr)>, Failure> {
    let mut bytes = [0; 8];
    let drawn = SysRng.try_fill_bytes(&mut bytes);
    drawn.map_err(Failure::no_randomness)?;
    let (first, end) = (u64::from(LOWEST), u64::from(highest()));
    let span = end.saturating_sub(first).max(1);
    let start = u64::from_le_bytes(bytes) % span;
    // Keep every listener open until the end, so that no port is chosen twice.
    let mut held = Vec::new();
    for step in 0..span {
        if held.len() == 2 * count {
            break;
        }
        let port = u16::try_from(first + (start + step) % span).unwrap_or(LOWEST);
        if spoken_for.contains(&port) {
            continue;
        }
        // An overlay may use the same port number for UDP.
        let address = (Ipv4Addr::LOCALHOST, port);
        if let (Ok(listener), Ok(_)) = (TcpListener::bind(address), UdpSocket::bind(address)) {
            held.push(listener);
        }
    }
    let addresses: Vec<SocketAddr> = held.iter().flat_map(TcpListener::local_addr).collect();
    if addresses.len() < 2 * count {
        let what = format!(
            "cannot find {} free ports on the loopback interface",
            2 * count
        );
        return Err(Failure::refused(
            what,
            "stop other programs, or use fewer members",
        ));
    }
    let pairs = addresses.chunks_exact(2).map(|pair| (pair[0], pair[1]));
    Ok(pairs.collect())
}

/// Returns whether `address` can be bound now.
pub(crate) fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok()
}

fn highest() -> u16 {
    let text = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let low = text
        .split_whitespace()
        .next()
        .and_then(|low| low.parse().ok());
    low.filter(|low| *low > LOWEST + 1_000)
        .unwrap_or(DRAWN_FROM)
}
