//! Prints the events of `tail`, with their private values, their rows, or as CSV.

use bytes::Bytes;
use consortium_api::Event;
use consortium_business_procedures::ledger::Clients;
use consortium_cli::commands::tail::{Printer, Style, is_rejected};
use consortium_cli::shared::operation_words::Explainer;
use consortium_cli::shared::outcome::describe_ordered;
use consortium_cli::shared::reads::proved;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::target::Targets;
use consortium_records::PLUGIN;
use consortium_tables::{Part, row_events};

use super::TailArgs;
use crate::shared::agreements::show;
use crate::shared::entry_reader::EntryReader;
use crate::shared::reads::reader::Reader;
use crate::shared::spreadsheet::Sheet;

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
pub(super) struct EventPrinter<'a> {
    pub(super) args: &'a TailArgs,
    pub(super) output: Output,
    /// The prefix by which the members filter.
    pub(super) prefix: &'a Bytes,
    pub(super) reader: Option<&'a EntryReader<'a>>,
    /// The whole prefix, if it has a hidden name, which only `reader` can compare.
    pub(super) unfiltered: &'a [u8],
    pub(super) layout: Layout,
}

pub(super) enum Layout {
    Lines,
    Csv(Sheet),
    /// One event for each row of a shared table, whose old values are read from the members.
    Rows(Box<Reader>),
}

impl Printer for EventPrinter<'_> {
    async fn start(&mut self, targets: Option<&Targets>) -> Result<(), Failure> {
        if self.args.rows
            && let Some(targets) = targets
        {
            let rules = targets.rules().await?;
            let targets = targets.clone();
            self.layout = Layout::Rows(Box::new(Reader { targets, rules }));
        } else if self.output.is_csv() && self.args.format.is_none() {
            // Writing no rows prints the headings.
            let mut sheet = Sheet::new(self.output, self.args.separator, &CSV_HEADINGS);
            sheet.write([])?;
            self.layout = Layout::Csv(sheet);
        }
        Ok(())
    }

    async fn open(&self, event: Event) -> Result<Option<Event>, Failure> {
        match self.reader {
            Some(reader) if !self.args.rows => reader.event(event, self.unfiltered).await,
            Some(_) | None => Ok(Some(event)),
        }
    }

    async fn print(&mut self, style: &Style, event: &Event) -> Result<(), Failure> {
        match &mut self.layout {
            Layout::Lines if style.explainer.application() == PLUGIN.name => {
                style.print(event, show::step(event))
            }
            Layout::Lines => style.print(event, None),
            Layout::Csv(sheet) => sheet.write(csv_rows(event, &style.explainer)),
            Layout::Rows(reader) => print_rows(self.output, reader, self.prefix, event).await,
        }
    }
}

async fn print_rows(
    output: Output,
    reader: &Reader,
    prefix: &Bytes,
    event: &Event,
) -> Result<(), Failure> {
    let parts = Part::of_event(event, |_| true).unwrap_or_else(|why| {
        say(format!(
            "note: skipping transaction {}: {why}",
            event.sequence
        ));
        Default::default()
    });

    let targets = &reader.targets;
    let rows = row_events(
        (event, &parts),
        prefix,
        (&targets.records_asks(), &reader.rules),
    )
    .await;
    let rows = rows.map_err(|error| proved::failure(targets, &error))?;
    rows.iter()
        .try_for_each(|row| output.lines(&row.to_string()))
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
