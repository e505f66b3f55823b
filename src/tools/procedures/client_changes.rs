//! Records in the keystore how a company has changed the rights of its clients.
//!
//! A successor starts from an archived state, and lacks all later blocks. Without these records,
//! `client restore` would give a client the rights that it had then, even if it was revoked since.
//! They are in the keystore because so are the keys that it names without being asked.
//!
//! Each file has the latest change of one subject, such as a client's limit, so a later change
//! replaces an earlier one. Its height tells whether the successor has inherited it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::{fs, io};

use consortium_blocks::{Genesis, WriteLimit};
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, sha256};
use consortium_datadir::member_dir::{FileError, write_file};
use consortium_engine_client::Keystore;
use consortium_storage::unless_absent;
use serde::{Deserialize, Serialize};

/// The keystore's directory, which has one for each chain.
const DIRECTORY: &str = "client-changes";
/// The height of a change whose block is not known. Every successor is taken to lack it.
pub const UNKNOWN_HEIGHT: Height = Height(u64::MAX);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// The key has lost the name.
    Revoked(PublicKey),
    /// The key has lost the name to another one.
    Replaced(PublicKey),
    /// The limit on the client's writes was set or lifted.
    Limit(Option<WriteLimit>),
    /// The client has got the application's right with this name.
    Granted(String),
    /// The client has lost the application's right with this name.
    Withdrawn(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// The client's name, in the form `MEMBER/CLIENT`.
    pub client: String,
    pub change: Change,
    /// The height of the change's block, or a later one.
    pub height: Height,
}

impl Record {
    pub fn save(&self, keystore: &Keystore, chain: &Digest) -> Result<(), FileError> {
        let subject = match &self.change {
            Change::Revoked(key) | Change::Replaced(key) => format!("key {key}"),
            Change::Limit(_) => "limit".to_owned(),
            Change::Granted(right) | Change::Withdrawn(right) => format!("right {right}"),
        };
        let name = sha256(&[format!("{}/{subject}", self.client).as_bytes()]);

        let directory = keystore
            .directory(DIRECTORY, chain)
            .map_err(io::Error::other);
        let directory = directory.map_err(FileError::at(keystore.folder()))?;
        let text = serde_json::json!(self).to_string();
        write_file(&directory.join(format!("{name}.json")), text.as_bytes())
    }
}

/// Returns the changes since the state from which the ledger with this `genesis` was restored.
pub(crate) fn since_restored_state(
    keystore: &Keystore,
    genesis: &Genesis,
) -> Result<Vec<Record>, FileError> {
    let Some(predecessor) = genesis.successor_of else {
        return Ok(Vec::new());
    };
    let of_chain = |chain: Digest| read(&keystore.folder().join(DIRECTORY).join(chain.to_string()));

    let mut records = of_chain(predecessor.chain)?;
    records.retain(|_, record| record.height > predecessor.height);

    // A change on the successor replaces the one that the restore has lost.
    records.extend(of_chain(genesis.chain())?);
    Ok(records.into_values().collect())
}

/// Returns the records by the names of their files. A damaged one is an error, because it may be a
/// revocation.
fn read(directory: &Path) -> Result<BTreeMap<OsString, Record>, FileError> {
    let entries = unless_absent(fs::read_dir(directory)).map_err(FileError::at(directory))?;

    let mut records = BTreeMap::new();
    for entry in entries.into_iter().flatten() {
        let entry = entry.map_err(FileError::at(directory))?;
        let path = entry.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "json")
        {
            let record = fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
            records.insert(entry.file_name(), record.map_err(FileError::at(&path))?);
        }
    }
    Ok(records)
}
