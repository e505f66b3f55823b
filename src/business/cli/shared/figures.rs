//! Prints the figures of records for `get --totals` and `list --totals`, and saves their proof.

use std::path::Path;

use bytes::Bytes;
use clap::Args;
use consortium_api::Encoding;
use consortium_cli::shared::reads::partial::Partial;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, or_dash, pairs, say, table};
use consortium_cli::shell::{packaged, terminal};
use consortium_client::Neighbours;
use consortium_client::entries::{Content, Error, Figures, Month};
use consortium_records::Moment;
use consortium_sheets::Locale;
use serde_json::{Map, Value, json};

use crate::shared::entry_reader::EntryReader;
use crate::shared::spreadsheet::print_figures;

/// The options that ask for figures.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct TotalsOptions {
    /// Print the totals that the rulebook declares, instead of the value.
    #[arg(long)]
    pub(crate) totals: bool,
    /// Print the totals that are kept per month, at the end of this one, such as 2027-12.
    #[arg(long, requires = "totals")]
    pub(crate) month: Option<Month>,
}

/// Which figures a command asks for.
pub(crate) struct Question<'a> {
    pub(crate) reader: &'a EntryReader<'a>,
    pub(crate) at: Option<Moment>,
    pub(crate) month: Option<Month>,
    pub(crate) partial: Partial,
}

pub(crate) fn figures_json(figures: &Figures) -> Value {
    let values = figures
        .iter()
        .map(|(name, value)| (name.clone(), json!(value)));
    Map::from_iter(values).into()
}

pub(crate) fn figures_text(figures: &Figures) -> String {
    let names = Vec::from_iter(figures.iter().map(|(name, _)| terminal::line(name)));
    let values = figures.iter().map(|(_, value)| or_dash(value.as_ref()));
    pairs(&Vec::from_iter(
        names.iter().map(String::as_str).zip(values),
    ))
}

impl Question<'_> {
    fn explain(&self, error: Error) -> Failure {
        let Error::NoValue {
            content: Content::Closed,
            ..
        } = error
        else {
            return self.reader.failure(error);
        };
        let what = format!("this needs records that no member serves: {error}");
        let next = "read an archive with --archive URL";
        Failure::refused(ErrorName::Incomplete, what, next)
    }

    /// Prints the figures of the record `key`. With a `proof`, they are those that it proves.
    pub(crate) async fn print_record(
        &self,
        common: &Common,
        key: &Bytes,
        proof: Option<(&Path, Neighbours)>,
    ) -> Result<(), Failure> {
        let entries = self.reader.entries_at(self.at);
        let shown = terminal::bytes(key);

        // Every total of a mistyped key would be zero.
        let record = entries.read(key).await;
        if record.map_err(|error| self.explain(error))?.content == Content::Absent {
            let what = match self.at {
                Some(moment) => format!("'{shown}' was absent at {moment}"),
                None => format!("'{shown}' is absent"),
            };
            return Err(Failure::refused(
                ErrorName::Absent,
                what,
                "check the spelling",
            ));
        }

        let figures = match (proof, self.month) {
            (Some((path, neighbours)), _) => Ok(self.prove(key, path, neighbours).await?),
            (None, Some(month)) => entries.totals_up_to(key, month).await,
            (None, None) => entries.totals(key).await,
        };
        let figures = figures.map_err(|error| self.explain(error))?;
        if figures.is_empty() {
            let kind = self.month.map_or("", |_| " per month");
            let what = format!("'{shown}' has no totals{kind}");
            let next = next!["see those of its space with ", on_ledger("rulebook show")];
            return Err(Failure::refused(ErrorName::InvalidKey, what, next));
        }

        let document = json!({"key": Encoding::write(key).0, "totals": figures_json(&figures)});
        Output::new(common).document(&document, |_| figures_text(&figures))?;
        self.require_known(key, &figures)
    }

    async fn prove(
        &self,
        key: &[u8],
        path: &Path,
        neighbours: Neighbours,
    ) -> Result<Figures, Failure> {
        let entries = self.reader.entries_at(self.at).with_neighbours(neighbours);
        let proved = entries.prove_totals(key, self.month).await;
        let (proved, file) = proved.map_err(|error| self.explain(error))?;
        packaged::write_file(path, file.to_json())?;

        if self.at.is_some() {
            say(
                "note: the proof of a past time shows all records of the spaces that the totals \
                 add up. A proof with --month instead of --at shows none of them",
            );
        }
        Ok(proved.figures)
    }

    /// Prints a row for each record under `prefix`, with a column for each figure.
    pub(crate) async fn print_list(
        &self,
        common: &Common,
        prefix: &[u8],
        locale: Locale,
    ) -> Result<(), Failure> {
        let listed = self
            .reader
            .entries_at(self.at)
            .list_totals(prefix, self.month)
            .await;
        let listed = listed.map_err(|error| self.explain(error))?;

        let output = Output::new(common);
        let (names, rows) = grid(&listed);
        if output.is_csv() {
            print_figures(output, locale, &names, &rows)?;
        } else {
            let records = listed.iter().map(|(key, figures)| {
                json!({"key": Encoding::write(key).0, "totals": figures_json(figures)})
            });
            let document = json!({"records": Vec::from_iter(records)});
            output.document(&document, |_| grid_text(&names, &rows))?;
        }

        for (key, figures) in &listed {
            self.require_known(key, figures)?;
        }
        Ok(())
    }

    fn require_known(&self, key: &[u8], figures: &Figures) -> Result<(), Failure> {
        let Some((name, _)) = figures.iter().find(|(_, value)| value.is_none()) else {
            return Ok(());
        };

        let name = terminal::line(name);
        self.partial.require(
            format!(
                "the total {name} of '{}' is not known",
                terminal::bytes(key)
            ),
            "A public total is known once the members have counted it. A private one has no proof, \
             and needs --as MEMBER or --key NAME with a reader of all its records, none of which \
             may be in breach. ",
        )
    }
}

/// A record's key with the value in each column, unless that is not known.
pub(crate) type GridRow<'a> = (&'a [u8], Vec<Option<&'a str>>);

/// Returns the names of all figures, and a row for each record. A figure that only other records
/// have is empty.
fn grid(listed: &[(Bytes, Figures)]) -> (Vec<&str>, Vec<GridRow<'_>>) {
    let mut names = Vec::new();
    for (name, _) in listed.iter().flat_map(|(_, figures)| figures) {
        if !names.contains(&name.as_str()) {
            names.push(name.as_str());
        }
    }

    let mut rows = Vec::new();
    for (key, figures) in listed {
        let mut values = Vec::new();
        for name in &names {
            let found = figures.iter().find(|(own, _)| own == name);
            values.push(found.map_or(Some(""), |(_, value)| value.as_deref()));
        }
        rows.push((&key[..], values));
    }
    (names, rows)
}

fn grid_text(names: &[&str], rows: &[GridRow<'_>]) -> String {
    let names = Vec::from_iter(names.iter().map(|name| terminal::line(name)));
    let mut headings = vec!["key"];
    headings.extend(names.iter().map(String::as_str));

    let mut lines = Vec::new();
    for (key, values) in rows {
        let mut line = vec![terminal::bytes(key)];
        line.extend(values.iter().copied().map(or_dash));
        lines.push(line);
    }
    table(&headings, &lines)
}
