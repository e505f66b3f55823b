//! Finds out which signers the ledger knows by name.

use std::collections::BTreeSet;

use crate::shell::output::say;
use crate::shell::target::{QUICK, Targets};

/// Prints a note for each signer name (`MEMBER` or `MEMBER/CLIENT`) that the ledger does not know.
pub async fn note_unknown_signers(targets: &Targets, names: &[String]) {
    if names.is_empty() {
        return;
    }

    let answers = targets.every(async |api, _| api.signers(QUICK).await).await;
    // A member that lags may not know a new name yet, so a name counts as known if any member lists
    // it.
    let known = answers.iter().flatten().flat_map(|list| &list.signers);
    let known: BTreeSet<&str> = known.map(|signer| signer.name.as_str()).collect();
    if known.is_empty() {
        return;
    }

    for name in names.iter().filter(|name| !known.contains(name.as_str())) {
        say(format!(
            "note: no member or client is currently named '{name}'; check the spelling with \
             `consortium client list`"
        ));
    }
}
