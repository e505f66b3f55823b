//! Takes a block from its proposal to its execution.
//!
//! The leader builds a proposal from the transaction pool, and the other members validate it. Once
//! the block is decided and we have all its batches, the application executes it. The replica then
//! saves the block and updates its own components.
//!
//! Invariants:
//! - A block is saved before it is reported as applied, and before we sign its header. Enforced by
//!   `on_executed`.
//! - If our header differs from the certified one, the member halts. Tested by
//!   `a_seat_that_executed_the_loser_halts_and_calls_nothing_final`.

use consortium_blocks::{BatchRef, Body, FORMAT_VERSION, Feature, PROPOSAL_BYTES_MAX, Proposal};
use consortium_committee::{Height, MemberId};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, PublicKey};
use consortium_fsm as fsm;
use consortium_machine::mutants::Mutant;
use consortium_machine::{Span, Time, To, mutants};

use super::{Consortium, Out};
use crate::blocks::chain::{Executing, named};
use crate::blocks::pacing::{
    Backlog, EXPIRY_BLOCKS_MIN, OVERDUE_SHARE, PIPELINE_BYTES, Plan, Proposed,
};
use crate::catchup::machine::Input;
use crate::contract::{Change, Event, Execution, Record, Timer, Verdict};
use crate::message::Message;
use crate::pool::{BLOCK_BYTES_TARGET, Committed};
use crate::wall_clock::FreshProposal;

impl Consortium {
    /// If we are the leader, proposes as many blocks as are ready. A pending control block, such as
    /// a reconfiguration, comes before transactions. If a leader change has left a gap in the
    /// heights, we fill the gap even if we can only propose an empty block.
    pub(super) fn lead(&mut self, now: Time, out: &mut Out) {
        while let Some((height, must_close)) = self.ordering.next_height() {
            // Do not propose at a height that is already applied. Consensus can offer such a height
            // while we apply a range of fetched blocks, because consensus learns of those decisions
            // only when we process the certificate at the end of the range.
            if height <= self.chain.height() {
                return;
            }
            if self.handover.is_ending() && !must_close {
                return; // A block after the view's last block would be discarded.
            }

            let control = self.control_due();
            if self.is_early(control.as_ref(), height) && !must_close {
                return;
            }

            let undecided = height.0 - self.ordering.decided().next().0;
            let is_alone = undecided == 0;
            let may_wait = control.is_none() && !must_close;
            let rest = self.choose_resting(now, may_wait);
            let backlog = Backlog {
                bytes: self.pool.ready_bytes(),
                light_bytes: if may_wait {
                    self.pool.light_bytes(now)
                } else {
                    None
                },
                oldest: self.pool.oldest_wait(now).unwrap_or_default(),
                other_cost: self.pool.other_cost(),
                undecided,
                must_save_blocks: self.must_save_blocks(height),
            };
            if backlog.light_bytes.is_some_and(|bytes| bytes > 0) {
                self.pacing.light_waits(now);
            }

            let plan = if may_wait {
                self.pacing.plan(now, backlog, self.ordering.timeout())
            } else {
                Plan::Full
            };

            let batches = match plan {
                Plan::AwaitDecision => return,
                Plan::Wait(wait) => return out.arm(Timer::Propose, wait),
                Plan::Small { other_cost } => self.pool.pick_light_first(other_cost),
                Plan::Full if control.is_some() => Vec::new(),
                Plan::Full | Plan::Timed => self.pool.pick(BLOCK_BYTES_TARGET, usize::MAX),
            };

            let bytes = batches.iter().map(|batch| self.pool.bytes_of(batch)).sum();
            let is_worth_it = if batches.is_empty() {
                control.is_some()
                    || (is_alone && (self.needs_successor() || self.handover.may_pass()))
            } else {
                is_alone || plan == Plan::Timed || bytes >= PIPELINE_BYTES
            };
            if !is_worth_it && !must_close {
                // If the waiting batches belong to resting accounts, try again when a rest ends.
                if let Some(rest) = rest
                    && backlog.bytes > 0
                {
                    out.arm(Timer::Propose, rest);
                }
                return;
            }

            let timestamp_us = self.wall.timestamp(now);
            if !self.may_propose_at(now, Time(timestamp_us), out) {
                return; // A member with a better clock will replace us, if there is one.
            }

            let digests = self.digests_of(batches.iter());
            self.pool.mark_proposed(height, &digests);
            let light_bytes = match backlog.light_bytes {
                Some(_) => self.pool.light_bytes_among(&digests, now),
                None => 0,
            };
            self.choose_resting(now, may_wait);

            // Normally a later block's certificate also covers this block. Ask the committee to
            // sign this block's header if no later block will come soon, or if a light signer would
            // have to wait for it.
            let is_sealed = !self.pool.has_choice() || plan != Plan::Full || light_bytes > 0;
            let body = control.unwrap_or(Body::Transactions(batches));
            let is_control = body.is_control();
            let ends_view = matches!(body, Body::Reconfiguration(_));

            let proposal = Proposal {
                version: FORMAT_VERSION,
                chain: *self.view.chain(),
                view: self.view.id(),
                height,
                timestamp_us,
                is_sealed,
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

            self.command_fsm(now, fsm::Command::Propose(height, payload), out);
            if matches!(self.ordering.next_height(), Some((next, _)) if next == height) {
                return; // Consensus declined the proposal, so retry after the next input.
            }

            self.pacing.proposed(Proposed {
                height,
                at: now,
                senders: digests.len().max(self.pool.signers_among(&digests)),
                light_bytes,
                other_cost: self.pool.other_cost_among(&digests),
                bytes,
                is_sealed,
            });
            self.handover.on_proposed(height, is_control, ends_view);
        }
    }

    /// Returns whether a deadline that is counted in blocks forbids proposing by time at `height`.
    /// Such deadlines apply to the next committee's keys, to transactions, and in older formats to
    /// the ballots on which people vote.
    fn must_save_blocks(&self, height: Height) -> bool {
        let register = self.ledger().register();
        self.ordering.assembly().is_some()
            || register.is_generating(height)
            || self.options.genesis.parameters.expiry_blocks_max < EXPIRY_BLOCKS_MIN
            || !register.rules_in_effect().has(Feature::TimedBallots)
    }

    /// Records the network's shortest recent round trip to each peer, which must not include any
    /// time for disks. Until this is called, the members count as near each other.
    pub fn set_round_trips(&mut self, round_trip: impl Fn(&MemberId) -> Option<Span>) {
        let seats = self.view.seats().iter();
        let peers = seats.filter(|seat| seat.member != self.options.me);
        let known = peers.filter_map(|seat| round_trip(&seat.member)).collect();
        self.pacing.set_round_trips(known, self.view.sizes().q - 1);
    }

    /// Returns the cost to which clients should limit their signed groups, if light signers are
    /// waiting behind them.
    pub fn suggested_group_cost(&self, now: Time) -> Option<u64> {
        let is_useful = self.leaderless.is_none() && self.pool.favours_light_signers(now);
        is_useful.then(|| self.pacing.group_cost())
    }

    /// Decides which costly accounts are left out of the next proposal (see
    /// `pool::costly_accounts`). If some are, returns when to decide again.
    ///
    /// Members suspect a leader whose blocks keep passing over a batch, or that orders nothing for
    /// a progress timeout. Every rest ends well before either, whichever release they run.
    fn choose_resting(&mut self, now: Time, may_wait: bool) -> Option<Span> {
        let is_busy = self.chain.has_pending() || self.ordering.has_open();
        let idle_since = if is_busy { now } else { self.applied_at };
        let idle_max = Span(self.ordering.timeout().0 / OVERDUE_SHARE);
        let idle_left = (idle_since + idle_max) - now;

        let oldest = self.pool.oldest_wait(now).unwrap_or_default();
        let may_rest = may_wait && idle_left > Span(0) && !self.pacing.has_passed_over(now, oldest);
        let rest = self.pool.choose_resting(now, may_rest, oldest >= idle_max);
        rest.map(|rest| rest.min(idle_left))
    }

    /// Reports the work that the executing block caused beyond what the sizes of its operations
    /// suggest. `work` has a key of each account that caused some, with an estimate of its time.
    /// Call this before [`Command::Executed`](crate::Command::Executed).
    pub fn charge(&mut self, work: Vec<(PublicKey, Span)>) {
        self.extra_work = work;
    }

    fn digests_of<'a>(&self, batches: impl Iterator<Item = &'a BatchRef>) -> Vec<Digest> {
        batches.map(|batch| self.pool.digest_of(batch)).collect()
    }

    /// See [`Chain::needs_successor`](crate::blocks::chain::Chain::needs_successor).
    pub(super) fn needs_successor(&self) -> bool {
        let decided = self.ordering.decided();
        self.chain.needs_successor(decided, self.certified())
    }

    /// Completes the validation of a proposal, whose format and signatures were checked on arrival.
    /// Checks its timestamp, and then waits until we have all of the proposal's batches.
    pub(super) fn on_check(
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

        // Skip the clock checks if the proposal may already have been decided in an earlier term.
        if !self.ordering.is_bound_to(height, &payload.digest) {
            let time = Time(proposal.timestamp_us);
            let fresh = FreshProposal {
                regency: self.ordering.regency().0,
                time,
                newest_block: Time(self.ledger().tip().timestamp_us),
                is_only_leader: self.ordering.depends_on_leader(),
            };
            if !self.wall.accepts(now, &self.view, fresh) {
                let verdict = fsm::Command::Checked(height, payload.digest, false);
                return self.command_fsm(now, verdict, out);
            }
            if !self.confirm_time(now, time, out) {
                return self.await_limits(height, time, payload.clone());
            }
        }

        let digests = named(&proposal.body);
        let all = self.digests_of(proposal.body.batches());
        self.pool.mark_proposed(height, &all);
        let bounds = self.options.genesis.parameters.bounds();
        self.pool
            .add_inline_batches(&proposal.body, self.view.chain(), &bounds);
        self.pool.notice_light_signers(&all, now);
        if !self.ordering.is_leading() {
            self.pacing.received(height, now);
        }

        let missing = self.pool.missing(&digests);
        if missing.is_empty() {
            let verdict = fsm::Command::Checked(height, payload.digest, true);
            self.command_fsm(now, verdict, out);
        } else {
            self.await_batches(now, height, payload.digest, missing, out);
        }
    }

    /// Starts to execute the next block, if no block is executing and all its batches are here.
    pub(super) fn apply(&mut self, now: Time, out: &mut Out) {
        if self.chain.prepare_next() && self.prefetch(now, out) {
            self.began_at = now;
            self.chain.begin_next(&self.pool, &self.view, out);
        }
    }

    /// Finishes the executing block with the application's results: computes its header, saves it
    /// and reports it.
    pub(super) fn on_executed(&mut self, now: Time, execution: Execution, out: &mut Out) {
        let Some(Executing {
            is_sealed,
            expected,
            ..
        }) = self.chain.executing()
        else {
            return;
        };

        let height = execution.height;
        let ordered_before = self.chain.ordered();
        let applied = match self.chain.finish(execution) {
            Ok(applied) => applied,
            Err(certified) => return self.halt_at(now, height, certified, out),
        };

        let digest = applied.digest;
        let body = &applied.block.body;
        let batches = self.digests_of(body.batches());
        let transactions = applied.answers.len();
        let may_be_resent = applied
            .answers
            .iter()
            .any(|answer| matches!(answer.verdict, Verdict::Busy | Verdict::PossibleRetry));
        let bytes = body.batches().map(|batch| self.pool.bytes_of(batch)).sum();

        if let Some(gate) = &mut self.gate {
            gate.executed(&applied.block.header);
        }
        self.wall.on_block();
        self.on_effect(now, &applied, out);
        if is_sealed && mutants::is(Mutant::EagerPersist) {
            self.seal(now, height, digest, out);
        }

        if expected.is_none() && self.pushes() {
            self.spreading.gather(&applied.block, &self.pool);
        }

        // The driver performs the outputs in order, and a save is a barrier. The block is therefore
        // durable before the event below and our PERSIST vote leave this member.
        let register = applied.register.clone();
        out.save(Record::Block(applied.block.clone()));
        out.emit(Event::Applied(Box::new(applied)));

        self.report_switch(height, out);
        if let Some(base) = self.chain.ledger().base() {
            out.emit(Event::Snapshot(Box::new(base)));
        }
        if let Some(register) = register {
            self.pool.use_names(&register);
            self.follow_register(now, height, &register, out);
        }

        self.applied_at = now;
        let extra_work = std::mem::take(&mut self.extra_work);
        self.pool.charge(self.began_at..now, &batches, &extra_work);

        let resent = if may_be_resent {
            self.pool.commit_busy(self.chain.ledger(), &batches)
        } else {
            self.pool.commit(height, &batches);
            Vec::new()
        };
        self.pool.expire(height);
        self.pool.tidy(self.chain.ledger(), now);
        for digest in &batches {
            if self.pool.get(digest).is_none() {
                self.dissemination.forget(digest);
            }
        }

        let block = Committed {
            batches: &batches,
            bytes,
            transactions,
        };
        match expected {
            None => self.check_censorship(now, &block, out),
            // This block was fetched, so it may be old. If it omits a batch, that does not show
            // that the current leader is censoring.
            Some(_) => self.pool.excuse(),
        }

        self.catch_up(now, Input::Applied, out);
        for copy in resent {
            let digest = copy.batch.digest;
            self.on_batch(now, copy.from, copy.batch, out);
            for seat in copy.holders.iter() {
                self.pool.hold(&digest, seat);
            }
        }

        if is_sealed {
            self.seal(now, height, digest, out);
        } else {
            self.pacing.completed(height, self.pool.ready_bytes(), now);
        }
        self.certify_reached(now, out);

        if self.chain.ordered() > ordered_before {
            self.dissemination.progressed(out);
        }
        if !self.is_paused() && self.dissemination.flushes_after_block(&self.pool, out) {
            self.flush(now, out);
        }
    }

    /// Updates the pool's measurements for a decided block, and checks the leader for censorship.
    /// Before we complain that the leader has left out a batch, we send the batch again, because
    /// the leader may lack the batch or its acknowledgements.
    fn check_censorship(&mut self, now: Time, block: &Committed<'_>, out: &mut Out) {
        let patience = self.ordering.timeout();
        let overtaken = self.pool.measure(now, patience, block);

        if self.ordering.has_lost_leader() {
            // The leader cannot receive retransmitted batches, so do not blame it for omitting
            // them.
            return self.pool.excuse();
        }
        if self.ordering.is_leading() || self.seat().is_none() {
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

        if self.omits_control(now) || overtaken.is_complaint {
            let (regency, _) = self.ordering.regency();
            self.command_fsm(now, fsm::Command::Complain(regency), out);
        }
    }

    /// Halts because our block at `height` is wrong. `certified` is the correct header digest, if
    /// it is known.
    pub(super) fn halt_at(
        &mut self,
        now: Time,
        height: Height,
        certified: Option<Digest>,
        out: &mut Out,
    ) {
        let ours = self.chain.ledger().tip().clone();
        let certified = certified.unwrap_or_default();
        let why = Change::Halted {
            height,
            ours: Box::new(ours),
            certified,
        };
        self.halt(now, why, out);
    }

    /// Halts and reports the reason, unless we have already halted.
    pub(super) fn halt(&mut self, now: Time, why: Change, out: &mut Out) {
        if !self.chain.has_halted() {
            out.emit(Event::Changed(why));
        }
        self.stop(now, out);
    }

    /// Stops signing and announces that we can no longer vote on the committee. The caller reports
    /// the reason.
    pub(super) fn stop(&mut self, now: Time, out: &mut Out) {
        if !self.chain.halt() {
            return;
        }

        self.command_fsm(now, fsm::Command::Change(fsm::Role::Failed), out);
        self.count_losses();
        self.announce_vacancy(To::Members, out);
    }
}
