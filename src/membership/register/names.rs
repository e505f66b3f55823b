//! Names: what applications call the members, and the clients that members list as their own.
//!
//! Source: `docs/reference/formats.md`, 'Who signed'. In: the members after each change, listings.
//! Out: who a key is, and who it was. Holds: a name is given once, and passes only to the member
//! that replaces its holder; a key has one holder at a time; what is forgotten of the past reads as
//! a plain key, never as somebody else. Elsewhere: who may list (`draft`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rows::Fields;
use super::{Member, Register, Status};
use crate::blocks::{Founder, Signer, is_name};
use crate::committee::{Height, MemberId};
use crate::crypto::PublicKey;

/// Clients that one member lists, at most; a further one is refused.
pub const CLIENTS_PER_MEMBER_MAX: usize = 128;
/// Clients that all members list together, at most; a further one is refused.
pub const NAMED_CLIENTS_MAX: usize = 4096;
/// Keys whose former names are kept; the one that lost its name first gives way.
pub const FORMER_NAMES_MAX: usize = 4096;
/// Names that a ledger ever gives as they were asked for; later members are called by number.
const NAMES_MAX: usize = 8192;

/// Whether a member or a client can be called `text` before applications: a name without `/`, `,`
/// and `#` or a space at either end, which is neither `everybody` nor 64 hex digits.
pub fn is_signer_name(text: &str) -> bool {
    let is_key = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_name(text)
        && !text.contains(['/', ',', '#'])
        && text.trim_ascii() == text
        && !text.eq_ignore_ascii_case("everybody")
        && !is_key
}

/// A key that has a name now.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Named {
    /// The key, its member, and what that calls it.
    pub signer: Signer,
    /// The first block in which it could sign so.
    pub since: Height,
}

/// The place of an executed transaction.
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

/// Who a key is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Holder {
    /// The member's number.
    pub(super) number: u32,
    pub(super) member: String,
    /// None for the member's identity key.
    pub(super) client: Option<String>,
    pub(super) since: Moment,
}

impl Holder {
    pub(super) fn signer(&self, key: &PublicKey) -> Signer {
        let (key, member) = (*key, self.member.as_str().into());
        match self.client.as_deref().map(Arc::from) {
            Some(name) => Signer::Client { key, member, name },
            None => Signer::Member { key, member },
        }
    }

    fn hash_into(&self, out: &mut Fields<'_>) {
        out.number(self.number.into()).text(&self.member);
        out.text(self.client.as_deref().unwrap_or_default());
        out.number(self.since.height.0)
            .number(self.since.index.into());
    }
}

/// The names of a ledger of version 2.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Names {
    /// Identity keys of the members who have a vote, and their clients.
    pub(super) present: BTreeMap<PublicKey, Holder>,
    /// By key and the first moment at which it was that no more.
    former: BTreeMap<(PublicKey, Moment), Holder>,
    /// Every name that was ever given, with ASCII in lower case.
    taken: BTreeSet<String>,
    /// By a newcomer's number, the name that it takes over once it has caught up.
    heirs: BTreeMap<u32, String>,
}

impl Names {
    /// The founders' names.
    pub(super) fn genesis(members: &BTreeMap<MemberId, Member>) -> Self {
        let mut names = Self::default();
        names.follow(members, Height(0));
        names
    }

    /// From the block at `height` on exactly those of `members` have names who have a vote.
    pub(super) fn follow(&mut self, members: &BTreeMap<MemberId, Member>, height: Height) {
        let since = Moment::start(height);
        let voters = members.values().filter(|member| member.status.has_vote());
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
        // Behind the clients: a key that becomes a member's identity is nobody's client any more.
        let identities = voters
            .values()
            .map(|m| (m.identity, holder(m.number, None)));
        let all = clients.chain(identities);
        let wanted: BTreeMap<PublicKey, Holder> =
            all.filter_map(|(key, new)| Some((key, new?))).collect();
        let stays = |key: &PublicKey, old: &Holder| {
            let new = wanted.get(key);
            new.is_some_and(|new| (&new.member, &new.client) == (&old.member, &old.client))
        };
        let gone = self.present.iter().filter(|(key, old)| !stays(key, old));
        for key in gone.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.end(&key, since);
        }
        for (key, holder) in wanted {
            self.present.entry(key).or_insert(holder);
        }
    }

    /// What each of `voters` is called, by number.
    fn call(
        &mut self,
        members: &BTreeMap<MemberId, Member>,
        voters: &BTreeMap<u32, &Member>,
    ) -> BTreeMap<u32, String> {
        let identities = self.present.values().filter(|old| old.client.is_none());
        let stay = identities.filter(|old| voters.contains_key(&old.number));
        let mut called: BTreeMap<u32, String> =
            stay.map(|old| (old.number, old.member.clone())).collect();
        for (number, voter) in voters {
            let give = || give(&mut self.taken, &voter.name, *number);
            called.entry(*number).or_insert_with(give);
        }
        // The name is noted while its holder is there: it may be gone before its heir is ready.
        let mut before = std::mem::take(&mut self.heirs);
        let counts =
            |member: &&Member| member.status.has_vote() || member.status == Status::Invited;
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

    /// From `until` on `key` is a plain key.
    pub(super) fn end(&mut self, key: &PublicKey, until: Moment) {
        let holder = self.present.remove(key);
        if let Some(holder) = holder.filter(|holder| holder.since < until) {
            self.former.insert((*key, until), holder);
        }
        if self.former.len() > FORMER_NAMES_MAX
            && let Some(oldest) = self.former.keys().copied().min_by_key(|(_, until)| *until)
        {
            self.former.remove(&oldest);
        }
    }

    /// Who `key` was first from `from` to `to`.
    fn between(&self, key: &PublicKey, from: Moment, to: Moment) -> Option<&Holder> {
        let later = self.former.range((*key, from)..);
        let mut ended = later.take_while(|((other, _), _)| other == key);
        let ended = ended.find(|((_, until), _)| *until > from);
        let first = ended.map(|(_, holder)| holder).or(self.present.get(key));
        first.filter(|holder| holder.since <= to)
    }

    /// The clients of all members.
    pub(super) fn clients(&self) -> impl Iterator<Item = (&PublicKey, &Holder)> + Clone {
        self.present.iter().filter(|(_, it)| it.client.is_some())
    }

    /// Whether a client was ever listed, or a name has ended.
    pub(super) fn is_touched(&self) -> bool {
        !self.former.is_empty() || self.clients().next().is_some()
    }

    pub(super) fn hash_into(&self, out: &mut Fields<'_>) {
        out.number(self.present.len() as u64);
        for (key, holder) in &self.present {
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
    }
}

/// The name of the member of `number` that asks for `wanted`.
fn give(taken: &mut BTreeSet<String>, wanted: &str, number: u32) -> String {
    let fits = is_signer_name(wanted) && taken.len() < NAMES_MAX;
    match fits && taken.insert(wanted.to_ascii_lowercase()) {
        true => wanted.to_owned(),
        false => numbered(number),
    }
}

fn numbered(number: u32) -> String {
    format!("member#{number}")
}

/// The founders' names by number, for a ledger of version 1, whose rows have no room for names.
#[derive(Clone, Debug, Default)]
pub(super) struct Founders(Arc<[String]>);

/// They follow from the chain, which registers compare.
impl PartialEq for Founders {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Founders {}

impl Register {
    /// Tells a register that was read from its rows what only the genesis document says.
    pub(crate) fn recall(&mut self, founders: &[Founder]) {
        let mut taken = BTreeSet::new();
        let names = (0..).zip(founders);
        let names = names.map(|(number, founder)| give(&mut taken, &founder.name, number));
        self.founders = Founders(names.collect());
    }

    /// Who `key` was in the block at `height`; where that changed within the block, the first name
    /// that it had there. [`Register::signer_at`] tells the transactions of a block apart.
    ///
    /// It knows the last [`FORMER_NAMES_MAX`] names that ended; a key that lost its name before
    /// them reads as a plain key. A ledger of version 1 keeps no former names.
    pub fn signer(&self, key: &PublicKey, height: Height) -> Signer {
        let index = u32::MAX;
        self.signer_between(key, Moment::start(height), Moment { height, index })
    }

    /// As [`Register::signer`], for the transaction that executed at `index` of its block: what
    /// the application was told.
    pub fn signer_at(&self, key: &PublicKey, height: Height, index: u32) -> Signer {
        let moment = Moment { height, index };
        self.signer_between(key, moment, moment)
    }

    fn signer_between(&self, key: &PublicKey, from: Moment, to: Moment) -> Signer {
        let signer = match &self.roster {
            Some(roster) => roster.names.between(key, from, to).map(|it| it.signer(key)),
            None => {
                let member = self.members.get(&MemberId::of(key));
                let holder = member.and_then(|member| self.unkept(member));
                holder.filter(|it| it.since <= to).map(|it| it.signer(key))
            }
        };
        signer.unwrap_or(Signer::Key(*key))
    }

    /// What a member is called where no names are kept: only a founder's is known to be its own.
    fn unkept(&self, member: &Member) -> Option<Holder> {
        let Member {
            number, admitted, ..
        } = *member;
        let name = self.founders.0.get(number as usize).cloned();
        member.status.has_vote().then(|| Holder {
            number,
            member: name.unwrap_or_else(|| numbered(number)),
            client: None,
            since: Moment::start(match admitted {
                Height(0) => admitted,
                later => later.next(),
            }),
        })
    }

    /// Every key that has a name now, by member, each member before its clients.
    pub fn named(&self) -> Vec<Named> {
        let mut all: Vec<(PublicKey, Holder)> = match &self.roster {
            Some(roster) => roster.names.present.clone().into_iter().collect(),
            None => {
                let named = |member: &Member| Some((member.identity, self.unkept(member)?));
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

    /// The names of the members who have a vote.
    pub(crate) fn voters_names(&self) -> BTreeSet<Arc<str>> {
        let name = |member: &Member| match &self.roster {
            Some(roster) => {
                let holder = roster.names.present.get(&member.identity)?;
                Some(holder.member.as_str().into())
            }
            None => Some(self.unkept(member)?.member.into()),
        };
        let voters = self.members.values().filter(|m| m.status.has_vote());
        voters.filter_map(name).collect()
    }
}
