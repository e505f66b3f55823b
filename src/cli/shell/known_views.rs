//! Finds the committees that earlier runs have verified, so that a command can resume from them.

use std::os::unix::fs::MetadataExt;

use consortium_blocks::Genesis;
use consortium_engine_client::{Keystore, TrustRoot};
use consortium_procedures::ledger;

use crate::shell::failure::Failure;
use crate::shell::packaged;

/// Returns a root of trust that resumes from the committees that earlier runs have verified. Its
/// proofs are short, so they need [`ledger::Ledger::complete`] before they are saved.
pub(crate) fn remembered(genesis: &Genesis) -> Result<TrustRoot, Failure> {
    Ok(ledger::remembered(genesis, keystore().as_ref())?)
}

/// Returns the keystore in which verified committees are saved, if there is a suitable one.
pub(crate) fn keystore() -> Option<Keystore> {
    let keystore = packaged::keystore().ok();
    keystore.filter(|keystore| !is_foreign_to_root(keystore))
}

/// Returns whether root would use another user's `keystore`, as after `sudo -E`. A read must then
/// neither trust the files there, nor leave files that their user cannot replace.
fn is_foreign_to_root(keystore: &Keystore) -> bool {
    let mut folders = keystore.folder().ancestors();
    let nearest = folders.find_map(|folder| folder.metadata().ok());
    rustix::process::geteuid().is_root() && nearest.is_some_and(|metadata| metadata.uid() != 0)
}
