//! A ledger that several organisations run together without trusting any one of them.
//!
//! Most programs need a few of these types:
//!
//! | to | take |
//! |---|---|
//! | submit operations, and read what is certified | [`Client`](client::Client) |
//! | reach a member over HTTP | [`Api`](client::Api) |
//! | keep the client's keys | [`Keystore`](client::Keystore) |
//! | settle what answers are checked against | [`Rules`](client::Rules) |
//! | know the ledger: everything is proved from this document on | [`Genesis`](blocks::Genesis) |
//! | read and follow a ledger without a key | [`Members`](client::Members) |
//! | show a result to others, offline | [`Proof`](blocks::proof::Proof) |
//! | write an application: its rules | [`Handler`](application::Handler) |
//! | read and change its state | [`State`](application::State) |
//! | give it a name that a ledger can choose | [`Plugin`](application::Plugin) |
//!
//! An application, and a value of it that is proved to a reader:
//!
//! ```
//! use bytes::Bytes;
//! use consortium::application::{Application, Block, Handled, Handler, Outcome, State};
//!
//! /// Makes a stroke for each time that a word is said.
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
//! let root = done.state_root.expect("a sealed block has one"); // members certify it
//! let proof = tally.prove(b"hello", &root)?;
//! assert_eq!(tally.verify(&root, b"hello", &proof)?, Some("||".into()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! `docs/use` has a page for those who write a client, and one for those who write an application.
//!
//! To work on the ledger itself start with [`machine`], then the three state pictures in [`fsm`].
//! Imports point down only:
//!
//! | floor | modules |
//! |---|---|
//! | 4 processes | `node`, `client`, `tables`, `postgres`, `sim`, `cli` |
//! | 3 adapters | `storage`, `net`, `api`, `application` |
//! | 2 replica | `consortium` |
//! | 1 protocols | `fsm`, `consensus`, `membership`, `checkpoint`, `bootstrap` |
//! | 0 vocabulary | `machine`, `mutants`, `crypto`, `committee`, `blocks` |

pub mod api;
pub mod application;
pub mod blocks;
pub mod bootstrap;
pub mod checkpoint;
pub mod cli;
pub mod client;
pub mod committee;
pub mod consensus;
pub mod consortium;
pub mod crypto;
pub mod fsm;
mod lab;
pub mod machine;
pub mod membership;
pub mod mutants;
pub mod net;
pub mod node;
#[cfg(feature = "postgres")]
mod postgres;
mod renamed;
pub mod sim;
pub mod storage;
pub mod tables;

/// Compiles the Rust in these pages with the documentation tests.
#[cfg(doctest)]
#[doc = include_str!("../docs/use/write-a-client.md")]
#[doc = include_str!("../docs/use/write-an-application.md")]
mod pages {}

pub use renamed::root::*;
