//! Remembers that a reader's new key is owed the whole past of a space.
//!
//! A repair swaps the keys in one transaction, and grants the past in the next. In between, the
//! ledger no longer shows how much the old key could read. An empty file in `$CONSORTIUM_HOME`
//! therefore lets a repeated command finish. Without that file, the owner is asked to decide.

use std::fs;
use std::path::PathBuf;

use super::keyring_of;
use super::survey::Owned;
use crate::api::Signers;
use crate::cli::failure::Failure;
use crate::cli::rejection::judge;
use crate::cli::target::Targets;
use crate::client::Keystore;
use crate::client::confidential::Change;
use crate::crypto::{PublicKey, SecretKey};

/// The name has the revision that the swap creates, so that the file applies to no other change.
async fn file(targets: &Targets, owned: &Owned, revision: u32, key: &PublicKey) -> Option<PathBuf> {
    let chain = *targets.rules().await.ok()?.chain();
    let directory = Keystore::from_environment().ok()?.directory("owed", &chain);
    let space = hex::encode(owned.space.id);
    Some(directory.ok()?.join(format!("{space}-{revision}-{key}")))
}

/// Notes the debts of a repair that is about to start, and returns their files.
pub(super) async fn note(targets: &Targets, owned: &Owned, names: &Signers) -> Vec<PathBuf> {
    let (mut files, revision) = (Vec::new(), owned.space.revision.wrapping_add(1));
    for (old, new) in owned.lost(names) {
        if let Some(new) = new.filter(|_| owned.space.readers[&old].first_epoch == 1) {
            files.extend(file(targets, owned, revision, &new).await);
        }
    }
    files.retain(|path| fs::write(path, "").is_ok());
    files
}

pub(super) fn forget(files: &[PathBuf]) {
    for path in files {
        // A file that stays has no effect, because its revision has passed.
        fs::remove_file(path).ok();
    }
}

/// Finishes an interrupted repair. Returns false unless every reader without grants has a note.
pub(super) async fn settle(
    targets: &Targets,
    owned: &Owned,
    manager: &SecretKey,
) -> Result<bool, Failure> {
    let (space, mut files, mut change) = (&owned.space, Vec::new(), Change::default());
    for (key, reader) in space.readers.iter().filter(|(_, it)| it.first_epoch == 0) {
        let path = file(targets, owned, space.revision, key).await;
        let Some(path) = path.filter(|it| it.exists()) else {
            return Ok(false);
        };
        files.push(path);
        change = change.add(reader.who.clone());
    }
    let keyring = keyring_of(targets, manager.clone()).await?;
    // The owner confirmed these keys before the interruption.
    keyring.trust(&space.prefix).await?;
    let submitted = keyring.change_readers(&space.prefix, &change).await?;
    judge(keyring.client(), &[], &submitted).await?;
    forget(&files);
    Ok(submitted.result.is_none_or(|it| it.value.is_empty()))
}
