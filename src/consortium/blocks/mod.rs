//! Decided bodies become blocks: they are executed, certified, and agreed on beyond the committee.

pub(super) mod apply;
pub(super) mod certify;
pub(super) mod overlay;
mod parcel;
pub(super) mod plugins;
pub(super) mod proposal_pacing;
pub(super) mod spread;
