//! The events of a simulation run, which wait in a [`Queue`] until their virtual time has come.

use std::rc::Rc;

pub(crate) use consortium_machine::simulation::Queue;
use consortium_replica::{Command, Timer};

use super::actors::bootstrap::BootstrapTimer;
use super::actors::member::Leaving;
use super::faults::newcomer_crashes::Step;
use super::transport::Frame;

/// A simulation event. In the variants, a `usize` is a member's index. A `u64` that follows the
/// index is usually that member's start count (`Member::life`). The simulator uses the count to
/// discard events that were scheduled before a restart.
pub(crate) enum Happening {
    /// A member starts.
    Start(usize),
    /// A frame arrives at a member.
    Frame(usize, u64, Rc<Frame>),
    /// A timer expires. The last number increases whenever the timer is set, so that the expiry is
    /// ignored if the timer has been set again since.
    Timer(usize, u64, Timer, u64),
    /// The same as `Timer`, for a member that is fetching a checkpoint.
    BootstrapTimer(usize, u64, BootstrapTimer, u64),
    /// A sync of the log completes. The last number is how many records are then durable.
    Synced(usize, u64, usize),
    /// A Byzantine member releases an output that it delayed.
    Leave(usize, u64, Leaving),
    /// A Byzantine member's own timer expires.
    Wake(usize, u64, u64),
    /// A member's replica receives a command, such as a submitted group of transactions, or the
    /// result of executing a block, writing a snapshot, or generating or erasing keys.
    Command(usize, u64, Command),
    /// A member learns that its link to another member is up or down.
    Link(usize, usize, bool),
    /// A client submits a signed group of transactions.
    Client,
    /// The operators check the ledger and continue their membership changes.
    MembershipPlan,
    /// The fault schedule with this index injects its fault.
    FaultSchedule(usize),
    /// One direction of a link is cut (`true`), or both directions are restored (`false`).
    Cut(usize, usize, bool),
    /// A member is reconnected after `faults::ambush` isolated it for a leader change.
    Return(usize),
    /// A slow link returns to its normal speed.
    Fast(usize, usize),
    /// A slow disk returns to its normal speed.
    FastDisk(usize),
    /// A paused member resumes.
    Resume(usize),
    /// A member loses power as part of a crash loop. The number is how many more crashes follow.
    CrashLoop(usize, u64),
    /// A member loses power while it starts from a fetched snapshot.
    NewcomerCrash(usize, u64, Step),
    /// Several new members start together, and bootstrap from a snapshot.
    NewcomerGroup,
    /// The Byzantine member that submits malformed and expensive operations sends its next batch.
    Abuse,
    /// Two clients each send a request, to test that a lying member cannot deceive them. One client
    /// reads a value, and the other fetches events.
    Read,
    /// The operators install programs, and the members submit what an upgrade needs.
    Upgrade,
}

impl Happening {
    /// Returns the member whose process handles this event. The event waits while that member is
    /// paused.
    pub(crate) fn seen_by(&self) -> Option<usize> {
        match self {
            Self::Frame(member, ..)
            | Self::Timer(member, ..)
            | Self::BootstrapTimer(member, ..)
            | Self::Synced(member, ..)
            | Self::Leave(member, ..)
            | Self::Wake(member, ..)
            | Self::Link(member, ..)
            | Self::Command(member, ..) => Some(*member),
            Self::Start(_)
            | Self::Client
            | Self::Abuse
            | Self::Read
            | Self::Upgrade
            | Self::MembershipPlan
            | Self::FaultSchedule(_)
            | Self::Cut(..) => None,
            Self::Return(_) | Self::NewcomerCrash(..) | Self::NewcomerGroup => None,
            Self::Fast(..) | Self::FastDisk(_) | Self::Resume(_) | Self::CrashLoop(..) => None,
        }
    }
}
