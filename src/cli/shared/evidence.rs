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

    let mut pieces = Vec::new();
    let mut lists = Vec::new();
    if !text.trim_start().starts_with(['{', '[']) {
        // An email program may have wrapped the digits.
        pieces.push(text.split_whitespace().collect());
        return Ok(EvidenceFile::Faults { pieces, lists });
    }

    match consortium_blocks::json::parse::<Value>(text.as_bytes()) {
        Ok(document) if document["fork"].is_string() => return Ok(EvidenceFile::Fork(text)),
        Ok(document @ (Value::Object(_) | Value::Array(_))) => {
            collect(&document, "evidence", &mut |found| {
                pieces.extend(found.as_str().map(str::to_owned));
            });
            collect(&document, "views", &mut |found| lists.push(found.clone()));
        }
        Ok(_) => {}
        Err(error) => return Err(invalid(&error)),
    }
    Ok(EvidenceFile::Faults { pieces, lists })
}

/// Returns the first piece of evidence against each accused committee member. The evidence is not
/// verified here, because the ledger does that when it is submitted.
pub(crate) fn accusations(path: &Path) -> Result<Vec<Vec<u8>>, Failure> {
    let next = export_again();
    let wrong = |what: String| {
        Failure::refused(
            ErrorName::InvalidEvidence,
            format!("{}: {what}", path.display()),
            next.clone(),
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

/// Passes the value of every JSON field named `wanted`, at any depth, to the `take` callback.
fn collect(document: &Value, wanted: &str, take: &mut impl FnMut(&Value)) {
    match document {
        Value::Array(items) => items.iter().for_each(|item| collect(item, wanted, take)),
        Value::Object(fields) => {
            for (name, field) in fields {
                if name == wanted {
                    take(field)
                } else {
                    collect(field, wanted, take)
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
