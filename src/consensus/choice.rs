//! Parses an engine choice from a genesis document, for example `snowball` or
//! `snowball:k=20,beta=12`, and creates the engine.

use consortium_blocks::Chance;
use consortium_committee::MemberId;
use consortium_crypto::{Digest, Domain, PublicKey, Verifier};
use consortium_util::{choice_name, choice_parameters};

use super::{
    Engine, EnginePlugin, EngineRegistryError, EngineSetup, Finality, MakeError, Mark, Participant,
    engines,
};

/// A registered engine and the parameters chosen for it.
#[derive(Clone, Debug)]
pub struct EngineChoice<'a> {
    /// The engine's entry in the registry.
    pub plugin: &'static EnginePlugin,
    /// Parameter names and values as written. [`EngineChoice::make`] validates them.
    pub parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> EngineChoice<'a> {
    /// Parses `NAME` or `NAME:PARAMETER=VALUE,...`.
    ///
    /// # Errors
    ///
    /// Returns [`ChoiceError::Registry`] if the engine is unknown, [`ChoiceError::Feature`] if it
    /// was left out of this build, and [`ChoiceError::Parameter`] if a parameter is malformed or
    /// repeated.
    pub fn parse(text: &'a str) -> Result<Self, ChoiceError> {
        let name = choice_name(text);
        let engine = "honeybadger";
        let feature = "hbbft";
        if name == engine && !cfg!(feature = "hbbft") {
            return Err(ChoiceError::Feature { engine, feature });
        }

        let plugin = engines()?.get(name)?;
        let parameters = choice_parameters(text).map_err(|reason| invalid(plugin, reason))?;
        Ok(Self { plugin, parameters })
    }

    /// Creates and configures the engine without starting it.
    ///
    /// # Errors
    ///
    /// Returns [`ChoiceError::Make`] or [`ChoiceError::Parameter`] if the engine rejects the setup
    /// or a parameter.
    pub fn make(&self, setup: EngineSetup) -> Result<Box<dyn Engine>, ChoiceError> {
        let mut engine = (self.plugin.make)(setup)?;
        engine
            .configure(&self.parameters)
            .map_err(|reason| invalid(self.plugin, reason))?;
        Ok(engine)
    }

    /// Creates a non-voting engine with `members` dummy participants, so that its properties can be
    /// inspected.
    ///
    /// # Errors
    ///
    /// The same as for [`EngineChoice::make`].
    pub fn watcher(&self, members: usize) -> Result<Box<dyn Engine>, ChoiceError> {
        let participants = (0..members as u64).map(|number| {
            let digest = Digest::of(Domain::Member, &number.to_le_bytes());
            Participant {
                id: MemberId(digest),
                key: Some(PublicKey(digest)),
            }
        });
        let mut participants: Vec<_> = participants.collect();
        participants.sort_by_key(|participant| participant.id);

        self.make(watcher_setup(participants))
    }

    /// Returns the engine's finality for a ledger with `members` members. If the engine cannot be
    /// created without a key, returns the plugin's default.
    ///
    /// # Errors
    ///
    /// Returns [`ChoiceError::Parameter`] if a parameter is invalid.
    pub fn finality(&self, members: usize) -> Result<Finality, ChoiceError> {
        match self.watcher(members) {
            Err(ChoiceError::Make(_)) => Ok((self.plugin.finality)(members)),
            made => Ok(made?.finality()),
        }
    }
}

fn invalid(plugin: &EnginePlugin, reason: String) -> ChoiceError {
    let engine = plugin.name;
    ChoiceError::Parameter { engine, reason }
}

impl Finality {
    /// Returns the maximum probability that a final block is wrong in a ledger with `members`
    /// members. Responses and proofs include this bound. Returns `None` if finality is
    /// deterministic.
    pub fn chance(self, members: usize) -> Option<Chance> {
        match self {
            Self::Certificate => None,
            Self::Probabilistic { error_bits } => Some(Chance::new(error_bits, members)),
        }
    }
}

/// A failure to create the chosen engine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChoiceError {
    /// The engine could not be found in the registry.
    #[error(transparent)]
    Registry(#[from] EngineRegistryError),
    /// The engine was left out of this build.
    #[error("engine '{engine}' needs the feature '{feature}': build with --features {feature}")]
    Feature {
        /// The engine's name.
        engine: &'static str,
        /// The Cargo feature that enables it.
        feature: &'static str,
    },
    /// A parameter is malformed, repeated or rejected by the engine.
    #[error("engine '{engine}': {reason}")]
    Parameter {
        /// The engine's name.
        engine: &'static str,
        /// The problem and the allowed values.
        reason: String,
    },
    /// The engine rejected its setup.
    #[error(transparent)]
    Make(#[from] MakeError),
}

/// Returns the setup of a new engine that has no identity or key, and so only watches.
pub(crate) fn watcher_setup(participants: Vec<Participant>) -> EngineSetup {
    EngineSetup {
        chain: Digest::ZERO,
        participants,
        me: None,
        secret: None,
        verifier: Verifier::ed25519(),
        seed: [0; 32],
        emitted: Mark {
            place: 0,
            digest: Digest::ZERO,
        },
        journal: Vec::new(),
    }
}
