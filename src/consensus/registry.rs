//! Looks up engines by name.
//!
//! Other crates register engines through the `inventory` crate. The built-in engines are registered
//! explicitly, because the linker can drop objects that nothing references.

use std::collections::BTreeMap;

use super::{EnginePlugin, certified, mod_smart, quorum_broadcast, snowball};

/// Registers another crate's engine when it is passed to `inventory::submit!`.
#[derive(Debug)]
pub struct EngineRegistration(pub &'static EnginePlugin);

inventory::collect!(EngineRegistration);

/// The engines available in this process, with unique names.
#[derive(Debug, Default)]
pub struct EngineRegistry {
    plugins: BTreeMap<&'static str, &'static EnginePlugin>,
}

/// Returns a registry of the built-in engines and all those submitted to `inventory`.
///
/// # Errors
///
/// Returns [`EngineRegistryError::Taken`] if two engines share a name, and
/// [`EngineRegistryError::Name`] if a name is invalid.
pub fn engines() -> Result<EngineRegistry, EngineRegistryError> {
    let mut registry = EngineRegistry::default();
    for plugin in [
        &certified::PLUGIN,
        #[cfg(feature = "hbbft")]
        &super::honeybadger::PLUGIN,
        &mod_smart::PLUGIN,
        &quorum_broadcast::PLUGIN,
        &snowball::PLUGIN,
    ] {
        registry.register(plugin)?;
    }
    for EngineRegistration(plugin) in inventory::iter::<EngineRegistration> {
        registry.register(plugin)?;
    }
    Ok(registry)
}

impl EngineRegistry {
    /// Adds `plugin`. Adding the same plugin again has no effect.
    ///
    /// # Errors
    ///
    /// Returns [`EngineRegistryError::Taken`] if a different plugin has the same name, and
    /// [`EngineRegistryError::Name`] if the name is invalid.
    pub fn register(&mut self, plugin: &'static EnginePlugin) -> Result<(), EngineRegistryError> {
        let name = plugin.name;
        let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if name.is_empty() || !name.chars().all(fits) {
            return Err(EngineRegistryError::Name { name });
        }
        let held = *self.plugins.entry(name).or_insert(plugin);
        if !std::ptr::eq(held, plugin) {
            return Err(EngineRegistryError::Taken { name });
        }
        Ok(())
    }

    /// Returns the plugin called `name`.
    ///
    /// # Errors
    ///
    /// Returns [`EngineRegistryError::Unknown`], which lists the available names.
    pub fn get(&self, name: &str) -> Result<&'static EnginePlugin, EngineRegistryError> {
        let found = self.plugins.get(name).copied();
        found.ok_or_else(|| EngineRegistryError::Unknown {
            name: name.chars().take(80).collect(),
            known: self.plugins.keys().copied().collect::<Vec<_>>().join(", "),
        })
    }

    /// Iterates over the plugins in order of name.
    pub fn iter(&self) -> impl Iterator<Item = &'static EnginePlugin> + '_ {
        self.plugins.values().copied()
    }
}

/// A failure to register or find an engine. The registry is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EngineRegistryError {
    /// Two different engines in this build have the same name.
    #[error("two engines are named '{name}'")]
    Taken {
        /// The duplicated name.
        name: &'static str,
    },
    /// A plugin's name is empty or contains a character that is not allowed.
    #[error("'{name}' is not a valid engine name: use lower-case letters, digits and hyphens")]
    Name {
        /// The invalid name.
        name: &'static str,
    },
    /// No engine is registered under the requested name.
    #[error("no engine is named '{name}'; available: {known}")]
    Unknown {
        /// The requested name.
        name: String,
        /// The registered names, separated by commas.
        known: String,
    },
}
