//! The state of one simulated member: its replica, application, disk and keys.
//!
//! [`Running`] drives the replica's state machine without threads. Its outputs pass through the
//! same save barrier as in a real member.
//!
//! If a timer is cancelled or set again, its earlier deadline does not fire.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::Application;
use consortium_bootstrap::Leases;
use consortium_committee::{Ballot, Height, MemberId, ViewId};
use consortium_crypto::SecretKey;
use consortium_host::anchor::Anchor;
use consortium_host::save_barrier::{Group, Released, SaveBarrier};
use consortium_host::snapshots::CheckpointWatch;
use consortium_host::upgrade::Upgrader;
use consortium_machine::{Input, Machine, Outbox, Output, Span, Time, To};
use consortium_replica::{Command, Consortium, Event, Lane, Message, PrefetchedBlocks, Timer};

use super::bootstrap::Bootstrapping;
use super::caught_up::Announcement;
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
    /// The simulated log needs no positions, because the disk indexes its own records.
    pub(crate) barrier: SaveBarrier<()>,
    /// The write to the log that is in progress.
    writing: Option<Writing>,
    /// Whether to report the admission of transactions. The simulated clients need these events for
    /// the oracles, whereas a real member drops them.
    pub(crate) reports_admissions: bool,
    timers: BTreeMap<Timer, u64>,
    armed: u64,
    pub(crate) announcement: Announcement,
    pub(crate) upgrader: Upgrader,
    pub(crate) anchor: Anchor,
    pub(crate) checkpoint_watch: CheckpointWatch,
    /// The height of a certificate after which the member must look for proofs and prune.
    pub(crate) settles_at: Option<Height>,
    /// The snapshots that this member has promised not to prune while other members download them.
    pub(crate) leases: Leases,
    /// The member's ledger height at the moment when its replica decided to fetch a checkpoint
    /// instead of the missing blocks.
    pub(crate) hinted_at: Option<Height>,
    /// The WRITE with which all members made this member's latest unanimous decision.
    pub(crate) unanimous: Option<Ballot>,
}

/// A group of records that the log is writing.
struct Writing {
    number: u64,
    records: usize,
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
    /// The member's latest contribution to the generation of a threshold key.
    pub(crate) part: Option<Part>,
    /// The machine's Byzantine behaviour, or `None` for a correct member.
    pub(crate) villain: Option<Box<dyn Villain>>,
    /// `None` while the member is down or is fetching a checkpoint.
    pub(crate) running: Option<Running>,
    /// Present while the member is fetching a checkpoint.
    pub(crate) bootstrap: Option<Bootstrapping>,
    /// Blocks that were fetched together with a checkpoint and have not been applied yet.
    pub(crate) prefetched: Option<PrefetchedBlocks>,
    /// The number of snapshot bytes that this member has sent to bootstrapping members.
    pub(crate) served: u64,
    /// The number of times that it has started. One run of its process is called a *life*, and
    /// events of an earlier life are discarded.
    pub(crate) life: u64,
    /// How often this member has lost its in-memory record of other members' votes, which happens
    /// at every start and in every new view.
    pub(crate) forgot: u64,
    pub(crate) clock: Clock,
    /// The events buffered while the machine is paused, or `None` if it is not paused.
    pub(crate) paused: Option<Vec<Happening>>,
    /// The factor by which the machine's disk syncs are slowed down.
    pub(crate) slow_disk: u64,
    pub(crate) fate: Fate,
    /// The highest leader term that this member has entered.
    pub(crate) regency: u64,
    /// The number of leader changes that this member has seen since the faults ended.
    pub(crate) changes: u64,
}

impl Member {
    /// Returns whether the machine's process is running.
    pub(crate) fn is_up(&self) -> bool {
        self.running.is_some() || self.bootstrap.is_some()
    }

    /// Returns the height of the snapshot that the machine is downloading.
    pub(crate) fn download_height(&self) -> Option<Height> {
        let download = self.bootstrap.as_ref()?.host.machine().gathering()?;
        Some(download.taken().height)
    }

    /// Stops the replica, and returns it if it was running. Its buffered records are written, but
    /// not synced: the caller decides whether they survive.
    pub(crate) fn stop(&mut self) -> Option<Consortium> {
        let mut running = self.running.take()?;
        if let Some(last) = running.barrier.take_last() {
            self.disk.write(last.records);
        }
        Some(running.replica)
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
    /// The member found its disk damaged and never starts again.
    Ruined,
}

impl Running {
    pub(crate) fn new(
        replica: Consortium,
        app: Box<dyn Application>,
        announcement: Announcement,
        upgrader: Upgrader,
    ) -> Self {
        Self {
            checkpoint_watch: CheckpointWatch::new(replica.ledger().height()),
            replica,
            app,
            outbox: Outbox::new(),
            barrier: SaveBarrier::default(),
            writing: None,
            reports_admissions: true,
            timers: BTreeMap::new(),
            armed: 0,
            announcement,
            upgrader,
            anchor: Anchor::default(),
            // A snapshot may have been certified just before the member stopped.
            settles_at: Some(Height(0)),
            leases: Leases::new(),
            hinted_at: None,
            unanimous: None,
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
        leaving: &mut Vec<Leaving>,
    ) {
        if let Input::Command(Command::Connected(_)) = &input {
            self.upgrader.on_connected();
        }
        self.call(leaving, |replica, out| replica.handle(now, input, out));
    }

    /// Calls `act` on the replica, and treats the outputs as [`Self::handle`] does.
    pub(crate) fn call(
        &mut self,
        leaving: &mut Vec<Leaving>,
        act: impl FnOnce(&mut Consortium, &mut Outbox<Consortium>),
    ) {
        let is_outdated = self.replica.ledger().is_paused();
        act(&mut self.replica, &mut self.outbox);

        let mut released = Vec::new();
        for output in self.outbox.drain() {
            if is_outdated && let Output::Send { message, .. } = &output {
                assert!(
                    !matches!(
                        message,
                        Message::Order(_) | Message::Committee(..) | Message::Request(_)
                    ),
                    "a member that lacks the rules in effect must not order or fetch blocks"
                );
            }

            match output {
                Output::Save(record) => self.barrier.save(record),
                Output::Send { to, message } => self.barrier.send(to, message, &mut released),
                Output::Emit(Event::Submitted(.., Ok(()))) if !self.reports_admissions => {}
                Output::Emit(event) => {
                    if event == Event::Shorter {
                        self.hinted_at = Some(self.replica.ledger().height());
                    }
                    self.barrier.emit(event, &mut released);
                }
                Output::Arm { timer, after } => {
                    self.armed += 1;
                    self.timers.insert(timer, self.armed);
                    leaving.push(Leaving::Arm(timer, after, self.armed));
                }
                Output::Cancel(timer) => drop(self.timers.remove(&timer)),
            }

            leaving.extend(released.drain(..).filter_map(Leaving::of));
        }
    }

    /// Returns whether the log is writing a group of records. The simulated log writes only one at
    /// a time.
    pub(crate) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Appends a group of records from the barrier to the log.
    pub(crate) fn write(&mut self, group: Group, disk: &mut Disk) {
        self.writing = Some(Writing {
            number: group.number,
            records: group.records.len(),
        });
        disk.write(group.records);
    }

    /// Notes that the log has been synced, and appends the outputs that waited for it to `leaving`.
    pub(crate) fn release(&mut self, leaving: &mut Vec<Leaving>) {
        let mut released = Vec::new();
        if let Some(Writing { number, records }) = self.writing.take() {
            self.barrier
                .durable(number, vec![(); records], &mut released);
        }
        leaving.extend(released.into_iter().filter_map(Leaving::of));
    }
}

impl Leaving {
    fn of(released: Released<()>) -> Option<Self> {
        match released {
            Released::Send(to, message) => Some(Self::Send(to, message)),
            Released::Emit(event) => Some(Self::Emit(event)),
            Released::Saved(..) | Released::Recalled(..) => None,
        }
    }
}
