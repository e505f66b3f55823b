//! `desk setup`, with which a company gives its desk a name and all that it needs to read.

use clap::Args;
use consortium_business_procedures::name_request::ClientNameRequest;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::signing::client_key;
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::{packaged, terminal};
use consortium_desk::setup::{self, Error};
use consortium_membership::register::{NameRequest, is_signer_name};
use consortium_procedures::clients::Member;
use consortium_procedures::scopes::until_serving;
use serde_json::json;

use crate::shared::confidential::keyring_of;
use crate::shared::explain::Explain;

#[derive(Debug, Args)]
pub(super) struct SetupArgs {
    /// The output of `client consent`, if a new desk's key is on another machine or belongs to
    /// another user [default: create the key in $CONSORTIUM_HOME].
    consent: Option<String>,
    /// The name of the desk's key.
    #[arg(long, value_name = "NAME", default_value = "desk", value_parser = parse_name)]
    client: String,
    /// The member to act as, if --dir is a `dev` ledger.
    #[arg(long = "as", value_name = "MEMBER")]
    member: Option<String>,
}

impl SetupArgs {
    pub(super) async fn run(&self, common: &Common) -> Result<(), Failure> {
        let targets = Targets::find(common)?;
        let signing = Signing {
            key: None,
            member: self.member.clone(),
        };
        let identity = signing.or_member(common, None)?;
        until_serving(&targets).await;
        let member = Member::of(&targets, &identity).await?;
        let keyring = keyring_of(&targets, identity).await?;

        let name_request = self.name_request(&targets, &member).await?;
        let set_up = setup::run(
            &targets,
            &member,
            &keyring,
            &self.client,
            name_request.as_ref(),
        );
        let missing = Box::pin(set_up).await.map_err(explain)?;

        let name = member.full_name(&self.client);
        let document = json!({"name": name, "missing": missing});
        let name = terminal::line(&name);
        Output::new(common).document(&document, |_| {
            format!("{name} can sign, and reads the company's private fields")
        })?;

        for space in missing {
            say(format!(
                "next: the desk cannot read '{space}' yet, so propose a rulebook that lists {name} \
                 among its readers"
            ));
        }
        Ok(())
    }

    /// Returns `None` if the desk has its name, and its key is not on this machine.
    async fn name_request(
        &self,
        targets: &Targets,
        member: &Member,
    ) -> Result<Option<ClientNameRequest>, Failure> {
        let name = &self.client;
        if let Some(line) = &self.consent {
            return ClientNameRequest::parse(line).map(Some).map_err(|error| {
                let next = "give the line that `consortium client consent COMPANY/desk --genesis \
                            FILE` prints on the desk's machine";
                Failure::usage(ErrorName::NoConsent, error, next)
            });
        }

        let named = member.key_of(name);
        if named.is_some() && !packaged::keystore()?.names().contains(name) {
            return Ok(None);
        }
        let secret = client_key(name)?;
        if named.is_some_and(|key| key != secret.public()) {
            return Ok(None);
        }

        let chain = targets.chain().await?;
        Ok(Some(ClientNameRequest::with_reading_key(
            NameRequest::make(&chain, &member.name, name, &secret),
            &secret,
            &chain,
            targets.genesis.as_ref(),
            member.named.height,
        )))
    }
}

fn parse_name(name: &str) -> Result<String, &'static str> {
    if !is_signer_name(name) {
        return Err("give a client's name without its company, such as desk");
    }
    Ok(name.to_owned())
}

fn explain(error: Error) -> Failure {
    let next = match error {
        Error::Name(error) => return error.into(),
        Error::Scopes(error) => return error.into(),
        Error::Readers(error) => return error.explain(),
        Error::Announcement(_) => "start the desk, which announces it, and repeat this command",
        Error::Rulebook(_) => "repeat this command with the release that the members run",
    };
    Failure::refused(ErrorName::DeskFailed, error, next)
}
