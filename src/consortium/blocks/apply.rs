//! Applies decided and fetched blocks in height order, and builds the leader's proposals.
//!
//! A block is applied in two steps. `apply` passes its operations to the application once all its
//! batches are here. When the results return, `on_executed` computes the header, saves the block,
//! and updates the pool and the other parts of the replica.
//!
//! Invariants:
//! - Only one block executes at a time.
//! - A block is saved before it is reported as applied, and before we sign PERSIST for it.
//! - If our header differs from the certified one, the member halts.

use std::collections::BTreeMap;

use consortium_blocks::{
    BatchRef, Body, CheckedBatch, FORMAT_VERSION, Group, PROPOSAL_BYTES_MAX, Proposal,
};
use consortium_committee::Height;
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, PublicKey};
use consortium_fsm as fsm;
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Span, Time, To};

use crate::blocks::proposal_pacing::BLOCK_BYTES_GOAL;
use crate::catchup::machine::Input;
use crate::contract::{Change, Event, Execution, Record, Timer};
use crate::ledger::{Decided, Ledger};
use crate::message::{Block, Message};
use crate::pool::{BLOCK_BYTES_TARGET, Committed};
use crate::replica::{Consortium, Out};

/// The minimum size of a pipelined proposal. While an earlier proposal is undecided, the leader
/// proposes again only if it has at least this many bytes to order.
const PIPELINE_BYTES: usize = 64 << 10;

/// A block that waits to be applied.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// This member saw the proposal being decided.
    Decided(Box<Proposal>),
    /// The block was fetched with a certificate, and executing it must reproduce its header.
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

/// The ledger, and the blocks around its tip.
#[derive(Debug)]
pub(crate) struct Chain {
    pub(crate) ledger: Ledger,
    /// The decided or fetched blocks above the tip. Their number is bounded by the consensus window
    /// and by the limits on fetching blocks.
    pub(crate) pending: BTreeMap<Height, Source>,
    /// Set while a block is executing. The flag says whether the committee will sign the block's
    /// header. If the block was fetched from a peer, the digest is its certified header digest, and
    /// our execution must produce the same one.
    under_way: Option<(bool, Option<Digest>)>,
    /// Maps the height of each recent applied block to its header digest and a flag. The flag says
    /// whether the committee signs that header. The map starts at the newest certified height.
    pub(crate) recent: BTreeMap<Height, (Digest, bool)>,
    /// Whether our state contradicts a certificate. If so, we sign nothing more, even in later
    /// views.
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

    /// Returns the height up to which all blocks are applied or pending.
    pub(crate) fn reach(&self) -> Height {
        let applied = self.ledger.height();
        let above = self.pending.range(applied.next()..);
        let here = (1..).zip(above);
        let here = here.take_while(|(place, (height, _))| **height == applied.plus(*place));
        applied.plus(here.count() as u64)
    }

    /// Returns whether the block at `height` is executing.
    pub(crate) fn is_under_way(&self, height: Height) -> bool {
        self.under_way.is_some() && height == self.ledger.height().next()
    }

    /// Returns whether the next block was fetched, which indicates that we are catching up.
    pub(crate) fn follows(&self) -> bool {
        let next = self.pending.get(&self.ledger.height().next());
        next.is_some_and(|source| matches!(source, Source::Certified(_)))
    }

    /// Returns whether any block is executing or waiting to be applied.
    pub(crate) fn has_pending(&self) -> bool {
        self.under_way.is_some() || !self.pending.is_empty()
    }
}

impl Consortium {
    /// Completes the validation of a proposal, whose format and signatures were checked on arrival.
    /// Checks its timestamp, and then waits until every batch that it names is here.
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
            self.on_certificate(now, vouch(certificate), out);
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

    /// Queues a decided proposal to be applied.
    pub(crate) fn on_decided(&mut self, height: Height, payload: &fsm::Payload) {
        if height <= self.chain.ledger.height() {
            return;
        }
        // This cannot fail, because the payload was decoded on arrival or encoded by us.
        if let Ok(proposal) = Proposal::from_bytes(&payload.bytes) {
            // Ignore a proposal from a view that has already ended, because decisions above a
            // view's last block are void.
            if proposal.view == self.chain.ledger.views().present {
                let source = Source::Decided(Box::new(proposal));
                self.chain.pending.entry(height).or_insert(source);
            }
        }
    }

    /// Starts to execute the next block, if no block is executing and all its batches are here.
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

    /// Returns the transaction groups in `body`. Every batch that it names must be in the pool.
    fn groups(&self, body: &Body) -> Vec<Group> {
        let bounds = self.options.genesis.parameters.bounds();
        let mut groups = Vec::new();
        for batch in body.batches() {
            let digest = batch.digest();
            let here = self.pool.get(&digest).or(self.pool.rider(&digest));
            match (here, batch) {
                (Some(batch), _) => groups.extend(batch.groups.iter().cloned()),
                (None, BatchRef::Named(_)) => {
                    unreachable!("a block's batches must be in the pool before it executes")
                }
                (None, BatchRef::Inline(bytes)) => {
                    // This cannot fail, because correct committee members decoded the batch before
                    // they voted.
                    let chain = self.view.chain();
                    let batch = CheckedBatch::decode(bytes.clone(), chain, &bounds);
                    groups.extend(batch.into_iter().flat_map(|(batch, _)| batch.groups));
                }
            }
        }
        groups
    }

    /// Finishes the executing block with the application's results: computes its header, saves it
    /// and reports it.
    pub(crate) fn on_executed(&mut self, now: Time, execution: Execution, out: &mut Out) {
        let Some((is_sealed, expected)) = self.chain.under_way else {
            return;
        };
        let height = execution.height;
        let Ok(applied) = self.chain.ledger.finish(execution) else {
            // The application's results do not match the block, so we cannot vote on them.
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
        // Count a control block, such as a reconfiguration, as one transaction. It contains no
        // transactions, so without this, ordering it would not count as progress by the leader.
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
            // This block was fetched, so it may be old. If it omits a batch, that does not show
            // that the current leader is censoring.
            Some(_) => self.pool.excuse(),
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

    /// Updates the pool's measurements for a decided block, and checks the leader for censorship.
    /// Before we complain that the leader has left out a batch, we send the batch again, because
    /// the leader may lack the batch or its acknowledgements.
    fn look_back(&mut self, now: Time, block: &Committed<'_>, out: &mut Out) {
        let patience = self.ordering.timeout();
        let overtaken = self.pool.measure(now, patience, block);
        if self.ordering.has_lost_leader() {
            // The leader cannot receive retransmitted batches, so do not blame it for omitting
            // them.
            return self.pool.excuse();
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

    /// Halts because our block at `height` is wrong. `certified` is the correct header digest, if
    /// it is known.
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

    /// Halts and reports `why`, unless we have already halted.
    pub(crate) fn halt(&mut self, now: Time, why: Change, out: &mut Out) {
        if !self.chain.has_halted {
            out.emit(Event::Changed(why));
        }
        self.stop(now, out);
    }

    /// Stops signing and announces that we can no longer vote on the committee. The caller reports
    /// the reason.
    pub(crate) fn stop(&mut self, now: Time, out: &mut Out) {
        if std::mem::replace(&mut self.chain.has_halted, true) {
            return;
        }
        self.tell(now, fsm::Command::Change(fsm::Role::Failed), out);
        self.count_losses();
        self.tell_vacancy(To::Members, out);
    }

    /// If we are the leader, proposes as many blocks as are ready. A pending control block, such as
    /// a reconfiguration, comes before transactions. If a leader change has left a gap in the
    /// heights, we fill the gap even if we can only propose an empty block.
    pub(crate) fn lead(&mut self, now: Time, out: &mut Out) {
        while let Some((height, must_close)) = self.ordering.next_height() {
            // Do not propose at a height that is already applied. Consensus can offer such a height
            // while we apply a range of fetched blocks. It learns that those heights are decided
            // only when we process the certificate at the end of the range.
            if height <= self.chain.ledger.height() {
                return;
            }
            if self.handover.is_ending() && !must_close {
                return; // A block after the view's last block would be discarded.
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
            let is_worth_it = if batches.is_empty() {
                control.is_some() || is_alone && (self.needs_successor() || self.may_pass())
            } else {
                is_alone || bytes >= PIPELINE_BYTES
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
                // Normally a later block's certificate also covers this block. Without a backlog,
                // no later block will come soon, so ask the committee to sign this block's header.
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
                "a proposal with its inline batches must fit the size limit"
            );
            self.tell(now, fsm::Command::Propose(height, payload), out);
            if self
                .ordering
                .next_height()
                .is_some_and(|(next, _)| next == height)
            {
                return; // Consensus declined the proposal, so retry after the next input.
            }
            self.pacing.proposed(height, bytes, now);
            self.on_proposed(height, is_control, ends);
        }
    }

    /// Returns whether to propose a block of transactions now. If the leader should first collect
    /// more batches, sets a timer and returns false. `is_alone` is true if all earlier proposals
    /// are decided.
    fn is_time(&mut self, now: Time, is_alone: bool, out: &mut Out) -> bool {
        let ready = self.pool.ready_bytes();
        if ready == 0 || ready >= BLOCK_BYTES_GOAL {
            return true;
        }
        if !is_alone && ready < PIPELINE_BYTES {
            return false; // We check again after the next decision.
        }
        // Stay well below the timeout, after which members would ask for another leader.
        let most = Span(self.ordering.timeout().0 / 4);
        let rest = self.pacing.rest(now, ready, most);
        if rest > Span(0) {
            out.arm(Timer::Propose, rest); // Replaces the running timer, which may be too late.
        }
        rest == Span(0)
    }

    /// Returns whether the leader must propose another block even though no transactions are
    /// waiting. There are two such cases:
    ///
    /// - The last block will get no certificate of its own, so it needs a later block's certificate
    ///   to cover it. This happens if the leader expected to propose more transactions soon, but
    ///   those transactions have since left the pool.
    /// - The last block is a checkpoint. Members can use a checkpoint for pruning or joining only
    ///   after a later header links to it.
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

/// Returns the batches that `body` refers to by digest, as opposed to inline.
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
