//! Classifies errors from the database and the ledger as transient or fatal.
//!
//! After a transient error, the work restarts from its stored position. A fatal error needs an
//! operator, and says what to do next. The codes are those in the appendix "PostgreSQL Error Codes"
//! of the PostgreSQL manual.

use std::error::Error;
use std::fmt::Display;
use std::time::Duration;

use consortium_api::ProblemCode;
use consortium_client::confidential::ConfidentialError;
use consortium_client::{AskError, ClientError, entries};
use consortium_util::Backoff;
use tokio::time::{Instant, sleep};

use super::lag::Report;

/// The SQLSTATE prefixes of transient errors: connection failures, a read-only server, rollbacks,
/// insufficient resources, an object in use, a cancelled query, and a server that is stopping or
/// starting.
const PASSING: [&str; 9] = [
    "08", "25006", "40", "53", "55006", "57014", "57P01", "57P02", "57P03",
];
/// An unavailable lock is transient too, but it lasts until somebody ends the other transaction.
const LOCK_CODE: &str = "55P03";
const LOCK_ADVICE: &str = "Another transaction, perhaps a prepared one, holds a lock. Look for it \
    in pg_stat_activity and pg_prepared_xacts";
/// PgBouncer has one SQLSTATE for all its errors, so only their text tells a wrong setting from a
/// server that has gone. These words mean the former.
const POOLER_CODE: &str = "08P01";
const POOLER_REFUSALS: [&str; 6] = [
    "authentication failed",
    "login rejected",
    "no such",
    "not allowed",
    "SSL required",
    "unsupported",
];
/// The advice for fatal errors, by SQLSTATE prefix. The first match is used.
const NEXT: [(&str, &str); 4] = [
    (
        "28",
        "check the user and password in the connection string, and the server's pg_hba.conf",
    ),
    (
        "3D000",
        "use an existing database, or create it: createdb NAME",
    ),
    (
        "42501",
        "grant the role the privileges that docs/use/postgres.md lists under 'Privileges'",
    ),
    ("", "see the PostgreSQL server's log for details"),
];
/// The initial delay between retries. It doubles up to `PAUSE_MOST`.
const PAUSE_LEAST: Duration = Duration::from_millis(100);
const PAUSE_MOST: Duration = Duration::from_secs(3);

/// The reason why `share` or `apply` was interrupted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// A transient error, after which the work is retried.
    Passing(String),
    /// A fatal error: what happened, and what the operator should do.
    Stop(String, String),
}

impl Halt {
    pub(super) fn passing(what: impl Display) -> Self {
        Self::Passing(what.to_string())
    }

    pub(super) fn stop(what: impl Display, next: impl Display) -> Self {
        Self::Stop(what.to_string(), next.to_string())
    }

    /// Returns what has happened, without the advice.
    pub(super) fn into_text(self) -> String {
        let (Self::Passing(what) | Self::Stop(what, _)) = self;
        what
    }

    /// Replaces the advice if this is a fatal error.
    pub(super) fn or_next(self, next: &str) -> Self {
        match self {
            Self::Stop(what, _) => Self::stop(what, next),
            passing @ Self::Passing(_) => passing,
        }
    }

    /// Classifies a server error by its SQLSTATE `code`.
    pub(super) fn of_server(code: &str, message: &str) -> Self {
        let what = format!("the database reports: {}", plain(message));
        if code == LOCK_CODE {
            return Self::Passing(format!("{what}. {LOCK_ADVICE}"));
        }

        let is_refusal =
            code == POOLER_CODE && POOLER_REFUSALS.iter().any(|words| message.contains(words));
        if PASSING.iter().any(|start| code.starts_with(start)) && !is_refusal {
            return Self::Passing(what);
        }

        let next = NEXT.iter().find(|(start, _)| code.starts_with(start));
        Self::stop(what, next.map_or("", |(_, next)| next))
    }
}

/// Truncates `text` and escapes its control characters, so that another member's data cannot
/// manipulate the terminal.
pub(super) fn plain(text: &str) -> String {
    let shown = |letter: char| {
        if letter.is_control() {
            letter.escape_debug().to_string()
        } else {
            letter.into()
        }
    };
    text.chars().take(2000).map(shown).collect()
}

impl From<tokio_postgres::Error> for Halt {
    fn from(error: tokio_postgres::Error) -> Self {
        if let Some(db_error) = error.as_db_error() {
            let detail = db_error.detail().unwrap_or_default();
            let message = format!("{}. {detail}", db_error.message());
            return Self::of_server(db_error.code().code(), message.trim_end_matches([' ', '.']));
        }

        let cause = error.source();
        let what = cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
        if error.is_closed() || cause.is_some_and(|cause| cause.is::<std::io::Error>()) {
            Self::passing(format!("the database: {what}"))
        } else {
            Self::stop(
                format!("the database: {what}"),
                "check the connection string. A password can be given there, in PGPASSWORD or in \
                 ~/.pgpass",
            )
        }
    }
}

impl From<std::io::Error> for Halt {
    fn from(error: std::io::Error) -> Self {
        Self::passing(format!("the database: {error}"))
    }
}

impl From<ClientError> for Halt {
    fn from(error: ClientError) -> Self {
        match &error {
            ClientError::Refused { problem }
                if problem.code != ProblemCode::Expired && !problem.passes() =>
            {
                Self::stop(&error, &problem.help)
            }
            ClientError::OtherChain { .. } | ClientError::Unproved { .. } => Self::stop(
                error,
                "check that --genesis, --api and --dir all refer to the same ledger",
            ),
            ClientError::Refused { .. }
            | ClientError::TimedOut { .. }
            | ClientError::NotCurrent { .. }
            | ClientError::Unreachable { .. }
            | ClientError::Conflict
            | ClientError::TooLong { .. }
            | ClientError::Malformed { .. }
            | ClientError::Home { .. }
            | ClientError::Closed => Self::passing(format!("the ledger: {error}")),
        }
    }
}

impl From<AskError> for Halt {
    fn from(error: AskError) -> Self {
        if let AskError::Problem(problem) = &error
            && (problem.code == ProblemCode::OtherLedger
                || error.is_access_denied()
                || error.is_key_replaced()
                || error.is_proof_withheld())
        {
            return Self::stop(plain(&problem.message), plain(&problem.help));
        }
        Self::passing(format!("the ledger: {error}"))
    }
}

impl From<ConfidentialError> for Halt {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "all other errors need an operator"
    )]
    fn from(error: ConfidentialError) -> Self {
        let what = plain(&error.to_string());
        match error {
            ConfidentialError::Client(error) => error.into(),
            ConfidentialError::NoReadingKey { .. } => Self::passing(format!(
                "{what}. The reader announces one by starting apply, or with `consortium \
                 reading-key announce`"
            )),
            ConfidentialError::NoGrant { .. } => Self::Passing(what),
            ConfidentialError::RevokedReader { .. } => Self::passing(format!(
                "{what}. Run `consortium client accept` if that key was replaced, and \
                     otherwise `consortium space repair`"
            )),
            ConfidentialError::UnknownName { .. } => Self::stop(
                what,
                "check --for against the names that `consortium client list` prints",
            ),
            ConfidentialError::RolledBack { .. } => {
                Self::stop(what, "ask the owner to run `consortium space repair`")
            }
            ConfidentialError::Changed { .. } => Self::stop(
                what,
                "accept a reader's new key with `consortium client accept READER KEY`, and any \
                 other change that you expected with `consortium space trust PREFIX`",
            ),
            _ => Self::stop(
                what,
                "run `consortium space readers PREFIX` to see who can read the space, and choose \
                 one of their keys with --dir or --key. If the key was replaced, start this \
                 command again with the new one",
            ),
        }
    }
}

impl From<entries::Error> for Halt {
    fn from(error: entries::Error) -> Self {
        match error {
            entries::Error::Read(error) => error.into(),
            entries::Error::Confidential(error) => error.into(),
            entries::Error::Client(error) => error.into(),
            entries::Error::NeedsGenesis | _ => Self::passing(format!("the ledger: {error}")),
        }
    }
}

/// Runs `round` again after every transient error, with backoff, and returns the first fatal error.
pub(super) async fn persist(
    report: &dyn Report,
    mut round: impl AsyncFnMut() -> Result<!, Halt>,
) -> Halt {
    let mut backoff = Backoff::new(PAUSE_LEAST, PAUSE_MOST);
    loop {
        let start = Instant::now();
        match round().await {
            Err(Halt::Passing(why)) => report.waits(&why),
            Err(stop @ Halt::Stop(..)) => return stop,
        }

        if start.elapsed() > PAUSE_MOST {
            backoff.reset();
        }
        sleep(backoff.next_delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pooler_without_a_server_is_waited_for_but_a_wrong_login_is_not() {
        for (message, is_passing) in [
            ("server conn crashed?", true),
            ("server login has been failing, try again later", true),
            ("query_wait_timeout", true),
            ("SASL authentication failed", false),
            ("no such database: erp", false),
        ] {
            let halt = Halt::of_server(POOLER_CODE, message);
            assert_eq!(matches!(halt, Halt::Passing(_)), is_passing, "{message}");
        }
    }

    #[test]
    fn a_lock_timeout_is_waited_for_and_says_where_to_look() {
        let halt = Halt::of_server("55P03", "canceling statement due to lock timeout");
        assert!(matches!(halt, Halt::Passing(why) if why.contains("pg_prepared_xacts")));
    }
}
