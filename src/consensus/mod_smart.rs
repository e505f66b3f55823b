//! The registry entry for Mod-SMaRt, the default committee engine.
//!
//! The entry only provides the name, and creating the engine always fails. The replica drives
//! `fsm::Ordering` directly, because those state machines work with verified messages and seats and
//! are pruned by block certificates. The byte-oriented engine trait can express neither.

use super::{EnginePlugin, EngineRoles, Finality, MakeError};

/// This engine's entry in the registry.
pub(super) static PLUGIN: EnginePlugin = EnginePlugin {
    name: "mod-smart",
    about: "leader-driven ordering in three steps, for n >= 3f + 1; built into the replica",
    roles: EngineRoles {
        gates_group: false,
        orders_committee: true,
    },
    finality: |_| Finality::Certificate,
    make: |_| Err(MakeError::BuiltIn { name: "mod-smart" }),
};
