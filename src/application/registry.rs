//! The registry of applications, in which the name from a genesis file is looked up.
//!
//! Other crates add applications with `inventory::submit!`. The built-in ones are also registered
//! explicitly, because the linker can drop code that nothing references.

use std::collections::BTreeMap;

use super::{Application, kv, records};

/// An application that a genesis file can select.
#[derive(Debug)]
pub struct Plugin {
    /// The name, which consists of lower-case letters, digits and hyphens.
    pub name: &'static str,
    /// A one-line description for users.
    pub about: &'static str,
    /// Creates an instance with an empty state at height 0.
    pub make: fn() -> Box<dyn Application>,
}

/// Registers a static [`Plugin`] from another crate, with
/// `inventory::submit!(Registration(&PLUGIN))`.
#[derive(Debug)]
pub struct Registration(pub &'static Plugin);

inventory::collect!(Registration);

/// The applications that this process knows.
#[derive(Debug, Default)]
pub struct Registry {
    plugins: BTreeMap<&'static str, &'static Plugin>,
}

impl Registry {
    /// Returns a registry with the built-in applications and all that were submitted to
    /// `inventory`.
    ///
    /// # Errors
    ///
    /// Returns [`RegistryError`] if a name is invalid or is used twice.
    pub fn standard() -> Result<Self, RegistryError> {
        let mut registry = Self::default();
        registry.register(&kv::PLUGIN)?;
        registry.register(&records::PLUGIN)?;
        for Registration(plugin) in inventory::iter::<Registration> {
            registry.register(plugin)?;
        }
        Ok(registry)
    }

    /// Adds `plugin`. Adding the same one again has no effect.
    ///
    /// # Errors
    ///
    /// Returns [`RegistryError::Taken`] if another plug-in has its name, and
    /// [`RegistryError::Name`] if the name is invalid.
    pub fn register(&mut self, plugin: &'static Plugin) -> Result<(), RegistryError> {
        let name = plugin.name;
        let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if name.is_empty() || !name.chars().all(fits) {
            return Err(RegistryError::Name { name });
        }
        let held = *self.plugins.entry(name).or_insert(plugin);
        if !std::ptr::eq(held, plugin) {
            return Err(RegistryError::Taken { name });
        }
        Ok(())
    }

    /// Returns the plug-in with this name.
    ///
    /// # Errors
    ///
    /// Returns [`RegistryError::Unknown`], which lists the available names.
    pub fn get(&self, name: &str) -> Result<&'static Plugin, RegistryError> {
        self.plugins
            .get(name)
            .copied()
            .ok_or_else(|| RegistryError::Unknown {
                name: name.chars().take(80).collect(),
                known: self.plugins.keys().copied().collect::<Vec<_>>().join(", "),
            })
    }

    /// Returns all plug-ins, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &'static Plugin> + '_ {
        self.plugins.values().copied()
    }
}

/// Returns the name of a result code. If the program includes a third-party application, only code
/// 0 gets a name, because that application may give the other codes its own meanings.
#[doc(hidden)]
pub fn code_name(code: u16) -> Option<&'static str> {
    let mut all = inventory::iter::<Registration>.into_iter();
    let is_ours = |Registration(plugin): &Registration| {
        [&kv::PLUGIN, &records::PLUGIN]
            .into_iter()
            .any(|ours| std::ptr::eq(*plugin, ours))
    };
    // Code 0 means success in every application.
    records::code_name(code).filter(|_| code == 0 || all.all(is_ours))
}

/// The reason why a plug-in cannot be registered or found. The registry is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    /// Two plug-ins in this program have the same name.
    #[error("two applications are named '{name}'")]
    Taken {
        /// The duplicate name.
        name: &'static str,
    },
    /// A plug-in's name is empty or contains invalid characters.
    #[error("invalid application name '{name}': use lower-case letters, digits and hyphens")]
    Name {
        /// The invalid name.
        name: &'static str,
    },
    /// No plug-in has the requested name.
    #[error("no application is named '{name}' (available: {known})")]
    Unknown {
        /// The requested name.
        name: String,
        /// The available names, separated by commas.
        known: String,
    },
}
