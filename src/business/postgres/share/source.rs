//! A session with the source database, which checks the server and manages the replication slot.
//!
//! Invariants:
//! - No statement waits longer than [`SETTINGS`] allows for a lock, or at all for a standby.
//!   Enforced by `SourceSession`.
//! - The stream is resumed without a comparison only from the slot that produced the position on
//!   the ledger, or from a standby's copy of that slot.
//!   Tested by `changes_that_bypass_the_stream_are_shared`.

use std::time::Duration;

use consortium_crypto::Digest;
use postgres_protocol::escape::escape_literal;
use tokio::time::sleep;
use tokio_postgres::types::PgLsn;

use super::super::connect::{Access, Session, alone, application, in_time, session};
use super::super::replication::Replication;
use super::super::{Address, Halt};
use super::catalog::{Catalog, Definition};
use super::entry::short_hash;
use super::hosting::{Hosting, check_wal_level};
use super::recovery::{Descent, Slot, branches};
use super::restriction::Bindings;
use super::{Choice, Plan};
use crate::statements::Statements;

/// The lock timeout is far below the default `deadlock_timeout` of one second, so we give up before
/// the server would cancel one of the owner's transactions. Generic plans save planning the catalog
/// queries at every poll.
const SETTINGS: &str = "SET lock_timeout = '20ms'; SET synchronous_commit = local; \
    SET default_transaction_read_only = off; SET plan_cache_mode = force_generic_plan";
/// PostgreSQL 13 is the first version that reports whether a slot has lost WAL.
const VERSION_LEAST: i32 = 13;
/// The interval for checking whether the slot's reader has exited.
const AGAIN: Duration = Duration::from_millis(20);
const ALL_CHANGES: &str = "insert, update, delete, truncate";
pub(super) const COMPARE_AGAIN: &str = "add --again to compare the tables with the ledger, \
    share the differences as one transaction, and continue from there";

/// An SQL session with the source database.
pub(super) struct SourceSession {
    pub(super) client: Session,
    pub(super) catalog: Catalog,
    /// The server's major version.
    pub(super) version: i32,
    /// A digest that identifies the server, its timeline and the database. It does not depend on
    /// the address that is used to connect.
    pub(super) identity: String,
    /// The name of the replication slot, and of our main publication.
    pub(super) slot: String,
    /// Whether the role's commits wait for synchronous standbys, and it can see their positions.
    pub(super) watches_standbys: bool,
    /// The server's system identifier, its timeline and the database's OID.
    system: i64,
    timeline: u32,
    database: u32,
    chain: Digest,
    owner: String,
}

impl SourceSession {
    pub(super) async fn of(plan: &Plan<'_>) -> Result<Self, Halt> {
        Self::open(&plan.address, plan.ledger.rules.chain(), &plan.owner).await
    }

    pub(super) async fn open(address: &Address, chain: &Digest, owner: &str) -> Result<Self, Halt> {
        let client = session(address, Access::Write).await?;
        let who = "SELECT system_identifier, oid, \
                ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int4::oid, \
                current_setting('server_version_num')::int4 / 10000, \
                current_setting('synchronous_commit') NOT IN ('off', 'local') \
                    AND pg_has_role('pg_read_all_stats', 'USAGE') \
            FROM pg_control_system(), pg_database WHERE datname = current_database()";
        let row = client.row(who, &[]).await;
        if row.is_err() {
            // Aurora refuses the WAL functions until logical replication is enabled.
            check_wal_level(&client).await?;
        }
        let row = row?;

        let version: i32 = row.get(3);
        if version < VERSION_LEAST {
            return Err(Halt::stop(
                "the server is too old",
                "use PostgreSQL 13 or later",
            ));
        }

        let catalog = Catalog::prepare(&client).await?;
        client.batch_execute(SETTINGS).await?;
        let mut source = Self {
            client,
            catalog,
            version,
            identity: String::new(),
            slot: String::new(),
            watches_standbys: row.get(4),
            system: row.get(0),
            database: row.get(1),
            timeline: row.get(2),
            chain: *chain,
            owner: owner.into(),
        };

        source.identity = source.identity_on(source.timeline);
        source.slot = source.slot_of(owner);
        Ok(source)
    }

    /// Opens another session with the same server.
    pub(super) async fn another(&self) -> Result<Self, Halt> {
        let other = Self::open(&self.client.address, &self.chain, &self.owner).await?;
        if other.identity != self.identity {
            return Err(Halt::passing(
                "the database's address leads to another server now",
            ));
        }
        Ok(other)
    }

    fn identity_on(&self, timeline: u32) -> String {
        short_hash(&format!("{}{timeline:08X} {}", self.system, self.database))
    }

    /// Returns whether `identity` is that of this database, on this timeline or an earlier one.
    pub(super) fn has_had_identity(&self, identity: &str) -> bool {
        (1..=self.timeline).any(|timeline| self.identity_on(timeline) == identity)
    }

    /// Returns whether this server or one of its predecessors was promoted from a standby.
    pub(super) fn has_failed_over(&self) -> bool {
        self.timeline > 1
    }

    /// Returns the name of the slot that `owner` has in this database.
    pub(super) fn slot_of(&self, owner: &str) -> String {
        let hash = short_hash(&format!("{} {} {owner}", self.chain, self.database));
        format!("consortium_{hash}")
    }

    /// Returns how this database relates to the one that had `identity`.
    pub(super) async fn descent(&self, identity: &str) -> Result<Descent, Halt> {
        if identity == self.identity {
            let end: PgLsn = self
                .client
                .value("SELECT pg_current_wal_lsn()", &[])
                .await?;
            return Ok(Descent::Same {
                end_lsn: end.into(),
            });
        }

        // A server need not have a history file, so it is read only if it can contain the answer.
        let Some(earlier) =
            (1..self.timeline).find(|timeline| self.identity_on(*timeline) == identity)
        else {
            return Ok(Descent::Unrelated);
        };

        let address = &self.client.address;
        let mut connection = Replication::open(address).await?;
        let history = match in_time(address, connection.history(self.timeline)).await {
            Err(Halt::Stop(..)) => String::new(),
            history => history?,
        };

        let branch = branches(&history).find(|(timeline, _)| *timeline == earlier);
        Ok(match branch {
            Some((_, at_lsn)) => Descent::Branched { at_lsn },
            None => Descent::Unrelated,
        })
    }

    /// Fails if a connection pooler prevents replication.
    pub(super) async fn check_proxy(&self) -> Result<(), Halt> {
        if !self.client.is_proxied {
            return Ok(());
        }

        let address = &self.client.address;
        let identified = async { Replication::open(address).await?.identify().await };
        in_time(address, identified).await.map_err(|halt| {
            halt.or_next(
                "share cannot replicate through the connection pooler at this address. Connect \
                 directly to the PostgreSQL server",
            )
        })
    }

    /// Takes the lock that makes this session the slot's only user.
    pub(super) async fn claim(&self) -> Result<(), Halt> {
        alone(&self.client, &format!("share {}", self.slot)).await
    }

    /// Fails if the server cannot stream changes. Otherwise returns warnings for the operator.
    pub(super) async fn check_server(&self) -> Result<Vec<String>, Halt> {
        check_wal_level(&self.client).await?;

        let ask = "SELECT current_setting('max_slot_wal_keep_size') = '-1', \
            current_setting('track_counts')::bool, \
            current_setting('synchronous_standby_names') <> '' \
                AND NOT pg_has_role('pg_read_all_stats', 'USAGE')";
        let row = self.client.row(ask, &[]).await?;
        let hosting = Hosting::of(&self.client).await;

        let mut warnings = Vec::from_iter(hosting.threat_to(&self.slot));
        if row.get::<_, bool>(0) {
            warnings.push(format!(
                "while share is not running, its slot retains WAL without a limit and can fill the \
                 disk. To set a limit, {}",
                hosting.bounding()
            ));
        }
        if !row.get::<_, bool>(1) {
            warnings.push(
                "track_counts is off, so if only the insertions into a table are streamed, only \
                 the background comparison finds its updates and deletions"
                    .into(),
            );
        }
        if row.get::<_, bool>(2) {
            warnings.push(
                "share cannot see how far the synchronous standbys are, so it may share a commit \
                 whose wait for them was cancelled. To prevent that, grant pg_read_all_stats to \
                 its role"
                    .into(),
            );
        }
        Ok(warnings)
    }

    /// Returns the state of the slot, whose stream reads `publications`.
    pub(super) async fn slot_state(&self, publications: &[String]) -> Result<Slot, Halt> {
        // The columns that are read through JSON exist only in newer versions.
        let ask = "SELECT (newer ->> 'synced')::bool IS TRUE \
            FROM pg_replication_slots s, to_jsonb(s) newer \
            WHERE slot_name = $1 AND plugin = 'pgoutput' AND wal_status <> 'lost' \
                AND NOT temporary AND newer ->> 'invalidation_reason' IS NULL \
                AND $2 <@ ARRAY(SELECT pubname::text FROM pg_publication)";
        let found = self
            .client
            .optional_row(ask, &[&self.slot, &publications])
            .await?;
        Ok(match found {
            None => Slot::Unusable,
            Some(row) if row.get(0) => Slot::Synchronized,
            Some(_) => Slot::Local,
        })
    }

    /// Returns whether anything exists that `--end` would drop.
    pub(super) async fn has_slot_or_publication(&self) -> Result<bool, Halt> {
        let ask = "SELECT FROM pg_replication_slots WHERE slot_name = $1 \
            UNION ALL SELECT FROM pg_publication WHERE pubname = $1";
        self.selects_for_slot(ask).await
    }

    /// Runs `query` with the slot's name as its parameter, and returns whether it has a row.
    pub(super) async fn selects_for_slot(&self, query: &str) -> Result<bool, Halt> {
        Ok(self.client.finds(query, &[&self.slot]).await?)
    }

    pub(super) async fn is_slot_active(&self) -> Result<bool, Halt> {
        let ask = "SELECT FROM pg_replication_slots WHERE slot_name = $1 AND active";
        self.selects_for_slot(ask).await
    }

    /// Returns the WAL position below which the slot delivers no transaction.
    pub(super) async fn confirmed_lsn(&self) -> Result<u64, Halt> {
        let ask = "SELECT max(confirmed_flush_lsn) FROM pg_replication_slots WHERE slot_name = $1";
        let lsn: Option<PgLsn> = self.client.value(ask, &[&self.slot]).await?;
        Ok(lsn.map_or(0, u64::from))
    }

    /// Lets the server discard the WAL below `lsn`. The slot must not be in use.
    pub(super) async fn advance_slot(&self, lsn: u64) -> Result<(), Halt> {
        let advance = "SELECT FROM pg_replication_slot_advance($1::name, $2)";
        self.client
            .run(advance, &[&self.slot, &PgLsn::from(lsn)])
            .await?;
        Ok(())
    }

    /// Returns whether `synchronous_standby_names` matches our replication connection.
    pub(super) async fn is_listed_as_standby(&self, address: &Address) -> Result<bool, Halt> {
        let ask = "SELECT current_setting('synchronous_standby_names')";
        let row = self.client.row(ask, &[]).await?;
        Ok(lists(row.get(0), application(address)))
    }

    /// Returns a WAL position after all transactions that have committed so far.
    ///
    /// The stream reaches only positions that have been flushed. If the end of the WAL has not, we
    /// commit an empty message, which flushes it without touching any table.
    pub(super) async fn watermark(&self) -> Result<u64, Halt> {
        let ask = "SELECT CASE WHEN pg_current_wal_flush_lsn() >= lsn THEN lsn \
                ELSE pg_logical_emit_message(true, 'consortium', '') END \
            FROM pg_current_wal_insert_lsn() lsn";
        let lsn: PgLsn = self.client.value(ask, &[]).await?;
        Ok(lsn.into())
    }

    /// Returns a transaction ID above those of all transactions that have finished.
    pub(super) async fn next_xid(&self) -> Result<u32, Halt> {
        let ask = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::int8";
        let xid: i64 = self.client.value(ask, &[]).await?;
        // The stream and the rows have only the lower 32 bits.
        Ok(xid as u32)
    }

    pub(super) async fn definition(&self, oid: u32) -> Result<Option<Definition>, Halt> {
        Ok(self.catalog.definitions(&self.client, &[oid]).await?.pop())
    }

    pub(super) fn publication_of<'a>(&'a self, choice: &'a Choice) -> &'a str {
        choice.publication().unwrap_or(&self.slot)
    }

    pub(super) fn inserts_publication(&self) -> String {
        format!("{}_inserts", self.slot)
    }

    /// Creates those of our publications that do not exist, without tables. A new main publication
    /// gets `bindings`.
    pub(super) async fn create_publications(&self, bindings: &Bindings) -> Result<(), Halt> {
        for (name, publish) in [
            (self.slot.clone(), ALL_CHANGES),
            (self.inserts_publication(), "insert, truncate"),
        ] {
            if !self.has_publication(&name).await? {
                let mut create = creating(&name, publish);
                if name == self.slot && !bindings.is_empty() {
                    create += &format!("; {}", self.storing(bindings));
                }
                self.client.batch_execute(&create).await?;
            }
        }
        Ok(())
    }

    /// Returns the restrictions that are stored in our main publication.
    pub(super) async fn bindings(&self) -> Result<Bindings, Halt> {
        self.bindings_of(&self.owner).await
    }

    /// Returns the restrictions that are stored in the main publication of `owner`.
    pub(super) async fn bindings_of(&self, owner: &str) -> Result<Bindings, Halt> {
        let ask = "SELECT coalesce(obj_description(oid, 'pg_publication'), '') \
            FROM pg_publication WHERE pubname = $1";
        let name = self.slot_of(owner);
        let row = self.client.optional_row(ask, &[&name]).await?;
        let stored = row.and_then(|row| serde_json::from_str(row.get(0)).ok());
        Ok(stored.unwrap_or_default())
    }

    /// Returns the statement that stores `bindings` in our main publication.
    pub(super) fn storing(&self, bindings: &Bindings) -> String {
        let json = serde_json::to_string(bindings).expect("bindings must serialise");
        let name = &self.slot;
        let json = escape_literal(&json);
        format!("COMMENT ON PUBLICATION {name} IS {json}")
    }

    /// Stops publishing all tables. If restrictions are stored, an empty publication keeps them.
    pub(super) async fn unpublish(&self) -> Result<(), Halt> {
        let mut statements = vec![self.dropping()];
        let bindings = self.bindings().await?;
        if !bindings.is_empty() {
            statements.extend([creating(&self.slot, ALL_CHANGES), self.storing(&bindings)]);
        }

        // The statements of one request form one transaction.
        Ok(self.client.batch_execute(&statements.join("; ")).await?)
    }

    async fn has_publication(&self, name: &str) -> Result<bool, Halt> {
        let ask = "SELECT FROM pg_publication WHERE pubname = $1";
        Ok(self.client.finds(ask, &[&name]).await?)
    }

    /// Terminates any PostgreSQL backend that is still reading the replication slot. Such a backend
    /// is left over from our previous connection, if the server has not noticed the disconnect yet.
    pub(super) async fn free_slot(&self) -> Result<(), Halt> {
        let end = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots \
                   WHERE slot_name = $1 AND active";
        while self.selects_for_slot(end).await? {
            sleep(AGAIN).await;
        }
        Ok(())
    }

    /// Drops the slot, and returns whether it existed.
    pub(super) async fn drop_slot(&self) -> Result<bool, Halt> {
        self.free_slot().await?;
        let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
                    WHERE slot_name = $1";
        self.selects_for_slot(drop).await
    }

    /// Drops our own publications, and returns whether the main one existed.
    pub(super) async fn drop_publications(&self) -> Result<bool, Halt> {
        let was_there = self.has_publication(&self.slot).await?;
        self.client.batch_execute(&self.dropping()).await?;
        Ok(was_there)
    }

    fn dropping(&self) -> String {
        let inserts = self.inserts_publication();
        format!("DROP PUBLICATION IF EXISTS {}, {inserts}", self.slot)
    }
}

fn creating(publication: &str, changes: &str) -> String {
    let options = format!("publish = '{changes}', publish_via_partition_root");
    format!("CREATE PUBLICATION {publication} WITH ({options})")
}

/// Returns whether a value of `synchronous_standby_names` matches the connection name `name`.
fn lists(setting: &str, name: &str) -> bool {
    let setting = setting.to_lowercase();
    let name = name.to_lowercase();
    let mut words =
        setting.split(|letter: char| letter.is_whitespace() || "(),\"".contains(letter));
    let quoted = format!("\"{}\"", name.replace('"', "\"\""));
    words.any(|word| word == "*" || word == name) || setting.contains(&quoted)
}

#[cfg(test)]
mod tests {
    use super::lists;

    #[test]
    fn a_standby_list_matches_a_star_or_the_whole_name_in_any_case() {
        for (setting, name, want) in [
            ("", "consortium", false),
            ("*", "consortium", true),
            ("ANY 1 (a,*)", "consortium", true),
            ("FIRST 2 (a, Consortium)", "consortium", true),
            ("consortium_standby", "consortium", false),
            ("a, \"my share\"", "My share", true),
        ] {
            assert_eq!(lists(setting, name), want, "{setting}");
        }
    }
}
