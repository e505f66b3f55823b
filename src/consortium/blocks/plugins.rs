//! Creates and runs a finality engine that needs no agreement among the members.
//!
//! The finality engine (also called the *group engine*) decides when a certified block is final.
//! The replica submits the block's certificate, and the block becomes final when the engine outputs
//! that certificate. This module runs engines that output each certificate at once. The `gate`
//! module runs engines that must first reach agreement with the other members.
//!
//! Invariants:
//! - No block is final before the engine has output its certificate. Enforced by `drive_finality`.
//! - A block that the engine has output stays final. Enforced by `on_certificate`.

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_committee::{Certificate, Height, MemberId};
use consortium_consensus::{
    Engine, EngineChoice, EngineInput, EngineOutput, EngineSetup, Finality, Item, JournalRecord,
    Mark, Participant,
};
use consortium_machine::Time;

use crate::contract::Record;
use crate::journal::Entry;
use crate::replica::Out;

/// A finality engine that outputs each certificate at once, without a round of agreement.
pub(crate) struct DirectEngine {
    engine: Box<dyn Engine>,
    /// The engine's journal records that are still needed, each with the height at which it may be
    /// dropped.
    journal: Vec<(u64, Bytes)>,
    finality: Finality,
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

/// Checks that the engine that the genesis file names for the committee can order blocks.
pub fn check_committee_engine(name: &str) -> Result<(), PlugError> {
    let choice = EngineChoice::parse(name).map_err(PlugError::new)?;
    if !choice.plugin.roles.orders_committee {
        let reason = format!("engine '{name}' cannot be used as the committee engine");
        return Err(PlugError { reason });
    }
    Ok(())
}

impl DirectEngine {
    /// Creates the engine. It lasts for the life of the process, and its participants are the
    /// members in the genesis file.
    pub(crate) fn new(
        options: &crate::Options,
        certificate: Option<&Certificate>,
        mut journal: Vec<Bytes>,
    ) -> Result<Self, PlugError> {
        // Entries of per-view journals belong to other components.
        journal.retain(|bytes| Entry::from_bytes(bytes).is_none());

        let genesis = &options.genesis;
        let chain = genesis.chain();
        let genesis_digest = genesis.header().digest();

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
        let journal = kept.collect();

        let choice = EngineChoice::parse(&genesis.parameters.group_engine);
        let engine = choice
            .and_then(|choice| choice.make(setup))
            .map_err(PlugError::new)?;
        if engine.agrees() {
            return Err(PlugError::new(
                "the group engine cannot run with the members of this view",
            ));
        }

        let finality = engine.finality();
        Ok(Self {
            engine,
            journal,
            finality,
        })
    }

    /// Returns the finality guarantee for the blocks that the engine outputs.
    pub(crate) fn finality(&self) -> Finality {
        self.finality
    }

    pub(crate) fn handle(&mut self, now: Time, input: EngineInput) -> Vec<EngineOutput> {
        let mut outputs = Vec::new();
        self.engine.handle(now, input, &mut outputs);
        outputs
    }

    /// Saves a journal record, and forgets those that expired at or below the `applied` height.
    pub(crate) fn save(&mut self, record: JournalRecord, applied: Height, out: &mut Out) {
        self.journal.retain(|(place, _)| *place > applied.0);
        self.journal.push((record.place, record.bytes.clone()));
        out.save(Record::Engine(record.place, record.bytes));
    }

    /// Writes the journal to the log again, so that old log files can be deleted.
    pub(crate) fn save_again(&self, out: &mut Out) {
        for (place, bytes) in &self.journal {
            out.save(Record::Engine(*place, bytes.clone()));
        }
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
