//! Creates a view's finality engine and executes its outputs. With this engine (also called the
//! group engine), all members agree that a block is final.
//!
//! Invariants:
//! - Only members that take part in the protocol run an engine, and messages from other members
//!   never reach it.
//! - An engine starts from a certificate that has been saved.
//! - If the engine outputs anything other than a valid certificate of the view, the member halts.

use std::sync::Arc;

use consortium_blocks::codec;
use consortium_committee::{Certificate, Height, MemberId, View};
use consortium_consensus::{
    ChoiceError, EngineChoice, EngineInput, EngineOutput, EngineSetup, Item, ItemJudge, Mark,
    PAYLOAD_BYTES_MAX, Participant,
};
use consortium_crypto::{Domain, Hasher, PublicKey};
use consortium_fsm::NormalState;
use consortium_machine::{Time, To};

use super::{Gate, Say, engine_chain};
use crate::blocks::plugins::item_of;
use crate::contract::{Change, Event, Timer};
use crate::forks::block_of;
use crate::message::FrameChecker;
use crate::replica::{Consortium, Options, Out};

/// Returns the participants in a view's finality protocol, sorted by ID. `listed` contains the
/// identity keys from the block that started the view.
pub fn participants(listed: impl IntoIterator<Item = PublicKey>) -> Vec<Participant> {
    let all = listed.into_iter().map(|identity| Participant {
        id: MemberId::of(&identity),
        key: Some(identity),
    });
    let mut all: Vec<Participant> = all.collect();
    all.sort_by_key(|one| one.id);
    all.dedup();
    all
}

impl Gate {
    /// Returns whether the ledger's finality engine runs an agreement protocol. If it does, the
    /// replica needs a [`Gate`] to drive it. Only an engine instance can answer this question, so
    /// we create a temporary one.
    pub(super) fn is_wanted(&self, options: &Options, view: &View) -> bool {
        let keys = self.participants.iter().filter_map(|one| one.key);
        let setup = EngineSetup {
            participants: participants(keys.chain([options.identity.public()])),
            journal: Vec::new(),
            ..self.setup(options, view)
        };
        let choice = EngineChoice::parse(&options.genesis.parameters.group_engine);
        choice.is_ok_and(|choice| (choice.plugin.make)(setup).is_ok_and(|made| made.agrees()))
    }

    /// Replaces the engine with a new one that starts at the last certified block. Leaves no engine
    /// if we are not a participant.
    pub(super) fn make_engine(
        &mut self,
        options: &Options,
        view: &View,
    ) -> Result<(), ChoiceError> {
        self.engine.replace(None);
        self.newest.emitted = self.newest.certified;
        self.ticks.outrun = 0;
        let choice = EngineChoice::parse(&options.genesis.parameters.group_engine)?;
        self.finality = choice.finality(self.participants.len())?;
        if self.takes_part(&options.me) {
            let mut engine = choice.make(self.setup(options, view))?;
            engine.judge_by(judge(options.frame_checker(view)));
            self.engine.replace(Some(engine));
        }
        Ok(())
    }

    fn setup(&self, options: &Options, view: &View) -> EngineSetup {
        let (Height(place), digest) = self.newest.certified;
        let mut seed = Hasher::new(Domain::Ring);
        seed.update(&options.seed).update(digest.as_bytes());
        seed.update(&options.first_counter.to_le_bytes());
        EngineSetup {
            chain: engine_chain(view.chain(), view.id()),
            participants: self.participants.clone(),
            me: Some(options.me),
            secret: Some(options.identity.clone()),
            verifier: options.verifier,
            seed: seed.finish().0,
            emitted: Mark { place, digest },
            journal: self.journal.contents(),
        }
    }
}

/// Returns the callback with which the engine validates an item. An item is valid if its payload is
/// a valid certificate of this view, and the certificate matches the item's height and digest.
fn judge(checker: FrameChecker) -> ItemJudge {
    Arc::new(move |item: &Item| {
        codec::decode(&item.payload, PAYLOAD_BYTES_MAX).is_ok_and(|shown: Certificate| {
            block_of(&shown) == (Height(item.place), item.digest)
                && checker.certificate(shown).is_ok()
        })
    })
}

impl Consortium {
    /// Creates and starts a new engine. If that fails, this member relies on the other
    /// participants' reports to learn which blocks are final.
    pub(super) fn renew_engine(&mut self, now: Time, out: &mut Out) {
        let Some(gate) = &mut self.gate else { return };
        match gate.make_engine(&self.options, &self.view) {
            Ok(()) => self.start_engine(now, out),
            Err(error) => out.emit(Event::Changed(Change::EngineRefused(error.to_string()))),
        }
    }

    pub(super) fn start_engine(&mut self, now: Time, out: &mut Out) {
        self.drive_engine(now, EngineInput::Start, out);
        self.submit_to_engine(now, out);
    }

    /// Passes our most recently submitted certificate to the engine, unless the engine has already
    /// output a block at that height.
    pub(super) fn submit_to_engine(&mut self, now: Time, out: &mut Out) {
        let newest = self.gate().newest;
        let item = self.witnessed.get(newest.submitted).map(item_of);
        if let Some(item) = item.filter(|_| newest.submitted.0 > newest.emitted.0) {
            self.drive_engine(now, EngineInput::Submit(item), out);
        }
    }

    /// Passes one input to the engine and executes its outputs.
    pub(crate) fn drive_engine(&mut self, now: Time, input: EngineInput, out: &mut Out) {
        // If our log was rolled back, the engine's journal is incomplete too, so the engine must
        // stop.
        if self.has_left_gate() || self.ordering.normal_state() == (NormalState::Wiped {}) {
            return self.gate_mut().engine.replace(None);
        }
        let outputs = self.gate_mut().engine.handle(now, input);
        self.obey_engine(now, outputs, out);
    }

    pub(crate) fn obey_engine(&mut self, now: Time, outputs: Vec<EngineOutput>, out: &mut Out) {
        for output in outputs {
            match output {
                EngineOutput::Save(record) => out.save(self.gate_mut().journal.append(record)),
                EngineOutput::Send { to, bytes } => {
                    let message = Say::Engine(bytes).in_view(self.view.id());
                    match to {
                        To::One(_) | To::Committee => out.send(to, message),
                        To::Members => self.tell_participants(&message, out),
                    }
                }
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
        let gate = self.gate_mut();
        gate.newest.emitted = block;
        gate.ticks.outrun = 0;
        gate.stir();
    }
}
