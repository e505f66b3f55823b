//! Chooses free loopback ports for new members.
//!
//! A port is written to `member.toml` some time before the member binds it. Ports are therefore
//! chosen below the ephemeral range, so that the kernel does not give one to an outgoing connection
//! in the meantime.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;

use consortium_node::Config;

use crate::AdminError;

/// The lowest port to choose, which avoids most ports of well-known services.
const LOWEST: u16 = 10_000;
/// The start of Linux's default ephemeral range, used if the actual range is unknown.
const EPHEMERAL_START: u16 = 32_768;

/// Returns a peer address and an HTTP address for each of `count` members. Ports in `reserved`
/// are skipped even if nothing listens on them yet.
pub fn free_pairs(
    count: usize,
    reserved: &BTreeSet<u16>,
) -> Result<Vec<(SocketAddr, SocketAddr)>, AdminError> {
    let (first, end) = (u64::from(LOWEST), u64::from(ephemeral_start()));
    let span = end.saturating_sub(first).max(1);
    let start = u64::from_le_bytes(crate::random()?) % span;
    // Keep every listener open until the end, so that no port is chosen twice.
    let mut listeners = Vec::new();
    for step in 0..span {
        if listeners.len() == 2 * count {
            break;
        }
        let port = u16::try_from(first + (start + step) % span).unwrap_or(LOWEST);
        if reserved.contains(&port) {
            continue;
        }
        // An overlay may use the same port number for UDP.
        let address = (Ipv4Addr::LOCALHOST, port);
        if let (Ok(listener), Ok(_)) = (TcpListener::bind(address), UdpSocket::bind(address)) {
            listeners.push(listener);
        }
    }
    let addresses: Vec<SocketAddr> = listeners.iter().flat_map(TcpListener::local_addr).collect();
    if addresses.len() < 2 * count {
        return Err(AdminError::NoPorts { count: 2 * count });
    }
    let pairs = addresses.chunks_exact(2).map(|pair| (pair[0], pair[1]));
    Ok(pairs.collect())
}

/// Returns the ports that members in sibling directories of `dir` are configured to use.
pub fn of_siblings(dir: &Path) -> BTreeSet<u16> {
    let parent = match dir.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    };
    let folders = fs::read_dir(parent).into_iter().flatten().flatten();
    // Skip directories that are not a member's or cannot be read.
    let settings = folders.filter_map(|folder| Config::load(&folder.path()).ok());
    settings
        .flat_map(|config| [config.listen_p2p.port(), config.listen_api.port()])
        .collect()
}

/// Returns whether `address` can be bound now.
pub(crate) fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok()
}

fn ephemeral_start() -> u16 {
    let text = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let low = text
        .split_whitespace()
        .next()
        .and_then(|low| low.parse().ok());
    low.filter(|low| *low > LOWEST + 1_000)
        .unwrap_or(EPHEMERAL_START)
}
