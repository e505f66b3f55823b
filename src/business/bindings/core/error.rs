//! Gives each error of the Rust client the kind and the code by which programs recognise it.

use consortium_client::api::{Outcome, Problem, ProblemCode, Submitted};
use consortium_client::application::records::unstable::{Cause, Rejection};
use consortium_client::application::{self, records};
use consortium_client::confidential::ConfidentialError;
use consortium_client::entries::{self, Content};
use consortium_client::{AskError, Bytes, ClientError, printable};

use crate::value::{Handle, Value, fields};

/// The reason why a call has failed. `README.md` lists the kinds, with their codes and details.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The class of exception that a binding raises.
    pub kind: &'static str,
    /// The stable name of the error.
    pub code: String,
    /// What has failed, in words that are safe to print.
    pub message: String,
    /// Further facts, which depend on the kind.
    pub details: Vec<(String, Value)>,
}

impl Error {
    /// Returns a map of `kind`, `code`, `message` and the details.
    pub fn into_value(self) -> Value {
        let mut fields = fields! { "kind": self.kind, "code": self.code, "message": self.message };
        fields.extend(self.details);
        Value::Map(fields)
    }

    pub(crate) fn new(kind: &'static str, code: &str, message: &str) -> Self {
        Self {
            kind,
            code: code.into(),
            message: printable(message),
            details: Vec::new(),
        }
    }

    /// Returns the error for a mistake of the caller, after which nothing was sent.
    pub(crate) fn invalid(message: impl ToString) -> Self {
        Self::new("invalid", "invalid", &message.to_string())
    }

    pub(crate) fn other(message: &str) -> Self {
        Self::new("other", "other", message)
    }

    pub(crate) fn with(mut self, details: Vec<(String, Value)>) -> Self {
        self.details.extend(details);
        self
    }

    /// Returns the error for a transaction that the ledger has rejected with `outcome`. `keys` are
    /// those that it would have changed.
    pub(crate) fn rejected(submitted: &Submitted, outcome: &Outcome, keys: &[Bytes]) -> Self {
        let code = code_name(outcome.code);
        let mut message = code.to_owned();
        if !outcome.value.is_empty() {
            message = format!("{code}: {}", outcome.value);
        }

        let result = result_bytes(outcome);
        let rejection = Rejection::decode(outcome.code, &result, keys);
        Self::new("rejected", code, &message).with(fields! {
            "result_code": outcome.code,
            "result": result,
            "height": submitted.height,
            "transaction": Handle::new(submitted.clone()),
            "rule": broken_rule(&rejection),
        })
    }

    fn of_problem(problem: Problem) -> Self {
        // A refusal would tell the caller of a retry that its earlier attempt has failed too.
        if matches!(
            problem.code,
            ProblemCode::Bootstrapping | ProblemCode::NotReady | ProblemCode::TooManyConnections
        ) {
            return Self::new("unreachable", "unreachable", &problem.message);
        }

        let mut code = problem.code.to_string();
        if problem.code == ProblemCode::TlsFailed {
            code = "tls".into();
        }

        let kind = kind_of(&problem);
        Self::new(kind, &code, &problem.message).with(fields! {
            "status": problem.status,
            "help": printable(&problem.help),
            "retry_after_ms": problem.retry_after_ms,
        })
    }
}

fn kind_of(problem: &Problem) -> &'static str {
    let error = AskError::Problem(problem.clone());
    if error.is_access_denied() || error.is_proof_withheld() {
        "access"
    } else if error.has_code(ProblemCode::NoSpace) || error.has_code(ProblemCode::HiddenName) {
        "confidential"
    } else if error.has_code(ProblemCode::OtherLedger) {
        "proof"
    } else {
        "refused"
    }
}

/// Returns the name of a result code.
pub(crate) fn code_name(code: u16) -> &'static str {
    let name = application::code_name(code).or_else(|| records::code_name(code));
    name.unwrap_or("unknown")
}

/// Returns the bytes of a result, which the HTTP API gives as text or in hex.
pub(crate) fn result_bytes(outcome: &Outcome) -> Bytes {
    let bytes = outcome.encoding.read(&outcome.value);
    bytes.unwrap_or_default().into()
}

/// Returns the message of the rule that has caused `rejection`.
pub(crate) fn broken_rule(rejection: &Rejection) -> Option<String> {
    let Cause::Rule(message) = &rejection.cause else {
        return None;
    };
    Some(message.clone())
}

pub(crate) fn content_name(content: &Content) -> &'static str {
    match content {
        Content::Value(_) => "value",
        Content::Absent => "absent",
        Content::Forgotten => "forgotten",
        Content::Closed => "closed",
        Content::Withheld => "withheld",
        Content::Unreadable(_) | _ => "unreadable",
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        let message = error.to_string();
        let (kind, code) = match error {
            ClientError::Refused { problem } => return Self::of_problem(problem),
            ClientError::Home { path, .. } => {
                let path = path.display().to_string();
                return Self::new("file", "file", &message).with(fields! { "path": path });
            }
            ClientError::TimedOut { .. } => ("unreachable", "timed_out"),
            ClientError::Unreachable { .. } | ClientError::Closed => ("unreachable", "unreachable"),
            ClientError::NotCurrent { .. } => ("not_current", "not_current"),
            ClientError::Conflict => ("refused", "conflict"),
            ClientError::Unproved { .. } | ClientError::Malformed { .. } => ("proof", "unproved"),
            ClientError::OtherChain { .. } => ("proof", "other_ledger"),
            ClientError::TooLong { bytes: 0, .. } => ("invalid", "invalid"),
            ClientError::TooLong { .. } => ("refused", "too_large"),
        };
        Self::new(kind, code, &message)
    }
}

impl From<AskError> for Error {
    fn from(error: AskError) -> Self {
        let message = error.to_string();
        if error.is_not_current() {
            return Self::new("not_current", "not_current", &message);
        }

        match error {
            AskError::Problem(problem) => Self::of_problem(problem),
            AskError::Silent => Self::new("unreachable", "timed_out", &message),
            AskError::Broken(_) => Self::new("unreachable", "unreachable", &message),
            AskError::Malformed(_) => Self::new("proof", "unproved", &message),
        }
    }
}

impl From<ConfidentialError> for Error {
    fn from(error: ConfidentialError) -> Self {
        use ConfidentialError as E;

        let message = error.to_string();
        let (code, key) = match error {
            E::Client(error) => return error.into(),
            E::Invalid { .. } => return Self::invalid(message),
            E::NoSpace { key, .. } => ("no_space", Some(key)),
            E::Unreadable { key, .. } | E::Unnamed { key, .. } => {
                ("envelope_unreadable", Some(key))
            }
            E::Forgotten { key, .. } => ("forgotten", Some(key)),
            E::Unavailable { key, .. } => ("unavailable", Some(key)),
            E::Absent { key, .. } => ("absent", Some(key)),
            E::NotReader { .. } | E::NotDeclared { .. } | E::NotAdmitted { .. } => {
                ("not_reader", None)
            }
            E::NoGrant { .. } => ("no_grant", None),
            E::BadGrant { .. } => ("grant_unreadable", None),
            E::UnknownName { .. } => ("unknown_name", None),
            E::NoReadingKey { .. } | E::UnsignedReadingKey { .. } => ("no_reading_key", None),
            E::RevokedReader { .. } => ("revoked_reader", None),
            E::Changed { .. }
            | E::RolledBack { .. }
            | E::OtherKey { .. }
            | E::OtherLedger { .. } => ("changed", None),
            _ => ("other", None),
        };
        Self::new("confidential", code, &message).with(fields! { "key": key })
    }
}

impl From<entries::Error> for Error {
    fn from(error: entries::Error) -> Self {
        use entries::Error as E;

        let message = error.to_string();
        let (code, key, field) = match error {
            E::Client(error) => return error.into(),
            E::Read(error) => return error.into(),
            E::Confidential(error) => return error.into(),
            E::Rejected {
                code,
                reason,
                submitted,
                ..
            } => {
                let described = || Outcome::new(code, reason.as_bytes());
                let outcome = submitted.result.clone().unwrap_or_else(described);
                return Self::rejected(&submitted, &outcome, &[]);
            }
            E::NoValue { key, content, .. } => {
                let error = Self::new("no_value", content_name(&content), &message);
                return error.with(fields! { "key": key });
            }
            E::Neighbours(_) => return Self::new("neighbours", "neighbours", &message),
            E::Invalid { .. } | E::Json { .. } | E::Unsupported { .. } => {
                return Self::invalid(message);
            }
            E::NeverWritten { key, .. } | E::NothingToErase { key, .. } => ("absent", key, None),
            E::Fields { key, .. } => ("fields", key, None),
            E::Erased { key, field, .. } => ("erased", key, Some(field)),
            E::Record { key, field, .. } => ("record", key, field),
            E::WrongValue { key, field, .. } => ("wrong_value", key, Some(field)),
            E::WouldBeRejected { .. } | E::Archive(_) | E::NoBook | E::NeedsGenesis | _ => {
                return Self::other(&message);
            }
        };
        Self::new("refused", code, &message).with(fields! { "key": key, "field": field })
    }
}

pub(crate) fn unknown(method: &str) -> Error {
    Error::invalid(format!("there is no call '{method}' for this object"))
}
