//! Drops the operator's views on a copy before its columns change, and creates them again
//! afterwards.
//!
//! PostgreSQL refuses to change the type of a column that a view reads. Both steps happen in the
//! migration's transaction, so a view is never missing, and it is unchanged if the migration fails.
//! The copy's front is one of these views, and reads every column, so all views on it are affected.
//! Materialized views are left alone, because recreating one would replace its stored rows.

use std::collections::BTreeMap;

use tokio_postgres::Client;

use super::fault::Trouble;
use super::front::Front;
use crate::statements::{Statements, Values};

/// Returns the statements that revoke all privileges on the view `$1`. A new view receives the
/// creator's default privileges, which the old view may not have had.
const REVOKE: &str = "
    SELECT coalesce(string_agg(DISTINCT format('REVOKE ALL ON %s FROM %s', $1,
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END), ';'), '')
    FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
    WHERE oid = $1::regclass";

/// A view that has been dropped.
pub(super) struct View {
    name: String,
    create: String,
    grant: String,
}

/// A view that is created again with another query.
struct Replacement {
    view: String,
    query: String,
}

/// Drops the views that depend on `columns` of `table`, and those that depend on its primary key if
/// `includes_key` is true. Returns them in the order in which they must be created.
pub(super) async fn drop_dependent(
    client: &Client,
    table: &str,
    columns: &[&str],
    includes_key: bool,
) -> Result<Vec<View>, Trouble> {
    if columns.is_empty() && !includes_key {
        return Ok(Vec::new());
    }
    drop_views(client, table, columns, includes_key, None).await
}

/// Like [`drop_dependent`] for `columns` that are about to be dropped from the table of `front`,
/// which will be created without them.
pub(super) async fn drop_for_removal(
    front: Front<'_>,
    columns: &[&str],
) -> Result<Vec<View>, Trouble> {
    let mut kept = front.shape().await?.columns;
    kept.retain(|column| !columns.contains(&&column[..]));

    let replacement = Replacement {
        view: front.view(),
        query: front.query(&kept, &BTreeMap::new()),
    };
    drop_views(
        front.client,
        &front.table(),
        columns,
        false,
        Some(&replacement),
    )
    .await
}

async fn drop_views(
    client: &Client,
    table: &str,
    columns: &[&str],
    includes_key: bool,
    replacement: Option<&Replacement>,
) -> Result<Vec<View>, Trouble> {
    // With this lock, nobody can create another view on the table in the meantime.
    client.batch_execute(&format!("LOCK {table}")).await?;

    let replaced = replacement.map(|replacement| &replacement.view);
    let query = replacement.map(|replacement| &replacement.query);
    let values: Values<'_> = &[&table, &columns, &includes_key, &replaced, &query];
    let rows = client.rows(include_str!("views.sql"), values).await?;
    let view = |row: &tokio_postgres::Row| View {
        name: row.get(0),
        create: row.get(1),
        grant: row.get(2),
    };
    let views: Vec<View> = rows.iter().map(view).collect();

    for view in views.iter().rev() {
        let statement = format!("DROP VIEW {}", view.name);
        let dropped = client.batch_execute(&statement).await;
        dropped.map_err(|error| view.in_the_way(error))?;
    }
    Ok(views)
}

/// Creates `views` again, with their owners, options, comments and privileges.
pub(super) async fn restore(client: &Client, views: &[View]) -> Result<(), Trouble> {
    for view in views {
        let restored = view.restore(client).await;
        restored.map_err(|error| view.in_the_way(error))?;
    }
    Ok(())
}

/// Replaces all privileges on the new `view` by those that `statements` grant.
pub(super) async fn set_privileges(
    client: &Client,
    view: &str,
    statements: &str,
) -> Result<(), tokio_postgres::Error> {
    let revoke: String = client.value(REVOKE, &[&view]).await?;
    client
        .batch_execute(&format!("{revoke}; {statements}"))
        .await
}

impl View {
    async fn restore(&self, client: &Client) -> Result<(), tokio_postgres::Error> {
        client.batch_execute(&self.create).await?;
        set_privileges(client, &self.name, &self.grant).await
    }

    fn in_the_way(&self, error: tokio_postgres::Error) -> Trouble {
        let next = "drop or change the object that is named. To recreate a view, the role of apply \
                    must be a member of the role that owns the view";
        let context = format!("the view {} cannot be recreated", self.name);
        Trouble::from(error).within(&context).or_next(next)
    }
}
