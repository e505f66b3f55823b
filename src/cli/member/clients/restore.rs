//! The `client restore` command, which gives a member's clients their old names on a successor.
//!
//! `restore` lists the old ledger's named clients in a file next to the genesis file. A consent is
//! valid on only one ledger, so each key must consent again: here if it is in the keystore, and
//! otherwise with `client consent` on its own machine. The list alone therefore grants nothing.
//!
//! A client is removed from the list once it has its name, so that repeating the command never
//! brings back a client that has been revoked since.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use consortium_datadir::{PredecessorState, member_dir};
use consortium_util::fs::draft_path;
use serde::{Deserialize, Serialize};

use super::{Member, limits, read_consent};
use crate::blocks::{Signer, WriteLimit};
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::member::scopes::{self, May};
use crate::cli::output::{Output, say, table};
use crate::cli::packaged;
use crate::cli::target::Targets;
use crate::client::Keystore;
use crate::crypto::{PublicKey, SecretKey};
use crate::membership::register::{Act, Consent, Register};

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Files with the output of `client consent`, for keys that are not in $CONSORTIUM_HOME.
    #[arg(value_name = "FILE")]
    consents: Vec<PathBuf>,
    /// Let the client NAME use the API with these scopes. Repeat it for each client.
    #[arg(long, value_name = "NAME=SCOPES", value_parser = named_scopes)]
    may: Vec<(String, May)>,
}

fn named_scopes(text: &str) -> Result<(String, May), String> {
    let parts = text.split_once('=');
    let (name, scopes) = parts.ok_or("write for example billing=read,submit")?;
    Ok((name.into(), scopes::parse(scopes)?))
}

/// The clients that do not have their names back yet, by `MEMBER/NAME`.
pub(crate) struct FormerClients(BTreeMap<String, FormerClient>);

/// A release that knows no limits cannot read the second form, so it never drops one.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum FormerClient {
    Unlimited(PublicKey),
    Limited { key: PublicKey, writes: WriteLimit },
}

impl FormerClient {
    fn of(register: &Register, key: PublicKey) -> Self {
        match register.write_limit(&key).cloned() {
            Some(writes) => Self::Limited { key, writes },
            None => Self::Unlimited(key),
        }
    }

    fn key(&self) -> &PublicKey {
        let (Self::Unlimited(key) | Self::Limited { key, .. }) = self;
        key
    }
}

impl FormerClients {
    pub(crate) fn of(register: &Register) -> Self {
        let signers = register.named().into_iter().map(|named| named.signer);
        let clients = signers.filter(|signer| matches!(signer, Signer::Client { .. }));
        Self(
            clients
                .filter_map(|signer| {
                    Some((signer.name()?, FormerClient::of(register, *signer.key()?)))
                })
                .collect(),
        )
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    fn to_json(&self) -> String {
        serde_json::to_string_pretty(&self.0).expect("keys should serialize to JSON")
    }

    /// Writes the list to `path`. If that has other contents, they get a new name, which is
    /// returned. They may be all that is known of another ledger's clients, but they must not be
    /// merged with this list, because that could bring back a revoked client.
    pub(crate) fn write_keeping(&self, path: &Path) -> Result<Option<PathBuf>, Failure> {
        let is_taken = |path: &Path| path.symlink_metadata().is_ok();
        let is_repeated = path.is_file()
            && fs::read_to_string(path).is_ok_and(|text| text.trim_end() == self.to_json());
        if is_repeated || !is_taken(path) {
            return self.write(path).map(|()| None);
        }

        let mut number = 1;
        let aside = loop {
            let aside = path.with_added_extension(format!("replaced-{number}"));
            if !is_taken(&aside) {
                break aside;
            }
            number += 1;
        };
        fs::rename(path, &aside).map_err(|error| Failure::file(path, &error))?;
        self.write(path).map(|()| Some(aside))
    }

    fn write(&self, path: &Path) -> Result<(), Failure> {
        let text = self.to_json();

        // Root may run this in the service user's directory, so it must follow no symbolic link.
        let draft = draft_path(path);
        fs::remove_file(&draft).ok(); // It exists only after an interrupted write.
        let written = File::create_new(&draft).and_then(|mut file| {
            writeln!(file, "{text}")?;
            file.sync_all()?;
            fs::rename(&draft, path)
        });
        written.map_err(|error| Failure::file(path, &error))
    }

    fn read(path: &Path) -> Result<Self, Failure> {
        let read = || io::Result::Ok(serde_json::from_slice(&fs::read(path)?)?);
        read().map(Self).map_err(|error| {
            Failure::refused(
                format!(
                    "cannot read the old ledger's clients from {}: {error}",
                    path.display()
                ),
                "copy the .clients file that `consortium restore` wrote to that path, or name \
                 each client with `consortium client add`",
            )
        })
    }
}

/// The output of `client restore`.
#[derive(Default, Serialize)]
struct Restored {
    restored: Vec<String>,
    /// The clients whose consent is missing.
    waiting: Vec<String>,
}

pub(super) async fn run(
    common: &Common,
    targets: &Targets,
    args: &RestoreArgs,
) -> Result<(), Failure> {
    let what = "'client restore' needs the member's directory";
    let dir = common.need_dir(what, "add --dir MEMBER_DIR")?;
    let path = PredecessorState::clients_path(&member_dir::genesis_file(dir)?);
    // The member's settings choose this path, so its directory decides whose rights are used.
    let mut former = packaged::as_owner(dir, || FormerClients::read(&path))??;

    let member = Member::find(common, targets, None).await?;
    let chain = *targets.rules().await?.chain();
    let prefix = format!("{}/", member.name);

    let named = member
        .named
        .signers
        .iter()
        .map(|signer| (signer.name.clone(), signer.key));
    let mut named = BTreeMap::from_iter(named);
    let known = named
        .iter()
        .chain(former.0.iter().map(|(name, client)| (name, client.key())));
    let known = Vec::from_iter(
        known.filter_map(|(signer, key)| Some((signer.strip_prefix(&prefix)?, key))),
    );
    let given = args.check(&member.name, &known)?;

    let local = local_keys();
    let mut done = Restored::default();
    for (signer, client) in former.0.clone() {
        let key = *client.key();
        let Some(name) = signer.strip_prefix(&prefix) else {
            continue;
        };

        if !named.contains_key(&signer) {
            // Set the limit even without a consent, in case the name gets a key by `client add`.
            if let FormerClient::Limited { writes, .. } = client {
                limits::set(targets, &member, name, Some(writes)).await?;
            }

            let made = local
                .get(&key)
                .map(|secret| Consent::make(&chain, &member.name, name, secret));
            let Some(consent) = made.or(given.get(&key).copied()) else {
                done.waiting.push(signer);
                continue;
            };

            member
                .submit(targets, &Act::ListClient(name.into(), consent), name)
                .await?;
            named.insert(signer.clone(), key);
            done.restored.push(signer.clone());
        }

        former.0.remove(&signer);
        packaged::as_owner(dir, || former.write(&path))??;
    }

    for (name, may) in &args.may {
        if let Some(key) = named.get(&format!("{prefix}{name}")) {
            scopes::grant(targets, &member.identity, *key, may.0.clone()).await?;
        }
    }

    Output::new(common).document(&done, Restored::table)?;
    done.conclude(args, &path)
}

impl RestoreArgs {
    /// Checks that the arguments concern only the `known` clients of `member`, and returns the
    /// consents in the files.
    fn check(
        &self,
        member: &str,
        known: &[(&str, &PublicKey)],
    ) -> Result<BTreeMap<PublicKey, Consent>, Failure> {
        let unknown = |what: String| {
            Failure::refused(
                what,
                "correct it, or add a new client with `consortium client add`",
            )
        };

        let mut names = self.may.iter().map(|(name, _)| name);
        if let Some(name) = names.find(|name| known.iter().all(|(client, _)| client != name)) {
            return Err(unknown(format!(
                "--may names '{name}', which is not a client of {member}"
            )));
        }

        let mut consents = BTreeMap::new();
        for path in &self.consents {
            let consent = read_consent(member_dir::read_text(path)?.trim(), member, "NAME")?;
            let consent =
                consent.filter(|consent| known.iter().any(|(_, key)| **key == consent.key));
            let consent = consent.ok_or_else(|| {
                let path = path.display();
                unknown(format!(
                    "{path} is not the consent of a former client of {member}"
                ))
            })?;
            consents.insert(consent.key, consent);
        }

        Ok(consents)
    }
}

/// Returns the usable keys in the keystore.
fn local_keys() -> BTreeMap<PublicKey, SecretKey> {
    let Ok(keystore) = Keystore::from_environment() else {
        return BTreeMap::new();
    };

    let keys = keystore.names().into_iter().flat_map(|name| {
        let key = keystore.key(&name);
        key.inspect_err(|error| say(format!("note: skipping the key {name}: {error}")))
    });
    keys.map(|secret| (secret.public(), secret)).collect()
}

impl Restored {
    fn table(&self) -> String {
        let restored = self
            .restored
            .iter()
            .map(|name| vec![name.clone(), "restored".into()]);
        let waiting = self
            .waiting
            .iter()
            .map(|name| vec![name.clone(), "needs consent".into()]);

        table(&["name", "state"], &Vec::from_iter(restored.chain(waiting)))
    }

    /// Says what remains to be done, and fails if a client still lacks its name.
    fn conclude(&self, args: &RestoreArgs, path: &Path) -> Result<(), Failure> {
        if args.may.len() < self.restored.len() {
            say("note: a client's key opens the API only if you give it --may NAME=SCOPES");
        }

        if self.waiting.is_empty() {
            return Ok(());
        }
        Err(Failure::refused(
            format!(
                "the keys of these clients are not in $CONSORTIUM_HOME: {}",
                self.waiting.join(", ")
            ),
            format!(
                "on each client's machine, run `consortium client consent MEMBER/NAME --genesis \
                 FILE` with the new genesis file, and save the output. Then repeat this command \
                 with those files. To give a client up, remove it from {}",
                path.display()
            ),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_list_of_clients_is_set_aside_and_the_same_list_is_not() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("genesis.clients");
        let key = SecretKey::from_seed([1; 32]).public();
        let list = |name: &str| FormerClients([(name.into(), FormerClient::Unlimited(key))].into());
        let write = |name: &str| list(name).write_keeping(&path).expect("it is writable");
        let names = |path: &Path| FormerClients::read(path).expect("a list").names();

        assert_eq!(write("alice/first"), None);
        assert_eq!(write("alice/first"), None);
        let first = write("alice/second").expect("the first list is kept");
        let second = write("alice/third").expect("the second list is kept");

        assert_eq!(names(&first), ["alice/first"]);
        assert_eq!(names(&second), ["alice/second"]);
        assert_eq!(names(&path), ["alice/third"]);
    }
}
