//! Looks up overlays by name.
//!
//! Other crates register overlays through the `inventory` crate. The built-in overlays are
//! registered explicitly, because the linker can drop objects that nothing references.

use std::collections::BTreeMap;

use super::{OverlayPlugin, full_gossip};

/// Registers another crate's overlay when it is passed to `inventory::submit!`.
#[derive(Debug)]
pub struct OverlayRegistration(pub &'static OverlayPlugin);

inventory::collect!(OverlayRegistration);

/// The overlays available in this process, with unique names.
#[derive(Debug, Default)]
pub struct OverlayRegistry {
    plugins: BTreeMap<&'static str, &'static OverlayPlugin>,
}

/// Returns a registry of the built-in overlays and all those submitted to `inventory`.
///
/// # Errors
///
/// Returns [`OverlayRegistryError::Taken`] if two overlays share a name, and
/// [`OverlayRegistryError::Name`] if a name is invalid.
pub fn overlays() -> Result<OverlayRegistry, OverlayRegistryError> {
    let mut registry = OverlayRegistry::default();
    registry.register(&full_gossip::PLUGIN)?;
    registry.register(&super::swim::PLUGIN)?;
    registry.register(&super::hyparview::PLUGIN)?;
    registry.register(&super::brahms::PLUGIN)?;
    registry.register(&super::basalt::PLUGIN)?;
    for OverlayRegistration(plugin) in inventory::iter::<OverlayRegistration> {
        registry.register(plugin)?;
    }
    Ok(registry)
}

impl OverlayRegistry {
    /// Adds `plugin`. Adding the same plugin again has no effect.
    ///
    /// # Errors
    ///
    /// Returns [`OverlayRegistryError::Taken`] if a different plugin has the same name, and
    /// [`OverlayRegistryError::Name`] if the name is invalid.
    pub fn register(&mut self, plugin: &'static OverlayPlugin) -> Result<(), OverlayRegistryError> {
        let name = plugin.name;
        let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if name.is_empty() || !name.chars().all(fits) {
            return Err(OverlayRegistryError::Name { name });
        }
        let held = *self.plugins.entry(name).or_insert(plugin);
        if !std::ptr::eq(held, plugin) {
            return Err(OverlayRegistryError::Taken { name });
        }
        Ok(())
    }

    /// Returns the plugin called `name`.
    ///
    /// # Errors
    ///
    /// Returns [`OverlayRegistryError::Unknown`], which lists the available names.
    pub fn get(&self, name: &str) -> Result<&'static OverlayPlugin, OverlayRegistryError> {
        let found = self.plugins.get(name).copied();
        found.ok_or_else(|| OverlayRegistryError::Unknown {
            name: name.chars().take(80).collect(),
            known: self.plugins.keys().copied().collect::<Vec<_>>().join(", "),
        })
    }

    /// Iterates over the plugins in order of name.
    pub fn iter(&self) -> impl Iterator<Item = &'static OverlayPlugin> + '_ {
        self.plugins.values().copied()
    }
}

/// A failure to register or find an overlay. The registry is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OverlayRegistryError {
    /// Two different overlays in this build have the same name.
    #[error("two overlays are named '{name}'")]
    Taken {
        /// The duplicated name.
        name: &'static str,
    },
    /// A plugin's name is empty or contains a character that is not allowed.
    #[error("'{name}' is not a valid overlay name: use lower-case letters, digits and hyphens")]
    Name {
        /// The invalid name.
        name: &'static str,
    },
    /// No overlay is registered under the requested name.
    #[error("no overlay is named '{name}'; available: {known}")]
    Unknown {
        /// The requested name.
        name: String,
        /// The registered names, separated by commas.
        known: String,
    },
}
