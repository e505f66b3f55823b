//! Creates the replica's two plug-ins: the finality engine and the gossip overlay.
//!
//! The finality engine (also called the *group engine*) decides when a certified block is final.
//! The replica submits the block's certificate, and the block becomes final when the engine outputs
//! that certificate. This module runs engines that output each certificate at once. The `gate`
//! module runs engines that must first reach agreement with the other members.
//!
//! Invariants:
//! - No block is final before the engine has output its certificate.
//! - A block that the engine has output stays final.

use std::collections::VecDeque;

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_committee::{Certificate, Height, MemberId};
use consortium_consensus::{
    Engine, EngineChoice, EngineFault, EngineFaultKind, EngineInput, EngineOutput, EngineSetup,
    Finality, Item, Mark, Participant,
};
use consortium_machine::Time;
use consortium_membership::register::Register;
use consortium_membership::{List, UserEvent};

use super::spread::CERTIFICATE_BYTES_MAX;
use crate::contract::{Fault, FaultKind, Record, Timer};
use crate::hosted_overlay::HostedOverlay;
use crate::journal::Entry;
use crate::message::Message;
use crate::replica::{Consortium, Out};

/// The plug-ins that the genesis file and this member's settings select.
pub(crate) struct Plugins {
    /// The engine that makes blocks final. This is `None` if the engine needs agreement among the
    /// members, because the `gate` module then owns it.
    engine: Option<Box<dyn Engine>>,
    /// The finality guarantee for the blocks that the engine outputs.
    pub(crate) finality: Finality,
    pub(crate) overlay: HostedOverlay,
    /// Delivered user events that wait for the driver, with their senders.
    pub(super) user_events: VecDeque<(MemberId, UserEvent)>,
    /// The engine's journal records that are still needed, each with the height at which it may be
    /// dropped.
    pub(crate) journal: Vec<(u64, Bytes)>,
}

/// The selected plug-ins cannot be created, because of an error in the genesis file or the
/// settings.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct PlugError {
    reason: String,
}

impl PlugError {
    pub(crate) fn new(reason: impl ToString) -> Self {
        Self {
            reason: reason.to_string(),
        }
    }
}

impl Plugins {
    pub(crate) fn make(options: &crate::Options) -> Result<Self, PlugError> {
        let parameters = &options.genesis.parameters;
        let committee = EngineChoice::parse(&parameters.committee_engine);
        if !committee
            .map_err(PlugError::new)?
            .plugin
            .roles
            .orders_committee
        {
            let name = &parameters.committee_engine;
            let reason = format!("engine '{name}' cannot be used as the committee engine");
            return Err(PlugError { reason });
        }
        Ok(Self {
            engine: None,
            finality: Finality::Certificate,
            overlay: HostedOverlay::make(options)?,
            user_events: VecDeque::new(),
            journal: Vec::new(),
        })
    }

    /// Creates a finality engine that outputs each certificate at once, without a round of
    /// agreement. The engine lasts for the life of the process, and its participants are the
    /// members in the genesis file.
    pub(crate) fn make_engine(
        &mut self,
        options: &crate::Options,
        certificate: Option<&Certificate>,
        mut journal: Vec<Bytes>,
    ) -> Result<(), PlugError> {
        journal.retain(|bytes| Entry::from_bytes(bytes).is_none());
        let genesis = &options.genesis;
        let (chain, genesis_digest) = (genesis.chain(), genesis.header().digest());
        let mut participants: Vec<Participant> = genesis
            .founders
            .iter()
            .map(|founder| Participant {
                id: MemberId::of(&founder.identity),
                key: founder.consensus.as_ref().map(|proof| proof.key),
            })
            .collect();
        participants.sort_by_key(|participant| participant.id);
        let emitted = match certificate {
            Some(held) => Mark {
                place: held.ballot.height.0,
                digest: held.ballot.digest,
            },
            None => Mark {
                place: 0,
                digest: genesis_digest,
            },
        };
        let setup = EngineSetup {
            chain,
            participants,
            me: Some(options.me),
            secret: None,
            verifier: options.verifier,
            seed: options.seed,
            emitted,
            journal,
        };
        // The log does not record when these journal records expire, so keep them forever. That is
        // cheap, because an engine without an agreement protocol writes at most one record per
        // view.
        let kept = setup.journal.iter().map(|bytes| (u64::MAX, bytes.clone()));
        let kept = kept.collect();
        let choice = EngineChoice::parse(&genesis.parameters.group_engine);
        let engine = choice
            .and_then(|choice| choice.make(setup))
            .map_err(PlugError::new)?;
        if engine.agrees() {
            return Err(PlugError::new(
                "the group engine cannot run with the members of this view",
            ));
        }
        self.finality = engine.finality();
        (self.engine, self.journal) = (Some(engine), kept);
        Ok(())
    }
}

/// Converts a block certificate to the form that a consensus engine takes as input.
pub(crate) fn item_of(certificate: &Certificate) -> Item {
    Item {
        place: certificate.ballot.height.0,
        digest: certificate.ballot.digest,
        payload: Bytes::from(codec::encode(certificate)),
    }
}

impl Consortium {
    /// Starts the finality protocol (the group engine) and the gossip overlay.
    pub(crate) fn start_plugins(&mut self, now: Time, out: &mut Out) {
        match self.gate {
            Some(_) => self.start_gate(now, out),
            None => self.tell_engine(now, EngineInput::Start, out),
        }
        self.tell_members(now, out);
    }

    /// Updates our membership list and the overlay after the block at `height` has changed the
    /// on-chain membership state.
    pub(crate) fn follow_register(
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
        self.tell_members(now, out);
    }

    /// Submits a certificate that matches our header to the finality protocol (the group engine).
    pub(crate) fn submit_to_gate(&mut self, now: Time, certificate: &Certificate, out: &mut Out) {
        self.tell_engine(now, EngineInput::Submit(item_of(certificate)), out);
    }

    /// Passes one input to the finality engine and executes its outputs.
    pub(crate) fn tell_engine(&mut self, now: Time, input: EngineInput, out: &mut Out) {
        let Some(engine) = &mut self.plugins.engine else {
            return self.drive_engine(now, input, out);
        };
        let mut outputs = Vec::new();
        engine.handle(now, input, &mut outputs);
        for output in outputs {
            match output {
                EngineOutput::Save(record) => {
                    let height = self.chain.ledger.height().0;
                    self.plugins.journal.retain(|(place, _)| *place > height);
                    self.plugins
                        .journal
                        .push((record.place, record.bytes.clone()));
                    out.save(Record::Engine(record.place, record.bytes));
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
    pub(crate) fn on_engine_fault(&mut self, now: Time, fault: &EngineFault, out: &mut Out) {
        let kind = match fault.what {
            EngineFaultKind::DeadView => return self.on_dead_view(now, &fault.evidence, out),
            EngineFaultKind::Equivocation => FaultKind::Equivocation,
            EngineFaultKind::BadMessage => FaultKind::BadMessage,
        };
        if let Some(who) = fault.who {
            self.fault(
                Fault {
                    who,
                    kind,
                    evidence: None,
                },
                out,
            );
        }
    }
}
