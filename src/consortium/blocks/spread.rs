//! Spreading: how certified blocks come to those who have no seat.
//!
//! In: blocks and certificates of this member, deliveries of the overlay.
//! Out: certificates on links, broadcasts. Holds: the overlay vouches for who said something, never
//! for what it says; whoever it does not reach is told of the certificate on a link, and pulls.
//! Elsewhere: hosting the overlay (`overlay`), parcels (`parcel`), pulling (`catchup`).
//!
//! Where the overlay reaches observers, whoever leads *pushes* blocks and their batches through it,
//! so that each member gets one copy and no seat serves all of them. Those who run the same overlay
//! are then only *reminded* of a certificate, late enough to have its blocks. Everybody else is
//! told of each certificate at once and pulls the blocks from a seat.

use bytes::Bytes;

use super::apply::named;
use super::parcel::{Gathered, Parcel, PushedBatches};
use crate::blocks::{CheckedBatch, codec};
use crate::committee::{Certificate, Height, MemberId};
use crate::consortium::catchup::machine::Input;
use crate::consortium::contract::{Fault, FaultKind, Record, Timer};
use crate::consortium::forks::block_of;
use crate::consortium::message::{Block, Extent, HearError, Heard, Message};
use crate::consortium::pool::Taken;
use crate::consortium::replica::{Consortium, Out};
use crate::crypto::{Digest, Verified};
use crate::machine::{Span, Time, To};
use crate::membership::OverlayInput;

/// Bytes of an encoded certificate, at most.
pub(super) const CERTIFICATE_BYTES_MAX: usize = 64 << 10;
/// Certificates and blocks are broadcast this often at most.
const SPREAD_EVERY: Span = Span::from_ms(50);
/// How old a certificate is when a seat reminds of it, and how often one does at most.
const REMIND_AFTER: Span = Span::from_ms(400);

/// What is on its way into the overlay and out of it.
#[derive(Debug, Default)]
pub(crate) struct Spreading {
    /// Whether [`Timer::Tell`] runs.
    is_armed: bool,
    /// Whether a certificate waits for it that goes without blocks.
    is_due: bool,
    gathered: Gathered,
    pushed: PushedBatches,
    /// What [`Timer::Remind`] sends, while that runs.
    reminder: Option<Certificate>,
}

impl Consortium {
    /// Whether blocks come to `member` through the overlay. Behind a gate a certificate makes no
    /// block final, and the gate has its own offers.
    fn is_pushed_to(&self, member: &MemberId) -> bool {
        let carries = self.plugins.overlay.offers().observers && self.gate.is_none();
        carries && self.plugins.overlay.shares(member)
    }

    /// Whether we push; where nobody leads, the seat does that would.
    fn pushes(&self) -> bool {
        let leader = self.view.member(self.ordering.regency().1);
        let mut unseated = self.catchup.observers();
        leader == Some(self.options.me) && unseated.any(|member| self.is_pushed_to(member))
    }

    /// A block that was decided here is applied, and its batches are still in the pool.
    pub(crate) fn gather_block(&mut self, block: &Block) {
        if self.pushes() {
            let digests = named(&block.body);
            let batches = digests.iter().filter_map(|digest| self.pool.get(digest));
            let batches = batches.map(|batch| batch.bytes.clone()).collect();
            self.spreading.gathered.add(block.clone(), batches);
        }
    }

    /// Tells others of a new certificate.
    pub(crate) fn spread(&mut self, now: Time, certificate: &Certificate, out: &mut Out) {
        let mut is_any_pushed_to = false;
        for member in self.catchup.observers() {
            match self.is_pushed_to(member) {
                true => is_any_pushed_to = true,
                false => out.send(To::One(*member), Message::Certificate(certificate.clone())),
            }
        }
        if is_any_pushed_to && self.spreading.reminder.is_none() {
            self.arm_reminder(certificate.clone(), out);
        }
        let has_blocks = self.spreading.gathered.certify(certificate);
        self.spreading.is_due =
            !has_blocks && (self.spreading.is_due || self.ordering.is_leading());
        // An extent is of one view, and those who wait for the next one should not wait for this.
        if has_blocks && (!self.spreading.is_armed || self.handover.has_last()) {
            self.push(now, out);
        } else if self.spreading.is_due {
            self.arm_tell(out);
        }
    }

    /// The pause between two broadcasts is over.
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

    /// The overlay has had its time: whoever it missed learns what to pull.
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

    /// A member broadcast a parcel or a certificate.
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
        // Seats decide blocks themselves.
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
            let certificate = Verified::vouch(extent.certificate.clone());
            self.catch_up(now, Input::Pushed, out);
            self.on_extent(now, extent, out);
            // Behind a gap the blocks were not taken, and this has them pulled.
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

    /// Moves pushed batches into the pool that one of the next `blocks_max` blocks names.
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

    /// A decided block names these bytes, so correct seats have checked their signatures.
    fn take_batch(&mut self, now: Time, from: MemberId, bytes: Bytes, out: &mut Out) {
        let bounds = self.options.genesis.parameters.bounds();
        let Ok((batch, _)) = CheckedBatch::decode(bytes.clone(), self.view.chain(), &bounds) else {
            return;
        };
        let digest = batch.digest;
        if self.pool.add(from, Verified::vouch(batch), now) == Taken::New {
            out.save(Record::Batch(bytes));
            self.on_arrived(now, &digest, out);
        }
    }
}
