//! A replicated membership list for programs that do not run a ledger.
//!
//! The members on the current list use a consensus engine to agree on the next list. A member
//! adopts the next list when its engine emits it, or when f + 1 members report the same result. The
//! API is the same for every engine.
//!
//! The program provides the network, the disk and the clock, and its [`EditRule`] decides who may
//! propose which changes. `docs/use/write-an-engine.md` has an example.

mod proposal;
mod round;

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_blocks::{MEMBERS_MAX, codec};
use consortium_committee::MemberId;
use consortium_consensus::{
    ChoiceError, EngineFault, EngineInput, JournalRecord, PAYLOAD_BYTES_MAX,
};
use consortium_crypto::SecretKey;
use consortium_machine::{Span, Time, To};
use serde::{Deserialize, Serialize};

pub use self::proposal::{Edit, EditRule};
use self::round::Round;
use super::{CHANGES_KEPT_MAX, Consistency, List, ListError, Roster};

/// How often a member announces the height of its list. A member with a newer list replies with the
/// next change that the announcing member is missing.
const ANNOUNCE_EVERY: Span = Span::from_ms(500);
/// The maximum size of a message or record. Larger messages are ignored.
const ENTRY_BYTES_MAX: usize = 16 << 20;

/// One member's replica of a shared membership list. It performs no I/O and reads no clock.
pub struct SharedList {
    setup: SharedListSetup,
    roster: Roster,
    round: Round,
    /// The consensus round that agreed on the current list. We keep it running, because other
    /// members may need our messages to finish it.
    previous: Option<Round>,
    /// The latest [`CHANGES_KEPT_MAX`] agreed proposals by height, for members that lag.
    history: BTreeMap<u64, Bytes>,
    announce_at: Time,
}

impl SharedList {
    /// Starts from the list in `setup` and replays the `saved` records.
    ///
    /// # Errors
    ///
    /// Returns [`SharedListError::Size`] if the list is empty, [`SharedListError::Engine`] if the
    /// engine cannot be created, and [`SharedListError::Journal`] if the records are invalid.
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
            announce_at: now,
            setup,
        };

        while let Some(agreed) = shared.round.agreed.clone() {
            let list = shared.round.basis.apply(&agreed);
            let list = list.map_err(|_| SharedListError::Journal)?;
            shared.install(agreed, above(&list), list)?;
        }

        for round in shared.rounds() {
            round.start(now, out);
        }
        shared.tick(now, out)?;
        Ok(shared)
    }

    /// Returns the latest list and its change feed.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Returns the engine's consistency guarantee for the next list.
    pub fn consistency(&self) -> Consistency {
        Consistency::of(&*self.round.engine)
    }

    /// Proposes `edits` for the next list. Watch the roster for the outcome, because another
    /// member's proposal may win instead.
    ///
    /// # Errors
    ///
    /// Returns [`SharedListError::Busy`] if a proposal is already in progress, or the reason why
    /// the other members would reject this one.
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
        // Check that the engine's parameters are valid for the size of the next list.
        Round::new(&self.setup, next, Vec::new())?;

        self.round.submit(now, proposal, out);
        self.advance(now, out)
    }

    /// Processes a message from `from`, whom the transport must have authenticated. Malformed
    /// messages are ignored.
    ///
    /// # Errors
    ///
    /// Returns [`SharedListError::Engine`] if no engine can be created for a newly agreed list.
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

        // Reply even if the sender is not on the membership list, because this is how a new member
        // learns that it was added.
        if let Entry::Open(_) = &entry
            && let Some(agreed) = self.history.get(&place)
        {
            let bytes = Entry::Agreed(agreed.clone()).encode(place);
            out.push(ListOutput::Send { to: from, bytes });
        }

        let Some(round) = self.rounds().find(|round| round.basis.place() == place) else {
            return Ok(());
        };
        if round.basis.list.get(&from).is_none() {
            return Ok(());
        }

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

    /// Runs the timers that are due. Call this about every 10 ms.
    ///
    /// # Errors
    ///
    /// The same as for [`SharedList::receive`].
    pub fn tick(&mut self, now: Time, out: &mut Vec<ListOutput>) -> Result<(), SharedListError> {
        for round in self.rounds() {
            round.run_timers(now, out);
        }

        if now >= self.announce_at {
            self.announce_at = now + ANNOUNCE_EVERY;
            let open = Entry::Open(self.round.proposal.clone());
            self.round.send(To::Members, &open, out);
        }
        self.advance(now, out)
    }

    fn rounds(&mut self) -> impl Iterator<Item = &mut Round> {
        self.previous.iter_mut().chain([&mut self.round])
    }

    /// Installs the next list if it has been agreed.
    fn advance(&mut self, now: Time, out: &mut Vec<ListOutput>) -> Result<(), SharedListError> {
        let Some(agreed) = self.round.agreed.clone() else {
            return Ok(());
        };

        let save = Entry::Agreed(agreed.clone()).save(self.round.basis.place());
        let list = self.round.basis.apply(&agreed)?;
        self.install(agreed, Vec::new(), list)?;

        out.push(save);
        self.round.start(now, out);
        self.announce_at = now;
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

/// The arguments for [`SharedList::start`].
///
/// Each member runs its own copy of the shared list. All members must pass the same `group`,
/// `engine` and `rule`, because they could not agree on a change otherwise.
#[derive(Clone)]
pub struct SharedListSetup {
    /// The name of this shared list, for example `"cache-servers"`. Signatures cover the name, so
    /// that they cannot be replayed elsewhere. If the same keys are used in two shared lists, give
    /// the two lists different names.
    pub group: String,
    /// The engine and its parameters, for example `quorum-broadcast` or `snowball:beta=12`.
    pub engine: String,
    /// Decides who may propose which edits.
    pub rule: EditRule,
    /// The list of members to start from. Pass the list with which the group was founded, or a
    /// later version that the members have agreed on, such as one that this member stored before a
    /// restart. It is not verified, so it must come from a source that you trust.
    pub list: List,
    /// This member's identity key. While the current list does not contain this key, the member
    /// does not vote, but it still learns each new version from the members that do.
    pub identity: SecretKey,
    /// The seed for all randomness. Keep it secret, and generate a new one for each start.
    pub seed: [u8; 32],
}

/// An action that a [`SharedList`] asks your program to perform.
///
/// Perform the actions of each call in order, and only then act on [`SharedList::roster`]. The
/// roster shows a new list at once, but a crash can lose that list until its record is saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListOutput {
    /// Make this record durable before performing any later action. After a restart, pass the saved
    /// records to [`SharedList::start`].
    ///
    /// The record's `place` is the height (version number) of the list that it helps to agree on.
    /// For example, once you have stored the list of height 7 and will pass it as
    /// [`SharedListSetup::list`], you can delete the records whose `place` is 7 or less.
    Save(JournalRecord),
    /// Send a message. Delivery need not be reliable.
    Send {
        /// The recipient.
        to: MemberId,
        /// The encoded message.
        bytes: Bytes,
    },
    /// The engine detected a protocol violation by another member.
    Fault(EngineFault),
}

/// An error from a [`SharedList`]. The list is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SharedListError {
    /// A proposal is already in progress. Try again after the height has increased.
    #[error("another proposal is in progress")]
    Busy,
    /// The proposer is not on the membership list, or the [`EditRule`] rejects its edits.
    #[error("the proposer is not in the member list, or is not allowed to make these edits")]
    NotAllowed,
    /// The list would be empty or too large, or the proposal is too large.
    #[error(
        "the member list must have 1 to {MEMBERS_MAX} members, and a proposal must not exceed \
         {PAYLOAD_BYTES_MAX} bytes"
    )]
    Size,
    /// The edits would produce an invalid list.
    #[error(transparent)]
    List(#[from] ListError),
    /// The configured engine cannot be created.
    #[error(transparent)]
    Engine(#[from] ChoiceError),
    /// The saved records are corrupt or belong to a different shared list.
    #[error("the saved records are corrupt or belong to a different shared member list")]
    Journal,
}

/// A message or saved record about the list at one height.
#[derive(Serialize, Deserialize)]
enum Entry {
    /// The sender does not yet know which proposal was agreed for this height. Contains the
    /// sender's own proposal, if it submitted one.
    Open(Option<Bytes>),
    /// A message or record of the engine.
    Engine(Bytes),
    /// This proposal was agreed.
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
