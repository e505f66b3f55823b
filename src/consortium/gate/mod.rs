//! The finality *gate* holds back each certified block until the whole membership has agreed on it.
//! The members reach that agreement with a consensus protocol called the *group engine*.
//!
//! The *participants* are those that were on the membership list when the view began. The gate
//! submits block certificates to the engine. Each participant announces which blocks its own engine
//! has output, and the gate collects these announcements. It releases a block once the block is
//! final and executed. `docs/internals/gate.md` describes the protocol.
//!
//! Handling an input only records the new information and sets a flag. [`Consortium::pass_gate`]
//! later sees the flag and takes all the steps that have become possible.
//!
//! Invariants:
//! - The engine gets the guarantees that the `consensus` module documents.
//! - All submitted certificates lie on one chain, and each is saved before it is submitted.

mod engine;
mod finality;
mod talk;
mod tally;
mod wire;

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_blocks::Header;
use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_committee::{Certificate, Height, MemberId, Sizes, ViewId};
use consortium_consensus::{Finality, JournalRecord, Participant};
use consortium_crypto::{Digest, Domain, Hasher, PublicKey};
use consortium_machine::{Time, To};

pub use self::engine::participants;
use self::finality::Fetched;
use self::talk::Early;
pub(crate) use self::tally::HEADERS_MAX;
use self::tally::Tally;
use self::wire::Note;
pub use self::wire::Say;
use super::blocks::plugins::PlugError;
use super::forks::{BlockId, block_of};
use super::hosted::Hosted;
use super::journal::{Journal, Owner};
use super::replica::{Consortium, Options, Out, Restored};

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
    participants: Vec<Participant>,
    pub(crate) engine: Hosted,
    pub(crate) finality: Finality,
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
    /// Whether there is new information that [`Consortium::pass_gate`] has not processed.
    is_stirred: bool,
}

impl Gate {
    /// Restores the gate from the recovered state. Returns `None` if the ledger's finality engine
    /// runs no agreement protocol and so needs no gate, and fails if the engine cannot be created.
    pub(crate) fn restore(options: &Options, disk: &Restored) -> Result<Option<Self>, PlugError> {
        let participants = match disk.view.id() {
            ViewId(0) => participants(options.genesis.founders.iter().map(|one| one.identity)),
            ViewId(_) => participants(disk.listed.iter().copied()),
        };
        let opening = match disk.view.id() {
            ViewId(0) => (Height(0), options.genesis.header().digest()),
            ViewId(_) => (disk.view.opening().height, disk.view.opening().digest),
        };
        let base = disk.certificate.as_ref().map_or(opening, block_of);
        let mut gate = Self::new(disk.view.id(), participants, base, &disk.journal);
        if !gate.is_wanted(options, &disk.view) {
            return Ok(None);
        }
        disk.headers.iter().for_each(|header| gate.executed(header));
        let made = gate.make_engine(options, &disk.view);
        made.map_err(PlugError::new)?;
        Ok(Some(gate))
    }

    fn new(view: ViewId, participants: Vec<Participant>, base: BlockId, saved: &[Bytes]) -> Self {
        Self {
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
            is_stirred: true,
        }
    }

    /// Marks that there is new information for [`Consortium::pass_gate`].
    pub(crate) fn stir(&mut self) {
        self.is_stirred = true;
    }

    pub(crate) fn is_stirred(&self) -> bool {
        self.is_stirred
    }

    /// Records the header of a block that we have executed.
    pub(crate) fn executed(&mut self, header: &Header) {
        let block = (header.height, header.digest());
        self.tally.link(block, [header.clone()]);
        self.stir();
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
        let records = self.notes.records().chain(self.journal.records());
        records.for_each(|record| out.save(record));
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

    fn takes_part(&self, member: &MemberId) -> bool {
        let found = self.participants.binary_search_by_key(member, |one| one.id);
        found.is_ok()
    }

    /// Returns n, f and the quorum size for the participants.
    pub(crate) fn sizes(&self) -> Sizes {
        Sizes::of(self.participants.len())
    }

    /// Returns whether `block` descends from the newest agreed block, and also from the last block
    /// that we submitted to the engine.
    fn may_submit(&self, block: BlockId) -> bool {
        let (submitted, agreed) = (self.newest.submitted, self.newest.agreed);
        // If the last block that we submitted is older than the newest agreed block, we may lack
        // the headers that link it to `block`. In that case, only require that `block` descends
        // from the agreed block.
        let follows_own = self.tally.extends(block, submitted);
        follows_own.unwrap_or(submitted.0 < agreed.0)
            && self.tally.extends(block, agreed) == Some(true)
    }
}

impl Consortium {
    /// Restores the finality gate's progress from its saved records, and starts the engine.
    pub(crate) fn start_gate(&mut self, now: Time, out: &mut Out) {
        for note in self.gate().noted() {
            match note {
                Note::Submitted(held) => {
                    self.gate_mut().newest.submitted = block_of(&held);
                    self.witness(now, &held, out);
                }
                Note::Agreed(held) => {
                    self.gate_mut().newest.agreed = block_of(&held);
                    self.witness(now, &held, out);
                }
                Note::Fork(both) => {
                    both.iter().for_each(|held| self.witness(now, held, out));
                }
            }
        }
        let (me, gate) = (self.options.me, self.gate_mut());
        gate.tally.hear_agreed(me, gate.newest.agreed);
        self.start_engine(now, out);
    }

    /// Replaces the finality gate at the start of a new view. `listed` contains the identity keys
    /// of the new view's participants.
    pub(crate) fn enter_gate(&mut self, now: Time, listed: Vec<PublicKey>, out: &mut Out) {
        let Some(old) = self.gate.take() else { return };
        let base = (self.view.opening().height, self.view.opening().digest);
        self.gate = Some(Gate {
            engine: old.engine,
            finality: old.finality,
            ticks: old.ticks,
            ..Gate::new(self.view.id(), participants(listed), base, &[])
        });
        self.renew_engine(now, out);
        for (from, frame) in old.early.frames {
            self.on_gate_frame(now, from, &frame, out);
        }
    }

    /// Advances the finality gate as far as its new information allows: counts announcements,
    /// certifies final blocks and submits the newest certificate to the engine.
    pub(crate) fn pass_gate(&mut self, now: Time, out: &mut Out) {
        while self.gate.as_ref().is_some_and(Gate::is_stirred) {
            self.gate_mut().is_stirred = false;
            if self.has_left_gate() {
                return;
            }
            self.count_words(now, out);
            self.release_extents(now, out);
            self.certify_finals(now, out);
            self.submit_newest(now, out);
            self.arm_gate(out);
        }
    }

    /// Returns whether consensus cannot continue until the finality protocol has made a certified
    /// block final. If so, the leader is not to blame for the delay.
    pub(crate) fn waits_for_gate(&self) -> bool {
        let certified = self.certified();
        let most = certified.plus(self.options.genesis.parameters.ahead_max.into());
        let is_full = self.ordering.decided() >= most || self.handover.has_last();
        self.gate.is_some() && is_full && self.witnessed.above(certified).next().is_some()
    }

    /// Returns whether we have stopped taking part in the finality protocol. A member that halted
    /// because of a fork continues, to help the others choose a branch.
    fn has_left_gate(&self) -> bool {
        self.chain.has_halted && self.witnessed.fork.is_none()
    }

    fn submit_newest(&mut self, now: Time, out: &mut Out) {
        let gate = self.gate();
        if !gate.engine.is_running() || self.is_lagging() {
            return;
        }
        let above = gate.newest.submitted.max(gate.newest.certified);
        let newest = self.newest_above(above, |held| gate.may_submit(block_of(held)));
        let Some(certificate) = newest else { return };
        // Members outside the committee do not see the votes, so committee members send them the
        // certificate.
        let is_seat = self.view.seat_of(&self.options.me).is_some();
        if is_seat && self.catchup.observers().next().is_some() {
            let offer = self.offer(&certificate);
            for member in self.catchup.observers() {
                out.send(To::One(*member), offer.clone());
            }
        }
        let gate = self.gate_mut();
        gate.newest.submitted = block_of(&certificate);
        gate.note(&Note::Submitted(certificate), out);
        self.submit_to_engine(now, out);
    }

    fn gate(&self) -> &Gate {
        self.gate
            .as_ref()
            .expect("this replica must run a second consensus engine to finalize blocks")
    }

    pub(crate) fn gate_mut(&mut self) -> &mut Gate {
        self.gate
            .as_mut()
            .expect("this replica must run a second consensus engine to finalize blocks")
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
