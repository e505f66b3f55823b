//! The names by which applications know members, partners and their clients.
//!
//! Applications grant rights to names, so this module maps each key to its current name and keeps a
//! bounded history of former names. See `docs/reference/ledger-operations.md`.
//!
//! Invariants:
//! - A member name is assigned once. It passes only to a member that replaces its holder. Tested by
//!   `the_name_of_a_member_that_left_is_never_given_again_and_its_clients_are_plain_keys`.
//! - A key has at most one name at a time. Enforced by `Names`.
//! - If a key's former name has been dropped from the history, the key is reported without a name.
//!   It is never given someone else's. Tested by
//!   `the_largest_roster_fits_its_rows_and_forgets_the_oldest_names_first`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use consortium_blocks::is_signer_name;
use consortium_blocks::{Feature, Genesis, LedgerRules, Signer, codec};
use consortium_committee::{Height, MemberId};
use consortium_crypto::PublicKey;
use serde::{Deserialize, Serialize};

use super::audit::largest_holders;
use super::partners::{FIRST_PARTNER_NUMBER, Partners};
use super::present_names::PresentNames;
use super::rows::Fields;
use super::{Member, Register, Status};

/// The maximum number of named clients per member. Below format 5, it is 128.
pub const CLIENTS_PER_MEMBER_MAX: usize = 4096;
/// The maximum number of named clients of all members together. Below format 5, it is 4,096.
pub const NAMED_CLIENTS_MAX: usize = ALL_FIRST_CLIENTS_MAX + ALL_FURTHER_CLIENTS_MAX;
/// A member's first clients have room of their own, so that members with thousands of clients
/// cannot keep another from naming any. Below format 5, a member can have no further ones.
pub(super) const FIRST_CLIENTS_MAX: usize = 128;
/// The room for the first clients of all members.
pub(super) const ALL_FIRST_CLIENTS_MAX: usize = 4096;
/// The room for the further clients of all members.
pub(super) const ALL_FURTHER_CLIENTS_MAX: usize = 12_288;
/// The number of present names that are encoded together with the former ones. Any others are
/// encoded apart, because one encoding has at most 4 MiB. No ledger below format 5 has more.
const ENCODED_NAMES_MAX: usize = 8192;
/// The number of former names that are retained. When there are more, the one that has been out of
/// use longest is dropped, which from format 4 is chosen among those of the member with the most.
pub const FORMER_NAMES_MAX: usize = 4096;
/// The maximum number of self-chosen member names over a ledger's lifetime. After that, new members
/// are named `member#NUMBER`.
const NAMES_MAX: usize = 8192;

/// A key that currently has a name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Named {
    /// The key, its member, and its client name if it is a client.
    pub signer: Signer,
    /// The first block in which the key could sign under this name.
    pub since: Height,
}

/// A client's key that received or lost its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct NameChange<'a> {
    /// The height of the change.
    pub height: Height,
    index: u32,
    /// Whether the key received the name.
    pub is_named: bool,
    /// The name of the client's member.
    pub member: &'a str,
    /// The client's name.
    pub client: &'a str,
    /// The client's key.
    pub key: &'a PublicKey,
}

/// A key that has or had a name. Holders are ordered by when they lost their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct NameHolder<'a> {
    /// The height at which the key lost the name, or `u64::MAX` if it still has it.
    pub until: Height,
    index: u32,
    /// The member's name.
    pub member: &'a str,
    /// The client's name, or `None` for the member's own identity key.
    pub client: Option<&'a str>,
    /// The key that has or had the name.
    pub key: &'a PublicKey,
}

/// The position of an executed transaction in the chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Moment {
    pub(super) height: Height,
    pub(super) index: u32,
}

impl Moment {
    fn start(height: Height) -> Self {
        Self { height, index: 0 }
    }
}

/// The name that a key has, and since when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Holder {
    /// The serial number that the member was given at admission.
    pub(super) number: u32,
    pub(super) member: String,
    /// The client's name, or `None` for the member's own identity key.
    pub(super) client: Option<String>,
    pub(super) since: Moment,
}

impl Holder {
    /// Returns whether the key belongs to a partner or to one of its clients.
    pub(super) fn is_of_partner(&self) -> bool {
        self.number >= FIRST_PARTNER_NUMBER
    }

    pub(super) fn signer(&self, key: &PublicKey) -> Signer {
        let key = *key;
        let member = self.member.as_str().into();
        match self.client.as_deref().map(Arc::from) {
            Some(name) => Signer::Client { key, member, name },
            None => Signer::Member { key, member },
        }
    }

    fn until<'a>(&'a self, key: &'a PublicKey, until: Moment) -> NameHolder<'a> {
        NameHolder {
            until: until.height,
            index: until.index,
            member: &self.member,
            client: self.client.as_deref(),
            key,
        }
    }

    fn hash_into(&self, out: &mut Fields<'_>) {
        out.number(self.number.into()).text(&self.member);
        out.text(self.client.as_deref().unwrap_or_default());
        out.number(self.since.height.0)
            .number(self.since.index.into());
    }
}

/// The current and former names on a version 2 ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Names {
    pub(super) present: PresentNames,
    /// The names that keys used to have. Each is indexed by the key and by the position in the
    /// chain at which the name stopped applying.
    former: BTreeMap<(PublicKey, Moment), Holder>,
    /// Every member name that was ever assigned, in ASCII lower case.
    pub(super) taken: BTreeSet<String>,
    /// The names that are waiting to be inherited. A member that replaces another one takes over
    /// its name after catching up. The map's key is the new member's serial number.
    heirs: BTreeMap<u32, String>,
    /// What there is to know about the partners besides their keys. It is encoded apart.
    #[serde(skip)]
    pub(super) partners: Partners,
}

impl Names {
    /// Assigns the founders' names.
    pub(super) fn genesis(members: &BTreeMap<MemberId, Member>) -> Self {
        let mut names = Self::default();
        names.follow(members, Height(0), LedgerRules::default());
        names
    }

    /// Updates the names so that, from the block at `height`, exactly the members that have joined,
    /// the partners and their clients have a name.
    pub(super) fn follow(
        &mut self,
        members: &BTreeMap<MemberId, Member>,
        height: Height,
        rules: LedgerRules,
    ) {
        let since = Moment::start(height);

        // A partner that is starting a member remains a partner until it has caught up.
        let voters = members.values().filter(|member| {
            member.status.has_joined() && self.partner_name(&member.identity).is_none()
        });
        let voters: BTreeMap<u32, &Member> = voters.map(|voter| (voter.number, voter)).collect();
        let called = self.call(members, &voters);

        let holder = |number: u32, client: Option<String>| {
            let member = called.get(&number)?.clone();
            Some(Holder {
                number,
                member,
                client,
                since,
            })
        };
        let clients = self.present.iter().filter(|(_, old)| old.client.is_some());
        let clients = clients.map(|(key, old)| (*key, holder(old.number, old.client.clone())));
        // Process identity keys last. If a client's key has become a member's identity key, the
        // member's name then replaces the client's name.
        let identities = voters
            .values()
            .map(|voter| (voter.identity, holder(voter.number, None)));
        let all = clients.chain(identities);
        let wanted: BTreeMap<PublicKey, Holder> =
            all.filter_map(|(key, new)| Some((key, new?))).collect();

        let stays = |key: &PublicKey, old: &Holder| {
            let new = wanted.get(key);
            match new {
                Some(new) => (&new.member, &new.client) == (&old.member, &old.client),
                None => old.is_of_partner(),
            }
        };
        let gone = self.present.iter().filter(|(key, old)| !stays(key, old));
        for key in gone.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.end(&key, since, rules);
        }

        for (key, holder) in wanted {
            if !self.present.contains_key(&key) {
                self.present.insert(key, holder);
            }
        }
    }

    /// Returns the name of each voting member, indexed by its serial number. Members without a name
    /// are assigned one.
    fn call(
        &mut self,
        members: &BTreeMap<MemberId, Member>,
        voters: &BTreeMap<u32, &Member>,
    ) -> BTreeMap<u32, String> {
        let identities = self.present.members();
        let stay = identities.filter(|old| voters.contains_key(&old.number));
        let mut called: BTreeMap<u32, String> =
            stay.map(|old| (old.number, old.member.clone())).collect();
        for (number, voter) in voters {
            let give = || {
                if self.partners.has_used(&voter.name) {
                    return numbered(*number);
                }
                give(&mut self.taken, &voter.name, *number)
            };
            called.entry(*number).or_insert_with(give);
        }

        // A member that replaces another one inherits its name. Record that name now, because the
        // old member may leave before the new one has caught up.
        let mut before = std::mem::take(&mut self.heirs);
        let counts =
            |member: &&Member| member.status.has_joined() || member.status == Status::Invited;
        for member in members.values().filter(counts) {
            let noted = before.remove(&member.number);
            if let Some(old) = &member.replaces {
                let name = members.get(old).and_then(|old| called.get(&old.number));
                let name = name.cloned().or(noted);
                self.heirs.extend(name.map(|name| (member.number, name)));
            } else if let Some(name) = noted
                && called.values().all(|other| *other != name)
            {
                called.insert(member.number, name);
            }
        }

        called
    }

    /// Records that `key` loses its name at the position `until`, and moves the name to the history
    /// of former names.
    pub(super) fn end(&mut self, key: &PublicKey, until: Moment, rules: LedgerRules) {
        if let Some(holder) = self.present.remove(key)
            && holder.since < until
        {
            self.former.insert((*key, until), holder);
        }
        if self.former.len() <= FORMER_NAMES_MAX {
            return;
        }

        // The partners of one sponsor count as one holder, because it can admit many of them.
        let account = |holder: &Holder| {
            if holder.is_of_partner() {
                let sponsor = self.partners.sponsors.sponsor_of(&holder.member);
                return (FIRST_PARTNER_NUMBER, sponsor);
            }
            let is_fair = rules.has(Feature::FairAuditTrail);
            (if is_fair { holder.number } else { 0 }, None)
        };
        let accounts = Vec::from_iter(self.former.values().map(account));
        let largest = largest_holders(accounts.iter());

        let former = self.former.keys().zip(&accounts);
        let candidates = former.filter(|(_, account)| largest.contains(account));
        let oldest = candidates
            .map(|(at, _)| *at)
            .min_by_key(|(_, until)| *until);
        if let Some(oldest) = oldest {
            self.former.remove(&oldest);
        }
    }

    /// Implements [`Register::skip_postponed`].
    fn skip(&mut self, height: Height, indices: &[u32]) {
        let shift = |mut moment: Moment| {
            if moment.height == height {
                moment.index -= indices.partition_point(|index| *index < moment.index) as u32;
            }
            moment
        };

        let former = self.former.values_mut().map(|holder| &mut holder.since);
        for since in self.present.starts_mut().chain(former) {
            *since = shift(*since);
        }

        let former = std::mem::take(&mut self.former).into_iter();
        let former = former.map(|((key, until), holder)| ((key, shift(until)), holder));
        self.former = former.collect();
    }

    /// Returns whether a member or a partner has or had this name.
    pub(super) fn is_taken(&self, name: &str) -> bool {
        self.taken.contains(&name.to_ascii_lowercase()) || self.partners.has_used(name)
    }

    /// Returns the first name that `key` had between two positions in the chain.
    fn between(&self, key: &PublicKey, from: Moment, to: Moment) -> Option<&Holder> {
        let later = self.former.range((*key, from)..);
        let mut ended = later.take_while(|((other, _), _)| other == key);
        let ended = ended.find(|((_, until), _)| *until > from);
        let first = ended.map(|(_, holder)| holder).or(self.present.get(key));
        first.filter(|holder| holder.since <= to)
    }

    /// Iterates over the named clients of all members.
    pub(super) fn clients(&self) -> impl Iterator<Item = (&PublicKey, &Holder)> + Clone {
        self.present
            .iter()
            .filter(|(_, holder)| holder.client.is_some())
    }

    /// Returns whether any client or partner has been added or any key has lost its name.
    pub(super) fn is_touched(&self) -> bool {
        !self.former.is_empty() || self.present.client_count() > 0 || self.partners.is_touched()
    }

    /// Encodes the names. The second part has the present names that do not fit into the first,
    /// and the third has those of the partners and their clients.
    pub(super) fn encode(&self) -> [Vec<u8>; 3] {
        // A list of pairs has the same encoding as a map.
        let all = self.present.iter();
        let (partners, present): (Vec<_>, Vec<_>) =
            all.partition(|(_, holder)| holder.is_of_partner());
        let (first, rest) = present.split_at(present.len().min(ENCODED_NAMES_MAX));
        let names = (first, &self.former, &self.taken, &self.heirs);
        [
            codec::encode(&names),
            codec::encode(&rest),
            codec::encode(&partners),
        ]
    }

    /// Returns whether the second part of [`Names::encode`] has any names.
    pub(super) fn needs_second_part(&self) -> bool {
        self.present.len() - self.present.partner_keys() > ENCODED_NAMES_MAX
    }

    pub(super) fn hash_into(&self, out: &mut Fields<'_>) {
        out.number(self.present.len() as u64);
        for (key, holder) in self.present.iter() {
            holder.hash_into(out.raw(key.as_bytes()));
        }

        out.number(self.former.len() as u64);
        for ((key, until), holder) in &self.former {
            out.raw(key.as_bytes()).number(until.height.0);
            holder.hash_into(out.number(until.index.into()));
        }

        out.number(self.taken.len() as u64);
        for name in &self.taken {
            out.text(name);
        }

        out.number(self.heirs.len() as u64);
        for (number, name) in &self.heirs {
            out.number((*number).into()).text(name);
        }

        if !self.partners.is_empty() {
            self.partners.hash_into(out);
        }
    }
}

/// Assigns the requested name if it is valid and unused, and otherwise `member#NUMBER`.
fn give(taken: &mut BTreeSet<String>, wanted: &str, number: u32) -> String {
    let fits = is_signer_name(wanted) && taken.len() < NAMES_MAX;
    if fits && taken.insert(wanted.to_ascii_lowercase()) {
        wanted.to_owned()
    } else {
        numbered(number)
    }
}

fn numbered(number: u32) -> String {
    format!("member#{number}")
}

/// What the register needs from the genesis document, and does not store.
#[derive(Clone, Debug, Default)]
pub(super) struct Founders {
    /// The founders' names, indexed by their serial numbers. They are kept for version 1 ledgers,
    /// which do not store the names by which applications know members.
    names: Arc<[String]>,
    /// Whether they founded the ledger to continue another one.
    pub(super) have_predecessor: bool,
}

/// Always returns true, so that this field is ignored when two membership registers are compared.
/// The comparison already covers the chain id, which determines the founders.
impl PartialEq for Founders {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Founders {}

impl Register {
    /// Restores the founders' names from the genesis document after the register is loaded from
    /// storage.
    pub fn recall(&mut self, genesis: &Genesis) {
        let mut taken = BTreeSet::new();
        let names = (0..).zip(&genesis.founders);
        let names = names.map(|(number, founder)| give(&mut taken, &founder.name, number));
        self.founders = Founders {
            names: names.collect(),
            have_predecessor: genesis.successor_of.is_some(),
        };
    }

    /// Returns everything about the members from which their names follow, or `None` below
    /// format 7.
    pub(super) fn name_claims(&self) -> Option<Vec<(MemberId, Status, Option<MemberId>)>> {
        let claim = |(id, member): (&MemberId, &Member)| (*id, member.status, member.replaces);
        let is_compared = self.rules_in_effect.has(Feature::Partners);
        is_compared.then(|| self.members.iter().map(claim).collect())
    }

    /// Returns whether `other` shares its names with this register, so that no key can have
    /// another name or account there. It takes constant time.
    pub fn shares_names_with(&self, other: &Self) -> bool {
        match (&self.roster, &other.roster) {
            (Some(ours), Some(theirs)) => Arc::ptr_eq(&ours.names, &theirs.names),
            (None, _) | (_, None) => false,
        }
    }

    /// Like [`Register::shares_names_with`], but also requires the same limits of clients and the
    /// same members, of which the same ones are only invited.
    pub fn has_same_signers(&self, other: &Self) -> bool {
        let entry = |member: &Member| {
            (
                member.identity,
                member.number,
                member.status == Status::Invited,
            )
        };
        let limits =
            [self, other].map(|register| register.times_and_limits().map(|stored| &stored.limits));
        self.shares_names_with(other)
            && limits[0] == limits[1]
            && self
                .members
                .values()
                .map(entry)
                .eq(other.members.values().map(entry))
    }

    /// Corrects the positions at which names began and ended in the block at `height`, after the
    /// transactions at the ascending `indices` were postponed. A postponed transaction has no
    /// index, so the later ones move down.
    pub fn skip_postponed(&mut self, height: Height, indices: &[u32]) {
        if !indices.is_empty()
            && let Some(roster) = &mut self.roster
        {
            Arc::make_mut(roster).names_mut().skip(height, indices);
        }
    }

    /// Returns the member or client that `key` identified in the block at `height`. If the key's
    /// name changed within the block, returns the first name that it had there. Use
    /// [`Register::signer_at`] for one particular transaction.
    ///
    /// Only the last [`FORMER_NAMES_MAX`] former names are retained, and a key whose name is no
    /// longer retained is returned without a name. A version 1 ledger retains no former names.
    pub fn signer(&self, key: &PublicKey, height: Height) -> Signer {
        let index = u32::MAX;
        self.signer_between(key, Moment::start(height), Moment { height, index })
    }

    /// Like [`Register::signer`], but for the transaction executed at `index` in the block. This is
    /// the signer that the application saw.
    pub fn signer_at(&self, key: &PublicKey, height: Height, index: u32) -> Signer {
        let moment = Moment { height, index };
        self.signer_between(key, moment, moment)
    }

    /// Returns a function that gives the current name of a key, and that later changes to the
    /// register do not affect.
    pub fn name_lookup(&self) -> impl Fn(&PublicKey) -> Signer + use<> {
        let roster = self.roster.clone();
        move |key| {
            let holder = roster
                .as_ref()
                .and_then(|roster| roster.names.present.get(key));
            holder.map_or(Signer::Key(*key), |holder| holder.signer(key))
        }
    }

    fn signer_between(&self, key: &PublicKey, from: Moment, to: Moment) -> Signer {
        let signer = match &self.roster {
            Some(roster) => roster
                .names
                .between(key, from, to)
                .map(|holder| holder.signer(key)),
            None => {
                let member = self.members.get(&MemberId::of(key));
                let holder = member.and_then(|member| self.legacy_holder(member));
                holder
                    .filter(|holder| holder.since <= to)
                    .map(|holder| holder.signer(key))
            }
        };
        signer.unwrap_or(Signer::Key(*key))
    }

    /// Returns a member's name on a version 1 ledger. Only founders' names are known to be unique,
    /// so other members are named by number.
    fn legacy_holder(&self, member: &Member) -> Option<Holder> {
        if !member.status.has_joined() {
            return None;
        }

        let number = member.number;
        let name = self.founders.names.get(number as usize).cloned();
        let first_height = match member.admitted {
            Height(0) => Height(0),
            admitted => admitted.next(),
        };
        Some(Holder {
            number,
            member: name.unwrap_or_else(|| numbered(number)),
            client: None,
            since: Moment::start(first_height),
        })
    }

    /// Returns every key that currently has a name, sorted by member, with each member before its
    /// clients.
    pub fn named(&self) -> Vec<Named> {
        let mut all: Vec<(PublicKey, Holder)> = match &self.roster {
            Some(roster) => {
                let present = roster.names.present.iter();
                present
                    .map(|(key, holder)| (*key, holder.clone()))
                    .collect()
            }
            None => {
                let named = |member: &Member| Some((member.identity, self.legacy_holder(member)?));
                self.members.values().filter_map(named).collect()
            }
        };

        all.sort_by(|(_, a), (_, b)| (&a.member, &a.client).cmp(&(&b.member, &b.client)));
        let named = |(key, holder): &(PublicKey, Holder)| Named {
            signer: holder.signer(key),
            since: holder.since.height,
        };
        all.iter().map(named).collect()
    }

    /// Returns the number of keys that currently have a name, or 0 on a version 1 ledger.
    pub fn named_count(&self) -> usize {
        let roster = self.roster.as_ref();
        roster.map_or(0, |roster| roster.names.present.len())
    }

    /// Returns the key that currently has the name of `member`, or of its `client`.
    pub fn key_named(&self, member: &str, client: Option<&str>) -> Option<PublicKey> {
        let Some(roster) = &self.roster else {
            let is_meant = |listed: &&Member| {
                let holder = self.legacy_holder(listed);
                client.is_none() && holder.is_some_and(|holder| holder.member == member)
            };
            return Some(self.members.values().find(is_meant)?.identity);
        };

        let present = &roster.names.present;
        let partner = || Some(present.partner(member)?.0);
        let identity = present.member(member).or_else(partner)?;
        match client {
            Some(name) => present.client(present.get(identity)?.number, name).copied(),
            None => Some(*identity),
        }
    }

    /// Returns the entry of [`Register::named`] for `key`.
    pub fn current_name(&self, key: &PublicKey) -> Option<Named> {
        let holder = match &self.roster {
            Some(roster) => roster.names.present.get(key)?.clone(),
            None => self.legacy_holder(self.members.get(&MemberId::of(key))?)?,
        };
        Some(Named {
            signer: holder.signer(key),
            since: holder.since.height,
        })
    }

    /// Returns the names that members' identity keys have or had, former ones first.
    pub fn assigned_names(&self) -> impl Iterator<Item = (MemberId, &str)> {
        let all = self.roster.iter().flat_map(|roster| {
            let former = roster.names.former.iter();
            former
                .map(|((key, _), holder)| (key, holder))
                .chain(roster.names.present.iter())
        });

        let members = all.filter(|(_, holder)| holder.client.is_none());
        members.map(|(key, holder)| (MemberId::of(key), holder.member.as_str()))
    }

    /// Returns the retained changes of clients' names, unsorted.
    pub fn name_changes(&self) -> impl Iterator<Item = NameChange<'_>> {
        let all = self.roster.iter().flat_map(|roster| {
            let former = roster
                .names
                .former
                .iter()
                .flat_map(|((key, until), holder)| {
                    [
                        (key, holder, holder.since, true),
                        (key, holder, *until, false),
                    ]
                });
            let clients = roster.names.clients();
            let present = clients.map(|(key, holder)| (key, holder, holder.since, true));
            former.chain(present)
        });

        all.filter_map(|(key, holder, Moment { height, index }, is_named)| {
            let member = holder.member.as_str();
            let client = holder.client.as_deref()?;
            Some(NameChange {
                height,
                index,
                is_named,
                member,
                client,
                key,
            })
        })
    }

    /// Returns every key that has a name, and the retained former names, unsorted.
    pub fn name_holders(&self) -> impl Iterator<Item = NameHolder<'_>> {
        let never = Moment::start(Height(u64::MAX));
        let present = self
            .roster
            .iter()
            .flat_map(|roster| roster.names.present.iter());
        let present = present.map(move |(key, holder)| holder.until(key, never));
        self.former_holders().chain(present)
    }

    /// Returns the retained former names, unsorted.
    pub fn former_holders(&self) -> impl Iterator<Item = NameHolder<'_>> {
        let former = self.roster.iter().flat_map(|roster| &roster.names.former);
        former.map(|((key, until), holder)| holder.until(key, *until))
    }

    /// Returns the last name of `key` and the height at which it ended, if the key has none now.
    pub fn lost_name(&self, key: &PublicKey) -> Option<(Signer, Height)> {
        let names = &self.roster.as_ref()?.names;
        if names.present.contains_key(key) {
            return None;
        }

        let later = names.former.range((*key, Moment::default())..);
        let ((_, until), holder) = later.take_while(|((other, _), _)| other == key).last()?;
        Some((holder.signer(key), until.height))
    }

    /// Returns the names of the voting members.
    pub fn voters_names(&self) -> BTreeSet<Arc<str>> {
        let name = |member: &Member| match &self.roster {
            Some(roster) => {
                let holder = roster.names.present.get(&member.identity)?;
                Some(holder.member.as_str().into())
            }
            None => Some(self.legacy_holder(member)?.member.into()),
        };

        let voters = self.members.values().filter(|member| member.has_vote());
        voters.filter_map(name).collect()
    }

    /// Returns the names of the members that have joined, but have no vote yet.
    pub fn newcomers_names(&self) -> BTreeSet<Arc<str>> {
        let name =
            |member: &Member| Some(self.current_name(&member.identity)?.signer.member()?.into());
        let newcomers = self.members.values().filter(|member| member.is_newcomer);
        newcomers.filter_map(name).collect()
    }

    /// Returns whether a member or a partner has this name now.
    pub fn is_company(&self, name: &str) -> bool {
        self.key_named(name, None).is_some()
    }
}
