//! The application of the business ledger.

pub use consortium_application::records::*;
