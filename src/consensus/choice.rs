//! An engine as a genesis document names it: `snowball`, or `snowball:k=20,beta=12`.
//!
//! In: that text. Out: engines that have their parameters. Holds: a parameter stands once.
//! Elsewhere: which names there are (`registry`), what a parameter means (each engine).

use super::{
    Engine, EnginePlugin, EngineRegistryError, EngineSetup, Finality, MakeError, Mark, Participant,
    engines,
};
use crate::blocks::Chance;
use crate::committee::MemberId;
use crate::crypto::{Digest, Domain, PublicKey, Verifier};

/// A registered engine with its parameters.
#[derive(Clone, Debug)]
pub struct EngineChoice<'a> {
    /// The engine.
    pub plugin: &'static EnginePlugin,
    /// Names and values, as they were written.
    pub parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> EngineChoice<'a> {
    /// Reads `text`.
    ///
    /// Errors: [`ChoiceError::Registry`], [`ChoiceError::Feature`], [`ChoiceError::Parameter`].
    pub fn parse(text: &'a str) -> Result<Self, ChoiceError> {
        let mut parts = text.splitn(2, ':');
        let name = parts.next().unwrap_or_default();
        let (engine, feature) = ("honeybadger", "hbbft");
        if name == engine && !cfg!(feature = "hbbft") {
            return Err(ChoiceError::Feature { engine, feature });
        }
        let mut choice = Self {
            plugin: engines()?.get(name)?,
            parameters: Vec::new(),
        };
        for pair in parts.flat_map(|list| list.split(',')) {
            let is_new = |name: &str| choice.parameters.iter().all(|(other, _)| *other != name);
            match pair.split_once('=') {
                Some((name, value)) if is_new(name) => choice.parameters.push((name, value)),
                _ => return Err(choice.refusal("write each parameter once, as NAME=VALUE".into())),
            }
        }
        Ok(choice)
    }

    /// An engine that has its parameters and has not started.
    ///
    /// Errors: [`ChoiceError::Make`], [`ChoiceError::Parameter`].
    pub fn make(&self, setup: EngineSetup) -> Result<Box<dyn Engine>, ChoiceError> {
        let mut engine = (self.plugin.make)(setup)?;
        let configured = engine.configure(&self.parameters);
        configured.map_err(|reason| self.refusal(reason))?;
        Ok(engine)
    }

    /// An engine that only watches so many made-up members: good for asking it about itself.
    ///
    /// Errors: those of [`EngineChoice::make`].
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
        self.make(EngineSetup {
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
        })
    }

    /// What its emissions are worth among so many members; of an engine that cannot only watch,
    /// what its plugin says.
    ///
    /// Errors: [`ChoiceError::Parameter`].
    pub fn finality(&self, members: usize) -> Result<Finality, ChoiceError> {
        match self.watcher(members) {
            Err(ChoiceError::Make(_)) => Ok((self.plugin.finality)(members)),
            made => Ok(made?.finality()),
        }
    }

    fn refusal(&self, reason: String) -> ChoiceError {
        let engine = self.plugin.name;
        ChoiceError::Parameter { engine, reason }
    }
}

impl Finality {
    /// What answers and proofs name, if this is the finality among so many members.
    pub fn chance(self, members: usize) -> Option<Chance> {
        match self {
            Self::Certificate => None,
            Self::Probabilistic { error_bits } => Some(Chance {
                error_bits,
                members,
            }),
        }
    }
}

/// Why there is no such engine. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChoiceError {
    /// Nobody registered the name.
    #[error(transparent)]
    Registry(#[from] EngineRegistryError),
    /// The build is at fault.
    #[error("engine '{engine}' needs the feature '{feature}': build with --features {feature}")]
    Feature {
        /// Which engine.
        engine: &'static str,
        /// The feature of this crate that was left out.
        feature: &'static str,
    },
    /// The text is at fault.
    #[error("engine '{engine}': {reason}")]
    Parameter {
        /// Which engine.
        engine: &'static str,
        /// What is wrong, and what is allowed.
        reason: String,
    },
    /// The engine refuses its setup.
    #[error(transparent)]
    Make(#[from] MakeError),
}
