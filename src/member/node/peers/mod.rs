//! Decides which peers the network connects to, and how long a removed member may stay connected.
//!
//! The peers are the members in the ledger's membership list (the *register*) and the observers in
//! the settings. A member that is removed from the register goes through three stages (see
//! `removal`):
//!
//! 1. It is a full peer until we have a certificate for the block that removed it.
//! 2. It is a former member, which may only fetch the blocks up to that certificate. If it is
//!    offline, it stays in this stage until it returns.
//! 3. Its link is closed when it acknowledges the removal, stops requesting blocks, or runs out of
//!    time.
//!
//! The stages are not stored. After a restart, the removed members and their addresses are
//! recovered from the register's audit trail and the history of views.

pub(crate) mod outbound;
pub(crate) mod removal;

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::{Body, Genesis};
use consortium_committee::{Height, MemberId};
use consortium_crypto::PublicKey;
use consortium_datadir::config::Neighbours;
use consortium_datadir::contacts::Contact;
use consortium_machine::{Span, Time};
use consortium_membership::register::{Deed, Register};
use consortium_net::Peer;
use consortium_replica::Ledger;
use consortium_replica::serve::Archive;

use self::removal::{Removal, is_member};

/// The number of former members that are remembered. Older ones are treated as strangers.
const FORMER_MAX: usize = 64;
/// How often a connected former member is told of its removal, because frames can be lost.
const NOTICE_EVERY: Span = Span::from_ms(500);
/// How long a connected former member may go without fetching anything before we close its link.
/// This is longer than the network needs to notice a dead connection. A former member that has just
/// crashed therefore counts as offline, and is told of its removal when it returns.
const IDLE_MAX: Span = Span::from_ms(15_000);
/// The total time for which a former member may fetch old blocks. Without this limit, it could keep
/// its link open forever by sending requests.
const SERVED_MAX: Span = Span::from_ms(600_000);

/// A member that has been removed from the membership register.
#[derive(Clone, Debug)]
struct Dropped {
    peer: Peer,
    removal: Removal,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Uncertified,
    Former(Visit),
    Closed,
}

/// The times that decide when the link of a former member is closed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Visit {
    /// How long the former member has been connected in total. Time spent offline does not count.
    served: Span,
    /// The time of the previous call of [`Peers::advance`], if the former member was connected
    /// then.
    connected: Option<Time>,
    /// When the former member last connected or requested blocks that it may read. `None` while it
    /// is offline.
    active: Option<Time>,
    next_notice: Option<Time>,
}

/// What the caller of [`Peers::advance`] has to do.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Removed members whose connections have just been restricted to fetching old blocks.
    pub(crate) restricted: Vec<MemberId>,
    /// Whether a link has just been closed.
    pub(crate) has_closed: bool,
    /// Former members to tell of their removal now.
    pub(crate) notices: BTreeMap<MemberId, Removal>,
}

/// The peers of one member.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    me: MemberId,
    neighbours: Neighbours,
    /// The members of a later time than our register (see `contacts`).
    contacts: Vec<Contact>,
    /// Members, contacts and observers.
    current: Vec<Peer>,
    /// The removed members, oldest first.
    dropped: Vec<Dropped>,
}

impl Peers {
    /// Creates the peer list of the member `me` from the membership list `register`. Removed
    /// members are not included.
    pub(crate) fn new(me: MemberId, neighbours: Neighbours, register: &Register) -> Self {
        let mut peers = Self {
            me,
            neighbours,
            contacts: Vec::new(),
            current: Vec::new(),
            dropped: Vec::new(),
        };
        peers.current = peers.of(register);
        peers
    }

    /// Adds the members that were removed before this process started. `certified` is the height of
    /// the newest certified block.
    pub(crate) fn restore(
        &mut self,
        genesis: &Genesis,
        ledger: &Ledger,
        archive: &dyn Archive,
        certified: Height,
    ) {
        let register = ledger.register();

        // The height at which the view of the current audit entry ended, or `None` if that view has
        // not ended.
        let mut view_end = None;
        for (_, entry) in register.audit().entries().rev() {
            if let Deed::View(_) = entry.deed {
                view_end = Some(entry.height);
            }
            if entry.deed != Deed::Dropped {
                continue;
            }
            let Some(member) = entry.member else {
                continue;
            };

            let removal = Removal::find(register, &member);
            let Some(removal) = removal.filter(|removal| removal.height == entry.height) else {
                continue;
            };

            let is_certified = removal.height <= certified;
            if is_certified && self.dropped.len() >= FORMER_MAX {
                break;
            }

            let opening = match view_end {
                Some(end) => archive.block(end).map(|block| block.header.reconfiguration),
                None => Some(ledger.parts().reconfiguration),
            };
            let peer =
                opening.and_then(|opening| self.listed(&member, opening.height, genesis, archive));
            let is_known =
                member == self.me || self.current.iter().any(|other| other.id == member.0);
            if let Some(peer) = peer
                && !is_known
            {
                let stage = if is_certified {
                    Stage::Former(Visit::default())
                } else {
                    Stage::Uncertified
                };
                self.dropped.push(Dropped {
                    peer,
                    removal,
                    stage,
                });
            }
        }

        self.dropped.reverse();
    }

    /// Looks up `member` in the member list of the view that started with the block at height
    /// `opening`.
    fn listed(
        &self,
        member: &MemberId,
        opening: Height,
        genesis: &Genesis,
        archive: &dyn Archive,
    ) -> Option<Peer> {
        let is_member = |identity: &PublicKey| MemberId::of(identity) == *member;
        if opening == Height(0) {
            let founder = genesis
                .founders
                .iter()
                .find(|founder| is_member(&founder.identity))?;
            return Some(member_peer(
                &self.neighbours,
                founder.identity,
                &founder.name,
                &founder.address,
            ));
        }

        let Body::Reconfiguration(body) = archive.block(opening)?.body else {
            return None;
        };
        let listed = body
            .members
            .iter()
            .find(|listed| is_member(&listed.identity))?;
        Some(member_peer(
            &self.neighbours,
            listed.identity,
            &listed.name,
            &listed.address,
        ))
    }

    /// Replaces the contacts, whose addresses take precedence over those in `register`.
    pub(crate) fn set_contacts(&mut self, contacts: &[Contact], register: &Register) {
        self.contacts = contacts.to_vec();
        self.meet(register);
    }

    /// Updates the peers after the membership register has changed.
    pub(crate) fn meet(&mut self, register: &Register) {
        let current = self.of(register);
        let is_current = |peer: &Peer| current.iter().any(|other| other.id == peer.id);
        self.dropped.retain(|dropped| !is_current(&dropped.peer));

        for peer in self.current.drain(..).filter(|peer| !is_current(peer)) {
            if let Some(removal) = Removal::find(register, &MemberId(peer.id)) {
                self.dropped.push(Dropped {
                    peer,
                    removal,
                    stage: Stage::Uncertified,
                });
            }
        }

        self.current = current;
    }

    /// Reduces each removed member's access when that is due. A removed member is first restricted
    /// to fetching old blocks, and is later disconnected. `certified` is the height of the newest
    /// certified block.
    pub(crate) fn advance(
        &mut self,
        now: Time,
        certified: Height,
        is_connected: impl Fn(&MemberId) -> bool,
    ) -> Progress {
        let mut progress = Progress::default();
        for dropped in &mut self.dropped {
            let member = MemberId(dropped.peer.id);
            if dropped.stage == Stage::Uncertified && dropped.removal.height <= certified {
                dropped.stage = Stage::Former(Visit::default());
                progress.restricted.push(member);
            }

            let Stage::Former(visit) = &mut dropped.stage else {
                continue;
            };
            if let Some(since) = visit.connected.take() {
                visit.served.0 += (now - since).0;
            }
            if !is_connected(&member) {
                visit.active = None;
                continue;
            }

            let idle = now - *visit.active.get_or_insert(now);
            visit.connected = Some(now);
            if idle >= IDLE_MAX || visit.served >= SERVED_MAX {
                dropped.stage = Stage::Closed;
                progress.has_closed = true;
            } else if visit.next_notice.is_none_or(|due| due <= now) {
                visit.next_notice = Some(now + NOTICE_EVERY);
                progress.notices.insert(member, dropped.removal);
            }
        }

        let is_certified = |dropped: &Dropped| dropped.stage != Stage::Uncertified;
        while self.dropped.len() > FORMER_MAX && is_certified(&self.dropped[0]) {
            self.dropped.remove(0);
            progress.has_closed = true;
        }

        progress
    }

    /// Keeps the link of a former member open, because it is fetching blocks that it is allowed to
    /// read.
    pub(crate) fn keep_open(&mut self, now: Time, member: &MemberId) {
        if let Some(Stage::Former(visit)) = self.stage_mut(member) {
            visit.active = Some(now);
        }
    }

    /// Closes the link of a former member.
    pub(crate) fn close(&mut self, member: &MemberId) {
        if let Some(stage @ Stage::Former(_)) = self.stage_mut(member) {
            *stage = Stage::Closed;
        }
    }

    fn stage_mut(&mut self, member: &MemberId) -> Option<&mut Stage> {
        let dropped = self
            .dropped
            .iter_mut()
            .find(|dropped| dropped.peer.id == member.0);
        dropped.map(|dropped| &mut dropped.stage)
    }

    /// Returns the peers that may send and receive everything.
    pub(crate) fn full(&self) -> Vec<Peer> {
        let uncertified = self.dropped.iter();
        let uncertified = uncertified.filter(|dropped| dropped.stage == Stage::Uncertified);
        let all = self
            .current
            .iter()
            .chain(uncertified.map(|dropped| &dropped.peer));
        all.cloned().collect()
    }

    /// Returns the former members whose links have not been closed.
    pub(crate) fn restricted(&self) -> Vec<Peer> {
        let open = self.dropped.iter();
        let open = open.filter(|dropped| matches!(dropped.stage, Stage::Former(_)));
        open.map(|dropped| dropped.peer.clone()).collect()
    }

    /// Returns each former member with the height at which it was removed. This includes members
    /// whose links are closed, because frames from them may still be queued.
    pub(crate) fn former(&self) -> BTreeMap<MemberId, Height> {
        let former = self.dropped.iter();
        let former = former.filter(|dropped| dropped.stage != Stage::Uncertified);
        former
            .map(|dropped| (MemberId(dropped.peer.id), dropped.removal.height))
            .collect()
    }

    /// Returns the members in the ledger's membership list and the observers in the settings.
    fn of(&self, register: &Register) -> Vec<Peer> {
        let members = register.members().filter(|(id, _)| is_member(register, id));
        let members = members.map(|(_, member)| {
            member_peer(
                &self.neighbours,
                member.identity,
                &member.name,
                &member.address,
            )
        });
        let observers = observer_peers(&self.neighbours);

        // A member must not outlast its removal by having listed itself.
        let contacts = self
            .contacts
            .iter()
            .filter(|contact| Removal::find(register, &contact.id()).is_none());
        let contacts = contacts.map(|contact| {
            member_peer(
                &self.neighbours,
                contact.identity,
                &contact.name,
                &contact.address,
            )
        });

        // If a peer is listed several times, the first address wins.
        let mut seen = BTreeSet::from([self.me.0]);
        let mut peers: Vec<Peer> = contacts.chain(members).chain(observers).collect();
        peers.retain(|peer| seen.insert(peer.id));
        peers
    }

    /// Returns the observers in the settings.
    pub(crate) fn observers(&self) -> Vec<MemberId> {
        let keys = self.neighbours.observers.iter();
        keys.map(|observer| MemberId::of(&observer.key)).collect()
    }
}

/// Builds the peer entry for a member. An address in the settings overrides the member's own.
pub(crate) fn member_peer(
    neighbours: &Neighbours,
    key: PublicKey,
    name: &str,
    address: &str,
) -> Peer {
    let id = MemberId::of(&key);
    let address = neighbours.address_of(&id, name, address).to_owned();
    Peer {
        id: id.0,
        key,
        address,
    }
}

/// Returns the peer entries for the observers in the settings.
pub(crate) fn observer_peers(neighbours: &Neighbours) -> impl Iterator<Item = Peer> {
    neighbours.observers.iter().map(|observer| Peer {
        id: MemberId::of(&observer.key).0,
        key: observer.key,
        address: observer.address.clone(),
    })
}
