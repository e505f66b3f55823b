//! Runs the plug-in consensus engines: one makes certified blocks final, and one orders blocks
//! without a leader. If finality needs agreement among the members, `gate` runs that engine.

use consortium_blocks::codec;
use consortium_committee::{Certificate, Height};
use consortium_consensus::{EngineFault, EngineFaultKind, EngineInput, EngineOutput};
use consortium_machine::{Time, To};

use super::{Consortium, Out};
use crate::blocks::plugins::item_of;
use crate::blocks::spread::CERTIFICATE_BYTES_MAX;
use crate::contract::{FaultKind, Timer};
use crate::gate::Gate;
use crate::hosted::{Hosted, Job};
use crate::journal::Owner;
use crate::leaderless::Leaderless;
use crate::message::Message;

impl Consortium {
    /// Starts the finality protocol (the group engine) and the gossip overlay.
    pub(super) fn start_plugins(&mut self, now: Time, out: &mut Out) {
        match self.gate {
            Some(_) => self.start_gate(now, out),
            None => self.drive_finality(now, EngineInput::Start, out),
        }
        self.send_member_list(now, out);
    }

    /// Submits a certificate that matches our header to the finality protocol (the group engine).
    pub(super) fn submit_for_finality(
        &mut self,
        now: Time,
        certificate: &Certificate,
        out: &mut Out,
    ) {
        self.drive_finality(now, EngineInput::Submit(item_of(certificate)), out);
    }

    /// Passes one input to the finality engine and executes its outputs.
    pub(super) fn drive_finality(&mut self, now: Time, input: EngineInput, out: &mut Out) {
        let Some(engine) = &mut self.direct_engine else {
            return self.drive_gate_engine(now, input, out);
        };

        for output in engine.handle(now, input) {
            match output {
                EngineOutput::Save(record) => {
                    if let Some(engine) = &mut self.direct_engine {
                        engine.save(record, self.chain.height(), out);
                    }
                }
                EngineOutput::Send { to, bytes } => out.send(to, Message::Engine(bytes)),
                EngineOutput::Arm { timer, after } => out.arm(Timer::Engine(timer), after),
                EngineOutput::Cancel(timer) => out.cancel(Timer::Engine(timer)),
                EngineOutput::Emit(agreed) => {
                    let decoded = codec::decode(&agreed.item.payload, CERTIFICATE_BYTES_MAX);
                    // This cannot fail, because the engine emits the certificate that we submitted.
                    if let Ok(certificate) = decoded {
                        self.certify(now, certificate, out);
                    }
                }
                EngineOutput::Fault(fault) => self.on_engine_fault(now, &fault, out),
            }
        }
    }

    /// Handles a fault that an engine has detected.
    pub(super) fn on_engine_fault(&mut self, now: Time, fault: &EngineFault, out: &mut Out) {
        let kind = match fault.what {
            EngineFaultKind::DeadView => return self.on_dead_view(now, &fault.evidence, out),
            EngineFaultKind::Equivocation => FaultKind::Equivocation,
            EngineFaultKind::BadMessage => FaultKind::BadMessage,
        };

        if let Some(who) = fault.who {
            self.faults.report_unproved(who, kind, out);
        }
    }

    /// Does whatever the last input has made possible: restarts the engine if it is behind the
    /// certified height, submits our input for the next block, and applies an agreed block.
    pub(super) fn order_without_leader(&mut self, now: Time, out: &mut Out) {
        let certified = self.certified();
        let Some(leaderless) = &mut self.leaderless else {
            return;
        };
        if !self.ordering.normal_state().votes() || self.handover.is_between() {
            return leaderless.stop();
        }

        if leaderless.follow(certified, &self.options, &self.view, out) {
            self.drive_committee(now, EngineInput::Start, out);
        }
        if self.is_contribution_due(now) {
            self.contribute(now, certified.next(), out);
        }

        self.decide(out);
        self.apply(now, out);
    }

    fn is_contribution_due(&self, now: Time) -> bool {
        let certified = self.certified();
        let has_work = || {
            self.chain.reach() == certified
                && self.wall.is_plausible(now)
                && (self.pool.has_ready()
                    || self.needs_successor()
                    || self.handover.may_pass()
                    || self.control_due().is_some())
        };

        matches!(&self.leaderless, Some(leaderless) if leaderless.is_due(certified, has_work))
    }

    fn contribute(&mut self, now: Time, height: Height, out: &mut Out) {
        let control = self.control_due();
        let time_us = self.wall.timestamp(now);
        if let Some(leaderless) = &mut self.leaderless {
            let item = leaderless.contribute(height, time_us, control, &self.chain, &mut self.pool);
            self.handover.on_proposed(height, false, false);
            self.drive_committee(now, EngineInput::Submit(item), out);
        }
    }

    fn decide(&mut self, out: &mut Out) {
        let Some(leaderless) = &mut self.leaderless else {
            return;
        };

        leaderless.decide(
            &mut self.chain,
            &mut self.pool,
            &self.view,
            self.handover.has_last(),
            &self.options.verifier,
            out,
        );
    }

    /// Passes one input to the engine and executes its outputs.
    pub(super) fn drive_committee(&mut self, now: Time, input: EngineInput, out: &mut Out) {
        if let Some(leaderless) = &mut self.leaderless {
            let outputs = leaderless.engine().handle(now, input);
            self.on_committee_outputs(now, outputs, out);
        }
    }

    /// Executes the engine's outputs.
    fn on_committee_outputs(&mut self, now: Time, outputs: Vec<EngineOutput>, out: &mut Out) {
        for output in outputs {
            match output {
                EngineOutput::Save(record) => self.leaderless().save(record, out),
                EngineOutput::Send { to, bytes } => {
                    let to = if to == To::Members { To::Committee } else { to };
                    out.send(to, Message::Committee(self.view.id(), bytes));
                }
                EngineOutput::Arm { timer, after } => out.arm(Timer::Committee(timer), after),
                EngineOutput::Cancel(timer) => out.cancel(Timer::Committee(timer)),
                EngineOutput::Emit(agreed) => {
                    self.leaderless().on_agreed(agreed.item);
                    self.decide(out);
                }
                EngineOutput::Fault(fault) => self.on_engine_fault(now, &fault, out),
            }
        }
    }

    fn leaderless(&mut self) -> &mut Leaderless {
        self.leaderless
            .as_mut()
            .expect("this method must only be called if the committee is leaderless")
    }

    /// Declares that the driver has a thread for slow engines, and will call
    /// [`Consortium::take_job`] after its inputs.
    pub fn use_engine_thread(&mut self) {
        self.hosted().for_each(Hosted::use_thread);
    }

    /// Returns a job to run on the driver's thread for slow engines. Pass it to
    /// [`Consortium::finish_job`] afterwards.
    pub fn take_job(&mut self, now: Time) -> Option<Job> {
        self.hosted().find_map(|hosted| hosted.take_job(now))
    }

    /// Executes the outputs of a completed job, and then does the follow-up work that comes after
    /// every input, such as applying blocks.
    pub fn finish_job(&mut self, now: Time, job: Job, out: &mut Out) {
        let before = self.ordering.normal_state();
        if self.is_paused() {
            return;
        }

        if job.owner() == Owner::Committee {
            let outputs = self.leaderless().engine().finish(job);
            self.on_committee_outputs(now, outputs, out);
        } else {
            let outputs = self.gate_mut().engine().finish(job);
            self.on_gate_outputs(now, outputs, out);
        }

        self.settle(now, before, out);
    }

    fn hosted(&mut self) -> impl Iterator<Item = &mut Hosted> {
        let group = self.gate.iter_mut().map(Gate::engine);
        group.chain(self.leaderless.iter_mut().map(Leaderless::engine))
    }
}
