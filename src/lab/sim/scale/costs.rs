//! The cost model, which converts a member's counted work into processor time.
//!
//! Time is linear in the counts, and work that is not counted is free.
//! `src/lab/sim/README.md` lists the default costs.

use serde::Serialize;

/// The costs of operations and the delays, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Costs {
    /// Creating a signature.
    pub sign_us: f64,
    /// Verifying a signature that the member has not seen before.
    pub check_us: f64,
    /// Sending or receiving a frame, a client's request or a response.
    pub frame_us: f64,
    /// Sending, receiving or logging 1,024 bytes.
    pub kib_us: f64,
    /// Starting a sync of the log.
    pub sync_us: f64,
    /// Executing a transaction.
    pub transaction_us: f64,
    /// Waiting for a sync to complete, during which the processor is free.
    pub sync_wait_us: f64,
    /// The one-way delay between any two machines.
    pub link_us: f64,
}

impl Costs {
    /// The default costs.
    pub const STANDARD: Self = Self {
        sign_us: 15.0,
        check_us: 18.0,
        frame_us: 15.0,
        kib_us: 3.0,
        sync_us: 60.0,
        transaction_us: 12.0,
        sync_wait_us: 300.0,
        link_us: 100.0,
    };

    /// Returns the processor time of `work`.
    pub(super) fn price_ns(&self, work: Work) -> u64 {
        let kib = |bytes: usize| self.kib_us * bytes as f64 / 1024.0;
        nanoseconds(match work {
            Work::Sign => self.sign_us,
            Work::Check { signatures } => self.check_us * signatures as f64,
            Work::Send { bytes, .. } | Work::Receive { bytes } => self.frame_us + kib(bytes),
            Work::Answer => self.frame_us,
            Work::Sync { bytes } => self.sync_us + kib(bytes),
            Work::Execute { transactions } => self.transaction_us * transactions as f64,
        })
    }
}

/// Converts microseconds to the nearest number of nanoseconds.
pub(super) fn nanoseconds(us: f64) -> u64 {
    (us * 1e3).round() as u64
}

/// A unit of work that occupies a member's processor.
#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    Sign,
    Check { signatures: usize },
    Send { purpose: Purpose, bytes: usize },
    Receive { bytes: usize },
    Answer,
    Sync { bytes: usize },
    Execute { transactions: usize },
}

/// The purpose of a frame between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Proposal,
    /// A WRITE, ACCEPT or PERSIST.
    Vote,
    Batch,
    /// A confirmation that the sender has stored batches.
    Acknowledgement,
    Overlay,
    /// Repair, catching up and leader changes.
    Other,
}

/// Counts of the members' work: in total, per block or per transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Counts {
    /// The processor time.
    pub processor_us: f64,
    /// Frames between members, counted once per receiver. This is the sum of the next six fields.
    pub frames: f64,
    pub(crate) proposals: f64,
    /// The frames with a WRITE, an ACCEPT or a PERSIST.
    pub votes: f64,
    pub(crate) batches: f64,
    pub(crate) acknowledgements: f64,
    pub(crate) overlay_frames: f64,
    pub(crate) other_frames: f64,
    /// The bytes sent.
    pub sent_bytes: f64,
    /// The signatures created.
    pub signatures_made: f64,
    /// The signatures verified.
    pub signatures_checked: f64,
    /// The syncs of the log.
    pub syncs: f64,
    /// The bytes written to the log.
    pub log_bytes: f64,
}

impl Counts {
    /// Adds one piece of work and the processor time that it took.
    pub(super) fn add(&mut self, work: Work, price_ns: u64) {
        self.processor_us += price_ns as f64 / 1e3;
        match work {
            Work::Sign => self.signatures_made += 1.0,
            Work::Check { signatures } => self.signatures_checked += signatures as f64,
            Work::Send { purpose, bytes } => {
                self.frames += 1.0;
                self.sent_bytes += bytes as f64;
                *self.frames_for(purpose) += 1.0;
            }
            Work::Sync { bytes } => {
                self.syncs += 1.0;
                self.log_bytes += bytes as f64;
            }
            Work::Receive { .. } | Work::Answer | Work::Execute { .. } => {}
        }
    }

    /// Returns these counts divided by `count`.
    pub(super) fn per(&self, count: f64) -> Self {
        Self {
            processor_us: self.processor_us / count,
            frames: self.frames / count,
            proposals: self.proposals / count,
            votes: self.votes / count,
            batches: self.batches / count,
            acknowledgements: self.acknowledgements / count,
            overlay_frames: self.overlay_frames / count,
            other_frames: self.other_frames / count,
            sent_bytes: self.sent_bytes / count,
            signatures_made: self.signatures_made / count,
            signatures_checked: self.signatures_checked / count,
            syncs: self.syncs / count,
            log_bytes: self.log_bytes / count,
        }
    }

    fn frames_for(&mut self, purpose: Purpose) -> &mut f64 {
        match purpose {
            Purpose::Proposal => &mut self.proposals,
            Purpose::Vote => &mut self.votes,
            Purpose::Batch => &mut self.batches,
            Purpose::Acknowledgement => &mut self.acknowledgements,
            Purpose::Overlay => &mut self.overlay_frames,
            Purpose::Other => &mut self.other_frames,
        }
    }
}
