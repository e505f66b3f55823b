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
//! | Define what responses are verified against | [`TrustRoot`](client::TrustRoot) |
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
//! `docs/use/write-a-client.md` and `docs/use/write-an-application.md` are the full guides. Later
//! releases keep the items that the guides show. Any other item can change.
//!
//! A program that only uses a ledger can depend on `consortium-client` instead, which compiles no
//! server code. To work on the ledger itself, start with `ARCHITECTURE.md`.

// A program that embeds a member may never call `cli::main`, so this links the services that a
// member needs for `records`.
#[cfg(feature = "business")]
use consortium_business_member as _;
/// For example:
///
/// ```no_run
/// use consortium::client::entries::Entries;
/// use consortium::documents::{download, upload};
/// use serde_json::{Value, json};
///
/// # async fn example(entries: Entries) -> Result<(), Box<dyn std::error::Error>> {
/// let scan = upload(&entries, "invoices/1", "scan.pdf", &b"%PDF"[..]).await?;
/// entries.set("invoices/1", &json!({ "scan": scan })).await?;
///
/// let invoice: Option<Value> = entries.read("invoices/1").await?.json()?;
/// let mut file = Vec::new();
/// download(&entries, &invoice.unwrap_or_default()["scan"], &mut file).await?;
/// # Ok(())
/// # }
/// ```
#[cfg(feature = "business")]
#[doc(inline)]
pub use consortium_business_procedures::documents::api as documents;
#[cfg(not(feature = "business"))]
#[doc(inline)]
pub use consortium_engine_client as client;
#[doc(inline)]
pub use {
    consortium_api as api, consortium_blocks as blocks, consortium_committee as committee,
    consortium_consensus as consensus, consortium_engine_client::crypto,
    consortium_machine as machine, consortium_membership as membership,
};
#[cfg(feature = "business")]
#[doc(inline)]
pub use {consortium_client as client, consortium_tables as tables};

#[doc(inline)]
pub use {
    consortium_application::{Context, StateMachine, register},
    consortium_embed::{Applied, Client, Error, Follower, Member, Submission, TestLedger},
};

/// The command line, described in `docs/reference/command-line.md`. A program with its own
/// application or engine calls [`cli::main`] to offer the same commands as `consortium`.
pub mod cli {
    use std::ffi::OsString;
    use std::process::ExitCode;

    /// Runs the command in `arguments`, which start with the program's name, and returns its exit
    /// code.
    pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
        #[cfg(feature = "business")]
        let main = consortium_business_cli::main;
        #[cfg(not(feature = "business"))]
        let main = consortium_cli::main::<consortium_cli::Engine>;

        main(Vec::from_iter(arguments), env!("SOURCE_COMMIT"))
    }
}

/// The interface for applications, and the built-in ones.
pub mod application {
    pub use consortium_application::*;
    #[cfg(feature = "business")]
    pub use consortium_records as records;
}

/// Runs a member inside another program, and reads a member's archive.
pub mod node {
    #[cfg(feature = "business")]
    pub use consortium_books::archive_entries;
    pub use consortium_node::{Handle, Launch, Node, Options, run};
}

/// Runs the Rust examples in these manual pages as documentation tests.
#[cfg(all(doctest, feature = "business"))]
#[doc = include_str!("../docs/use/entries.md")]
#[doc = include_str!("../docs/use/handlers.md")]
#[doc = include_str!("../docs/use/write-a-client.md")]
#[doc = include_str!("../docs/use/write-an-application.md")]
mod pages {}
