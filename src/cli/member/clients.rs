//! The `client` commands, with which a member gives names to its client keys.
//!
//! A key can be named only with its signed consent, so that a member cannot claim someone else's
//! key. If the key is on another machine, `client consent` creates the consent there and the secret
//! never moves. See `docs/operate/members.md`.

use clap::Subcommand;
use serde::Serialize;

use super::super::args::Common;
use super::super::failure::Failure;
use super::super::next_step::{NextStep, next, on_ledger, on_member};
use super::super::output::{Output, or_dash, pairs, say, table};
use super::super::signing::{Signing, client_key};
use super::super::target::Targets;
use super::submit_operation::{check_format, submit_bytes, unreadable};
use crate::api::Signers;
use crate::client::{Api, Keystore};
use crate::committee::Height;
use crate::crypto::{PublicKey, SecretKey, Signature};
use crate::membership::register::{
    Act, CLIENTS_PER_MEMBER_MAX, ClientRefusal, Consent, Refusal, is_signer_name,
};
use crate::node::shell_quoting::word;

#[derive(Debug, Subcommand)]
pub(crate) enum ClientCommand {
    /// Register a key as a client of the member in --dir. It then signs as MEMBER/NAME.
    #[command(after_help = "Example:  consortium client add billing --dir ledger/alice")]
    Add {
        /// The name to give the client.
        name: String,
        /// A key in $CONSORTIUM_HOME (created on first use), or the output of `client consent`
        /// [default: NAME].
        key: Option<String>,
        /// The member to act as, if --dir is a `dev` ledger.
        #[arg(long = "as", value_name = "MEMBER")]
        member: Option<String>,
    },
    /// Revoke a client's name. Its key loses the rights that came with the name.
    #[command(after_help = "Example:  consortium client revoke billing --dir ledger/alice")]
    #[command(alias = "strike")]
    Revoke {
        /// The client's name.
        name: String,
        /// The member to act as, if --dir is a `dev` ledger.
        #[arg(long = "as", value_name = "MEMBER")]
        member: Option<String>,
    },
    /// List the names and keys of all members and their clients.
    #[command(after_help = "Example:  consortium client list -o json")]
    List,
    /// Print a local key with its consent to a name, for the member's `client add`.
    #[command(
        after_help = "Example:  consortium client consent alice/billing --api http://host:7200"
    )]
    Consent {
        /// The member, and the name that it will give the key.
        #[arg(value_name = "MEMBER/NAME")]
        signer: String,
        /// A key in $CONSORTIUM_HOME, which is created on first use [default: NAME].
        key: Option<String>,
    },
}

/// The output of `client add` and `client revoke`.
#[derive(Serialize)]
struct Changed {
    operation: &'static str,
    name: String,
    key: Option<PublicKey>,
    height: Height,
}

/// The output of `client consent`.
#[derive(Serialize)]
struct Consented {
    name: String,
    key: PublicKey,
    consent: String,
}

pub(crate) async fn run(common: &Common, command: &ClientCommand) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    match command {
        ClientCommand::List => {
            let found = signers(&targets).await?;
            Output::new(common).document(&found, shown)?;
        }
        ClientCommand::Consent { signer, key } => {
            consent(common, &targets, signer, key.as_deref()).await?;
        }
        ClientCommand::Add { name, key, member } => {
            check_name(name)?;
            let member = Member::find(common, &targets, member.clone()).await?;
            let given = key.as_deref().unwrap_or(name);
            let (consent, is_here) = match read_consent(given, &member.name, name)? {
                Some(consent) => (consent, false),
                None => (consent_of(&targets, given, &member.name, name).await?, true),
            };
            let act = Act::ListClient(name.clone(), consent);
            let changed = member.submit(&targets, &act, name).await?;
            let changed = Changed {
                key: Some(consent.key),
                ..changed
            };
            Output::new(common).document(&changed, Changed::table)?;
            if is_here {
                let name = &changed.name;
                say(format!(
                    "note: commands with --key {given} now sign as {name}"
                ));
            }
        }
        ClientCommand::Revoke { name, member } => {
            check_name(name)?;
            let member = Member::find(common, &targets, member.clone()).await?;
            let act = Act::StrikeClient(name.clone());
            let changed = member.submit(&targets, &act, name).await?;
            Output::new(common).document(&changed, Changed::table)?;
        }
    }
    Ok(())
}

/// The member that signs the change.
struct Member {
    /// The member's name on the ledger.
    name: String,
    identity: SecretKey,
    /// The names and keys of all members and clients, as they were before the change.
    named: Signers,
}

impl Member {
    async fn find(
        common: &Common,
        targets: &Targets,
        member: Option<String>,
    ) -> Result<Self, Failure> {
        check_format(targets, "named clients")?;
        let identity = Signing { key: None, member }.or_member(common, None)?;
        let (named, key) = (signers(targets).await?, identity.public());
        let mut members = named.signers.iter().filter(|it| it.client.is_none());
        let Some(found) = members.find(|it| it.key == key) else {
            return Err(Failure::refused(
                "only a voting member can manage clients, and the signer is not one",
                "name a voting member's directory with --dir",
            ));
        };
        Ok(Self {
            name: found.member.clone(),
            identity,
            named,
        })
    }

    /// Submits the operation `act`, which concerns this member's client called `name`.
    async fn submit(self, targets: &Targets, act: &Act, name: &str) -> Result<Changed, Failure> {
        let name = format!("{}/{name}", self.name);
        let submitted = submit_bytes(targets, self.identity, act.to_bytes()).await?;
        let listed = self.named.signers.iter().find(|it| it.name == name);
        match submitted.result.as_ref().ok_or_else(unreadable)?.code {
            0 => Ok(Changed {
                operation: act.name(),
                key: listed.map(|listed| listed.key),
                height: submitted.height,
                name,
            }),
            code => Err(refused(&name, code)),
        }
    }
}

fn refused(name: &str, code: u16) -> Failure {
    let list = || next!["list the named clients with ", on_ledger("client list")];
    if let Some(refusal) = ClientRefusal::of(code) {
        let next = match refusal {
            ClientRefusal::NameTaken => next![
                "choose another name, or first remove the existing client with ",
                on_member("client revoke NAME"),
            ],
            ClientRefusal::NoConsent => ask_for_consent(name),
            ClientRefusal::NoClient | _ => list(),
        };
        return Failure::refused(format!("{name}: {refusal}"), next);
    }
    let Some(refusal) = Refusal::of(code) else {
        return unreadable();
    };
    let next = if refusal == Refusal::Full {
        next![
            format!("a member can have {CLIENTS_PER_MEMBER_MAX} clients, so remove one with "),
            on_member("client revoke NAME"),
            ". If it has removed hundreds recently, wait until their transactions expire",
        ]
    } else if refusal == Refusal::KeyUsed {
        "a key can have only one name, so give a different KEY".into()
    } else {
        list()
    };
    Failure::refused(format!("{name}: {refusal}"), next)
}

fn ask_for_consent(signer: &str) -> NextStep {
    format!(
        "on the machine that has the key, run `consortium client consent {} --api URL`, then \
         repeat this command and give the line that it prints as the KEY argument",
        word(signer.as_ref())
    )
    .into()
}

fn check_name(name: &str) -> Result<(), Failure> {
    if is_signer_name(name) {
        Ok(())
    } else {
        Err(Failure::usage(
            format!("{name:?} is not a valid client name"),
            "use 1 to 64 bytes without '/', ',' or '#'. The name must not be 'everybody' or a \
             public key",
        ))
    }
}

/// Parses `text` as `KEY:SIGNATURE`. Returns `None` if it is the name of a local key instead.
fn read_consent(text: &str, member: &str, name: &str) -> Result<Option<Consent>, Failure> {
    let (key, signature) = text.split_once(':').unwrap_or((text, ""));
    let Ok(key) = key.parse::<PublicKey>() else {
        return Ok(None);
    };
    let signature = hex::decode(signature).ok();
    match signature.and_then(|bytes| bytes.try_into().ok().map(Signature)) {
        Some(signature) => Ok(Some(Consent { key, signature })),
        None => Err(Failure::usage(
            "a key can be added only with its holder's consent. Expected the key and the \
             holder's signature in the form KEY:SIGNATURE",
            ask_for_consent(&format!("{member}/{name}")),
        )),
    }
}

/// Signs a client's consent to its name, using the local key whose name is `file`.
async fn consent_of(
    targets: &Targets,
    file: &str,
    member: &str,
    name: &str,
) -> Result<Consent, Failure> {
    let rules = targets.rules().await?;
    // If the key does not exist, it is created. That is expected if it has the client's name. A
    // missing key with any other name may be a typo, so `client_key` prints a note.
    let secret = if file == name {
        Keystore::from_environment()?.key(file)?
    } else {
        client_key(file)?
    };
    Ok(Consent::make(rules.chain(), member, name, &secret))
}

async fn consent(
    common: &Common,
    targets: &Targets,
    signer: &str,
    file: Option<&str>,
) -> Result<(), Failure> {
    let Some((member, name)) = signer.split_once('/') else {
        let what = format!("{signer:?} is not of the form MEMBER/NAME");
        return Err(Failure::usage(what, "write for example alice/billing"));
    };
    check_name(name)?;
    let Consent { key, signature } =
        consent_of(targets, file.unwrap_or(name), member, name).await?;
    let consented = Consented {
        name: signer.to_owned(),
        key,
        consent: format!("{key}:{}", hex::encode(signature.0)),
    };
    Output::new(common).document(&consented, |it| it.consent.clone())?;
    say(format!(
        "next: send the line above to that member's operator, who runs `consortium client add {} \
         LINE --dir MEMBER_DIR`",
        word(name.as_ref())
    ));
    Ok(())
}

/// Returns the newest list of member and client names on which f + 1 members agree.
async fn signers(targets: &Targets) -> Result<Signers, Failure> {
    let ask = async |api: Api, limit| api.signers(limit).await;
    let is_same = |a: &Signers, b: &Signers| a.signers == b.signers;
    crate::cli::reads::agreed(targets, ask, |it| it.height, is_same).await
}

fn shown(found: &Signers) -> String {
    let rows = found.signers.iter().map(|signer| {
        let (key, since) = (signer.key.to_string(), signer.since.to_string());
        vec![signer.name.clone(), key, since]
    });
    table(&["name", "key", "since"], &rows.collect::<Vec<_>>())
}

impl Changed {
    fn table(&self) -> String {
        pairs(&[
            ("operation", self.operation.to_owned()),
            ("name", self.name.clone()),
            ("key", or_dash(self.key)),
            ("height", self.height.to_string()),
        ])
    }
}
