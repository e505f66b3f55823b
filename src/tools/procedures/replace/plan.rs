//! The plan of a replacement, and its file in the keystore.

use std::fs;
use std::path::{Path, PathBuf};

use consortium_api::Scopes;
use consortium_crypto::{Digest, PublicKey, sha256};
use consortium_datadir::member_dir::{FileError, write_file};
use consortium_engine_client::{ClientError, Keystore};
use consortium_storage::unless_absent;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) old: PublicKey,
    pub(super) new: PublicKey,
    pub(super) scopes: Option<Scopes>,
    /// The name that the new key gets in the keystore, unless it is on another machine.
    pub(super) file: Option<String>,
}

impl Plan {
    /// Returns the file for the client `name`, which has the form `MEMBER/CLIENT`.
    pub(super) fn path(
        keystore: &Keystore,
        chain: &Digest,
        name: &str,
    ) -> Result<PathBuf, ClientError> {
        let directory = keystore.directory("replacements", chain)?;
        Ok(directory.join(format!("{}.json", sha256(&[name.as_bytes()]))))
    }

    pub(super) fn load(path: &Path) -> Result<Option<Self>, FileError> {
        let plan = fs::read(path).and_then(|text| Ok(serde_json::from_slice(&text)?));
        unless_absent(plan).map_err(FileError::at(path))
    }

    pub(super) fn save(&self, path: &Path) -> Result<(), FileError> {
        let text = serde_json::json!(self).to_string();
        write_file(path, text.as_bytes())
    }

    /// Returns whether the plan still fits the client's `current` key and the key that is `given`.
    pub(super) fn fits(&self, current: Option<PublicKey>, given: Option<PublicKey>) -> bool {
        current.is_none_or(|key| key == self.old || key == self.new)
            && given.is_none_or(|key| key == self.new)
    }
}
