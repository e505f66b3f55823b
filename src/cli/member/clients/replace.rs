//! `client replace`, which passes a client's name, scopes and confidential spaces to a new key.
//!
//! This takes several transactions, and the ledger forgets the scopes after the first. The command
//! therefore saves its plan in `$CONSORTIUM_HOME`, and a repeated command finishes that plan.
//!
//! Only the old key can pass on a space that the client owns, and it needs its name for that. It
//! may have leaked, so it loses its scopes first, and is revoked even if a space cannot be passed
//! on.

use std::path::Path;
use std::{fs, io};

use consortium_api::Scopes;
use consortium_util::fs::{replace_file, sync_parent};
use serde::{Deserialize, Serialize};

use super::{Changed, Member, ask_for_consent, read_consent, signers};
use crate::cli::agreements::prospects::withdraw_orphans;
use crate::cli::confidential::{handover, survey};
use crate::cli::failure::Failure;
use crate::cli::member::scopes;
use crate::cli::next_step::{next, on_ledger, on_member};
use crate::cli::output::say;
use crate::cli::signing::{REVOKED_PREFIX, local_keys};
use crate::cli::target::Targets;
use crate::client::Keystore;
use crate::crypto::{Digest, PublicKey, SecretKey, Verifier, sha256};
use crate::membership::register::{Act, Consent};

#[derive(Clone, Serialize, Deserialize)]
struct Plan {
    old: PublicKey,
    new: PublicKey,
    scopes: Option<Scopes>,
    /// The name that the new key gets in the keystore, unless it is on another machine.
    file: Option<String>,
}

struct Replacement<'a> {
    targets: &'a Targets,
    member: &'a Member,
    name: &'a str,
    full_name: String,
    chain: Digest,
    keystore: Keystore,
    local: Vec<(String, SecretKey)>,
}

/// Replaces the key of the client `name` with that in the consent `line`, or with a new local one.
pub(super) async fn run(
    targets: &Targets,
    member: &Member,
    name: &str,
    line: Option<&str>,
) -> Result<Changed, Failure> {
    let mut replacement = Replacement {
        targets,
        member,
        name,
        full_name: format!("{}/{name}", member.name),
        chain: *targets.rules().await?.chain(),
        keystore: Keystore::from_environment()?,
        local: local_keys(),
    };
    let given = line
        .map(|line| replacement.checked_consent(line))
        .transpose()?;

    let directory = replacement
        .keystore
        .directory("replacements", &replacement.chain)?;
    let path = directory.join(format!(
        "{}.json",
        sha256(&[replacement.full_name.as_bytes()])
    ));

    let earlier = load(&path)?;
    let unfinished = earlier
        .clone()
        .filter(|plan| replacement.continues(plan, given));
    let plan = if let Some(plan) = unfinished {
        say("note: finishing an earlier replacement. For another key, repeat this command");
        plan
    } else {
        let mut plan = replacement.plan(given).await?;
        // An abandoned attempt may already have taken the scopes from the old key.
        let abandoned = earlier.filter(|earlier| earlier.old == plan.old);
        plan.scopes = plan
            .scopes
            .or(abandoned.and_then(|abandoned| abandoned.scopes));
        plan
    };

    let text = serde_json::json!(plan).to_string();
    replace_file(&path, text.as_bytes()).map_err(|error| Failure::file(&path, &error))?;

    let changed = replacement.execute(&plan, given).await.inspect_err(|_| {
        say(
            "warning: the replacement is unfinished, so repeat this command. If `consortium client \
             list` still shows a leaked key, stop it at once with `consortium client revoke`",
        );
    })?;

    fs::remove_file(&path).map_err(|error| Failure::file(&path, &error))?;
    say(crate::cli::submit_retry::REPLACED_KEY_WARNING);
    Ok(changed)
}

fn load(path: &Path) -> Result<Option<Plan>, Failure> {
    match fs::read(path).and_then(|text| Ok(serde_json::from_slice(&text)?)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| Failure::file(path, &error)),
    }
}

impl Replacement<'_> {
    fn local(&self, key: &PublicKey) -> Option<&(String, SecretKey)> {
        // If a key has several files, the application probably uses the one with the client's name.
        let files = self
            .local
            .iter()
            .filter(|(_, secret)| secret.public() == *key);
        files.max_by_key(|(file, _)| file == self.name)
    }

    /// Checks a consent as the ledger will, which would be too late to keep the old key.
    fn checked_consent(&self, line: &str) -> Result<Consent, Failure> {
        let member = self.member;
        let full_name = &self.full_name;
        let statement = Consent::statement(&self.chain, &member.name, self.name);

        let consent = read_consent(line, &member.name, self.name)?;
        let Some(consent) = consent.filter(|consent| {
            Verifier::ed25519().is_valid(&consent.key, &statement, &consent.signature)
        }) else {
            let what = format!("this is not a consent to the name {full_name} on this ledger");
            return Err(Failure::usage(what, ask_for_consent(full_name)));
        };
        Ok(consent)
    }

    /// Returns whether `plan` still fits the ledger and the command's arguments.
    fn continues(&self, plan: &Plan, given: Option<Consent>) -> bool {
        let current = self.member.key_of(self.name);
        current.is_none_or(|key| key == plan.old || key == plan.new)
            && given.is_none_or(|consent| consent.key == plan.new)
    }

    async fn plan(&mut self, given: Option<Consent>) -> Result<Plan, Failure> {
        let Some(old) = self.member.key_of(self.name) else {
            return Err(Failure::refused(
                format!("there is no client {}", self.full_name),
                next![
                    "check the name with ",
                    on_ledger("client list"),
                    ". If it was revoked, name a new key with ",
                    on_member("client add NAME KEY"),
                    ". To keep confidential spaces that it owns, add the old key instead, and \
                     repeat this command at once",
                ],
            ));
        };
        if let Some(named) = given.and_then(|consent| self.member.named.entry_of(&consent.key)) {
            return Err(Failure::refused(
                format!(
                    "nothing was changed, because this key already has the name {}",
                    named.name
                ),
                "for another key, give a new KEY to `consortium client consent MEMBER/NAME KEY`",
            ));
        }
        if self.local(&old).is_none()
            || given.is_some_and(|consent| self.local(&consent.key).is_none())
        {
            self.check_spaces(&old).await?;
        }

        let scopes = scopes::of(self.targets, &self.full_name).await?;
        if let Some(Consent { key: new, .. }) = given {
            return Ok(Plan {
                old,
                new,
                scopes,
                file: None,
            });
        }

        let Some((file, _)) = self.local(&old).cloned() else {
            let what = format!("the key of {} is not in $CONSORTIUM_HOME", self.full_name);
            let next = "create a new key with `consortium client consent MEMBER/NAME NEW_KEY` on \
                        the application's machine, and add the line that it prints to this command";
            return Err(Failure::refused(what, next));
        };

        let draft = format!("replaces-{:.12}", old.to_string());
        let secret = self.keystore.key(&draft)?;
        let new = secret.public();
        self.local.push((draft, secret));
        Ok(Plan {
            old,
            new,
            scopes,
            file: Some(file),
        })
    }

    /// Fails if only the key `old` can change the readers of some space.
    async fn check_spaces(&self, old: &PublicKey) -> Result<(), Failure> {
        let names = &self.member.named;
        let identity = self.member.identity.public();
        let spaces = survey::spaces(self.targets, Some(&[&self.member.name])).await?;
        let mut own = spaces
            .iter()
            .filter(|owned| owned.is_managed_by(old, names));
        match own.find(|owned| !owned.is_managed_by(&identity, names)) {
            None => Ok(()),
            Some(space) => Err(Failure::refused(
                format!(
                    "nothing was changed, because passing on {} needs both keys",
                    space.prefix()
                ),
                "copy the old key's file into $CONSORTIUM_HOME, and repeat this command without a \
                 consent. If that key is lost, first hand the space to another reader with \
                 `consortium space change PREFIX --owner READER`. To stop the key at once, run \
                 `consortium client revoke`",
            )),
        }
    }

    async fn execute(&self, plan: &Plan, given: Option<Consent>) -> Result<Changed, Failure> {
        let targets = self.targets;
        let identity = &self.member.identity;
        let new = self.local(&plan.new).map(|(_, key)| key);

        if self.member.key_of(self.name) != Some(plan.new) {
            let own = new.map(|new| Consent::make(&self.chain, &self.member.name, self.name, new));
            let lacking = || Failure::usage("the new key is not here", "give its consent again");
            let consent = given.or(own).ok_or_else(lacking)?;
            if let Some((_, old)) = self.local(&plan.old)
                && let Some(new) = new
                && let Err(failure) = self.pass_on_spaces(plan, old, new).await
            {
                let member = Member::of(targets, identity.clone()).await?;
                member.revoke(targets, self.name).await?;
                say(
                    "note: the old key is revoked. If you repeat this command, it gets its name \
                     back and can write, until it has passed on its spaces",
                );
                return Err(failure);
            }
            self.move_name(consent).await?;
        }

        if plan.scopes.is_some() {
            scopes::grant(targets, identity, plan.new, plan.scopes.clone()).await?;
        }
        if let Some(file) = &plan.file {
            self.move_files(plan, file)?;
        }
        withdraw_orphans(targets, identity, &plan.old).await?;

        Ok(Changed {
            operation: "replace_client",
            name: self.full_name.clone(),
            key: Some(plan.new),
            writes: None,
            remains: handover::finish(targets, identity, &plan.old, new).await?,
            height: signers(targets).await?.height,
        })
    }

    /// Makes `new` a reader of the spaces that the client owns.
    async fn pass_on_spaces(
        &self,
        plan: &Plan,
        old: &SecretKey,
        new: &SecretKey,
    ) -> Result<(), Failure> {
        let targets = self.targets;
        let member = self.member;
        if member.key_of(self.name).is_none() {
            let spaces = survey::spaces(targets, Some(&[&member.name])).await?;
            let needs_old_key = spaces.iter().any(|owned| {
                owned.owner.to_string() == self.full_name
                    && owned.first_epoch(&plan.old) < owned.first_epoch(&plan.new)
            });
            if !needs_old_key {
                return Ok(());
            }

            say("note: naming the old key again, until it has passed on its spaces");
            let consent = Consent::make(&self.chain, &member.name, self.name, old);
            let act = Act::ListClient(self.name.into(), consent);
            member.submit(targets, &act, self.name).await?;
        } else if plan.scopes.is_some() {
            scopes::grant(targets, &member.identity, plan.old, None).await?;
        }

        handover::prepare(targets, &member.identity, old, new).await
    }

    async fn move_name(&self, consent: Consent) -> Result<(), Failure> {
        let member = Member::of(self.targets, self.member.identity.clone()).await?;
        for name in [self.name, &handover::temporary_name(&consent.key)] {
            if member.key_of(name).is_some() {
                member
                    .submit(self.targets, &Act::StrikeClient(name.into()), name)
                    .await?;
            }
        }

        let act = Act::ListClient(self.name.into(), consent);
        member.submit(self.targets, &act, self.name).await.map(drop)
    }

    /// Puts the new key into `file`. The old one is kept, because another ledger may use it.
    fn move_files(&self, plan: &Plan, file: &str) -> Result<(), Failure> {
        let retired = format!("{REVOKED_PREFIX}{:.12}", plan.old.to_string());
        let path = |name: &str| self.keystore.key_path(name);
        for (key, to) in [(&plan.old, path(&retired)), (&plan.new, path(file))] {
            if let Some((from, _)) = self.local(key) {
                let moved = fs::rename(path(from), &to).and_then(|()| sync_parent(&to));
                moved.map_err(|error| Failure::file(&to, &error))?;
            }
        }

        say(format!(
            "note: {} now holds the new key, and the old one is called {retired}. Back it up, and \
             restart the programs that use it, such as `share` and `apply`",
            path(file).display()
        ));
        Ok(())
    }
}
