//! Separates the errors that pause one member's tables from those that interrupt `apply`.
//!
//! Another member controls the names, types and values in our statements, so it can provoke almost
//! any error. Every error that the server reports for such a statement therefore counts as a fault
//! of that member's tables, unless the server as a whole is unavailable.

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use tokio_postgres::error::{DbError, SqlState};

use crate::Halt;
use crate::halt::plain;

/// The advice for a copy that differs from the ledger.
pub(super) const FILL_AGAIN: &str = "add --again to reload the copies from the certified state";
/// The advice for invalid data.
pub(super) const ASK_OWNER: &str = "the member that shares the table must correct or delete this";
const REMOVE_OBSTACLE: &str = "drop or change the object that is named";
const DROP_COPY: &str =
    "drop the table that has the rows with CASCADE, so that it is loaded again from the ledger";
/// The advice if a function of the application uses a name that is not found. See `search_path`.
const FIX_FUNCTION: &str = "correct the function that is named, or give it a search path with \
    ALTER FUNCTION NAME SET search_path, because apply does not search a schema in which other \
    roles can create objects";

/// The SQLSTATEs of an unknown function, table and type.
const UNKNOWN_NAME: [&str; 3] = ["42883", "42P01", "42704"];
/// The SQLSTATEs with which a unique index and an exclusion constraint reject a row.
const CONFLICT: [&str; 2] = ["23505", "23P01"];
/// The SQLSTATE prefixes of connection failures, a full disk, and a server that is read-only or
/// stopping.
const UNAVAILABLE: [&str; 4] = ["08", "25006", "53100", "57P"];
/// The SQLSTATE prefixes of an invalid value, a value with unknown syntax, and an unknown type.
const ABOUT_DATA: [&str; 3] = ["22", "42601", "42704"];
/// The SQLSTATE prefixes whose messages name only objects, such as constraints, tables and locks.
const NEVER_QUOTING: [&str; 10] = ["0A", "23", "25", "2B", "3F", "40", "42", "53", "54", "55"];
/// The advice for a fault, by SQLSTATE prefix. The first match is used.
const NEXT: [(&str, &str); 11] = [
    ("22", ASK_OWNER),
    ("23505", FILL_AGAIN),
    ("23", "drop the constraint that is named from the copy"),
    ("0A", REMOVE_OBSTACLE),
    ("2B", REMOVE_OBSTACLE),
    ("42701", "if you added that column to the copy, rename it"),
    ("42703", DROP_COPY),
    // Dropped columns count towards the limit of 1,600 columns.
    ("54011", DROP_COPY),
    ("42501", "grant the missing privilege to the role of apply"),
    (
        "55P03",
        "end the transaction that holds a lock on the table or its views (see pg_locks)",
    ),
    ("", "see the PostgreSQL server's log for details"),
];

/// Why a member's tables are paused. Both texts are safe to print.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fault {
    what: String,
    next: String,
    /// `what` without anything that can quote a value.
    #[serde(skip)]
    summary: Option<String>,
    /// Whether the server has rejected a value or a type.
    #[serde(skip)]
    is_about_data: bool,
    /// Whether a row conflicts with another one, which may be about to change.
    #[serde(skip)]
    pub(super) is_conflict: bool,
}

/// An error while one member's changes were being applied.
#[derive(Debug)]
pub(super) enum Trouble {
    /// The error affects only that member's tables.
    Fault(Fault),
    /// The error affects all tables.
    Halt(Halt),
}

impl Fault {
    pub(super) fn new(what: impl Display, next: impl Display) -> Self {
        Self {
            what: plain(&what.to_string()),
            next: plain(&next.to_string()),
            summary: None,
            is_about_data: false,
            is_conflict: false,
        }
    }

    /// Returns this fault without the server's details, which can quote a row. The values and
    /// hidden names of a space must stay out of logs.
    pub(super) fn without_detail(mut self) -> Self {
        if let Some(summary) = self.summary.take() {
            self.what = summary;
        }
        self
    }

    /// Names both major versions if the owner's newer PostgreSQL may explain the fault.
    pub(super) fn with_versions(self, owners: Option<u32>, ours: u32) -> Self {
        let owners = match owners {
            Some(owners) if self.is_about_data && owners > ours => owners,
            _ => return self,
        };

        let Self { what, next, .. } = self;
        Self::new(
            format!(
                "{what}. The table comes from PostgreSQL {owners}, and this server runs PostgreSQL \
                 {ours}, which may be too old to hold its values"
            ),
            format!("upgrade this server, or {next}"),
        )
    }
}

impl Trouble {
    pub(super) fn fault(what: impl Display, next: impl Display) -> Self {
        Self::Fault(Fault::new(what, next))
    }

    /// Puts `context` in front of a fault's description.
    pub(super) fn within(self, context: &str) -> Self {
        match self {
            Self::Fault(fault) => Self::Fault(Fault {
                what: plain(&format!("{context}: {}", fault.what)),
                summary: fault
                    .summary
                    .map(|summary| plain(&format!("{context}: {summary}"))),
                ..fault
            }),
            halt @ Self::Halt(_) => halt,
        }
    }

    /// Replaces the advice if this is a fault.
    pub(super) fn or_next(self, next: &str) -> Self {
        match self {
            Self::Fault(fault) => Self::Fault(Fault {
                next: plain(next),
                ..fault
            }),
            halt @ Self::Halt(_) => halt,
        }
    }

    /// Converts an error that pausing a member cannot resolve, and treats a fault as transient.
    pub(super) fn into_halt(self) -> Halt {
        match self {
            Self::Fault(fault) => Halt::passing(fault.what),
            Self::Halt(halt) => halt,
        }
    }

    /// Converts an error that must end `apply` if it is a fault.
    pub(super) fn into_stop(self) -> Halt {
        match self {
            Self::Fault(fault) => Halt::stop(fault.what, fault.next),
            Self::Halt(halt) => halt,
        }
    }
}

impl From<tokio_postgres::Error> for Trouble {
    fn from(error: tokio_postgres::Error) -> Self {
        let Some(db_error) = error.as_db_error() else {
            return Self::Halt(error.into());
        };
        let code = db_error.code().code();
        if UNAVAILABLE.iter().any(|start| code.starts_with(start)) {
            return Self::Halt(error.into());
        }

        let summary = summary(db_error);
        let what = format!("{summary}. {}", db_error.detail().unwrap_or_default());
        let listed = NEXT.iter().find(|(start, _)| code.starts_with(start));
        let next = match failed_function(db_error) {
            Some(_) if UNKNOWN_NAME.contains(&code) => FIX_FUNCTION,
            Some(_) if code != "42501" && code != "55P03" => REMOVE_OBSTACLE,
            Some(_) | None => listed.map_or("", |(_, next)| next),
        };

        let mut fault = Fault::new(what.trim_end_matches([' ', '.']).replace('\n', "; "), next);
        fault.summary = Some(plain(&without_values(db_error)));
        fault.is_about_data = ABOUT_DATA.iter().any(|start| code.starts_with(start));
        fault.is_conflict = is_conflict(db_error);
        Self::Fault(fault)
    }
}

impl From<Halt> for Trouble {
    fn from(halt: Halt) -> Self {
        Self::Halt(halt)
    }
}

/// Runs `work` in a savepoint. If it has a fault, undoes it and returns that fault.
pub(super) async fn isolate<T>(
    client: &Client,
    work: impl Future<Output = Result<T, Trouble>>,
) -> Result<Result<T, Fault>, Halt> {
    client.batch_execute("SAVEPOINT isolated").await?;
    let (end, result) = match Box::pin(work).await {
        Ok(done) => ("RELEASE isolated", Ok(done)),
        Err(Trouble::Fault(fault)) => ("ROLLBACK TO isolated; RELEASE isolated", Err(fault)),
        Err(Trouble::Halt(halt)) => return Err(halt),
    };
    client.batch_execute(end).await?;
    Ok(result)
}

/// Runs `statement`, and returns `false` if the database refuses it with an SQLSTATE that starts
/// with `refusal`. The transaction then continues.
pub(super) async fn try_to(
    client: &Client,
    statement: &str,
    refusal: &str,
) -> Result<bool, tokio_postgres::Error> {
    let attempt = format!("SAVEPOINT tried; {statement}; RELEASE tried");
    let Err(error) = client.batch_execute(&attempt).await else {
        return Ok(true);
    };
    let code = error.code().map_or("", SqlState::code);
    if !code.starts_with(refusal) {
        return Err(error);
    }
    client
        .batch_execute("ROLLBACK TO tried; RELEASE tried")
        .await?;
    Ok(false)
}

pub(super) fn is_conflict(error: &DbError) -> bool {
    CONFLICT.contains(&error.code().code())
}

/// Returns the message of `error`, with the application's function in which it occurred.
pub(super) fn summary(error: &DbError) -> String {
    match failed_function(error) {
        Some(function) => format!("{}, in {function}", error.message()),
        None => error.message().into(),
    }
}

/// Describes `error` without any message that can quote a value. The text reaches the member's
/// health report, which other companies may read.
pub(super) fn without_values(error: &DbError) -> String {
    let code = error.code().code();
    let function = failed_function(error);
    let is_about_names = NEVER_QUOTING.iter().any(|start| code.starts_with(start));

    // A function can raise an error with any code and any text.
    let is_raised = error.routine() == Some("exec_stmt_raise");
    if is_about_names && !is_raised {
        return summary(error);
    }

    let what = format!("error {code}, whose text is in the database's log");
    match function {
        Some(function) => format!("{what}, in {function}"),
        None => what,
    }
}

/// Returns the line of the error's context that names the outermost function, unless it is ours.
fn failed_function(error: &DbError) -> Option<&str> {
    let line = error.where_()?.lines().last()?;
    let is_function = line.starts_with("SQL ") || line.starts_with("PL/");
    let is_ours = line.contains(" consortium.") || line.starts_with("SQL statement");
    (is_function && !is_ours).then_some(line)
}

impl Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (to resume, {})", self.what, self.next)
    }
}
