//! The gate: hosts a group engine that agrees with the others before it emits.
//!
//! Source: `docs/internals/gate.md`. In: block certificates, frames of other hosts, extents.
//! Out: certificates that are final, extents that may execute.
//! Holds: what the head of `consensus` promises to engines; all that is submitted lies on one
//! chain, and is noted durably first.
//! Elsewhere: making and driving the engine (`engine`), when a block is final (`finality`), what
//! hosts say (`talk`), engines that emit at once (`blocks::plugins`), two blocks (`forks`).
//!
//! Inputs only note what they bring; [`Consortium::pass_gate`] draws the conclusions after each.

mod engine;
mod finality;
mod talk;
mod tally;
mod wire;

use std::collections::BTreeMap;

use bytes::Bytes;

pub(crate) use self::engine::participants;
use self::finality::Fetched;
use self::talk::Early;
pub(crate) use self::tally::HEADERS_MAX;
use self::tally::Tally;
use self::wire::Note;
pub(crate) use self::wire::Say;
use super::blocks::plugins::PlugError;
use super::forks::{BlockId, block_of};
use super::hosted::Hosted;
use super::journal::{Journal, Owner};
use super::replica::{Consortium, Options, Out, Restored};
use crate::blocks::Header;
use crate::blocks::codec::{self, ENCODED_BYTES_MAX};
use crate::committee::{Certificate, Height, MemberId, Sizes, ViewId};
use crate::consensus::{Finality, JournalRecord, Participant};
use crate::crypto::{Digest, Domain, Hasher, PublicKey};
use crate::machine::{Time, To};

/// Certificates that are looked at after an input, at most: the newest.
const CANDIDATES_MAX: usize = 64;

/// What the group engine of `view` is given for the chain: nothing signed counts in another view.
pub(crate) fn engine_chain(chain: &Digest, view: ViewId) -> Digest {
    let mut hasher = Hasher::new(Domain::Chain);
    hasher.update(b"group engine").update(chain.as_bytes());
    hasher.update(&view.0.to_le_bytes());
    hasher.finish()
}

/// The gate of one view.
pub(crate) struct Gate {
    participants: Vec<Participant>,
    pub(crate) engine: Hosted,
    pub(crate) finality: Finality,
    journal: Journal,
    notes: Journal,
    tally: Tally,
    newest: Newest,
    /// Final, and not executed yet.
    finals: BTreeMap<Height, Certificate>,
    /// Extents that are not known to be final, by who gave them.
    fetched: BTreeMap<MemberId, Fetched>,
    early: Early,
    ticks: Ticks,
    /// Whether something came that no conclusion was drawn from yet.
    is_stirred: bool,
}

impl Gate {
    /// The gate as the disk left it; none where the chain's engine does not agree.
    ///
    /// Errors: [`PlugError`] where the engine cannot be made.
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

    /// Something may follow from what just came.
    pub(crate) fn stir(&mut self) {
        self.is_stirred = true;
    }

    pub(crate) fn is_stirred(&self) -> bool {
        self.is_stirred
    }

    /// The block of `header` executed here.
    pub(crate) fn executed(&mut self, header: &Header) {
        let block = (header.height, header.digest());
        self.tally.link(block, [header.clone()]);
        self.stir();
    }

    /// The view is dead, also after a restart.
    pub(crate) fn keep_fork(&mut self, fork: [Certificate; 2], out: &mut Out) {
        if !self.noted().any(|note| matches!(note, Note::Fork(_))) {
            self.note(&Note::Fork(fork), out);
        }
    }

    /// Whatever a start needs is saved again.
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

    /// Of the participants.
    pub(crate) fn sizes(&self) -> Sizes {
        Sizes::of(self.participants.len())
    }

    /// Whether `block` lies on one chain with what is agreed and what was submitted.
    fn may_submit(&self, block: BlockId) -> bool {
        let (submitted, agreed) = (self.newest.submitted, self.newest.agreed);
        // Headers below what is agreed may be gone, or never have come.
        let follows_own = self.tally.extends(block, submitted);
        follows_own.unwrap_or(submitted.0 < agreed.0)
            && self.tally.extends(block, agreed) == Some(true)
    }
}

impl Consortium {
    /// The gate goes on from its notes.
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

    /// A view has begun whose reconfiguration block lists these identity keys.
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

    /// Does all that follows from what the gate has been told.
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

    /// Whether no leader could order anything before the gate lets a certificate pass.
    pub(crate) fn waits_for_gate(&self) -> bool {
        let certified = self.certified();
        let most = certified.plus(self.options.genesis.parameters.ahead_max.into());
        let is_full = self.ordering.decided() >= most || self.handover.has_last();
        self.gate.is_some() && is_full && self.witnessed.above(certified).next().is_some()
    }

    /// Who halted for a fork still helps the others to choose; who halted alone does not.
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
        // Seats make certificates themselves; the others have them from seats.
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
        self.gate.as_ref().expect("the engine agrees")
    }

    pub(crate) fn gate_mut(&mut self) -> &mut Gate {
        self.gate.as_mut().expect("the engine agrees")
    }
}

/// The newest block that has come so far.
#[derive(Clone, Copy, Debug)]
struct Newest {
    /// Given to the engine.
    submitted: BlockId,
    /// Emitted by the engine that runs here, or what that was made above.
    emitted: BlockId,
    /// Emitted here or at another correct participant.
    agreed: BlockId,
    /// Final.
    settled: BlockId,
    /// Final and executed, and its certificate saved.
    certified: BlockId,
}

/// For how many turns of the gate's timer something has been so.
#[derive(Debug, Default)]
struct Ticks {
    is_armed: bool,
    /// Nothing was certified.
    still: u64,
    /// The engine stands below what is certified, and emits nothing.
    outrun: u64,
    /// Blocks are called final, and by too few.
    doubtful: u64,
}
