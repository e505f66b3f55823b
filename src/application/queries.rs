//! Lets the HTTP API interpret the requests whose form an application defines.
//!
//! The server must know what a query reveals before it runs the query for a caller with limited
//! scopes, and a client must check the proof of a query and the filtering of an event stream.
//! Neither needs a state for that. Like [`forgettable`](crate::forgettable), the implementation is
//! registered with `inventory`, so that it also serves an application that wraps another one.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_crypto::Digest;

use crate::{QueryError, VerifyError};

/// The syntax of the queries of [`Service::Queries`](crate::Service::Queries), and of the filter
/// for the events that concern one party.
pub trait Language: Sync {
    /// Returns whether `bytes` are an encoded query.
    fn is_query(&self, bytes: &[u8]) -> bool;

    /// Parses the query of the route `/v1/NAME`.
    ///
    /// # Errors
    ///
    /// [`QueryError::Malformed`] if the parameters are invalid.
    fn outline(
        &self,
        name: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<Outline, QueryError>;

    /// Verifies the proof of a query against the state root `root`.
    ///
    /// # Errors
    ///
    /// Fails if the proof is invalid.
    fn verify(&self, root: &Digest, proof: &Bytes) -> Result<ProvedQuery, VerifyError>;

    /// Checks that events can be selected for `party`.
    ///
    /// # Errors
    ///
    /// [`QueryError::Malformed`] if that is not the name of a party.
    fn check_party(&self, party: &str) -> Result<(), QueryError>;

    /// Returns whether `operation` can concern `party`. `signer` is the name of its signer.
    fn concerns(&self, party: &str, operation: &[u8], signer: Option<&str>) -> bool;
}

/// The facts about a query that the server needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outline {
    /// The keys that the caller must be allowed to read.
    pub reveals: Reveals,
    /// The key at which the query starts to read entries. It is empty if there is none.
    pub first_key: Bytes,
}

/// The facts about a verified query that a client needs, even if it lacks the application's types.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProvedQuery {
    /// The greatest height that the query names, which the proved state must have reached.
    pub height: Option<u64>,
    /// The key, if the query reads the current value of a single one.
    pub key: Option<Bytes>,
    /// The value of that key, or `None` if it does not exist.
    pub value: Option<Bytes>,
    /// Whether the proof contains values that are not part of the answer.
    pub has_neighbours: bool,
    /// Whether the proof shows that `key` has a value, and names no other key.
    pub shows_only_value: bool,
}

/// The part of the state that the answer to a query reveals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reveals {
    /// Nothing about any key or value, or only what remains after filtering by the caller's scopes.
    Nothing,
    /// The keys that start with these bytes.
    Prefix(Bytes),
    /// Anything in the state.
    Anything,
}

/// Registers the program's [`Language`], with `inventory::submit!(Registration(&LANGUAGE))`.
pub struct Registration(pub &'static dyn Language);

inventory::collect!(Registration);

/// Returns the program's language, or `None` if none of its applications has one.
pub fn language() -> Option<&'static dyn Language> {
    let Registration(language) = inventory::iter::<Registration>().next()?;
    Some(*language)
}
