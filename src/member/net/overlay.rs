//! Sends an overlay's messages, by UDP if possible and otherwise by TCP.
//!
//! Members may run different overlays, so each offers its overlay's name in the TLS handshake.
//! Overlay messages are sent only to peers that offered the same name in their last handshake.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::datagram_socket::{DatagramStats, Fate};
use super::keyring::{KeyId, Keyring};
use super::link::Link;
use super::{Lane, Net, PeerId, lock};

/// The network options for a member's overlay. The default offers no overlay and no datagrams.
#[derive(Clone, Debug, Default)]
pub struct OverlayOptions {
    /// The name that is announced in handshakes. If it is `None`, every peer is assumed to run the
    /// same overlay.
    pub name: Option<&'static str>,
    /// The keyring, if the overlay uses datagrams. It is ignored if `name` is `None`.
    pub keyring: Option<Keyring>,
    /// The percentage of datagrams that are dropped deliberately to simulate loss.
    pub loss_percent: u8,
    /// Whether links are opened on demand. None of the initial peers is then dialed until
    /// [`Net::set_unneeded`] is called, and links that neither end needs are closed.
    pub is_on_demand: bool,
}

/// How an overlay's small messages reach a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The peer is not connected.
    Down,
    /// The peer runs a different overlay, so nothing is sent.
    Foreign,
    /// Messages use the TCP connection.
    Link,
    /// Messages use UDP.
    Datagrams,
}

/// The route to a peer, and the keys that it has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerRoute {
    /// How messages reach the peer.
    pub route: Route,
    /// The key ids that the peer last reported, or `None` if it is down or does not support
    /// datagrams.
    pub keys: Option<Vec<KeyId>>,
}

impl Net {
    /// Returns whether `peer` runs our overlay.
    pub fn shares_overlay(&self, peer: &PeerId) -> bool {
        let peer_list = self.shared.peer_list();
        self.shared.overlay.is_none() || peer_list.get(peer).is_some_and(|link| self.shares(link))
    }

    fn shares(&self, link: &Link) -> bool {
        self.shared.overlay.is_none() || link.shares_overlay.load(Ordering::Acquire)
    }

    /// Sends a message of the gossip overlay. It uses UDP if `may_be_lost` is true, the payload
    /// fits into a datagram, and UDP is known to reach the peer. Otherwise it uses TCP.
    pub fn send_overlay(&self, to: PeerId, lane: Lane, payload: Bytes, may_be_lost: bool) {
        let peer_list = self.shared.peer_list();
        let Some(link) = peer_list.get(&to).filter(|link| self.shares(link)) else {
            return;
        };

        let datagrams = if may_be_lost && link.demand.is_active() {
            self.shared.datagrams.as_ref()
        } else {
            None
        };
        if let Some(datagrams) = datagrams
            && datagrams.send(link, &payload)
        {
            return;
        }

        // Do not queue for a disconnected peer, because it may return with a different overlay.
        if self.shared.overlay.is_none() || link.is_connected() {
            if let Some(datagrams) = datagrams {
                datagrams.count(Fate::Diverted);
            }
            self.shared.send(&peer_list, to, lane, payload);
        }
    }

    /// Replaces the keyring that encrypts datagrams.
    pub fn set_keyring(&self, keyring: &Keyring) {
        if let Some(datagrams) = &self.shared.datagrams {
            datagrams.set_keyring(keyring);
        }
    }

    /// Returns the datagram counters, or `None` if there is no UDP socket.
    pub fn datagram_stats(&self) -> Option<DatagramStats> {
        Some(self.shared.datagrams.as_ref()?.stats())
    }

    /// Returns the route to each peer.
    pub fn routes(&self) -> BTreeMap<PeerId, PeerRoute> {
        let route_of = |link: &Link| {
            let is_open = lock(&link.path).as_ref().is_some_and(|path| path.is_open());
            let route = match (link.is_up(), self.shares(link), is_open) {
                (false, ..) => Route::Down,
                (true, false, _) => Route::Foreign,
                (true, true, false) => Route::Link,
                (true, true, true) => Route::Datagrams,
            };

            let reports = lock(&link.reports);
            let keys = if link.is_up() {
                reports.keys.clone()
            } else {
                None
            };
            (link.id, PeerRoute { route, keys })
        };

        let peer_list = self.shared.peer_list();
        peer_list.all().map(|link| route_of(link)).collect()
    }
}
