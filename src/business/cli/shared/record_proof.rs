//! Writes the proof of a record with private fields, and says what the file discloses.

use std::collections::BTreeSet;
use std::path::Path;

use consortium_cli::shared::neighbours::NeighboursOption;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::output::say;
use consortium_cli::shell::{packaged, terminal};
use consortium_client::confidential::ProvedRecord;
use consortium_client::entries::Error;

use crate::shared::entry_reader::EntryReader;

/// The contents that a proof file discloses.
#[derive(Clone, Copy, Default)]
pub(crate) struct Disclose<'a> {
    /// If there are none, it has all that the reader can read.
    pub(crate) fields: &'a [&'a str],
    /// Whether it also has the values that the private rules have read.
    pub(crate) has_inputs: bool,
}

/// Writes the proof of a `version` of the record at `key` to `path`. Returns false, and writes
/// nothing, if there is nothing to disclose.
pub(crate) async fn write(
    reader: &EntryReader<'_>,
    key: &[u8],
    version: Option<u64>,
    what: Disclose<'_>,
    neighbours: NeighboursOption,
    path: &Path,
) -> Result<bool, Failure> {
    let entries = reader.entries.with_neighbours(neighbours.choice());
    let proof = if what.has_inputs {
        Box::pin(entries.prove_record_with_inputs(key, version, what.fields)).await
    } else {
        Box::pin(entries.prove_record(key, version, what.fields)).await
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
    let purpose = if what.has_inputs {
        "for the rules"
    } else {
        "to prove that"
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
    if what.has_inputs {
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
