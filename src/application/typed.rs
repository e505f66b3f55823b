//! The encoding of typed operations, queries and results, which applications and clients share.
//!
//! An operation is its JSON, and a query is `?` followed by its JSON. The members order a query
//! like an operation, so its answer is current and certified. In the JSON of events and of the
//! HTTP API, a query has the form `{"$query": QUERY}`.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use consortium_blocks::{OUTCOME_BYTES_MAX, json};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::kv::check_error;
use crate::{CheckError, Outcome, Reach, Signer};

/// The result code of an operation for which a state machine has returned its own error.
pub const REJECTED: u16 = 1;

/// The result code of a query whose answer is longer than [`RESULT_BYTES_MAX`] or cannot be written
/// as JSON. An operation with such a result keeps its code, and has empty bytes.
pub const UNREPORTABLE: u16 = 253;

/// The maximum length of the JSON of a reply, an error or an answer.
pub const RESULT_BYTES_MAX: usize = 128 << 10;

/// The bytes of long results after which an account's further requests wait for a later block. A
/// short request can have a long result, so the size of a block does not bound them.
const ACCOUNT_RESULT_BYTES_MAX: usize = 8 << 20;

/// No JSON text begins with this byte, so a query is never mistaken for an operation.
const QUERY_MARK: u8 = b'?';
const QUERY_FIELD: &str = "$query";

/// The types with which a client talks to an application.
///
/// Every [`StateMachine`](crate::StateMachine) implements it, and so does
/// [`Handled<H>`](crate::Handled) if `H` is a [`QueryHandler`](crate::QueryHandler).
pub trait Interface: 'static {
    /// A request to change the state.
    type Operation: Serialize + DeserializeOwned;
    /// The result of a successful operation.
    type Reply;
    /// The application's reason for rejecting an operation.
    type Error;
    /// A request to read the state.
    type Query: Serialize;
    /// The result of a query.
    type Answer: DeserializeOwned;

    /// The application's name in the genesis file, if the type determines it.
    const APPLICATION: Option<&'static str>;

    /// Decodes the outcome of an operation. Returns `None` if it is neither a reply nor an error of
    /// the application, for example because the ledger has rejected the operation.
    fn decode(outcome: &Outcome) -> Option<Result<Self::Reply, Self::Error>>;
}

/// Returns the bytes that a client submits for `operation`.
///
/// # Errors
///
/// Fails if the value cannot be written as JSON, such as a map whose keys are structs.
pub fn encode_operation(operation: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(operation)
}

/// Returns the bytes that a client submits for `query`.
///
/// # Errors
///
/// Fails like [`encode_operation`].
pub fn encode_query(query: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut bytes = vec![QUERY_MARK];
    serde_json::to_writer(&mut bytes, query)?;
    Ok(bytes)
}

/// Returns the form of `query` that [`crate::Application::operation_from_json`] accepts.
pub fn query_to_json(query: Value) -> Value {
    serde_json::json!({ QUERY_FIELD: query })
}

/// Returns the JSON of the query in `bytes`, or `None` if they are not a query.
pub fn as_query(bytes: &[u8]) -> Option<&[u8]> {
    bytes.strip_prefix(&[QUERY_MARK])
}

/// Reverses [`query_to_json`], or returns `None` if `request` is not a query.
pub fn query_from_json(request: &Value) -> Option<&Value> {
    let fields = request.as_object().filter(|fields| fields.len() == 1)?;
    fields.get(QUERY_FIELD)
}

/// Parses untrusted JSON. A repeated field is an error, because programs that display the operation
/// could otherwise choose another of its values than the application does.
pub(crate) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CheckError> {
    json::parse(bytes).map_err(check_error)
}

/// Returns the JSON form of an operation or a query, or hex if `bytes` are neither.
pub(crate) fn request_to_json(bytes: &[u8]) -> Value {
    let parsed = match as_query(bytes) {
        Some(query) => serde_json::from_slice(query).map(query_to_json),
        None => serde_json::from_slice(bytes),
    };
    parsed.unwrap_or_else(|_| hex::encode(bytes).into())
}

/// Returns what an operation or a query can change.
pub(crate) fn reach(bytes: &[u8]) -> Reach {
    match as_query(bytes) {
        Some(_) => Reach::Nothing,
        None => Reach::Unknown,
    }
}

/// The bytes of long results that each account has caused in one block.
#[derive(Default)]
pub(crate) struct ResultBudget<'a>(BTreeMap<&'a str, usize>);

impl<'a> ResultBudget<'a> {
    /// Returns the outcome of `execute`, or postpones it if the signer's account has no room.
    pub(crate) fn spend(
        &mut self,
        signers: &'a crate::Signers,
        signer: &'a Signer,
        execute: impl FnOnce() -> Outcome,
    ) -> Outcome {
        // An operation that a ballot has approved cannot be sent again.
        if *signer == Signer::Vote {
            return execute();
        }

        let used_bytes = self.0.entry(signers.payer(signer.account())).or_default();
        if *used_bytes >= ACCOUNT_RESULT_BYTES_MAX {
            return Outcome::postponed();
        }

        let outcome = execute();
        *used_bytes += outcome.bytes.len().saturating_sub(OUTCOME_BYTES_MAX);
        outcome
    }
}

/// Returns the outcome of an operation, with `code` and the JSON of `value`. If that cannot be
/// reported, the bytes are empty, but the code still says whether the operation has succeeded.
pub(crate) fn outcome(code: u16, value: &impl Serialize) -> Outcome {
    let bytes = bounded_json(value).unwrap_or_default();
    Outcome { code, bytes }
}

/// Returns the outcome of a query, which is the JSON of `value` or else [`UNREPORTABLE`].
pub(crate) fn answer(value: &impl Serialize) -> Outcome {
    match bounded_json(value) {
        Some(bytes) => Outcome { code: 0, bytes },
        // Results are certified, so they must not quote a library, whose wording can change.
        None => Outcome {
            code: UNREPORTABLE,
            bytes: Bytes::from_static(b"the answer exceeds 128 KiB or is not JSON"),
        },
    }
}

fn bounded_json(value: &impl Serialize) -> Option<Bytes> {
    let mut json = BoundedResult(Vec::new());
    serde_json::to_writer(&mut json, value).ok()?;
    Some(json.0.into())
}

/// A buffer that ends the encoding of a result as soon as it is too long.
struct BoundedResult(Vec<u8>);

impl io::Write for BoundedResult {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > RESULT_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
