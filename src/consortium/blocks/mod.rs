//! These modules propose, execute and certify blocks, and distribute them to the members outside
//! the committee.

pub(super) mod apply;
pub(super) mod certify;
pub(super) mod overlay;
mod parcel;
pub(super) mod plugins;
pub(super) mod proposal_pacing;
pub(super) mod spread;
