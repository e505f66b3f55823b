//! Looks up engines by name.
//!
//! Other crates register engines through the `inventory` crate. The built-in engines are registered
//! explicitly, because the linker can drop objects that nothing references.

use super::{EnginePlugin, certified, mod_smart, quorum_broadcast, snowball};

/// Registers another crate's engine when it is passed to `inventory::submit!`.
#[derive(Debug)]
pub struct EngineRegistration(pub &'static EnginePlugin);

inventory::collect!(EngineRegistration);

consortium_util::plugin_registry! {
    /// The engines available in this process, with unique names.
    registry: EngineRegistry,
    plugin: EnginePlugin,
    error: EngineRegistryError,
    taken: "two engines are named '{name}'",
    invalid: "'{name}' is not a valid engine name: use lower-case letters, digits and hyphens",
    unknown: "no engine is named '{name}'; available: {known}",
}

/// Returns a registry of the built-in engines and all those submitted to `inventory`.
///
/// # Errors
///
/// Returns [`EngineRegistryError::Taken`] if two engines share a name, and
/// [`EngineRegistryError::Name`] if a name is invalid.
pub fn engines() -> Result<EngineRegistry, EngineRegistryError> {
    let built_in = [
        &certified::PLUGIN,
        #[cfg(feature = "hbbft")]
        &super::honeybadger::PLUGIN,
        &mod_smart::PLUGIN,
        &quorum_broadcast::PLUGIN,
        &snowball::PLUGIN,
    ];
    let submitted =
        inventory::iter::<EngineRegistration>().map(|EngineRegistration(plugin)| *plugin);
    EngineRegistry::with(built_in.into_iter().chain(submitted))
}
