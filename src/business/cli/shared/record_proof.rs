//! Writes the proof of a record with private fields, and says what the file discloses.

use std::collections::BTreeSet;
use std::path::Path;

use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::output::say;
use consortium_cli::shell::{packaged, terminal};
use consortium_client::Neighbours;
use consortium_client::confidential::ProvedRecord;
use consortium_client::entries::Error;

use crate::shared::entry_reader::EntryReader;

/// The contents that a proof file discloses.
#[derive(Clone, Copy)]
pub(crate) enum Disclose<'a> {
    /// These private fields, or all if the list is empty.
    Fields(&'a [&'a str]),
    /// The same, and what the private rules read.
    WithInputs(&'a [&'a str]),
}

/// Writes the proof of a `version` of the record at `key` to `path`. Returns false, and writes
/// nothing, if there is nothing to disclose.
pub(crate) async fn write(
    reader: &EntryReader<'_>,
    key: &[u8],
    version: Option<u64>,
    what: Disclose<'_>,
    neighbours: Neighbours,
    path: &Path,
) -> Result<bool, Failure> {
    let entries = reader.entries.with_neighbours(neighbours);
    let proof = match what {
        Disclose::Fields(fields) => Box::pin(entries.prove_record(key, version, fields)).await,
        Disclose::WithInputs(fields) => {
            Box::pin(entries.prove_record_with_inputs(key, version, fields)).await
        }
    };
    let proof = match proof {
        Ok(Some(proof)) => proof,
        Ok(None) => return Ok(false),
        Err(error @ Error::Invalid { .. }) => {
            let next = next!["see which fields it can read with ", on_ledger("get KEY")];
            return Err(Failure::refused(
                ErrorName::FieldHidden,
                terminal::line(&error.to_string()),
                next,
            ));
        }
        Err(error) => return Err(reader.failure(error)),
    };

    packaged::write_secret_file(path, &proof.file)?;
    for note in notes(&proof.shown, what, path) {
        say(terminal::line(&note));
    }
    Ok(true)
}

/// Names everything that the file at `path` discloses, and warns of what was not asked for.
fn notes(shown: &ProvedRecord, what: Disclose<'_>, path: &Path) -> Vec<String> {
    let record = &shown.record;
    let fields = record.parts.iter().flat_map(|part| &part.fields);
    let mut fields = Vec::from_iter(fields.map(String::as_str));

    // After a change of its readers, a field is in two parts.
    let mut named = BTreeSet::new();
    fields.retain(|field| named.insert(*field));

    let mut notes = Vec::new();
    if !fields.is_empty() {
        notes.push(format!(
            "note: anyone who has {} can read {} in version {} of {}",
            path.display(),
            fields.join(", "),
            record.version.number,
            terminal::bytes(&record.key),
        ));
    }

    for message in shown.breaches() {
        notes.push(format!("note: the file proves a breach of \"{message}\""));
    }
    let purpose = match what {
        Disclose::Fields(_) => "to prove that",
        Disclose::WithInputs(_) => "for the rules",
    };
    for (other, part) in shown.further_parts() {
        notes.push(format!(
            "warning: {purpose}, the file also discloses {} in version {} of {}",
            part.fields.join(", "),
            other.version.number,
            terminal::bytes(&other.key),
        ));
    }

    for prefix in &shown.listed_prefixes {
        notes.push(format!(
            "note: for a total, the file also has the public fields of every version under {}",
            terminal::bytes(prefix),
        ));
    }

    let unchecked = shown.rules.iter().filter(|rule| rule.is_met.is_none());
    if matches!(what, Disclose::WithInputs(_)) {
        for rule in unchecked {
            notes.push(format!(
                "warning: \"{}\" cannot be checked from the file, because it uses something that \
                 you have left out, or that this key cannot read or prove. If that is closed, add \
                 --archive URL",
                rule.message
            ));
        }
    }
    notes
}
