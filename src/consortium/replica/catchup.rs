//! Connects the catch-up machine to the replica.
//!
//! This module passes events and the replica's progress to the catch-up state machine, and executes
//! its outputs in order. The module itself decides only which ranges of fetched blocks to accept
//! and how far ahead to fetch batches.

use std::collections::BTreeSet;

use consortium_bootstrap::{self as bootstrap, Ask};
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, Verified};
use consortium_fsm as fsm;
use consortium_machine::{Outbox, Time, To};

use super::{Consortium, Out};
use crate::blocks::chain::named;
use crate::catchup::machine::{Input, Output, Surroundings};
use crate::contract::{Event, Timer, Wanted};
use crate::message::{Extent, Message};

/// While more blocks than this wait to be applied, no further blocks are requested or accepted.
const PENDING_MAX: usize = 1024;
/// How many pending blocks have their batches fetched in advance.
const PREFETCH_BLOCKS: usize = 32;
/// Fetching in advance stops once the batches of the pending blocks exceed this size.
const PREFETCH_BYTES: usize = 8 << 20;

impl Consortium {
    /// Passes one input to the catch-up machine and executes its outputs.
    pub(super) fn catch_up(&mut self, now: Time, input: Input, out: &mut Out) {
        let wanted = self.catchup.handle(input, &self.surroundings());
        self.on_catchup_outputs(now, wanted, out);
    }

    /// Asks `peer` for new blocks now, instead of waiting for the next poll.
    pub fn request_blocks(&self, peer: MemberId, out: &mut Outbox<Self>) {
        if !self.is_paused() {
            out.send(To::One(peer), Message::Request(self.chain.reach().next()));
        }
    }

    fn surroundings(&self) -> Surroundings {
        let chain = &self.chain;
        let ordering = &self.ordering;
        let applied = chain.height();
        let window = u64::from(self.options.genesis.parameters.window);
        let deciding = if ordering.normal_state().votes() {
            ordering.decided().plus(window)
        } else {
            ordering.decided()
        };

        Surroundings {
            applied,
            reach: chain.reach(),
            newest: self.seals.ahead().unwrap_or(applied),
            deciding,
            leader: self.leader(),
            follows: chain.follows(),
            executes: chain.is_under_way(applied.next()),
            has_room: chain.pending().len() <= PENDING_MAX,
            has_halted: chain.has_halted(),
        }
    }

    fn on_catchup_outputs(&mut self, now: Time, wanted: Vec<Output>, out: &mut Out) {
        if self.is_paused() {
            return;
        }

        for output in wanted {
            match output {
                Output::AskBlocks(peer, from) => out.send(To::One(peer), Message::Request(from)),
                Output::AskBatches(peer, batches) => {
                    self.pool.note_fetch(peer, &batches);
                    out.send(To::One(peer), Message::Fetch(batches));
                }
                Output::Arm(after) => out.arm(Timer::Fetch, after),
                Output::Complete((height, payload)) => {
                    self.command_fsm(now, fsm::Command::Checked(height, payload, true), out);
                }
                Output::TooFar => out.emit(Event::TooFar),
                Output::Shorter => out.emit(Event::Shorter),
            }
        }
    }

    /// Returns whether we are lagging, which means that the newest known certificate is unusually
    /// far above our last applied block. If so, other members may have executed the transactions in
    /// our pool long ago.
    pub(super) fn is_lagging(&self) -> bool {
        let parameters = &self.options.genesis.parameters;
        let most = u64::from(parameters.ahead_max) + u64::from(parameters.window);
        let near = self.chain.height().plus(most);
        self.seals.ahead().is_some_and(|newest| newest > near)
    }

    /// Queues the decided blocks that are not applied yet, and starts the catch-up machine.
    pub(super) fn resume(&mut self, now: Time, out: &mut Out) {
        for (height, payload) in self.ordering.decisions() {
            self.chain.queue_decided(height, &payload);
        }

        self.catch_up(now, Input::Start, out);
        self.apply(now, out);
    }

    /// Handles a new connection. Earlier messages may have been lost, so we send the member our
    /// certificate and batches again before we request anything from it.
    pub(super) fn on_connected(&mut self, now: Time, member: MemberId, out: &mut Out) {
        let input = Input::Connected(member);
        let wanted = self.catchup.handle(input, &self.surroundings());

        self.handover.elsewhere().forget(&member);
        self.vacancies.on_connected(&member);
        self.count_losses();
        self.announce_vacancy(To::One(member), out);

        if let Some(certificate) = self.certificate().cloned() {
            out.send(To::One(member), Message::Certificate(certificate));
        }

        if let Some(seat) = self.view.seat_of(&member) {
            self.command_fsm(now, fsm::Command::Connected(seat, true), out);
            self.send_batches(To::One(member), out);
            self.pool.acknowledge_all(member, out);
        } else if let Some(view) = self.peers_ahead.later(&member, self.view.id()) {
            // This view's whole committee may have left, and on an idle ledger the later members
            // send nothing that would remind us of them.
            self.on_elsewhere(now, member, view, out);
        }

        self.on_catchup_outputs(now, wanted, out);
    }

    /// Handles a lost connection. The consensus state machines are informed first, and then pending
    /// requests go to another peer.
    pub(super) fn on_disconnected(&mut self, now: Time, member: &MemberId, out: &mut Out) {
        let input = Input::Disconnected(*member);
        let wanted = self.catchup.handle(input, &self.surroundings());

        self.vacancies.on_disconnected(member);
        self.count_losses();

        if let Some(seat) = self.view.seat_of(member) {
            self.command_fsm(now, fsm::Command::Connected(seat, false), out);
        }
        if self.leader() == Some(*member) {
            self.dissemination.send_to_all(&self.pool, out);
        }

        self.on_catchup_outputs(now, wanted, out);
    }

    /// Fetches the `missing` batches of a proposal. If consensus has evicted other proposals at the
    /// same height, we stop waiting for their batches. An evicted proposal that arrives again is
    /// validated from the start.
    pub(super) fn await_batches(
        &mut self,
        now: Time,
        height: Height,
        digest: Digest,
        missing: Vec<Digest>,
        out: &mut Out,
    ) {
        let waiting = self.catchup.waiting().map(|(proposal, _)| *proposal);
        let replaced = waiting
            .filter(|(at, payload)| *at == height && !self.ordering.has_payload(height, payload));

        let input = Input::Proposal {
            proposal: (height, digest),
            missing,
            replaced: replaced.collect(),
        };
        self.catch_up(now, input, out);
    }

    /// Tells the catch-up state machine that a batch has arrived. It may be the last batch that a
    /// proposal was waiting for.
    pub(super) fn on_arrived(&mut self, now: Time, digest: &Digest, out: &mut Out) {
        let bytes = self.pool.get(digest).map_or(0, |batch| batch.bytes.len());
        let digest = *digest;
        self.catch_up(now, Input::Batch { digest, bytes }, out);
    }

    /// Requests the missing batches of the next blocks to be applied. The pool will accept these
    /// batches even if their sender is over its quota. Returns whether the next block has all its
    /// batches.
    pub(super) fn prefetch(&mut self, now: Time, out: &mut Out) -> bool {
        self.take_pushed_batches(now, PREFETCH_BLOCKS, out);

        let next = self.chain.height().next();
        let mut is_ready = true;
        let mut bytes = 0;
        let mut lacking = BTreeSet::new();

        for (height, block) in self.chain.pending().iter().take(PREFETCH_BLOCKS) {
            if bytes > PREFETCH_BYTES {
                break;
            }

            let named_here = named(block.body());
            let here = named_here.iter().filter_map(|digest| self.pool.get(digest));
            bytes += here.map(|batch| batch.bytes.len()).sum::<usize>();

            let missing = self.pool.missing(&named_here);
            if !missing.is_empty() {
                self.pool.mark_proposed(*height, &named_here);
                is_ready &= *height != next;
                lacking.extend(missing);
            }
        }

        self.catch_up(now, Input::Lacking(lacking), out);
        is_ready
    }

    /// Returns the first height whose block or batches are missing. It looks at most
    /// [`PREFETCH_BLOCKS`] ahead.
    fn first_lacking(&self) -> Height {
        let is_here = |height: &Height| {
            let block = self.chain.pending().get(height);
            block.is_some_and(|block| self.pool.missing(&named(block.body())).is_empty())
        };

        let next = self.chain.height().next();
        let ahead = (0..PREFETCH_BLOCKS as u64).map(|blocks| next.plus(blocks));
        let here = ahead.take_while(is_here).count();
        next.plus(here as u64)
    }

    /// Handles a peer's report that it has pruned all blocks below the height `first`.
    pub(super) fn on_pruned(&mut self, now: Time, from: MemberId, first: Height, out: &mut Out) {
        if let Some(gate) = &mut self.gate {
            gate.on_pruned(from, first);
        }

        let lacking = self.first_lacking();
        let input = Input::Pruned {
            from,
            first,
            lacking,
        };
        self.catch_up(now, input, out);
    }

    /// Queues a range of fetched blocks to be applied, if it continues our chain without a gap.
    pub(super) fn on_extent(&mut self, now: Time, extent: Verified<Extent>, out: &mut Out) {
        let Extent {
            blocks,
            certificate,
        } = extent.into_inner();

        let tip = self.chain.height();
        let reach = self.chain.reach();
        let starts = blocks.first().map(|block| block.header.height);
        let is_next = starts.is_some_and(|height| height <= reach.next());
        let brings_news = certificate.ballot.height > tip;
        let is_full = self.chain.pending().len() > PENDING_MAX;
        if !is_next || !brings_news || is_full || self.is_paused() {
            return;
        }

        let are_first = self.chain.pending().is_empty();
        self.chain.queue_fetched(blocks);
        self.catch_up(now, Input::Blocks { are_first }, out);

        self.on_certificate(now, vouch(certificate), out);
        self.apply(now, out);
        self.catch_up(now, Input::More, out);
    }

    /// Handles a message from a member that is in a different view (membership epoch) than we are.
    pub(super) fn on_elsewhere(&mut self, now: Time, from: MemberId, view: ViewId, out: &mut Out) {
        let ours = self.view.id();
        if view > ours {
            self.peers_ahead.record(from, view);
            if self.is_paused() {
                return; // We could not execute that member's blocks.
            }
            self.catch_up(now, Input::Ahead(from), out);
        }

        let elsewhere = self.handover.elsewhere();
        elsewhere.respond(now, from, view, ours, &self.chain, out);
    }

    /// Handles a bootstrap request. Responses are ignored, because a running replica does not
    /// bootstrap.
    pub(super) fn on_newcomer(
        &mut self,
        now: Time,
        from: MemberId,
        message: bootstrap::Message,
        out: &mut Out,
    ) {
        match message {
            bootstrap::Message::Ask(Ask::Anchor(view, nonce)) if view == self.view.id() => {
                if self.chain.has_halted() || self.is_paused() {
                    return;
                }

                let genesis = &self.options.genesis;
                let vote = self
                    .anchors
                    .vote(now, from, nonce, &self.view, &self.ordering, genesis);
                if let Some(standing) = vote {
                    out.emit(Event::Anchored(from, Box::new(standing)));
                }
            }
            // The requester is in a later view than we are, so we cannot help it.
            bootstrap::Message::Ask(Ask::Anchor(view, _)) if view > self.view.id() => {}
            bootstrap::Message::Ask(ask) => out.emit(Event::Serve(from, Wanted::Bootstrap(ask))),
            bootstrap::Message::Answer(_) => {}
        }
    }
}
