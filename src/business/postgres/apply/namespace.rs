//! Chooses and creates the database schema that contains one member's tables.
//!
//! A member chooses its own name and the names of its tables. If its schema were on somebody's
//! search path, it could replace a local table in their queries. The default path starts with
//! `"$user"`, so that is the case for a member that has the name of a role.

use consortium_tables::{NAME_BYTES_MAX, schema_name};
use tokio_postgres::Client;

use super::Plan;
use super::fault::Trouble;
use super::state::SourceState;
use crate::connect::quoted;
use crate::statements::Statements;

/// Returns whether `$1` is the name of a schema, the name of a role, and an element of a configured
/// search path.
const USES: &str = r#"
    SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1),
        EXISTS (SELECT FROM pg_roles WHERE rolname = $1),
        EXISTS (
            SELECT FROM (
                SELECT reset_val FROM pg_settings WHERE name = 'search_path'
                UNION ALL
                SELECT substring(setting FROM '^search_path=(.*)')
                FROM pg_db_role_setting, unnest(setconfig) setting
                WHERE setdatabase IN (
                    0, (SELECT oid FROM pg_database WHERE datname = current_database()))
            ) paths(path), regexp_matches(path, '"((?:[^"]|"")*)"|([^,\s]+)', 'g') element
            WHERE coalesce(replace(element[1], '""', '"'), lower(element[2])) = $1)"#;

/// The existing use of a name in the database.
struct Uses {
    is_schema: bool,
    is_role: bool,
    is_searched: bool,
}

async fn uses(client: &Client, name: &str) -> Result<Uses, Trouble> {
    let row = client.row(USES, &[&name]).await?;
    Ok(Uses {
        is_schema: row.get(0),
        is_role: row.get(1),
        is_searched: row.get(2),
    })
}

fn is_reserved(name: &str) -> bool {
    name == "public" || name.starts_with("pg_") || name.len() > NAME_BYTES_MAX
}

fn unusable(owner: &str, name: &str, why: &str) -> Trouble {
    let word = shlex::try_quote(owner).unwrap_or_default();
    Trouble::fault(
        format!("cannot use the schema {name} for the tables of {owner}, because {why}"),
        format!("choose another name with --schema {word}=NAME"),
    )
}

/// Returns the schema in which a new table of `owner` may be created, and creates it if necessary.
pub(super) async fn ensure(
    client: &Client,
    plan: &Plan<'_>,
    owner: &str,
    source: &mut SourceState,
) -> Result<String, Trouble> {
    let chosen = plan.schemas.get(owner);
    let name = source.namespace.as_ref().or(chosen);
    let name = name.cloned().unwrap_or_else(|| schema_name(owner));
    let uses = uses(client, &name).await?;

    let is_new = source.namespace.is_none();
    // The operator may put a schema on a search path on purpose, by naming it or once it exists.
    let is_chosen = chosen.is_some() || source.is_namespace_chosen;
    let refusal = if is_new && is_reserved(&name) {
        Some("that name is reserved or too long")
    } else if is_new && uses.is_schema {
        Some("it exists and was not created for that member")
    } else if is_chosen {
        None
    } else if is_new && plan.schemas.values().any(|other| *other == name) {
        Some("it is meant for another member")
    } else if uses.is_role {
        Some("a role has that name, so these tables could hide local tables from that role")
    } else if is_new && uses.is_searched {
        Some("it is on a search path, so these tables could hide local tables")
    } else {
        None
    };
    if let Some(why) = refusal {
        return Err(unusable(owner, &name, why));
    }

    if !uses.is_schema {
        let create = format!("CREATE SCHEMA {}", quoted(&name));
        client.batch_execute(&create).await?;
    }

    source.namespace = Some(name.clone());
    source.is_namespace_chosen = is_chosen;
    Ok(name)
}

/// Renames the existing schema of `owner` if `--schema` gives it another name. Otherwise, warns if
/// a role has its name.
pub(super) async fn review(
    client: &Client,
    plan: &Plan<'_>,
    owner: &str,
    source: &mut SourceState,
) -> Result<(), Trouble> {
    let Some(old) = &source.namespace else {
        return Ok(());
    };

    let old_uses = uses(client, old).await?;
    let Some(new) = plan.schemas.get(owner) else {
        if old_uses.is_role && !source.is_namespace_chosen {
            plan.note(&format!(
                "the tables of {owner} can hide local tables from the role {old}, because their \
                 schema has the same name. Rename it with --schema {owner}=NAME"
            ));
        }
        return Ok(());
    };

    if new != old {
        if is_reserved(new) || uses(client, new).await?.is_schema {
            return Err(unusable(owner, new, "that name is reserved or in use"));
        }
        if old_uses.is_schema {
            let rename = format!("ALTER SCHEMA {} RENAME TO {}", quoted(old), quoted(new));
            client.batch_execute(&rename).await?;
        }
    }

    source.namespace = Some(new.clone());
    source.is_namespace_chosen = true;
    Ok(())
}
