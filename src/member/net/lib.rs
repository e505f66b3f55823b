//! Authenticated connections between members, which carry opaque payloads.
//!
//! Connections use TLS 1.3 (RFC 8446) with raw public keys (RFC 7250). The *host*, which is the
//! code that owns the [`Net`], supplies the list of peers and their keys. It receives their
//! payloads, and an event when a peer goes up or down.
//!
//! Traffic is divided into two [lanes](Lane), and each connection carries one lane in one
//! direction. Every member dials every other member once per lane, and sends only on the
//! connections that it dialed. Two members therefore never race to open the same connection, and a
//! restarted member can send immediately. Only pongs and notices flow back to the dialer. When a
//! peer connects to us, we dial it without waiting for our backoff. In a large ledger, the host can
//! limit the links to those that one end needs (`demand`).
//!
//! Every connection attempt resolves the peer's name again, and uses the first address that
//! responds. An overlay's small messages can also be sent as UDP datagrams, which use the same port
//! number. They are encrypted with a secret from the TLS connection that carries votes.
//!
//! Invariants:
//! - A key that is not on the peer list gets no further than the handshake. Tested by
//!   `a_listener_refuses_a_strangers_key`.
//! - Every queue is bounded. Enforced by `Queue` for sending, and by `reserve_memory` for
//!   receiving.
//! - A vote never queues behind bulk data. Tested by `a_bulk_flood_does_not_hold_up_a_vote`.

mod accept;
mod datagram;
mod datagram_path;
mod datagram_socket;
mod demand;
mod dial;
mod dial_turns;
mod duplicate_identity;
mod frame;
mod happy_eyeballs;
pub mod keyring;
mod link;
mod listener_notices;
mod name_lookup;
mod options;
mod outgoing;
mod overlay;
mod presence;
mod probe;
mod queue;
mod stats;
mod tls;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use consortium_crypto::{Digest, PublicKey};
pub use datagram_socket::DatagramStats;
use datagram_socket::Datagrams;
pub use frame::{BULK_FRAME_BYTES_MAX, VOTES_FRAME_BYTES_MAX};
use link::Link;
use options::listen;
pub use options::{Limits, Listen, NetError, Options};
pub use overlay::{OverlayOptions, PeerRoute, Route};
pub use presence::{Presence, Reach};
pub use probe::probe;
use stats::Refusals;
pub use stats::{LaneStats, PeerStats, Refusal, Stats};
use tokio::runtime::Runtime;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::task::AbortHandle;

/// Identifies a peer by its member id.
pub type PeerId = Digest;

/// A class of traffic that has its own connections and queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Small, urgent messages. If the queue is full, the oldest is dropped, because the protocol
    /// resends what it still needs.
    Votes,
    /// Large messages that can wait. If the queue is full, the newest is dropped.
    Bulk,
}

impl Lane {
    /// Both lanes (classes of traffic).
    pub const ALL: [Lane; 2] = [Lane::Votes, Lane::Bulk];

    /// Returns the maximum payload size on this lane.
    pub const fn frame_bytes_max(self) -> usize {
        match self {
            Lane::Votes => VOTES_FRAME_BYTES_MAX,
            Lane::Bulk => BULK_FRAME_BYTES_MAX,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Lane::Votes => "votes",
            Lane::Bulk => "bulk",
        }
    }
}

/// A member or observer that we connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The peer's member id.
    pub id: PeerId,
    /// The identity key with which the peer must authenticate.
    pub key: PublicKey,
    /// The peer's address as `host:port`. A name is resolved again for every connection attempt.
    pub address: String,
}

/// A received payload. It counts against its sender's [`Limits::inbound_bytes_max`] until it is
/// dropped.
#[derive(Debug)]
pub struct Inbound {
    /// The sender, as authenticated by the handshake.
    pub from: PeerId,
    /// The lane (class of traffic) on which the payload arrived.
    pub lane: Lane,
    /// The payload, which has at most [`Lane::frame_bytes_max`] bytes.
    pub payload: Bytes,
    _credit: OwnedSemaphorePermit,
}

/// A change in a peer's connection state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The connections for [`Lane::Votes`] are now open in both directions.
    Up(PeerId),
    /// The peer is no longer connected in both directions, because one of its connections for
    /// [`Lane::Votes`] has closed.
    Down(PeerId),
}

/// The result of queueing a payload. No variant guarantees delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// The payload was queued, whether or not the peer is up.
    Queued,
    /// The payload was queued, and older payloads were dropped to make room.
    Displaced,
    /// The payload was dropped because the send queue is full, or because neither end needs the
    /// link.
    Full,
    /// The payload was dropped because it exceeds the lane's maximum frame size.
    TooLarge,
    /// The payload was dropped because the recipient is not on the peer list.
    Stranger,
}

/// How long [`Net::shutdown`] lets connections send their queued payloads.
const SHUTDOWN_MAX: Duration = Duration::from_secs(1);

/// The network, which runs its own threads to keep connections to all peers open.
///
/// Its methods are cheap and can be called from any thread.
pub struct Net {
    shared: Arc<Shared>,
    runtime: Mutex<Option<Runtime>>,
    handle: tokio::runtime::Handle,
    local: SocketAddr,
}

impl Net {
    /// Starts listening, and starts dialing the peers. `overlay` is announced in handshakes.
    ///
    /// `deliver` receives every payload, in order for each connection, and `notice` receives an
    /// event when a peer goes up or down. Both run on the network's threads, so they must not
    /// block. They may call any method except [`Net::shutdown`].
    ///
    /// # Errors
    ///
    /// Fails if the identity key is invalid, the address cannot be bound, or the threads cannot be
    /// started.
    pub fn start(
        overlay: OverlayOptions,
        options: Options,
        deliver: impl Fn(Inbound) + Send + Sync + 'static,
        notice: impl Fn(Event) + Send + Sync + 'static,
    ) -> Result<Net, NetError> {
        Self::start_on(System::default(), overlay, options, deliver, notice)
    }

    /// Like [`Net::start`], but the caller supplies the name resolver and the clock.
    fn start_on(
        system: System,
        overlay: OverlayOptions,
        options: Options,
        deliver: impl Fn(Inbound) + Send + Sync + 'static,
        notice: impl Fn(Event) + Send + Sync + 'static,
    ) -> Result<Net, NetError> {
        let identity = tls::Identity::new(&options.identity, options.chain)?;
        let (listener, local) = listen(options.listen)?;

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(options.limits.threads)
            .thread_name("net")
            .enable_all()
            .build()
            .map_err(|source| NetError::Threads { source })?;

        let inside = runtime.enter();
        let (datagrams, reader) = datagram_socket::open(local, &overlay).unzip();
        let listener = tokio::net::TcpListener::from_std(listener);
        let listener = listener.map_err(|source| NetError::Listen {
            address: local.to_string(),
            source,
        })?;
        drop(inside);

        let identity = identity.offering(overlay.name, datagrams.is_some());
        let is_on_demand = overlay.is_on_demand;
        let shared = Arc::new(Shared {
            identity: identity.closing_unneeded(is_on_demand),
            overlay: overlay.name,
            datagrams,
            process_id: duplicate_identity::number(options.seed, listener_notices::wall_us()),
            system,
            peer_list: RwLock::default(),
            changes: Mutex::default(),
            inbound: Mutex::default(),
            dial_turns: dial_turns::DialTurns::new(),
            started: tokio::time::Instant::now(),
            limits: options.limits,
            seed: options.seed,
            deliver: Box::new(deliver),
            notice: Box::new(notice),
            reporter: OnceLock::new(),
            refused: Refusals::default(),
            failed: Refusals::default(),
            stop: watch::Sender::new(false),
            changed: watch::Sender::new(()),
            presence_changed: watch::Sender::new(()),
        });

        let net = Net {
            shared,
            handle: runtime.handle().clone(),
            runtime: Mutex::new(Some(runtime)),
            local,
        };
        net.replace_peers(options.peers, Vec::new(), !is_on_demand);

        // Start accepting connections only after the peer list is set. Otherwise the first peers
        // would be rejected as unknown.
        net.handle
            .spawn(accept::accept(net.shared.clone(), listener));
        if let Some(reader) = reader {
            let receive = datagram_socket::receive(net.shared.clone(), reader);
            net.handle.spawn(receive);
        }
        Ok(net)
    }

    /// Queues `payload` for the peer `to` without blocking.
    pub fn send(&self, to: PeerId, lane: Lane, payload: Bytes) -> Sent {
        self.shared
            .send(&self.shared.peer_list(), to, lane, payload)
    }

    /// Queues `payload` for each peer in `to` without copying it.
    pub fn broadcast(&self, to: &[PeerId], lane: Lane, payload: Bytes) {
        let peer_list = self.shared.peer_list();
        for id in to {
            self.shared.send(&peer_list, *id, lane, payload.clone());
        }
    }

    /// Replaces the peer list, dialing new peers and disconnecting removed ones.
    ///
    /// If a peer's address changed, the new address is used once the current connection ends. If
    /// its key changed, it is treated as a new peer.
    ///
    /// The `restricted` peers, which are removed members, also stay connected. Only
    /// [`Net::send_to_restricted`] sends to them, and they are left out of peer lists and counters.
    /// Their frames and events are still delivered, so the caller must filter those.
    pub fn set_peers(&self, peers: Vec<Peer>, restricted: Vec<Peer>) {
        self.replace_peers(peers, restricted, true);
    }

    /// Replaces the peer list. New peers are dialed only if `are_needed` is true.
    fn replace_peers(&self, peers: Vec<Peer>, restricted: Vec<Peer>, are_needed: bool) {
        let _one_at_a_time = lock(&self.shared.changes);
        let old = self.shared.peer_list();

        let mut peer_list = PeerList::default();
        let mut fresh = Vec::new();
        let full_count = peers.len();
        for (position, peer) in peers.into_iter().chain(restricted).enumerate() {
            let is_restricted = position >= full_count;
            if peer.key == self.shared.identity.public() || peer_list.links.contains_key(&peer.id) {
                continue;
            }

            let kept = old.links.get(&peer.id).filter(|link| link.key == peer.key);
            // A removed peer that is admitted again gets a new link, so that an `Up` event is
            // reported for it.
            let kept = kept.filter(|link| is_restricted || !link.is_restricted());
            let link = match kept {
                Some(link) => {
                    link.move_to(&peer.address);
                    link.clone()
                }
                None => Arc::new(Link::new(&peer, &self.shared.limits, are_needed)),
            };

            if is_restricted {
                link.restrict();
            }
            if kept.is_none() {
                fresh.push(link.clone());
            }

            peer_list.keys.insert(link.key, link.id);
            peer_list.links.insert(link.id, link);
        }

        let is_gone = |link: &&Arc<Link>| {
            let now = peer_list.links.get(&link.id);
            now.is_none_or(|now| !Arc::ptr_eq(now, link))
        };
        let gone: Vec<Arc<Link>> = old.links.values().filter(is_gone).cloned().collect();

        // Publish the new peer list before disconnecting the removed peers. A removed peer may be
        // finishing a handshake right now. That handshake looks the peer up while holding the
        // `inbound` lock, so either it sees the new list and fails, or its connection is aborted
        // below.
        *self
            .shared
            .peer_list
            .write()
            .unwrap_or_else(PoisonError::into_inner) = Arc::new(peer_list);
        for link in gone {
            self.shared.disconnect(&link);
        }

        // Only a few connection attempts run at once, so start the connections for votes before
        // those for bulk data.
        for lane in Lane::ALL {
            for link in &fresh {
                let task = dial::keep_open(self.shared.clone(), link.clone(), lane);
                link.own(self.handle.spawn(task).abort_handle());
            }
        }
    }

    /// Queues `payload` for the peer `to`, even if that peer is restricted (a removed member).
    pub fn send_to_restricted(&self, to: PeerId, lane: Lane, payload: Bytes) {
        let peer_list = self.shared.peer_list();
        if let Some(link) = peer_list.links.get(&to)
            && payload.len() <= lane.frame_bytes_max()
        {
            link.lane(lane).push(lane, payload);
        }
    }

    /// Returns whether `peer` is connected in both directions. This includes restricted peers
    /// (removed members).
    pub fn is_up(&self, peer: &PeerId) -> bool {
        let peer_list = self.shared.peer_list();
        peer_list.links.get(peer).is_some_and(|link| link.is_up())
    }

    /// Returns the peers whose connections for [`Lane::Votes`] are open in both directions.
    pub fn connected(&self) -> Vec<PeerId> {
        let peer_list = self.shared.peer_list();
        let up = peer_list.all().filter(|link| link.is_up());
        up.map(|link| link.id).collect()
    }

    /// Returns how far each connected peer's clock is ahead of ours, in microseconds. Peers that
    /// have not reported their clock are omitted.
    pub fn clocks(&self) -> BTreeMap<PeerId, i64> {
        let peer_list = self.shared.peer_list();
        let up = peer_list.all().filter(|link| link.is_up());
        up.filter_map(|link| Some((link.id, lock(&link.reports).ahead_us?)))
            .collect()
    }

    /// Returns the shortest recent round trip to each connected peer that has responded to a ping.
    pub fn round_trips(&self) -> BTreeMap<PeerId, Duration> {
        let peer_list = self.shared.peer_list();
        let up = peer_list.all().filter(|link| link.is_up());
        up.filter_map(|link| Some((link.id, lock(&link.reports).round_trip()?)))
            .collect()
    }

    /// Returns the peers that recently reported another process with our identity.
    pub fn twins(&self) -> Vec<PeerId> {
        let peer_list = self.shared.peer_list();
        let warning = peer_list
            .all()
            .filter(|link| lock(&link.reports).is_warning());
        warning.map(|link| link.id).collect()
    }

    /// Returns the addresses whose last name lookup failed, each with the error.
    pub fn unknown_names(&self) -> BTreeMap<String, String> {
        let peer_list = self.shared.peer_list();
        let links = peer_list.all();
        links
            .filter_map(|link| Some((link.address(), lock(&link.reports).unknown.clone()?)))
            .collect()
    }

    /// Returns the counters. A peer's counters start when it is added to the list.
    pub fn stats(&self) -> Stats {
        let peer_list = self.shared.peer_list();
        Stats {
            peers: peer_list
                .all()
                .map(|link| (link.id, link.stats()))
                .collect(),
            refused: self.shared.refused.read(),
            failed: self.shared.failed.read(),
        }
    }

    /// Returns the address on which we listen.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Lets the connections send their queued payloads for up to a second, and then stops all
    /// threads.
    ///
    /// This blocks, so `deliver` and `notice` must not call it. Later payloads are never sent.
    /// Dropping a [`Net`] stops it without waiting.
    pub fn shutdown(&self) {
        self.shared.stop.send_replace(true);
        let Some(runtime) = lock(&self.runtime).take() else {
            return;
        };

        let shared = &self.shared;
        // Use a separate thread, because Tokio forbids blocking on a runtime from within another.
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let ended =
                    async { tokio::time::timeout(SHUTDOWN_MAX, shared.stop.closed()).await };
                // The runtime is shut down whether or not all tasks ended in time.
                let _late = runtime.block_on(ended);
                runtime.shutdown_timeout(SHUTDOWN_MAX);
            });
        });
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        self.shared.stop.send_replace(true);
        if let Some(runtime) = lock(&self.runtime).take() {
            runtime.shutdown_background();
        }
    }
}

impl std::fmt::Debug for Net {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "net at {}", self.local)
    }
}

/// The peer list, indexed by id and by key.
#[derive(Default)]
struct PeerList {
    links: BTreeMap<PeerId, Arc<Link>>,
    keys: BTreeMap<PublicKey, PeerId>,
}

impl PeerList {
    /// Returns the links of all peers except the restricted ones (removed members).
    fn all(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.links.values().filter(|link| !link.is_restricted())
    }

    /// Returns the link of `peer`, unless it is restricted (a removed member).
    fn get(&self, peer: &PeerId) -> Option<&Arc<Link>> {
        self.links.get(peer).filter(|link| !link.is_restricted())
    }

    fn by_key(&self, key: &PublicKey) -> Option<&Arc<Link>> {
        self.links.get(self.keys.get(key)?)
    }
}

/// The resolver and the clock, which tests replace.
struct System {
    look_up: name_lookup::LookUp,
    /// Returns the wall clock in microseconds since the Unix epoch.
    wall_us: Box<dyn Fn() -> u64 + Send + Sync>,
}

impl Default for System {
    fn default() -> Self {
        Self {
            look_up: name_lookup::system_resolver(),
            wall_us: Box::new(listener_notices::wall_us),
        }
    }
}

/// The state that all network tasks share.
struct Shared {
    identity: tls::Identity,
    /// See [`OverlayOptions::name`].
    overlay: Option<&'static str>,
    datagrams: Option<Datagrams>,
    /// The number that distinguishes this process from others with the same identity.
    process_id: u64,
    system: System,
    peer_list: RwLock<Arc<PeerList>>,
    /// Serialises changes to the peer list.
    changes: Mutex<()>,
    /// The task that reads each incoming connection, by peer and lane (class of traffic).
    inbound: Mutex<BTreeMap<(PeerId, Lane), AbortHandle>>,
    dial_turns: dial_turns::DialTurns,
    /// The instant from which all connections time their pings, so that the pings coincide.
    started: tokio::time::Instant,
    limits: Limits,
    seed: u64,
    deliver: Box<dyn Fn(Inbound) + Send + Sync>,
    notice: Box<dyn Fn(Event) + Send + Sync>,
    /// See [`Net::report_with`].
    reporter: OnceLock<presence::Reporter>,
    /// The numbers of incoming connections that were rejected.
    refused: Refusals,
    /// The numbers of outgoing connection attempts that failed.
    failed: Refusals,
    /// Becomes true at shutdown. Every task holds a receiver.
    stop: watch::Sender<bool>,
    /// Is notified when counters or connections change, so that tests can wait for that.
    changed: watch::Sender<()>,
    /// See [`Net::presence_changes`].
    presence_changed: watch::Sender<()>,
}

impl Shared {
    fn peer_list(&self) -> Arc<PeerList> {
        let peer_list = self
            .peer_list
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        peer_list.clone()
    }

    fn send(&self, peer_list: &PeerList, to: PeerId, lane: Lane, payload: Bytes) -> Sent {
        if payload.len() > lane.frame_bytes_max() {
            return Sent::TooLarge;
        }

        match peer_list.get(&to) {
            Some(link) if !link.demand.is_active() => Sent::Full,
            Some(link) => link.lane(lane).push(lane, payload),
            None => Sent::Stranger,
        }
    }

    /// Returns whether one of our tasks is still reading from an incoming connection of this peer.
    fn is_reading(&self, link: &Link) -> bool {
        let inbound = lock(&self.inbound);
        let mut readers = Lane::ALL
            .iter()
            .filter_map(|lane| inbound.get(&(link.id, *lane)));
        readers.any(|reader| !reader.is_finished())
    }

    fn refuse(&self, reason: Refusal) {
        self.refused.count(reason);
        self.changed.send_replace(());
    }

    fn disconnect(&self, link: &Link) {
        link.abort();

        let mut inbound = lock(&self.inbound);
        if let Some(datagrams) = &self.datagrams {
            datagrams.forget(link.id);
        }

        for lane in Lane::ALL {
            if let Some(reader) = inbound.remove(&(link.id, lane)) {
                reader.abort();
            }
        }
    }
}

/// Waits until the network shuts down.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    // An error means that the network was dropped, which also ends the task.
    let _gone = stop.wait_for(|stop| *stop).await.is_ok();
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
