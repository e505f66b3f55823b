//! Tells the host which peers are reachable, since when the others are not, and what each peer last
//! reported about itself.
//!
//! A *report* is a short byte string that the host supplies and the network does not interpret. It
//! follows each pong on the connection for votes, so it needs no packet and no link of its own.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::watch;

use super::link::Link;
use super::{Net, PeerId, Shared, lock};

/// The maximum size of a report.
pub(super) const REPORT_BYTES_MAX: usize = 128;
/// How long a link may take to open before its peer counts as unreachable.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The function that returns our own report.
pub(super) type Reporter = Box<dyn Fn() -> Vec<u8> + Send + Sync>;

/// A point in time, by the monotonic clock for comparisons and by the wall clock for display.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    at: Instant,
    wall: SystemTime,
}

impl Moment {
    pub(super) fn now() -> Self {
        Self {
            at: Instant::now(),
            wall: SystemTime::now(),
        }
    }
}

/// When a peer last responded, and when its link last closed.
#[derive(Debug, Default)]
pub(super) struct Contact {
    heard: Option<Moment>,
    lost: Option<Moment>,
}

impl Contact {
    /// Records that the link has opened, or that the peer has responded to a ping.
    pub(super) fn on_heard(&mut self, now: Moment) {
        self.heard = Some(now);
    }

    /// Records that the link has closed. The link of a frozen peer closes only after a timeout, so
    /// a peer that has missed a ping counts as lost since its last response.
    pub(super) fn on_lost(&mut self, now: Moment, ping_interval: Duration) {
        let is_overdue = |heard: &Moment| now.at.duration_since(heard.at) > 2 * ping_interval;
        self.lost = Some(self.heard.filter(is_overdue).unwrap_or(now));
    }

    /// Explains why a link is not open. `needed` is the time since which our host has needed it.
    fn absence(&self, now: Instant, needed: Option<Moment>) -> Reach {
        let Some(needed) = needed else {
            return Reach::Unlinked;
        };

        let (since, is_exact) = match self.lost.filter(|lost| lost.at >= needed.at) {
            Some(lost) => (lost.wall, true),
            None if now.duration_since(needed.at) < CONNECT_MAX => return Reach::Connecting,
            None => (needed.wall, false),
        };
        Reach::Down { since, is_exact }
    }
}

/// Whether a peer can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The link is open.
    Up,
    /// We do not need the link, so we do not know whether the peer is running.
    Unlinked,
    /// We have only just begun to open the link.
    Connecting,
    /// We need the link, but it is not open.
    Down {
        /// When the peer was lost.
        since: SystemTime,
        /// If false, `since` is when we began to need the link, and the peer may have been
        /// unreachable for longer.
        is_exact: bool,
    },
}

/// What the network knows about a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Presence {
    /// Whether the peer can be reached.
    pub reach: Reach,
    /// The newest report on our latest connection to the peer. It is empty if the peer's host has
    /// supplied none, and `None` until the first report arrives.
    pub report: Option<Vec<u8>>,
}

impl Shared {
    /// Returns the report that follows our next pong.
    pub(super) fn own_report(&self) -> Vec<u8> {
        let mut report = self.reporter.get().map_or_else(Vec::new, |make| make());
        report.truncate(REPORT_BYTES_MAX);
        report
    }
}

impl Net {
    /// Sets the function that returns our report. It runs on the network's threads, so it must not
    /// block. Only the first call has an effect.
    pub fn report_with(&self, reporter: impl Fn() -> Vec<u8> + Send + Sync + 'static) {
        self.shared.reporter.get_or_init(|| Box::new(reporter));
    }

    /// Returns a channel that is notified when a link opens or closes, and when the first report
    /// arrives on a connection.
    pub fn presence_changes(&self) -> watch::Receiver<()> {
        self.shared.presence_changed.subscribe()
    }

    /// Returns what is known about each peer.
    pub fn presence(&self) -> BTreeMap<PeerId, Presence> {
        let presence_of = |link: &Link| {
            let needed = link.demand.needed_since();
            let is_up = link.is_up();

            let reports = lock(&link.reports);
            let reach = if is_up {
                Reach::Up
            } else {
                reports.contact.absence(Instant::now(), needed)
            };
            let report = reports.report.clone();
            (link.id, Presence { reach, report })
        };

        self.shared
            .peer_list()
            .all()
            .map(|link| presence_of(link))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_link_is_explained_by_when_it_was_needed_heard_and_lost() {
        let start = Moment::now();
        let at = |second: u64| Moment {
            at: start.at + Duration::from_secs(second),
            wall: start.wall + Duration::from_secs(second),
        };
        let down = |second, is_exact| Reach::Down {
            since: at(second).wall,
            is_exact,
        };
        for (case, needed, heard_and_lost, now, expected) in [
            ("killed", Some(0), Some((20, 21)), 22, down(21, true)),
            ("frozen", Some(0), Some((20, 32)), 40, down(20, true)),
            ("we have just started", Some(0), None, 4, Reach::Connecting),
            ("down before our start", Some(0), None, 60, down(0, false)),
            ("never needed", None, None, 60, Reach::Unlinked),
            (
                "closed on purpose",
                None,
                Some((20, 21)),
                60,
                Reach::Unlinked,
            ),
            (
                "needed again",
                Some(58),
                Some((20, 21)),
                60,
                Reach::Connecting,
            ),
            (
                "gone meanwhile",
                Some(50),
                Some((20, 21)),
                60,
                down(50, false),
            ),
        ] {
            let mut contact = Contact::default();
            if let Some((heard, lost)) = heard_and_lost {
                contact.on_heard(at(heard));
                contact.on_lost(at(lost), Duration::from_secs(2));
            }
            let reach = contact.absence(at(now).at, needed.map(at));
            assert_eq!(reach, expected, "{case}");
        }
    }
}
