//! The parts of the replica that propose, execute and certify blocks, and distribute them to the
//! members outside the committee.

pub(super) mod chain;
mod lap_times;
pub(super) mod pacing;
pub(super) mod parcel;
pub(super) mod plugins;
pub(super) mod seals;
pub(super) mod spread;
