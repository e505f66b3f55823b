//! The state of one simulated member: its replica, application, disk and keys.
//!
//! [`Running`] drives the replica's state machine without threads. It follows the same rules as a
//! real driver (see the `machine` module).
//!
//! Invariants:
//! - After the replica saves a log record, its later outputs wait until that record is durable.
//!   Only bulk messages do not wait.
//! - If a timer is cancelled or set again, its earlier deadline does not fire.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use consortium_application::Application;
use consortium_bootstrap::Leases;
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::SecretKey;
use consortium_machine::{Input, Machine, Outbox, Output, Span, Time, To};
use consortium_replica::{Consortium, Event, Lane, Message, PrefetchedBlocks, Timer};

use super::caught_up::Tried;
use super::state_sync::StateSync;
use super::threshold_keys::Part;
use crate::disks::keyring::Keyring;
use crate::disks::log::Disk;
use crate::event_queue::Happening;
use crate::faults::clock_skew::Clock;
use crate::villain::Villain;

/// An output of a member that the simulator must carry out.
#[derive(Debug)]
pub(crate) enum Leaving {
    /// Send a message.
    Send(To<MemberId>, Message),
    /// Report an event.
    Emit(Event),
    /// Set a timer. The number distinguishes this deadline from earlier ones of the same timer.
    Arm(Timer, Span, u64),
    /// Send raw bytes. Only Byzantine members do this.
    Bytes(To<MemberId>, Lane, Bytes),
    /// Carry out another output after a delay. Only Byzantine members do this.
    Later(Span, Box<Leaving>),
    /// After a delay, call the member's Byzantine strategy ([`Villain`]) with this number.
    Wake(Span, u64),
}

/// The state that exists only while a member's process runs.
pub(crate) struct Running {
    pub(crate) replica: Consortium,
    pub(crate) app: Box<dyn Application>,
    outbox: Outbox<Consortium>,
    /// Outputs that wait for a log sync, each with the number of records that must be durable
    /// first.
    waiting: VecDeque<(usize, Leaving)>,
    timers: BTreeMap<Timer, u64>,
    armed: u64,
    /// Whether a sync is running.
    pub(crate) syncs: bool,
    /// The member's ledger height at the moment when its replica decided to fetch a checkpoint
    /// instead of the missing blocks.
    pub(crate) hinted_at: Option<Height>,
}

/// A simulated machine, whether it is running or not.
pub(crate) struct Member {
    pub(crate) id: MemberId,
    pub(crate) identity: SecretKey,
    /// The consensus keys that have not been erased.
    pub(crate) keys: Keyring,
    pub(crate) disk: Disk,
    /// The member has durably recorded that every view before this one has ended.
    pub(crate) ended: ViewId,
    /// Whether the member lost its disk and has not been on the committee since.
    pub(crate) is_wiped: bool,
    /// The member's latest attempt to announce that it has caught up.
    pub(crate) tried: Option<Tried>,
    /// The member's latest contribution to the generation of a threshold key.
    pub(crate) part: Option<Part>,
    /// Its Byzantine behaviour, or `None` for a correct member.
    pub(crate) villain: Option<Box<dyn Villain>>,
    /// `None` while the member is down or is fetching a checkpoint.
    pub(crate) running: Option<Running>,
    /// Present while the member is fetching a checkpoint.
    pub(crate) state_sync: Option<StateSync>,
    /// Blocks that were fetched together with a checkpoint and have not been applied yet.
    pub(crate) deferred: Option<PrefetchedBlocks>,
    /// The snapshots that this member has promised not to prune while other members download them.
    pub(crate) leases: Leases,
    /// The number of snapshot bytes that this member has sent to bootstrapping members.
    pub(crate) served: u64,
    /// The number of times that it has started. One run of its process is called a *life*, and
    /// events of an earlier life are discarded.
    pub(crate) life: u64,
    /// How often this member has lost its in-memory record of other members' votes, which happens
    /// at every start and in every new view.
    pub(crate) forgot: u64,
    pub(crate) clock: Clock,
    /// The events buffered while it is paused, or `None` if it is not paused.
    pub(crate) paused: Option<Vec<Happening>>,
    /// The factor by which its syncs are slowed down.
    pub(crate) slow_disk: u64,
    pub(crate) fate: Fate,
    /// The highest leader term that this member has entered.
    pub(crate) regency: u64,
    /// The number of leader changes that this member has seen since the faults ended.
    pub(crate) changes: u64,
}

impl Member {
    /// Returns whether its process is running.
    pub(crate) fn is_up(&self) -> bool {
        self.running.is_some() || self.state_sync.is_some()
    }

    /// Returns the height of the snapshot that it is downloading.
    pub(crate) fn gathers(&self) -> Option<Height> {
        self.state_sync.as_ref()?.gathers()
    }

    /// Returns whether the member runs in the final phase, after the faults have ended.
    pub(crate) fn comes_back(&self) -> bool {
        self.villain.is_some() || matches!(self.fate, Fate::Healthy | Fate::Back)
    }
}

/// A member's role in the final phase of a run, after the faults have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The role is not decided yet, or the member stays down or disconnected.
    Open,
    /// The member belongs to the quorum that stays healthy and must make progress.
    Healthy,
    /// The member runs, but the liveness check does not require it to make progress.
    Back,
    /// It found its disk damaged and never starts again.
    Ruined,
}

impl Running {
    pub(crate) fn new(replica: Consortium, app: Box<dyn Application>) -> Self {
        Self {
            replica,
            app,
            outbox: Outbox::new(),
            waiting: VecDeque::new(),
            timers: BTreeMap::new(),
            armed: 0,
            syncs: false,
            hinted_at: None,
        }
    }

    /// Consumes a timer's expiry. Returns `false` if the timer was cancelled or armed again since.
    pub(crate) fn take_timer(&mut self, timer: &Timer, number: u64) -> bool {
        let is_due = self.timers.get(timer) == Some(&number);
        if is_due {
            self.timers.remove(timer);
        }
        is_due
    }

    /// Gives one input to the replica, and appends the outputs that need not wait for a log sync to
    /// `leaving`.
    pub(crate) fn handle(
        &mut self,
        now: Time,
        input: Input<Consortium>,
        disk: &mut Disk,
        leaving: &mut Vec<Leaving>,
    ) {
        self.replica.handle(now, input, &mut self.outbox);
        let mut outbox = std::mem::take(&mut self.outbox);
        for output in outbox.drain() {
            match output {
                Output::Save(record) => disk.write(record),
                Output::Send { to, message } => {
                    let overtakes = message.lane() == Lane::Bulk;
                    self.leave(Leaving::Send(to, message), overtakes, disk, leaving);
                }
                Output::Emit(event) => {
                    if event == Event::Shorter {
                        self.hinted_at = Some(self.replica.ledger().height());
                    }
                    self.leave(Leaving::Emit(event), false, disk, leaving);
                }
                Output::Arm { timer, after } => {
                    self.armed += 1;
                    self.timers.insert(timer, self.armed);
                    leaving.push(Leaving::Arm(timer, after, self.armed));
                }
                Output::Cancel(timer) => drop(self.timers.remove(&timer)),
            }
        }
        self.outbox = outbox;
    }

    fn leave(&mut self, what: Leaving, overtakes: bool, disk: &Disk, leaving: &mut Vec<Leaving>) {
        let is_free = self.waiting.is_empty() && disk.durable() == disk.written();
        if overtakes || is_free {
            leaving.push(what);
        } else {
            self.waiting.push_back((disk.written(), what));
        }
    }

    /// Appends to `leaving` the waiting outputs whose records are now durable.
    pub(crate) fn release(&mut self, disk: &Disk, leaving: &mut Vec<Leaving>) {
        while self
            .waiting
            .front()
            .is_some_and(|(behind, _)| *behind <= disk.durable())
        {
            leaving.extend(self.waiting.pop_front().map(|(_, what)| what));
        }
    }

    /// Returns whether a real member would sync its log immediately for any of the waiting outputs.
    /// An output that reports the successful admission of a transaction is not urgent, because the
    /// client is not told about it.
    pub(crate) fn awaits_sync(&self) -> bool {
        let mut waiting = self.waiting.iter();
        waiting.any(|(_, what)| !matches!(what, Leaving::Emit(Event::Submitted(_, Ok(())))))
    }

    /// Returns the number of outputs that are waiting for a log sync.
    pub(crate) fn waits(&self) -> usize {
        self.waiting.len()
    }
}
