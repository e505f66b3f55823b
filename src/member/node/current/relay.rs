//! Asks the committee for its attestations of one read, and passes the responses to that read.
//!
//! Invariants:
//! - A response is kept only if an open read has asked its sender, and only once. Enforced by
//!   `deliver`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use consortium_committee::{MemberId, View};
use consortium_crypto::Digest;
use consortium_host::current_reads::Decision;
use consortium_net::{Lane, Net, PeerId};
use tokio::sync::{Notify, watch};

use super::frame::{Frame, ReadId};
use super::tally::{Outlook, Tally};
use crate::status::SharedStatus;
use crate::status::position::Position;
use crate::threads::lock;

/// The responses that one read expects, and those that it has not looked at yet.
#[derive(Default)]
struct Inbox {
    awaited: BTreeSet<MemberId>,
    responses: Vec<(MemberId, Option<String>)>,
    arrived: Arc<Notify>,
}

/// The inboxes of the open relayed reads, whose number the HTTP server bounds.
#[derive(Default)]
pub(super) struct Inboxes {
    open: Mutex<BTreeMap<ReadId, Inbox>>,
    next_number: AtomicU64,
}

impl Inboxes {
    /// Passes a peer's response to the read that has asked for it.
    pub(super) fn deliver(&self, from: MemberId, id: ReadId, text: Option<String>) {
        if let Some(inbox) = lock(&self.open).get_mut(&id)
            && inbox.awaited.remove(&from)
        {
            inbox.responses.push((from, text));
            inbox.arrived.notify_one();
        }
    }
}

/// One relayed read.
pub(super) struct Relay<'a> {
    inboxes: &'a Inboxes,
    id: ReadId,
    arrived: Arc<Notify>,
    net: Arc<Net>,
    links: watch::Receiver<()>,
    view: Arc<View>,
    /// Whether the tally must be told again which committee members are available.
    is_presence_outdated: bool,
    tally: Tally,
}

/// Closes the read's inbox, also if the client has gone away.
impl Drop for Relay<'_> {
    fn drop(&mut self) {
        lock(&self.inboxes.open).remove(&self.id);
    }
}

impl<'a> Relay<'a> {
    /// Opens a read of the member `me`. The first call of [`Relay::advance`] sends the requests.
    pub(super) fn open(
        inboxes: &'a Inboxes,
        net: Arc<Net>,
        view: Arc<View>,
        me: MemberId,
        nonce: Digest,
    ) -> Self {
        let number = inboxes.next_number.fetch_add(1, Ordering::Relaxed);
        let id = ReadId { nonce, number };
        let arrived = Arc::clone(&lock(&inboxes.open).entry(id).or_default().arrived);

        Self {
            inboxes,
            id,
            arrived,
            links: net.presence_changes(),
            net,
            view,
            is_presence_outdated: true,
            tally: Tally::new(me, nonce),
        }
    }

    /// Counts the new responses, and asks the committee members that have not been asked yet.
    pub(super) fn advance(
        &mut self,
        status: &SharedStatus,
        position: &Position,
        own: Decision,
    ) -> Outlook {
        let take = |inbox: &mut Inbox| std::mem::take(&mut inbox.responses);
        for (from, text) in self.with_inbox(take) {
            self.tally.on_response(from, text, self.view.chain());
        }

        if position.view > self.view.id() {
            self.view = status.view();
            self.is_presence_outdated = true;
        }
        if std::mem::take(&mut self.is_presence_outdated) {
            let presence = self.net.presence();
            for seat in self.view.seats() {
                let peer = seat.member;
                self.tally.on_presence(peer, presence.get(&peer.0));
            }
        }

        // Without the prospect of a quorum, the peers' signatures would be wasted.
        let outlook = self.tally.outlook(&self.view, position.certified, own);
        if outlook == Outlook::Possible {
            self.ask();
        }
        outlook
    }

    fn with_inbox<T>(&self, work: impl FnOnce(&mut Inbox) -> T) -> T {
        work(lock(&self.inboxes.open).entry(self.id).or_default())
    }

    fn ask(&mut self) {
        let peers = self.tally.take_unasked();
        if peers.is_empty() {
            return;
        }

        self.with_inbox(|inbox| inbox.awaited.extend(&peers));
        let peers: Vec<PeerId> = peers.iter().map(|peer| peer.0).collect();
        let request = Frame::Request(self.id).to_bytes();
        self.net.broadcast(&peers, Lane::Votes, request);
    }

    /// Returns a peer that has attested a height above our `position`.
    pub(super) fn peer_ahead(&self, position: &Position) -> Option<MemberId> {
        self.tally.peer_above(position.certified)
    }

    /// Completes when a response has arrived or a link has changed.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            () = self.arrived.notified() => {}
            Ok(()) = self.links.changed() => self.is_presence_outdated = true,
        }
    }

    /// Returns the peers' attestations that count with a proof of the state at `position`.
    pub(super) fn finish(self, position: &Position) -> Vec<String> {
        self.tally.attestations(&self.view, position.certified)
    }
}
