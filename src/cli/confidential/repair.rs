//! `space repair`, which makes an owner's blocked confidential spaces accept writes again.
//!
//! A reader whose name is gone is removed. If its name has a new key, that key takes its place. A
//! vote or a stolen identity key can give a name to any key, so the owner must confirm each new key
//! that is not on this machine.

use serde::Serialize;

use super::survey::{self, Owned};
use super::{advice, keyring_of, owed};
use crate::api::Signers;
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::member::clients::signers;
use crate::cli::output::{Output, say};
use crate::cli::rejection::judge;
use crate::cli::signing::{REVOKED_PREFIX, Signing, local_keys};
use crate::cli::target::Targets;
use crate::cli::terminal;
use crate::committee::MemberId;
use crate::crypto::{PublicKey, SecretKey};

/// The output of `space repair`.
#[derive(Default, Serialize)]
pub(super) struct Repairs {
    repaired: Vec<String>,
    /// One sentence for each space that still needs a person.
    pub(super) remains: Vec<String>,
}

pub(super) async fn run(
    common: &Common,
    targets: &Targets,
    signing: &Signing,
    trusted: &[PublicKey],
) -> Result<(), Failure> {
    let signer = signing.or_member(common, None)?;
    let repairs = all(targets, &signer, trusted, |_| true).await?;

    Output::new(common).document(&repairs, |repairs| {
        format!(
            "{} repaired, {} remaining",
            repairs.repaired.len(),
            repairs.remains.len()
        )
    })?;
    for step in &repairs.remains {
        say(format!("next: {step}"));
    }

    if repairs.remains.is_empty() {
        return Ok(());
    }
    Err(Failure::refused(
        "not all spaces were repaired",
        "follow the steps above, and repeat this command",
    ))
}

/// Repairs the selected spaces of `signer`. A member also uses the local keys of its clients.
pub(super) async fn all(
    targets: &Targets,
    signer: &SecretKey,
    trusted: &[PublicKey],
    is_selected: impl Fn(&Owned) -> bool,
) -> Result<Repairs, Failure> {
    let names = signers(targets).await?;
    let Some(own) = names.entry_of(&signer.public()) else {
        return Err(Failure::refused(
            "the signer is neither a member nor a named client, so it owns no confidential space",
            "name the owner with --dir, --as MEMBER or --key NAME",
        ));
    };

    let mut spaces = survey::spaces(targets, Some(&[&own.member])).await?;
    spaces.retain(|owned| own.client.is_none() || owned.owner.to_string() == own.name);

    // With names that are older than the spaces, a reader that was just added would look revoked.
    let names = signers(targets).await?;
    let mut repairs = Repairs::default();
    spaces.retain(is_selected);

    let mut keys = vec![signer.clone()];
    if !spaces.is_empty() {
        // A replaced key may have leaked, so it is not trusted if it gets a name again.
        let local = local_keys().into_iter();
        let current = local.filter(|(file, _)| !file.starts_with(REVOKED_PREFIX));
        keys.extend(current.map(|(_, key)| key));
    }

    for owned in &spaces {
        let settled = match manager(owned, &names, &keys) {
            Some(key) => owed::settle(targets, owned, key).await,
            None => Ok(false),
        };
        match settled {
            Ok(true) => repairs.repaired.push(terminal::bytes(&owned.space.prefix)),
            Ok(false) => repairs.remains.extend(ungranted(owned, &names)),
            Err(failure) => repairs.remains.push(describe(owned, &failure)),
        }
    }

    for owned in spaces.iter().filter(|owned| !owned.lost(&names).is_empty()) {
        if !owned.is_repairable(&names) {
            repairs.remains.extend(owned.problem(&names));
        } else if let Err(failure) = one(targets, owned, &names, &keys, trusted).await {
            repairs.remains.push(describe(owned, &failure));
        } else {
            report(owned, &names);
            repairs.repaired.push(terminal::bytes(&owned.space.prefix));
        }
    }

    Ok(repairs)
}

fn describe(owned: &Owned, Failure { what, next, .. }: &Failure) -> String {
    terminal::line(&format!("cannot repair {}: {what}; {next}", owned.prefix()))
}

/// Returns the key that may change the readers and can pass on most of the past.
fn manager<'a>(owned: &Owned, names: &Signers, keys: &'a [SecretKey]) -> Option<&'a SecretKey> {
    let managers = keys
        .iter()
        .filter(|key| owned.is_managed_by(&key.public(), names));
    managers.min_by_key(|key| owned.first_epoch(&key.public()))
}

async fn one(
    targets: &Targets,
    owned: &Owned,
    names: &Signers,
    keys: &[SecretKey],
    trusted: &[PublicKey],
) -> Result<(), Failure> {
    let Some(key) = manager(owned, names, keys) else {
        return Err(Failure::refused(
            format!(
                "the key of its owner {} is not on this machine",
                owned.owner
            ),
            "run `consortium space repair --key NAME` on the machine that has it",
        ));
    };

    let unconfirmed = owned.lost(names).into_iter().find_map(|(old, new)| {
        let who = &owned.space.readers[&old].who;
        let new = new?;
        let is_own =
            who.member() == owned.owner.member() && keys.iter().any(|key| key.public() == new);
        (!is_own && !trusted.contains(&new)).then_some((who, new))
    });
    if let Some((who, new)) = unconfirmed {
        let name = advice::name(who);
        let prefix = owned.prefix();
        return Err(Failure::refused(
            format!("{who} now has the key {new}, which could then read the space's past"),
            format!(
                "ask its holder whether the key is right, and run `consortium space repair \
                 --trust {new}`. Otherwise run `consortium space change {prefix} \
                 --remove-readers {name}`"
            ),
        ));
    }

    let keyring = keyring_of(targets, key.clone()).await?;
    owed::note(targets, owned, names).await;
    let submitted = keyring
        .replace_readers(&owned.space.prefix, &owned.lost(names))
        .await?;
    judge(keyring.client(), &[], &submitted).await?;
    owed::forget(targets, owned).await;

    match submitted.result {
        Some(waiting) if !waiting.value.is_empty() => Err(Failure::refused(
            format!("it is owned jointly, and is {}", waiting.value),
            "ask the other owners to run the same command",
        )),
        Some(_) | None => Ok(()),
    }
}

/// Reports a reader that an interrupted command has left without grants. The ledger no longer shows
/// how much of the past it was to get, so the owner must decide that.
fn ungranted(owned: &Owned, names: &Signers) -> Option<String> {
    let lost = owned.lost(names);
    let mut readers = owned.space.readers.iter();
    let (_, reader) =
        readers.find(|(key, reader)| reader.first_epoch == 0 && !lost.contains_key(key))?;

    let prefix = owned.prefix();
    let name = advice::name(&reader.who);
    Some(terminal::line(&format!(
        "{name} cannot read anything yet. Run `consortium space change {prefix} --add-readers \
         {name}` with the key of {}, and add --from-now if it must not read the past",
        owned.owner
    )))
}

/// Prints the readers after a repair, because a thief of the owner's key could have added one.
fn report(owned: &Owned, names: &Signers) {
    let readers = owned
        .space
        .readers
        .values()
        .map(|reader| reader.who.to_string());
    let mut readers = Vec::from_iter(readers.filter(|name| names.key_of(name).is_some()));
    readers.sort();

    let prefix = owned.prefix();
    let readers = terminal::line(&readers.join(", "));
    say(format!(
        "note: repaired {prefix}, whose readers are now {readers}"
    ));

    if owned.lost(names).values().any(Option::is_some) {
        say(format!(
            "note: a reader has a new key, so each writer on another machine must run `consortium \
             space trust {prefix}` once"
        ));
    }
}

/// Describes the blocked spaces of which `key` is a reader.
pub(crate) async fn blocked_by(targets: &Targets, key: &PublicKey) -> Result<Vec<String>, Failure> {
    let spaces = survey::spaces(targets, None).await?;
    let names = signers(targets).await?;

    let read = spaces
        .iter()
        .filter(|owned| owned.space.readers.contains_key(key));
    Ok(read.filter_map(|owned| owned.problem(&names)).collect())
}

/// Names the spaces that will be blocked when the member `id` and its clients lose their names. If
/// that has already happened, it names all spaces that a former member blocks.
pub(crate) async fn warn_of_departure(targets: &Targets, id: MemberId) {
    match blocked_without(targets, id).await {
        Ok(problems) => problems
            .iter()
            .for_each(|problem| say(format!("warning: {problem}"))),
        Err(Failure { what, .. }) => say(format!(
            "note: cannot check the confidential spaces: {what}"
        )),
    }
}

async fn blocked_without(targets: &Targets, id: MemberId) -> Result<Vec<String>, Failure> {
    let mut names = signers(targets).await?;
    let leaving = names
        .signers
        .iter()
        .find(|signer| MemberId::of(&signer.key) == id);
    let leaving = leaving.map(|signer| signer.member.clone());
    names
        .signers
        .retain(|signer| Some(&signer.member) != leaving.as_ref());

    let is_meant = |member: &str| match &leaving {
        Some(leaving) => member == leaving,
        None => names.key_of(member).is_none(),
    };
    let mut spaces = survey::spaces(targets, None).await?;
    spaces.retain(|owned| {
        let mut readers = owned.space.readers.values();
        readers.any(|reader| reader.who.member().is_some_and(is_meant))
    });

    let when = if leaving.is_some() {
        "once this member is gone, "
    } else {
        ""
    };
    let problems = spaces.iter().filter_map(|owned| owned.problem(&names));
    Ok(problems.map(|problem| format!("{when}{problem}")).collect())
}
