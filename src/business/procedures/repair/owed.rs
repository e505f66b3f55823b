//! Lets a later run finish an interrupted repair.
//!
//! A repair swaps the keys in one transaction. It then updates this machine's pin of the space, and
//! grants the past to the new keys. After the swap, the ledger no longer shows how much an old key
//! could read, so that is noted in the keystore. Without a note, the owner is asked to decide.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use consortium_api::Signers;
use consortium_crypto::{Digest, PublicKey};
use consortium_util::fs::replace_file;
use serde::{Deserialize, Serialize};

use crate::home::Home;
use crate::survey::Owned;

/// The space as it should be after the swap.
#[derive(Serialize, Deserialize)]
pub(super) struct Note {
    revision: u32,
    pub(super) first_epochs: BTreeMap<PublicKey, u32>,
}

/// The notes about one ledger. A repair also works if they cannot be written.
pub(super) struct Notes<'a> {
    pub(super) home: &'a Home,
    pub(super) chain: Digest,
}

impl Notes<'_> {
    fn file(&self, owned: &Owned) -> Option<PathBuf> {
        let directory = self.home.keystore().ok()?.directory("owed", &self.chain);
        Some(directory.ok()?.join(hex::encode(owned.id)))
    }

    /// Notes a repair that is about to start.
    pub(super) fn write(&self, owned: &Owned, names: &Signers) {
        let named = owned.readers.values().filter_map(|reader| {
            let key = names.key_of(&reader.who.to_string())?;
            Some((key, reader.first_epoch))
        });
        let note = Note {
            revision: owned.revision.wrapping_add(1),
            first_epochs: named.collect(),
        };

        if let Some(path) = self.file(owned) {
            replace_file(&path, serde_json::json!(note).to_string().as_bytes()).ok();
        }
    }

    /// Returns the note of the repair that has brought the space into its present state.
    pub(super) fn read(&self, owned: &Owned) -> Option<Note> {
        let text = fs::read(self.file(owned)?).ok()?;
        let note = serde_json::from_slice::<Note>(&text).ok()?;

        let has_readers = note.first_epochs.keys().eq(owned.readers.keys());
        (note.revision == owned.revision && has_readers).then_some(note)
    }

    pub(super) fn remove(&self, owned: &Owned) {
        if let Some(path) = self.file(owned) {
            fs::remove_file(path).ok();
        }
    }
}
