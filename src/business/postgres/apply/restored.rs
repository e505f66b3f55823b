//! Notices that the database has been restored, and repairs or reports what a restore leaves.
//!
//! The writer keeps its state in memory. If it continued after `pg_restore --clean`, it would save
//! its own position beside the older rows, and the events in between would never be applied.

use std::time::Duration;

use tokio::time::sleep;
use tokio_postgres::Client;

use crate::Halt;
use crate::halt::plain;
use crate::statements::Statements;

/// How often an idle writer looks at the stored position.
const POLL: Duration = Duration::from_secs(2);

/// The id of the database transaction that has written the position, if there is one. Unlike the
/// position itself, it changes with every restore.
#[derive(PartialEq, Eq)]
pub(super) struct Version(pub(super) Option<String>);

impl Version {
    pub(super) async fn read(client: &Client) -> Result<Self, Halt> {
        let ask = "SELECT xmin::text FROM consortium.position";
        let row = client.optional_row(ask, &[]).await?;
        Ok(Self(row.map(|row| row.get(0))))
    }

    /// Fails with a transient error if the position has been replaced. In a transaction, this also
    /// keeps a restore from dropping or emptying its table until the commit.
    pub(super) async fn require(&self, client: &Client) -> Result<(), Halt> {
        if Self::read(client).await? == *self {
            return Ok(());
        }
        Err(Halt::passing(
            "the stored position has changed, probably because the database was restored",
        ))
    }

    /// Repeats [`Version::require`] until it fails.
    pub(super) async fn watch(&self, client: &Client) -> Result<!, Halt> {
        loop {
            sleep(POLL).await;
            self.require(client).await?;
        }
    }
}

/// Fails if our role cannot use the schemas, as after a restore that has left out their owner.
pub(super) async fn require_access(client: &Client) -> Result<(), Halt> {
    let ask = "SELECT nspowner::regrole::text, current_user::text FROM pg_namespace
        WHERE nspname = 'consortium' AND NOT has_schema_privilege(oid, 'USAGE')";
    let Some(row) = client.optional_row(ask, &[]).await? else {
        return Ok(());
    };

    let [owner, user] = [0, 1].map(|index| plain(row.get(index)));
    Err(Halt::stop(
        format!("permission denied for schema consortium, which belongs to the role {owner}"),
        format!(
            "the role of apply must own its schemas and their objects, so make {user} their \
             owner, for example with pg_restore --no-owner --role {user}"
        ),
    ))
}

/// Fails if the members' progress has been restored without the position.
pub(super) async fn require_position(client: &Client) -> Result<(), Halt> {
    let ask = "SELECT FROM consortium.sources
        WHERE NOT EXISTS (SELECT FROM consortium.position) LIMIT 1";
    if client.finds(ask, &[]).await? {
        return Err(incomplete("position"));
    }
    Ok(())
}

/// Returns the error for a restore that has left `table` empty.
pub(super) fn incomplete(table: &str) -> Halt {
    Halt::stop(
        format!("consortium.{table} is empty, so this database was restored only in part"),
        "restore it again into an empty database. To restore the data separately from the \
         schema, use pg_restore --data-only --disable-triggers",
    )
}

/// Moves each sequence that is behind the highest stored number.
pub(super) async fn advance_sequences(client: &Client) -> Result<(), Halt> {
    Ok(client.batch_execute(include_str!("sequences.sql")).await?)
}
