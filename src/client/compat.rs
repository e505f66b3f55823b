//! Old names.

pub use crate::{HttpTransport as Doors, TrustRoot as Rules};
