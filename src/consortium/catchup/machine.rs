//! The state machine that decides which missing blocks and batches to request, and from which peer.
//!
//! We ask one connected peer at a time, and give it a *turn* of [`PATIENCE`] to respond. Whatever
//! is still missing at the end of the turn is requested from the next peer. A silent or slow peer
//! therefore delays us only during its own turns. Disconnected peers are skipped. Only one range of
//! blocks is requested at a time.
//!
//! This file routes the inputs, and the `questions` module contains the actions.

use std::collections::BTreeSet;

use consortium_committee::{Height, MemberId, Sizes, View};
use consortium_crypto::Digest;
use consortium_machine::Span;

use super::checkpoint_hints::CheckpointHints;
use super::missing_batches::{MissingBatches, Proposed};
use super::peers::Peers;
use super::pruned_peers::PrunedPeers;

/// How long one peer has to respond (its *turn*) before the next peer is asked.
pub(super) const PATIENCE: Span = Span::from_ms(200);
/// How often an observer polls for new blocks.
pub(super) const POLL: Span = Span::from_ms(2_000);

/// An event that the replica reports to the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// The replica has started, or has entered a view.
    Start,
    /// A connection to this member was established. Earlier requests may have been lost.
    Connected(MemberId),
    /// The connection to this member was lost.
    Disconnected(MemberId),
    /// This member is in a later view.
    Ahead(MemberId),
    /// The timer has fired.
    Timer,
    /// We have learned of a newer certificate above our tip.
    Certificate,
    /// The overlay has delivered new blocks by broadcast, so we expect their batches and later
    /// blocks to arrive by broadcast too.
    Pushed,
    /// A range of new blocks has arrived.
    Blocks {
        /// Whether no other blocks were waiting to be applied when this range arrived.
        are_first: bool,
    },
    /// The fetched blocks are being applied, so the next range can be requested.
    More,
    /// The next block has been applied.
    Applied,
    /// A proposal names batches that we do not have.
    Proposal {
        proposal: Proposed,
        missing: Vec<Digest>,
        /// The proposals at the same height that consensus has evicted.
        replaced: Vec<Proposed>,
    },
    /// The complete set of batches that the next pending blocks are missing.
    Lacking(BTreeSet<Digest>),
    /// A batch has arrived.
    Batch { digest: Digest, bytes: usize },
    /// A member has pruned all blocks below the height `first`.
    Pruned {
        from: MemberId,
        first: Height,
        /// The first height whose block or batches we are missing.
        lacking: Height,
    },
    /// A member advises that fetching the checkpoint at this height would be much faster.
    Shorter(MemberId, Height),
}

/// An action for the replica to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Request certified blocks from this member, starting at this height.
    AskBlocks(MemberId, Height),
    /// Request these batches from this member.
    AskBatches(MemberId, Vec<Digest>),
    /// Deliver [`Input::Timer`] after this delay, replacing any running timer.
    Arm(Span),
    /// Report that all batches of this proposal have arrived.
    Complete(Proposed),
    /// Report that our peers have pruned the blocks that we need.
    TooFar,
    /// Report that more than f committee members advise fetching a checkpoint.
    Shorter,
}

/// The replica's state at the time of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Surroundings {
    /// The last applied height.
    pub(crate) applied: Height,
    /// The height up to which all blocks are applied or pending.
    pub(crate) reach: Height,
    /// The height of the newest known certificate, or the last applied height if that is higher.
    pub(crate) newest: Height,
    /// The height up to which we expect to learn blocks by taking part in consensus, without
    /// fetching them.
    pub(crate) deciding: Height,
    /// The leader, which is the most likely member to have a proposal's batches.
    pub(crate) leader: Option<MemberId>,
    /// Whether the next block was fetched, which indicates that we are catching up.
    pub(crate) follows: bool,
    /// Whether the next block is executing.
    pub(crate) executes: bool,
    /// Whether there is room for more pending blocks.
    pub(crate) has_room: bool,
    /// Whether we have halted, in which case fetched blocks are of no use.
    pub(crate) has_halted: bool,
}

impl Surroundings {
    /// Returns how many blocks we are behind the newest known certificate.
    pub(super) fn distance(&self) -> u64 {
        self.newest.0.saturating_sub(self.applied.0)
    }
}

/// The state of catching up in one view.
#[derive(Debug)]
pub(crate) struct CatchUp {
    pub(super) peers: Peers,
    pub(super) batches: MissingBatches,
    /// The peers that have pruned blocks that we need. It has at most one entry per peer.
    pub(super) pruned_peers: PrunedPeers,
    /// The advice to fetch a checkpoint, with at most one hint per committee member.
    pub(super) checkpoint_hints: CheckpointHints,
    /// The view's fault threshold f.
    pub(super) faulty: usize,
    /// Whether we cannot vote, because we are not on the committee or lack our consensus key. If
    /// so, we poll for new blocks.
    pub(super) is_observer: bool,
    /// Whether blocks have arrived by broadcast since the last scheduled poll, which makes the next
    /// poll unnecessary.
    pub(super) is_fed: bool,
    /// Whether we are in the middle of fetching batches. It is set when we request batches, and
    /// cleared once the pending blocks have all of theirs.
    pub(super) is_pulling: bool,
    /// Whether a request for blocks is outstanding.
    pub(super) awaits_blocks: bool,
    /// Whether we are waiting for the current peer to respond. The timer ends that peer's turn.
    pub(super) is_turn: bool,
    /// Whether we requested batches while the response timer was already running. If so, the
    /// current peer gets one more timeout period to respond before we ask another peer.
    pub(super) is_fresh: bool,
    /// Counts consecutive timeouts in which we had requested batches for pending blocks and
    /// received none of them. Any progress resets the count.
    pub(super) barren: usize,
}

impl CatchUp {
    /// Creates the machine for a view. `seats` lists the view's committee members.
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

    /// Starts catching up in `view`. A committee member that lacks its consensus key polls for
    /// blocks like an observer. It takes no part in consensus, so it would otherwise learn of new
    /// blocks only if another member happened to tell it.
    pub(crate) fn in_view(me: MemberId, view: &View, has_key: bool) -> Self {
        let seats: Vec<MemberId> = view.seats().iter().map(|seat| seat.member).collect();
        let mut catch_up = Self::new(me, &seats);
        catch_up.is_observer |= !has_key;
        catch_up
    }

    /// Handles one input, given the replica's current state `here`.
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
                    self.next_turn(here, &mut out); // Our request may have gone to the lost peer.
                }
            }
            Input::Ahead(member) => self.peers.add_ahead(member),
            Input::Timer => {
                self.pruned_peers.end_turn(self.faulty, here.distance());
                self.next_turn(here, &mut out);
            }
            // Fetch at once if we will not get these blocks through consensus. Otherwise give
            // consensus one timeout to deliver them.
            Input::Certificate if here.newest > here.deciding && !self.awaits_blocks => {
                self.ask_blocks(here, &mut out);
            }
            Input::Certificate => self.begin_turn(&mut out),
            Input::Pushed => self.is_fed = true,
            Input::Blocks { are_first } => {
                self.awaits_blocks = false;
                if are_first {
                    // New blocks count as progress only if no earlier blocks were waiting to be
                    // applied. If earlier blocks are stuck because no peer supplies their batches,
                    // more blocks do not help.
                    self.progress();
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
            // Act on the report only if we still lack a block that the peer has pruned. Otherwise
            // another peer has supplied the blocks meanwhile.
            Input::Pruned {
                from,
                first,
                lacking,
            } if first > lacking => self.on_pruned(from, first, here, &mut out),
            Input::Pruned { .. } => {}
            Input::Shorter(from, height) if height > here.applied => {
                self.on_shorter(from, height, &mut out);
            }
            Input::Shorter(..) => {} // We have already passed that checkpoint.
        }

        out
    }

    /// Returns the connected members.
    pub(crate) fn connected(&self) -> &BTreeSet<MemberId> {
        self.peers.connected()
    }

    /// Records whether the overlay suspects `member`. Suspected members are asked less often.
    pub(crate) fn suspect(&mut self, member: MemberId, is_suspected: bool) {
        self.peers.suspect(member, is_suspected);
    }

    /// Returns the connected members that the overlay suspects.
    pub(crate) fn suspects(&self) -> impl Iterator<Item = &MemberId> {
        self.peers.suspects()
    }

    /// Returns the connected members that are not on the committee.
    pub(crate) fn observers(&self) -> impl Iterator<Item = &MemberId> {
        self.peers.observers()
    }

    /// Returns the proposals that wait for batches, each with its missing batches.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (&Proposed, &BTreeSet<Digest>)> {
        self.batches.waiting().iter()
    }
}
