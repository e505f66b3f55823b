//! Passes operations, dry runs and reads to the layers that handle them.

pub(super) mod dry_run;
mod execute;
pub(super) mod view;
