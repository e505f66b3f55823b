//! Checks the proof of a record with private fields, and says what it proves and what it hides.

use consortium_api::Encoding;
use consortium_blocks::{Genesis, time};
use consortium_cli::shared::verification::Report;
use consortium_cli::shared::verification::proof::{Proofs, ProvedValue};
use consortium_cli::shell::output::{say, table};
use consortium_cli::shell::terminal;
use consortium_client::confidential::{ProvedRecord, RecordFile, ShownRecord};
use consortium_client::{ClientError, ProofFile, TrustRoot};
use consortium_records::Version;
use serde::Serialize;

use crate::shared::verification::{ProofReport, RecordProofs, statement};

/// The facts that the proof of a record proves.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RecordReport {
    #[serde(flatten)]
    record: VersionReport,
    /// Whether the write is proved to have broken a private rule.
    breach: bool,
    rules: Vec<RuleReport>,
    /// The previous version, and the other entries that rules have read.
    context: Vec<VersionReport>,
    rulebook: RulebookReport,
}

#[derive(Clone, Debug, Serialize)]
struct VersionReport {
    key: String,
    key_encoding: Encoding,
    value: Option<String>,
    encoding: Encoding,
    #[serde(flatten)]
    write: WriteReport,
    hidden_fields: Vec<String>,
    uncertain_fields: Vec<String>,
    parts: Vec<PartReport>,
}

#[derive(Clone, Debug, Serialize)]
struct PartReport {
    fields: Vec<String>,
    value: String,
    encoding: Encoding,
    #[serde(flatten)]
    write: WriteReport,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct WriteReport {
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    height: u64,
    time: String,
    client: String,
    signer: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
struct RuleReport {
    message: String,
    /// One of `met`, `broken` and `not_checked`.
    result: &'static str,
}

#[derive(Clone, Debug, Serialize)]
struct RulebookReport {
    version: u64,
    time: String,
    text: String,
}

/// Fills `report` from `file`. `text` is the whole file, which has several lists of committee
/// changes.
pub(super) fn fill(
    report: &mut Report,
    text: &str,
    file: &ProofFile,
    genesis: &Genesis,
) -> Result<(), ClientError> {
    let rules = TrustRoot::of(genesis)?;
    let proved = RecordFile::from_json(text)?.verify(&rules)?;
    let proof = &proved.page.proof;
    report.members = Some(proof.members_count(genesis));
    RecordProofs::fill(report, file, proof, rules.check_proof(proof)?, genesis);
    describe(report, &proved);
    Ok(())
}

/// Lets the private rules of the record in the valid file `first` read what the valid `others`
/// show, and puts the result into its `report`. Returns false if they add nothing.
pub(crate) fn combine(
    report: &mut Report,
    first: &[u8],
    others: &[&[u8]],
    genesis: &Genesis,
) -> Result<bool, ClientError> {
    let parse = |bytes: &[u8]| RecordFile::from_json(str::from_utf8(bytes).ok()?).ok();
    let Some(first) = parse(first) else {
        return Ok(false);
    };
    let others = Vec::from_iter(others.iter().copied().filter_map(parse));

    let rules = TrustRoot::of(genesis)?;
    let proved = first.verify_with(&others, &rules)?;
    if proved == first.verify(&rules)? {
        if proved.rules.iter().any(|rule| rule.is_met.is_none()) {
            say(
                "note: the further files show nothing that the rules of the first one read, as \
                 it was when that record was written",
            );
        }
        return Ok(false);
    }
    describe(report, &proved);
    Ok(true)
}

fn describe(report: &mut Report, proved: &ProvedRecord) {
    let ShownRecord {
        key,
        version,
        value,
        ..
    } = &proved.record;
    let whole = value.as_ref();
    let whole = whole.map(|value| ProvedValue::new(key, value, Some(version.number)));
    report.values = Vec::from_iter(whole);
    report.statement = Some(sentences(proved).join(" "));
    let facts = RecordReport::of(proved);
    let rows = vec![("breach", facts.breach.to_string())];
    let table = tables(proved, &facts.rules);
    report.set_proof(&ProofReport::Record(Box::new(facts)), rows, table);
}

fn sentences(proved: &ProvedRecord) -> Vec<String> {
    let record = &proved.record;
    let version = &record.version;
    let verb = if record.value.is_some() {
        "wrote"
    } else {
        "deleted"
    };
    let mut sentences = vec![format!(
        "{}, the ledger showed that {} {verb} the record {} as version {} in block {}, at {}.",
        statement::moment(proved.page.proof.header()),
        signer(version),
        statement::quoted(&record.key),
        version.number,
        version.height,
        time::write(version.time_us),
    )];

    for part in &record.parts {
        let fields = part.fields.join(", ");
        let mut sentence = format!("A reader has disclosed {fields}");
        if part.version.time_us < version.time_us {
            let signer = signer(&part.version);
            let time = time::write(part.version.time_us);
            sentence += &format!(", which {signer} had written at {time}");
        }
        sentences.push(sentence + ".");
    }
    if !record.uncertain_fields.is_empty() {
        let fields = record.uncertain_fields.join(", ");
        sentences.push(format!(
            "What is disclosed for {fields} may be out of date, because a part that the file lacks \
             could have replaced it."
        ));
    }
    if !record.hidden_fields.is_empty() {
        let fields = record.hidden_fields.join(", ");
        sentences.push(format!("The file does not show {fields}."));
    }

    let number = proved.rulebook.number;
    let broken = Vec::from_iter(proved.breaches().map(terminal::quoted));
    let unchecked = proved.rules.iter().filter(|rule| rule.is_met.is_none());
    sentences.push(match (&broken[..], unchecked.count()) {
        ([], 0) => format!("This version meets the private rules of rulebook {number}."),
        ([], count) => format!(
            "No breach of rulebook {number} is shown, but the file lacks what is needed to check \
             {count} of its private rules. A reader can add that with `disclose --with-inputs`, \
             unless it has been erased."
        ),
        _ => format!(
            "This version is in BREACH of rulebook {number}, because it breaks {}.",
            broken.join(" and ")
        ),
    });
    sentences
}

fn signer(version: &Version) -> String {
    statement::signer(version.signer.as_deref(), &version.client)
}

/// Formats the records that matter, and the result of each rule.
fn tables(proved: &ProvedRecord, rules: &[RuleReport]) -> String {
    let is_breach = proved.breaches().next().is_some();
    let shows_context = is_breach || proved.further_parts().next().is_some();
    let mut shown = vec![&proved.record];
    if shows_context {
        shown.extend(&proved.context);
    }

    let record_row = |record: &ShownRecord| {
        let value = record.value.as_deref().map(terminal::value);
        let hidden = record.hidden_fields.join(",");
        vec![
            terminal::bytes(&record.key),
            record.version.number.to_string(),
            signer(&record.version).trim_end_matches(',').to_owned(),
            if hidden.is_empty() {
                "-".into()
            } else {
                hidden
            },
            value.unwrap_or_else(|| "(deleted)".into()),
        ]
    };
    let records = Vec::from_iter(shown.iter().copied().map(record_row));
    let mut tables = vec![table(
        &["key", "version", "signer", "not_shown", "value"],
        &records,
    )];

    // Whoever passes the file on must know of every value in it.
    let mut parts = Vec::new();
    for record in shown {
        for part in record.unmerged_parts() {
            parts.push(vec![
                terminal::bytes(&record.key),
                record.version.number.to_string(),
                terminal::value(&part.value),
            ]);
        }
    }
    if !parts.is_empty() {
        tables.push(table(&["key", "version", "also_in_the_file"], &parts));
    }

    let rule_row =
        |rule: &RuleReport| vec![rule.result.replace('_', " "), terminal::line(&rule.message)];
    let rules = Vec::from_iter(rules.iter().map(rule_row));
    tables.push(table(&["result", "private rule"], &rules));
    tables.join("\n\n")
}

impl RecordReport {
    fn of(proved: &ProvedRecord) -> Self {
        let mut rules = Vec::new();
        for rule in &proved.rules {
            let result = match rule.is_met {
                Some(true) => "met",
                Some(false) => "broken",
                None => "not_checked",
            };
            let message = rule.message.clone();
            rules.push(RuleReport { message, result });
        }

        let text = proved.rulebook.value.as_deref().unwrap_or_default();
        Self {
            record: VersionReport::of(&proved.record),
            breach: proved.breaches().next().is_some(),
            context: proved.context.iter().map(VersionReport::of).collect(),
            rulebook: RulebookReport {
                version: proved.rulebook.number,
                time: time::write(proved.rulebook.time_us),
                text: String::from_utf8_lossy(text).into_owned(),
            },

            rules,
        }
    }
}

impl VersionReport {
    fn of(record: &ShownRecord) -> Self {
        let (key, key_encoding) = Encoding::write(&record.key);
        let (value, encoding) = record.value.as_deref().map(Encoding::write).unzip();
        let parts = record.parts.iter().map(|part| {
            let (value, encoding) = Encoding::write(&part.value);
            PartReport {
                fields: part.fields.clone(),
                value,
                encoding,
                write: WriteReport {
                    version: None,
                    ..WriteReport::of(&part.version)
                },
            }
        });

        Self {
            key,
            key_encoding,
            value,
            encoding: encoding.unwrap_or_default(),
            write: WriteReport::of(&record.version),
            hidden_fields: record.hidden_fields.clone(),
            uncertain_fields: record.uncertain_fields.clone(),
            parts: parts.collect(),
        }
    }
}

impl WriteReport {
    pub(super) fn of(version: &Version) -> Self {
        Self {
            version: Some(version.number),
            height: version.height,
            time: time::write(version.time_us),
            client: version.client.to_string(),
            signer: version.signer.clone(),
        }
    }
}
