//! Updates the network connections and the member's status when the membership list changes.
//!
//! The modules `peers`, `removal` and `caught_up` make the decisions, and this module applies them
//! on the replica's thread. It runs before the other threads learn of new certificates. A removed
//! member therefore loses normal access before any later block can be served to it.

use std::sync::Arc;

use consortium_committee::MemberId;
use consortium_machine::Time;
use consortium_membership::register::Register;
use consortium_net::{Lane, Net};
use consortium_replica::{Consortium, Wanted};

use super::caught_up::CaughtUpReporter;
use super::upgrade::UpgradeReporter;
use crate::messages::SyncRequest;
use crate::peers::Peers;
use crate::removal::frames::{Frame, Mailbox};
use crate::removal::is_member;
use crate::removal::own::OwnRemoval;
use crate::status::SharedStatus;
use crate::sync::request_queue::RequestSender;

/// The tasks that depend on the membership register: updating connections, handling removals and
/// reporting that we have caught up.
pub(crate) struct Membership {
    pub(crate) net: Arc<Net>,
    pub(crate) shared_status: Arc<SharedStatus>,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) peers: Peers,
    pub(crate) own_removal: OwnRemoval,
    pub(crate) caught_up: CaughtUpReporter,
    pub(crate) upgrade: UpgradeReporter,
}

impl Membership {
    /// Updates the peers and our own removal status after the membership register has changed.
    pub(crate) fn meet(&mut self, before: &Register, register: &Register) {
        for observer in self.peers.observers() {
            if is_member(before, &observer) && !is_member(register, &observer) {
                tracing::warn!(
                    member = %observer,
                    "a removed member still receives every block, because `observers` in \
                     member.toml lists it; delete that entry and restart this member"
                );
            }
        }
        self.peers.meet(register);
        self.own_removal.on_register(register);
        self.update_links();
    }

    /// Passes the current peer list to the network, and the list of removed members to the filter
    /// for incoming frames (`mailbox`).
    pub(crate) fn update_links(&self) {
        self.mailbox.set_former(self.peers.former());
        self.net
            .set_peers_and_restricted(self.peers.full(), self.peers.restricted());
    }

    /// Runs the periodic tasks for joining and removed members. Returns the removed members that
    /// have just lost normal access to this member.
    pub(crate) fn tend(
        &mut self,
        now: Time,
        replica: &Consortium,
        requests: &RequestSender,
    ) -> Vec<MemberId> {
        let (ledger, certified) = (replica.ledger(), replica.certified());
        let mail = self.mailbox.take();
        for member in &mail.acknowledged {
            self.peers.close(member);
        }
        let is_connected = |member: &MemberId| self.net.is_up(&member.0);
        let progress = self.peers.advance(now, certified, is_connected);
        if !progress.restricted.is_empty() || progress.has_closed || !mail.acknowledged.is_empty() {
            self.update_links();
        }
        for member in &progress.restricted {
            tracing::info!(%member, "a removed member receives no further blocks");
        }
        for (member, removal) in progress.notices {
            let notice = Frame::Notice(removal).to_bytes();
            self.net.send_to_restricted(member.0, Lane::Votes, notice);
            requests.offer(member, SyncRequest::LastCertificate);
        }
        for (member, wanted) in mail.requests {
            // A removed member keeps polling for the next block even after it has received every
            // block that it may read. Such polls must not keep its connection open.
            let last = self.mailbox.removed_at(&member).unwrap_or_default();
            let is_poll = |it: &Wanted| matches!(it, Wanted::Blocks(from) if *from > last);
            if !wanted.iter().all(is_poll) {
                self.peers.keep_open(now, &member);
            }
            for wanted in wanted {
                requests.offer(member, SyncRequest::Wanted(wanted));
            }
        }

        self.own_removal.on_height(ledger.height());
        for (from, removal) in mail.notices {
            self.own_removal.on_notice(from, removal, replica.view());
        }
        for peer in self.own_removal.take_acknowledgements(certified) {
            let acknowledgement = Frame::Acknowledgement.to_bytes();
            self.net.send(peer.0, Lane::Votes, acknowledgement);
        }
        self.shared_status.set_removal(self.own_removal.current());

        if ledger.is_paused() {
            return progress.restricted;
        }
        if let Err(error) = self.upgrade.tend(now, ledger) {
            self.shared_status.fail(error);
        }
        self.caught_up.tend(
            now,
            ledger.height(),
            ledger.register(),
            &ledger.parts().marks,
        );
        progress.restricted
    }
}
