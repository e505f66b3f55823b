//! An engine as a genesis document names it: `snowball`, or `snowball:k=20,beta=12`.
//!
//! In: that text. Out: engines that have their parameters. Holds: a parameter stands once.
//! Elsewhere: which names there are (`registry`), what a parameter means (each engine).

use super::{Engine, EnginePlugin, EngineRegistryError, EngineSetup, MakeError, engines};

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
    /// Errors: [`ChoiceError::Registry`], [`ChoiceError::Parameter`].
    pub fn parse(text: &'a str) -> Result<Self, ChoiceError> {
        let mut parts = text.splitn(2, ':');
        let mut choice = Self {
            plugin: engines()?.get(parts.next().unwrap_or_default())?,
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

    fn refusal(&self, reason: String) -> ChoiceError {
        let engine = self.plugin.name;
        ChoiceError::Parameter { engine, reason }
    }
}

/// Why there is no such engine. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChoiceError {
    /// Nobody registered the name.
    #[error(transparent)]
    Registry(#[from] EngineRegistryError),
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
