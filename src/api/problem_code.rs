//! The stable names of errors.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The kind of a [`Problem`](crate::Problem), as a member or the client reports it. JSON and
/// `Display` write it in snake case, such as `not_found`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ProblemCode {
    /// The key has no value.
    Absent,
    /// An earlier attempt of this write succeeded.
    AlreadyExecuted,
    /// An earlier attempt of this write was rejected.
    AlreadyRejected,
    /// The client's signature is invalid.
    BadSignature,
    /// The member has not reached the requested height.
    Behind,
    /// The member is still loading its state.
    Bootstrapping,
    /// The member is overloaded.
    Busy,
    /// The key is in a closed book.
    Closed,
    /// The connection ends, for example because the member shuts down.
    Closing,
    /// The sequence number or id belongs to another operation.
    Conflict,
    /// The transaction's expiry height has passed or is too far ahead.
    Expired,
    /// An internal error occurred.
    Failed,
    /// The server has not proved that it is the expected member.
    FalseGreeting,
    /// The caller's scopes do not allow the request.
    Forbidden,
    /// The value has been erased.
    Forgotten,
    /// The write would publish a key that its space hides.
    HiddenName,
    /// The id was used before, and the write may have executed.
    IdInUse,
    /// The request breaks a rule or a limit.
    Invalid,
    /// The client's key has been replaced.
    KeyReplaced,
    /// The member does not accept the ledger's keys as credentials.
    KeysDisabled,
    /// The write exceeds a limit of the client.
    Limited,
    /// The request cannot be decoded.
    Malformed,
    /// The content type is not supported.
    MediaType,
    /// So many members forbid the request that the others cannot vouch for an answer.
    MostlyForbidden,
    /// The ledger's format or rulebook is too old to protect the write.
    NeedsUpgrade,
    /// The key is outside the space that it needs.
    NoSpace,
    /// The member does not serve this host name or operation.
    NotAllowed,
    /// No quorum has confirmed that the member's state is current.
    NotCurrent,
    /// The member does not have the item.
    NotFound,
    /// The ledger does not admit the client.
    NotListed,
    /// The member cannot serve the request in its current state.
    NotReady,
    /// The member belongs to another ledger.
    OtherLedger,
    /// The write would publish a private field.
    PrivateField,
    /// The proof would show keys outside the caller's scopes.
    ProofWithheld,
    /// A proxy responded with status 403.
    ProxyForbidden,
    /// A proxy refused the size of the request.
    ProxyTooLarge,
    /// A proxy requires its own credentials.
    ProxyUnauthorized,
    /// The item is no longer retained.
    Pruned,
    /// The caller has exceeded its rate.
    RateLimited,
    /// The transaction has executed, but the ledger rejected it and nothing changed.
    Rejected,
    /// The client sent its request too slowly.
    SlowBody,
    /// The client read the event stream too slowly.
    SlowReader,
    /// The request did not finish in time.
    TimedOut,
    /// The TLS handshake failed.
    TlsFailed,
    /// The member does not accept plain HTTP.
    TlsRequired,
    /// The request is too large.
    TooLarge,
    /// The member has no free connection.
    TooManyConnections,
    /// The member has no free event stream.
    TooManyReaders,
    /// The credential is missing or invalid.
    Unauthenticated,
    /// Too few members confirm the list of members.
    Unconfirmed,
    /// No space declares the key or one of its fields.
    Undeclared,
    /// The route does not support the method.
    UnknownMethod,
    /// The route does not exist.
    UnknownPath,
    /// Too few members hold an erasable value that the transaction writes.
    ValueMissing,
    /// A code that a later release has added.
    #[serde(untagged)]
    Other(String),
}

impl fmt::Display for ProblemCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn known_and_unknown_codes_keep_their_text() {
        for (text, code) in [
            ("id_in_use", ProblemCode::IdInUse),
            ("too_new", ProblemCode::Other("too_new".into())),
        ] {
            assert_eq!(serde_json::from_value(json!(text)).ok(), Some(code.clone()));
            assert_eq!((json!(code), code.to_string()), (json!(text), text.into()));
        }
    }
}
