//! Distributes certified blocks to the members that are not on the committee (the observers).
//!
//! An observer gets blocks in one of two ways:
//!
//! - If the gossip overlay reaches the observer, the leader broadcasts the blocks and their batches
//!   through the overlay. No committee member then has to serve every observer. A little later,
//!   committee members also send the observer a certificate, so that it can fetch the blocks if it
//!   missed the broadcast.
//! - Otherwise committee members send the observer each certificate at once, and the observer
//!   fetches the blocks from one of them.
//!
//! The overlay only authenticates the sender of a broadcast, so the receiver verifies the content
//! like any other message.

use bytes::Bytes;
use consortium_committee::Certificate;
use consortium_machine::Span;

use super::chain::named;
use super::parcel::{Gathered, PushedBatches};
use crate::contract::Timer;
use crate::message::Block;
use crate::pool::Pool;
use crate::replica::Out;

/// The maximum size of an encoded certificate.
pub(crate) const CERTIFICATE_BYTES_MAX: usize = 64 << 10;
/// The minimum interval between rounds of broadcasts, so that one round can cover several blocks.
const SPREAD_EVERY: Span = Span::from_ms(50);
/// How long we wait before we send a certificate directly to the observers. The delay gives the
/// broadcast of the certified blocks time to arrive first. This is also the minimum interval
/// between two such direct messages.
const REMIND_AFTER: Span = Span::from_ms(400);

/// The blocks and certificates that are being sent or received through the overlay.
#[derive(Debug, Default)]
pub(crate) struct Spreading {
    /// Whether [`Timer::Tell`] is running.
    is_armed: bool,
    /// Whether a certificate must be broadcast without its blocks when [`Timer::Tell`] fires.
    is_due: bool,
    gathered: Gathered,
    pushed: PushedBatches,
    /// The certificate to send when [`Timer::Remind`] fires.
    reminder: Option<Certificate>,
}

impl Spreading {
    /// Collects a decided block for the next broadcast to observers. Call this before its batches
    /// leave the pool.
    pub(crate) fn gather(&mut self, block: &Block, pool: &Pool) {
        let digests = named(&block.body);
        let batches = digests.iter().filter_map(|digest| pool.get(digest));
        let batches = batches.map(|batch| batch.bytes.clone()).collect();
        self.gathered.add(block.clone(), batches);
    }

    /// Handles a new certificate, and returns the broadcasts to send now. `ends_view` says whether
    /// the view's last block has been applied.
    pub(crate) fn on_certified(
        &mut self,
        certificate: &Certificate,
        is_leading: bool,
        ends_view: bool,
        out: &mut Out,
    ) -> Vec<Bytes> {
        let has_blocks = self.gathered.certify(certificate);
        self.is_due = !has_blocks && (self.is_due || is_leading);

        // Broadcast the last block of a view at once, because one message cannot contain blocks
        // from two views, and observers need this block to enter the next view.
        if has_blocks && (!self.is_armed || ends_view) {
            return self.gathered.take();
        }

        if self.is_due {
            self.arm(out);
        }
        Vec::new()
    }

    /// Returns the broadcasts that accumulated while [`Timer::Tell`] was running.
    pub(crate) fn on_timer(&mut self) -> Vec<Bytes> {
        self.is_armed = false;
        self.gathered.take()
    }

    /// Returns whether a certificate must be broadcast without its blocks, and clears that flag.
    pub(crate) fn take_due(&mut self) -> bool {
        std::mem::take(&mut self.is_due)
    }

    pub(crate) fn arm(&mut self, out: &mut Out) {
        if !self.is_armed {
            self.is_armed = true;
            out.arm(Timer::Tell, SPREAD_EVERY);
        }
    }

    /// Schedules `certificate` to be sent directly to the observers, unless another one already is.
    pub(crate) fn schedule_reminder(&mut self, certificate: &Certificate, out: &mut Out) {
        if self.reminder.is_none() {
            self.reminder = Some(certificate.clone());
            out.arm(Timer::Remind, REMIND_AFTER);
        }
    }

    pub(crate) fn take_reminder(&mut self) -> Option<Certificate> {
        self.reminder.take()
    }

    /// Returns the buffer of batches that arrived by broadcast ahead of their blocks.
    pub(crate) fn pushed(&mut self) -> &mut PushedBatches {
        &mut self.pushed
    }
}
