//! Sends and receives datagrams on the UDP socket.
//!
//! Anyone can send to the socket, so all datagrams are read into one fixed buffer, and each is
//! counted under one [`Fate`]. A payload is delivered only if a peer encrypted it, it is not a
//! replay, and that peer has not used up its allowance of our memory. `datagram` defines the
//! format, and `datagram_path` decides whether UDP works for a peer.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::datagram::{OVERHEAD_BYTES, PAYLOAD_BYTES_MAX, Secret, Token, Window, head};
use super::datagram_path::Path;
use super::frame::FRAME_CHARGE_BYTES;
use super::keyring::{Key, KeyId, Keyring};
use super::link::Link;
use super::stats::add;
use super::{Inbound, Lane, OverlayOptions, PeerId, Shared, lock, stopped};

/// The first plaintext byte of a datagram that carries a payload. A probe is all zeros.
const PAYLOAD_TAG: u8 = 1;
/// The pause after receiving from the socket fails.
const ERROR_PAUSE: Duration = Duration::from_millis(50);

/// What happened to a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// The operating system accepted it for sending.
    Sent,
    /// The operating system failed to send it.
    Unsent,
    /// We dropped it deliberately, because the settings simulate packet loss.
    Lost,
    /// Its payload was sent over TCP instead.
    Diverted,
    /// It was received from a peer.
    Received,
    /// It was too short or too long.
    Malformed,
    /// Its connection id (token) matched none of our connections.
    Stranger,
    /// No key of the keyring decrypted it.
    Unreadable,
    /// It was a replay, or was too old for the replay window.
    Repeated,
    /// It was dropped because its sender had used up its allowance of our memory.
    Crowded,
}

impl Fate {
    /// All variants.
    pub(crate) const ALL: [Fate; 10] = [
        Fate::Sent,
        Fate::Unsent,
        Fate::Lost,
        Fate::Diverted,
        Fate::Received,
        Fate::Malformed,
        Fate::Stranger,
        Fate::Unreadable,
        Fate::Repeated,
        Fate::Crowded,
    ];

    /// Returns the label that is used in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Fate::Sent => "sent",
            Fate::Unsent => "unsent",
            Fate::Lost => "lost",
            Fate::Diverted => "diverted",
            Fate::Received => "received",
            Fate::Malformed => "malformed",
            Fate::Stranger => "stranger",
            Fate::Unreadable => "unreadable",
            Fate::Repeated => "repeated",
            Fate::Crowded => "crowded",
        }
    }
}

/// The counters of the UDP socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatagramStats {
    /// The number of datagrams with each fate since startup, including zero counts.
    pub fates: BTreeMap<Fate, u64>,
    /// The keys in keyring order, each with its number of encryptions and decryptions.
    pub keys: Vec<(KeyId, u64, u64)>,
}

/// A key with its usage counters.
#[derive(Default)]
struct CountedKey {
    key: Key,
    /// The key's id. If no keyring is configured, an all-zero placeholder key is used, and its id
    /// is `None`. The secret from the TLS connection then protects the datagrams on its own.
    id: Option<KeyId>,
    sealed: AtomicU64,
    opened: AtomicU64,
}

/// The state for receiving the datagrams that belong to one incoming connection.
struct ReceiveState {
    link: Arc<Link>,
    secret: Secret,
    window: Window,
    taken: u64,
}

/// The UDP socket with its keys and per-peer state.
pub(super) struct Datagrams {
    socket: UdpSocket,
    loss_percent: u8,
    /// The keyring. It is never empty, and is replaced as a whole.
    keys: Mutex<Arc<[Arc<CountedKey>]>>,
    /// The state for receiving datagrams, indexed by the token that identifies their connection.
    /// Each peer has at most one entry.
    receive_states: Mutex<BTreeMap<Token, ReceiveState>>,
    fates: [AtomicU64; Fate::ALL.len()],
}

/// Binds the UDP socket, and also returns the handle that [`receive`] reads from.
///
/// Returns `None` if the overlay does not use datagrams or if binding fails. Must be called within
/// the Tokio runtime.
pub(super) fn open(
    address: SocketAddr,
    options: &OverlayOptions,
) -> Option<(Datagrams, tokio::net::UdpSocket)> {
    let keyring = options.name.and(options.keyring.as_ref())?;

    let bound = UdpSocket::bind(address).and_then(|socket| {
        socket.set_nonblocking(true)?;
        let reader = tokio::net::UdpSocket::from_std(socket.try_clone()?)?;
        Ok((socket, reader))
    });
    let warn = |error: &io::Error| {
        tracing::warn!(%address, %error, "cannot open a UDP socket; the overlay will use TCP");
    };
    let (socket, reader) = bound.inspect_err(warn).ok()?;

    let datagrams = Datagrams {
        socket,
        loss_percent: options.loss_percent,
        keys: Mutex::default(),
        receive_states: Mutex::default(),
        fates: Default::default(),
    };
    datagrams.set_keyring(keyring);
    Some((datagrams, reader))
}

impl Datagrams {
    /// Replaces the keyring. Keys that are in both keyrings keep their counters.
    pub(super) fn set_keyring(&self, keyring: &Keyring) {
        let mut held = lock(&self.keys);
        let counted = |key: &Key| match held.iter().find(|held| held.id == Some(key.id())) {
            Some(held) => Arc::clone(held),
            None => Arc::new(CountedKey {
                key: key.clone(),
                id: Some(key.id()),
                ..CountedKey::default()
            }),
        };

        *held = match keyring.keys() {
            [] => Arc::new([Arc::default()]),
            keys => keys.iter().map(counted).collect(),
        };
    }

    /// Sends `payload` to a peer as a datagram. Returns false if the payload is too large or if UDP
    /// is not known to reach that peer.
    pub(super) fn send(&self, link: &Link, payload: &[u8]) -> bool {
        let mut path = lock(&link.path);
        let fits = payload.len() < PAYLOAD_BYTES_MAX;
        let Some(path) = path.as_mut().filter(|path| fits && path.is_open()) else {
            return false;
        };

        self.send_on(path, &[&[PAYLOAD_TAG], payload].concat());
        true
    }

    /// Sends a probe datagram if we are unsure whether UDP reaches the peer, and records that a
    /// ping is about to be sent.
    pub(super) fn before_ping(&self, path: &mut Path) {
        if path.is_in_doubt() {
            self.send_on(path, &[0; PAYLOAD_BYTES_MAX]);
        }
        path.pinged();
    }

    fn send_on(&self, path: &mut Path, payload: &[u8]) {
        let first = Arc::clone(&lock(&self.keys)[0]);
        let counter = path.count();
        let datagram = path.secret.seal(&first.key, counter, payload);
        add(&first.sealed, 1);

        // Use the authentication tag as a source of randomness to decide whether to simulate the
        // loss of this datagram.
        let random = datagram
            .last_chunk()
            .map_or(0, |tag| u32::from_le_bytes(*tag));
        if random % 100 < self.loss_percent.into() {
            return self.count(Fate::Lost);
        }

        let fate = match self.socket.send_to(&datagram, path.address) {
            Ok(_) => Fate::Sent,
            Err(_) => Fate::Unsent,
        };
        self.count(fate);
    }

    /// Replaces the secret with which this peer's datagrams are authenticated. If `secret` is
    /// `None`, all of the peer's datagrams are rejected from now on.
    pub(super) fn admit(&self, link: &Arc<Link>, secret: Option<Secret>) {
        self.forget(link.id);
        let Some(secret) = secret else { return };

        let state = ReceiveState {
            link: Arc::clone(link),
            secret,
            window: Window::default(),
            taken: 0,
        };
        lock(&self.receive_states).insert(state.secret.token, state);
    }

    pub(super) fn forget(&self, peer: PeerId) {
        lock(&self.receive_states).retain(|_, state| state.link.id != peer);
    }

    /// Returns the payload of the `Receipt` frame that follows a pong: the number of datagrams
    /// (u64) accepted for the connection that `token` identifies, and then the ids of our keys.
    pub(super) fn receipt(&self, token: &Token) -> Vec<u8> {
        let taken = lock(&self.receive_states)
            .get(token)
            .map_or(0, |state| state.taken);
        let mut receipt = taken.to_le_bytes().to_vec();

        let keys = lock(&self.keys);
        receipt.extend(keys.iter().filter_map(|key| key.id).flat_map(|id| id.0));
        receipt
    }

    /// Authenticates and decrypts a datagram. Returns `None` for a probe.
    fn take(&self, datagram: &[u8]) -> Result<Option<Inbound>, Fate> {
        let (token, counter) = head(datagram).ok_or(Fate::Malformed)?;

        let keys = Arc::clone(&lock(&self.keys));
        let mut receive_states = lock(&self.receive_states);
        let state = receive_states.get_mut(&token).ok_or(Fate::Stranger)?;
        if !state.window.is_fresh(counter) {
            return Err(Fate::Repeated);
        }

        let open = |key: &Arc<CountedKey>| {
            let opened = state.secret.open(&key.key, datagram)?;
            add(&key.opened, 1);
            Some(opened)
        };
        let opened = keys.iter().find_map(open).ok_or(Fate::Unreadable)?;

        state.window.mark(counter);
        state.taken += 1;
        if opened.first() != Some(&PAYLOAD_TAG) {
            return Ok(None);
        }

        let charge = u32::try_from(datagram.len() + FRAME_CHARGE_BYTES);
        let charge = charge.expect("a datagram's length must fit into 32 bits");
        let credits = Arc::clone(&state.link.lane(Lane::Votes).credits);
        let credit = credits.try_acquire_many_owned(charge);
        Ok(Some(Inbound {
            from: state.link.id,
            lane: Lane::Votes,
            payload: bytes::Bytes::from(opened).slice(1..),
            _credit: credit.map_err(|_| Fate::Crowded)?,
        }))
    }

    pub(super) fn count(&self, fate: Fate) {
        add(&self.fates[fate as usize], 1);
    }

    pub(super) fn stats(&self) -> DatagramStats {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let of_key = |key: &Arc<CountedKey>| Some((key.id?, get(&key.sealed), get(&key.opened)));
        let of_fate = |fate| (fate, get(&self.fates[fate as usize]));
        DatagramStats {
            fates: Fate::ALL.map(of_fate).into(),
            keys: lock(&self.keys).iter().filter_map(of_key).collect(),
        }
    }
}

/// Receives datagrams until the network stops.
pub(super) async fn receive(shared: Arc<Shared>, socket: tokio::net::UdpSocket) {
    let mut stop = shared.stop.subscribe();
    let Some(datagrams) = &shared.datagrams else {
        return;
    };

    // The operating system truncates a datagram to the buffer's size. The extra byte lets us detect
    // one that is too long.
    let mut buffer = [0; OVERHEAD_BYTES + PAYLOAD_BYTES_MAX + 1];
    loop {
        let received = tokio::select! {
            received = socket.recv(&mut buffer) => received,
            () = stopped(&mut stop) => return,
        };
        let Ok(length) = received else {
            tokio::time::sleep(ERROR_PAUSE).await;
            continue;
        };

        match datagrams.take(&buffer[..length]) {
            Ok(inbound) => {
                datagrams.count(Fate::Received);
                if let Some(inbound) = inbound {
                    (shared.deliver)(inbound);
                }
            }
            Err(fate) => datagrams.count(fate),
        }
        shared.changed.send_replace(());
    }
}
