//! The errors of the HTTP API.
//!
//! A host reports a [`Refusal`]. The server converts it, and any error of its own, into a
//! [`Problem`], which has an HTTP status, a stable code, a message and advice.

use std::borrow::Cow;

use consortium_application::QueryError;
use serde::{Deserialize, Serialize};

use crate::ProblemCode;

/// The reason why a member rejected a request or could not complete it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The request cannot be decoded. Nothing was submitted.
    #[error("{reason}")]
    Malformed {
        /// What is wrong with the request.
        reason: String,
    },
    /// The client's signature is invalid. Nothing was submitted.
    #[error("the client's signature is invalid")]
    BadSignature,
    /// The ledger accepts transactions only from an allowlist of clients, and this client is not on
    /// it. Nothing was submitted.
    #[error("this client is not listed in the ledger's client allowlist")]
    NotListed,
    /// The member does not have the requested item.
    #[error("{what} was not found on this member")]
    NotFound {
        /// A description of the item.
        what: String,
    },
    /// The client has already used this sequence number or id for a different operation. That
    /// earlier operation is not affected.
    #[error(
        "this sequence or id was already used for another operation by the same client; each \
         operation needs its own"
    )]
    Conflict,
    /// The transaction's expiry height has passed or is too far ahead, so it is not accepted.
    #[error("expired: {reason}")]
    Expired {
        /// A message that gives the transaction's expiry height and the heights that it was
        /// compared with.
        reason: String,
    },
    /// The requested item has been pruned.
    #[error("{what} was pruned: {lowest} is the lowest that is kept")]
    Pruned {
        /// A description of the item.
        what: String,
        /// The oldest item of the same kind that is still retained.
        lowest: String,
    },
    /// The request is well formed, but breaks a rule or a limit. Nothing was submitted.
    #[error("{reason}")]
    Invalid {
        /// The rule or limit that it breaks.
        reason: String,
    },
    /// The member is overloaded. Nothing was submitted.
    #[error("busy")]
    Busy {
        /// How long to wait before retrying, in milliseconds.
        retry_after_ms: u64,
    },
    /// The member cannot serve the request in its current state. Nothing was submitted.
    #[error("this member is {state}")]
    NotReady {
        /// The member's state, as text that completes the sentence "this member is …".
        state: String,
    },
    /// No quorum has confirmed that the member's state is current.
    #[error("this member's state may be out of date: {reason}")]
    NotCurrent {
        /// Why the confirmation has failed.
        reason: String,
    },
    /// The client read an event stream too slowly. It can resume after the last event that it
    /// received.
    #[error("this reader fell too far behind the event stream")]
    Lagging,
    /// An internal error occurred. A submitted transaction may or may not execute.
    #[error("the member failed: {reason}")]
    Failed {
        /// What failed. Clients see this text, so it must not contain secrets or file paths.
        reason: String,
    },
}

impl From<QueryError> for Refusal {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Malformed { reason } => Self::Malformed { reason },
            QueryError::Root { .. } | QueryError::Uncertified => Self::NotFound {
                what: error.to_string(),
            },
        }
    }
}

/// The JSON body of an error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Problem {
    /// The HTTP status.
    pub status: u16,
    /// A stable identifier of the error, such as `not_found`. Programs should branch on this.
    pub code: ProblemCode,
    /// A human-readable description of the error, whose wording may change.
    pub message: String,
    /// Advice on what to do next.
    pub help: Cow<'static, str>,
    /// How many milliseconds to wait before retrying, if a retry can help.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
}

impl Problem {
    /// Creates a problem without a retry delay.
    pub fn new(
        status: u16,
        code: ProblemCode,
        message: impl Into<String>,
        help: &'static str,
    ) -> Self {
        Self {
            status,
            code,
            message: message.into(),
            help: Cow::Borrowed(help),
            retry_after_ms: None,
        }
    }

    pub(super) fn malformed(message: impl ToString) -> Self {
        let help = "Correct the request. GET /v1/openapi.json describes every route.";
        Self::new(400, ProblemCode::Malformed, message.to_string(), help)
    }

    pub(super) fn slow_reader() -> Self {
        let help =
            "Reconnect with Last-Event-ID, or set ?from= to the next sequence that you need.";
        let message = "the client read the event stream too slowly";
        Self::new(408, ProblemCode::SlowReader, message, help)
    }

    /// Returns whether the error is temporary, so that a retry on the same member may succeed.
    pub fn passes(&self) -> bool {
        self.status >= 500 || matches!(self.status, 408 | 429)
    }

    pub(super) fn retry_after(mut self, ms: u64) -> Self {
        self.retry_after_ms = Some(ms);
        self
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let message = refusal.to_string();
        let (status, code, help) = match &refusal {
            Refusal::Malformed { .. } => return Self::malformed(message),
            Refusal::BadSignature => (
                401,
                ProblemCode::BadSignature,
                "Check that you sign for this ledger, whose chain ID is in GET /v1/status.",
            ),
            Refusal::NotListed => (
                403,
                ProblemCode::NotListed,
                "Sign with a key that is on the ledger's allowlist: a member's own key (--as \
                 MEMBER, since --dir alone does not sign with it) or a client's (--key). If the \
                 ledger admits its members' clients, one member can add your key with `consortium \
                 client add NAME`. Otherwise the members must vote with `consortium member client \
                 admit KEY`.",
            ),
            Refusal::NotFound { .. } => (
                404,
                ProblemCode::NotFound,
                "Check the request. If the item is new, retry shortly or ask another member.",
            ),
            Refusal::Conflict => (
                409,
                ProblemCode::Conflict,
                "The earlier operation is not affected. If this is a retry whose values were \
                 salted or encrypted again, that operation may be its first attempt, so check the \
                 history of its keys. Use a new sequence or id only for a different write.",
            ),
            Refusal::Expired { .. } => (
                410,
                ProblemCode::Expired,
                "If you sent this transaction before, it may have executed, so check the history \
                 of its keys. Only if it has not, submit it with a new id, or sign it with an \
                 expiry a little above the current height.",
            ),
            Refusal::Pruned { .. } => (
                410,
                ProblemCode::Pruned,
                "Request newer data, or use a member or an archive that retains more history.",
            ),
            Refusal::Invalid { .. } => (
                422,
                ProblemCode::Invalid,
                "Correct the request and try again.",
            ),
            Refusal::Busy { retry_after_ms } => {
                let help =
                    "The request had no effect. Send it again after the time in Retry-After.";
                return Self::new(429, ProblemCode::Busy, message, help)
                    .retry_after(*retry_after_ms);
            }
            Refusal::NotReady { .. } => {
                let help =
                    "Ask another member, or retry later. GET /readyz?verbose shows the reason.";
                return Self::new(503, ProblemCode::NotReady, message, help).retry_after(1_000);
            }
            Refusal::NotCurrent { .. } => {
                let help = "Ask another member, or retry later. Over HTTP, most reads give an old \
                            answer if you add stale=true.";
                return Self::new(503, ProblemCode::NotCurrent, message, help).retry_after(1_000);
            }
            Refusal::Lagging => return Self::slow_reader(),
            Refusal::Failed { .. } => (
                500,
                ProblemCode::Failed,
                "Check the member's log output. A submitted transaction may have executed, so look \
                 it up or resend the same bytes instead of signing a new one.",
            ),
        };

        Self::new(status, code, message, help)
    }
}
