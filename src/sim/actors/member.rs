//! One simulated member: the replica, its application and its disk under the law of `machine`.
//!
//! Source: `src/machine.rs`. In: inputs. Out: what leaves, in order. Holds: nothing but bulk leaves
//! after a save that is not durable; a timer that was armed again or cancelled never fires.
//! Elsewhere: where it goes (`actors::lifecycle`), the same law with threads (`node`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::caught_up::Tried;
use super::state_sync::StateSync;
use super::threshold_keys::Part;
use crate::application::Application;
use crate::bootstrap::Leases;
use crate::committee::{Height, MemberId, ViewId};
use crate::consortium::{Consortium, Event, Lane, Message, PrefetchedBlocks, Timer};
use crate::crypto::SecretKey;
use crate::machine::{Input, Machine, Outbox, Output, Span, Time, To};
use crate::sim::disks::keyring::Keyring;
use crate::sim::disks::log::Disk;
use crate::sim::event_queue::Happening;
use crate::sim::faults::clock_skew::Clock;
use crate::sim::villain::Villain;

/// Something that may leave now.
#[derive(Debug)]
pub(crate) enum Leaving {
    /// A message.
    Send(To<MemberId>, Message),
    /// An event.
    Emit(Event),
    /// A timer runs out after a span, with the number that must still be its own then.
    Arm(Timer, Span, u64),
    /// A villain's: bytes that no correct member sends.
    Bytes(To<MemberId>, Lane, Bytes),
    /// A villain's: it leaves after a span.
    Later(Span, Box<Leaving>),
    /// A villain's: it is woken with a number after a span.
    Wake(Span, u64),
}

/// What runs while a member is up.
pub(crate) struct Running {
    pub(crate) replica: Consortium,
    pub(crate) app: Box<dyn Application>,
    outbox: Outbox<Consortium>,
    /// What waits, each behind so many durable records.
    waiting: VecDeque<(usize, Leaving)>,
    timers: BTreeMap<Timer, u64>,
    armed: u64,
    /// Whether a sync is under way.
    pub(crate) syncs: bool,
    /// Where its ledger stood when it found that a checkpoint is the shorter way.
    pub(crate) hinted_at: Option<Height>,
}

/// A member, up or down.
pub(crate) struct Member {
    pub(crate) id: MemberId,
    pub(crate) identity: SecretKey,
    /// Consensus keys that are not erased.
    pub(crate) keys: Keyring,
    pub(crate) disk: Disk,
    /// Views below this one have their end durable here.
    pub(crate) ended: ViewId,
    /// Whether its disk was lost and it has had no seat since.
    pub(crate) is_wiped: bool,
    /// What it said last of having caught up.
    pub(crate) tried: Option<Tried>,
    /// Its part in a threshold key.
    pub(crate) part: Option<Part>,
    /// What makes it faulty; correct members have none.
    pub(crate) villain: Option<Box<dyn Villain>>,
    /// None while it is down, or fetches a checkpoint.
    pub(crate) running: Option<Running>,
    /// While it fetches a checkpoint.
    pub(crate) state_sync: Option<StateSync>,
    /// Blocks that came with its checkpoint, until it is past them.
    pub(crate) deferred: Option<PrefetchedBlocks>,
    /// What is kept for newcomers.
    pub(crate) leases: Leases,
    /// Bytes of segments that it gave to newcomers.
    pub(crate) served: u64,
    /// How often it was started; what belongs to an earlier life is dropped.
    pub(crate) life: u64,
    /// How often it forgot what it held of others' votes: at each start, and with each view.
    pub(crate) forgot: u64,
    pub(crate) clock: Clock,
    /// What happened while it stands still; none while it goes.
    pub(crate) paused: Option<Vec<Happening>>,
    /// Its disk takes so many times as long.
    pub(crate) slow_disk: u64,
    pub(crate) fate: Fate,
    /// The highest regency that it entered.
    pub(crate) regency: u64,
    /// Regencies that it entered since the faults ended.
    pub(crate) changes: u64,
}

impl Member {
    /// Whether it is up.
    pub(crate) fn is_up(&self) -> bool {
        self.running.is_some() || self.state_sync.is_some()
    }

    /// The height of the snapshot that it gathers.
    pub(crate) fn gathers(&self) -> Option<Height> {
        self.state_sync.as_ref()?.gathers()
    }

    /// Whether it runs when the faults have ended.
    pub(crate) fn comes_back(&self) -> bool {
        self.villain.is_some() || matches!(self.fate, Fate::Healthy | Fate::Back)
    }
}

/// What a member is in the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Nothing is settled yet, or it is dead or cut off for good.
    Open,
    /// It is of the quorum that is healthy for good.
    Healthy,
    /// It comes back, and nothing is expected of it.
    Back,
    /// It found its disk damaged and never comes back.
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

    /// Whether the timer was neither cancelled nor armed again; it is spent.
    pub(crate) fn take_timer(&mut self, timer: &Timer, number: u64) -> bool {
        let is_due = self.timers.get(timer) == Some(&number);
        if is_due {
            self.timers.remove(timer);
        }
        is_due
    }

    /// Hands one input to the replica; what may leave at once goes into `leaving`.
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

    /// Lets through what waited for the records that are durable now.
    pub(crate) fn release(&mut self, disk: &Disk, leaving: &mut Vec<Leaving>) {
        while self
            .waiting
            .front()
            .is_some_and(|(behind, _)| *behind <= disk.durable())
        {
            leaving.extend(self.waiting.pop_front().map(|(_, what)| what));
        }
    }

    /// Whether something waits for which `node` would sync at once: of an admission it tells
    /// nobody.
    pub(crate) fn awaits_sync(&self) -> bool {
        let mut waiting = self.waiting.iter();
        waiting.any(|(_, what)| !matches!(what, Leaving::Emit(Event::Submitted(_, Ok(())))))
    }

    /// How much waits behind the barrier.
    pub(crate) fn waits(&self) -> usize {
        self.waiting.len()
    }
}
