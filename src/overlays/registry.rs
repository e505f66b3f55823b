//! Looks up overlays by name.
//!
//! Other crates register overlays through the `inventory` crate. The built-in overlays are
//! registered explicitly, because the linker can drop objects that nothing references.

use super::{OverlayPlugin, basalt, brahms, full_gossip, hyparview, swim};

/// Registers another crate's overlay when it is passed to `inventory::submit!`.
#[derive(Debug)]
pub struct OverlayRegistration(pub &'static OverlayPlugin);

inventory::collect!(OverlayRegistration);

consortium_util::plugin_registry! {
    /// The overlays available in this process, with unique names.
    registry: OverlayRegistry,
    plugin: OverlayPlugin,
    error: OverlayRegistryError,
    taken: "two overlays are named '{name}'",
    invalid: "'{name}' is not a valid overlay name: use lower-case letters, digits and hyphens",
    unknown: "no overlay is named '{name}'; available: {known}",
}

/// Returns a registry of the built-in overlays and all those submitted to `inventory`.
///
/// # Errors
///
/// Returns [`OverlayRegistryError::Taken`] if two overlays share a name, and
/// [`OverlayRegistryError::Name`] if a name is invalid.
pub fn overlays() -> Result<OverlayRegistry, OverlayRegistryError> {
    let built_in = [
        &full_gossip::PLUGIN,
        &swim::PLUGIN,
        &hyparview::PLUGIN,
        &brahms::PLUGIN,
        &basalt::PLUGIN,
    ];
    let submitted =
        inventory::iter::<OverlayRegistration>().map(|OverlayRegistration(plugin)| *plugin);
    OverlayRegistry::with(built_in.into_iter().chain(submitted))
}
