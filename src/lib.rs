//! A permissioned, Byzantine-fault-tolerant ledger that several organisations run together without
//! trusting any single one of them.
//!
//! Members order signed transactions by consensus and execute them in a deterministic application.
//! Results and values come with Merkle proofs that anyone can verify offline against the genesis
//! document.
//!
//! Most programs need only a few types:
//!
//! | Task | Type |
//! |---|---|
//! | Submit transactions and read certified values | [`Client`](client::Client) |
//! | Call one member's HTTP API | [`Api`](client::Api) |
//! | Store a client's keys | [`Keystore`](client::Keystore) |
//! | Define what responses are verified against | [`Rules`](client::Rules) |
//! | Load the ledger's root of trust | [`Genesis`](blocks::Genesis) |
//! | Read and follow a ledger without a key | [`Members`](client::Members) |
//! | Prove a result to a third party, offline | [`Proof`](blocks::proof::Proof) |
//! | Implement an application's rules | [`Handler`](application::Handler) |
//! | Read and change an application's state | [`State`](application::State) |
//! | Register an application under a name | [`Plugin`](application::Plugin) |
//!
//! This example defines an application, executes a block, and proves a value from the resulting
//! state:
//!
//! ```
//! use bytes::Bytes;
//! use consortium::application::{Application, Block, Handled, Handler, Outcome, State};
//!
//! /// Adds one tally mark each time a word is submitted.
//! struct Tally;
//!
//! impl Handler for Tally {
//!     type Operation = String;
//!
//!     fn apply(&self, word: String, state: &mut State<'_>) -> Result<Bytes, Outcome> {
//!         let strokes = state.get(word.as_bytes()).map_or(0, |strokes| strokes.len());
//!         state.put(&word, "|".repeat(strokes + 1))?;
//!         Ok(Bytes::new())
//!     }
//! }
//!
//! let mut tally = Handled::new(Tally);
//! let done = tally.execute(&Block {
//!     height: 1,
//!     timestamp_us: 0,
//!     operations: &[br#""hello""#, br#""hello""#],
//!     sealed: true,
//! });
//! // In a running ledger, the committee certifies this root.
//! let root = done.state_root.expect("a sealed block has a state root");
//! let proof = tally.prove(b"hello", &root)?;
//! assert_eq!(tally.verify(&root, b"hello", &proof)?, Some("||".into()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! `docs/use/write-a-client.md` and `docs/use/write-an-application.md` are the full guides.
//!
//! A program that only uses a ledger can depend on `consortium-client` instead, which compiles no
//! server code. To work on the ledger itself, start with `ARCHITECTURE.md`.

pub mod cli;

#[doc(inline)]
pub use consortium_api as api;
#[doc(inline)]
pub use consortium_application as application;
#[doc(inline)]
pub use consortium_blocks as blocks;
#[doc(inline)]
pub use consortium_client as client;
#[doc(inline)]
pub use consortium_client::crypto;
#[doc(inline)]
pub use consortium_committee as committee;
#[doc(inline)]
pub use consortium_consensus as consensus;
#[cfg(feature = "lab")]
use consortium_lab as lab;
#[doc(inline)]
pub use consortium_machine as machine;
#[doc(inline)]
pub use consortium_membership as membership;
#[cfg(feature = "postgres")]
use consortium_postgres as postgres;
#[cfg(feature = "lab")]
#[doc(hidden)]
pub use consortium_sim as sim;
#[doc(inline)]
pub use consortium_tables as tables;
// These modules are internal. They stay public, so that existing programs keep compiling.
#[doc(hidden)]
pub use {
    consortium_bootstrap as bootstrap, consortium_checkpoint as checkpoint, consortium_fsm as fsm,
    consortium_machine::mutants, consortium_net as net, consortium_replica as consortium,
    consortium_storage as storage,
};

/// A member as a process, and the tools that verify and archive its data.
///
/// [`run`](node::run) runs the member in a directory together with its HTTP API.
/// [`Node::start`](node::Node::start) starts one without HTTP, and a [`Handle`](node::Handle) gives
/// access to it.
pub mod node {
    #[doc(inline)]
    pub use {consortium_node::*, consortium_offline::*};
}

/// The old name of `mutants`.
#[deprecated(note = "renamed to `mutants`")]
#[doc(hidden)]
pub mod plant {
    pub use crate::mutants::{Mutant as Plant, UnknownMutant as UnknownPlant};
}

/// Runs the Rust examples in these manual pages as documentation tests.
#[cfg(doctest)]
#[doc = include_str!("../docs/use/write-a-client.md")]
#[doc = include_str!("../docs/use/write-an-application.md")]
mod pages {}
