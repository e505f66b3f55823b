//! `client readers`, with which a company says which of its keys read its private fields.

use clap::Args;
use consortium_business_procedures::restore::READS_PRIVATE_FIELDS;
use consortium_cli::commands::client::{Member, check_name};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger, on_member};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, say, table};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::{lists, packaged, terminal};
use consortium_procedures::client_changes::{Change, UNKNOWN_HEIGHT};
use consortium_records::{Query, Who};
use serde_json::json;

use crate::shared::confidential::{announce, keyring_of};
use crate::shared::explain::Explained;

#[derive(Debug, Args)]
pub(crate) struct ReadersArgs {
    /// Let these clients read and write private fields, including the earlier ones.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    add: Vec<String>,
    /// Stop these clients from reading private fields that are written from now on.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    remove: Vec<String>,
    /// The member to act as, if --dir is a `dev` ledger.
    #[arg(long = "as", value_name = "MEMBER")]
    member: Option<String>,
}

impl ReadersArgs {
    pub(super) async fn run(&self, common: &Common, targets: &Targets) -> Result<(), Failure> {
        let member = Member::find(common, targets, self.member.clone()).await?;
        let add = clients(&member, &self.add)?;
        let remove = clients(&member, &self.remove)?;
        if let Some(who) = add.iter().find(|who| remove.contains(who)) {
            let what = format!("{who} cannot be both added and removed");
            return Err(Failure::usage(
                ErrorName::ConflictingOptions,
                what,
                "name it in only one option",
            ));
        }

        let keyring = keyring_of(targets, member.identity.clone()).await?;
        if !add.is_empty() || !remove.is_empty() {
            announce_local(targets, &member, &add).await?;
            let changed = keyring.change_company_readers(&add, &remove).await;

            let now = keyring.client().query(Query::rulebook()).await;
            let height = now.map_or(UNKNOWN_HEIGHT, |page| page.height);
            let record = async |clients: &[Who], change: Change| {
                for who in clients {
                    if let Who::Client(_, name) = who {
                        member.record(targets, name, change.clone(), height).await;
                    }
                }
            };

            // The list may have changed although one of the spaces has failed.
            record(&remove, Change::Withdrawn(READS_PRIVATE_FIELDS.into())).await;
            changed.explained()?;
            record(&add, Change::Granted(READS_PRIVATE_FIELDS.into())).await;
        }

        let readers = keyring.company_readers(&member.name).await.explained()?;
        let document = json!({"member": member.name, "readers": readers});
        Output::new(common).document(&document, |_| {
            let row = |who: &Who| vec![terminal::line(&who.to_string())];
            table(&["reader"], &Vec::from_iter(readers.iter().map(row)))
        })?;

        if !remove.is_empty() {
            say("note: a removed key can still read the private fields that were written so far");
        }
        Ok(())
    }
}

/// Converts `names`, which may begin with the member's name, to clients of `member`.
fn clients(member: &Member, names: &[String]) -> Result<Vec<Who>, Failure> {
    let own = format!("{}/", member.name);
    let mut clients = Vec::new();
    for name in names {
        let name = name.strip_prefix(&own).unwrap_or(name);
        if name.contains('/') || name == member.name && member.key_of(name).is_none() {
            return Err(Failure::usage(
                ErrorName::NoClient,
                terminal::line(&format!("{name} is not a client of {}", member.name)),
                next![
                    "a company names only its own clients, and its identity key always reads. \
                     List the clients with ",
                    on_ledger("client list")
                ],
            ));
        }

        check_name(name)?;
        clients.push(Who::Client(member.name.clone(), name.to_owned()));
    }
    Ok(clients)
}

/// Announces the reading keys of those `added` clients whose keys are on this machine.
async fn announce_local(targets: &Targets, member: &Member, added: &[Who]) -> Result<(), Failure> {
    let keystore = packaged::keystore()?;
    for who in added {
        let Who::Client(_, name) = who else {
            continue;
        };
        let Some(key) = member.key_of(name) else {
            return Err(Failure::refused(
                ErrorName::NoClient,
                terminal::line(&format!("there is no client {who}")),
                next!["name its key first, with ", on_member("client add NAME")],
            ));
        };

        if keystore.names().contains(name)
            && let Ok(secret) = keystore.key(name)
            && secret.public() == key
        {
            announce(targets, secret).await?;
        }
    }
    Ok(())
}
