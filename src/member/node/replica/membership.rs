//! Updates the network connections and the member's status when the membership list changes.
//!
//! The modules `peers`, `removal` and `caught_up` make the decisions, and this module applies them
//! on the replica's thread. It runs before the other threads learn of new certificates. A removed
//! member therefore loses normal access before any later block can be served to it.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use consortium_blocks::Call;
use consortium_committee::{Height, MemberId};
use consortium_datadir::contacts::ContactStore;
use consortium_machine::Time;
use consortium_membership::register::Register;
use consortium_net::{Lane, Net, Peer};
use consortium_replica::{Consortium, Wanted};

use super::caught_up::CaughtUpReporter;
use super::upgrade::UpgradeReporter;
use crate::peers::Peers;
use crate::peers::removal::frames::{Frame, Mailbox};
use crate::peers::removal::is_member;
use crate::peers::removal::own::OwnRemoval;
use crate::status::SharedStatus;
use crate::sync::request_queue::RequestSender;
use crate::threads::messages::{KeyWork, SyncRequest};

/// The tasks that depend on the membership register: updating connections, handling removals and
/// reporting that we have caught up.
pub(crate) struct Membership {
    pub(crate) net: Arc<Net>,
    pub(crate) shared_status: Arc<SharedStatus>,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) peers: Peers,
    pub(crate) contacts: ContactStore,
    /// The last request for keys that [`Self::call_for_next_identity`] has examined.
    pub(crate) examined_call: Option<Call>,
    pub(crate) own_removal: OwnRemoval,
    pub(crate) caught_up: CaughtUpReporter,
    pub(crate) upgrade: UpgradeReporter,
}

impl Membership {
    /// Updates the peers and our own removal status after the membership register has changed.
    pub(crate) fn meet(&mut self, before: &Register, register: &Register, height: Height) {
        self.contacts.update(register, height);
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
            .set_peers(self.peers.full(), self.peers.restricted());
    }

    /// Counts a report that `from` has no blocks below `first`, and returns whether to fetch a
    /// checkpoint. The replica decides this itself, unless too few of its committee remain.
    pub(crate) fn is_stranded(
        &mut self,
        from: MemberId,
        first: Height,
        replica: &Consortium,
    ) -> bool {
        let height = replica.ledger().height();
        let view = replica.view();
        let is_connected = |id: &MemberId| self.net.is_up(&id.0);
        let seats = view
            .seats()
            .iter()
            .filter(|seat| is_connected(&seat.member));
        first > height.next()
            && seats.count() <= view.sizes().f
            && self.contacts.on_pruned(from, height, is_connected)
    }

    /// Returns work for the `keys` thread, once, if the announced committee includes the identity
    /// that replaces ours.
    pub(crate) fn call_for_next_identity(&mut self, replica: &Consortium) -> Option<KeyWork> {
        let views = replica.ledger().views();
        let register = replica.ledger().register();
        let me = replica.me();

        let announced = views.announced.as_ref()?;
        let call = Call {
            next: views.present.next(),
            assemble: announced.at.digest,
        };
        if self.examined_call.replace(call) == Some(call) {
            return None;
        }

        let own = register.get(&me)?;
        let is_next = |id: &&MemberId| {
            **id != me
                && register
                    .get(id)
                    .is_some_and(|member| member.number == own.number)
        };
        let next = *announced.committee.iter().find(is_next)?;

        let mut local = self.net.local_addr();
        if local.ip().is_unspecified() {
            local.set_ip(if local.is_ipv4() {
                Ipv4Addr::LOCALHOST.into()
            } else {
                Ipv6Addr::LOCALHOST.into()
            });
        }

        let mut committee = self.peers.full();
        committee.push(Peer {
            id: me.0,
            key: own.identity,
            address: local.to_string(),
        });
        committee.retain(|peer| replica.view().seat_of(&MemberId(peer.id)).is_some());
        Some(KeyWork::AnswerAsNext {
            call,
            next,
            committee,
        })
    }

    /// Runs the periodic tasks for joining and removed members. Returns the removed members that
    /// have just lost normal access to this member.
    pub(crate) fn tend(
        &mut self,
        now: Time,
        replica: &Consortium,
        requests: &RequestSender,
    ) -> Vec<MemberId> {
        let ledger = replica.ledger();
        let certified = replica.certified();
        let votes = || matches!(replica.overview().state, "leader" | "follower");
        if self
            .contacts
            .expire(ledger.height(), ledger.tip().timestamp_us, votes)
        {
            self.contacts.update(ledger.register(), ledger.height());
            self.peers.set_contacts(&[], ledger.register());
            self.update_links();
        }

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
            let is_poll =
                |request: &Wanted| matches!(request, Wanted::Blocks(from) if *from > last);
            if !wanted.iter().all(is_poll) {
                self.peers.keep_open(now, &member);
            }
            for wanted in wanted {
                requests.offer(member, SyncRequest::Wanted(wanted));
            }
        }

        for member in &mail.handing_over {
            self.peers.keep_open(now, member);
        }

        self.own_removal.on_height(ledger.height());
        for (from, removal) in mail.notices {
            self.own_removal.on_notice(from, removal, replica.view());
        }
        if self.mailbox.has_handed_over() {
            for peer in self.own_removal.take_acknowledgements(certified) {
                let acknowledgement = Frame::Acknowledgement.to_bytes();
                self.net.send(peer.0, Lane::Votes, acknowledgement);
            }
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
