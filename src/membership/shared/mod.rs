//! A membership list without a ledger: read, changed and followed alike over every engine.
//!
//! Source: `docs/use/write-an-engine.md`. In: edits, messages, time. Out: records, messages, a
//! [`Roster`]. Holds: the members of each list agree on the next one; it is taken when the engine
//! emits it, or when more members say that it did than may be faulty.
//! Elsewhere: who may propose (the program's [`EditRule`]), links and the disk (the program).

mod proposal;
mod round;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::proposal::{Edit, EditRule};
use self::round::Round;
use super::{CHANGES_KEPT_MAX, Consistency, List, ListError, Roster};
use crate::blocks::{MEMBERS_MAX, codec};
use crate::committee::MemberId;
use crate::consensus::{ChoiceError, EngineFault, EngineInput, JournalRecord, PAYLOAD_BYTES_MAX};
use crate::crypto::SecretKey;
use crate::machine::{Span, Time, To};

/// How often a member tells the others where it stands; those who are further answer.
const TELL_EVERY: Span = Span::from_ms(500);
/// Bytes of a message or a record, at most; a longer message is ignored.
const ENTRY_BYTES_MAX: usize = 16 << 20;

/// One member's copy of the list. It has no clock, socket or disk of its own.
pub struct SharedList {
    setup: SharedListSetup,
    roster: Roster,
    round: Round,
    /// The round before runs on: others may still need our messages to finish it.
    previous: Option<Round>,
    /// Agreed proposals by height, for members that lag; the newest [`CHANGES_KEPT_MAX`].
    history: BTreeMap<u64, Bytes>,
    tell_at: Time,
}

impl SharedList {
    /// Begins at the list of `setup`, and goes on through the records that were `saved`.
    ///
    /// Errors: [`SharedListError::Engine`], [`SharedListError::Journal`],
    /// [`SharedListError::Size`].
    pub fn start(
        now: Time,
        setup: SharedListSetup,
        saved: &[JournalRecord],
        out: &mut Vec<ListOutput>,
    ) -> Result<Self, SharedListError> {
        if setup.list.members().is_empty() {
            return Err(SharedListError::Size);
        }
        let mut entries: BTreeMap<u64, Vec<Entry>> = BTreeMap::new();
        for record in saved {
            let (place, entry) = Entry::decode(&record.bytes).ok_or(SharedListError::Journal)?;
            entries.entry(place).or_default().push(entry);
        }
        let mut above = |list: &List| entries.remove(&list.height().next().0).unwrap_or_default();
        let mut shared = Self {
            roster: Roster::new(setup.list.clone()),
            round: Round::new(&setup, setup.list.clone(), above(&setup.list))?,
            previous: None,
            history: BTreeMap::new(),
            tell_at: now,
            setup,
        };
        while let Some(agreed) = shared.round.agreed.clone() {
            let list = shared.round.basis.apply(&agreed);
            let list = list.map_err(|_| SharedListError::Journal)?;
            shared.install(agreed, above(&list), list)?;
        }
        shared.rounds().for_each(|round| round.start(now, out));
        shared.tick(now, out)?;
        Ok(shared)
    }

    /// The newest list and the changes that led to it.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// What the engine promises about the next list.
    pub fn consistency(&self) -> Consistency {
        Consistency::of(&*self.round.engine)
    }

    /// Asks that the next list differ by `edits`. The roster shows what became of it: another
    /// member's proposal may be taken instead.
    ///
    /// Errors: [`SharedListError::Busy`], or why the others would refuse it.
    pub fn propose(
        &mut self,
        now: Time,
        edits: &[Edit],
        out: &mut Vec<ListOutput>,
    ) -> Result<(), SharedListError> {
        if self.round.proposal.is_some() {
            return Err(SharedListError::Busy);
        }
        let proposal = self.round.basis.proposal(&self.setup.identity, edits);
        let next = self.round.basis.apply(&proposal)?;
        // Parameters of the engine may not fit the size of the next list.
        Round::new(&self.setup, next, Vec::new())?;
        self.round.submit(now, proposal, out);
        self.advance(now, out)
    }

    /// Takes in a message; the link vouches for `from`. Bytes that make no sense are ignored.
    ///
    /// Errors: [`SharedListError::Engine`] where no engine can be made for the list that is agreed.
    pub fn receive(
        &mut self,
        now: Time,
        from: MemberId,
        bytes: &[u8],
        out: &mut Vec<ListOutput>,
    ) -> Result<(), SharedListError> {
        let Some((place, entry)) = Entry::decode(bytes) else {
            return Ok(());
        };
        // Also for those who are not listed: that is how a newcomer learns that it is.
        if let (Entry::Open(_), Some(agreed)) = (&entry, self.history.get(&place)) {
            let bytes = Entry::Agreed(agreed.clone()).encode(place);
            out.push(ListOutput::Send { to: from, bytes });
        }
        let round = self.rounds().find(|round| round.basis.place() == place);
        let Some(round) = round.filter(|round| round.basis.list.get(&from).is_some()) else {
            return Ok(());
        };
        if let Entry::Open(Some(proposal)) | Entry::Agreed(proposal) = &entry
            && round.proposal.is_none()
            && round.basis.apply(proposal).is_ok()
        {
            round.submit(now, proposal.clone(), out);
        }
        match entry {
            Entry::Open(_) => {}
            Entry::Engine(bytes) => round.handle(now, EngineInput::Message { from, bytes }, out),
            Entry::Agreed(proposal) => round.count_claim(from, proposal),
        }
        self.advance(now, out)
    }

    /// Lets time pass; call it every 10 ms or so.
    ///
    /// Errors: those of [`SharedList::receive`].
    pub fn tick(&mut self, now: Time, out: &mut Vec<ListOutput>) -> Result<(), SharedListError> {
        self.rounds().for_each(|round| round.run_timers(now, out));
        if now >= self.tell_at {
            self.tell_at = now + TELL_EVERY;
            let open = Entry::Open(self.round.proposal.clone());
            self.round.send(To::Members, &open, out);
        }
        self.advance(now, out)
    }

    fn rounds(&mut self) -> impl Iterator<Item = &mut Round> {
        self.previous.iter_mut().chain([&mut self.round])
    }

    /// Moves on to the next list, if it is agreed.
    fn advance(&mut self, now: Time, out: &mut Vec<ListOutput>) -> Result<(), SharedListError> {
        let Some(agreed) = self.round.agreed.clone() else {
            return Ok(());
        };
        let save = Entry::Agreed(agreed.clone()).save(self.round.basis.place());
        let list = self.round.basis.apply(&agreed)?;
        self.install(agreed, Vec::new(), list)?;
        out.push(save);
        self.round.start(now, out);
        self.tell_at = now;
        Ok(())
    }

    fn install(
        &mut self,
        agreed: Bytes,
        saved: Vec<Entry>,
        list: List,
    ) -> Result<(), SharedListError> {
        let next = Round::new(&self.setup, list.clone(), saved)?;
        self.history.insert(list.height().0, agreed);
        if self.history.len() > CHANGES_KEPT_MAX {
            self.history.pop_first();
        }
        self.previous = Some(std::mem::replace(&mut self.round, next));
        Ok(self.roster.replace(list)?)
    }
}

/// What a [`SharedList`] is made from. Group, engine and rule are the same at every member.
#[derive(Clone)]
pub struct SharedListSetup {
    /// A name that no other group with these keys has.
    pub group: String,
    /// The engine: `quorum-broadcast`, `snowball:beta=12`.
    pub engine: String,
    /// Who may propose what.
    pub rule: EditRule,
    /// The first list, or a later one that this member trusts.
    pub list: List,
    /// This member's key. While it is not listed, it only follows.
    pub identity: SecretKey,
    /// Where all chance comes from: secret, and drawn anew for each start.
    pub seed: [u8; 32],
}

/// What the program has to do, in order, before it acts on the roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListOutput {
    /// Make it durable before anything behind it leaves. A start needs the records whose place is
    /// above the height of its list.
    Save(JournalRecord),
    /// Send; the message may be lost.
    Send {
        /// Whom to.
        to: MemberId,
        /// What.
        bytes: Bytes,
    },
    /// The engine saw somebody break a rule.
    Fault(EngineFault),
}

/// Why the list stays as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SharedListError {
    /// Nobody's fault: propose again once the height has risen.
    #[error("another proposal is under way")]
    Busy,
    /// The proposer is at fault.
    #[error("the proposer is not listed, or the rule forbids its edits")]
    NotAllowed,
    /// The proposer is at fault.
    #[error("a list has 1 to {MEMBERS_MAX} members, a proposal at most {PAYLOAD_BYTES_MAX} bytes")]
    Size,
    /// The proposer is at fault: the edits make no list.
    #[error(transparent)]
    List(#[from] ListError),
    /// The setup is at fault.
    #[error(transparent)]
    Engine(#[from] ChoiceError),
    /// The disk is at fault, or the records are another group's.
    #[error("the saved records do not follow from this list")]
    Journal,
}

/// What is said, or saved, about the list at one height.
#[derive(Serialize, Deserialize)]
enum Entry {
    /// It is not agreed here; with the proposal that this member submitted.
    Open(Option<Bytes>),
    /// A message or a record of the engine.
    Engine(Bytes),
    /// This proposal makes it.
    Agreed(Bytes),
}

impl Entry {
    fn encode(&self, place: u64) -> Bytes {
        codec::encode(&(place, self)).into()
    }

    fn decode(bytes: &[u8]) -> Option<(u64, Self)> {
        codec::decode(bytes, ENTRY_BYTES_MAX).ok()
    }

    fn save(&self, place: u64) -> ListOutput {
        let bytes = self.encode(place);
        ListOutput::Save(JournalRecord { place, bytes })
    }
}
