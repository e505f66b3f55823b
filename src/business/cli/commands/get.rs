//! The `get` command, which prints the value or the totals of a key.

use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, or_dash, pairs};
use consortium_cli::shell::terminal;
use consortium_cli::shell::values::key_of;
use consortium_client::entries::Content;
use serde_json::json;

use crate::shared::reads::source::ReadSource;
use crate::shared::value::{GetArgs, Lookup, look_up};

pub(crate) async fn get(common: &Common, args: &GetArgs) -> Result<(), Failure> {
    if args.totals {
        return Box::pin(totals(common, args)).await;
    }

    match look_up(common, args).await? {
        Lookup::Found => Ok(()),
        Lookup::Absent(failure) => Err(failure),
    }
}

async fn totals(common: &Common, args: &GetArgs) -> Result<(), Failure> {
    let key = key_of(&args.key, args.hex)?;
    let source = ReadSource::find(common, &args.source, true).await?;
    // The records that are added up lie in other spaces.
    let reader = args.reader.of(common, &source, b"").await?;
    let explain = |error| reader.failure(error);

    // Every total of a mistyped key would be zero.
    if reader.entries.read(&key).await.map_err(explain)?.content == Content::Absent {
        let what = format!("'{}' is absent", terminal::bytes(&key));
        return Err(Failure::refused(
            ErrorName::Absent,
            what,
            "check the spelling",
        ));
    }

    let totals = reader.entries.totals(&key).await.map_err(explain)?;
    if totals.is_empty() {
        let what = format!(
            "the rulebook declares no totals for '{}'",
            terminal::bytes(&key)
        );
        let next = next!["see its spaces with ", on_ledger("rulebook show")];
        return Err(Failure::refused(ErrorName::InvalidKey, what, next));
    }

    let values = totals
        .iter()
        .map(|(name, value)| (name.clone(), json!(value)));
    let document = json!({"key": args.key, "totals": serde_json::Map::from_iter(values)});
    Output::new(common).document(&document, |_| {
        let rows = totals
            .iter()
            .map(|(name, value)| (name.as_str(), or_dash(value.as_ref())));
        pairs(&Vec::from_iter(rows))
    })?;

    let Some((name, _)) = totals.iter().find(|(_, value)| value.is_none()) else {
        return Ok(());
    };
    args.partial.require(
        format!("the total {} is not known", terminal::line(name)),
        "A public total is known once the members have counted it. A private one needs --as MEMBER \
         or --key NAME with a reader of all its records, none of which may be in breach, and their \
         books if they are closed. ",
    )
}
