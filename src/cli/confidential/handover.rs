//! Passes confidential spaces from a key that is being replaced to its successor.
//!
//! The ledger lets a key change a space's readers only if it has the owner's name and is a reader.
//! After a replacement, the old key lacks the name and the new key is not a reader. So the new key
//! first gets a temporary name, under which the old key adds it as a reader. Once it has the real
//! name, it removes the old key and renames itself. No third key ever learns a secret.

use super::{keyring_of, repair, survey};
use crate::application::records::{READERS_MAX, Who};
use crate::cli::failure::Failure;
use crate::cli::member::clients::{Member, signers};
use crate::cli::rejection::judge;
use crate::cli::target::Targets;
use crate::client::confidential::Change;
use crate::crypto::{PublicKey, SecretKey};
use crate::membership::register::{Act, Consent};

/// Returns the temporary client name of `new`. It differs for each key, because writers stop when a
/// reader's name comes back with another key.
pub(crate) fn temporary_name(new: &PublicKey) -> String {
    format!("next-{:.12}", new.to_string())
}

/// Makes `new` a reader of the spaces that `old` manages, while `old` still has its name.
/// `identity` is the current key of their member.
pub(crate) async fn prepare(
    targets: &Targets,
    identity: &SecretKey,
    old: &SecretKey,
    new: &SecretKey,
) -> Result<(), Failure> {
    let member = Member::of(targets, identity.clone()).await?;
    let mut spaces = survey::spaces(targets, Some(&[&member.name])).await?;
    // One joint owner cannot add a reader. `finish` explains how such a space is handed over.
    spaces.retain(|owned| {
        !owned.owner.is_joint() && owned.is_managed_by(&old.public(), &member.named)
    });
    if spaces.is_empty() {
        return Ok(());
    }

    let name = temporary_name(&new.public());
    if member.key_of(&name) != Some(new.public()) {
        let consent = Consent::make(targets.rules().await?.chain(), &member.name, &name, new);
        member
            .submit(targets, &Act::ListClient(name.clone(), consent), &name)
            .await?;
    }
    keyring_of(targets, new.clone()).await?.announce().await?;

    let keyring = keyring_of(targets, old.clone()).await?;
    let change = Change::default().add(Who::Key(new.public()));
    for owned in spaces {
        // Anyone can hand us a space that we cannot pass on, and that must not keep a key in use.
        let readers = &owned.space.readers;
        if readers.len() == READERS_MAX && !readers.contains_key(&new.public()) {
            continue;
        }

        match keyring.change_readers(&owned.space.prefix, &change).await {
            Err(error) if error.is_about_content() => {}
            submitted => judge(keyring.client(), &[], &submitted?).await?,
        }
    }

    Ok(())
}

/// Repairs the spaces of the member with `identity`, after the name of `old` has passed to another
/// key. That key is `new`, if it is on this machine. Returns the steps that remain.
pub(crate) async fn finish(
    targets: &Targets,
    identity: &SecretKey,
    old: &PublicKey,
    new: Option<&SecretKey>,
) -> Result<Vec<String>, Failure> {
    let mut remains = Vec::new();
    if survey::has_reading_key(targets, old).await? {
        if let Some(new) = new {
            keyring_of(targets, new.clone()).await?.announce().await?;
        } else {
            let step = "on the new key's machine, run `consortium reading-key announce --key NAME`";
            remains.push(step.to_owned());
        }
    }

    // Other blocked spaces may be waiting for a reader to come back, so leave them alone.
    let keys = [Some(*old), new.map(SecretKey::public)];
    let is_affected = |owned: &survey::Owned| {
        keys.iter()
            .flatten()
            .any(|key| owned.space.readers.contains_key(key))
    };
    let repairs = repair::all(targets, identity, &[], is_affected).await?;
    remains.extend(repairs.remains);

    let names = signers(targets).await?;
    let own = names
        .entry_of(&identity.public())
        .map(|entry| entry.member.as_str());
    let mut others = survey::spaces(targets, None).await?;
    others.retain(|owned| {
        owned.space.readers.contains_key(old)
            && owned.owner.accounts().all(|account| Some(account) != own)
    });
    remains.extend(others.iter().filter_map(|owned| owned.problem(&names)));

    Ok(remains)
}
