//! Checks a proof file with several pages, and says what it proves and what it cannot show.

use consortium_api::Encoding;
use consortium_blocks::{Genesis, Header};
use consortium_business_procedures::rulebook::Governing;
use consortium_cli::shared::verification::Report;
use consortium_cli::shared::verification::proof::Proofs;
use consortium_cli::shell::terminal;
use consortium_client::entries::ProvedTotals;
use consortium_client::{ClientError, PagesFile, ProofFile, ProvedAnswer};
use consortium_records::unstable::TOTALS;
use consortium_records::{Answer, Closing, Moment, Query};
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::shared::figures::{figures_json, figures_text};
use crate::shared::governing::{governing_json, governing_text};
use crate::shared::page_tables;
use crate::shared::private_fields::answer_json;
use crate::shared::text::{counted, joined};
use crate::shared::verification::document::proved_values;
use crate::shared::verification::{ProofReport, RecordProofs, statement};

/// The whole answer to one query.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct AnswerReport {
    pub(crate) query: String,
    #[serde(flatten)]
    items: Map<String, Value>,
    /// The closings whose keys are left out.
    closed: Vec<Value>,
}

/// Fills `report` from the pages in `file`.
pub(super) fn fill(
    report: &mut Report,
    file: &ProofFile,
    genesis: &Genesis,
) -> Result<(), ClientError> {
    let rules = file.rules();
    let pages = PagesFile::from_json(file.short_text())?;
    let answers = pages.verify(rules)?;
    let totals = ProvedTotals::of(&answers);
    if totals.is_none() && answers.iter().any(|proved| names_month(&proved.query)) {
        return Err(ClientError::Unproved {
            reason: "this proof of totals lacks an answer, or needs a later release".into(),
        });
    }

    let first = pages.proof();
    let header = first.header();
    report.members = Some(first.members_count(genesis));
    RecordProofs::fill(report, file, first, rules.check_proof(first)?, genesis);
    report.values.clear();

    let mut sentences = Vec::new();
    let mut tables = Vec::new();
    let mut reports = Vec::new();
    for proved in &answers {
        let (sentence, table) = describe(proved, header);
        sentences.push(sentence);
        tables.push(table);

        let values = proved_values(&proved.answer, header.timestamp_us);
        report.values.extend(values);
        reports.push(AnswerReport {
            query: page_tables::question(&proved.query, header.timestamp_us, terminal::bytes),
            items: answer_json(&proved.answer, &proved.query),
            closed: proved.closed.iter().map(Closing::to_json).collect(),
        });
    }

    // The rulebook's text would otherwise fill the report as one long value.
    let governing = Governing::of(&answers);
    if let Some(governing) = &governing {
        sentences.truncate(1);
        sentences.push(governing_text(governing));
        tables.truncate(1);
        tables.extend(
            governing
                .rulebook
                .iter()
                .map(|adopted| format!("The rulebook:\n{}", terminal::block(&adopted.text))),
        );
    }

    if let Some(totals) = &totals {
        sentences = vec![totals_text(totals, &answers[0].query, header)];
        tables = vec![figures_text(&totals.figures)];
    }

    report.statement = Some(sentences.join(" "));
    let complete = answers.iter().all(|proved| proved.closed.is_empty());
    let mut rows = Vec::new();
    // The keys of a total's entries mean nothing to a reader.
    if totals.is_none() {
        rows.extend(reports.iter().map(|answer| ("query", answer.query.clone())));
        rows.push(("complete", complete.to_string()));
    }

    let facts = ProofReport::Pages {
        complete,
        answers: reports,
        governing: governing.as_ref().map(governing_json),
        totals: totals.as_ref().map(totals_json),
    };
    report.set_proof(&facts, rows, tables.join("\n\n"));
    Ok(())
}

/// Returns whether `query` is the one with which every proof of totals names its month.
fn names_month(query: &Query) -> bool {
    let Query::Get(key, _) = query else {
        return false;
    };
    key.starts_with(format!("{TOTALS}month,").as_bytes())
}

/// States the figures that follow the report. `query` is the one for their record.
fn totals_text(totals: &ProvedTotals, query: &Query, header: &Header) -> String {
    let key = statement::quoted(&totals.key);
    let mut sentence = format!("{}, {key} had the totals below", statement::moment(header));
    match totals.at {
        Some(_) if query.looks_beyond(header.timestamp_us) => {}
        Some(Moment::Height(height)) => sentence += &format!(" as of block {height}"),
        Some(time @ Moment::Time(_)) => sentence += &format!(" as of {time}"),
        None => {}
    }
    if let Some(month) = totals.month {
        sentence += &format!(", counting the records that are dated up to the end of {month}");
    }
    sentence += ".";

    if totals.figures.iter().any(|(_, value)| value.is_none()) {
        sentence += " One without a value is private, or was still being counted.";
    }
    if totals.at.is_some() {
        sentence += " A record that a ballot has removed is not counted.";
    }
    sentence + statement::later_time(query, header)
}

fn totals_json(totals: &ProvedTotals) -> Value {
    json!({
        "key": Encoding::write(&totals.key).0,
        "at": totals.at.map(|at| at.to_string()),
        "month": totals.month.map(|month| month.to_string()),
        "figures": figures_json(&totals.figures),
    })
}

/// States one answer. Also returns its items, which follow the report.
fn describe(proved: &ProvedAnswer, header: &Header) -> (String, String) {
    let ProvedAnswer {
        query,
        answer,
        closed,
        ..
    } = proved;
    let is_history = matches!(query, Query::Histories { .. });
    if closed.is_empty() && !is_history {
        return statement::page(query, answer, header);
    }

    let items = if is_history {
        let versions = answer.versions();
        let keys = answer.entries.chunk_by(|one, next| one.key == next.key);
        let versions = counted(versions.count(), "retained version");
        format!("{versions} of {}", counted(keys.count(), "key"))
    } else {
        counted(answer.entries.len() + answer.differences.len(), "key")
    };
    let mut sentence = format!(
        "{}, the query '{}' had the {items} below.",
        statement::moment(header),
        statement::question(query, header.timestamp_us)
    );

    if closed.is_empty() {
        sentence += " None is left out.";
    } else {
        let prefixes = closed
            .iter()
            .map(|closing| statement::quoted(&closing.prefix));
        sentence += &format!(
            " This answer is not complete: it leaves out the closed keys under {}, which can be \
             proved from an archive. No others are left out.",
            joined(prefixes, ", ")
        );
    }
    if is_history {
        sentence += &losses(answer);
    } else if matches!(query, Query::List(_, Some(_)) | Query::Diff(..)) {
        sentence += &format!(" {}", statement::REMOVED_KEYS);
    }
    sentence += statement::later_time(query, header);
    (sentence, page_tables::page(query, answer))
}

/// Says what the ledger itself no longer has of the histories in `answer`.
fn losses(answer: &Answer) -> String {
    let count = |state| {
        let entries = answer.entries.iter();
        entries.filter(|entry| entry.state() == state).count()
    };

    let mut text = String::new();
    if let keys @ 1.. = count("not_kept") {
        let keys = counted(keys, "key");
        text += &format!(" For {keys} marked (not kept), earlier versions are no longer retained.");
    }
    if let versions @ 1.. = count("forgotten") {
        let versions = counted(versions, "version");
        text += &format!(" For {versions} marked (forgotten), the value has been erased.");
    }
    format!("{text} {}", statement::REMOVED_KEYS)
}
