//! The verified queries and reads of a [`Client`](crate::Client).
//!
//! They differ from those of `Members` in `read` because they share the client's state. They work
//! with any transport, and notice a state that is older than one that the client has seen.

mod records;
mod values;
