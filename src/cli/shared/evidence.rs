//! Reads the files in which `faults` and `verify` export evidence of misbehaviour.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use consortium_blocks::evidence::Evidence;
use consortium_util::text_file;
use serde_json::Value;

use crate::shell::failure::{ErrorName, Exit, Failure};
use crate::shell::next_step::{NextStep, next, on_ledger};
use crate::shell::packaged;

/// The maximum size of an evidence file.
const FILE_BYTES_MAX: u64 = 64 << 20;

fn export_again() -> NextStep {
    next![
        "export the evidence again with ",
        on_ledger("faults -o json > FILE")
    ]
}

/// The unverified contents of an evidence file.
pub(crate) enum EvidenceFile {
    /// What running members have collected.
    Faults {
        /// The pieces of evidence, in hexadecimal.
        pieces: Vec<String>,
        /// The list of committee changes that each exporting member supplied.
        lists: Vec<Value>,
    },
    /// The text of the evidence of a fork.
    Fork(String),
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    if error.kind() == ErrorKind::FileTooLarge {
        let limit_mib = FILE_BYTES_MAX >> 20;
        return Failure::violation(
            ErrorName::InvalidEvidence,
            format!("{} is larger than {limit_mib} MiB", path.display()),
            "save the evidence of one member at a time with `consortium faults --api URL -o json`",
        );
    }

    let mut failure = Failure::file(path, error);
    if error.kind() == ErrorKind::InvalidData {
        failure.exit = Exit::Violation;
    }
    failure
}

pub(crate) fn read(path: &Path) -> Result<EvidenceFile, Failure> {
    let file = packaged::reading([path], || File::open(path));
    let text = file.and_then(|file| text_file::read_from(file, FILE_BYTES_MAX));
    let text = text.map_err(|error| unreadable(path, &error))?;

    let invalid = |why: &dyn Display| {
        Failure::violation(
            ErrorName::InvalidEvidence,
            format!("{}: {why}", path.display()),
            export_again(),
        )
    };
    if text.trim().is_empty() {
        return Err(invalid(
            &"the file is empty, but it should contain exported evidence",
        ));
    }

    if !text.trim_start().starts_with(['{', '[']) {
        // An email program may have wrapped the digits.
        return Ok(EvidenceFile::Faults {
            pieces: vec![text.split_whitespace().collect()],
            lists: Vec::new(),
        });
    }

    let document = consortium_blocks::json::parse::<Value>(text.as_bytes());
    let document = document.map_err(|error| invalid(&error))?;
    if document["fork"].is_string() {
        return Ok(EvidenceFile::Fork(text));
    }

    let pieces = fields_named(&document, "evidence");
    Ok(EvidenceFile::Faults {
        pieces: pieces
            .iter()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect(),
        lists: fields_named(&document, "views"),
    })
}

/// Returns the first piece of evidence against each accused committee member. The evidence is not
/// verified here, because the ledger does that when it is submitted.
pub(crate) fn accusations(path: &Path) -> Result<Vec<Vec<u8>>, Failure> {
    let wrong = |what: String| {
        Failure::refused(
            ErrorName::InvalidEvidence,
            format!("{}: {what}", path.display()),
            export_again(),
        )
    };
    let file = read(path).map_err(|failure| Failure {
        exit: Exit::Refused,
        ..failure
    })?;
    let EvidenceFile::Faults { pieces, .. } = file else {
        return Err(Failure::refused(
            ErrorName::InvalidEvidence,
            format!(
                "{}: the ledger does not accept the evidence of a fork",
                path.display()
            ),
            "check it with `consortium verify --genesis FILE --evidence FILE`, and vote on each \
             member with `consortium member remove MEMBER`",
        ));
    };

    let mut found = BTreeMap::new();
    for piece in pieces {
        let bytes = hex::decode(&piece).map_err(|error| wrong(format!("not hex: {error}")))?;
        let evidence = Evidence::from_bytes(&bytes).map_err(|error| wrong(error.to_string()))?;
        let accused = (evidence.view(), evidence.accused());
        found.entry(accused).or_insert(bytes);
    }

    if found.is_empty() {
        Err(wrong("the file contains no evidence".to_owned()))
    } else {
        Ok(found.into_values().collect())
    }
}

/// Returns the value of every JSON field named `wanted`, at any depth.
fn fields_named(document: &Value, wanted: &str) -> Vec<Value> {
    let mut found = Vec::new();
    for item in document.as_array().into_iter().flatten() {
        found.extend(fields_named(item, wanted));
    }
    for (name, field) in document.as_object().into_iter().flatten() {
        if name == wanted {
            found.push(field.clone());
        } else {
            found.extend(fields_named(field, wanted));
        }
    }
    found
}
