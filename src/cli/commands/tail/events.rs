//! Prints the events of `tail`, as lines of text, JSON, CloudEvents or CSV.

use serde::Serialize;
use serde_json::Value;

use crate::api::{CloudEvent, Event};
use crate::blocks::Chance;
use crate::cli::shared::agreements::show;
use crate::cli::shared::operation_words::Explainer;
use crate::cli::shared::outcome::{describe_ordered, is_upgrade_consent};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::output::{Output, short};
use crate::cli::shell::spreadsheet::{Separator, Sheet};
use crate::crypto::Digest;

const CSV_HEADINGS: [&str; 11] = [
    "sequence",
    "height",
    "time",
    "signer",
    "client",
    "operation",
    "key",
    "value",
    "code",
    "result",
    "details",
];
/// The column `details` abbreviates longer values, because the column `value` has them.
const DETAILS_CHARS_MAX: usize = 200;

/// The output of `tail`.
pub(crate) enum EventPrinter {
    Lines(Output, Explainer),
    /// CloudEvents, with the chain id and the error probability of finality.
    Cloud(Output, Digest, Option<Chance>),
    Csv(Sheet, Explainer),
}

/// An event as a line of JSON.
#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    event: &'a Event,
    /// What the event did to an agreement. Its operation is in hex, which a script cannot read.
    #[serde(skip_serializing_if = "Option::is_none")]
    agreement: Option<Value>,
    /// Whether the operation had no effect, although it is in a block.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    rejected: bool,
}

impl EventPrinter {
    /// Starts a CSV file, and prints its headings.
    pub(crate) fn csv(
        output: Output,
        separator: Separator,
        explainer: Explainer,
    ) -> Result<Self, Failure> {
        let mut sheet = Sheet::new(output, separator, &CSV_HEADINGS);
        sheet.write([])?;
        Ok(Self::Csv(sheet, explainer))
    }

    pub(crate) fn print(&mut self, event: &Event) -> Result<(), Failure> {
        match self {
            Self::Lines(output, explainer) => {
                let agreement = if explainer.is_records() {
                    show::step(event)
                } else {
                    None
                };
                let json = Line {
                    event,
                    agreement,
                    rejected: is_rejected(event),
                };
                output.line(&json, |_| line(event, explainer))
            }
            Self::Cloud(output, chain, chance) => {
                let json = serde_json::to_string(&CloudEvent::new(chain, event, *chance));
                output.lines(&json.expect("an event should serialize to JSON"))
            }
            Self::Csv(sheet, explainer) => sheet.write(csv_rows(event, explainer)),
        }
    }
}

/// Returns whether `event` has failed. A consent to an upgrade has an error code by design.
fn is_rejected(event: &Event) -> bool {
    event.result.code != 0 && !is_upgrade_consent(&event.operation)
}

fn line(event: &Event, explainer: &Explainer) -> String {
    let signer = event.signer.clone();
    let operation = explainer.decoded(event.operation.clone());
    let [operation, result] = describe_ordered(&operation, Some(&event.result));

    // The mark comes before the operation, whose value could otherwise push it out of sight.
    let mark = if is_rejected(event) { "rejected  " } else { "" };

    format!(
        "{}  {}/{}  {}  {}  {mark}{operation}  {result}",
        event.sequence,
        event.height,
        event.index,
        event.time.as_deref().unwrap_or("-"),
        signer.unwrap_or_else(|| short(event.client)),
    )
}

/// Returns one row for each key of the event's operation, or one row if it has no keys.
fn csv_rows(event: &Event, explainer: &Explainer) -> Vec<Vec<Vec<u8>>> {
    let [_, result] = describe_ordered(&event.operation, Some(&event.result));
    let operation = explainer.decoded(event.operation.clone());
    let name = Explainer::name(&operation);
    let keys = explainer.keys(&operation);

    // Only the first row of an event has the details. A value that was not written appears only
    // there, so that it cannot get into a sum.
    let is_written = !is_rejected(event);
    let is_simple = is_written && !keys.is_empty() && matches!(name, "put" | "del" | "get");
    let mut details = (!is_simple).then(|| explainer.words(&operation, DETAILS_CHARS_MAX));

    let mut row = |action: &str, key: Vec<u8>, value: Vec<u8>| {
        vec![
            event.sequence.to_string().into(),
            event.height.to_string().into(),
            event.time.clone().unwrap_or_default().into(),
            event.signer.clone().unwrap_or_default().into(),
            event.client.to_string().into(),
            action.into(),
            key,
            value,
            event.result.code.to_string().into(),
            result.clone().into(),
            details.take().unwrap_or_default().into(),
        ]
    };

    if keys.is_empty() {
        let subject = event.subject.clone().unwrap_or_default();
        return vec![row(name, subject.into(), Vec::new())];
    }
    let rows = keys.into_iter().map(|key_use| {
        let value = if is_written { key_use.value } else { None };
        row(&key_use.action, key_use.key, value.unwrap_or_default())
    });
    rows.collect()
}
