//! Applying: decided or certified bodies execute in height order, and leaders make new ones.
//!
//! In: decided payloads, certified blocks, results. Out: applied blocks.
//! Holds: one block executes at a time; a block is saved before anything speaks of it; a header
//! that differs from the certified one halts voting.
//! Elsewhere: what follows from a block (`ledger`), PERSIST votes (`blocks::certify`).

use std::collections::BTreeMap;

use crate::blocks::{
    BatchRef, Body, CheckedBatch, FORMAT_VERSION, Group, PROPOSAL_BYTES_MAX, Proposal,
};
use crate::committee::Height;
use crate::consortium::blocks::proposal_pacing::BLOCK_BYTES_GOAL;
use crate::consortium::catchup::machine::Input;
use crate::consortium::contract::{Change, Event, Execution, Record, Timer};
use crate::consortium::ledger::{Decided, Ledger};
use crate::consortium::message::{Block, Message};
use crate::consortium::pool::{BLOCK_BYTES_TARGET, Committed};
use crate::consortium::replica::{Consortium, Out};
use crate::crypto::{Digest, PublicKey, Verified};
use crate::fsm;
use crate::machine::{Span, Time, To};
use crate::mutants::{self, Mutant};

/// While a proposal is open, the next one waits until so many bytes are ready.
const PIPELINE_BYTES: usize = 64 << 10;

/// A body to apply and where it came from.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// Decided here.
    Decided(Box<Proposal>),
    /// Fetched: certified, with the header that must follow from it.
    Certified(Box<Block>),
}

impl Source {
    pub(crate) fn body(&self) -> &Body {
        match self {
            Source::Decided(proposal) => &proposal.body,
            Source::Certified(block) => &block.body,
        }
    }
}

/// The chain's growing end.
#[derive(Debug)]
pub(crate) struct Chain {
    pub(crate) ledger: Ledger,
    /// What is decided or certified above the ledger, by height; bounded by the window and by one
    /// extent.
    pub(crate) pending: BTreeMap<Height, Source>,
    /// The block that executes: whether it is sealed and what its header must be, where known.
    under_way: Option<(bool, Option<Digest>)>,
    /// Header digests of applied blocks from the newest certified height on, and whether they are
    /// sealed.
    pub(crate) recent: BTreeMap<Height, (Digest, bool)>,
    /// Whether our state contradicts a certificate: nothing is signed here any more, in no view.
    pub(crate) has_halted: bool,
}

impl Chain {
    pub(crate) fn new(ledger: Ledger, recent: Vec<(Height, Digest, bool)>) -> Self {
        let recent = recent
            .into_iter()
            .map(|(height, digest, sealed)| (height, (digest, sealed)));
        let recent = recent.collect();
        Self {
            ledger,
            pending: BTreeMap::new(),
            under_way: None,
            recent,
            has_halted: false,
        }
    }

    /// The height up to which bodies are here without a gap.
    pub(crate) fn reach(&self) -> Height {
        let applied = self.ledger.height();
        let above = self.pending.range(applied.next()..);
        let here = (1..).zip(above);
        let here = here.take_while(|(place, (height, _))| **height == applied.plus(*place));
        applied.plus(here.count() as u64)
    }

    /// Whether the block at `height` executes now.
    pub(crate) fn is_under_way(&self, height: Height) -> bool {
        self.under_way.is_some() && height == self.ledger.height().next()
    }

    /// Whether the next block came from others, certified, as it does for those who lag.
    pub(crate) fn follows(&self) -> bool {
        let next = self.pending.get(&self.ledger.height().next());
        next.is_some_and(|source| matches!(source, Source::Certified(_)))
    }

    /// Whether something is decided and not applied.
    pub(crate) fn has_pending(&self) -> bool {
        self.under_way.is_some() || !self.pending.is_empty()
    }
}

impl Consortium {
    /// Judges a proposal: its bytes were judged when it was heard, so all that is left is whether
    /// every batch that it names is here.
    pub(crate) fn on_check(
        &mut self,
        now: Time,
        height: Height,
        payload: &fsm::Payload,
        out: &mut Out,
    ) {
        let Ok(proposal) = Proposal::from_bytes(&payload.bytes) else {
            return;
        };
        if let Some(certificate) = proposal.carried.clone() {
            self.on_certificate(now, Verified::vouch(certificate), out);
        }
        if !self.is_timely(now, height, proposal.timestamp_us) {
            return self.tell(
                now,
                fsm::Command::Checked(height, payload.digest, false),
                out,
            );
        }
        let digests = named(&proposal.body);
        let all: Vec<Digest> = proposal.body.batches().map(BatchRef::digest).collect();
        self.pool.mark_proposed(height, &all);
        self.note_riders(&proposal.body);
        let missing = self.pool.missing(&digests);
        if missing.is_empty() {
            let verdict = fsm::Command::Checked(height, payload.digest, true);
            self.tell(now, verdict, out);
        } else {
            self.await_batches(now, (height, payload.digest), missing, out);
        }
    }

    /// A height is decided.
    pub(crate) fn on_decided(&mut self, height: Height, payload: &fsm::Payload) {
        if height <= self.chain.ledger.height() {
            return;
        }
        // It was decoded when it was heard or made, so it decodes.
        if let Ok(proposal) = Proposal::from_bytes(&payload.bytes) {
            // What was decided above a view's last block is void.
            if proposal.view == self.chain.ledger.views().present {
                let source = Source::Decided(Box::new(proposal));
                self.chain.pending.entry(height).or_insert(source);
            }
        }
    }

    /// Begins the next block if nothing executes and all of it is here.
    pub(crate) fn apply(&mut self, now: Time, out: &mut Out) {
        let height = self.chain.ledger.height();
        self.chain.pending = self.chain.pending.split_off(&height.next());
        if self.chain.under_way.is_some() || self.chain.has_halted {
            return;
        }
        let is_ready = self.prefetch(now, out);
        let source = self.chain.pending.get(&height.next());
        let Some(source) = source.filter(|_| is_ready) else {
            return;
        };
        let source = source.clone();
        let groups = self.groups(source.body());
        let names = names(&groups);
        let (decided, expected) = match source {
            Source::Decided(proposal) => {
                let decided = Decided {
                    height: proposal.height,
                    view: proposal.view,
                    proposed_us: proposal.timestamp_us,
                    is_sealed: proposal.is_sealed,
                    body: proposal.body,
                    groups,
                };
                (decided, None)
            }
            Source::Certified(block) => {
                let digest = block.header.digest();
                (Decided::replay(*block, groups), Some(digest))
            }
        };
        let execute = self.chain.ledger.begin(decided);
        self.chain.under_way = Some((execute.is_sealed, expected));
        out.emit(Event::Ordered(execute.height, names));
        out.emit(Event::Execute(execute));
    }

    /// The groups of a body whose named batches are all here.
    fn groups(&self, body: &Body) -> Vec<Group> {
        let bounds = self.options.genesis.parameters.bounds();
        let mut groups = Vec::new();
        for batch in body.batches() {
            let digest = batch.digest();
            let here = self.pool.get(&digest).or(self.pool.rider(&digest));
            match (here, batch) {
                (Some(batch), _) => groups.extend(batch.groups.iter().cloned()),
                (None, BatchRef::Named(_)) => unreachable!("nothing was missing"),
                (None, BatchRef::Inline(bytes)) => {
                    // Whatever is decided or certified was decoded by a quorum's correct seats.
                    let chain = self.view.chain();
                    let batch = CheckedBatch::decode(bytes.clone(), chain, &bounds);
                    groups.extend(batch.into_iter().flat_map(|(batch, _)| batch.groups));
                }
            }
        }
        groups
    }

    /// The application answered: the header is known, the block is saved, and whoever waits is
    /// told.
    pub(crate) fn on_executed(&mut self, now: Time, execution: Execution, out: &mut Out) {
        let Some((is_sealed, expected)) = self.chain.under_way else {
            return;
        };
        let height = execution.height;
        let Ok(applied) = self.chain.ledger.finish(execution) else {
            // An application that answers less or more than it was asked is no basis for a vote.
            return self.halt_at(now, height, None, out);
        };
        self.chain.under_way = None;
        let (height, digest) = (applied.block.header.height, applied.digest);
        if let Some(certified) = expected.filter(|certified| *certified != digest) {
            return self.halt_at(now, height, Some(certified), out);
        }
        let batches: Vec<Digest> = applied.block.body.batches().map(BatchRef::digest).collect();
        let transactions = applied.answers.len();
        let bytes = applied.block.body.batches().map(|b| self.bytes_of(b)).sum();
        // A control block is one step like a transaction.
        let is_control = applied.block.body.is_control();
        let ordered = transactions as u64 + u64::from(is_control);
        self.chain.recent.insert(height, (digest, is_sealed));
        if let Some(gate) = &mut self.gate {
            gate.executed(&applied.block.header);
        }
        self.on_effect(now, &applied, out);
        if is_sealed && mutants::is(Mutant::EagerPersist) {
            self.seal(now, height, digest, out);
        }
        if expected.is_none() {
            self.gather_block(&applied.block);
        }
        let register = applied.register.clone();
        out.save(Record::Block(applied.block.clone()));
        out.emit(Event::Applied(Box::new(applied)));
        if let Some(base) = self.chain.ledger.base() {
            out.emit(Event::Snapshot(Box::new(base)));
        }
        if let Some(register) = register {
            self.follow_register(now, height, &register, out);
        }
        self.pool.commit(height, &batches);
        self.pool.expire(height);
        self.pool.tidy(&self.chain.ledger, now);
        let block = Committed {
            batches: &batches,
            bytes,
            transactions,
        };
        match expected {
            None => self.look_back(now, &block, out),
            Some(_) => self.pool.excuse(), // Fetched: it was ordered without us.
        }
        self.catch_up(now, Input::Applied, out);
        if is_sealed {
            self.seal(now, height, digest, out);
        } else {
            self.pacing.answered(height, self.pool.ready_bytes(), now);
        }
        self.certify_reached(now, out);
        if ordered > 0 {
            self.progressed(out);
            self.ordered += ordered;
        }
        self.flush_more(now, out);
    }

    /// A block shows how fast the ledger is and whom its leader passes over. Every holder spreads a
    /// batch again before the leader is blamed: he may lack it, or have been told of it by too few.
    fn look_back(&mut self, now: Time, block: &Committed<'_>, out: &mut Out) {
        let patience = self.ordering.timeout();
        let overtaken = self.pool.measure(now, patience, block);
        if self.ordering.has_lost_leader() {
            return self.pool.excuse(); // It hears none of our reminders.
        }
        if self.ordering.is_leading() || self.view.seat_of(&self.options.me).is_none() {
            return;
        }
        for digest in &overtaken.remind {
            if let Some(batch) = self.pool.get(digest) {
                out.send(To::Committee, Message::Batch(batch.bytes.clone()));
            }
        }
        if !overtaken.remind.is_empty() {
            out.send(To::Committee, Message::Held(overtaken.remind));
        }
        if self.passes_over_control(now) || overtaken.is_complaint {
            let (regency, _) = self.ordering.regency();
            self.tell(now, fsm::Command::Complain(regency), out);
        }
    }

    /// Our block at `height` is another than the certified one.
    pub(crate) fn halt_at(
        &mut self,
        now: Time,
        height: Height,
        certified: Option<Digest>,
        out: &mut Out,
    ) {
        let ours = self.chain.ledger.tip().clone();
        let certified = certified.unwrap_or_default();
        let why = Change::Halted {
            height,
            ours: Box::new(ours),
            certified,
        };
        self.halt(now, why, out);
    }

    /// Our state contradicts a certificate: nothing is signed any more, and why is said once.
    pub(crate) fn halt(&mut self, now: Time, why: Change, out: &mut Out) {
        if !self.chain.has_halted {
            out.emit(Event::Changed(why));
        }
        self.stop(now, out);
    }

    /// Halts, for a reason that was told.
    pub(crate) fn stop(&mut self, now: Time, out: &mut Out) {
        if std::mem::replace(&mut self.chain.has_halted, true) {
            return;
        }
        self.tell(now, fsm::Command::Change(fsm::Role::Failed), out);
        self.count_losses();
        self.tell_vacancy(To::Members, out);
    }

    /// Leaders propose: at once when nothing is open, else when enough has gathered.
    pub(crate) fn lead(&mut self, now: Time, out: &mut Out) {
        while let Some((height, must_close)) = self.ordering.next_height() {
            // What was fetched and executes block by block is ordered, though its certificate is
            // only taken behind its last block: a body of today would have no place down there.
            if height <= self.chain.ledger.height() {
                return;
            }
            if self.handover.is_ending() && !must_close {
                return; // What stands above the view's last block is void.
            }
            let control = self.control_due();
            if self.is_early(control.as_ref(), height) && !must_close {
                return;
            }
            let is_alone = height == self.ordering.decided().next();
            if control.is_none() && !must_close && !self.is_time(now, is_alone, out) {
                return;
            }
            let batches = match control {
                Some(_) => Vec::new(),
                None => self.pool.pick(BLOCK_BYTES_TARGET, usize::MAX),
            };
            let bytes = self.bytes_of_all(&batches);
            let is_worth_it = match batches.is_empty() {
                false => is_alone || bytes >= PIPELINE_BYTES,
                true => {
                    control.is_some() || is_alone && (self.needs_successor() || self.may_pass())
                }
            };
            if !is_worth_it && !must_close {
                return;
            }
            let digests: Vec<Digest> = batches.iter().map(BatchRef::digest).collect();
            self.pool.mark_proposed(height, &digests);
            let body = control.unwrap_or(Body::Transactions(batches));
            let (is_control, ends) = (body.is_control(), matches!(body, Body::Reconfiguration(_)));
            let proposal = Proposal {
                version: FORMAT_VERSION,
                chain: *self.view.chain(),
                view: self.view.id(),
                height,
                timestamp_us: self.timestamp(now),
                // Without backlog nothing follows soon that would seal it.
                is_sealed: !self.pool.has_choice(),
                body,
                carried: self.certificate().cloned(),
            };
            let payload = fsm::Payload {
                digest: proposal.digest(),
                bytes: proposal.to_bytes(),
            };
            assert!(
                payload.bytes.len() <= PROPOSAL_BYTES_MAX,
                "inline batches are bounded"
            );
            self.tell(now, fsm::Command::Propose(height, payload), out);
            if self
                .ordering
                .next_height()
                .is_some_and(|(next, _)| next == height)
            {
                return; // The machine did not take it; it will say when it can.
            }
            self.pacing.proposed(height, bytes, now);
            self.on_proposed(height, is_control, ends);
        }
    }

    /// Whether a block of transactions goes now; a timer asks again where it does not.
    fn is_time(&mut self, now: Time, is_alone: bool, out: &mut Out) -> bool {
        let ready = self.pool.ready_bytes();
        if ready == 0 || ready >= BLOCK_BYTES_GOAL {
            return true;
        }
        if !is_alone && ready < PIPELINE_BYTES {
            return false; // The next decision asks again.
        }
        // Members that wait for a block ask for another leader in the end.
        let most = Span(self.ordering.timeout().0 / 4);
        let rest = self.pacing.rest(now, ready, most);
        if rest > Span(0) {
            out.arm(Timer::Propose, rest); // In place of one that runs: an answer shortens it.
        }
        rest == Span(0)
    }

    /// Whether the last block needs another one behind it, though there is no work. It may have no
    /// seal: the backlog that its leader saw went another way. Or it makes a checkpoint, which only
    /// the next header names: until then nothing is pruned, and newcomers take the one before.
    pub(crate) fn needs_successor(&self) -> bool {
        let ledger = &self.chain.ledger;
        let tip = ledger.height();
        let is_last = tip == self.ordering.decided() && !self.chain.has_pending();
        let sealed = self.chain.recent.get(&tip).map(|(_, sealed)| *sealed);
        let lacks_seal = tip > self.certified() && sealed == Some(false);
        let is_unnamed = tip > Height(0) && tip == ledger.parts().checkpoint.height;
        is_last && (lacks_seal || is_unnamed)
    }

    fn bytes_of_all(&self, batches: &[BatchRef]) -> usize {
        batches.iter().map(|batch| self.bytes_of(batch)).sum()
    }

    fn bytes_of(&self, batch: &BatchRef) -> usize {
        match batch {
            BatchRef::Named(digest) => self.pool.get(digest).map_or(0, |b| b.bytes.len()),
            BatchRef::Inline(bytes) => bytes.len(),
        }
    }
}

/// The batches that a body names and that must be here.
pub(crate) fn named(body: &Body) -> Vec<Digest> {
    let named = body.batches().filter_map(|batch| match batch {
        BatchRef::Named(digest) => Some(*digest),
        BatchRef::Inline(_) => None,
    });
    named.collect()
}

fn names(groups: &[Group]) -> Vec<(PublicKey, u64)> {
    let of = |group: &Group| {
        let client = group.client;
        group
            .transactions
            .iter()
            .map(move |t| (client, t.sequence))
            .collect::<Vec<_>>()
    };
    groups.iter().flat_map(of).collect()
}
