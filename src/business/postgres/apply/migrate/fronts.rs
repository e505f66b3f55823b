//! Converts a copy that is a table under its public name into a table of rows and a front.
//!
//! Indexes, constraints and triggers stay with the table. A view refers to a table by its
//! identity, so it would bypass the front unless its text is parsed again after the renaming.

use tokio_postgres::Client;

use crate::apply::copy::rows_table;
use crate::apply::fault::try_to;
use crate::apply::front::Front;
use crate::apply::sql::{IN_BREACH, Saved, Table};
use crate::apply::{Plan, alter, views};
use crate::connect::quoted;
use crate::halt::plain;
use crate::statements::{Statements, Values};
use crate::{Halt, Report};

/// Lists the views that use the table `$1` or its row type, each with the statement that defines it
/// again. A materialized view has none, and neither has a stranger's, because parsing it could run
/// that role's functions.
const READERS: &str = "
    SELECT name, CASE WHEN relkind = 'v' AND pg_has_role(relowner, 'USAGE') THEN
        format('CREATE OR REPLACE VIEW %s %s AS %s', name,
            'WITH (' || array_to_string(reloptions, ', ') || ')', pg_get_viewdef(c.oid)) END
    FROM pg_class c, format('%s.%I', relnamespace::regnamespace, relname) name
    WHERE relkind IN ('v', 'm') AND c.oid IN (
        SELECT ev_class FROM pg_rewrite r
        JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid
        WHERE (refclassid::regclass, refobjid) IN (
            ('pg_class'::regclass, $1::regclass::oid),
            ('pg_type'::regclass, (SELECT reltype FROM pg_class WHERE oid = $1::regclass))))";
/// Returns the statements that give a view `$1` the owner and the readers of the table that has
/// that name now. A view of the table's owner would bypass row-level security, so it then checks
/// its caller, or else gets no readers.
const RIGHTS: &str = "
    SELECT concat_ws(';', format('ALTER VIEW %s OWNER TO %s', $1, relowner::regrole),
        CASE WHEN relrowsecurity AND can_check_caller
            THEN format('ALTER VIEW %s SET (security_invoker)', $1) END,
        (SELECT string_agg(format('GRANT SELECT %s ON %s TO %s %s', columns, $1,
                CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
                CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END), ';')
            FROM (
                SELECT NULL, relacl
                UNION ALL
                SELECT format('(%I)', attname), attacl FROM pg_attribute
                WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
            ) lists(columns, acl), aclexplode(acl)
            WHERE privilege_type = 'SELECT' AND (can_check_caller OR NOT relrowsecurity)),
        format('GRANT ALL ON %s TO %s', $1, relowner::regrole))
    FROM pg_class c,
        LATERAL (SELECT current_setting('server_version_num')::int >= 150000) v(can_check_caller)
    WHERE c.oid = $1::regclass";

/// Creates the missing fronts of the spaces' tables, and clears the values of rows in breach.
pub(in crate::apply) async fn space_tables(
    plan: &Plan<'_>,
    client: &Client,
    saved: &mut Saved,
) -> Result<(), Halt> {
    for (name, space) in &mut saved.tables {
        let table = Table {
            client,
            name,
            space,
        };
        if !add_front(table.front(), plan.report).await? {
            continue;
        }
        client.batch_execute(&table.problem_index()).await?;

        // The application may have dropped the column.
        let columns = table.front().shape().await?.columns;
        if let Some(marks) = &space.marks
            && columns.contains(&marks.breach)
        {
            let clear = format!(
                "UPDATE {} SET value = NULL, raw = NULL, problem = '{IN_BREACH}'
                WHERE {} IS NOT NULL",
                table.qualified(),
                marks.breach()
            );
            client.batch_execute(&clear).await?;
        }

        // A later write used to hide a breach, so all versions are judged again.
        if space.has_private_fields {
            space.miss_from(0);
        }
    }
    Ok(())
}

/// Creates the front of a copy if it is missing, and returns whether it was.
pub(in crate::apply) async fn add_front(
    front: Front<'_>,
    report: &dyn Report,
) -> Result<bool, Halt> {
    let client = front.client;
    let view = front.view();
    if !alter::is_copy(client, &view).await? {
        return Ok(false);
    }

    client.batch_execute(&format!("LOCK {view}")).await?;
    let name: Values<'_> = &[&view];
    let readers = client.rows(READERS, name).await?;
    let rights = client.row(RIGHTS, name).await?;

    // The rows of a shared table without a key were in a child, which already has the right name.
    let table = front.table();
    let has_child = alter::is_copy(client, &table).await?;
    let parent = format!("{}.\"consortium/parent\"", quoted(front.namespace));
    let rename = if has_child {
        format!("ALTER TABLE {view} RENAME TO \"consortium/parent\"")
    } else {
        let rows = quoted(&rows_table(front.name));
        format!("ALTER TABLE {view} RENAME TO {rows}")
    };
    client.batch_execute(&rename).await?;

    front.complete().await?;
    views::set_privileges(client, &view, rights.get(0)).await?;

    for reader in readers {
        // Class 42 covers a missing privilege, and a query that is valid only for a table.
        let is_redefined = match reader.get(1) {
            Some(statement) => try_to(client, statement, "42").await?,
            None => false,
        };
        if !is_redefined {
            let reader: &str = reader.get(0);
            report.warning(&plain(&format!(
                "{reader} now reads {table}, so it does not fail if that is out of date. Create it \
                 again as its owner, so that it reads {view}"
            )));
        }
    }

    if has_child {
        let detach = format!("ALTER TABLE {table} NO INHERIT {parent}; DROP TABLE {parent}");
        let detached = client.batch_execute(&detach).await;
        detached.map_err(|error| {
            let next =
                format!("drop the objects that use {view}, and create them again afterwards");
            Halt::from(error).or_next(&next)
        })?;
    }
    Ok(true)
}
