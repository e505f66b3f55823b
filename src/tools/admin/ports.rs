//! Chooses free loopback ports for new members.
//!
//! A port is written to `member.toml` some time before the member binds it, and two things could
//! take it in the meantime:
//! - The kernel could give it to an outgoing connection. Ports are therefore chosen below the
//!   ephemeral range.
//! - Another `init` or `dev` could choose it too. Each chosen port is therefore claimed, by closing
//!   a connection on the same port of another loopback address. The kernel keeps that connection in
//!   the state TIME_WAIT for a minute, even after this process exits, and a second claim fails
//!   during that time. A claim does not hinder the member, and needs no file or cleanup.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use consortium_datadir::Config;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{self, AddressFamily, SocketType, sockopt};

use crate::AdminError;

/// The lowest port to choose, which avoids most ports of well-known services.
const LOWEST: u16 = 10_000;
/// The start of Linux's default ephemeral range, used if the actual range is unknown.
const EPHEMERAL_START: u16 = 32_768;
/// The loopback address on which ports are claimed.
const CLAIMS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// How long a claim may take. It is immediate unless a firewall drops its packets.
const CLAIM_LIMIT: Duration = Duration::from_millis(100);

/// Returns a peer address and an HTTP address for each of `count` members. Ports in `reserved`
/// are skipped even if nothing listens on them yet.
pub fn free_pairs(
    count: usize,
    reserved: &BTreeSet<u16>,
) -> Result<Vec<(SocketAddr, SocketAddr)>, AdminError> {
    let first = u64::from(LOWEST);
    let end = u64::from(ephemeral_start());
    let span = end.saturating_sub(first).max(1);
    let start = u64::from_le_bytes(crate::random()?) % span;
    let ports = (0..span).filter_map(|step| u16::try_from(first + (start + step) % span).ok());

    let addresses: Vec<SocketAddr> = ports
        .filter(|port| !reserved.contains(port) && take(*port))
        .map(|port| (Ipv4Addr::LOCALHOST, port).into())
        .take(2 * count)
        .collect();
    if addresses.len() < 2 * count {
        return Err(AdminError::NoPorts { count: 2 * count });
    }

    let (pairs, _) = addresses.as_chunks();
    Ok(pairs
        .iter()
        .map(|&[first, second]| (first, second))
        .collect())
}

/// Claims `port`, and returns whether it was neither claimed nor in use.
fn take(port: u16) -> bool {
    // Any other error means that claims do not work here, for example without 127.0.0.2.
    if claim(port).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
        return false;
    }

    let address = (Ipv4Addr::LOCALHOST, port).into();
    // An overlay may use the same port number for UDP.
    bind_exclusively(address).is_ok() && UdpSocket::bind(address).is_ok()
}

fn claim(port: u16) -> io::Result<()> {
    let address = (CLAIMS, port).into();
    let socket = bind_exclusively(address)?;
    net::listen(&socket, 1)?;

    // The connection inherits this option, so that a member can still listen on all addresses.
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, Some(CLAIM_LIMIT))?;

    let _client = TcpStream::connect_timeout(&address, CLAIM_LIMIT)?;
    // The side that closes first is the one that stays in TIME_WAIT.
    drop(TcpListener::from(socket).accept()?);
    Ok(())
}

/// Binds without `SO_REUSEADDR`. Unlike [`TcpListener::bind`], this also fails while a closed
/// connection remains on the address, such as a claim or a link of a member that is restarting.
fn bind_exclusively(address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
    fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    net::bind(&socket, &address)?;
    Ok(socket)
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_chosen_port_is_not_chosen_again_and_its_member_can_bind_it() {
        for (p2p, api) in free_pairs(4, &BTreeSet::new()).expect("free ports") {
            for address in [p2p, api] {
                assert!(!take(address.port()), "{address} is claimed");
                TcpListener::bind(address).expect("a claim does not hinder the member");
            }
        }
    }
}
