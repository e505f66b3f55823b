//! Connects the catch-up machine to the replica.
//!
//! The adapter reports events to the machine together with the replica's position, and executes the
//! machine's outputs in order. It decides only which ranges of fetched blocks to accept and how far
//! ahead to fetch batches.

use std::collections::BTreeSet;

use consortium_committee::{Height, MemberId, View};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, Verified};
use consortium_fsm as fsm;
use consortium_machine::{Time, To};

use super::machine::{CatchUp, Input, Output, Surroundings};
use crate::blocks::apply::{Source, named};
use crate::contract::{Event, Timer};
use crate::message::{Extent, Message};
use crate::replica::{Consortium, Out};

/// While more blocks than this wait to be applied, no further blocks are requested or accepted.
const PENDING_MAX: usize = 1024;
/// How many pending blocks have their batches fetched in advance.
const PREFETCH_BLOCKS: usize = 32;
/// Fetching in advance stops once the batches of the pending blocks exceed this size.
const PREFETCH_BYTES: usize = 8 << 20;

impl CatchUp {
    /// Starts catching up in `view`. A committee member that lacks its consensus key polls for
    /// blocks like an observer. It takes no part in consensus, so it would otherwise learn of new
    /// blocks only if another member happened to tell it.
    pub(crate) fn in_view(me: MemberId, view: &View, has_key: bool) -> Self {
        let seats: Vec<MemberId> = view.seats().iter().map(|seat| seat.member).collect();
        let mut catch_up = Self::new(me, &seats);
        catch_up.is_observer |= !has_key;
        catch_up
    }
}

impl Consortium {
    /// Passes one input to the catch-up machine and executes its outputs.
    pub(crate) fn catch_up(&mut self, now: Time, input: Input, out: &mut Out) {
        let wanted = self.catchup.handle(input, &self.surroundings());
        self.carry_out(now, wanted, out);
    }

    fn surroundings(&self) -> Surroundings {
        let (chain, ordering) = (&self.chain, &self.ordering);
        let applied = chain.ledger.height();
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
            leader: self.view.member(ordering.regency().1),
            follows: chain.follows(),
            executes: chain.is_under_way(applied.next()),
            has_room: chain.pending.len() <= PENDING_MAX,
            has_halted: chain.has_halted,
        }
    }

    fn carry_out(&mut self, now: Time, wanted: Vec<Output>, out: &mut Out) {
        for output in wanted {
            match output {
                Output::AskBlocks(peer, from) => out.send(To::One(peer), Message::Request(from)),
                Output::AskBatches(peer, batches) => {
                    out.send(To::One(peer), Message::Fetch(batches));
                }
                Output::Arm(after) => out.arm(Timer::Fetch, after),
                Output::Complete((height, payload)) => {
                    self.tell(now, fsm::Command::Checked(height, payload, true), out);
                }
                Output::TooFar => out.emit(Event::TooFar),
                Output::Shorter => out.emit(Event::Shorter),
            }
        }
    }

    /// Returns whether we are lagging, which means that the newest known certificate is unusually
    /// far above our last applied block. If so, other members may have executed the transactions in
    /// our pool long ago.
    pub(crate) fn is_lagging(&self) -> bool {
        let parameters = &self.options.genesis.parameters;
        let most = u64::from(parameters.ahead_max) + u64::from(parameters.window);
        let near = self.chain.ledger.height().plus(most);
        self.seals.ahead().is_some_and(|newest| newest > near)
    }

    /// Queues the decided blocks that are not applied yet, and starts the catch-up machine.
    pub(crate) fn resume(&mut self, now: Time, out: &mut Out) {
        let decided: Vec<_> = self.ordering.decisions().collect();
        decided
            .iter()
            .for_each(|(height, payload)| self.on_decided(*height, payload));
        self.catch_up(now, Input::Start, out);
        self.apply(now, out);
    }

    /// Handles a new connection. Earlier messages may have been lost, so we send the member our
    /// certificate and batches again before we request anything from it.
    pub(crate) fn on_connected(&mut self, now: Time, member: MemberId, out: &mut Out) {
        let input = Input::Connected(member);
        let wanted = self.catchup.handle(input, &self.surroundings());
        self.handover.elsewhere.forget(&member);
        self.forget_vacancy(&member);
        self.count_losses();
        self.tell_vacancy(To::One(member), out);
        if let Some(certificate) = self.certificate().cloned() {
            out.send(To::One(member), Message::Certificate(certificate));
        }
        if let Some(seat) = self.view.seat_of(&member) {
            self.tell(now, fsm::Command::Connected(seat, true), out);
            self.give_batches(To::One(member), out);
            self.tell_all_held(member, out);
        }
        self.carry_out(now, wanted, out);
    }

    /// Handles a lost connection. The consensus state machines are informed first, and then pending
    /// requests go to another peer.
    pub(crate) fn on_disconnected(&mut self, now: Time, member: &MemberId, out: &mut Out) {
        let input = Input::Disconnected(*member);
        let wanted = self.catchup.handle(input, &self.surroundings());
        self.doubt_vacancy(member);
        self.count_losses();
        if let Some(seat) = self.view.seat_of(member) {
            self.tell(now, fsm::Command::Connected(seat, false), out);
        }
        self.carry_out(now, wanted, out);
    }

    /// Fetches the `missing` batches of a proposal. If consensus has evicted other proposals at the
    /// same height, we stop waiting for their batches. An evicted proposal that arrives again is
    /// validated from the start.
    pub(crate) fn await_batches(
        &mut self,
        now: Time,
        (height, digest): (Height, Digest),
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
    pub(crate) fn on_arrived(&mut self, now: Time, digest: &Digest, out: &mut Out) {
        let bytes = self.pool.get(digest).map_or(0, |batch| batch.bytes.len());
        let digest = *digest;
        self.catch_up(now, Input::Batch { digest, bytes }, out);
    }

    /// Requests the missing batches of the next blocks to be applied. The pool will accept these
    /// batches even if their sender is over its quota. Returns whether the next block has all its
    /// batches.
    pub(crate) fn prefetch(&mut self, now: Time, out: &mut Out) -> bool {
        self.take_pushed_batches(now, PREFETCH_BLOCKS, out);
        let next = self.chain.ledger.height().next();
        let (mut is_ready, mut bytes, mut lacking) = (true, 0, BTreeSet::new());
        for (height, source) in self.chain.pending.iter().take(PREFETCH_BLOCKS) {
            if bytes > PREFETCH_BYTES {
                break;
            }
            let named_here = named(source.body());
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
            let source = self.chain.pending.get(height);
            source.is_some_and(|source| self.pool.missing(&named(source.body())).is_empty())
        };
        let next = self.chain.ledger.height().next();
        let ahead = (0..PREFETCH_BLOCKS as u64).map(|blocks| next.plus(blocks));
        let here = ahead.take_while(is_here).count();
        next.plus(here as u64)
    }

    /// Handles a peer's report that it has pruned all blocks below `first`.
    pub(crate) fn on_pruned(&mut self, now: Time, from: MemberId, first: Height, out: &mut Out) {
        let lacking = self.first_lacking();
        let input = Input::Pruned {
            from,
            first,
            lacking,
        };
        self.catch_up(now, input, out);
    }

    /// Queues a range of fetched blocks to be applied, if it continues our chain without a gap.
    pub(crate) fn on_extent(&mut self, now: Time, extent: Verified<Extent>, out: &mut Out) {
        let Extent {
            blocks,
            certificate,
        } = extent.into_inner();
        let (tip, reach) = (self.chain.ledger.height(), self.chain.reach());
        let starts = blocks.first().map(|block| block.header.height);
        let is_next = starts.is_some_and(|height| height <= reach.next());
        let brings_news = certificate.ballot.height > tip;
        if !is_next || !brings_news || self.chain.pending.len() > PENDING_MAX {
            return;
        }
        let are_first = self.chain.pending.is_empty();
        for block in blocks {
            let height = block.header.height;
            if height > tip && !self.chain.is_under_way(height) {
                // This may replace a proposal that we saw being decided at the same height. The
                // fetched block has the same body, and it also has a certified header against which
                // we can check our execution.
                let source = Source::Certified(Box::new(block));
                self.chain.pending.insert(height, source);
            }
        }
        self.catch_up(now, Input::Blocks { are_first }, out);
        self.on_certificate(now, vouch(certificate), out);
        self.apply(now, out);
        self.catch_up(now, Input::More, out);
    }
}
