//! A client that submits operations and verifies their results.

pub use consortium_client::*;
