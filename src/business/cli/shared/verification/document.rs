//! `verify --file`, which checks that a file is a document that a proof shows.

use std::path::Path;

use consortium_business_procedures::documents::{acceptance, describe, fields};
use consortium_cli::shared::verification::proof::ProvedValue;
use consortium_cli::shared::verification::{Found, Report};
use consortium_cli::shell::failure::Failure;
use consortium_records::{AgreementState, Answer};

use crate::shared::explain::Explained;
use crate::shared::verification::statement::quoted;

/// Adds to the report of a valid proof whether the file at `path` is one of its documents.
pub(crate) fn check_document(report: &mut Report, path: &Path) -> Result<(), Failure> {
    let file = describe(path).explained()?;
    let mut count = 0;
    let found = report.values.iter().find_map(|proved| {
        let mut documents = fields::documents_in(&proved.value).into_iter();
        count += documents.len();
        let found = documents.find(|found| found.document.has_content_of(&file))?;
        Some((proved, found.path))
    });

    if let Some((ProvedValue { key, version, .. }, path)) = found {
        let field = match path.as_str() {
            "" => String::new(),
            path => format!("the field {} of ", quoted(path.as_bytes())),
        };
        let version = version.map(|number| format!("version {number} of "));
        let version = version.unwrap_or_default();
        let key = quoted(key);
        report.file = Some(format!(
            "the file is the document in {field}{version}the key {key}, with the SHA-256 \
                 digest {}",
            file.sha256()
        ));
        return Ok(());
    }

    let (what, next) = if count == 0 {
        let next = "create the proof with `consortium file get KEY --proof FILE`";
        (
            "the proof shows no document that was written".to_owned(),
            next,
        )
    } else {
        let size = file.size();
        let digest = file.sha256();
        let what = format!(
            "this is not the document in the proof: it has {size} bytes and the SHA-256 digest \
                 {digest}"
        );
        (
            what,
            "do not rely on this file, and ask its sender for the original",
        )
    };

    report.ok = false;
    report.faults.push(Found {
        file: path.display().to_string(),
        height: None,
        what,
        next: next.into(),
    });
    Ok(())
}

/// Returns the values of the entries and of the executed agreements in `answer`.
pub(crate) fn proved_values(answer: &Answer, time_us: u64) -> Vec<ProvedValue> {
    let mut values = Vec::new();
    for entry in &answer.entries {
        if let Some(version) = &entry.version
            && let Some(value) = &version.value
        {
            values.push(ProvedValue::new(&entry.key, value, Some(version.number)));
        }
    }

    let agreements = answer.agreements.iter();
    let executed =
        agreements.filter(|agreement| agreement.state_at(time_us) == AgreementState::Executed);
    for (keys, value) in executed.flat_map(acceptance::writes) {
        // All records of a set get the same fields, so the first one stands for them.
        values.extend(keys.first().map(|key| ProvedValue::new(key, value, None)));
    }
    values
}
