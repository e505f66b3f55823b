//! The statements that write and compare the table of one space.
//!
//! Rows travel as arrays, so that one statement handles thousands. An operator's index or
//! constraint can reject a partner's value, which must not stop the copy. A batch that fails is
//! therefore halved until the row is found, and that row is stored without its value. If that
//! fails too, the row is left out and reported. Any other error is a fault, which pauses only this
//! table.

use std::collections::BTreeSet;

use consortium_client::entries::Breach;
use futures_util::future::join3;
use postgres_protocol::escape::escape_literal;
use tokio_postgres::{Client, Error};

use super::columns::is_outdated;
use super::displaced::Written;
use super::private::{MARKS, erasable_fields, without};
use super::row::{IN_BREACH, Row, key_text};
use super::state::Space;
use crate::Halt;
use crate::apply::alter::{is_copy, is_referenced};
use crate::apply::copy::with_suffix;
use crate::apply::fault::{Fault, Trouble, is_conflict, isolate, summary, without_values};
use crate::apply::front::Front;
use crate::apply::skipped;
use crate::connect::quoted;
use crate::halt::plain;
use crate::statements::{Statements, Values};

/// The columns that a space's table and the history have in common.
pub(super) const COLUMNS: &str =
    "key, value, raw, signers, height, time, problem, stored_key, reference";
/// The rows that [`query`] passes, as a table `u`. The arrays are expanded in a select list,
/// because PostgreSQL stores the whole result of a function in `FROM` before it reads any of it.
pub(super) const ROWS: &str =
    "(SELECT key COLLATE \"C\" AS key, raw, height, problem, stored_key, reference,
        hidden_fields::jsonb AS hidden_fields, breach,
        CASE WHEN problem IS NULL THEN convert_from(raw, 'UTF8')::jsonb END AS value,
        string_to_array(signers, ',') AS signers, is_deleted, place,
        timestamptz 'epoch' + interval '1 microsecond' * us AS time
    FROM (SELECT unnest($1), unnest($2), unnest($3), unnest($4), unnest($5), unnest($6),
            unnest($7), unnest($8), unnest($9), unnest($10), unnest($11),
            generate_series(1, cardinality($1))::bigint)
        u(key, stored_key, raw, problem, reference, signers, height, us, is_deleted,
            hidden_fields, breach, place)) u";

pub(super) const HISTORY: &str = "ledger.history";

/// The table of one space.
#[derive(Clone, Copy)]
pub(in crate::apply) struct Table<'a> {
    pub(in crate::apply) client: &'a Client,
    pub(in crate::apply) name: &'a str,
    pub(in crate::apply) space: &'a Space,
}

/// A row that is not in the table as it should be.
pub(super) struct Differing {
    /// Its index among the compared rows.
    pub(super) index: usize,
    pub(super) is_missing: bool,
}

/// Why the database rejects some rows.
pub(super) struct Rejection {
    /// The text for the column `problem`.
    pub(super) why: String,
    /// The same for logs and health reports, which must have no value.
    summary: String,
    is_conflict: bool,
}

/// A row that the database rejects even without its value.
pub(super) struct Rejected<'r> {
    pub(super) row: &'r Row,
    why: String,
}

/// Selects the values to erase.
#[derive(Clone, Copy)]
pub(super) enum Erased<'a> {
    All,
    /// All versions of these stored keys.
    Keys(&'a [&'a [u8]]),
    /// The value of a stored key that has this reference.
    Value(&'a [u8], &'a str),
}

impl<'a> Table<'a> {
    pub(in crate::apply) fn front(self) -> Front<'a> {
        Front {
            client: self.client,
            owner: None,
            namespace: "ledger",
            name: self.name,
        }
    }

    /// Returns the quoted name of the table that has the rows.
    pub(in crate::apply) fn qualified(self) -> String {
        self.front().table()
    }

    /// Returns the name as the column `space` has it.
    pub(super) fn literal(self) -> String {
        escape_literal(self.name)
    }

    /// Returns the column by which an entry is found.
    pub(super) fn identity(self) -> &'static str {
        if self.space.is_hidden {
            "stored_key"
        } else {
            "key"
        }
    }

    pub(super) async fn exists(self) -> Result<bool, Halt> {
        Ok(is_copy(self.client, &self.qualified()).await?)
    }

    pub(super) async fn is_empty(self) -> Result<bool, Trouble> {
        let ask = format!("SELECT FROM {} LIMIT 1", self.qualified());
        Ok(!self.client.finds(&ask, &[]).await?)
    }

    /// Returns the quoted name of our index for `column`. The name of a space's table has no slash,
    /// so it cannot be that of an index.
    fn index_name(self, column: &str) -> String {
        let digest = &blake3::hash(self.name.as_bytes()).to_hex()[..8];
        quoted(&with_suffix(self.name, &format!("/{column}/{digest}")))
    }

    /// Returns the statement that creates the index of the rows that have a problem.
    pub(in crate::apply) fn problem_index(self) -> String {
        let name = self.index_name("problem");
        let table = self.qualified();
        format!("CREATE INDEX IF NOT EXISTS {name} ON {table} (height) WHERE problem IS NOT NULL")
    }

    pub(super) async fn create(self) -> Result<(), Halt> {
        let table = self.qualified();
        let key = self.index_name("key");
        let stored = self.index_name("stored_key");
        let problem_index = self.problem_index();

        let create = format!(
            "CREATE TABLE {table} (key text COLLATE \"C\" CONSTRAINT {key} PRIMARY KEY, value jsonb,
                raw bytea, signers text[], height bigint, time timestamptz, problem text,
                stored_key bytea, reference text);
            CREATE INDEX {stored} ON {table} (stored_key) WHERE stored_key IS NOT NULL;
            {problem_index};
            CREATE TRIGGER consortium_copy BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table}
                EXECUTE FUNCTION consortium.refuse()"
        );
        self.client.batch_execute(&create).await?;

        // Unlike the front's own statement, this one fails if the application has such a view.
        let front = self.front();
        let reserve = format!("CREATE VIEW {} AS SELECT", front.view());
        self.client.batch_execute(&reserve).await?;
        Ok(front.complete().await?)
    }

    /// Runs `work` in a savepoint. If the table or an object on it makes `work` fail, undoes it and
    /// returns the reason.
    pub(super) async fn isolate<T>(
        self,
        work: impl Future<Output = Result<T, Trouble>>,
    ) -> Result<Result<T, Fault>, Halt> {
        let result = isolate(self.client, work).await?;
        if result.is_err() && !self.exists().await? {
            // The next round creates the table again.
            let why = format!("the table ledger.{} has been dropped", self.name);
            return Err(Halt::Passing(plain(&why)));
        }
        Ok(result.map_err(Fault::without_detail))
    }

    /// Applies puts and deletions in order. If `are_new`, the table has none of their keys. Call
    /// [`Table::finish`] once the table has been given a whole state of the ledger.
    pub(super) async fn write(
        self,
        rows: &[&Row],
        are_new: bool,
        written: &mut Written,
    ) -> Result<(), Trouble> {
        let mut seen = BTreeSet::new();
        let is_last = |row: &&&Row| are_new || seen.insert(row.stored_key.clone());
        let mut rows = Vec::from_iter(rows.iter().rev().filter(is_last).copied());
        rows.reverse();
        let puts = Vec::from_iter(rows.iter().copied().filter(|row| !row.is_deleted));
        if are_new {
            return self.put(&self.plain_insert(), &puts, written).await;
        }

        // An entry with a hidden name changes its `key` if it becomes readable or unreadable.
        rows.retain(|row| row.is_deleted || self.space.is_hidden);
        self.delete(&rows, &puts).await?;

        // Another rejection can hide a conflict, so the batch is halved until all are known.
        let table = self.qualified();
        let upsert = self.upsert();
        let mut parts = vec![&puts[..]];
        while let Some(part) = parts.pop() {
            let Some(rejection) = self.attempt(Some(&table), &upsert, part).await? else {
                continue;
            };

            if rejection.is_conflict {
                written.has_displaced = true;
                self.displace(part).await?;
            } else if part.len() == 1 {
                self.put(&upsert, part, written).await?;
            } else {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
            }
        }
        Ok(())
    }

    /// Returns the columns that statements write, and their names in [`ROWS`].
    fn columns(self) -> (String, String) {
        match &self.space.marks {
            Some(marks) => (
                format!("{COLUMNS}, {}, {}", marks.hidden_fields(), marks.breach()),
                format!("{COLUMNS}, {MARKS}"),
            ),
            None => (COLUMNS.into(), COLUMNS.into()),
        }
    }

    fn plain_insert(self) -> String {
        let table = self.qualified();
        let (columns, sources) = self.columns();
        format!("INSERT INTO {table} ({columns}) SELECT {sources} FROM {ROWS}")
    }

    pub(super) fn upsert(self) -> String {
        let insert = self.plain_insert();
        let (columns, _) = self.columns();
        let excluded = columns.replace(", ", ", excluded.");
        let old = &columns["key, ".len()..];
        let new = &excluded["key, ".len()..];
        format!("{insert} ON CONFLICT (key) DO UPDATE SET ({old}) = ({new})")
    }

    /// Runs `insert` for all `rows`, and leaves out those that it rejects even without a value.
    pub(super) async fn put(
        self,
        insert: &str,
        rows: &[&Row],
        written: &mut Written,
    ) -> Result<(), Trouble> {
        let rejected = self.insert(&self.qualified(), insert, rows).await?;
        let Some(first) = rejected.first() else {
            return Ok(());
        };

        // The stored key is no hidden name, which must stay out of the log.
        let key = key_text(&first.row.stored_key);
        let left_out = plain(&format!("{key} is left out, because {}", first.why));
        written.left_out.get_or_insert(left_out);

        if !is_referenced(self.client, &self.qualified()).await? {
            let outdated = Vec::from_iter(rejected.iter().map(|rejected| rejected.row));
            self.delete(&outdated, &[]).await?;
        }
        Ok(())
    }

    /// Deletes the entries of `rows`, except under the keys of `kept`.
    pub(super) async fn delete(self, rows: &[&Row], kept: &[&Row]) -> Result<(), Trouble> {
        if rows.is_empty() {
            return Ok(());
        }

        let table = self.qualified();
        let identity = self.identity();
        let array = if self.space.is_hidden { "$2" } else { "$1" };
        let condition = format!("{identity} = ANY ({array}) AND key NOT IN (SELECT unnest($3))");

        let keys = Vec::from_iter(rows.iter().map(|row| &row.key));
        let stored_keys = Vec::from_iter(rows.iter().map(|row| &row.stored_key[..]));
        let kept = if self.space.is_hidden { kept } else { &[] };
        let kept = Vec::from_iter(kept.iter().map(|row| &row.key));

        self.delete_where(&table, &condition, &[&keys, &stored_keys, &kept])
            .await
    }

    /// Deletes all rows of `target` that meet `condition`.
    pub(super) async fn delete_where(
        self,
        target: &str,
        condition: &str,
        values: Values<'_>,
    ) -> Result<(), Trouble> {
        let delete = format!("DELETE FROM {target} WHERE {condition}");
        self.client.run(&delete, values).await?;
        skipped::require_none(self.client, target, condition, values).await
    }

    /// Asks for the forgettable values among `rows` to be fetched.
    pub(super) async fn want(self, rows: &[&Row]) -> Result<(), Trouble> {
        let rows = Vec::from_iter(rows.iter().copied().filter(|row| row.reference.is_some()));
        if !rows.is_empty() {
            let insert = format!(
                "INSERT INTO consortium.wanted (space, stored_key, reference)
                SELECT DISTINCT {}, stored_key, reference FROM {ROWS}",
                self.literal()
            );
            query(self.client, &insert, &rows).await?;
        }
        Ok(())
    }

    /// Runs `insert` for all `rows`, and returns those that it rejects even without a value.
    pub(super) async fn insert<'r>(
        self,
        target: &str,
        insert: &str,
        rows: &[&'r Row],
    ) -> Result<Vec<Rejected<'r>>, Trouble> {
        let mut parts = vec![rows];
        let mut rejected = Vec::new();
        while let Some(part) = parts.pop() {
            let Some(rejection) = self.attempt(Some(target), insert, part).await? else {
                continue;
            };

            let &[row] = part else {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
                continue;
            };

            let without_value = Row {
                problem: Some(rejection.why.into()),
                ..row.clone()
            };
            let rejection = self
                .attempt(Some(target), insert, &[&without_value])
                .await?;
            if let Some(Rejection { summary, .. }) = rejection {
                rejected.push(Rejected { row, why: summary });
            }
        }
        Ok(rejected)
    }

    /// Runs `statement` in a savepoint, and returns why the database rejects the rows, if it does.
    /// If there is a `target`, the statement must write each row to that table.
    pub(super) async fn attempt(
        self,
        target: Option<&str>,
        statement: &str,
        rows: &[&Row],
    ) -> Result<Option<Rejection>, Trouble> {
        if rows.is_empty() {
            return Ok(None);
        }

        let client = self.client;
        let statement = format!("{statement} RETURNING true");
        let (begun, done, released) = join3(
            client.batch_execute("SAVEPOINT batch"),
            query(client, &statement, rows),
            client.batch_execute("RELEASE batch"),
        )
        .await;
        begun?;

        let error = match done {
            Ok(written) => {
                released?;
                if let Some(target) = target
                    && written.len() < rows.len()
                {
                    skipped::blame_triggers(client, target).await?;
                }
                return Ok(None);
            }
            Err(error) => error,
        };

        let why = rejection(error)?;
        let undo = "ROLLBACK TO batch; RELEASE batch";
        Ok(client.batch_execute(undo).await.map(|()| Some(why))?)
    }

    /// Returns the `rows` that the table lacks or has in another form. Unless `is_exact`, it does
    /// not matter why a value is absent, or that a forgettable one has yet to be fetched.
    pub(super) async fn compare(
        self,
        rows: &[&Row],
        is_exact: bool,
    ) -> Result<Vec<Differing>, Trouble> {
        let table = self.qualified();
        let identity = self.identity();
        let is_outdated = is_outdated(&self.space.columns);
        // With typed columns, the problem of a row that has a value follows from that value.
        let is_typed = !self.space.columns.is_empty();

        let is_checked = format!(
            "starts_with(u.breach, '{}') IS NOT TRUE",
            Breach::NOT_CHECKED
        );

        let mut marks = "NULL::jsonb, NULL::text".into();
        let mut referred_differs = format!("{is_exact} AND t.raw IS NULL");
        if let Some(names) = &self.space.marks {
            // Only the table has the erasable fields, which can also be the cause of a breach.
            let fields = erasable_fields("u.reference");
            let value = without("t.value", &fields);
            let hidden_fields = without("t.hidden_fields", &fields);
            marks = format!("{}, {}", names.hidden_fields(), names.breach());
            referred_differs = format!(
                "CASE WHEN u.breach IS NOT NULL THEN t.breach IS NULL OR t.raw IS NOT NULL
                    WHEN t.breach IS NOT NULL THEN t.raw IS NOT NULL
                    ELSE ({value}, {hidden_fields})
                        IS DISTINCT FROM (u.value, u.hidden_fields - {fields}) END"
            );
        }

        // A table keeps a version whose rules it could check before a closing or an erasure, and
        // the lasting fields of a version whose part the members no longer have.
        let keeps_more = format!(
            "t.breach IS NULL AND CASE WHEN u.breach IS NULL THEN u.hidden_fields <> '{{}}'
                    AND EXISTS (SELECT FROM jsonb_each_text(u.hidden_fields) f(name, reason)
                        WHERE reason = 'unavailable' AND t.value ? name)
                ELSE NOT ({is_checked}) AND t.raw IS NOT NULL AND NOT EXISTS (
                    SELECT FROM jsonb_object_keys(t.hidden_fields) name
                    WHERE NOT u.hidden_fields ? name) END"
        );

        let compare = format!(
            "SELECT place, t.key IS NULL FROM {ROWS} LEFT JOIN LATERAL (
                SELECT {COLUMNS}, {marks}, {is_outdated} FROM {table} t
                WHERE t.{identity} = u.{identity} LIMIT 1
            ) t({COLUMNS}, {MARKS}, is_outdated) ON true
            WHERE is_outdated
                OR (t.signers, t.height, t.time, t.stored_key, split_part(t.reference, E'\\n', 1))
                    IS DISTINCT FROM (u.signers, u.height, u.time, u.stored_key, u.reference)
                OR CASE WHEN {keeps_more} THEN false
                    WHEN u.reference IS NOT NULL THEN {referred_differs}
                    ELSE (t.key, t.value, t.raw, t.hidden_fields)
                            IS DISTINCT FROM (u.key, u.value, u.raw, u.hidden_fields)
                        OR {is_checked} AND t.breach IS DISTINCT FROM u.breach
                        OR {is_exact} AND t.problem IS DISTINCT FROM u.problem
                            AND (NOT {is_typed} OR u.value IS NULL) END"
        );

        let found = query(self.client, &compare, rows).await?;
        let differing = found.iter().map(|row| Differing {
            index: row.get::<_, i64>(0) as usize - 1,
            is_missing: row.get(1),
        });
        Ok(differing.collect())
    }

    /// Erases forgettable values and their hidden names from the table.
    pub(super) async fn erase(self, erased: Erased<'_>, why: &str) -> Result<(), Trouble> {
        self.erase_with(&self.qualified(), "true", "false", erased, why)
            .await
    }

    /// Removes the erased values from the versions in the history.
    pub(super) async fn erase_history(self, erased: Erased<'_>, why: &str) -> Result<(), Trouble> {
        let scope = format!("space = {}", self.literal());
        self.erase_with(HISTORY, &scope, "is_deleted", erased, why)
            .await
    }

    async fn erase_with(
        self,
        target: &str,
        scope: &str,
        is_deletion: &str,
        erased: Erased<'_>,
        why: &str,
    ) -> Result<(), Trouble> {
        let (keys, reference) = match erased {
            Erased::All => (None, None),
            Erased::Keys(keys) => (Some(keys.to_vec()), None),
            Erased::Value(key, reference) => (Some(vec![key]), Some(reference)),
        };

        let is_hidden = self.space.is_hidden;
        let key =
            format!("CASE WHEN {is_hidden} THEN '\\x' || encode(stored_key, 'hex') ELSE key END");
        let condition = format!(
            "{scope} AND (stored_key = ANY ($2) OR $2 IS NULL AND stored_key IS NOT NULL
                    AND (reference IS NOT NULL OR {is_deletion}))
                AND ($3 IS NULL OR reference = $3 OR {is_deletion})"
        );
        let update = format!(
            "UPDATE {target} SET problem = CASE WHEN NOT {is_deletion} THEN $1 END, value = NULL,
                raw = NULL, reference = NULL, key = {key}
            WHERE {condition}"
        );

        let values: Values<'_> = &[&why, &keys, &reference];
        self.client.run(&update, values).await?;

        let remains =
            format!("{condition} AND (num_nonnulls(value, raw, reference) > 0 OR key <> {key})");
        skipped::require_none(self.client, target, &remains, values).await
    }
}

/// Runs a statement that reads `rows` from [`ROWS`]. A record in breach is passed without its
/// value.
pub(super) async fn query(
    client: &Client,
    statement: &str,
    rows: &[&Row],
) -> Result<Vec<tokio_postgres::Row>, Error> {
    fn column<'r, T>(rows: &[&'r Row], get: impl Fn(&'r Row) -> T) -> Vec<T> {
        rows.iter().map(|row| get(row)).collect()
    }

    let keys = column(rows, |row| &row.key);
    let stored_keys = column(rows, |row| row.has_stored_key.then(|| &row.stored_key[..]));
    let raws = column(rows, |row| match row.breach {
        Some(_) => None,
        None => row.raw.as_deref(),
    });
    let problems = column(rows, |row| match row.breach {
        Some(_) => Some(IN_BREACH),
        None => row.problem.as_deref(),
    });
    let references = column(rows, |row| row.reference.as_deref());
    let signers = column(rows, |row| &row.signers);
    let heights = column(rows, |row| row.height.cast_signed());
    let times = column(rows, |row| row.time_us.cast_signed());
    let deletions = column(rows, |row| row.is_deleted);
    let hidden_fields = column(rows, |row| row.hidden_fields.as_deref());
    let breaches = column(rows, |row| row.breach.as_deref());

    let values: Values<'_> = &[
        &keys,
        &stored_keys,
        &raws,
        &problems,
        &references,
        &signers,
        &heights,
        &times,
        &deletions,
        &hidden_fields,
        &breaches,
    ];
    client.rows(statement, values).await
}

/// Returns why `error` rejects a row, or fails if the row is not the cause.
pub(super) fn rejection(error: Error) -> Result<Rejection, Trouble> {
    let Some(db_error) = error.as_db_error() else {
        return Err(error.into());
    };

    // Errors of class 42 concern the statement, for example because a function is missing.
    let code = db_error.code().code();
    if code.starts_with("42") || matches!(Halt::of_server(code, ""), Halt::Passing(_)) {
        return Err(error.into());
    }

    Ok(Rejection {
        why: format!(
            "this database rejects the value: {}",
            plain(&summary(db_error))
        ),
        summary: format!(
            "this database rejects the value: {}",
            plain(&without_values(db_error))
        ),
        is_conflict: is_conflict(db_error),
    })
}
