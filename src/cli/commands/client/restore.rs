//! The `client restore` command, which gives a member's clients their old names on a successor.

use std::path::{Path, PathBuf};

use clap::Args;
use consortium_datadir::member_dir;
use consortium_membership::register::NameRequest;
use consortium_procedures::home::Home;
use consortium_procedures::restore::clients::{Error, List, Request, RestoreClients};
use serde::Serialize;

use crate::commands::client::scopes::{self, May};
use crate::commands::client::{Member, consent, refused, rights};
use crate::shared::keys::Keys;
use crate::shared::membership::submit_operation::unreadable;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, say, table};
use crate::shell::target::Targets;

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

/// The output of `client restore`.
#[derive(Serialize)]
struct Restored {
    restored: Vec<String>,
    /// The clients whose name request is missing.
    waiting: Vec<String>,
    /// The clients that were revoked after the restored state.
    revoked: Vec<String>,
}

pub(super) async fn run<K: Keys>(
    common: &Common,
    targets: &Targets,
    args: &RestoreArgs,
) -> Result<(), Failure> {
    let what = "'client restore' needs the member's directory";
    let dir = common.need_dir(what, "add --dir MEMBER_DIR")?;
    let list = List::read(dir)?;
    let path = list.path().to_owned();
    let member = Member::find(common, targets, None).await?;

    let mut name_requests = Vec::new();
    for file in &args.consents {
        let text = member_dir::read_text(file)?;
        name_requests.push((
            file.clone(),
            consent::parse::<NameRequest>(text.trim(), &member.name, "NAME")?,
        ));
    }
    let home = Home::from_environment(Some(dir));
    let request = Request {
        member: &member.name,
        identity: &member.identity,
        keystore: home.keystore().ok(),
        local: home.keys(|error| say(format!("note: skipping a key: {error}"))),
        name_requests,
        scoped: args.may.iter().map(|(name, _)| name.clone()).collect(),
    };
    let procedure = RestoreClients::new(targets, list, request).await?;
    let outcome = consortium_procedures::run(procedure, &mut drop).await?;

    for (name, may) in &args.may {
        if let Some(key) = outcome.keys.get(name) {
            scopes::grant(targets, &member.identity, *key, may.0.clone()).await?;
        }
    }

    K::after_restore(targets, &home, &member, &outcome).await?;

    let done = Restored {
        restored: outcome.restored,
        waiting: outcome.waiting,
        revoked: outcome.revoked,
    };
    Output::new(common).document(&done, Restored::table)?;
    done.conclude(args, &path)
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let correct = "correct it, or add a new client with `consortium client add`";
        match error {
            Error::UnknownName { .. } => Self::refused(ErrorName::NoClient, error, correct),
            Error::UnknownNameRequest { .. } => Self::refused(ErrorName::NoConsent, error, correct),
            Error::Limit { signer, source } => rights::explain(*source, &signer),
            Error::Refused { signer, code } => refused(&signer, code),
            Error::Unreadable => unreadable(),
            Error::Request(error) => error.into(),
            Error::List(error) => error.into(),
            Error::Dir(error) => error.into(),
            Error::File(error) => error.into(),
            Error::Rights(error) => error.into(),
        }
    }
}

impl Restored {
    fn table(&self) -> String {
        let mut rows = Vec::new();
        for (names, state) in [
            (&self.restored, "restored"),
            (&self.waiting, "needs a name request"),
            (&self.revoked, "stays revoked"),
        ] {
            rows.extend(names.iter().map(|name| vec![name.clone(), state.into()]));
        }
        table(&["name", "state"], &rows)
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
            ErrorName::KeyNotFound,
            format!(
                "the keys of these clients are not in $CONSORTIUM_HOME, or have been replaced: {}",
                self.waiting.join(", ")
            ),
            format!(
                "on each client's machine, run `consortium client consent MEMBER/NAME --genesis \
                 FILE` with the new genesis file, and save the output. Then repeat this command \
                 with those files. If a key was replaced after the restored state, name the new \
                 one with `consortium client add NAME KEY`. To give a client up, remove it from {}",
                path.display()
            ),
        ))
    }
}
