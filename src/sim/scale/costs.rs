//! The cost model: what is counted at a member, and what each thing costs its processor.
//!
//! Source: `docs/internals/simulator.md`. In: work. Out: nanoseconds.
//! Holds: processor time is linear in the counts, and nothing else costs any.
//! Elsewhere: when work is done (`server`).

use serde::Serialize;

/// Prices and delays, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Costs {
    /// Making a signature.
    pub(crate) sign_us: f64,
    /// Checking a signature that the member has not seen yet.
    pub(crate) check_us: f64,
    /// Sending or receiving a frame, a client's request or its answer.
    pub(crate) frame_us: f64,
    /// Sending, receiving or logging 1,024 bytes.
    pub(crate) kib_us: f64,
    /// Beginning a sync of the log.
    pub(crate) sync_us: f64,
    /// Executing a transaction.
    pub(crate) transaction_us: f64,
    /// Until a sync ends; the processor is free meanwhile.
    pub(crate) sync_wait_us: f64,
    /// One way between any two machines.
    pub(crate) link_us: f64,
}

impl Costs {
    /// The documented table.
    pub(crate) const STANDARD: Self = Self {
        sign_us: 15.0,
        check_us: 18.0,
        frame_us: 15.0,
        kib_us: 3.0,
        sync_us: 60.0,
        transaction_us: 12.0,
        sync_wait_us: 300.0,
        link_us: 100.0,
    };

    /// Nanoseconds of processor time that `work` takes.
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

/// The nearest whole number of nanoseconds.
pub(super) fn nanoseconds(us: f64) -> u64 {
    (us * 1e3).round() as u64
}

/// Something that keeps a member busy.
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

/// What a frame between members is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Proposal,
    /// WRITE, ACCEPT or PERSIST.
    Vote,
    Batch,
    /// Its sender holds batches.
    Acknowledgement,
    Overlay,
    /// Repair, catching up, changes of leader.
    Other,
}

/// What members did: in all, or for each block or transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Counts {
    pub(crate) processor_us: f64,
    /// Frames between members, one for each receiver: the sum of the next six.
    pub(crate) frames: f64,
    pub(crate) proposals: f64,
    pub(crate) votes: f64,
    pub(crate) batches: f64,
    pub(crate) acknowledgements: f64,
    pub(crate) overlay_frames: f64,
    pub(crate) other_frames: f64,
    pub(crate) sent_bytes: f64,
    pub(crate) signatures_made: f64,
    pub(crate) signatures_checked: f64,
    pub(crate) syncs: f64,
    pub(crate) log_bytes: f64,
}

impl Counts {
    /// Counts `work`, which took `price_ns`.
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

    /// The share of each of `count` things.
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
