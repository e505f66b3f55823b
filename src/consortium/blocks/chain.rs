//! Owns the ledger, and applies decided and fetched blocks to it in height order.
//!
//! A block is applied in two steps. [`Chain::begin_next`] passes its operations to the application.
//! When the results return, [`Chain::finish`] computes the header and compares it with the
//! certified one, if there is one. Only one block executes at a time.

use std::collections::BTreeMap;

use consortium_blocks::{BatchRef, Body, Bounds, CheckedBatch, Group, Proposal};
use consortium_committee::{Height, View};
use consortium_crypto::{Digest, PublicKey};
use consortium_fsm as fsm;

use crate::contract::{Applied, Event, Execution};
use crate::forks::BlockId;
use crate::ledger::{Decided, Ledger};
use crate::message::Block;
use crate::pool::Pool;
use crate::replica::Out;

/// A block that waits to be applied.
#[derive(Clone, Debug)]
pub(crate) enum PendingBlock {
    /// This member saw the proposal being decided.
    Decided(Box<Proposal>),
    /// The block was fetched with a certificate, and executing it must reproduce its header.
    Certified(Box<Block>),
}

impl PendingBlock {
    pub(crate) fn body(&self) -> &Body {
        match self {
            PendingBlock::Decided(proposal) => &proposal.body,
            PendingBlock::Certified(block) => &block.body,
        }
    }
}

/// The block that the application is executing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Executing {
    /// Whether the committee will sign the block's header.
    pub(crate) is_sealed: bool,
    /// If the block was fetched from a peer, the header digest that our execution must reproduce.
    pub(crate) expected: Option<Digest>,
    /// Whether the block has transactions, so that it will count as progress.
    pub(crate) has_transactions: bool,
}

/// An applied block's header digest, and whether the committee signs it.
#[derive(Debug)]
struct Recent {
    digest: Digest,
    is_sealed: bool,
}

/// The ledger, and the blocks around its tip.
#[derive(Debug)]
pub(crate) struct Chain {
    ledger: Ledger,
    /// The decided or fetched blocks above the tip. Their number is bounded by the consensus window
    /// and by the limits on fetching blocks.
    pending: BTreeMap<Height, PendingBlock>,
    under_way: Option<Executing>,
    /// The applied blocks from the newest certified height onwards.
    recent: BTreeMap<Height, Recent>,
    /// Whether our state contradicts a certificate. If so, we sign nothing more, even in later
    /// views.
    has_halted: bool,
    /// The number of transactions and control blocks applied since the start.
    ordered: u64,
}

impl Chain {
    pub(crate) fn new(ledger: Ledger, recent: Vec<(Height, Digest, bool)>) -> Self {
        let recent = recent
            .into_iter()
            .map(|(height, digest, is_sealed)| (height, Recent { digest, is_sealed }))
            .collect();

        Self {
            ledger,
            pending: BTreeMap::new(),
            under_way: None,
            recent,
            has_halted: false,
            ordered: 0,
        }
    }

    /// Returns the height up to which all blocks are applied or pending.
    pub(crate) fn reach(&self) -> Height {
        let mut reach = self.ledger.height();
        for (height, _) in self.pending.range(reach.next()..) {
            if *height != reach.next() {
                break;
            }
            reach = *height;
        }
        reach
    }

    /// Returns whether the block at `height` is executing.
    pub(crate) fn is_under_way(&self, height: Height) -> bool {
        self.under_way.is_some() && height == self.ledger.height().next()
    }

    /// Returns whether the next block was fetched, which indicates that we are catching up.
    pub(crate) fn follows(&self) -> bool {
        let next = self.pending.get(&self.ledger.height().next());
        matches!(next, Some(PendingBlock::Certified(_)))
    }

    /// Returns whether any block is executing or waiting to be applied.
    pub(crate) fn has_pending(&self) -> bool {
        self.under_way.is_some() || !self.pending.is_empty()
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the last applied height.
    pub(crate) fn height(&self) -> Height {
        self.ledger.height()
    }

    pub(crate) fn pending(&self) -> &BTreeMap<Height, PendingBlock> {
        &self.pending
    }

    pub(crate) fn ordered(&self) -> u64 {
        self.ordered
    }

    pub(crate) fn has_halted(&self) -> bool {
        self.has_halted
    }

    /// Stops applying blocks for good. Returns false if the chain has already halted.
    pub(crate) fn halt(&mut self) -> bool {
        !std::mem::replace(&mut self.has_halted, true)
    }

    /// Returns our header digest at `height`, if that block is applied and not yet superseded by a
    /// later certified one.
    pub(crate) fn digest_at(&self, height: Height) -> Option<Digest> {
        self.recent.get(&height).map(|block| block.digest)
    }

    /// Returns the applied blocks above the height `certified` whose headers the committee signs.
    pub(crate) fn sealed_above(&self, certified: Height) -> Vec<BlockId> {
        let above = self.recent.range(certified.next()..);
        let sealed = above.filter(|(_, block)| block.is_sealed);
        sealed.map(|(at, block)| (*at, block.digest)).collect()
    }

    /// Forgets the header digests below the newly certified `height`.
    pub(crate) fn on_certified(&mut self, height: Height) {
        self.recent = self.recent.split_off(&height);
    }

    /// Returns whether the leader must propose another block even though no transactions are
    /// waiting. There are two such cases:
    ///
    /// - The last block will get no certificate of its own, so it needs a later block's certificate
    ///   to cover it. This happens if the leader expected to propose more transactions soon, but
    ///   those transactions have since left the pool.
    /// - The last block is a checkpoint. Members can use a checkpoint for pruning or joining only
    ///   after a later header refers to it.
    pub(crate) fn needs_successor(&self, decided: Height, certified: Height) -> bool {
        let tip = self.height();
        let is_last = tip == decided && !self.has_pending();

        let sealed = self.recent.get(&tip).map(|block| block.is_sealed);
        let lacks_seal = tip > certified && sealed == Some(false);
        let is_unnamed = tip > Height(0) && tip == self.ledger.parts().checkpoint.height;

        is_last && (lacks_seal || is_unnamed)
    }

    /// Queues a decided proposal to be applied.
    pub(crate) fn queue_decided(&mut self, height: Height, payload: &fsm::Payload) {
        if height <= self.height() {
            return;
        }

        // This cannot fail, because the payload was decoded on arrival or encoded by us.
        let Ok(proposal) = Proposal::from_bytes(&payload.bytes) else {
            return;
        };

        // Ignore a proposal from a view that has already ended, because decisions above a view's
        // last block are void.
        if proposal.view != self.ledger.views().present {
            return;
        }

        let decided = PendingBlock::Decided(Box::new(proposal));
        self.pending.entry(height).or_insert(decided);
    }

    /// Queues a proposal that a leaderless committee has agreed on.
    pub(crate) fn queue_agreed(&mut self, proposal: Proposal) {
        let height = proposal.height;
        let decided = PendingBlock::Decided(Box::new(proposal));
        self.pending.insert(height, decided);
    }

    /// Queues the fetched `blocks` that are neither applied nor executing.
    ///
    /// A fetched block may replace a proposal that we saw being decided at the same height. The
    /// block has the same body, and also a certified header against which we can check our
    /// execution.
    pub(crate) fn queue_fetched(&mut self, blocks: Vec<Block>) {
        for block in blocks {
            let height = block.header.height;
            if height > self.height() && !self.is_under_way(height) {
                let fetched = PendingBlock::Certified(Box::new(block));
                self.pending.insert(height, fetched);
            }
        }
    }

    /// Discards the pending blocks above `last`, the block that ends the view.
    pub(crate) fn discard_above(&mut self, last: Height) {
        drop(self.pending.split_off(&last.next()));
    }

    /// Discards the pending blocks that have been applied, and returns whether another may begin.
    pub(crate) fn prepare_next(&mut self) -> bool {
        self.pending = self.pending.split_off(&self.ledger.height().next());
        self.under_way.is_none() && !self.has_halted && !self.ledger.is_paused()
    }

    /// Asks the application to execute the next block, if there is one. All of that block's batches
    /// must be in the pool.
    pub(crate) fn begin_next(&mut self, pool: &Pool, view: &View, out: &mut Out) {
        let Some(next) = self.pending.get(&self.height().next()).cloned() else {
            return;
        };

        let bounds = self.ledger.parameters().bounds();
        let groups = groups(next.body(), pool, view.chain(), &bounds);
        let names = names(&groups);

        let (decided, expected) = match next {
            PendingBlock::Decided(proposal) => {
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
            PendingBlock::Certified(block) => {
                let digest = block.header.digest();
                (Decided::replay(*block, groups), Some(digest))
            }
        };

        let execute = self.ledger.begin(decided);
        self.under_way = Some(Executing {
            is_sealed: execute.is_sealed,
            expected,
            has_transactions: !names.is_empty(),
        });

        out.emit(Event::Ordered(execute.height, names));
        out.emit(Event::Execute(execute));
    }

    pub(crate) fn executing(&self) -> Option<Executing> {
        self.under_way
    }

    /// Completes the executing block with the application's results. Fails if the results do not
    /// match the block, or if our header differs from the certified one. In the second case, the
    /// error contains the certified digest.
    pub(crate) fn finish(&mut self, execution: Execution) -> Result<Applied, Option<Digest>> {
        let applied = self.ledger.finish(execution).map_err(|_| None)?;
        let executing = self.under_way.take();
        let Executing {
            is_sealed,
            expected,
            ..
        } = executing.ok_or(None)?;

        let height = applied.block.header.height;
        let digest = applied.digest;
        if expected.is_some_and(|certified| certified != digest) {
            return Err(expected);
        }

        self.recent.insert(height, Recent { digest, is_sealed });

        // Count a control block, such as a reconfiguration, as one transaction. It contains no
        // transactions, so without this, ordering it would not count as progress by the leader.
        self.ordered += applied.answers.len() as u64 + u64::from(applied.block.body.is_control());

        Ok(applied)
    }
}

/// Returns the transaction groups in `body`. Every batch that it names must be in the pool.
fn groups(body: &Body, pool: &Pool, chain: &Digest, bounds: &Bounds) -> Vec<Group> {
    let mut groups = Vec::new();
    for batch in body.batches() {
        let digest = pool.digest_of(batch);
        let stored = pool.get(&digest).or(pool.inline_batch(&digest));
        match (stored, batch) {
            (Some(batch), _) => groups.extend(batch.groups.iter().cloned()),
            (None, BatchRef::Named(_)) => {
                unreachable!("a block's batches must be in the pool before it executes")
            }
            (None, BatchRef::Inline(bytes)) => {
                // This cannot fail, because correct committee members decoded the batch before
                // they voted.
                let batch = CheckedBatch::decode(bytes.clone(), chain, bounds);
                groups.extend(batch.into_iter().flat_map(|(batch, _)| batch.groups));
            }
        }
    }
    groups
}

/// Returns the batches that `body` refers to by digest, as opposed to inline.
pub(crate) fn named(body: &Body) -> Vec<Digest> {
    body.batches()
        .filter_map(|batch| match batch {
            BatchRef::Named(digest) => Some(*digest),
            BatchRef::Inline(_) => None,
        })
        .collect()
}

/// Returns the client and sequence number of each transaction in `groups`, in order.
fn names(groups: &[Group]) -> Vec<(PublicKey, u64)> {
    let count = groups.iter().map(|group| group.transactions.len()).sum();
    let mut names = Vec::with_capacity(count);

    for group in groups {
        let sequences = group
            .transactions
            .iter()
            .map(|transaction| transaction.sequence);
        names.extend(sequences.map(|sequence| (group.client, sequence)));
    }
    names
}
