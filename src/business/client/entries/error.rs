//! The one error type of all calls on entries.

use std::fmt;

use bytes::Bytes;
use consortium_api::{DryRun, Outcome, Problem, ProblemCode, Submitted};
use consortium_application::code_name;
use consortium_membership::register::{LimitRefusal, Refusal};
use consortium_records::FieldError;

use super::Content;
use crate::confidential::ConfidentialError;
use crate::{AskError, ClientError, NeighbourError, printable};

/// The reason why a call on [`Entries`](super::Entries) failed.
///
/// A read of an entry that is absent, forgotten, unreadable or closed does not fail. Its
/// [`Content`] says so instead.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The ledger has executed the write and rejected it, so nothing has changed.
    #[error("the ledger rejected the write: {}", describe_rejection(*code, reason))]
    #[non_exhaustive]
    Rejected {
        /// The result code, such as [`Code::Unmet`](consortium_records::Code::Unmet).
        code: u16,
        /// The ledger's explanation, which may be empty.
        reason: String,
        /// The transaction, whose rejection [`prove`](consortium_engine_client::Client::prove) can
        /// prove.
        submitted: Box<Submitted>,
    },
    /// The ledger would reject a write that is [tried first](super::PendingWrite::tried_first), so
    /// nothing was signed.
    #[error(
        "the ledger would reject the write, so nothing was sent: {}",
        describe_rejection(tried.result.code, &tried.result.value)
    )]
    #[non_exhaustive]
    WouldBeRejected {
        /// The result of the dry run.
        tried: Box<DryRun>,
    },
    /// The client could not complete a write, or has refused a request. After a timeout the write
    /// may still execute, so repeat it only with the same id.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The members did not give a valid answer to a read.
    #[error(transparent)]
    Read(#[from] AskError),
    /// A confidential space cannot be used, for example because the key is not one of its readers.
    #[error(transparent)]
    Confidential(ConfidentialError),
    /// The archive is inaccessible or damaged, or cannot answer the request.
    #[error(transparent)]
    Archive(Box<dyn std::error::Error + Send + Sync>),
    /// The archive lacks the book of a closed prefix.
    #[error("the archive has no copy of these closed keys")]
    NoBook,
    /// The call needs the value of a key, but the key has other content.
    #[error("the entry '{}' is {content}", key.escape_ascii())]
    #[non_exhaustive]
    NoValue {
        /// The key.
        key: Bytes,
        /// What it holds.
        content: Content,
    },
    /// The closed key that was to be forgotten has never had a value, so nothing was sent.
    #[error("the closed key '{}' has never had a value, so nothing was sent", key.escape_ascii())]
    #[non_exhaustive]
    NeverWritten {
        /// The key.
        key: Bytes,
    },
    /// The key that was to be forgotten is in a space with private fields, but none of its versions
    /// has an erasable one, so nothing was sent.
    #[error("found no erasable private fields of '{}', so nothing was sent", key.escape_ascii())]
    #[non_exhaustive]
    NothingToErase {
        /// The key.
        key: Bytes,
    },
    /// The write could bring back a private field that has been erased, so nothing was sent. To
    /// fill the field on purpose, use [`rewriting_erased`](super::Entries::rewriting_erased).
    #[error(
        "the field {field} of '{}' could restore a value that has been erased, so nothing was sent",
        key.escape_ascii()
    )]
    #[non_exhaustive]
    Erased {
        /// The record's key.
        key: Bytes,
        /// The erased field.
        field: String,
    },
    /// A value cannot be converted from or to JSON.
    #[error("the value of '{}' is not the expected JSON: {source}", key.escape_ascii())]
    #[non_exhaustive]
    Json {
        /// The key.
        key: Bytes,
        /// What is wrong with the value.
        source: serde_json::Error,
    },
    /// The fields of a confidential or forgettable record cannot be set, so nothing was sent. For
    /// other records, the ledger finds this, and the error is [`Error::Rejected`].
    #[error("cannot set fields of '{}': {source}", key.escape_ascii())]
    #[non_exhaustive]
    Fields {
        /// The key.
        key: Bytes,
        /// What is wrong with its record.
        source: FieldError,
    },
    /// A record that the members cannot fully read does not fit its space or breaks a private rule,
    /// so nothing was sent. The error contains no value.
    #[error("the record '{}' was refused, so nothing was sent: {message}", key.escape_ascii())]
    #[non_exhaustive]
    Record {
        /// The record's key.
        key: Bytes,
        /// The field that is wrong or missing, if it is known.
        field: Option<String>,
        /// What is wrong.
        message: String,
        /// Whether the record may be valid, because a rule needs a value that is out of reach.
        is_unchecked: bool,
    },
    /// A computed field has been given another value than the rulebook's, so nothing was sent. The
    /// text has the right value only if the field is public, because errors end up in logs.
    #[error(
        "the record '{}' was refused, so nothing was sent: {field} must be {}",
        key.escape_ascii(),
        describe_value(expected, *is_private)
    )]
    #[non_exhaustive]
    WrongValue {
        /// The record's key.
        key: Bytes,
        /// The computed field.
        field: String,
        /// Its right value.
        expected: ComputedValue,
        /// Whether only the field's readers may see that value.
        is_private: bool,
    },
    /// The proof file would disclose other values. To accept that, use
    /// [`with_neighbours`](super::Entries::with_neighbours).
    #[error(transparent)]
    Neighbours(#[from] NeighbourError),
    /// The [`TrustRoot`](crate::TrustRoot) has no genesis file. Reads need one, and so do writes
    /// under `_private/`.
    #[error("this call needs the genesis file; create the client with TrustRoot::of")]
    NeedsGenesis,
    /// The ledger's application, the source of the entries or this build cannot do what was asked.
    #[error("{reason}")]
    #[non_exhaustive]
    Unsupported {
        /// What is missing.
        reason: &'static str,
    },
    /// A key, a value or a transaction is invalid, so nothing was sent.
    #[error("{reason}")]
    #[non_exhaustive]
    Invalid {
        /// What is wrong with it.
        reason: String,
    },
}

/// The JSON of a computed field. Its debug form leaves that out, because it can be private.
#[derive(Clone, PartialEq, Eq)]
pub struct ComputedValue(pub(super) String);

impl ComputedValue {
    /// Returns the JSON.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for ComputedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ComputedValue").finish_non_exhaustive()
    }
}

fn describe_value(value: &ComputedValue, is_private: bool) -> String {
    if is_private {
        return "left out, or have its computed value".into();
    }
    printable(value.as_str())
}

impl<E: Into<Error>> From<ConfidentialError<E>> for Error {
    /// Converts an error of a keyring or an opener, whose requests fail with `E`.
    fn from(error: ConfidentialError<E>) -> Self {
        match error.without_request() {
            Ok(error) => Self::Confidential(error),
            Err(error) => error.into(),
        }
    }
}

impl Error {
    pub(super) fn unsupported(reason: &'static str) -> Self {
        Self::Unsupported { reason }
    }

    pub(super) fn invalid(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self::Invalid { reason }
    }

    pub(super) fn record(key: &Bytes, mismatch: consortium_rulebook::Mismatch) -> Self {
        Self::Record {
            key: key.clone(),
            field: mismatch.field,
            message: mismatch.message,
            is_unchecked: false,
        }
    }

    /// Like [`Error::record`], for a fault that concerns no single field.
    pub(super) fn whole_record(key: &Bytes, message: impl Into<String>) -> Self {
        Self::record(
            key,
            consortium_rulebook::Mismatch::new(None, message.into()),
        )
    }

    /// Returns the error for a write of the record `key` whose dry run has this `result`.
    pub(super) fn of_failed_trial(key: &Bytes, result: &Outcome) -> Self {
        if result.code == LimitRefusal::Limited.code() {
            let message = "this key is read-only, or is limited to other prefixes";
            let help = "use a key that may write the record, or ask its member to change the \
                        limit with `consortium client allow`";
            let problem = Problem::new(422, ProblemCode::Limited, message, help);
            return ClientError::Refused { problem }.into();
        }

        let why = describe_rejection(result.code, &result.value);
        Self::whole_record(key, format!("the ledger would reject it: {why}"))
    }

    /// Returns whether a read has failed because no quorum has confirmed that it is current.
    pub fn is_not_current(&self) -> bool {
        matches!(self, Self::Read(error) if error.is_not_current())
            || matches!(self, Self::Client(error) if error.is_not_current())
    }

    /// Returns whether the source claims that it lacks a closed key. Nothing has proved that yet.
    pub fn claims_closed(&self) -> bool {
        matches!(self, Self::NoBook)
            || matches!(self, Self::Read(error) if error.has_code(ProblemCode::Closed))
    }
}

pub(super) fn describe_rejection(code: u16, reason: &str) -> String {
    if code == LimitRefusal::Limited.code() {
        return LimitRefusal::Limited.to_string();
    }
    if let Some(refusal) = Refusal::of(code) {
        return refusal.to_string();
    }

    let name = code_name(code).map_or_else(|| format!("code {code}"), str::to_owned);
    if reason.is_empty() {
        return name;
    }
    format!("{name} ({})", printable(reason))
}
