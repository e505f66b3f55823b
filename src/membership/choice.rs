//! An overlay as the settings name it: `swim`, or `swim:period_ms=500`.
//!
//! In: that text. Out: an overlay that has its parameters. Holds: a parameter stands once, is one
//! that the overlay has, and lies in its range. Elsewhere: which names there are (`registry`).

use super::{Overlay, OverlayPlugin, OverlayRegistryError, OverlaySetup, overlays};
use crate::crypto::{Digest, SecretKey, Verifier};

/// A registered overlay with its parameters.
#[derive(Clone, Debug)]
pub struct OverlayChoice<'a> {
    /// The overlay.
    pub plugin: &'static OverlayPlugin,
    /// Names and values, as they were written.
    pub parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> OverlayChoice<'a> {
    /// Reads `text`.
    ///
    /// Errors: [`OverlayChoiceError::Registry`], [`OverlayChoiceError::Parameter`].
    pub fn parse(text: &'a str) -> Result<Self, OverlayChoiceError> {
        let mut parts = text.splitn(2, ':');
        let mut choice = Self {
            plugin: overlays()?.get(parts.next().unwrap_or_default())?,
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

    /// An overlay that has its parameters and was told nothing else.
    ///
    /// Errors: [`OverlayChoiceError::Parameter`], which lists the parameters there are.
    pub fn make(&self, setup: OverlaySetup) -> Result<Box<dyn Overlay>, OverlayChoiceError> {
        let mut overlay = (self.plugin.make)(setup);
        let known = overlay.parameters();
        for (name, value) in &self.parameters {
            let Some(parameter) = known.iter().find(|parameter| parameter.name == *name) else {
                let names: Vec<_> = known.iter().map(|parameter| parameter.name).collect();
                return Err(self.refusal(match names.is_empty() {
                    true => format!("it has no parameters: take {name:?} out"),
                    false => format!("no parameter is {name:?}; there are: {}", names.join(", ")),
                }));
            };
            let range = &parameter.range;
            let Some(number) = value.parse().ok().filter(|number| range.contains(number)) else {
                let (least, most) = (range.start(), range.end());
                let reason = format!("{name} is {value:?}: give a number from {least} to {most}");
                return Err(self.refusal(reason));
            };
            overlay.set(name, number);
        }
        Ok(overlay)
    }

    /// An overlay of a made-up member: good for asking it about itself.
    ///
    /// Errors: those of [`OverlayChoice::make`].
    pub fn specimen(&self) -> Result<Box<dyn Overlay>, OverlayChoiceError> {
        self.make(OverlaySetup {
            chain: Digest::ZERO,
            identity: SecretKey::from_seed([0; 32]),
            verifier: Verifier::ed25519(),
            seed: [0; 32],
            first_counter: 0,
        })
    }

    fn refusal(&self, reason: String) -> OverlayChoiceError {
        let overlay = self.plugin.name;
        OverlayChoiceError::Parameter { overlay, reason }
    }
}

/// Why the settings name no overlay that can be made. Whoever wrote them is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OverlayChoiceError {
    /// There is none of that name.
    #[error(transparent)]
    Registry(#[from] OverlayRegistryError),
    /// It does not take a parameter.
    #[error("overlay '{overlay}': {reason}")]
    Parameter {
        /// Its name.
        overlay: &'static str,
        /// What is wrong, and what to write instead.
        reason: String,
    },
}
