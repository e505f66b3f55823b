//! The state that the network keeps for each peer: its send queues, its connections, and how much
//! memory its incoming messages may still use.
//!
//! A link outlives individual connections. It reports an [`Event`] when the peer goes up or down,
//! and these events strictly alternate.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use consortium_crypto::PublicKey;
use tokio::sync::{Notify, Semaphore};
use tokio::task::AbortHandle;

use super::datagram_path::Path;
use super::demand::Demand;
use super::duplicate_identity::Processes;
use super::listener_notices::PeerReports;
use super::outgoing::Outgoing;
use super::presence::Moment;
use super::queue::Queue;
use super::stats::{Counters, PeerStats, add};
use super::tls::Negotiated;
use super::{Event, Lane, Limits, Peer, PeerId, Sent, Shared, lock};

/// The state of one peer.
pub(super) struct Link {
    pub(super) id: PeerId,
    pub(super) key: PublicKey,
    address: Mutex<String>,
    lanes: [LinkLane; 2],
    pub(super) demand: Demand,
    open: Mutex<OpenCounts>,
    up: AtomicBool,
    is_connected: AtomicBool,
    /// Whether the peer is a former member. See [`super::Net::set_peers`].
    is_restricted: AtomicBool,
    dialers: Mutex<Vec<AbortHandle>>,
    /// The processes that have connected with the peer's key.
    pub(super) processes: Mutex<Processes>,
    /// What the peer last reported to us, such as its clock and its key ids.
    pub(super) reports: Mutex<PeerReports>,
    /// Whether the peer announced the same gossip overlay as ours in its last handshake.
    pub(super) shares_overlay: AtomicBool,
    /// The UDP path to the peer, if it supports datagrams.
    pub(super) path: Mutex<Option<Path>>,
}

/// The number of open connections that carry [`Lane::Votes`].
#[derive(Default)]
struct OpenCounts {
    outgoing: u32,
    incoming: u32,
}

/// The state of one lane (class of traffic) of a peer.
pub(super) struct LinkLane {
    queue: Mutex<Queue>,
    /// The connection that we dialed, while it is open.
    pub(super) outgoing: Mutex<Weak<Outgoing>>,
    /// Wakes the writer when a payload is queued.
    pub(super) filled: Notify,
    /// Wakes the dialer when it should retry immediately.
    pub(super) retry: Notify,
    /// The number of additional bytes of unprocessed payloads that we are willing to buffer for
    /// this peer. The count is not reset for a new connection, so that a peer cannot use more of
    /// our memory by reconnecting.
    pub(super) credits: Arc<Semaphore>,
    pub(super) counters: Counters,
}

impl LinkLane {
    fn new(limits: &Limits) -> Self {
        Self {
            queue: Mutex::new(Queue::new(limits)),
            outgoing: Mutex::default(),
            filled: Notify::new(),
            retry: Notify::new(),
            credits: Arc::new(Semaphore::new(limits.inbound_bytes_max)),
            counters: Counters::default(),
        }
    }

    /// Queues `payload` and wakes the writer.
    pub(super) fn push(&self, lane: Lane, payload: Bytes) -> Sent {
        let sent = self.enqueue(lane, payload);
        if sent != Sent::Full {
            self.filled.notify_one();
        }
        sent
    }

    /// Queues `payload` without waking the writer.
    pub(super) fn enqueue(&self, lane: Lane, payload: Bytes) -> Sent {
        let (sent, dropped) = lock(&self.queue).push(lane, payload);
        add(&self.counters.dropped, dropped);
        sent
    }

    /// Removes and returns all queued payloads, unless their frames exceed `bytes_max`.
    pub(super) fn take_all(&self, bytes_max: usize) -> Option<Vec<Bytes>> {
        let mut queue = lock(&self.queue);
        if queue.bytes() > bytes_max {
            return None;
        }
        Some(std::iter::from_fn(|| queue.pop()).collect())
    }

    /// Passes queued payloads in order to the closure `take` until it returns false or none remain.
    pub(super) fn drain(&self, mut take: impl FnMut(Bytes) -> bool) {
        let mut queue = lock(&self.queue);
        while let Some(payload) = queue.pop() {
            if !take(payload) {
                return;
            }
        }
    }
}

impl Link {
    /// Creates a link with no connections.
    pub(super) fn new(peer: &Peer, limits: &Limits, is_needed: bool) -> Self {
        Self {
            id: peer.id,
            key: peer.key,
            address: Mutex::new(peer.address.clone()),
            lanes: [LinkLane::new(limits), LinkLane::new(limits)],
            demand: Demand::new(is_needed),
            open: Mutex::default(),
            up: AtomicBool::new(false),
            is_connected: AtomicBool::new(false),
            is_restricted: AtomicBool::new(false),
            dialers: Mutex::default(),
            processes: Mutex::default(),
            reports: Mutex::default(),
            shares_overlay: AtomicBool::new(false),
            path: Mutex::default(),
        }
    }

    pub(super) fn lane(&self, lane: Lane) -> &LinkLane {
        &self.lanes[lane as usize]
    }

    pub(super) fn address(&self) -> String {
        lock(&self.address).clone()
    }

    /// Sets the peer's address. If it changed, any pending reconnection is attempted immediately.
    pub(super) fn move_to(&self, address: &str) {
        let mut now = lock(&self.address);
        if *now != address {
            *now = address.to_string();
            self.retry();
        }
    }

    /// Skips the backoff before the next connection attempt.
    pub(super) fn retry(&self) {
        for lane in &self.lanes {
            lane.retry.notify_one();
        }
    }

    pub(super) fn restrict(&self) {
        self.is_restricted.store(true, Ordering::Release);
        // A former member must be told of its removal.
        self.demand.set_needed(true);
    }

    pub(super) fn is_restricted(&self) -> bool {
        self.is_restricted.load(Ordering::Acquire)
    }

    pub(super) fn is_up(&self) -> bool {
        self.up.load(Ordering::Acquire)
    }

    /// Returns whether a connection for [`Lane::Votes`] is open in either direction.
    pub(super) fn is_connected(&self) -> bool {
        self.is_connected.load(Ordering::Acquire)
    }

    pub(super) fn stats(&self) -> PeerStats {
        let read = |lane: &LinkLane| lane.counters.read(lock(&lane.queue).len());
        let [votes, bulk] = &self.lanes;
        PeerStats {
            up: self.is_up(),
            votes: read(votes),
            bulk: read(bulk),
        }
    }

    /// Registers a task that dials this peer, so that it can be aborted.
    pub(super) fn own(&self, dialer: AbortHandle) {
        lock(&self.dialers).push(dialer);
    }

    /// Aborts the tasks that dial this peer.
    pub(super) fn abort(&self) {
        for dialer in lock(&self.dialers).drain(..) {
            dialer.abort();
        }
    }
}

/// Which end opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// We dialed the peer.
    Out,
    /// The peer dialed us.
    In,
}

/// A guard that counts a connection as open until it is dropped, even if its task is aborted.
pub(super) struct Open {
    shared: Arc<Shared>,
    link: Arc<Link>,
    lane: Lane,
    direction: Direction,
}

impl Open {
    /// Records that a connection has opened.
    pub(super) fn new(
        shared: &Arc<Shared>,
        link: &Arc<Link>,
        negotiated: Negotiated,
        direction: Direction,
    ) -> Self {
        link.shares_overlay
            .store(negotiated.shares_overlay, Ordering::Release);

        let open = Self {
            shared: shared.clone(),
            link: link.clone(),
            lane: negotiated.lane,
            direction,
        };
        open.update_count(|count| count + 1);
        open
    }

    fn update_count(&self, step: impl Fn(u32) -> u32) {
        if self.lane == Lane::Votes {
            // Hold the lock during the callback, so that the up and down events are reported in
            // order.
            let mut open = lock(&self.link.open);
            match self.direction {
                Direction::Out => open.outgoing = step(open.outgoing),
                Direction::In => open.incoming = step(open.incoming),
            }

            let is_connected = open.outgoing > 0 || open.incoming > 0;
            self.link
                .is_connected
                .store(is_connected, Ordering::Release);

            let up = open.outgoing > 0 && open.incoming > 0;
            if self.link.is_up() != up {
                // Record the time first, so that whoever sees the link closed also sees since when.
                let mut reports = lock(&self.link.reports);
                if up {
                    reports.contact.on_heard(Moment::now());
                } else {
                    let ping_interval = self.shared.limits.ping_interval;
                    reports.contact.on_lost(Moment::now(), ping_interval);
                }
                drop(reports);

                self.link.up.store(up, Ordering::Release);
                let id = self.link.id;
                let event = if up { Event::Up(id) } else { Event::Down(id) };
                (self.shared.notice)(event);
                self.shared.presence_changed.send_replace(());
            }
        }

        self.shared.changed.send_replace(());
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.update_count(|count| count - 1);
    }
}
