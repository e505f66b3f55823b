//! Connects the replica to the finality gate, which holds back certified blocks until all members
//! have run consensus on them. The crate's top-level `gate` module describes the protocol.

use bytes::Bytes;
use consortium_committee::{Certificate, Height, MemberId, ViewId};
use consortium_consensus::{EngineInput, EngineOutput, Item};
use consortium_crypto::internal::vouch;
use consortium_crypto::{PublicKey, Verified};
use consortium_fsm::NormalState;
use consortium_machine::{Time, To};

use super::{Consortium, Out};
use crate::contract::{Change, Event, FaultKind, Timer, Wanted};
use crate::forks::block_of;
use crate::gate::{Context, Gate, Say};
use crate::message::{Extent, Message};

const NO_GATE: &str = "this replica must run a second consensus engine to finalize blocks";

impl Consortium {
    pub(super) fn gate_mut(&mut self) -> &mut Gate {
        self.gate.as_mut().expect(NO_GATE)
    }

    /// Returns the finality gate, together with the parts of the replica's state that it reads.
    fn gate(&mut self) -> (&mut Gate, Context<'_>) {
        let context = Context {
            certified: self.certified(),
            is_lagging: self.is_lagging(),
            witnessed: &self.witnessed,
            connected: self.catchup.connected(),
        };
        (self.gate.as_mut().expect(NO_GATE), context)
    }

    /// Restores the finality gate's progress from its saved records, and starts the engine.
    pub(super) fn start_gate(&mut self, now: Time, out: &mut Out) {
        for certificate in self.gate_mut().resume() {
            self.witness(now, &certificate, out);
        }
        self.start_engine(now, out);
    }

    /// Replaces the finality gate at the start of a new view. `listed` contains the identity keys
    /// of the new view's participants.
    pub(super) fn enter_gate(&mut self, now: Time, listed: Vec<PublicKey>, out: &mut Out) {
        let Some(gate) = &mut self.gate else { return };

        let early = gate.enter(&self.view, listed);
        self.renew_engine(now, out);
        for (from, frame) in early {
            self.on_gate_frame(now, from, &frame, out);
        }
    }

    /// Advances the finality gate as far as its new information allows: counts announcements,
    /// certifies final blocks and submits the newest certificate to the engine.
    pub(super) fn pass_gate(&mut self, now: Time, out: &mut Out) {
        while self.gate.as_mut().is_some_and(Gate::take_dirty) {
            if self.has_left_gate() {
                return;
            }

            self.count_announcements(now, out);
            self.release_extents(now, out);
            self.certify_finals(now, out);
            self.submit_newest(now, out);

            let resend = self.options.resend;
            let (gate, context) = self.gate();
            gate.arm(resend, &context, out);
        }
    }

    /// Returns whether consensus cannot continue until the finality protocol has made a certified
    /// block final. If so, the leader is not to blame for the delay.
    pub(super) fn waits_for_gate(&self) -> bool {
        let certified = self.certified();
        let most = certified.plus(self.options.genesis.parameters.ahead_max.into());
        let is_full = self.ordering.decided() >= most || self.handover.has_last();
        self.gate.is_some() && is_full && self.witnessed.above(certified).next().is_some()
    }

    /// Returns whether we have stopped taking part in the finality protocol. A member that halted
    /// because of a fork continues, to help the others choose a branch.
    fn has_left_gate(&self) -> bool {
        self.is_paused() || (self.chain.has_halted() && self.witnessed.fork().is_none())
    }

    /// Handles a frame of the finality protocol from another member.
    pub(super) fn on_gate_frame(
        &mut self,
        now: Time,
        from: MemberId,
        frame: &Bytes,
        out: &mut Out,
    ) {
        let Some((view, say)) = Say::from_bytes(frame) else {
            self.faults
                .report_unproved(from, FaultKind::BadMessage, out);
            return;
        };
        if self.is_paused() && !matches!(say, Say::Ask(_)) {
            return;
        }

        let takes_part = self.gate_mut().takes_part(&from);
        match say {
            Say::Final(block) => self.gate_mut().on_final(from, block),
            Say::Ask(height) => self.on_ask(now, from, view, height, out),
            _ if view < self.view.id() => {} // If the sender needs a response, it will ask.
            _ if view == self.view.id().next() && self.handover.has_last() => {
                self.gate_mut().keep_early(from, frame);
            }
            _ if view > self.view.id() => self.on_elsewhere(now, from, view, out),
            // Ignore engine messages while we lag, because the journal would grow with every block
            // that we have not executed.
            Say::Engine(bytes) if takes_part && !self.is_lagging() => {
                self.drive_gate_engine(now, EngineInput::Message { from, bytes }, out);
            }
            Say::Agreed(block) if takes_part => self.gate_mut().on_agreed(from, block),
            Say::Engine(_) | Say::Agreed(_) => {}
            Say::Offer(shown, headers) => match self.witness_unchecked(now, shown, out) {
                Some(certificate) => {
                    self.gate_mut().link(block_of(&certificate), headers);
                    self.gate_mut().mark_dirty();
                }
                None => self
                    .faults
                    .report_unproved(from, FaultKind::BadMessage, out),
            },
        }
    }

    fn on_ask(&mut self, now: Time, from: MemberId, view: ViewId, height: Height, out: &mut Out) {
        if height <= self.certified() {
            out.emit(Event::Serve(from, Wanted::Final(height)));
        }

        if view != self.view.id() {
            return self.on_elsewhere(now, from, view, out);
        }

        if let Some(certificate) = self.ordering.certificate() {
            out.send(To::One(from), Message::Certificate(certificate.clone()));
        }
        self.gate_mut().send_agreed(from, out);
    }

    /// Handles the finality gate's timer: replaces a stuck engine, retransmits, and counts a tick
    /// for the fetched blocks that wait to become final.
    pub(super) fn on_gate_tick(&mut self, now: Time, out: &mut Out) {
        if self.gate.is_none() {
            return;
        }

        let (gate, context) = self.gate();
        let unconfirmed = gate.unconfirmed(&context);
        if gate.tick(unconfirmed.is_some(), &context) {
            self.renew_engine(now, out);
        }

        let (gate, context) = self.gate();
        gate.retransmit(unconfirmed.as_ref(), &context, out);
        gate.age_extents(out);
    }

    /// Advances the newest agreed block and the newest final block, according to the announcements
    /// that we have received.
    fn count_announcements(&mut self, now: Time, out: &mut Out) {
        for next in [Gate::next_emitted, Gate::next_agreed] {
            let (gate, context) = self.gate();
            if let Some(certificate) = next(gate, &context) {
                self.agree(now, &certificate, out);
            }
        }

        let (gate, context) = self.gate();
        if let Some(certificate) = gate.next_final(&context) {
            self.finalise(now, certificate, out);
        }
    }

    /// Records a block that the members agreed on. Halts if it conflicts with an earlier one.
    fn agree(&mut self, now: Time, certificate: &Certificate, out: &mut Out) {
        let (height, digest) = block_of(certificate);
        let (gate, context) = self.gate();
        if gate.conflicts((height, digest)) {
            return self.halt_at(now, height, Some(digest), out);
        }

        gate.agree(certificate, &context, out);
    }

    fn finalise(&mut self, now: Time, certificate: Certificate, out: &mut Out) {
        self.agree(now, &certificate, out);
        self.gate_mut().finalise(&certificate);
        self.on_certificate(now, vouch(certificate), out);
    }

    /// Handles a fetched range of blocks, which may execute only once it is known to be final.
    pub(super) fn hold_extent(
        &mut self,
        now: Time,
        from: MemberId,
        extent: Verified<Extent>,
        out: &mut Out,
    ) {
        self.gate_mut()
            .on_final(from, block_of(&extent.certificate));
        self.witness(now, &extent.certificate, out);

        let (gate, context) = self.gate();
        if let Some(extent) = gate.hold(from, extent, &context, out) {
            self.release(now, extent, out);
        }
    }

    fn release_extents(&mut self, now: Time, out: &mut Out) {
        for from in self.gate_mut().held_senders() {
            let (gate, context) = self.gate();
            if let Some(extent) = gate.recheck(from, &context) {
                self.release(now, extent, out);
            }
        }
    }

    fn release(&mut self, now: Time, extent: Verified<Extent>, out: &mut Out) {
        let certificate = extent.certificate.clone();

        // Add the headers first, so that a conflict with the agreed chain is detected before
        // anything executes.
        let headers = extent.blocks.iter().rev().map(|block| block.header.clone());
        self.gate_mut().link(block_of(&certificate), headers);
        self.agree(now, &certificate, out);

        if !self.chain.has_halted() {
            self.on_extent(now, extent, out);
            self.finalise(now, certificate, out);
        }
    }

    /// Certifies the final blocks that we have executed, and halts if our header differs from a
    /// final one.
    fn certify_finals(&mut self, now: Time, out: &mut Out) {
        let applied = self.chain.height();
        for (height, certificate) in self.gate_mut().take_finals(applied) {
            let digest = certificate.ballot.digest;
            match self.chain.digest_at(height) {
                _ if self.chain.has_halted() || height <= self.certified() => {}
                Some(ours) if ours == digest => self.certify_up_to(now, certificate, out),
                Some(_) => self.halt_at(now, height, Some(digest), out),
                None => {} // The height is below the snapshot from which we started.
            }
        }

        // After a fork, we take part only until one of the two blocks is final.
        let fork = self.witnessed.fork();
        if fork.is_some_and(|[first, _]| first.ballot.height <= self.certified()) {
            self.stop(now, out);
        }
    }

    /// Records the certificate `last`, and also the earlier certificates that the finality engine
    /// skipped. We need the earlier ones to serve blocks to other members. Each response must end
    /// at a certified block and fit in one frame, so stored certificates must not be too far apart.
    fn certify_up_to(&mut self, now: Time, last: Certificate, out: &mut Out) {
        let block = block_of(&last);
        let is_covered = |held: &&Certificate| {
            let (height, digest) = block_of(held);
            height < block.0 && self.chain.digest_at(height) == Some(digest)
        };

        let covered = self.witnessed.above(self.certified()).filter(is_covered);
        for certificate in covered.cloned().chain([last]).collect::<Vec<_>>() {
            self.certify(now, certificate, out);
        }

        self.gate_mut().on_certified(block);
    }

    fn submit_newest(&mut self, now: Time, out: &mut Out) {
        let offers = self.seat().is_some() && self.catchup.observers().next().is_some();
        let (gate, context) = self.gate();
        let Some(certificate) = gate.next_submission(&context) else {
            return;
        };

        // Members outside the committee do not see the votes, so committee members send them the
        // certificate.
        if offers {
            let offer = gate.offer(&certificate, &context);
            for member in self.catchup.observers() {
                out.send(To::One(*member), offer.clone());
            }
        }

        self.gate_mut().submit(certificate, out);
        self.submit_to_engine(now, out);
    }

    /// Creates and starts a new engine. If that fails, this member relies on the other
    /// participants' reports to learn which blocks are final.
    fn renew_engine(&mut self, now: Time, out: &mut Out) {
        let Some(gate) = &mut self.gate else { return };

        match gate.make_engine(&self.options, &self.view) {
            Ok(()) => self.start_engine(now, out),
            Err(error) => out.emit(Event::Changed(Change::EngineRefused(error.to_string()))),
        }
    }

    fn start_engine(&mut self, now: Time, out: &mut Out) {
        self.drive_gate_engine(now, EngineInput::Start, out);
        self.submit_to_engine(now, out);
    }

    fn submit_to_engine(&mut self, now: Time, out: &mut Out) {
        let (gate, context) = self.gate();
        if let Some(item) = gate.submission(&context) {
            self.drive_gate_engine(now, EngineInput::Submit(item), out);
        }
    }

    /// Passes one input to the engine and executes its outputs.
    pub(super) fn drive_gate_engine(&mut self, now: Time, input: EngineInput, out: &mut Out) {
        // If our log was rolled back, the engine's journal is incomplete too, so the engine must
        // stop.
        if self.has_left_gate() || self.ordering.normal_state() == (NormalState::Wiped {}) {
            return self.gate_mut().engine().replace(None);
        }

        let outputs = self.gate_mut().engine().handle(now, input);
        self.on_gate_outputs(now, outputs, out);
    }

    pub(super) fn on_gate_outputs(&mut self, now: Time, outputs: Vec<EngineOutput>, out: &mut Out) {
        for output in outputs {
            match output {
                EngineOutput::Save(record) => self.gate_mut().save(record, out),
                EngineOutput::Send { to, bytes } => self.gate_mut().send(to, bytes, out),
                EngineOutput::Arm { timer, after } => out.arm(Timer::Engine(timer), after),
                EngineOutput::Cancel(timer) => out.cancel(Timer::Engine(timer)),
                EngineOutput::Emit(agreed) => self.on_emission(now, &agreed.item, out),
                EngineOutput::Fault(fault) => self.on_engine_fault(now, &fault, out),
            }
        }
    }

    fn on_emission(&mut self, now: Time, item: &Item, out: &mut Out) {
        let block = (Height(item.place), item.digest);
        let certificate = self.witness_payload(now, &item.payload, out);
        if certificate.as_ref().map(block_of) != Some(block) {
            return self.halt_at(now, block.0, None, out);
        }
        self.gate_mut().on_emitted(block);
    }
}
