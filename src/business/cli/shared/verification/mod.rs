//! Checks the proofs of queries, records and disclosures, and says what they show.

pub(crate) mod attachment;
mod disclosure;
pub(crate) mod document;
mod pages;
pub(crate) mod record;
mod statement;
mod terms;

use std::io::{BufReader, Read};
use std::path::Path;

use consortium_api::Encoding;
use consortium_blocks::Genesis;
use consortium_blocks::proof::{Proof, StateProof};
use consortium_cli::shared::verification::Report;
use consortium_cli::shared::verification::proof::{Proofs, of_opened_proof};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::terminal;
use consortium_client::confidential::{DisclosureFile, RecordFile, is_private};
use consortium_client::{ClientError, PagesFile, ProofFile, Shown};
use consortium_records::{Answer, Query, check_answer};
use serde::Serialize;

use self::document::proved_values;
use crate::shared::page_tables;
use crate::shared::private_fields::answer_json;

/// The facts that a proof file of `records` proves.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum ProofReport {
    Page {
        query: String,
        #[serde(flatten)]
        page: serde_json::Map<String, serde_json::Value>,
    },
    Pages {
        /// Whether no answer leaves out a closed prefix.
        complete: bool,
        answers: Vec<pages::AnswerReport>,
        /// The rulebook that governed a write, if that is what the file proves.
        #[serde(skip_serializing_if = "Option::is_none")]
        governing: Option<serde_json::Value>,
        /// The figures of a record, if that is what the file proves.
        #[serde(skip_serializing_if = "Option::is_none")]
        totals: Option<serde_json::Value>,
    },
    Disclosure {
        key: String,
        key_encoding: Encoding,
        /// Whether the key's name is hidden, and therefore only its signer's claim.
        name_claimed: bool,
        value: String,
        encoding: Encoding,
        #[serde(flatten)]
        write: record::WriteReport,
    },
    Record(Box<record::RecordReport>),
}

/// The forms of proof that `records` adds.
pub(crate) struct RecordProofs;

impl Proofs for RecordProofs {
    fn read(path: &Path, file: impl Read, genesis: &Genesis) -> Result<Report, Failure> {
        let mut start = Vec::new();
        let mut rest = BufReader::new(file);
        let attachment = attachment::detach(&mut rest, &mut start);
        let attachment = attachment.map_err(|error| Failure::file(path, &error))?;

        let mut report = of_opened_proof::<Self>(path, start.chain(rest), genesis)?;
        if let Some(attachment) = attachment
            && report.ok
        {
            attachment::open_attachment(&mut report, path.display().to_string(), &attachment);
        }
        Ok(report)
    }

    fn check_own(
        report: &mut Report,
        bytes: &[u8],
        file: &Result<ProofFile, ClientError>,
        genesis: &Genesis,
    ) -> Option<Result<(), ClientError>> {
        let record = str::from_utf8(bytes).ok();
        let record = record.filter(|text| RecordFile::is_named_in(text));
        let is_named = |is_named_in: fn(&str) -> bool| match file {
            Ok(file) => is_named_in(file.short_text()),
            Err(_) => is_named_in(&String::from_utf8_lossy(bytes)),
        };

        let file = file.as_ref().map_err(ClientError::clone);
        if let Some(text) = record {
            Some(file.and_then(|file| record::fill(report, text, file, genesis)))
        } else if is_named(DisclosureFile::is_named_in) {
            Some(file.and_then(|file| disclosure::fill(report, file, genesis)))
        } else if is_named(PagesFile::is_named_in) {
            Some(file.and_then(|file| pages::fill(report, file, genesis)))
        } else {
            None
        }
    }

    fn fill(report: &mut Report, file: &ProofFile, proof: &Proof, shown: Shown, genesis: &Genesis) {
        let page = page_in(proof, &shown);
        report.fill(file, proof, shown, genesis);
        let Some((query, answer)) = page else {
            return;
        };

        let header = proof.header();
        let (statement, table) = statement::page(&query, &answer, header);
        report.statement = Some(statement);
        report.values = proved_values(&answer, header.timestamp_us);

        let page = answer_json(&answer, &query);
        // Scripts read this field, so it quotes less than the statement does.
        let query = page_tables::question(&query, header.timestamp_us, terminal::bytes);
        let has_more = page.get("next").is_some_and(|next| !next.is_null());
        let rows = vec![
            ("query", query.clone()),
            ("more_pages", has_more.to_string()),
        ];
        report.set_proof(&ProofReport::Page { query, page }, rows, table);
    }

    fn combine(
        report: &mut Report,
        first: &[u8],
        others: &[&[u8]],
        genesis: &Genesis,
    ) -> Result<bool, ClientError> {
        record::combine(report, first, others, genesis)
    }
}

/// Returns the query that `proof` answers, and its answer.
fn page_in(proof: &Proof, shown: &Shown) -> Option<(Query, Answer)> {
    let (Proof::State(StateProof { map, .. }), Shown::State { key, root, .. }) = (proof, shown)
    else {
        return None;
    };

    // `get` proves an absence with a query, which is reported like any other absence.
    let (query, answer) = check_answer(root, map).ok()?;
    (key.is_empty() || is_private(key) || !answer.entries.is_empty()).then_some((query, answer))
}
