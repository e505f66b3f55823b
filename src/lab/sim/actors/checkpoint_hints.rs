//! Simulates the hints that advise a lagging member to fetch a checkpoint instead of blocks.
//!
//! A hint says that the sender could serve the old blocks, but that the checkpoint is faster. Only
//! members that retain old blocks give hints, so this module also decides which blocks members
//! retain.
//!
//! Byzantine members withhold hints and invent them. The oracle `hint` checks that false hints
//! alone never convince a correct member. The member may follow a hint only if a correct peer has
//! also told it of a checkpoint above its height since the member last started.

use std::collections::BTreeMap;

use consortium_committee::{Height, MemberId};
use consortium_host::snapshots::Retention;
use consortium_machine::To;
use consortium_replica::{Message, Wanted, serve};

use crate::Options;
use crate::rng::Rng;
use crate::world::World;

/// The probability, in thousandths, that a simulation run with checkpoints lets members retain
/// blocks below the newest checkpoint.
const KEEPING: u64 = 500;
/// The probability, in thousandths, that a member never prunes. It applies only in simulation runs
/// in which members retain old blocks.
const KEEPERS: u64 = 250;
/// The possible sizes of a log file. They are small because simulated blocks are.
const FILE_BYTES: [u64; 3] = [1 << 10, 4 << 10, 16 << 10];
/// The possible values for how many recent checkpoints a simulated member retains when it prunes.
const CHECKPOINTS: [usize; 3] = [2, 4, 8];
/// The probability, in thousandths, that a Byzantine member sends an unsolicited checkpoint hint
/// after it applies a block.
const FALSE_HINTS: u64 = 100;

/// The retention settings of a simulation run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HistorySettings {
    seed: u64,
    file_bytes: u64,
    checkpoints: usize,
}

impl HistorySettings {
    /// Chooses the retention settings of a simulation run. Returns `None` if members prune all
    /// blocks below the newest checkpoint. They always do if `joiners` is set, so that the new
    /// members are forced to fetch a snapshot.
    pub(crate) fn draw(options: &Options) -> Option<Self> {
        let mut rng = Rng::new(options.seed, 19);
        let is_keeping = rng.per_mille(KEEPING);
        let file = rng.index(3);
        let kept = rng.index(3);

        let is_crowded = options.joiners.is_some_and(|joiners| joiners > 0);
        let is_keeping = is_keeping && options.checkpoint_blocks > 0 && !is_crowded;
        is_keeping.then_some(Self {
            seed: options.seed,
            file_bytes: FILE_BYTES[file],
            checkpoints: CHECKPOINTS[kept],
        })
    }

    /// Returns the retention of member `n`.
    pub(crate) fn of(&self, n: usize) -> History {
        let keeps_all = Rng::new(self.seed, 10_000 + n as u64).per_mille(KEEPERS);
        History {
            file_bytes: self.file_bytes,
            retention: Retention {
                checkpoints: self.checkpoints,
                blocks: (!keeps_all).then_some(0),
            },
        }
    }
}

/// What one member retains below its newest checkpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct History {
    /// The size of its log files.
    pub(crate) file_bytes: u64,
    pub(crate) retention: Retention,
}

/// The hints that members have received.
pub(crate) struct Hints {
    rng: Rng,
    /// Two values for each member: its start count, and the highest checkpoint that a correct peer
    /// has recommended to it since its last start.
    heard: BTreeMap<usize, (u64, Height)>,
}

impl Hints {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            rng,
            heard: BTreeMap::new(),
        }
    }
}

impl World {
    /// Returns a member's responses to a request for blocks or batches. A Byzantine member may
    /// alter the hints.
    pub(crate) fn serve(
        &mut self,
        index: usize,
        who: MemberId,
        wanted: &Wanted,
    ) -> impl Iterator<Item = Message> + use<> {
        let mut answers = serve::answer(&self.members[index].disk, wanted);

        let is_hint = |answer: &Message| matches!(answer, Message::Shorter(_));
        if self.ground.setting.history.is_some() && self.oracle.is_faulty(index) {
            self.twist_hints(who, wanted, &mut answers);
        } else if answers.iter().any(is_hint) {
            self.count("checkpoint hints sent");
        }

        answers.into_iter()
    }

    /// Removes the hints from a Byzantine member's response to a request for blocks, or adds a
    /// false one.
    fn twist_hints(&mut self, who: MemberId, wanted: &Wanted, answers: &mut Vec<Message>) {
        if !matches!(wanted, Wanted::Blocks(_)) {
            return;
        }
        let Some(asker) = self.ground.by_id.get(&who).copied() else {
            return;
        };

        let before = answers.len();
        match self.hints.rng.below(3) {
            0 => {
                answers.retain(|answer| !matches!(answer, Message::Shorter(_)));
                if answers.len() < before {
                    self.count("lies: checkpoint hints withheld");
                }
            }
            1 => {
                answers.push(Message::Shorter(self.forged_height(asker)));
                self.count("lies: forged checkpoint hints in responses");
            }
            _ => {}
        }
    }

    /// Occasionally lets a Byzantine member send a false hint to one or all members, even if they
    /// are up to date.
    pub(crate) fn send_false_hint(&mut self, index: usize) {
        let is_villain = self.ground.setting.history.is_some() && self.oracle.is_faulty(index);
        if !is_villain || !self.hints.rng.per_mille(FALSE_HINTS) {
            return;
        }

        let present = self.newcomer_group.present;
        let one = self.hints.rng.index(present);
        let to = if self.hints.rng.per_mille(500) {
            0..present
        } else {
            one..one + 1
        };

        for other in to.filter(|other| *other != index) {
            let height = self.forged_height(other);
            let running = self.members[other].running.as_ref();
            let at = running.map(|running| running.replica.ledger().height());
            self.count(if at.is_some_and(|at| at >= self.oracle.certified) {
                "lies: checkpoint hints sent to up-to-date members"
            } else {
                "lies: unrequested checkpoint hints"
            });

            let to = To::One(self.members[other].id);
            self.send_plain(index, to, Message::Shorter(height));
        }
    }

    /// Returns a checkpoint height for a false hint that might deceive member `other`.
    fn forged_height(&mut self, other: usize) -> Height {
        let running = self.members[other].running.as_ref();
        let own = running.map_or(Height(0), |running| running.replica.ledger().height());

        let far = self.hints.rng.within(2, 1_000);
        let heights = [
            own,
            own.next(),
            own.plus(far),
            self.counts.checkpoint,
            self.oracle.height(),
            Height(u64::MAX),
        ];
        heights[self.hints.rng.index(heights.len())]
    }

    /// Records a hint if it comes from a correct member.
    pub(crate) fn on_hint(&mut self, from: usize, to: usize, height: Height) {
        if self.oracle.is_faulty(from) {
            return;
        }

        let life = self.members[to].life;
        let heard = self.hints.heard.entry(to).or_insert((life, height));
        if heard.0 != life {
            *heard = (life, height);
        }
        heard.1 = heard.1.max(height);
    }

    /// Restarts a lagging member so that it fetches a checkpoint. This is called when more than f
    /// peers have said that the checkpoint is faster to fetch than the blocks.
    pub(crate) fn on_shorter(&mut self, index: usize) {
        let member = &self.members[index];
        let Some(running) = &member.running else {
            return;
        };

        let at = running
            .hinted_at
            .expect("the height must be recorded when a replica decides to follow a hint");
        let heard = self.hints.heard.get(&index);
        let is_true = heard.is_some_and(|(life, height)| *life == member.life && *height > at);
        if !is_true && !self.oracle.is_faulty(index) {
            let what = format!(
                "member {index} at height {at} followed a checkpoint hint that no correct \
                     member had sent"
            );
            return self.breaks("hint", what);
        }

        if !running.anchor.allows_skipping(member.disk.retention()) {
            return self.count("checkpoint hints not followed");
        }

        self.count("checkpoint hints followed");
        self.restart_for_bootstrap(index);
    }
}
