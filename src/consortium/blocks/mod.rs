//! Proposing blocks, executing and certifying them, and distributing them beyond the committee.

pub(super) mod apply;
pub(super) mod certify;
pub(super) mod overlay;
mod parcel;
pub(super) mod plugins;
pub(super) mod proposal_pacing;
pub(super) mod spread;
