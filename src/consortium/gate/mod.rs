//! The finality *gate* holds back each certified block until the whole membership has agreed on it.
//! The members reach that agreement with a consensus protocol called the *group engine*.
//!
//! The *participants* are those that were on the membership list when the view began. The gate
//! submits block certificates to the engine. Each participant announces which blocks its own engine
//! has output, and the gate collects these announcements. It releases a block once the block is
//! final and executed. `src/consortium/gate/README.md` describes the protocol.
//!
//! Handling an input only records the new information and sets a flag. `replica::gate`
//! later sees the flag and takes all the steps that have become possible.
//!
//! Invariants:
//! - The engine gets the guarantees that the `consensus` module documents. Tested by
//!   `a_power_cut_of_all_at_any_moment_of_an_agreement_loses_nothing`.
//! - All submitted certificates lie on one chain. Enforced by `may_submit`.
//! - A certificate is saved before it is submitted. Enforced by `submit_newest`.

mod engine;
mod finality;
mod messages;
mod tally;
mod wire;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::codec::ENCODED_BYTES_MAX;
use consortium_blocks::{Header, codec};
use consortium_committee::{Certificate, Height, MemberId, Sizes, View, ViewId};
use consortium_consensus::{Finality, JournalRecord, Participant};
use consortium_crypto::{Digest, Domain, Hasher, PublicKey};

pub use self::engine::participants;
use self::finality::Fetched;
use self::messages::Early;
pub(crate) use self::tally::HEADERS_MAX;
use self::tally::Tally;
use self::wire::Note;
pub use self::wire::Say;
use crate::blocks::plugins::PlugError;
use crate::forks::{BlockId, Witnessed, block_of};
use crate::hosted::Hosted;
use crate::journal::{Journal, Owner};
use crate::replica::{Options, Out, Restored};

/// After each input, the finality gate examines at most this many of the newest certificates to
/// find a block that can advance towards finality.
const CANDIDATES_MAX: usize = 64;

/// Derives the chain ID that the finality protocol (the group engine) uses in `view`, so that its
/// signatures are invalid in any other view.
pub fn engine_chain(chain: &Digest, view: ViewId) -> Digest {
    let mut hasher = Hasher::new(Domain::Chain);
    hasher.update(b"group engine").update(chain.as_bytes());
    hasher.update(&view.0.to_le_bytes());
    hasher.finish()
}

/// The state of the finality gate in one view. The gate holds back each certified block until all
/// members have agreed that it is final.
pub(crate) struct Gate {
    me: MemberId,
    view: ViewId,
    participants: Vec<Participant>,
    engine: Hosted,
    finality: Finality,
    journal: Journal,
    notes: Journal,
    tally: Tally,
    newest: Newest,
    /// The certificates of final blocks that have not been executed yet.
    finals: BTreeMap<Height, Certificate>,
    /// The fetched block ranges that are not known to be final yet, by sender.
    fetched: BTreeMap<MemberId, Fetched>,
    early: Early,
    ticks: Ticks,
    /// Whether there is new information that the replica has not processed.
    is_dirty: bool,
}

impl Gate {
    /// Restores the gate from the recovered state. Returns `None` if the ledger's finality engine
    /// runs no agreement protocol and so needs no gate, and fails if the engine cannot be created.
    pub(crate) fn restore(options: &Options, disk: &Restored) -> Result<Option<Self>, PlugError> {
        let founders = &options.genesis.founders;
        let participants = match disk.view.id() {
            ViewId(0) => participants(founders.iter().map(|founder| founder.identity)),
            ViewId(_) => participants(disk.listed.iter().copied()),
        };
        let opening = match disk.view.id() {
            ViewId(0) => (Height(0), options.genesis.header().digest()),
            ViewId(_) => (disk.view.opening().height, disk.view.opening().digest),
        };
        let base = disk.certificate.as_ref().map_or(opening, block_of);

        let mut gate = Self::new(
            options.me,
            disk.view.id(),
            participants,
            base,
            &disk.journal,
        );
        if !gate.is_wanted(options, &disk.view) {
            return Ok(None);
        }

        for header in &disk.headers {
            gate.executed(header);
        }
        gate.make_engine(options, &disk.view)
            .map_err(PlugError::new)?;
        Ok(Some(gate))
    }

    fn new(
        me: MemberId,
        view: ViewId,
        participants: Vec<Participant>,
        base: BlockId,
        saved: &[Bytes],
    ) -> Self {
        Self {
            me,
            view,
            participants,
            engine: Hosted::new(Owner::Group),
            finality: Finality::Certificate,
            journal: Journal::new(Owner::Group, view, saved),
            notes: Journal::new(Owner::Gate, view, saved),
            tally: Tally::default(),
            newest: Newest {
                submitted: base,
                emitted: base,
                agreed: base,
                settled: base,
                certified: base,
            },
            finals: BTreeMap::new(),
            fetched: BTreeMap::new(),
            early: Early::default(),
            ticks: Ticks::default(),
            is_dirty: true,
        }
    }

    /// Marks that there is new information for the replica to process.
    pub(crate) fn mark_dirty(&mut self) {
        self.is_dirty = true;
    }

    pub(crate) fn is_dirty(&self) -> bool {
        self.is_dirty
    }

    /// Returns whether there is new information, and clears that flag.
    pub(crate) fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.is_dirty)
    }

    pub(crate) fn finality(&self) -> Finality {
        self.finality
    }

    /// Restores the gate's progress from its saved records, and returns the certificates in them.
    pub(crate) fn resume(&mut self) -> Vec<Certificate> {
        let mut certificates = Vec::new();
        for note in self.noted() {
            match note {
                Note::Submitted(held) => {
                    self.newest.submitted = block_of(&held);
                    certificates.push(held);
                }
                Note::Agreed(held) => {
                    self.newest.agreed = block_of(&held);
                    certificates.push(held);
                }
                Note::Fork(both) => certificates.extend(both),
            }
        }

        self.tally.on_agreed(self.me, self.newest.agreed);
        certificates
    }

    /// Resets the gate for a new view. `listed` contains the identity keys of the view's
    /// participants. Returns the frames of that view that arrived early.
    pub(crate) fn enter(&mut self, view: &View, listed: Vec<PublicKey>) -> Vec<(MemberId, Bytes)> {
        let base = (view.opening().height, view.opening().digest);
        let next = Self::new(self.me, view.id(), participants(listed), base, &[]);
        let old = std::mem::replace(self, next);

        self.engine = old.engine;
        self.finality = old.finality;
        self.ticks = old.ticks;
        old.early.frames
    }

    /// Returns the newest certificate that may be submitted to the engine.
    pub(crate) fn next_submission(&self, context: &Context<'_>) -> Option<Certificate> {
        if !self.engine.is_running() || context.is_lagging {
            return None;
        }

        let above = self.newest.submitted.max(self.newest.certified);
        context.newest_above(above, |held| self.may_submit(block_of(held)))
    }

    /// Saves `certificate` as our newest submission.
    pub(crate) fn submit(&mut self, certificate: Certificate, out: &mut Out) {
        self.newest.submitted = block_of(&certificate);
        self.note(&Note::Submitted(certificate), out);
    }

    /// Records the header of a block that we have executed.
    pub(crate) fn executed(&mut self, header: &Header) {
        let block = (header.height, header.digest());
        self.tally.link(block, [header.clone()]);
        self.mark_dirty();
    }

    /// Saves the proof of a fork, so that the view stays halted after a restart.
    pub(crate) fn keep_fork(&mut self, fork: [Certificate; 2], out: &mut Out) {
        if !self.noted().any(|note| matches!(note, Note::Fork(_))) {
            self.note(&Note::Fork(fork), out);
        }
    }

    /// Writes the gate's own records and the engine's journal to the log again, so that old log
    /// files can be deleted.
    pub(crate) fn save_again(&self, out: &mut Out) {
        for record in self.notes.records().chain(self.journal.records()) {
            out.save(record);
        }
    }

    fn note(&mut self, note: &Note, out: &mut Out) {
        let place = match note {
            Note::Submitted(held) | Note::Agreed(held) => held.ballot.height.0,
            Note::Fork(_) => u64::MAX,
        };

        let bytes = codec::encode(note).into();
        out.save(self.notes.append(JournalRecord { place, bytes }));
    }

    fn noted(&self) -> impl Iterator<Item = Note> + use<> {
        let notes = self.notes.contents().into_iter();
        notes.filter_map(|bytes| codec::decode(&bytes, ENCODED_BYTES_MAX).ok())
    }

    pub(crate) fn takes_part(&self, member: &MemberId) -> bool {
        self.participants
            .binary_search_by_key(member, |participant| participant.id)
            .is_ok()
    }

    /// Returns n, f and the quorum size for the participants.
    pub(crate) fn sizes(&self) -> Sizes {
        Sizes::of(self.participants.len())
    }

    /// Returns whether `block` descends from the newest agreed block, and also from the last block
    /// that we submitted to the engine.
    fn may_submit(&self, block: BlockId) -> bool {
        let submitted = self.newest.submitted;
        let agreed = self.newest.agreed;

        // If the last block that we submitted is older than the newest agreed block, we may lack
        // the headers that link it to `block`. In that case, only require that `block` descends
        // from the agreed block.
        let follows_own = self
            .tally
            .extends(block, submitted)
            .unwrap_or(submitted.0 < agreed.0);
        follows_own && self.tally.extends(block, agreed) == Some(true)
    }
}

/// The replica's state that the gate reads.
pub(crate) struct Context<'a> {
    pub(crate) witnessed: &'a Witnessed,
    pub(crate) connected: &'a BTreeSet<MemberId>,
    /// The newest height that is both certified and applied.
    pub(crate) certified: Height,
    /// Whether the newest known certificate is far above our last applied block.
    pub(crate) is_lagging: bool,
}

impl Context<'_> {
    /// Returns the newest certificate above `block` for which the predicate `holds` returns true.
    fn newest_above(
        &self,
        block: BlockId,
        holds: impl Fn(&Certificate) -> bool,
    ) -> Option<Certificate> {
        let mut candidates = self.witnessed.above(block.0).rev().take(CANDIDATES_MAX);
        candidates.find(|held| holds(held)).cloned()
    }
}

/// The newest block at each stage on the way from certification by the committee to finality.
#[derive(Clone, Copy, Debug)]
struct Newest {
    /// The newest block submitted to the engine.
    submitted: BlockId,
    /// The newest block that our engine has emitted, or the one from which it started.
    emitted: BlockId,
    /// The newest block that some correct participant's engine has emitted.
    agreed: BlockId,
    /// The newest final block.
    settled: BlockId,
    /// The newest block that is final and executed, and whose certificate is saved.
    certified: BlockId,
}

/// Counters of the gate's timer ticks, which detect a lack of progress.
#[derive(Debug, Default)]
struct Ticks {
    is_armed: bool,
    /// The number of ticks in which a certified block was waiting and no block became final.
    still: u64,
    /// The number of timer ticks for which our engine has been behind and has output nothing. The
    /// engine is behind if we have executed a final block that is higher than its last output.
    outrun: u64,
    /// The number of timer ticks for which we have been waiting for more confirmations of a block.
    /// Some members have reported the block as final, but not enough of them.
    doubtful: u64,
}
