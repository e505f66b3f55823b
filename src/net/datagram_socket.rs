//! The socket for datagrams: what is sent on it, and what is taken of all that arrives.
//!
//! In: small payloads for peers, datagrams of anybody, keyrings. Out: [`Inbound`], counters.
//! Holds: whatever arrives costs one buffer and is counted once; only what a peer sealed is handed
//! on, once, and within that peer's share of memory. Elsewhere: the format (`datagram`), whether
//! they arrive (`datagram_path`).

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

/// The first byte of a payload that is handed on; a trial is all zeros.
const CARRIES: u8 = 1;
/// How long to wait when the system gives an error in the place of a datagram.
const ERROR_PAUSE: Duration = Duration::from_millis(50);

/// What became of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fate {
    /// It was given to the system.
    Sent,
    /// The system did not take it.
    Unsent,
    /// It was lost on purpose, as the settings say.
    Lost,
    /// Its payload took the link instead.
    Diverted,
    /// It arrived from a peer.
    Received,
    /// It is too short or too long.
    Malformed,
    /// It names no connection.
    Stranger,
    /// It does not open under any key.
    Unreadable,
    /// It came before, or too late to tell.
    Repeated,
    /// The host holds too much of its sender.
    Crowded,
}

impl Fate {
    /// Every fate.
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

    /// Its word in metrics.
    pub(crate) const fn name(self) -> &'static str {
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

/// What happened on the socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DatagramStats {
    /// Since the start; every fate is there.
    pub(crate) fates: BTreeMap<Fate, u64>,
    /// The keyring in its order, with how often each key has encrypted and decrypted.
    pub(crate) keys: Vec<(KeyId, u64, u64)>,
}

/// A key with its operations.
#[derive(Default)]
struct Counted {
    key: Key,
    /// None for what stands in where there is no keyring: the connection's secret encrypts alone.
    id: Option<KeyId>,
    sealed: AtomicU64,
    opened: AtomicU64,
}

/// The datagrams of one connection that a peer dialed.
struct Inlet {
    link: Arc<Link>,
    secret: Secret,
    window: Window,
    taken: u64,
}

/// The socket, and all that it needs.
pub(super) struct Datagrams {
    socket: UdpSocket,
    loss_percent: u8,
    /// Never empty, and replaced whole.
    keys: Mutex<Arc<[Arc<Counted>]>>,
    /// At most one for each peer of the list.
    inlets: Mutex<BTreeMap<Token, Inlet>>,
    fates: [AtomicU64; Fate::ALL.len()],
}

/// The socket at `address` and its end for [`receive`], where the overlay wants one and the system
/// gives it; to be called on the runtime.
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
        tracing::warn!(%address, %error, "no UDP socket: the overlay takes the links alone");
    };
    let (socket, reader) = bound.inspect_err(warn).ok()?;
    let datagrams = Datagrams {
        socket,
        loss_percent: options.loss_percent,
        keys: Mutex::default(),
        inlets: Mutex::default(),
        fates: Default::default(),
    };
    datagrams.set_keyring(keyring);
    Some((datagrams, reader))
}

impl Datagrams {
    /// Takes another keyring; a key that stays keeps its counts.
    pub(super) fn set_keyring(&self, keyring: &Keyring) {
        let mut held = lock(&self.keys);
        let counted = |key: &Key| match held.iter().find(|held| held.id == Some(key.id())) {
            Some(held) => Arc::clone(held),
            None => Arc::new(Counted {
                key: key.clone(),
                id: Some(key.id()),
                ..Counted::default()
            }),
        };
        *held = match keyring.keys() {
            [] => Arc::new([Arc::default()]),
            keys => keys.iter().map(counted).collect(),
        };
    }

    /// Sends `payload` to the peer of `link`, if it fits and datagrams arrive there.
    pub(super) fn send(&self, link: &Link, payload: &[u8]) -> bool {
        let mut path = lock(&link.path);
        let fits = payload.len() < PAYLOAD_BYTES_MAX;
        let Some(path) = path.as_mut().filter(|path| fits && path.is_open()) else {
            return false;
        };
        self.send_on(path, &[&[CARRIES], payload].concat());
        true
    }

    /// A ping leaves on the link of this path.
    pub(super) fn before_ping(&self, path: &mut Path) {
        if path.is_in_doubt() {
            self.send_on(path, &[0; PAYLOAD_BYTES_MAX]);
        }
        path.pinged();
    }

    fn send_on(&self, path: &mut Path, payload: &[u8]) {
        let (first, counter) = (Arc::clone(&lock(&self.keys)[0]), path.count());
        let datagram = path.secret.seal(&first.key, counter, payload);
        add(&first.sealed, 1);
        // The tag is as good as a throw of dice.
        let thrown = datagram
            .last_chunk()
            .map_or(0, |tag| u32::from_le_bytes(*tag));
        if thrown % 100 < self.loss_percent.into() {
            return self.count(Fate::Lost);
        }
        self.count(match self.socket.send_to(&datagram, path.address) {
            Ok(_) => Fate::Sent,
            Err(_) => Fate::Unsent,
        });
    }

    /// From now on the datagrams of `link` are those under `secret`, or there are none.
    pub(super) fn admit(&self, link: &Arc<Link>, secret: Option<Secret>) {
        self.forget(link.id);
        let Some(secret) = secret else { return };
        let inlet = Inlet {
            link: Arc::clone(link),
            secret,
            window: Window::default(),
            taken: 0,
        };
        lock(&self.inlets).insert(inlet.secret.token, inlet);
    }

    pub(super) fn forget(&self, peer: PeerId) {
        lock(&self.inlets).retain(|_, inlet| inlet.link.id != peer);
    }

    /// What goes with a pong on the connection of `token`: how many of its datagrams were taken
    /// (u64), and the ids of our keys.
    pub(super) fn receipt(&self, token: &Token) -> Vec<u8> {
        let taken = lock(&self.inlets).get(token).map_or(0, |inlet| inlet.taken);
        let mut receipt = taken.to_le_bytes().to_vec();
        let keys = lock(&self.keys);
        receipt.extend(keys.iter().filter_map(|key| key.id).flat_map(|id| id.0));
        receipt
    }

    /// What the host gets of a datagram; nothing of a trial.
    fn take(&self, datagram: &[u8]) -> Result<Option<Inbound>, Fate> {
        let (token, counter) = head(datagram).ok_or(Fate::Malformed)?;
        let keys = Arc::clone(&lock(&self.keys));
        let mut inlets = lock(&self.inlets);
        let inlet = inlets.get_mut(&token).ok_or(Fate::Stranger)?;
        if !inlet.window.is_fresh(counter) {
            return Err(Fate::Repeated);
        }
        let open = |key: &Arc<Counted>| {
            let opened = inlet.secret.open(&key.key, datagram);
            opened.inspect(|_| add(&key.opened, 1))
        };
        let opened = keys.iter().find_map(open).ok_or(Fate::Unreadable)?;
        inlet.window.mark(counter);
        inlet.taken += 1;
        if opened.first() != Some(&CARRIES) {
            return Ok(None);
        }
        let charge = u32::try_from(datagram.len() + FRAME_CHARGE_BYTES);
        let charge = charge.expect("the length of a datagram was checked");
        let credits = Arc::clone(&inlet.link.lane(Lane::Votes).credits);
        let credit = credits.try_acquire_many_owned(charge);
        Ok(Some(Inbound {
            from: inlet.link.id,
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
        let of_key = |key: &Arc<Counted>| Some((key.id?, get(&key.sealed), get(&key.opened)));
        let of_fate = |fate| (fate, get(&self.fates[fate as usize]));
        DatagramStats {
            fates: Fate::ALL.map(of_fate).into(),
            keys: lock(&self.keys).iter().filter_map(of_key).collect(),
        }
    }
}

/// Takes datagrams until the network stops.
pub(super) async fn receive(shared: Arc<Shared>, socket: tokio::net::UdpSocket) {
    let mut stop = shared.stop.subscribe();
    let Some(datagrams) = &shared.datagrams else {
        return;
    };
    // One byte more, so that a longer one shows: the system cuts off what has no room.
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
                inbound.into_iter().for_each(&shared.deliver);
            }
            Err(fate) => datagrams.count(fate),
        }
        shared.changed.send_replace(());
    }
}
