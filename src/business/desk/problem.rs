//! The error of every request, in the form in which the API reports it.

use std::fmt::Display;
use std::io;

use consortium_api::ProblemCode;
use consortium_business_procedures::RequestError;
use consortium_client::entries::Error;
use consortium_client::{ClientError, confidential::ConfidentialError};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The stable name of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Code {
    Unauthenticated,
    Forbidden,
    Forgery,
    NotFound,
    Invalid,
    TooLarge,
    MediaType,
    Changed,
    KeyReused,
    Closed,
    Incomplete,
    OutcomeUnknown,
    Cancelled,
    Rule,
    Rejected,
    NeedsApproval,
    NeedsUpgrade,
    Busy,
    NotCurrent,
    Unavailable,
    Internal,
}

/// Why a request failed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Problem {
    /// A stable name: `unauthenticated` (401), `forbidden` or `forgery` (403), `not_found` (404),
    /// `invalid` (400), `too_large` (413), `media_type` (415), `changed`, `key_reused`, `closed`,
    /// `incomplete`, `cancelled` or `outcome_unknown` (409), `rule`, `needs_approval`,
    /// `needs_upgrade` or `rejected` (422), `busy` (429), `not_current` or `unavailable` (503), or
    /// `internal` (500). After 429, 500 or 503, repeat the request with the same idempotency key.
    #[schemars(with = "String")]
    pub(crate) code: Code,
    /// An explanation for people. It can quote a partner's text.
    pub(crate) message: String,
    #[serde(flatten)]
    pub(crate) place: Box<Place>,
}

/// The place of a write's fault, and the partners whose signatures could correct it.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Place {
    /// The space of the record that is at fault.
    pub(crate) space: Option<String>,
    /// The key without the space's prefix.
    pub(crate) key: Option<String>,
    /// The field beside which a form should show the message.
    pub(crate) field: Option<String>,
    /// The right value of `field`, if it is computed and has been given another one. The response
    /// to a repeated request lacks it.
    pub(crate) computed_value: Option<String>,
    /// Companies whose signatures would satisfy the rules. Propose the same changes to them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) partners: Vec<String>,
}

impl Code {
    pub(crate) fn status(self) -> u16 {
        match self {
            Self::Invalid => 400,
            Self::Unauthenticated => 401,
            Self::Forbidden | Self::Forgery => 403,
            Self::NotFound => 404,
            Self::Changed
            | Self::KeyReused
            | Self::Closed
            | Self::Incomplete
            | Self::Cancelled
            | Self::OutcomeUnknown => 409,
            Self::TooLarge => 413,
            Self::MediaType => 415,
            Self::Rule | Self::Rejected | Self::NeedsApproval | Self::NeedsUpgrade => 422,
            Self::Busy => 429,
            Self::Internal => 500,
            Self::NotCurrent | Self::Unavailable => 503,
        }
    }

    /// Returns whether a write that has failed in this way may still take effect.
    pub(crate) fn is_inconclusive(self) -> bool {
        matches!(
            self,
            Self::Busy | Self::NotCurrent | Self::Unavailable | Self::Internal
        )
    }

    pub(crate) fn because(self, message: impl ToString) -> Problem {
        Problem {
            code: self,
            message: message.to_string(),
            place: Box::default(),
        }
    }
}

impl Problem {
    pub(crate) fn at_field(mut self, field: Option<String>) -> Self {
        self.place.field = field;
        self
    }

    /// Describes a failed read. Whatever kept the members from responding, the desk has no current
    /// answer.
    pub(crate) fn of_read(error: impl Into<Self>) -> Self {
        let mut problem: Self = error.into();
        if problem.code == Code::Unavailable {
            problem.code = Code::NotCurrent;
        }
        problem
    }

    pub(crate) fn unavailable(error: impl Display) -> Self {
        Code::Unavailable.because(format!("the ledger is unavailable: {error}"))
    }

    /// Logs a fault of the desk's own machine, whose details are not for callers.
    pub(crate) fn internal(error: impl ToString) -> Self {
        tracing::error!(error = error.to_string(), "a request has failed");
        Code::Internal.because("the desk has failed. Its operator finds the reason in its log")
    }
}

/// Returns `None` if `outcome` has failed for good, and fails if a repetition may succeed.
pub(crate) fn unless_refused<T>(outcome: Result<T, Problem>) -> Result<Option<T>, Problem> {
    match outcome {
        Err(problem) if problem.code.is_inconclusive() => Err(problem),
        outcome => Ok(outcome.ok()),
    }
}

impl From<io::Error> for Problem {
    fn from(error: io::Error) -> Self {
        Self::internal(error)
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Self {
        if let ClientError::Refused { problem } = &error
            && problem.code == ProblemCode::NeedsUpgrade
        {
            return Code::NeedsUpgrade.because(format!("{}: {}", problem.message, problem.help));
        }

        // A faulty member can deny access, and still pass the transaction on.
        let is_final = matches!(&error, ClientError::Refused { problem }
            if matches!(problem.status, 400 | 409 | 413 | 422))
            && !error.is_access_denied();
        if is_final {
            Code::Rejected.because(error)
        } else if matches!(error, ClientError::TooLong { .. }) {
            Code::TooLarge.because(error)
        } else if matches!(error, ClientError::Home { .. }) {
            Self::internal(error)
        } else {
            Self::unavailable(error)
        }
    }
}

impl From<Error> for Problem {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other errors arise before anything is sent"
    )]
    fn from(error: Error) -> Self {
        if error.claims_closed() {
            return Code::Closed
                .because("this record is closed, so only the company's archive has it");
        }

        match error {
            Error::Confidential(ConfidentialError::OtherKey { who, .. }) => Code::Rejected.because(
                format!("{who} has a new key, which the desk's operator must accept first"),
            ),
            Error::Client(error) | Error::Confidential(ConfidentialError::Client(error)) => {
                error.into()
            }
            Error::Read(error) => Self::unavailable(error),
            Error::Invalid { reason, .. }
            | Error::Confidential(ConfidentialError::Invalid { reason }) => {
                Code::Invalid.because(reason)
            }
            Error::Neighbours(error) => Code::Rejected.because(format!(
                "{error}. If the recipient may see them, request the proof from the desk's API \
                 with the parameter with_neighbours=true"
            )),
            other => Code::Rejected.because(other),
        }
    }
}

impl From<RequestError> for Problem {
    fn from(error: RequestError) -> Self {
        Self::unavailable(error)
    }
}
