//! The participants of a simulation run: members, clients, operators and bootstrapping members.

pub(super) mod abuser;
pub(super) mod bootstrap;
pub(super) mod caught_up;
pub(super) mod checkpoint_hints;
mod checkpoints;
pub(super) mod clients;
pub(super) mod lifecycle;
pub(super) mod member;
pub(super) mod membership_plan;
pub(super) mod newcomers;
pub(super) mod operators;
mod overlays;
pub(super) mod readers;
#[cfg(test)]
pub(super) mod sparse_links;
pub(super) mod threshold_keys;
pub(super) mod upgrades;
pub(super) mod view_keys;
