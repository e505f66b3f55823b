//! Connects the plug-ins with the replica: the group engine, which makes blocks final, and the
//! overlay, which spreads certificates.
//!
//! In: block certificates, messages of the group engine and the overlay.
//! Out: certificates that the whole membership agrees on. Holds: nothing above `ordered` is final
//! before the engine emits it; what it emitted is never undone.
//! Elsewhere: the engines (`consensus`), hosting those that agree (`gate`) and the overlay
//! (`overlay`), what travels on it (`spread`).

use std::collections::VecDeque;

use bytes::Bytes;

use super::spread::CERTIFICATE_BYTES_MAX;
use crate::blocks::codec;
use crate::committee::{Certificate, Height, MemberId};
use crate::consensus::{
    Engine, EngineChoice, EngineFault, EngineFaultKind, EngineInput, EngineOutput, EngineSetup,
    Finality, Item, Mark, Participant,
};
use crate::consortium::contract::{Fault, FaultKind, Record, Timer};
use crate::consortium::hosted_overlay::HostedOverlay;
use crate::consortium::journal::Entry;
use crate::consortium::message::Message;
use crate::consortium::replica::{Consortium, Out};
use crate::machine::Time;
use crate::membership::register::Register;
use crate::membership::{List, UserEvent};

/// The plug-ins that a chain and a member have chosen.
pub(crate) struct Plugins {
    /// None where the engine agrees: the gate has it then.
    engine: Option<Box<dyn Engine>>,
    /// What its emissions are worth.
    pub(crate) finality: Finality,
    pub(crate) overlay: HostedOverlay,
    /// What it delivered for the driver, with who sent each.
    pub(super) user_events: VecDeque<(MemberId, UserEvent)>,
    /// What the group engine journalled and may not be dropped, each with its place.
    pub(crate) journal: Vec<(u64, Bytes)>,
}

/// Why the chosen plug-ins cannot be made. The genesis document or the configuration is at fault.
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
    pub(crate) fn make(options: &crate::consortium::Options) -> Result<Self, PlugError> {
        let parameters = &options.genesis.parameters;
        let committee = EngineChoice::parse(&parameters.committee_engine);
        if !committee
            .map_err(PlugError::new)?
            .plugin
            .roles
            .orders_committee
        {
            let name = &parameters.committee_engine;
            let reason = format!("engine '{name}' does not order inside the committee");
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

    /// Makes a group engine that does not agree: once for each start, of the founders.
    pub(crate) fn make_engine(
        &mut self,
        options: &crate::consortium::Options,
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
        // Nobody knows any more when it may be dropped; an engine journals once in a view at most.
        let kept = setup.journal.iter().map(|bytes| (u64::MAX, bytes.clone()));
        let kept = kept.collect();
        let choice = EngineChoice::parse(&genesis.parameters.group_engine);
        let engine = choice
            .and_then(|choice| choice.make(setup))
            .map_err(PlugError::new)?;
        if engine.agrees() {
            return Err(PlugError::new(
                "the group engine refuses the members of this view",
            ));
        }
        self.finality = engine.finality();
        (self.engine, self.journal) = (Some(engine), kept);
        Ok(())
    }
}

/// A block certificate, as engines are given it.
pub(crate) fn item_of(certificate: &Certificate) -> Item {
    Item {
        place: certificate.ballot.height.0,
        digest: certificate.ballot.digest,
        payload: Bytes::from(codec::encode(certificate)),
    }
}

impl Consortium {
    /// Both plug-ins begin: the overlay with the certified list.
    pub(crate) fn start_plugins(&mut self, now: Time, out: &mut Out) {
        match self.gate {
            Some(_) => self.start_gate(now, out),
            None => self.tell_engine(now, EngineInput::Start, out),
        }
        self.tell_members(now, out);
    }

    /// The register changed with the block at `height`: so does what others follow.
    pub(crate) fn follow_register(
        &mut self,
        now: Time,
        height: Height,
        register: &Register,
        out: &mut Out,
    ) {
        let list = List::of(register, height).expect("ids are digests of distinct keys");
        let followed = self.roster.replace(list);
        followed.expect("each block is higher than the one before");
        self.count_losses();
        self.tell_members(now, out);
    }

    /// A certificate of our own header asks to pass.
    pub(crate) fn submit_to_gate(&mut self, now: Time, certificate: &Certificate, out: &mut Out) {
        self.tell_engine(now, EngineInput::Submit(item_of(certificate)), out);
    }

    /// Hands one input to the group engine and carries out what it wants.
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
                    // The engine gives back what was submitted, which was an encoded certificate.
                    if let Ok(certificate) = decoded {
                        self.certify(now, certificate, out);
                    }
                }
                EngineOutput::Fault(fault) => self.on_engine_fault(now, &fault, out),
            }
        }
    }

    /// The group engine noticed misbehaviour.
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
