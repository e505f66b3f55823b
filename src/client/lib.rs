//! The engine's client, which submits operations, reads the ledger and verifies the responses.
//!
//! - [`Client`] signs and submits operations with one key.
//! - [`Members`] reads from several members without a key, and follows events through a [`Tail`].
//! - [`Api`] calls one member's HTTP API, without retries or verification.
//! - [`Discovery`] finds the members, and authenticates with a key that the ledger knows.
//! - [`Credentials`] and [`CredentialsFile`] hold the token and the certificates for each member.
//! - [`TrustRoot`] says what responses are verified against, which is normally the genesis file.
//! - [`Keystore`] stores keys, and the transactions that have an idempotency key.
//!
//! Operations that arrive while a request is in flight are batched into one *transaction group*,
//! which has a single signature. If a member fails, the client sends the same signed bytes to
//! another one. The ledger recognises the duplicate, so a transaction executes at most once.
//!
//! The client treats an operation as bytes, so it works with any application except `records`.
//! That one has secrets which must not be signed, and needs `consortium-client`.
//!
//! ```no_run
//! use consortium_engine_client::blocks::Genesis;
//! use consortium_engine_client::{Client, Keystore, Options};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let genesis = Genesis::from_json(&std::fs::read_to_string("genesis.json")?)?;
//! let key = Keystore::from_environment()?.key("default")?;
//! let urls = ["http://127.0.0.1:7200"];
//! let client = Client::connect(&urls, &genesis, key, Options::default()).await?;
//!
//! client.put(b"greeting", b"hello").await?;
//! let greeting = client.get(b"greeting").await?; // verified against the genesis file
//! println!("{:?} at height {}", greeting.value, greeting.height);
//! # Ok(())
//! # }
//! ```

// A module imports only from the modules above it in this table, and this file only names their
// items. `tests/tidy` checks that. A layer may add methods to the types of an earlier one.
//
// | Module | Subject |
// |---|---|
// | `compiled_once` | An attribute for large `async` functions |
// | `error` | The errors of an operation, and of one request |
// | `invisible` | Making the text of other users safe to print |
// | `mutex` | Locking shared values |
// | `keystore` | The files with keys, and with the transactions that have an id |
// | `verify` | `TrustRoot`, and checking certificates and proofs without any request |
// | `connect` | `Api` and `Members`, which find the members and send requests |
// | `read` | Verified reads and events, which need no key |
// | `write` | `Client` and its shared state, and checking, signing and submitting |
// | `client_reads` | The reads of a `Client`, which also use what its writes have learned |
// | `unstable` | What the business ledger's client builds on |

mod client_reads;
mod connect;
mod error;
mod invisible;
mod keystore;
mod mutex;
mod read;
pub mod unstable;
mod verify;
mod write;

#[cfg(test)]
mod tests;

// The body of an `async fn` is compiled again in every crate that awaits it, with all that it
// awaits in turn. This attribute returns the future as a trait object instead, so that only this
// crate compiles it. Use it on large private functions that the public ones await.
use async_recursion::async_recursion as compiled_once;
#[doc(no_inline)]
pub use bytes::Bytes;
#[doc(no_inline)]
pub use {
    consortium_api as api, consortium_application as application, consortium_blocks as blocks,
    consortium_committee as committee, serde_json,
};

pub use self::connect::credentials::{Credentials, CredentialsFile};
pub use self::connect::discovery::Discovery;
pub use self::connect::event_stream::EventStream;
pub use self::connect::last_known::LastKnown;
pub use self::connect::member_api::{Api, StatusDetails};
pub use self::connect::members::Members;
pub use self::connect::roots::Roots;
pub use self::connect::transport::{Asked, HttpTransport, Transport};
pub use self::connect::views::walk_views;
pub use self::error::{AskError, ClientError};
pub use self::error::{not_current, other_ledger};
pub use self::invisible::is_invisible;
pub use self::invisible::printable;
pub use self::keystore::{ID_BYTES_MAX, IDS_MAX, Kept, Keystore, sequence_of};
use self::mutex::lock;
pub use self::read::certified::CertifiedValue;
pub use self::read::freshness;
pub use self::read::freshness::Proved;
pub use self::read::tail::Tail;
pub use self::verify::event_check;
pub use self::verify::neighbours::{NeighbourError, Neighbours};
pub use self::verify::proof_file::{ProofFile, check_proof_file, is_map_absence};
pub use self::verify::trust_root::{Shown, TrustRoot, check_proof};
use self::write::client::Shared;
pub use self::write::client::{Client, EXPIRY_BLOCKS, Options, QUEUE_MAX};
pub use self::write::late::too_late;
pub use self::write::resend_timer::{TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};

/// Digests, keys and signatures.
pub mod crypto {
    // The items are listed, so that `consortium_crypto::internal` stays out of reach.
    #[doc(inline)]
    pub use consortium_crypto::{
        Check, Digest, Domain, Hasher, ParseDigestError, PublicKey, SIGN_VERSION, SecretKey,
        SignBytes, Signature, Tag, UnpackedKeys, Verified, Verifier, sha256, threshold,
    };
}
