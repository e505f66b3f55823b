//! Checks that the names of overlays and applications are known to this program.

use consortium_application::{Application, Registry, RegistryError};
use consortium_overlays::{Overlay, OverlayChoice};

use crate::shell::failure::{ErrorName, Failure};

/// Returns `text` if it names an overlay of this program with valid parameters.
pub(crate) fn known_overlay(text: &str) -> Result<String, Failure> {
    specimen(text).map(|_| text.to_owned())
}

/// Creates an instance of the overlay that `text` names, only to query its properties.
pub(crate) fn specimen(text: &str) -> Result<Box<dyn Overlay>, Failure> {
    consortium_overlays::overlays().map_err(duplicate_plugin)?;
    let found = OverlayChoice::parse(text).and_then(|choice| choice.specimen());
    found.map_err(|error| {
        Failure::usage(
            ErrorName::InvalidPlugin,
            error,
            "`consortium overlays` lists the overlays and their parameters",
        )
    })
}

/// Creates an instance of the application called `name`.
pub(crate) fn application(name: &str) -> Result<Box<dyn Application>, RegistryError> {
    Ok((Registry::standard()?.get(name)?.make)())
}

/// Returns `name` if this program has such an application.
pub(crate) fn known_application(name: &str) -> Result<String, Failure> {
    let registry = Registry::standard().map_err(duplicate_plugin)?;
    let found = registry.get(name);
    let found = found.map_err(|error| {
        Failure::usage(
            ErrorName::InvalidPlugin,
            error,
            "`consortium applications` lists the applications",
        )
    })?;
    Ok(found.name.to_owned())
}

/// Returns the failure for two plug-ins that were registered under the same name.
pub(crate) fn duplicate_plugin(error: impl ToString) -> Failure {
    Failure::refused(
        ErrorName::DuplicatePlugin,
        error.to_string(),
        "rename one of the two plug-ins, or build the program without it",
    )
}
