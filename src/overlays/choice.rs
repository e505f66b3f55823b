//! Parses the `overlay` setting, for example `swim` or `swim:period_ms=500`, and creates the
//! overlay.
//!
//! A parameter is rejected if it is repeated, unknown to the overlay, or out of range.

use consortium_crypto::{Digest, SecretKey, Verifier};
use consortium_util::{choice_name, choice_parameters};

use super::{Overlay, OverlayPlugin, OverlayRegistryError, OverlaySetup, overlays};

/// A registered overlay and the parameters chosen for it.
#[derive(Clone, Debug)]
pub struct OverlayChoice<'a> {
    /// The overlay's entry in the registry.
    pub plugin: &'static OverlayPlugin,
    /// Parameter names and values as written. [`OverlayChoice::make`] validates them.
    pub parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> OverlayChoice<'a> {
    /// Parses `NAME` or `NAME:PARAMETER=VALUE,...`.
    ///
    /// # Errors
    ///
    /// Returns [`OverlayChoiceError::Registry`] if the overlay is unknown, and
    /// [`OverlayChoiceError::Parameter`] if a parameter is malformed or repeated.
    pub fn parse(text: &'a str) -> Result<Self, OverlayChoiceError> {
        let plugin = overlays()?.get(choice_name(text))?;
        let parameters = choice_parameters(text).map_err(|reason| invalid(plugin, reason))?;
        Ok(Self { plugin, parameters })
    }

    /// Creates the overlay and sets its parameters. It has not yet received any input or notice.
    ///
    /// # Errors
    ///
    /// Returns [`OverlayChoiceError::Parameter`] if a parameter is unknown or out of range.
    pub fn make(&self, setup: OverlaySetup) -> Result<Box<dyn Overlay>, OverlayChoiceError> {
        let mut overlay = (self.plugin.make)(setup);
        let known = overlay.parameters();

        for (name, value) in &self.parameters {
            let Some(parameter) = known.iter().find(|parameter| parameter.name == *name) else {
                let names: Vec<_> = known.iter().map(|parameter| parameter.name).collect();
                let reason = if names.is_empty() {
                    format!("it has no parameters, so remove {name:?}")
                } else {
                    format!("unknown parameter {name:?}; known: {}", names.join(", "))
                };
                return Err(invalid(self.plugin, reason));
            };

            let range = &parameter.range;
            let Some(number) = value.parse().ok().filter(|number| range.contains(number)) else {
                let least = range.start();
                let most = range.end();
                let reason = format!("{name} must be from {least} to {most}, not {value:?}");
                return Err(invalid(self.plugin, reason));
            };

            overlay.set(name, number);
        }

        Ok(overlay)
    }

    /// Creates the overlay with a dummy identity, so that its capabilities and parameters can be
    /// inspected.
    ///
    /// # Errors
    ///
    /// The same as for [`OverlayChoice::make`].
    pub fn specimen(&self) -> Result<Box<dyn Overlay>, OverlayChoiceError> {
        self.make(OverlaySetup {
            chain: Digest::ZERO,
            identity: SecretKey::from_seed([0; 32]),
            verifier: Verifier::ed25519(),
            seed: [0; 32],
            first_counter: 0,
        })
    }
}

fn invalid(plugin: &OverlayPlugin, reason: String) -> OverlayChoiceError {
    let overlay = plugin.name;
    OverlayChoiceError::Parameter { overlay, reason }
}

/// An invalid `overlay` setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OverlayChoiceError {
    /// The overlay could not be found in the registry.
    #[error(transparent)]
    Registry(#[from] OverlayRegistryError),
    /// A parameter is malformed, repeated, unknown or out of range.
    #[error("overlay '{overlay}': {reason}")]
    Parameter {
        /// The overlay's name.
        overlay: &'static str,
        /// The problem and how to fix it.
        reason: String,
    },
}
