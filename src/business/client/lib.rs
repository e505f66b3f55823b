//! The Rust client of the business ledger, which writes, reads and verifies its records.
//!
//! - [`entries`] writes, reads, lists, follows and proves entries in every kind of space.
//! - [`Client`] signs and submits operations with one key.
//! - [`Members`] reads from several members without a key, and follows events through a [`Tail`].
//! - [`feed`] also shows the steps of agreements, and where each transaction ends.
//! - [`Api`] calls one member's HTTP API, without retries or verification.
//! - [`Discovery`] finds the members, and authenticates with a key that the ledger knows.
//! - [`Credentials`] and [`CredentialsFile`] hold the token and the certificates for each member.
//! - [`TrustRoot`] says what responses are verified against, which is normally the genesis file.
//! - [`confidential`] creates confidential spaces, and changes their readers.
//! - [`Keystore`] stores keys, and the transactions that have an idempotency key.
//!
//! It builds on `consortium-engine-client`, which signs, batches and retries, and whose items it
//! re-exports. [`Client`] and [`Members`] wrap the engine's types of those names, and add what
//! needs `records`.
//!
//! The crate contains no server code. It re-exports the types that its functions take and return in
//! [`api`], [`application`], [`blocks`], [`committee`] and [`crypto`], so a program needs only this
//! crate and a Tokio runtime:
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use consortium_client::blocks::Genesis;
//! use consortium_client::{Api, Client, HttpTransport, Keystore, Options, TrustRoot};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let genesis = Genesis::from_json(&std::fs::read_to_string("genesis.json")?)?;
//! let members = Arc::new(HttpTransport(vec![Api::new("http://127.0.0.1:7200")?]));
//! let key = Keystore::from_environment()?.key("default")?;
//! let trust = TrustRoot::of(&genesis)?;
//! let client = Client::new(members, trust, &genesis.parameters, key, Options::default());
//!
//! let entries = client.entries();
//! entries.write("order/17", "paid").await?;
//! let order = entries.read("order/17").await?; // verified against the genesis file
//! println!("{:?} in version {:?}", order.content, order.version);
//! # Ok(())
//! # }
//! ```
//!
//! `docs/use/write-a-client.md` and `docs/use/entries.md` are the full guide.

// A module imports only from the modules above it in this table, and this file only names their
// items. `tests/tidy` checks that. A layer may add methods to the types of an earlier one.
//
// | Module | Subject |
// |---|---|
// | `compiled_once` | An attribute for large `async` functions |
// | `private_prefix` | Which keys and ledgers can be confidential |
// | `verify` | Checking the proofs of queries without any request |
// | `members` | `Members`, which wraps that of the engine |
// | `read` | Queries, closed keys and forgettable values, which need no key |
// | `write` | `Client` and its shared state, and checking and salting operations |
// | `client_reads` | The reads of a `Client`, which also use what its writes have learned |
// | `confidential` | Encrypting, decrypting, and changing the readers of a space |
// | `feed` | The changes of keys that events stand for |
// | `entries` | One set of calls for every kind of space |
// | `unstable` | Helpers for our own crates |

mod client_reads;
pub mod confidential;
pub mod entries;
pub mod feed;
mod members;
mod private_prefix;
mod read;
pub mod unstable;
mod verify;
mod write;

// The engine's client explains this attribute.
use async_recursion::async_recursion as compiled_once;
#[doc(inline)]
pub use consortium_engine_client::{
    Api, AskError, Asked, CertifiedValue, ClientError, Credentials, CredentialsFile, Discovery,
    EXPIRY_BLOCKS, EventStream, HttpTransport, ID_BYTES_MAX, IDS_MAX, Kept, Keystore, LastKnown,
    NeighbourError, Neighbours, Options, ProofFile, Proved, QUEUE_MAX, Roots, Shown, StatusDetails,
    TIMEOUT_MS_MAX, TIMEOUT_MS_MIN, Tail, Transport, TrustRoot, check_proof, check_proof_file,
    crypto, event_check, freshness, is_invisible, is_map_absence, not_current, other_ledger,
    printable, sequence_of, walk_views,
};
#[doc(no_inline)]
pub use consortium_engine_client::{Bytes, api, blocks, committee, serde_json};

pub use self::members::Members;
pub use self::read::closed::{closing_query, dropped_at};
pub use self::read::withheld::PageContents;
pub use self::verify::page::Page;
pub use self::verify::pages_file::{PagesFile, ProvedAnswer};
pub use self::write::agreements::{AgreementEvent, AgreementStep};
pub use self::write::client::Client;
use self::write::client::Shared;
pub use self::write::failed_key::failed_key_of;
pub use self::write::guard::new_forgettable_space;
pub use self::write::salting::ForgettableSpace;

/// The interface of applications, with the business ledger's application `records`.
pub mod application {
    #[doc(no_inline)]
    pub use {consortium_application::*, consortium_records as records};
}
