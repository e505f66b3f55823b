//! What the network does for an overlay: it finds out who runs the same, and chooses the way of
//! each message.
//!
//! In: the overlay's name, its payloads. Out: datagrams, or frames on a link.
//! Holds: nothing is sent to a peer that did not name the same overlay in its last handshake; a
//! payload that cannot be a datagram takes the link. Elsewhere: the names (`tls`), datagrams
//! (`datagram_socket`).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::datagram_socket::{DatagramStats, Fate};
use super::keyring::{KeyId, Keyring};
use super::link::Link;
use super::{Lane, Net, PeerId, lock};

/// What a network is told of its member's overlay. The default is one that asks for nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct OverlayOptions {
    /// Its name; none for one that takes every peer to run it too.
    pub(crate) name: Option<&'static str>,
    /// The keyring, where datagrams are wanted. They need a name.
    pub(crate) keyring: Option<Keyring>,
    /// Datagrams of a hundred that are lost on purpose.
    pub(crate) loss_percent: u8,
}

/// Which way small messages of the overlay take to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// There is no link.
    Down,
    /// None: it runs another overlay.
    Foreign,
    /// The link.
    Link,
    /// They are datagrams.
    Datagrams,
}

/// What is known of a peer's end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerRoute {
    /// The way to it.
    pub(crate) route: Route,
    /// Its keyring, as it told last on a link that stands; none where it takes no datagrams.
    pub(crate) keys: Option<Vec<KeyId>>,
}

impl Net {
    /// Whether `peer` runs our overlay.
    pub(crate) fn shares_overlay(&self, peer: &PeerId) -> bool {
        let book = self.shared.book();
        self.shared.overlay.is_none() || book.get(peer).is_some_and(|link| self.shares(link))
    }

    fn shares(&self, link: &Link) -> bool {
        self.shared.overlay.is_none() || link.shares_overlay.load(Ordering::Acquire)
    }

    /// Sends a payload of the overlay: as a datagram where it `may_be_lost` and that works.
    pub(crate) fn send_overlay(&self, to: PeerId, lane: Lane, payload: Bytes, may_be_lost: bool) {
        let book = self.shared.book();
        let Some(link) = book.get(&to).filter(|link| self.shares(link)) else {
            return;
        };
        let datagrams = self.shared.datagrams.as_ref().filter(|_| may_be_lost);
        if datagrams.is_some_and(|datagrams| datagrams.send(link, &payload)) {
            return;
        }
        // What waited for the next link might reach a process that runs another overlay.
        if self.shared.overlay.is_none() || link.is_connected() {
            datagrams.inspect(|datagrams| datagrams.count(Fate::Diverted));
            self.shared.send(&book, to, lane, payload);
        }
    }

    /// Datagrams are under this keyring from now on.
    pub(crate) fn set_keyring(&self, keyring: &Keyring) {
        if let Some(datagrams) = &self.shared.datagrams {
            datagrams.set_keyring(keyring);
        }
    }

    /// The counters of datagrams; none where there is no socket for them.
    pub(crate) fn datagram_stats(&self) -> Option<DatagramStats> {
        Some(self.shared.datagrams.as_ref()?.stats())
    }

    /// The way to each peer.
    pub(crate) fn routes(&self) -> BTreeMap<PeerId, PeerRoute> {
        let of = |link: &Link| {
            let is_open = lock(&link.path).as_ref().is_some_and(|path| path.is_open());
            let route = match (link.is_up(), self.shares(link), is_open) {
                (false, ..) => Route::Down,
                (true, false, _) => Route::Foreign,
                (true, true, false) => Route::Link,
                (true, true, true) => Route::Datagrams,
            };
            let keys = lock(&link.told).keys.clone().filter(|_| link.is_up());
            (link.id, PeerRoute { route, keys })
        };
        let book = self.shared.book();
        book.all().map(|link| of(link)).collect()
    }
}
