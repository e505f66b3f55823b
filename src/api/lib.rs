//! The JSON types of a member's HTTP API and, with the feature `server`, the server itself.
//!
//! Clients use this API to submit transactions, read the state with proofs, and follow events. Rust
//! programs normally call it through the crate `consortium-client`. For other languages, a member
//! serves an OpenAPI description at `/v1/openapi.json`. Errors are returned as a [`Problem`].
//!
//! `serve` runs the server on a listener and passes each request to a `Host`, which a running
//! member implements. The server speaks HTTP/1.1, and `Limits` bounds the connections and time
//! that clients can use. A launched member adds TLS and credentials according to its settings.

mod ballots;
mod checkpoints;
mod cloud_event;
mod codes;
mod compat;
mod data;
mod detailed;
mod dry_run;
#[doc(hidden)]
pub mod exact_numbers;
mod health;
mod membership;
mod overlay;
mod problem;
mod proofs;
mod records;
mod replication;
mod scopes;
#[cfg(feature = "server")]
mod server;
mod startup;
mod upgrade;
mod usage;

pub use self::ballots::*;
pub use self::checkpoints::*;
#[doc(hidden)]
pub use self::cloud_event::CloudEvent;
pub use self::compat::*;
pub use self::data::*;
pub use self::detailed::*;
pub use self::dry_run::*;
pub use self::health::*;
pub use self::membership::*;
pub use self::overlay::*;
pub use self::problem::{Problem, Refusal};
pub use self::proofs::*;
pub use self::records::*;
pub use self::replication::*;
#[doc(hidden)]
pub use self::scopes::{ScopeError, Scopes};
#[cfg(feature = "server")]
pub use self::server::*;
pub use self::startup::*;
pub use self::upgrade::*;
pub use self::usage::*;
