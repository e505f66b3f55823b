//! What a member that lacks something asks for, and of whom.
//!
//! In: [`Input`], and [`Surroundings`] as they are then. Out: [`Output`], to carry out in order.
//! Holds: one stretch of blocks is asked for at a time; connected peers take turns of [`PATIENCE`]
//! each, so one that is silent or gives in drops delays us by its turns and a dead one not at all.
//! Elsewhere: whose turn it is (`peers`), which batches are missing (`missing_batches`), what the
//! inputs follow from and where the outputs go (`adapter`).

use std::collections::BTreeSet;

use super::checkpoint_hints::CheckpointHints;
use super::missing_batches::{MissingBatches, Proposed};
use super::peers::Peers;
use super::pruned_peers::PrunedPeers;
use crate::committee::{Height, MemberId, Sizes};
use crate::crypto::Digest;
use crate::machine::Span;

/// How long one peer is asked before the next is; whoever gave nothing by then has had its turn.
pub(super) const PATIENCE: Span = Span::from_ms(200);
/// How often a member without a seat asks for what follows.
pub(super) const POLL: Span = Span::from_ms(2_000);

/// What the machine is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// We take our place in the view, or begin anew.
    Start,
    /// A link to this member stands: what was said before may be lost.
    Connected(MemberId),
    /// The links to this member fell.
    Disconnected(MemberId),
    /// This member stands in a later view.
    Ahead(MemberId),
    /// The time that was asked for is over.
    Timer,
    /// The newest certificate that we know of is above what is applied.
    Certificate,
    /// The overlay brought new certified blocks: their batches and the next ones come that way too.
    Pushed,
    /// Certified blocks came that bring news.
    Blocks {
        /// Whether there were none here to go on with.
        are_first: bool,
    },
    /// They are being applied: what follows on them may come meanwhile.
    More,
    /// The next block was applied.
    Applied,
    /// A proposal names batches that are not here.
    Proposal {
        proposal: Proposed,
        missing: Vec<Digest>,
        /// Proposals of the same height that ordering keeps no more.
        replaced: Vec<Proposed>,
    },
    /// What is decided and not applied lacks these batches.
    Lacking(BTreeSet<Digest>),
    /// A batch arrived.
    Batch { digest: Digest, bytes: usize },
    /// A member has pruned all blocks below `first`.
    Pruned {
        from: MemberId,
        first: Height,
        /// The first block that is not known to be wholly here.
        lacking: Height,
    },
    /// A member gives blocks, and knows a checkpoint at this height that is a much shorter way.
    Shorter(MemberId, Height),
}

/// What the machine wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Ask this member for certified blocks from a height on.
    AskBlocks(MemberId, Height),
    /// Ask this member for these batches.
    AskBatches(MemberId, Vec<Digest>),
    /// Say [`Input::Timer`] after so long; what was armed before is void.
    Arm(Span),
    /// Every batch that this proposal names is here.
    Complete(Proposed),
    /// Nobody who is asked has what we lack any more.
    TooFar,
    /// More members than may be faulty know a shorter way than block by block.
    Shorter,
}

/// Where the replica stands when the machine is told something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Surroundings {
    /// The last applied height.
    pub(crate) applied: Height,
    /// The height up to which bodies are here without a gap.
    pub(crate) reach: Height,
    /// The height of the newest certificate that we know of, or what is applied.
    pub(crate) newest: Height,
    /// Heights up to this one are decided here, or about to be.
    pub(crate) deciding: Height,
    /// Who leads: its proposals name what others may not have.
    pub(crate) leader: Option<MemberId>,
    /// Whether the next block came from others, certified, as it does for those who lag.
    pub(crate) follows: bool,
    /// Whether the next block executes.
    pub(crate) executes: bool,
    /// Whether more blocks can be kept.
    pub(crate) has_room: bool,
    /// Whether our state contradicts a certificate: blocks of others are of no use here.
    pub(crate) has_halted: bool,
}

impl Surroundings {
    /// Blocks between what is applied and the newest certificate.
    pub(super) fn distance(&self) -> u64 {
        self.newest.0.saturating_sub(self.applied.0)
    }
}

/// What is missing, and whom to ask next; of one view.
#[derive(Debug)]
pub(crate) struct CatchUp {
    pub(super) peers: Peers,
    pub(super) batches: MissingBatches,
    /// Who has pruned what we lack. Bounded by `peers`.
    pub(super) pruned_peers: PrunedPeers,
    /// Bounded by the seats of the view.
    pub(super) checkpoint_hints: CheckpointHints,
    /// f of the view.
    pub(super) faulty: usize,
    /// Whether we have no seat or no key for it, in which case we poll for new blocks.
    pub(super) is_observer: bool,
    /// Whether blocks were pushed to us since the last poll was due.
    pub(super) is_fed: bool,
    /// Whether batches were asked for since none were lacking.
    pub(super) is_pulling: bool,
    /// Whether a peer was asked for blocks that did not come yet.
    pub(super) awaits_blocks: bool,
    /// Whether a peer has its turn, which the timer ends.
    pub(super) is_turn: bool,
    /// Whether batches were asked for in the middle of it: the next turn leaves them time.
    pub(super) is_fresh: bool,
    /// Turns in which no batch came that decided blocks lack, since one did.
    pub(super) barren: usize,
}

impl CatchUp {
    /// Nothing is missing yet in the view of `seats`.
    pub(crate) fn new(me: MemberId, seats: &[MemberId]) -> Self {
        Self {
            peers: Peers::new(me, seats),
            batches: MissingBatches::default(),
            pruned_peers: PrunedPeers::default(),
            checkpoint_hints: CheckpointHints::default(),
            faulty: Sizes::of(seats.len()).f,
            is_observer: !seats.contains(&me),
            is_fed: false,
            is_pulling: false,
            awaits_blocks: false,
            is_turn: false,
            is_fresh: false,
            barren: 0,
        }
    }

    /// Takes one input, with the replica where `here` says.
    pub(crate) fn handle(&mut self, input: Input, here: &Surroundings) -> Vec<Output> {
        let mut out = Vec::new();
        match input {
            Input::Start => {
                if self.is_observer {
                    self.poll(here, &mut out);
                }
            }
            Input::Connected(member) => {
                self.peers.connect(member);
                if here.distance() > 0 {
                    self.ask_blocks_again(here, &mut out);
                }
            }
            Input::Disconnected(member) => {
                self.peers.disconnect(&member);
                if self.is_turn {
                    self.next_turn(here, &mut out); // What it was asked for is asked of another.
                }
            }
            Input::Ahead(member) => self.peers.add_ahead(member),
            Input::Timer => {
                self.pruned_peers.end_turn(self.faulty, here.distance());
                self.next_turn(here, &mut out);
            }
            // What lies further than we decide ourselves, or comes without a seat, is fetched.
            Input::Certificate if here.newest > here.deciding && !self.awaits_blocks => {
                self.ask_blocks(here, &mut out);
            }
            Input::Certificate => self.begin_turn(&mut out),
            Input::Pushed => self.is_fed = true,
            Input::Blocks { are_first } => {
                self.awaits_blocks = false;
                if are_first {
                    self.progress(); // Blocks whose batches nobody has are none; they come once.
                }
            }
            Input::More => {
                if !self.awaits_blocks {
                    self.ask_blocks(here, &mut out);
                }
            }
            Input::Applied => self.on_applied(here.applied),
            Input::Proposal {
                proposal,
                missing,
                replaced,
            } => {
                self.batches.wait(proposal, &missing, &replaced);
                self.ask_batches(here, &mut out);
            }
            Input::Lacking(batches) => {
                self.batches.lack(batches);
                self.on_lacking(here, &mut out);
            }
            Input::Batch { digest, bytes } => {
                if self.batches.arrive(&digest, bytes) {
                    self.progress();
                }
                let complete = self.batches.complete(&digest);
                out.extend(complete.into_iter().map(Output::Complete));
            }
            // Else it says so late: the blocks came from another.
            Input::Pruned {
                from,
                first,
                lacking,
            } if first > lacking => self.on_pruned(from, first, here, &mut out),
            Input::Pruned { .. } => {}
            Input::Shorter(from, height) if height > here.applied => {
                self.on_shorter(from, height, &mut out);
            }
            Input::Shorter(..) => {} // Late: we are past it.
        }
        out
    }

    /// Members to whom links stand.
    pub(crate) fn connected(&self) -> &BTreeSet<MemberId> {
        self.peers.connected()
    }

    /// Whether the overlay suspects `member`: then others are asked more often.
    pub(crate) fn suspect(&mut self, member: MemberId, is_suspected: bool) {
        self.peers.suspect(member, is_suspected);
    }

    /// Members to whom links stand and whom the overlay suspects all the same.
    pub(crate) fn suspects(&self) -> impl Iterator<Item = &MemberId> {
        self.peers.suspects()
    }

    /// Members without a seat to whom links stand: they are told of certificates.
    pub(crate) fn observers(&self) -> impl Iterator<Item = &MemberId> {
        self.peers.observers()
    }

    /// Proposals that wait, and the batches that each waits for.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (&Proposed, &BTreeSet<Digest>)> {
        self.batches.waiting().iter()
    }
}
