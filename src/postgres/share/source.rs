//! Checks the source database's settings, and manages its replication slot and publication.
//!
//! Invariants:
//! - A table with a flaw (see `catalog`) is never added to our publication.
//! - The stream is resumed only from the slot that produced the position on the ledger.

use std::time::Duration;

use consortium_crypto::Digest;
use consortium_tables::Position;
use tokio::time::sleep;
use tokio_postgres::Client;
use tokio_postgres::types::{PgLsn, Type};

use super::super::catalog::{self, Table, demand_fit};
use super::super::connect::{alone, quoted, session};
use super::super::halt::plain;
use super::super::{Address, Halt};
use super::Choice;

/// PostgreSQL 13 is the first version that reports whether a slot has lost WAL.
const VERSION_LEAST: i32 = 130_000;
/// The interval for checking whether the slot's previous reader has exited.
const AGAIN: Duration = Duration::from_millis(20);
const BOUND: &str = "ALTER SYSTEM SET max_slot_wal_keep_size = '10GB';";
pub(super) const COMPARE_AGAIN: &str = "add --again to compare the tables with the ledger, \
    share the differences as one transaction, and continue from there";

/// An SQL session with the source database.
pub(super) struct Source {
    pub(super) client: Client,
    /// A digest that identifies the server, its timeline and the database. It does not depend on
    /// the address that is used to connect.
    pub(super) identity: String,
    /// The name of the replication slot. The publication has the same name, unless the operator
    /// chose an existing publication.
    pub(super) slot: String,
    pub(super) publication: String,
}

impl Source {
    pub(super) async fn open(address: &Address, chain: &Digest, owner: &str) -> Result<Self, Halt> {
        let client = session(address).await?;
        // Without a timeout, a catalog query could block forever behind an `ALTER TABLE` that is
        // itself waiting for our snapshot's locks.
        client.batch_execute("SET lock_timeout = '10s'").await?;
        let who = "SELECT system_identifier || left(pg_walfile_name(pg_current_wal_lsn()), 8), \
            oid::text FROM pg_control_system(), pg_database WHERE datname = current_database()";
        let row = client.query_typed_one(who, &[]).await?;
        let (system, database): (&str, &str) = (row.get(0), row.get(1));
        let short = |text: String| blake3::hash(text.as_bytes()).to_hex()[..16].to_owned();
        let slot = format!(
            "consortium_{}",
            short(format!("{chain} {database} {owner}"))
        );
        Ok(Self {
            identity: short(format!("{system} {database}")),
            publication: slot.clone(),
            slot,
            client,
        })
    }

    /// Takes the lock that makes this session the slot's only user.
    pub(super) async fn claim(&self) -> Result<(), Halt> {
        alone(&self.client, &format!("share {}", self.slot)).await
    }

    /// Fails if the server cannot stream changes. Otherwise returns warnings for the operator.
    pub(super) async fn check_server(&self) -> Result<Vec<String>, Halt> {
        let ask = "SELECT current_setting('server_version_num')::int4, \
            current_setting('wal_level') = 'logical', \
            current_setting('max_slot_wal_keep_size', true) = '-1'";
        let row = self.client.query_typed_one(ask, &[]).await?;
        if row.get::<_, i32>(0) < VERSION_LEAST {
            return Err(Halt::stop(
                "the server is too old",
                "use PostgreSQL 13 or later",
            ));
        }
        let is_unbounded: bool = row.get(2);
        if !row.get::<_, bool>(1) {
            let bound = if is_unbounded { BOUND } else { "" };
            return Err(Halt::stop(
                "logical replication is disabled, because the server's wal_level is not 'logical'",
                format!(
                    "run the following SQL as a superuser, restart the server (on Debian: sudo \
                     service postgresql restart), and run share again:\n    ALTER SYSTEM SET \
                     wal_level = logical;\n    {bound}"
                )
                .trim_end(),
            ));
        }
        let unbounded = is_unbounded.then(|| {
            format!(
                "while share is not running, its slot retains WAL without a limit and can fill the \
                 disk. To set a limit, run this as a superuser: {BOUND} SELECT pg_reload_conf();"
            )
        });
        Ok(unbounded
            .into_iter()
            .chain(self.other_slots().await?)
            .collect())
    }

    /// Returns a warning for each inactive slot that was created for another ledger or member.
    pub(super) async fn other_slots(&self) -> Result<Vec<String>, Halt> {
        let ask = "SELECT slot_name::text FROM pg_replication_slots WHERE NOT active \
            AND database = current_database() AND slot_name ~ '^consortium_' AND slot_name <> $1";
        let rows = self
            .client
            .query_typed(ask, &[(&self.slot, Type::TEXT)])
            .await?;
        let advice = |slot: &str| {
            format!(
                "an inactive slot of another ledger or member is also retaining WAL. If you no \
                 longer need it, run: SELECT pg_drop_replication_slot('{slot}'); DROP PUBLICATION \
                 IF EXISTS {slot};"
            )
        };
        Ok(rows.iter().map(|row| advice(row.get(0))).collect())
    }

    /// Fails unless this database can still deliver every change after `position`.
    pub(super) async fn check_continues(
        &self,
        position: &Position,
        choice: &Choice,
    ) -> Result<(), Halt> {
        if position.source != self.identity {
            let what = "this member's tables were shared from another database, or from this one \
                before a restore";
            let next = format!(
                "a member can share only one database. To switch to this one, {COMPARE_AGAIN}"
            );
            return Err(Halt::stop(what, next));
        }
        let ask = "SELECT EXISTS (SELECT FROM pg_replication_slots \
                WHERE slot_name = $1 AND wal_status <> 'lost' AND pg_current_wal_lsn() >= $3), \
            EXISTS (SELECT FROM pg_publication WHERE pubname = $2)";
        let (slot, publication) = (&self.slot, self.publication_of(choice));
        let lsn = (&PgLsn::from(position.lsn) as _, Type::PG_LSN);
        let names = [
            (slot as _, Type::TEXT),
            (&publication as _, Type::TEXT),
            lsn,
        ];
        let row = self.client.query_typed_one(ask, &names).await?;
        if position.lsn == 0 || row.get(0) && row.get(1) {
            Ok(())
        } else {
            Err(Halt::stop(
                "the changes since the last shared transaction are no longer available: the slot \
                 or the publication was dropped, the slot exceeded its WAL limit, or the database \
                 was restored",
                COMPARE_AGAIN,
            ))
        }
    }

    fn publication_of<'a>(&'a self, choice: &'a Choice) -> &'a str {
        match choice {
            Choice::Tables(_) => &self.slot,
            Choice::Publication(name) => name,
        }
    }

    /// Makes sure that the publication contains the chosen tables.
    ///
    /// `is_open` is true if a source transaction is only partly on the ledger. No table may be
    /// removed from the publication then, because other members' copies would show only part of
    /// that transaction.
    pub(super) async fn publish(&mut self, choice: &Choice, is_open: bool) -> Result<(), Halt> {
        self.publication = self.publication_of(choice).into();
        let ask = "SELECT pubinsert AND pubupdate AND pubdelete AND pubtruncate \
                AND coalesce(to_jsonb(p) ->> 'pubgencols', 'n') = 'n' \
            FROM pg_publication p WHERE pubname = $1";
        let named = [(&self.publication as _, Type::TEXT)];
        let is_whole = self.client.query_typed_opt(ask, &named).await?;
        match (choice, is_whole.map(|row| row.get(0))) {
            (Choice::Tables(names), there) => {
                self.publish_own(names, there.is_some(), is_open).await
            }
            (Choice::Publication(name), Some(true)) if *name == self.slot => Ok(()),
            (Choice::Publication(_), Some(true)) => self.drop_publication().await.map(drop),
            (Choice::Publication(name), Some(false) | None) => Err(Halt::stop(
                format!(
                    "the publication {name:?} does not exist, omits some kinds of change, or \
                     publishes generated columns"
                ),
                "create one with CREATE PUBLICATION name FOR TABLE …, or use --tables instead",
            )),
        }
    }

    async fn publish_own(
        &self,
        names: &[String],
        is_there: bool,
        is_open: bool,
    ) -> Result<(), Halt> {
        let published = self.published().await?;
        let wanted = catalog::tables(&self.client, &self.find(names).await?, "").await?;
        demand_fit(&wanted)?;
        let same = |(one, other): (&Table, &Table)| one.number == other.number;
        if published.len() == wanted.len() && published.iter().zip(&wanted).all(same) {
            return Ok(());
        }
        let leaves = |old: &&Table| wanted.iter().all(|new| new.number != old.number);
        if let Some(table) = published.iter().find(leaves).filter(|_| is_open) {
            return Err(Halt::stop(
                format!(
                    "cannot stop sharing {} now, because a transaction or copy is only partly on \
                     the ledger",
                    plain(&table.name)
                ),
                "add the table to --tables again, with --leave-out if a row is too large. Or add \
                 --again to leave the table incomplete on the ledger",
            ));
        }
        let targets: Vec<&str> = wanted.iter().map(|table| &table.target[..]).collect();
        let (name, targets) = (quoted(&self.publication), targets.join(", "));
        let statement = if is_there {
            format!("ALTER PUBLICATION {name} SET TABLE {targets}")
        } else {
            format!(
                "CREATE PUBLICATION {name} FOR TABLE {targets} WITH (publish_via_partition_root)"
            )
        };
        Ok(self.client.batch_execute(&statement).await?)
    }

    /// Resolves table names to OIDs, using the role's default search path.
    async fn find(&self, names: &[String]) -> Result<Vec<u32>, Halt> {
        let ask = "SELECT c.oid FROM pg_catalog.pg_class c \
            WHERE c.oid = pg_catalog.to_regclass($1) AND relkind IN ('r', 'p') \
                AND relpersistence = 'p' AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger \
                    WHERE tgrelid = c.oid AND tgname = 'consortium_copy')";
        let begin = "BEGIN; SET LOCAL search_path TO DEFAULT";
        self.client.batch_execute(begin).await?;
        let mut numbers = Vec::new();
        for name in names {
            let found = self
                .client
                .query_typed_opt(ask, &[(name, Type::TEXT)])
                .await?;
            let lacking = || {
                let what = format!(
                    "this database has no table {} that can be shared",
                    plain(name)
                );
                let next = "write the name as you would in psql. Views, unlogged tables and copies \
                    of other members' tables cannot be shared";
                Halt::stop(what, next)
            };
            numbers.push(found.ok_or_else(lacking)?.get(0));
        }
        self.client.batch_execute("COMMIT").await?;
        Ok(numbers)
    }

    /// Returns the published tables. Fails if any of them cannot be shared.
    pub(super) async fn tables(&self) -> Result<Vec<Table>, Halt> {
        let tables = self.published().await?;
        demand_fit(&tables).map(|()| tables)
    }

    /// Returns the published tables. If a table has lost its primary key, this also removes the
    /// table from the publication that `share` created. Otherwise PostgreSQL would reject all
    /// updates and deletions on that table.
    async fn published(&self) -> Result<Vec<Table>, Halt> {
        let tables = catalog::tables(&self.client, &[], &self.publication).await?;
        let is_harmed = |table: &&Table| table.flaws.iter().any(|flaw| flaw.breaks_writes);
        let own = tables.iter().filter(|_| self.publication == self.slot);
        for Table { target, .. } in own.filter(is_harmed) {
            let leave = format!("ALTER PUBLICATION {} DROP TABLE {target}", self.slot);
            self.client.batch_execute(&leave).await?;
        }
        Ok(tables)
    }

    /// Terminates any PostgreSQL backend that is still reading the replication slot. Such a backend
    /// is left over from our previous connection, if the server has not noticed the disconnect yet.
    pub(super) async fn free_slot(&self) -> Result<(), Halt> {
        let end = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots \
                   WHERE slot_name = $1 AND active";
        let named = [(&self.slot as _, Type::TEXT)];
        while self.client.execute_typed(end, &named).await? > 0 {
            sleep(AGAIN).await;
        }
        Ok(())
    }

    /// Drops the slot, and returns whether it existed.
    pub(super) async fn drop_slot(&self) -> Result<bool, Halt> {
        self.free_slot().await?;
        let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
                    WHERE slot_name = $1";
        let named = [(&self.slot as _, Type::TEXT)];
        Ok(self.client.execute_typed(drop, &named).await? > 0)
    }

    /// Drops our own publication, and returns whether it existed.
    pub(super) async fn drop_publication(&self) -> Result<bool, Halt> {
        let ask = "SELECT FROM pg_publication WHERE pubname = $1";
        let named = [(&self.slot as _, Type::TEXT)];
        let was_there = self.client.execute_typed(ask, &named).await? > 0;
        let drop = format!("DROP PUBLICATION IF EXISTS {}", self.slot);
        self.client.batch_execute(&drop).await?;
        Ok(was_there)
    }
}
