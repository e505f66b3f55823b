//! The `client` commands, with which a member gives names to its client keys.
//!
//! A key can be named only with its signed name request, so that a member cannot claim someone
//! else's key. If the key is on another machine, `client consent` creates the request there and the
//! secret never moves. See `docs/operate/members.md`.

mod consent;

mod replace;
mod restore;
mod rights;
mod scopes;

use std::ops::Deref;

use clap::Subcommand;
use consortium_blocks::WriteLimit;
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_datadir::member_dir::read_genesis;
use consortium_engine_client::Keystore;
use consortium_membership::register::{
    Act, CLIENTS_PER_MEMBER_MAX, ClientRefusal, Refusal, is_signer_name,
};
use consortium_procedures::client_changes::{Change, Record};
use consortium_procedures::client_rights::set_limit;
use consortium_procedures::clients;
use consortium_procedures::votes::check_format;
use serde::Serialize;

use self::consent::{ConsentArgs, ask_for_name_request};
use self::rights::RightsArgs;
use self::scopes::May;
use crate::shared::keys::{Keys, NameRequestLine};
use crate::shared::membership::submit_operation::unreadable;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger, on_member};
use crate::shell::options::{Common, Signing};
use crate::shell::output::{Output, or_dash, pairs, say, warn};
use crate::shell::target::Targets;

#[derive(Debug, Subcommand)]
pub(crate) enum ClientCommand<X: Subcommand> {
    /// Register a key as a client of the member in --dir. It then signs as MEMBER/NAME.
    #[command(
        after_help = "Example:  consortium client add billing --writes invoices/ --dir alice"
    )]
    Add {
        /// The name to give the client.
        name: String,
        /// A key in $CONSORTIUM_HOME (created on first use), or the output of `client consent`
        /// [default: NAME].
        key: Option<String>,
        #[command(flatten)]
        rights: RightsArgs,
        /// The member to act as, if --dir is a `dev` ledger.
        #[arg(long = "as", value_name = "MEMBER")]
        member: Option<String>,
    },
    /// Replace what a client may read and write.
    #[command(after_help = "Example:  consortium client allow billing --reads all --dir alice")]
    Allow {
        /// The client's name.
        name: String,
        #[command(flatten)]
        rights: RightsArgs,
        /// The member to act as, if --dir is a `dev` ledger.
        #[arg(long = "as", value_name = "MEMBER")]
        member: Option<String>,
    },
    #[command(flatten)]
    More(X),
    /// Give a client a new key, and keep its name, scopes, limit and access to private data.
    #[command(after_help = "Example:  consortium client replace billing --dir ledger/alice")]
    Replace {
        /// The client's name.
        name: String,
        /// The output of `client consent` for the new key [default: replace the key's file in
        /// $CONSORTIUM_HOME].
        consent: Option<String>,
        /// The member to act as, if --dir is a `dev` ledger.
        #[arg(long = "as", value_name = "MEMBER")]
        member: Option<String>,
    },

    /// Revoke a client's name. Its key loses the rights that came with the name.
    #[command(after_help = "Example:  consortium client revoke billing --dir ledger/alice")]
    Revoke {
        /// The client's name.
        name: String,
        /// The member to act as, if --dir is a `dev` ledger.
        #[arg(long = "as", value_name = "MEMBER")]
        member: Option<String>,
    },
    /// Give the member's clients their old names on a ledger that `restore` created.
    #[command(after_help = "Example:  consortium client restore --dir alice")]
    Restore(restore::RestoreArgs),
    /// List the names and keys of all members and their clients.
    #[command(after_help = "Example:  consortium client list -o json")]
    List,
    /// Print a local key with its request for a name, for the member's `client add`.
    #[command(
        after_help = "Example:  consortium client consent alice/billing --genesis genesis.json"
    )]
    Consent(ConsentArgs),
}

/// The output of `client add`, `client replace` and `client revoke`.
#[derive(Serialize)]
pub(crate) struct Changed {
    operation: &'static str,
    name: String,
    key: Option<PublicKey>,
    height: Height,
    /// The limit of a client that was added, which may remain from an earlier key of its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    writes: Option<WriteLimit>,
    /// The steps that someone still has to take.
    remains: Vec<String>,
}

pub(crate) async fn run<K: Keys>(
    common: &Common,
    command: &ClientCommand<K::ClientCommand>,
) -> Result<(), Failure> {
    // A key without a name has no access yet, so its request must not need a member.
    if let ClientCommand::Consent(args) = command
        && let Some(path) = &common.genesis
    {
        return args.run_offline::<K::Line>(common, &read_genesis(path)?);
    }

    if let ClientCommand::Allow { rights, .. } = command
        && !rights.is_given()
    {
        return Err(Failure::usage(
            ErrorName::MissingArgument,
            "'client allow' needs the client's new rights",
            "add --reads, --writes or both, as in --reads all --writes invoices/",
        ));
    }

    let targets = Targets::find(common)?;
    match command {
        ClientCommand::Restore(args) => restore::run::<K>(common, &targets, args).await?,
        ClientCommand::More(command) => K::run_client(common, &targets, command).await?,
        ClientCommand::List => {
            let found = targets.signers().await?;
            scopes::print_list(common, &targets, &found).await?;
        }
        ClientCommand::Consent(args) => args.run::<K::Line>(common, &targets).await?,
        ClientCommand::Allow {
            name,
            rights,
            member,
        } => {
            let may = rights.scopes()?;
            let member = Member::find(common, &targets, member.clone()).await?;
            member
                .allow(common, &targets, name, may.as_ref(), rights)
                .await?;
        }
        ClientCommand::Add {
            name,
            key,
            rights,
            member,
        } => {
            check_name(name)?;
            let may = rights.scopes()?;
            let member = Member::find(common, &targets, member.clone()).await?;

            let given = key.as_deref().unwrap_or(name);
            let (line, is_here) = match consent::parse::<K::Line>(given, &member.name, name)? {
                Some(line) => (line, false),
                None => (
                    consent::of_local(&targets, given, &member, name).await?,
                    true,
                ),
            };
            let name_request = line.name_request();

            let is_repeatable = rights.is_given();
            let full_name = format!("{}/{name}", member.name);
            let announce = async || line.announce(&targets, &full_name, is_repeatable).await;

            match member.key_of(name) {
                // An earlier attempt may have been interrupted before it set the scopes.
                Some(key) if key == name_request.key && is_repeatable => {
                    member
                        .allow(common, &targets, name, may.as_ref(), rights)
                        .await?;
                    if let Some(step) = announce().await {
                        say(format!("next: {step}"));
                    }
                    return Ok(());
                }
                // The ledger will reject this name, so the limit of its key must stay as it is.
                Some(_) => {}
                None => rights.apply_limit(&targets, &member, name).await?,
            }

            let identity = member.identity.clone();
            let act = Act::ListClient(name.clone(), name_request);
            let changed = member.submit(&targets, &act, name).await?;
            let mut changed = Changed {
                key: Some(name_request.key),
                writes: rights.limit_in_effect(&targets, &name_request.key).await,
                ..changed
            };

            match may {
                Some(May(may)) => scopes::grant(&targets, &identity, name_request.key, may).await?,
                None => scopes::note_lack(&targets, name).await,
            }
            rights.note_narrow_reads(name);

            changed.remains.extend(announce().await);
            changed.print(common)?;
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
            let limit = match member.key_of(name) {
                Some(key) => scopes::limit_of(&targets, &key).await,
                None => None,
            };

            member.revoke::<K>(&targets, name).await?.print(common)?;

            // The ledger would keep the limit for the name's next key, but its room for limits is
            // bounded.
            if limit.is_some() {
                let lifted = set_limit(&targets, &member.identity, name, None).await;
                let signer = format!("{}/{name}", member.name);
                lifted.map_err(|error| rights::explain(error, &signer))?;
            }
        }
        ClientCommand::Replace {
            name,
            consent,
            member,
        } => {
            check_name(name)?;
            let member = Member::find(common, &targets, member.clone()).await?;
            replace::run::<K>(common, &targets, member.0, name, consent.as_deref()).await?;
        }
    }

    Ok(())
}

/// The member that signs the change.
pub struct Member(clients::Member);

impl Deref for Member {
    type Target = clients::Member;

    fn deref(&self) -> &clients::Member {
        &self.0
    }
}

impl Member {
    /// Returns the member that `member` names, or else the one in `--dir`.
    pub async fn find(
        common: &Common,
        targets: &Targets,
        member: Option<String>,
    ) -> Result<Self, Failure> {
        check_format(targets, "named clients")?;
        let identity = Signing { key: None, member }.or_member(common, None)?;

        scopes::until_serving(targets).await;
        Ok(Self(clients::Member::of(targets, &identity).await?))
    }

    /// Records a change to the client `name`, so that `client restore` can repeat it. The ledger
    /// already has the change, so a failure is only a warning.
    pub async fn record(&self, targets: &Targets, name: &str, change: Change, height: Height) {
        let record = Record {
            client: self.full_name(name),
            change,
            height,
        };
        let saved = async {
            let chain = targets.chain().await?;
            Ok(record.save(&Keystore::from_environment()?, &chain)?)
        };

        if let Err(Failure { what, .. }) = saved.await {
            warn(&format!(
                "a restore from an earlier state would undo this change, because it could not be \
                 recorded: {what}"
            ));
        }
    }

    /// Revokes a client first, because that may be urgent, and then deals with the consequences.
    async fn revoke<K: Keys>(&self, targets: &Targets, name: &str) -> Result<Changed, Failure> {
        let act = Act::StrikeClient(name.into());
        let mut changed = match self.submit(targets, &act, name).await {
            // An earlier attempt may have been interrupted before it dealt with the consequences.
            Err(failure) => self.revocation(targets, name).await.ok_or(failure)?,
            Ok(changed) => changed,
        };

        if let Some(key) = &changed.key {
            self.record(targets, name, Change::Revoked(*key), changed.height)
                .await;
            changed.remains = K::after_revocation(targets, self, key).await;
        }

        Ok(changed)
    }

    /// Returns the revocation of the client `name`, if it has had no key since then.
    async fn revocation(&self, targets: &Targets, name: &str) -> Option<Changed> {
        let full_name = format!("{}/{name}", self.name);
        let log = targets.ballots(true).await.ok()?;
        let (height, key) = log.clients.iter().rev().find_map(|entry| {
            let rest = entry.what.strip_prefix("client_revoked ")?;
            let (key, _) = rest
                .split_once(' ')
                .filter(|(_, revoked)| *revoked == full_name)?;
            Some((entry.height, key.parse::<PublicKey>().ok()?))
        })?;

        if targets.signers().await.ok()?.key_of(&full_name).is_some() {
            return None;
        }

        say("note: the ledger already has this change");
        Some(Changed {
            operation: Act::StrikeClient(name.into()).name(),
            name: full_name,
            key: Some(key),
            height,
            writes: None,
            remains: Vec::new(),
        })
    }

    async fn allow(
        &self,
        common: &Common,
        targets: &Targets,
        name: &str,
        may: Option<&May>,
        rights: &RightsArgs,
    ) -> Result<(), Failure> {
        let client = name;
        let key = self.key_of(name);
        let name = format!("{}/{client}", self.name);
        let list = next!["list the named clients with ", on_ledger("client list")];
        let key = key.ok_or_else(|| {
            Failure::refused(
                ErrorName::NoClient,
                format!("there is no client {name}"),
                list,
            )
        })?;

        rights.apply_limit(targets, self, client).await?;
        let may = match may {
            Some(May(may)) => {
                scopes::grant(targets, &self.identity, key, may.clone()).await?;
                may.clone()
            }
            None => scopes::of(targets, &name).await?,
        };

        let writes = rights.limit_in_effect(targets, &key).await;
        let allowed = serde_json::json!({ "name": name, "key": key, "may": may, "writes": writes });
        let mut rows = vec![("name", name), ("may", or_dash(may))];
        rows.extend(writes.map(|limit| ("writes", limit.to_string())));
        Output::new(common).document(&allowed, |_| pairs(&rows))
    }

    /// Submits the operation `act`, which concerns this member's client called `name`.
    pub(crate) async fn submit(
        &self,
        targets: &Targets,
        act: &Act,
        name: &str,
    ) -> Result<Changed, Failure> {
        Ok(Changed {
            operation: act.name(),
            name: self.full_name(name),
            key: self.key_of(name),
            height: self.0.submit(targets, act, name).await?,
            writes: None,
            remains: Vec::new(),
        })
    }
}

impl From<clients::Error> for Failure {
    fn from(error: clients::Error) -> Self {
        match error {
            clients::Error::NotAMember => Self::refused(
                ErrorName::NotAMember,
                error,
                "name a voting member's directory with --dir",
            ),
            clients::Error::Refused { name, code } => refused(&name, code),
            clients::Error::Unreadable => unreadable(),
            clients::Error::Request(error) => error.into(),
        }
    }
}

fn refused(name: &str, code: u16) -> Failure {
    let list = || next!["list the named clients with ", on_ledger("client list")];
    if let Some(refusal) = ClientRefusal::of(code) {
        let next = match refusal {
            ClientRefusal::NameTaken => next![
                "choose another name, or give the existing client a new key with ",
                on_member("client replace NAME"),
            ],
            ClientRefusal::NoConsent => ask_for_name_request(name),
            ClientRefusal::NoClient | _ => list(),
        };
        return Failure::refused(
            ErrorName::of_result(code),
            format!("{name}: {refusal}"),
            next,
        );
    }

    let Some(refusal) = Refusal::of(code) else {
        return unreadable();
    };
    let next = if refusal == Refusal::Full {
        next![
            format!(
                "a member can have {CLIENTS_PER_MEMBER_MAX} clients, or 128 below format 5 or if \
                 the other members have filled the ledger's room, so remove one with "
            ),
            on_member("client revoke NAME"),
            ". If it has removed hundreds recently, wait until their transactions expire",
        ]
    } else if refusal == Refusal::KeyUsed {
        "a key can have only one name, so use another key, or another CONSORTIUM_HOME".into()
    } else {
        list()
    };
    Failure::refused(
        ErrorName::of_result(code),
        format!("{name}: {refusal}"),
        next,
    )
}

/// Fails if `name` cannot be the name of a client.
pub fn check_name(name: &str) -> Result<(), Failure> {
    if is_signer_name(name) {
        Ok(())
    } else {
        Err(Failure::usage(
            ErrorName::InvalidName,
            format!("{name:?} is not a valid client name"),
            "use 1 to 64 bytes without '/', ',' or '#'. The name must not be 'everybody' or a \
             public key",
        ))
    }
}

impl Changed {
    fn print(&self, common: &Common) -> Result<(), Failure> {
        Output::new(common).document(self, Self::table)?;
        for step in &self.remains {
            say(format!("next: {step}"));
        }
        Ok(())
    }

    fn table(&self) -> String {
        let mut rows = vec![
            ("operation", self.operation.to_owned()),
            ("name", self.name.clone()),
            ("key", or_dash(self.key)),
            ("height", self.height.to_string()),
        ];

        rows.extend(
            self.writes
                .iter()
                .map(|limit| ("writes", limit.to_string())),
        );
        pairs(&rows)
    }
}
