//! Runs the gossip overlay, and uses it to send certified blocks to the observers.
//!
//! `blocks::spread` describes how observers get their blocks. User events wait in a bounded queue
//! until the driver collects them. If the overlay suspects that a peer has failed, that only
//! affects which peers we ask for data.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_blocks::{CheckedBatch, codec};
use consortium_committee::{Certificate, Height, MemberId};
use consortium_crypto::Digest;
use consortium_crypto::internal::vouch;
use consortium_machine::{Outbox, Time, To};
use consortium_membership::List;
use consortium_membership::register::Register;
use consortium_overlays::{Notice, Overlay, OverlayInput, OverlayOutput, UserEvent};

use super::{Consortium, Out};
use crate::blocks::chain::named;
use crate::blocks::parcel::Parcel;
use crate::blocks::spread::CERTIFICATE_BYTES_MAX;
use crate::catchup::machine::Input;
use crate::contract::{Change, Event, FaultKind, Record, Timer};
use crate::forks::block_of;
use crate::message::{Extent, HearError, Heard, Message};
use crate::pool::Taken;

impl Consortium {
    /// Returns the overlay, for read-only queries.
    pub fn hosted_overlay(&self) -> &dyn Overlay {
        self.overlay.get()
    }

    /// Passes a notice to the overlay. This may be called before the replica has started.
    pub fn tell_overlay(&mut self, now: Time, notice: Notice, out: &mut Outbox<Self>) {
        if let Notice::Observers(observers) = notice {
            self.overlay.set_observers(observers);
            return self.resend_member_list(now, out);
        }

        let outputs = self.overlay.notice(now, notice);
        self.on_overlay_outputs(now, outputs, out);
    }

    /// Records whether `member` runs the same overlay as we do. By default, every member is assumed
    /// to run it.
    pub fn set_shares_overlay(
        &mut self,
        now: Time,
        member: MemberId,
        shares: bool,
        out: &mut Outbox<Self>,
    ) {
        if self.overlay.set_shares(member, shares) {
            // Stop suspecting this member. It seemed silent only because it runs a different
            // overlay. Our overlay will never hear from it, so the suspicion would otherwise last
            // forever.
            self.catchup.suspect(member, false);
            self.resend_member_list(now, out);
        }
    }

    /// Limits the peers that the overlay chooses as neighbours, or lifts the limit. Other peers can
    /// still choose this member.
    pub fn set_overlay_candidates(
        &mut self,
        now: Time,
        candidates: Option<BTreeSet<MemberId>>,
        out: &mut Outbox<Self>,
    ) {
        let connected = self.catchup.connected();
        let outputs = self.overlay.set_candidates(now, candidates, connected);
        self.on_overlay_outputs(now, outputs, out);
    }

    /// Returns whether all members agree on each block, for which they need links to each other.
    pub fn has_group_engine(&self) -> bool {
        self.gate.is_some()
    }

    /// Broadcasts a user event, and also delivers it locally.
    pub fn send_user_event(&mut self, now: Time, event: UserEvent, out: &mut Outbox<Self>) {
        self.drive_overlay(now, OverlayInput::Broadcast(event.to_bytes()), out);
        self.overlay.keep_user_event(self.options.me, event);
    }

    /// Removes and returns the oldest delivered user event, with its sender.
    pub fn take_user_event(&mut self) -> Option<(MemberId, UserEvent)> {
        self.overlay.take_user_event()
    }

    /// See [`Overlay::take_kept`].
    pub fn take_overlay_kept(&mut self) -> Option<Bytes> {
        self.overlay.get_mut().take_kept()
    }

    /// Updates our membership list and the overlay after the block at `height` has changed the
    /// on-chain membership state.
    pub(super) fn follow_register(
        &mut self,
        now: Time,
        height: Height,
        register: &Register,
        out: &mut Out,
    ) {
        let list = List::of(register, height).expect("member ids must be digests of distinct keys");
        let followed = self.roster.replace(list);
        followed.expect("the membership list's height must increase with each update");

        self.count_losses();
        self.send_member_list(now, out);
    }

    fn resend_member_list(&mut self, now: Time, out: &mut Out) {
        if self.overlay.has_started() {
            self.send_member_list(now, out);
        }
    }

    /// Passes the current membership list and the configured observers to the overlay.
    pub(super) fn send_member_list(&mut self, now: Time, out: &mut Out) {
        let members = self.roster.list().identities();
        let connected = self.catchup.connected();
        let outputs = self.overlay.list(now, members, connected);
        self.on_overlay_outputs(now, outputs, out);
    }

    /// Passes one input to the overlay and executes its outputs.
    pub(super) fn drive_overlay(&mut self, now: Time, input: OverlayInput, out: &mut Out) {
        let outputs = self.overlay.handle(now, input);
        self.on_overlay_outputs(now, outputs, out);
    }

    fn on_overlay_outputs(&mut self, now: Time, outputs: Vec<OverlayOutput>, out: &mut Out) {
        for output in outputs {
            match output {
                OverlayOutput::Send { to, bytes } => out.send(To::One(to), Message::Overlay(bytes)),
                OverlayOutput::Arm { timer, after } => out.arm(Timer::Overlay(timer), after),
                OverlayOutput::Cancel(timer) => out.cancel(Timer::Overlay(timer)),
                OverlayOutput::Deliver { origin, bytes } => match UserEvent::from_bytes(&bytes) {
                    Some(event) => self.overlay.keep_user_event(origin, event),
                    None => self.on_delivery(now, origin, &bytes, out),
                },
                // The overlay cannot tell a failed link from one that was closed as unneeded.
                OverlayOutput::Suspect(_) if self.overlay.is_sparse() => {}
                OverlayOutput::Trust(member) if self.overlay.is_sparse() => {
                    self.catchup.suspect(member, false);
                }
                OverlayOutput::Suspect(member) => {
                    self.catchup.suspect(member, true);
                    out.emit(Event::Changed(Change::Reached(member, false)));
                }
                OverlayOutput::Trust(member) => {
                    self.catchup.suspect(member, false);
                    out.emit(Event::Changed(Change::Reached(member, true)));
                }
                OverlayOutput::Fault(fault) => {
                    self.faults
                        .report_unproved(fault.who, FaultKind::BadMessage, out);
                }
            }
        }
    }

    /// Returns whether `member` receives blocks by overlay broadcast. This is always false if the
    /// ledger runs a finality protocol among all members (see `gate`). In that case a certificate
    /// alone does not make a block final, and the finality protocol distributes the certificates
    /// itself.
    fn is_pushed_to(&self, member: &MemberId) -> bool {
        let carries = self.overlay.get().offers().observers && self.gate.is_none();
        carries && self.overlay.shares(member)
    }

    /// Returns whether we are the member that broadcasts blocks to observers. The leader does this.
    /// In a leaderless committee, the task goes to the member that would be the leader if the
    /// committee had one.
    pub(super) fn pushes(&self) -> bool {
        let mut observers = self.catchup.observers();
        self.leader() == Some(self.options.me) && observers.any(|member| self.is_pushed_to(member))
    }

    /// Announces a new certificate to the members that are not on the committee.
    pub(super) fn spread(&mut self, now: Time, certificate: &Certificate, out: &mut Out) {
        let mut is_any_pushed_to = false;
        for member in self.catchup.observers() {
            if self.is_pushed_to(member) {
                is_any_pushed_to = true;
            } else {
                out.send(To::One(*member), Message::Certificate(certificate.clone()));
            }
        }

        if is_any_pushed_to && self.seat().is_some() {
            self.spreading.schedule_reminder(certificate, out);
        }

        let is_leading = self.ordering.is_leading();
        let ends_view = self.handover.has_last();
        let parcels = self
            .spreading
            .on_certified(certificate, is_leading, ends_view, out);
        self.push(now, parcels, out);
    }

    /// Sends the broadcasts that accumulated while [`Timer::Tell`] was running.
    pub(super) fn spread_newest(&mut self, now: Time, out: &mut Out) {
        let parcels = self.spreading.on_timer();
        self.push(now, parcels, out);

        if self.spreading.take_due()
            && let Some(certificate) = self.certificate()
        {
            let bytes = Bytes::from(codec::encode(certificate));
            self.drive_overlay(now, OverlayInput::Broadcast(bytes), out);
        }
    }

    fn push(&mut self, now: Time, parcels: Vec<Bytes>, out: &mut Out) {
        for bytes in parcels {
            self.drive_overlay(now, OverlayInput::Broadcast(bytes), out);
            self.spreading.arm(out);
        }
    }

    /// Sends a recent certificate directly to the observers, so that an observer that missed the
    /// broadcast can fetch the blocks.
    pub(super) fn remind(&mut self, out: &mut Out) {
        let Some(certificate) = self.spreading.take_reminder() else {
            return;
        };

        let observers = self.catchup.observers();
        for member in observers.filter(|member| self.is_pushed_to(member)) {
            out.send(To::One(*member), Message::Certificate(certificate.clone()));
        }

        if self.seat().is_some()
            && let Some(newest) = self.certificate()
            && newest.ballot.height > certificate.ballot.height
        {
            let newest = newest.clone();
            self.spreading.schedule_reminder(&newest, out);
        }
    }

    /// Handles the blocks, batches or certificate that the member `who` has broadcast.
    fn on_delivery(&mut self, now: Time, who: MemberId, bytes: &Bytes, out: &mut Out) {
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
            Err(_) => self.faults.report_unproved(who, FaultKind::BadMessage, out),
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
        let follows = self.seat().is_none() && self.gate.is_none() && !self.chain.has_halted();
        if follows && self.view.seat_of(&who).is_some() {
            self.spreading.pushed().keep(who, parcel.batches);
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
        if is_old {
            return Ok(());
        }

        let certificate = self.frame_checker().certificate(certificate)?;
        self.on_certificate(now, certificate, out);
        Ok(())
    }

    /// Finds the batches that the next `blocks_max` pending blocks refer to, and moves them from
    /// the buffer of broadcast batches into the pool.
    pub(super) fn take_pushed_batches(&mut self, now: Time, blocks_max: usize, out: &mut Out) {
        if self.spreading.pushed().is_empty() {
            return;
        }

        let next = self.chain.pending().iter().take(blocks_max);
        let next = next.map(|(height, block)| (*height, named(block.body())));
        for (height, digests) in next.collect::<Vec<(Height, Vec<Digest>)>>() {
            let pushed = self.spreading.pushed();
            let here: Vec<_> = digests
                .iter()
                .filter_map(|digest| pushed.take(digest))
                .collect();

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
