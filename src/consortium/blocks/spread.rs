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
use consortium_blocks::{CheckedBatch, codec};
use consortium_committee::{Certificate, Height, MemberId};
use consortium_crypto::Digest;
use consortium_crypto::internal::vouch;
use consortium_machine::{Span, Time, To};
use consortium_membership::OverlayInput;

use super::apply::named;
use super::parcel::{Gathered, Parcel, PushedBatches};
use crate::catchup::machine::Input;
use crate::contract::{Fault, FaultKind, Record, Timer};
use crate::forks::block_of;
use crate::message::{Block, Extent, HearError, Heard, Message};
use crate::pool::Taken;
use crate::replica::{Consortium, Out};

/// The maximum size of an encoded certificate.
pub(super) const CERTIFICATE_BYTES_MAX: usize = 64 << 10;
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

impl Consortium {
    /// Returns whether `member` receives blocks by overlay broadcast. This is always false if the
    /// ledger runs a finality protocol among all members (see `gate`). In that case a certificate
    /// alone does not make a block final, and the finality protocol distributes the certificates
    /// itself.
    fn is_pushed_to(&self, member: &MemberId) -> bool {
        let carries = self.plugins.overlay.offers().observers && self.gate.is_none();
        carries && self.plugins.overlay.shares(member)
    }

    /// Returns whether we are the member that broadcasts blocks to observers. The leader does this.
    /// In a leaderless committee, the task goes to the member that would be the leader if the
    /// committee had one.
    fn pushes(&self) -> bool {
        let leader = self.view.member(self.ordering.regency().1);
        let mut unseated = self.catchup.observers();
        leader == Some(self.options.me) && unseated.any(|member| self.is_pushed_to(member))
    }

    /// Collects a decided block for the next broadcast to observers. Call this before its batches
    /// leave the pool.
    pub(crate) fn gather_block(&mut self, block: &Block) {
        if self.pushes() {
            let digests = named(&block.body);
            let batches = digests.iter().filter_map(|digest| self.pool.get(digest));
            let batches = batches.map(|batch| batch.bytes.clone()).collect();
            self.spreading.gathered.add(block.clone(), batches);
        }
    }

    /// Announces a new certificate to the members that are not on the committee.
    pub(crate) fn spread(&mut self, now: Time, certificate: &Certificate, out: &mut Out) {
        let mut is_any_pushed_to = false;
        for member in self.catchup.observers() {
            if self.is_pushed_to(member) {
                is_any_pushed_to = true
            } else {
                out.send(To::One(*member), Message::Certificate(certificate.clone()))
            }
        }
        if is_any_pushed_to && self.spreading.reminder.is_none() {
            self.arm_reminder(certificate.clone(), out);
        }
        let has_blocks = self.spreading.gathered.certify(certificate);
        self.spreading.is_due =
            !has_blocks && (self.spreading.is_due || self.ordering.is_leading());
        // Broadcast the last block of a view at once, because one message cannot contain blocks
        // from two views, and observers need this block to enter the next view.
        if has_blocks && (!self.spreading.is_armed || self.handover.has_last()) {
            self.push(now, out);
        } else if self.spreading.is_due {
            self.arm_tell(out);
        }
    }

    /// Sends the broadcasts that accumulated while [`Timer::Tell`] was running.
    pub(crate) fn spread_newest(&mut self, now: Time, out: &mut Out) {
        self.spreading.is_armed = false;
        self.push(now, out);
        let is_due = std::mem::take(&mut self.spreading.is_due);
        if let Some(certificate) = self.certificate().filter(|_| is_due) {
            let bytes = Bytes::from(codec::encode(certificate));
            self.overlay(now, OverlayInput::Broadcast(bytes), out);
        }
    }

    fn push(&mut self, now: Time, out: &mut Out) {
        for bytes in self.spreading.gathered.take() {
            self.overlay(now, OverlayInput::Broadcast(bytes), out);
            self.arm_tell(out);
        }
    }

    fn arm_tell(&mut self, out: &mut Out) {
        if !std::mem::replace(&mut self.spreading.is_armed, true) {
            out.arm(Timer::Tell, SPREAD_EVERY);
        }
    }

    fn arm_reminder(&mut self, certificate: Certificate, out: &mut Out) {
        if self.view.seat_of(&self.options.me).is_some() {
            self.spreading.reminder = Some(certificate);
            out.arm(Timer::Remind, REMIND_AFTER);
        }
    }

    /// Sends a recent certificate directly to the observers, so that an observer that missed the
    /// broadcast can fetch the blocks.
    pub(crate) fn remind(&mut self, out: &mut Out) {
        let Some(certificate) = self.spreading.reminder.take() else {
            return;
        };
        let unseated = self.catchup.observers();
        for member in unseated.filter(|member| self.is_pushed_to(member)) {
            out.send(To::One(*member), Message::Certificate(certificate.clone()));
        }
        let is_newer = |newest: &&Certificate| newest.ballot.height > certificate.ballot.height;
        if let Some(newest) = self.certificate().filter(is_newer).cloned() {
            self.arm_reminder(newest, out);
        }
    }

    /// Handles the blocks, batches or certificate that `who` has broadcast.
    pub(crate) fn on_delivery(&mut self, now: Time, who: MemberId, bytes: &Bytes, out: &mut Out) {
        let taken = match Parcel::from_bytes(bytes) {
            Some(Ok(parcel)) => self.on_parcel(now, who, parcel, out),
            Some(Err(why)) => Err(why.into()),
            None => match codec::decode(bytes, CERTIFICATE_BYTES_MAX) {
                Ok(certificate) => self.take_certificate(now, certificate, out),
                Err(why) => Err(why.into()),
            },
        };
        match taken {
            Ok(()) => {}
            Err(HearError::OtherView { got }) => self.on_elsewhere(now, who, got, out),
            Err(why) if why.is_innocent() => {}
            Err(_) => {
                let (kind, evidence) = (FaultKind::BadMessage, None);
                let fault = Fault {
                    who,
                    kind,
                    evidence,
                };
                self.fault(fault, out);
            }
        }
    }

    fn on_parcel(
        &mut self,
        now: Time,
        who: MemberId,
        parcel: Parcel,
        out: &mut Out,
    ) -> Result<(), HearError> {
        // Committee members do not need broadcast blocks, because they take part in deciding them.
        let follows = self.view.seat_of(&self.options.me).is_none();
        let follows = follows && self.gate.is_none() && !self.chain.has_halted;
        if follows && self.view.seat_of(&who).is_some() {
            self.spreading.pushed.keep(who, parcel.batches);
        }
        let Some(extent) = parcel.extent else {
            return Ok(());
        };
        let ballot = extent.certificate.ballot;
        if follows && ballot.view == self.view.id() && ballot.height > self.chain.reach() {
            return self.take_extent(now, who, extent, out);
        }
        self.take_certificate(now, extent.certificate, out)
    }

    fn take_extent(
        &mut self,
        now: Time,
        who: MemberId,
        extent: Extent,
        out: &mut Out,
    ) -> Result<(), HearError> {
        let message = Message::Extent(extent);
        if let Heard::Extent(extent) = self.frame_checker().hear_message(&who, message)? {
            let certificate = vouch(extent.certificate.clone());
            self.catch_up(now, Input::Pushed, out);
            self.on_extent(now, extent, out);
            // If there is a gap between our chain and these blocks, they were ignored above.
            // Handling the certificate then makes us fetch them.
            self.on_certificate(now, certificate, out);
        }
        Ok(())
    }

    fn take_certificate(
        &mut self,
        now: Time,
        certificate: Certificate,
        out: &mut Out,
    ) -> Result<(), HearError> {
        let is_old = certificate.ballot.height <= self.certified()
            && self.witnessed.rival(block_of(&certificate)).is_none();
        if !is_old {
            let certificate = self.frame_checker().certificate(certificate)?;
            self.on_certificate(now, certificate, out);
        }
        Ok(())
    }

    /// Finds the batches that the next `blocks_max` pending blocks refer to, and moves them from
    /// the buffer of broadcast batches into the pool.
    pub(crate) fn take_pushed_batches(&mut self, now: Time, blocks_max: usize, out: &mut Out) {
        if self.spreading.pushed.is_empty() {
            return;
        }
        let next = self.chain.pending.iter().take(blocks_max);
        let next = next.map(|(height, source)| (*height, named(source.body())));
        for (height, digests) in next.collect::<Vec<(Height, Vec<Digest>)>>() {
            let pushed = &mut self.spreading.pushed;
            let here: Vec<_> = digests.iter().filter_map(|one| pushed.take(one)).collect();
            if !here.is_empty() {
                self.pool.mark_proposed(height, &digests);
            }
            for (from, bytes) in here {
                self.take_batch(now, from, bytes, out);
            }
        }
    }

    /// Adds a batch that arrived by broadcast to the pool without verifying its signatures. That is
    /// safe because a decided block contains the batch's digest, so correct committee members have
    /// verified the signatures.
    fn take_batch(&mut self, now: Time, from: MemberId, bytes: Bytes, out: &mut Out) {
        let bounds = self.options.genesis.parameters.bounds();
        let Ok((batch, _)) = CheckedBatch::decode(bytes.clone(), self.view.chain(), &bounds) else {
            return;
        };
        let digest = batch.digest;
        if self.pool.add(from, vouch(batch), now) == Taken::New {
            out.save(Record::Batch(bytes));
            self.on_arrived(now, &digest, out);
        }
    }
}
