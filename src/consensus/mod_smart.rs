//! The registry entry for Mod-SMaRt, the default committee engine.
//!
//! The entry only provides the name, and creating an engine from it always fails. The replica runs
//! `fsm::Ordering` directly instead. That state machine takes verified, typed messages, and
//! discards old state when it is given a block certificate. The engine trait passes only raw bytes,
//! so it supports neither.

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
