//! Byzantine-fault-tolerant state machine replication, with a business ledger on top.
//!
//! Several organisations each run a member. The members order signed operations by consensus and
//! execute them in a deterministic application. Every result comes with a Merkle proof that anyone
//! can verify offline against the genesis file.
//!
//! | Task | Item |
//! |---|---|
//! | Replicate a struct of your own | [`StateMachine`] and [`register!`] |
//! | Keep the state in a map whose values can be proved | [`Handler`](application::Handler) |
//! | Submit operations, query, and follow the results | [`Client`] |
//! | Run a member inside your program | [`Member`] |
//! | Start a ledger in a test | [`TestLedger`] |
//! | Give your program the command line | [`cli::main`] |
//! | Write and read the records of the business ledger | [`client::Client`] |
//! | Verify a result offline | [`Proof`](blocks::proof::Proof) and [`Genesis`](blocks::Genesis) |
//!
//! `docs/use/write-an-application.md` and `docs/use/embed.md` are the guides for your own state
//! machine, and `docs/use/write-a-client.md` is the one for the business ledger. Later releases
//! keep the items that the guides show. Any other item can change.
//!
//! # Features
//!
//! With `default-features = false`, this crate is the engine alone. The default enables all of
//! these:
//!
//! | Feature | What it adds |
//! |---|---|
//! | `business` | The application `records`, with its client, its desk and its commands |
//! | `postgres` | The business ledger with `share` and `apply` |
//! | `simulator` | The deterministic simulator, for tests and as the command `simulate` |
//! | `lab` | The simulator, and the commands `bench` and `lab` |
//! | `cloud` | Archives in Amazon S3, Azure Blob Storage and Google Cloud Storage |
//! | `hbbft`, `threshold`, `sled` | HoneyBadger, threshold signatures and a second database |
//! | `mimalloc` | The allocator of the program `consortium` |
//!
//! To work on the engine itself, start with `ARCHITECTURE.md`.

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
#[cfg(feature = "simulator")]
#[doc(inline)]
pub use consortium_sim::user as simulator;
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
    consortium_embed::{Applied, Client, Error, Follower, Member, Submission, TestLedger, verify},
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
