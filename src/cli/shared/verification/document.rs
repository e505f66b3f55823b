//! `verify --file`, which checks that a file is a document that a proof shows.

use std::path::Path;

use bytes::Bytes;
use consortium_business_procedures::documents::{describe, fields};

use crate::cli::shared::operation_words::KeyUse;
use crate::cli::shared::verification::statement::quoted;
use crate::cli::shared::verification::{Found, Report};
use crate::cli::shell::failure::Failure;
use consortium_records::{AgreementState, Answer};

/// A value that a proof shows to have been written.
#[derive(Clone, Debug)]
pub(crate) struct ProvedValue {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) version: Option<u64>,
}

impl ProvedValue {
    pub(crate) fn new(key: &[u8], value: &[u8], version: Option<u64>) -> Self {
        Self {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
            version,
        }
    }

    /// Returns the writes of a successful transaction. Those of a proposal may never have executed.
    pub(crate) fn of_transaction(keys: &[KeyUse]) -> Vec<Self> {
        let writes = keys
            .iter()
            .filter(|used| matches!(&*used.action, "put" | "cas" | "set"));
        let proved = |used: &KeyUse| Some(Self::new(&used.key, used.value.as_ref()?, None));
        writes.filter_map(proved).collect()
    }

    /// Returns the values of the entries and of the executed agreements in `answer`.
    pub(crate) fn of_answer(answer: &Answer, time_us: u64) -> Vec<Self> {
        let mut values = Vec::new();
        for entry in &answer.entries {
            if let Some(version) = &entry.version
                && let Some(value) = &version.value
            {
                values.push(Self::new(&entry.key, value, Some(version.number)));
            }
        }

        let agreements = answer.agreements.iter();
        let executed =
            agreements.filter(|agreement| agreement.state_at(time_us) == AgreementState::Executed);
        for agreement in executed {
            for (key, value) in &agreement.ordinary_terms().changes {
                values.extend(value.as_ref().map(|value| Self::new(key, value, None)));
            }

            // All records of a set get the same fields, so the first one stands for them.
            for set in agreement.update.iter().flat_map(|update| &update.sets) {
                let first = set.keys.first();
                values.extend(first.map(|key| Self::new(key, set.fields.as_bytes(), None)));
            }
        }
        values
    }
}

impl Report {
    /// Adds to the report of a valid proof whether the file at `path` is one of its documents.
    pub(crate) fn check_document(&mut self, path: &Path) -> Result<(), Failure> {
        let file = describe(path)?;
        let mut count = 0;
        let found = self.values.iter().find_map(|proved| {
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
            self.file = Some(format!(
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

        self.ok = false;
        self.faults.push(Found {
            file: path.display().to_string(),
            height: None,
            what,
            next: next.into(),
        });
        Ok(())
    }
}
