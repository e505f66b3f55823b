//! Races connection attempts to a peer's addresses (Happy Eyeballs, RFC 8305, sections 4 and 5).
//!
//! The address that worked last is tried immediately, while the name is still being resolved.
//! Connections are returned in the order in which they succeed, and `dial` checks who is at the
//! other end.
//!
//! Invariants:
//! - No address is tried twice, and at most [`ADDRESSES_MAX`] are tried. Enforced by `Race`.
//! - An address that does not respond to the TCP handshake delays the next one by at most
//!   [`ATTEMPT_DELAY`]. Enforced by `Race`.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

/// How long an attempt may be pending before the next one starts. RFC 8305 recommends this value.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The maximum number of addresses that are tried for one name.
const ADDRESSES_MAX: usize = 16;

type Found = io::Result<Vec<SocketAddr>>;

/// The concurrent attempts to connect to one peer.
pub(super) struct Race<'a> {
    /// The name lookup, or `None` once it has finished.
    looking: Option<Pin<Box<dyn Future<Output = Found> + Send + 'a>>>,
    /// All addresses found so far, in the order in which they are tried.
    known: Vec<SocketAddr>,
    waiting: VecDeque<SocketAddr>,
    running: JoinSet<Option<(SocketAddr, TcpStream)>>,
    next_at: Instant,
    /// The timeout of one attempt.
    limit: Duration,
}

impl<'a> Race<'a> {
    /// Tries the address that worked last time while the name lookup (`looking`) is running.
    pub(super) fn new(
        last: Option<SocketAddr>,
        looking: impl Future<Output = Found> + Send + 'a,
        limit: Duration,
    ) -> Self {
        let mut race = Self {
            looking: Some(Box::pin(looking)),
            known: Vec::new(),
            waiting: VecDeque::new(),
            running: JoinSet::new(),
            next_at: Instant::now(),
            limit,
        };
        race.add(last.into_iter().collect());
        race
    }

    /// Returns the next established connection, or `None` when no address is left.
    pub(super) async fn next(&mut self) -> Option<(SocketAddr, TcpStream)> {
        loop {
            if self.running.is_empty() || self.next_at <= Instant::now() {
                self.begin();
            }

            let is_looking = self.looking.is_some();
            let has_waiting = !self.waiting.is_empty();
            let looking = async {
                match &mut self.looking {
                    Some(looking) => looking.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Some(ended) = self.running.join_next() => {
                    if let Ok(Some(connection)) = ended {
                        return Some(connection);
                    }
                    self.next_at = Instant::now(); // The attempt failed, so start the next one now.
                }
                () = sleep_until(self.next_at), if has_waiting => {}
                found = looking, if is_looking => {
                    self.looking = None;
                    self.add(interleaved(found.unwrap_or_default()));
                }
                else => return None,
            }
        }
    }

    fn add(&mut self, found: Vec<SocketAddr>) {
        for address in found {
            if self.known.len() < ADDRESSES_MAX && !self.known.contains(&address) {
                self.known.push(address);
                self.waiting.push_back(address);
            }
        }
    }

    fn begin(&mut self) {
        let Some(address) = self.waiting.pop_front() else {
            return;
        };

        let limit = self.limit;
        self.running.spawn(async move {
            let connected = timeout(limit, TcpStream::connect(address)).await;
            Some((address, connected.ok()?.ok()?))
        });
        self.next_at = Instant::now() + ATTEMPT_DELAY;
    }
}

/// Alternates between IPv4 and IPv6 addresses, starting with the family of the first one. If one
/// family is unreachable, the second attempt then uses the other.
fn interleaved(found: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let starts_with_ipv6 = found.first().is_some_and(SocketAddr::is_ipv6);
    let (first, second): (Vec<_>, Vec<_>) = found
        .into_iter()
        .partition(|address| address.is_ipv6() == starts_with_ipv6);

    let longest = first.len().max(second.len());
    let pairs = (0..longest).flat_map(|index| [first.get(index), second.get(index)]);
    pairs.flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_take_turns() {
        let of = |text: &str| -> Vec<SocketAddr> {
            let each = text.split(' ').filter(|part| !part.is_empty());
            each.map(|part| part.parse().expect("an address")).collect()
        };
        for (found, tried) in [
            ("", ""),
            (
                "[::1]:1 [::2]:1 [::3]:1 1.1.1.1:1",
                "[::1]:1 1.1.1.1:1 [::2]:1 [::3]:1",
            ),
            ("1.1.1.1:1 1.1.1.2:1 [::1]:1", "1.1.1.1:1 [::1]:1 1.1.1.2:1"),
        ] {
            assert_eq!(interleaved(of(found)), of(tried));
        }
    }
}
