//! The registry of applications, in which the name from a genesis file is looked up.
//!
//! Other crates add applications with `inventory::submit!`. The built-in one is also registered
//! explicitly, because the linker can drop code that nothing references.

use std::sync::{Mutex, PoisonError};

use super::words::vocabularies;
use super::{Application, Service, kv};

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

static BUILT_IN: [&Plugin; 1] = [&kv::PLUGIN];

consortium_util::plugin_registry! {
    /// The applications available in this process, with unique names.
    registry: Registry,
    plugin: Plugin,
    error: RegistryError,
    taken: "two applications are named '{name}'",
    invalid: "invalid application name '{name}': use lower-case letters, digits and hyphens",
    unknown: "no application is named '{name}' (available: {known})",
}

impl Registry {
    /// Returns a registry with the built-in application and all that were submitted to
    /// `inventory`.
    ///
    /// # Errors
    ///
    /// Returns [`RegistryError`] if a name is invalid or is used twice.
    pub fn standard() -> Result<Self, RegistryError> {
        Self::with(BUILT_IN.into_iter().chain(submitted()))
    }
}

fn submitted() -> impl Iterator<Item = &'static Plugin> {
    inventory::iter::<Registration>().map(|Registration(plugin)| *plugin)
}

/// Returns whether this program has an application called `name` that offers `service`.
pub fn offers(name: &str, service: Service) -> bool {
    // A client asks several times for every write, and only an instance knows the answer.
    static ANSWERS: Mutex<Vec<((&str, Service), bool)>> = Mutex::new(Vec::new());
    let answers = || ANSWERS.lock().unwrap_or_else(PoisonError::into_inner);

    let mut plugins = BUILT_IN.into_iter().chain(submitted());
    let Some(plugin) = plugins.find(|plugin| plugin.name == name) else {
        return false;
    };
    let question = (plugin.name, service);
    if let Some((_, is_offered)) = answers().iter().find(|(asked, _)| *asked == question) {
        return *is_offered;
    }

    let is_offered = (plugin.make)().offers(service);
    answers().push((question, is_offered));
    is_offered
}

/// Returns the name of a result code. If the program includes an application without a
/// [`Vocabulary`](crate::words::Vocabulary), only code 0 gets a name, because that application may
/// give the other codes its own meanings.
pub fn code_name(code: u16) -> Option<&'static str> {
    let has_names =
        |plugin: &Plugin| vocabularies().any(|known| std::ptr::eq(known.plugin, plugin));
    // Code 0 means success in every application.
    if code != 0 && !submitted().all(has_names) {
        return None;
    }

    vocabularies().find_map(|vocabulary| (vocabulary.code_name)(code))
}
