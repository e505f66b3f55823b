//! What `records` adds to the commands that name, replace and revoke keys: reading keys,
//! confidential spaces, private fields and agreements.

mod accept;
mod readers;

use clap::Subcommand;
use consortium_blocks::Genesis;
use consortium_business_procedures::agreements::withdraw_orphans;
use consortium_business_procedures::handover::{self, HandedOver, Spaces};
use consortium_business_procedures::name_request::{AnnounceError, ClientNameRequest};
use consortium_business_procedures::repair::Scope;
use consortium_business_procedures::restore::share_private_fields;
use consortium_business_procedures::{rulebook, survey};
use consortium_cli::shared::keys::{Aftermath, Keys, NameRequestLine};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::say;
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_datadir::shell_quoting::word;
use consortium_membership::register::NameRequest;
use consortium_procedures::clients::Member;
use consortium_procedures::handover::Handover;
use consortium_procedures::home::Home;
use consortium_procedures::restore::clients::Outcome;
use serde_json::{Map, json};

use self::accept::AcceptArgs;
use self::readers::ReadersArgs;
use crate::shared::Business;
use crate::shared::confidential::accept::{Request, remains};
use crate::shared::confidential::repair;
use crate::shared::confidential::{announce, blocked};
use crate::shared::explain::{Explain, Explained};

#[derive(Debug, Subcommand)]
pub(crate) enum ReaderCommand {
    /// List or change the keys that read private fields for the member in --dir.
    #[command(after_help = "Example:  consortium client readers --add billing --dir alice")]
    Readers(ReadersArgs),
    /// Accept a partner's new key for your private fields and confidential spaces.
    #[command(after_help = "Example:  consortium client accept bob/shop KEY --dir ledger/alice")]
    // The help lists it after the engine's `replace`.
    #[command(display_order = 5)]
    Accept(AcceptArgs),
}

impl Keys for Business {
    type ClientCommand = ReaderCommand;
    type Line = ReaderNameRequest;
    type Event = handover::Event;
    type HandedOver = HandedOver;
    type Error = handover::Error;

    async fn run_client(
        common: &Common,
        targets: &Targets,
        command: &ReaderCommand,
    ) -> Result<(), Failure> {
        match command {
            ReaderCommand::Readers(args) => args.run(common, targets).await,
            ReaderCommand::Accept(args) => args.run(common, targets).await,
        }
    }

    fn handover(
        home: &Home,
        line: Option<ReaderNameRequest>,
    ) -> impl Handover<Event = Self::Event, Outcome = HandedOver, Error = Self::Error> {
        Spaces::new(home).announcing(line.map(|line| line.0))
    }

    fn note(event: handover::Event) {
        repair::note_handover(event);
    }

    fn failure(error: handover::Error) -> Failure {
        error.explain()
    }

    fn aftermath(spaces: &HandedOver) -> Aftermath {
        let request = Request::of(&spaces.acceptance);
        Aftermath {
            remains: remains(spaces),
            messages: request.messages(),
            fields: Map::from_iter([("accept".to_owned(), json!(request))]),
        }
    }

    /// Announces its reading key, without which nobody could write a private field for it.
    async fn after_partner_joins(targets: &Targets, identity: SecretKey) -> Result<(), Failure> {
        announce(targets, identity).await?;
        Ok(())
    }

    async fn after_revocation(targets: &Targets, member: &Member, key: &PublicKey) -> Vec<String> {
        let follow_up = async {
            withdraw_orphans(targets, &member.identity, key, repair::note_withdrawal).await?;
            let spaces = survey::blocked_by(targets, key).await?;
            Ok(spaces.iter().map(blocked::problem).collect())
        };
        follow_up.await.unwrap_or_else(|Failure { what, .. }| {
            vec![format!(
                "check the key's spaces and agreements, which could not be read: {what}"
            )]
        })
    }

    async fn after_restore(
        targets: &Targets,
        home: &Home,
        member: &Member,
        restored: &Outcome,
    ) -> Result<(), Failure> {
        let identity = &member.identity;
        let repairs = repair::repair_spaces(targets, home, identity, Scope::Restored);
        let repaired = Box::pin(repairs).await;
        let repaired = repaired.and_then(|repairs| repair::conclude(&repairs.remains));

        // A space that waits for a partner must not hold up the private fields.
        let shared = share_private_fields(restored, targets, home, identity, &member.name);
        shared.await.explained()?;

        // The command fails anyway if a client lacks its name, and says how to get that back. A
        // space may be waiting for just that client.
        if !restored.waiting.is_empty() {
            return Ok(());
        }

        let checked = rulebook::check_not_lost(targets, home, &member.name);
        Box::pin(checked).await.explained()?;
        repaired
    }
}

/// A name request that can also announce the key's reading key.
pub(crate) struct ReaderNameRequest(ClientNameRequest);

impl NameRequestLine for ReaderNameRequest {
    fn new(
        name_request: NameRequest,
        secret: &SecretKey,
        chain: &Digest,
        genesis: Option<&Genesis>,
        height: Height,
    ) -> Self {
        Self(ClientNameRequest::with_reading_key(
            name_request,
            secret,
            chain,
            genesis,
            height,
        ))
    }

    fn parse(_: NameRequest, text: &str) -> Result<Self, String> {
        ClientNameRequest::parse(text)
            .map(Self)
            .map_err(|error| error.to_string())
    }

    fn name_request(&self) -> NameRequest {
        self.0.name_request
    }

    fn text(&self) -> String {
        self.0.to_string()
    }

    fn note(&self) -> Option<String> {
        let last = self.0.last_height()?;
        Some(format!(
            "note: the line also announces the reading key, up to the ledger's height {last} \
             (see --height)"
        ))
    }

    async fn announce(
        &self,
        targets: &Targets,
        signer: &str,
        is_repeatable: bool,
    ) -> Option<String> {
        let error = self.0.announce_reading_key(targets).await.err()?;
        let with_line = |option: String| {
            format!(
                "repeat this command with the line from `consortium client consent {}{option}`",
                word(signer.as_ref())
            )
        };
        let remedy = match &error {
            _ if !is_repeatable => {
                "run `consortium reading-key announce --key NAME` on its machine".to_owned()
            }
            AnnounceError::OtherHeight { height } => with_line(format!(" --height {height}")),
            AnnounceError::NotCarried | AnnounceError::NotSigned => with_line(String::new()),
            AnnounceError::Rejected { .. } => {
                "let it submit, and run `consortium reading-key announce --key NAME` on its machine"
                    .to_owned()
            }
            AnnounceError::NotShown | AnnounceError::Request(_) => "repeat this command".to_owned(),
        };
        let step = format!(
            "the reading key is not announced, because {}. If {signer} is to read confidential \
         spaces, {remedy}",
            terminal::line(&error.to_string())
        );

        // Nothing has failed if the holder did not ask for an announcement.
        if matches!(error, AnnounceError::NotCarried) {
            say(format!("note: {step}"));
            return None;
        }
        Some(step)
    }
}
