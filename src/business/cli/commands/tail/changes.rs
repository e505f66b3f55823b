//! `tail --changes`, which prints the client's feed of changes.

use consortium_blocks::time;
use consortium_cli::shared::reads::partial::Partial;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::output::{Output, or_dash, say, short};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal::{self, bytes as text};
use consortium_client::AskError;
use consortium_client::entries::{Follower, OpenedChange, StoredForm};
use consortium_client::feed::Kind;
use consortium_client::unstable::step_opened;
use serde_json::Value;
use tokio::time::timeout;

use super::TailArgs;
use crate::shared::entry_advice;
use crate::shared::reads::gaps::{Gap, Gaps, is_export};
use crate::shared::spreadsheet::Sheet;
use crate::shared::text::joined;

const CSV_HEADINGS: [&str; 9] = [
    "position", "height", "time", "signer", "client", "kind", "key", "value", "details",
];

/// Prints the changes of the transactions below the sequence number `end`, or all future ones too.
/// An export fails at its end if it lacks a value.
pub(crate) async fn print(
    targets: &Targets,
    mut feed: Follower,
    end: Option<u64>,
    output: Output,
    args: &TailArgs,
) -> Result<(), Failure> {
    let mut sheet = None;
    if output.is_csv() {
        // Writing no rows prints the headings.
        let sheet = sheet.insert(Sheet::new(output, args.separator, &CSV_HEADINGS));
        sheet.write([])?;
    }

    let mut gaps = Gaps::default();
    while end.is_none_or(|end| feed.position().sequence() < end) {
        let step = match end {
            None => step_opened(&mut feed).await,
            Some(_) => match timeout(targets.limit, step_opened(&mut feed)).await {
                Ok(step) => step,
                Err(_) => Err(feed.trouble().cloned().unwrap_or(AskError::Silent).into()),
            },
        };
        let explain = |error| entry_advice::of_entries(error, Some(targets), None);
        let Some(change) = step.map_err(explain)? else {
            continue;
        };

        if let Some(gap) = gap_of(&change, args) {
            gaps.add(&change.change.key, gap);
        }

        let json = change.to_json();
        match &mut sheet {
            Some(sheet) => {
                sheet.write([csv_row(&change, &json)])?;
                if sheet.has_truncated() {
                    gaps.add(&change.change.key, Gap::Truncated);
                }
            }
            None => output.line(&json, |json| line(&change, json))?,
        }
    }

    say(format!("note: continue with --from {}", feed.position()));

    let is_accepted = args.selection.partial || !is_export(output);
    gaps.verdict(Partial { is_accepted })
}

/// Returns why `opened` lacks its value or one of its fields.
fn gap_of(opened: &OpenedChange, args: &TailArgs) -> Option<Gap> {
    let change = &opened.change;
    if opened.breach.is_some() {
        return Some(Gap::Breach);
    }
    if change.kind == Kind::Unreadable {
        return Some(Gap::Private);
    }

    let value = change.value.as_deref()?;
    if StoredForm::of(&change.key, value) == StoredForm::Digest {
        return Some(if args.reveal {
            Gap::Erased
        } else {
            Gap::Withheld
        });
    }
    let has_reader = args.reader.name().is_some();
    let fields = opened.hidden_fields.iter();
    fields
        .map(|field| Gap::of_field(field.reason, has_reader))
        .max()
}

fn line(opened: &OpenedChange, json: &Value) -> String {
    let change = &opened.change;
    let signers = if change.signers.is_empty() {
        or_dash(change.client.map(short))
    } else {
        text(change.signers.join(",").as_bytes())
    };
    let position = change.position;
    let time = time::write(change.time_us);
    let kind = json["kind"].as_str().unwrap_or_default();
    let mut line = format!("{position}  {time}  {signers}  {kind}");

    let value = change.value.as_deref().unwrap_or_default();
    // The value comes last, so that it cannot be followed by something that it could imitate.
    let details = match change.value {
        Some(_) => remarks(opened).join(", "),
        None => details(opened, json),
    };
    for part in [&change.key[..], details.as_bytes(), value] {
        if !part.is_empty() {
            line = format!("{line}  {}", text(part));
        }
    }
    line
}

fn csv_row(opened: &OpenedChange, json: &Value) -> Vec<Vec<u8>> {
    let change = &opened.change;
    let field = |name: &str| json[name].as_str().unwrap_or_default().into();
    vec![
        field("position"),
        change.height.to_string().into(),
        field("time"),
        change.signers.join(",").into(),
        field("client"),
        field("kind"),
        change.key.to_vec(),
        change.value.clone().unwrap_or_default().into(),
        details(opened, json).into(),
    ]
}

fn details(opened: &OpenedChange, json: &Value) -> String {
    let change = &opened.change;
    let field = |name: &str| Some(format!("{name}: {}", json[name].as_str()?));
    let mut parts = Vec::from_iter(
        ["agreement", "cause", "problem"]
            .into_iter()
            .filter_map(field),
    );
    if let Some(title) = &change.title {
        parts.push(format!("title: {}", terminal::quoted(title)));
    }
    if !change.waiting_for.is_empty() {
        parts.push(format!("waiting for {}", change.waiting_for.join(",")));
    }
    parts.extend(remarks(opened));
    parts.join(", ")
}

/// Says what the reader of a record must know about its private fields.
fn remarks(opened: &OpenedChange) -> Vec<String> {
    let mut parts = Vec::new();
    if !opened.hidden_fields.is_empty() {
        parts.push(format!("hidden: {}", joined(&opened.hidden_fields, " ")));
    }
    if let Some(breach) = &opened.breach {
        parts.push(format!("breach: {breach}"));
    }
    parts
}
