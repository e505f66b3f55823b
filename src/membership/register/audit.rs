//! The audit trail of the membership, which records who changed what and when.
//!
//! Entries are in chain order and have permanent sequence numbers. Only the latest 1,024 are
//! retained. Older changes can be found in the blocks.
//!
//! From format 4, a new entry pushes out only the oldest one of its own holder, such as the member
//! that signed it, and only if that holder has more than an equal share. So that every holder can
//! reach its share, the trail can grow to twice that length.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use consortium_blocks::evidence::FaultKind;
use consortium_blocks::{Clients, Feature};
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::{Digest, PublicKey};
use serde::{Deserialize, Serialize};

use super::Register;
use super::member::{Member, Status};

/// The number of audit entries that are retained. From format 4, it can be up to twice as many.
pub const AUDIT_MAX: usize = 1024;

/// An event in the life of a ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Say {
    /// A member opened the ballot, which also counts as its approval.
    Opened,
    /// A member voted in favour.
    Approved,
    /// A member voted against.
    Rejected,
    /// The ballot reached the required number of approvals.
    Passed,
    /// The ballot failed, because too many members voted against it or because the request to join
    /// that it was about has ended.
    Fell,
}

impl Say {
    /// Returns the name used in output.
    pub const fn name(self) -> &'static str {
        match self {
            Say::Opened => "opened",
            Say::Approved => "approved",
            Say::Rejected => "rejected",
            Say::Passed => "passed",
            Say::Fell => "fell",
        }
    }
}

/// The change that an audit entry records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Deed {
    /// The ballot with this id was opened, voted on or closed.
    Ballot(Digest, Say),
    /// A prospective member asked to join.
    Requested,
    /// The member's status changed to this one.
    Status(Status),
    /// The member was excluded on evidence of this kind of fault.
    Convicted(FaultKind),
    /// The member was removed from the register.
    Dropped,
    /// The member requested a new consensus key, which triggers a view change.
    Renewal,
    /// The member's weight changed to this value.
    Weight(u32),
    /// The member's address changed.
    Address,
    /// The member changed its identity key and now has this id.
    Identity(MemberId),
    /// The member's certified consensus key changed to this one.
    Key(PublicKey),
    /// A client was added to the list of clients that may submit transactions (`true`), or removed
    /// from that list (`false`).
    Client(PublicKey, bool),
    /// The rules for the next view changed.
    Rules,
    /// This view began.
    View(ViewId),
    /// Something happened to the partner whose identity key has the entry's member id.
    Partner(PartnerEvent),
}

/// A change of a partner's standing. A removal appears as its ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartnerEvent {
    /// It joined on the invitation of its sponsor.
    Admitted,
    /// A member became its sponsor, or ended its suspension.
    Sponsored,
    /// Its sponsor suspended it.
    Suspended,
    /// It got a new identity key, to which the entry refers.
    KeyReplaced,
}

impl fmt::Display for Deed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Deed::Ballot(ballot, say) => write!(f, "{} {ballot}", say.name()),
            Deed::Requested => f.write_str("requested"),
            Deed::Status(status) => f.write_str(status.name()),
            Deed::Convicted(kind) => write!(f, "excluded {}", kind.name()),
            Deed::Dropped => f.write_str("dropped"),
            Deed::Renewal => f.write_str("key_wanted"),
            Deed::Weight(weight) => write!(f, "weight {weight}"),
            Deed::Address => f.write_str("address"),
            Deed::Identity(member) => write!(f, "identity {member}"),
            Deed::Key(key) => write!(f, "key {key}"),
            Deed::Client(Clients::MEMBERS, true) => f.write_str("client_listed members"),
            Deed::Client(Clients::MEMBERS, false) => f.write_str("client_struck members"),
            Deed::Client(key, true) => write!(f, "client_listed {key}"),
            Deed::Client(key, false) => write!(f, "client_struck {key}"),
            Deed::Rules => f.write_str("parameters"),
            Deed::View(view) => write!(f, "view {view}"),
            Deed::Partner(PartnerEvent::Admitted) => f.write_str("partner_admitted"),
            Deed::Partner(PartnerEvent::Sponsored) => f.write_str("partner_sponsored"),
            Deed::Partner(PartnerEvent::Suspended) => f.write_str("partner_suspended"),
            Deed::Partner(PartnerEvent::KeyReplaced) => f.write_str("partner_identity"),
        }
    }
}

/// An entry in the audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The height of the block that made the change.
    pub height: Height,
    /// The member that signed the transaction, or `None` if no member caused the change directly,
    /// as in a reconfiguration.
    pub by: Option<MemberId>,
    /// The member affected, if any.
    pub member: Option<MemberId>,
    /// The change that was made.
    pub deed: Deed,
}

/// The most recent entries of the audit trail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    /// The total number of entries so far, which is the sequence number of the next one.
    next: u64,
    entries: VecDeque<Entry>,
    /// The origin of each entry. It is empty until an entry is added in format 4, and is stored
    /// with the other additions of that format.
    #[serde(skip)]
    pub(super) origins: VecDeque<Origin>,
}

/// The sequence number of an entry, and the share to which it belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    place: u64,
    holder: Holder,
}

/// Who has a share of the audit trail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Holder {
    /// The views, which one member can cause.
    Views,
    /// The ends of memberships, each with the next view. A removed member is served from both.
    Removals,
    /// The decisions of ballots and their effects, which one member cannot cause alone.
    Decisions,
    /// Requests to join and partners' new keys, which one member can cause with keys of its own.
    Applicants,
    /// What the member with this serial number did.
    Member(u32),
}

/// The number of holders besides the members.
const OTHER_HOLDERS: usize = 4;

impl Holder {
    fn of(entry: &Entry, members: &BTreeMap<MemberId, Member>) -> Self {
        let member = |id: Option<MemberId>| {
            let found = id.and_then(|id| members.get(&id));
            found.map_or(Self::Decisions, |member| Self::Member(member.number))
        };
        let is_about_stranger = entry.member.is_some_and(|id| !members.contains_key(&id));

        match entry.deed {
            Deed::View(_) => Self::Views,
            Deed::Dropped => Self::Removals,
            Deed::Requested | Deed::Partner(PartnerEvent::KeyReplaced) => Self::Applicants,
            // Among fewer than four members, one rejection is enough to end a ballot.
            Deed::Ballot(_, Say::Fell) if is_about_stranger => Self::Applicants,
            Deed::Status(_) if entry.by == entry.member => member(entry.by),
            Deed::Key(_) => member(entry.member),
            Deed::Ballot(_, Say::Opened | Say::Approved | Say::Rejected)
            | Deed::Renewal
            | Deed::Address
            | Deed::Partner(_)
            | Deed::Identity(_) => member(entry.by),
            Deed::Ballot(_, Say::Passed | Say::Fell)
            | Deed::Status(_)
            | Deed::Convicted(_)
            | Deed::Weight(_)
            | Deed::Client(..)
            | Deed::Rules => Self::Decisions,
        }
    }
}

/// Returns the values that occur most often in `holders`.
pub(super) fn largest_holders<T: Ord>(holders: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut counts = BTreeMap::<T, usize>::new();
    for holder in holders {
        *counts.entry(holder).or_default() += 1;
    }

    let most = counts.values().copied().max();
    counts.retain(|_, count| Some(*count) == most);
    counts.into_keys().collect()
}

impl Audit {
    /// Returns the total number of entries, including those that are no longer retained.
    pub fn count(&self) -> u64 {
        self.next
    }

    /// Iterates over the retained entries, oldest first, each with its sequence number.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = (u64, &Entry)> {
        let first = self.next - self.entries.len() as u64;
        (0..self.entries.len()).map(move |index| {
            let origin = self.origins.get(index);
            let place = origin.map_or(first + index as u64, |origin| origin.place);
            (place, &self.entries[index])
        })
    }

    /// Returns the index of the entry that must make room for the newest one, from format 4.
    fn surplus(&self, members: &BTreeMap<MemberId, Member>) -> Option<usize> {
        if self.entries.len() <= AUDIT_MAX {
            return None;
        }
        let holders = || self.origins.iter().map(|origin| origin.holder);
        let own = holders().next_back()?;

        let current = BTreeSet::from_iter(members.values().map(|member| member.number));
        let share = (AUDIT_MAX / (current.len() + OTHER_HOLDERS)).max(1);
        if holders().filter(|holder| *holder == own).count() > share {
            return holders().position(|holder| holder == own);
        }

        if self.entries.len() <= 2 * AUDIT_MAX {
            return None;
        }

        // The trail gets this long only through changes of the membership.
        let is_former =
            |holder| matches!(holder, Holder::Member(number) if !current.contains(&number));
        holders().position(is_former).or_else(|| {
            let largest = largest_holders(holders());
            holders().position(|holder| largest.contains(&holder))
        })
    }

    /// Returns whether a membership has ended since the last view before the entry at `index`.
    fn follows_removal(&self, index: usize) -> bool {
        let earlier = self.entries.iter().zip(&self.origins).take(index).rev();
        let mut same_view = earlier.take_while(|(entry, _)| !matches!(entry.deed, Deed::View(_)));
        same_view.any(|(_, origin)| origin.holder == Holder::Removals)
    }

    /// Returns whether `origins` fits the entries, as it does unless the stored rows are damaged.
    pub(super) fn is_consistent(&self) -> bool {
        self.origins.is_empty() || self.origins.len() == self.entries.len()
    }
}

impl Register {
    /// Adds `entry` to the audit trail, and drops an older one if the trail is full.
    pub(super) fn record(&mut self, entry: Entry) {
        self.record_as(entry, None);
    }

    /// Removes the entry `id` from the list of members, and records that in the audit trail.
    pub(super) fn drop_member(&mut self, height: Height, by: Option<MemberId>, id: MemberId) {
        let number = self.members.remove(&id).map(|member| member.number);

        // A member that has only changed its identity key is still there.
        let stays = |number: &u32| self.members.values().any(|member| member.number == *number);
        let holder = number.filter(stays).map(Holder::Member);

        let entry = Entry {
            height,
            by,
            member: Some(id),
            deed: Deed::Dropped,
        };
        self.record_as(entry, holder);
    }

    /// Like [`Register::record`]. `given` is the holder, if it does not follow from the entry.
    fn record_as(&mut self, entry: Entry, given: Option<Holder>) {
        let audit = &mut self.audit;
        let members = &self.members;
        audit.next += 1;
        audit.entries.push_back(entry);

        if !self.rules_in_effect.has(Feature::FairAuditTrail) {
            if audit.entries.len() > AUDIT_MAX {
                audit.entries.pop_front();
            }
            return;
        }

        // The entries of earlier formats get their origins together with the first new entry.
        for index in audit.origins.len()..audit.entries.len() {
            let place = audit.next - (audit.entries.len() - index) as u64;
            let is_newest = place + 1 == audit.next;
            let mut holder = match given {
                Some(holder) if is_newest => holder,
                Some(_) | None => Holder::of(&audit.entries[index], members),
            };
            if holder == Holder::Views && audit.follows_removal(index) {
                holder = Holder::Removals;
            }
            audit.origins.push_back(Origin { place, holder });
        }

        if let Some(index) = audit.surplus(members) {
            audit.origins.remove(index);
            audit.entries.remove(index);
        }
    }
}
