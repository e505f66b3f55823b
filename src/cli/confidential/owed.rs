//! Lets a repeated command finish an interrupted repair.
//!
//! A repair swaps the keys in one transaction. It then updates this machine's pin of the space, and
//! grants the past to the new keys. After the swap, the ledger no longer shows how much an old key
//! could read, so that is noted in `$CONSORTIUM_HOME`. Without a note, the owner is asked to
//! decide.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use consortium_util::fs::replace_file;
use serde::{Deserialize, Serialize};

use super::keyring_of;
use super::survey::Owned;
use crate::api::Signers;
use crate::cli::failure::Failure;
use crate::cli::packaged;
use crate::cli::rejection::judge;
use crate::cli::target::Targets;
use crate::crypto::{PublicKey, SecretKey};

/// The space as it should be after the swap.
#[derive(Serialize, Deserialize)]
struct Note {
    revision: u32,
    first_epochs: BTreeMap<PublicKey, u32>,
}

async fn file(targets: &Targets, owned: &Owned) -> Option<PathBuf> {
    let chain = *targets.rules().await.ok()?.chain();
    let directory = packaged::keystore().ok()?.directory("owed", &chain);
    Some(directory.ok()?.join(hex::encode(owned.space.id)))
}

/// Notes a repair that is about to start.
pub(super) async fn note(targets: &Targets, owned: &Owned, names: &Signers) {
    let readers = owned.space.readers.values();
    let named = readers
        .filter_map(|reader| Some((names.key_of(&reader.who.to_string())?, reader.first_epoch)));
    let note = Note {
        revision: owned.space.revision.wrapping_add(1),
        first_epochs: named.collect(),
    };

    if let Some(path) = file(targets, owned).await {
        replace_file(&path, serde_json::json!(note).to_string().as_bytes()).ok();
    }
}

pub(super) async fn forget(targets: &Targets, owned: &Owned) {
    if let Some(path) = file(targets, owned).await {
        fs::remove_file(path).ok();
    }
}

/// Finishes an interrupted repair. Returns whether there was one, and every reader now has grants.
pub(super) async fn settle(
    targets: &Targets,
    owned: &Owned,
    manager: &SecretKey,
) -> Result<bool, Failure> {
    let space = &owned.space;
    let read = |path: PathBuf| serde_json::from_slice::<Note>(&fs::read(path).ok()?).ok();
    let fits = |note: &Note| {
        note.revision == space.revision && note.first_epochs.keys().eq(space.readers.keys())
    };
    let Some(note) = file(targets, owned).await.and_then(read).filter(fits) else {
        return Ok(false);
    };

    let keyring = keyring_of(targets, manager.clone()).await?;
    // The owner confirmed exactly these keys before the interruption.
    keyring.trust(&space.prefix).await?;

    for (key, &first) in &note.first_epochs {
        if first > 0
            && space.readers[key].first_epoch == 0
            && let Some(submitted) = keyring.grant_since(space, key, first).await?
        {
            judge(keyring.client(), &[], &submitted).await?;
        }
    }

    forget(targets, owned).await;
    Ok(note.first_epochs.values().all(|first| *first > 0))
}
