//! Lets the application's functions find their names while `apply` writes to a copy.
//!
//! An index, a constraint or a trigger calls its function in our session, and PostgreSQL resolves
//! the names in its body with our search path. That path is normally only `pg_catalog`, because a
//! role that can create objects in a searched schema could add a better overload of a function that
//! we call, and so run its code as our role.
//!
//! If such objects exist, we therefore add the schemas of the default path and those of the called
//! functions, but only if no stranger can create objects in them. A *stranger* is a role that
//! cannot run code as our role anyway: it is not a superuser, a member of our role or the owner of
//! a called function.
//!
//! Invariants:
//! - A schema in which a stranger can create objects is not searched by a later transaction.
//!   Tested by `an_object_that_fails_pauses_only_its_table_and_no_stranger_captures_a_statement`.

use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::{Client, Error, SimpleQueryMessage};

const NARROW: &str = "SET search_path = pg_catalog, pg_temp";
/// How often a narrow path is reviewed. That takes longer than a small commit, and a late review
/// only pauses a table until its next attempt.
const REVIEW_EVERY: Duration = Duration::from_millis(500);

/// The search path of a session that runs many transactions.
#[derive(Default)]
pub(super) struct SearchPath {
    /// When a review last found that no further schema is needed.
    narrow_at: Option<Instant>,
}

impl SearchPath {
    /// Sets the path for the next transaction.
    pub(super) async fn review(&mut self, client: &Client) -> Result<(), Error> {
        if self.narrow_at.is_some_and(|at| at.elapsed() < REVIEW_EVERY) {
            return Ok(());
        }

        let is_needed = widen(client).await?;
        self.narrow_at = (!is_needed).then(Instant::now);
        Ok(())
    }
}

/// Adds the safe schemas to the path if objects on the copies need them, and returns whether they
/// do.
pub(super) async fn widen(client: &Client) -> Result<bool, Error> {
    let statements = format!("{NARROW}; {}", include_str!("search_path.sql"));
    let messages = client.simple_query(&statements).await?;
    Ok(messages
        .iter()
        .any(|message| matches!(message, SimpleQueryMessage::Row(_))))
}

/// Returns to the path with which every session starts.
pub(super) async fn narrow(client: &Client) -> Result<(), Error> {
    client.batch_execute(NARROW).await
}
