//! Takes over a table that `apply` has created, but that its saved state does not list.
//!
//! Restoring a dump with `--clean` drops only the objects that the dump has. A table that is newer
//! than the dump therefore survives, and the application would keep reading its old rows.

use tokio_postgres::Client;

use super::columns::COLUMNS_TRIGGER;
use super::names::candidates;
use super::private::{Afterwards, Marks};
use super::row::LEFT_OUT;
use super::state::Space;
use super::table::{Erased, Table};
use crate::apply::fault::Trouble;
use crate::statements::Statements;

/// Returns a state that reloads the table `name`, if `apply` has created it and all its rows are
/// under `prefix`. The saved state must not list the table.
pub(super) async fn adopt(
    client: &Client,
    name: &str,
    prefix: &str,
) -> Result<Option<Space>, Trouble> {
    let mut space = Space::loading(prefix);
    let table = Table {
        client,
        name,
        space: &space,
    };
    if !table.exists().await? {
        return Ok(None);
    }

    // A table never moves to another prefix.
    let qualified = table.qualified();
    let ask = format!(
        "SELECT FROM {qualified} t, convert_to($1, 'UTF8') p(bytes)
        WHERE NOT starts_with(key, $1) AND NOT starts_with(key, '\\x' || encode(p.bytes, 'hex'))
            AND position(p.bytes IN stored_key) IS DISTINCT FROM 1 LIMIT 1"
    );
    if client.finds(&ask, &[&prefix]).await? {
        return Ok(None);
    }

    // The argument of the trigger describes the typed columns.
    let ask = "SELECT coalesce((SELECT convert_from(btrim(tgargs, decode('00', 'hex')), 'UTF8')
            FROM pg_trigger WHERE tgrelid = $1::regclass AND tgname = $2), '[]'),
        ARRAY(SELECT attname::text FROM pg_attribute
            WHERE attrelid = $1::regclass AND NOT attisdropped)";
    let found = client.row(ask, &[&qualified, &COLUMNS_TRIGGER]).await?;
    space.columns = serde_json::from_str(found.get(0)).unwrap_or_default();
    space.is_typed = !space.columns.is_empty();

    // A mark has the first name that was free, so it is the last candidate that is no typed column.
    let present: Vec<String> = found.get(1);
    let mark = |wanted| {
        let taken = candidates(wanted).take_while(|name| present.contains(name));
        let is_typed = |name: &String| space.columns.iter().any(|column| column.name == *name);
        taken.filter(|name| !is_typed(name)).last()
    };
    if let (Some(hidden_fields), Some(breach)) = (mark("hidden_fields"), mark("breach")) {
        space.marks = Some(Marks {
            hidden_fields,
            breach,
        });
        space.has_private_fields = true;
    }

    // The table has missed erasures, so the reload must fetch all erasable values again.
    let table = Table {
        client,
        name,
        space: &space,
    };
    if space.has_private_fields {
        table.add_marks().await?;
        table.withhold(None, Afterwards::StayOut).await?;
    } else {
        table.erase(Erased::All, LEFT_OUT).await?;
    }
    Ok(Some(space))
}
