//! The two files that take part in an upgrade of the ledger's rules.
//!
//! The operator records consent in `upgrade.toml`, which the running member reads. Before the
//! member signs that consent, it records the new rules in its data directory's ID file. From then
//! on, no program that lacks those rules starts there, so the others can rely on the consent.

use std::path::{Path, PathBuf};

use consortium_blocks::LedgerRules;
use consortium_storage::{Requirement, Store, StoreError};
use consortium_util::fs::replace_file;
use serde::Deserialize;

use crate::config::{ConfigError, read_optional};
use crate::error::{NodeError, unsupported};

/// The name of the file with the operator's consent, in a member's directory.
pub const CONSENT_FILE: &str = "upgrade.toml";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConsentFile {
    format: u8,
    #[serde(default)]
    revision: u32,
}

/// Returns the rules to which the operator of the member in `dir` has consented, if any.
///
/// # Errors
///
/// Fails if the file exists but cannot be read or is invalid.
pub fn read_consent(dir: &Path) -> Result<Option<LedgerRules>, ConfigError> {
    let path = dir.join(CONSENT_FILE);
    let Some(text) = read_optional(&path)? else {
        return Ok(None);
    };

    match toml::from_str(&text) {
        Ok(ConsentFile { format, revision }) => Ok(Some(LedgerRules::new(format, revision))),
        Err(error) => Err(ConfigError::Refused {
            place: path.display().to_string(),
            reason: error.message().to_owned(),
        }),
    }
}

/// Records that the operator of the member in `dir` consents to the rules `wanted`.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn write_consent(dir: &Path, wanted: LedgerRules) -> Result<(), ConfigError> {
    let text = format!(
        "# This member consents to an upgrade to these rules.\nformat = {}\nrevision = {}\n",
        wanted.format(),
        wanted.revision()
    );

    let path = dir.join(CONSENT_FILE);
    replace_file(&path, text.as_bytes()).map_err(|source| ConfigError::Read { path, source })
}

/// The rules that a program must support to start on a data directory. They never decrease.
#[derive(Clone, Debug)]
pub struct Fence {
    data: PathBuf,
    required: LedgerRules,
}

impl Fence {
    /// Reads the fence of the directory `data`, whose ledger was founded with the rules
    /// `founded`. Fails if this program, which supports `supported`, must not use the directory.
    pub fn open(
        data: &Path,
        founded: LedgerRules,
        supported: LedgerRules,
    ) -> Result<Self, NodeError> {
        let stored = Store::requirement(data)?;
        let required = stored.map_or(founded, |stored| {
            LedgerRules::new(stored.format, stored.revision)
        });
        if !supported.covers(required) {
            return Err(unsupported(format!(
                "{} needs a program that supports {required}, but this one supports only \
                 {supported}",
                data.display()
            )));
        }

        let data = data.into();
        Ok(Self { data, required })
    }

    /// Durably excludes the programs that do not support `rules`.
    pub fn raise(&mut self, rules: LedgerRules) -> Result<(), StoreError> {
        if self.required.covers(rules) {
            return Ok(());
        }

        let format = rules.format().max(self.required.format());
        let revision = rules.revision().max(self.required.revision());
        Store::require(&self.data, Requirement { format, revision })?;
        self.required = LedgerRules::new(format, revision);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use consortium_storage::StoreId;

    use super::*;

    #[test]
    fn a_raised_fence_keeps_older_programs_out_and_never_falls() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::open(dir.path(), StoreId([7; 16])).expect("a new store");
        let open = |format, revision| {
            let supported = LedgerRules::new(format, revision);
            Fence::open(store.dir(), LedgerRules::new(2, 0), supported)
        };
        let mut fence = open(2, 0).expect("nothing is required yet");
        for (format, revision) in [(3, 1), (4, 0), (3, 0)] {
            fence
                .raise(LedgerRules::new(format, revision))
                .expect("written");
        }
        assert!(open(4, 1).is_ok());
        for (format, revision) in [(3, 1), (4, 0)] {
            let error = open(format, revision).expect_err("too old").to_string();
            assert!(error.contains("format 4 with revision 1"), "{error}");
        }
        assert_eq!(Store::read_id(store.dir()).ok(), Some(store.id()));
    }

    #[test]
    fn a_consent_reads_back_and_a_wrong_file_is_named() {
        let dir = tempfile::tempdir().expect("a directory");
        assert_eq!(read_consent(dir.path()).expect("no file"), None);
        write_consent(dir.path(), LedgerRules::new(3, 2)).expect("written");
        let read = read_consent(dir.path()).expect("valid");
        assert_eq!(read, Some(LedgerRules::new(3, 2)));
        for text in ["", "format = 300", "format = 3\nrevison = 1"] {
            fs::write(dir.path().join(CONSENT_FILE), text).expect("written");
            let error = read_consent(dir.path()).expect_err(text).to_string();
            assert!(error.contains(CONSENT_FILE), "{error}");
        }
    }
}
