//! What an application adds to the commands that name, replace and revoke keys.

use std::fmt::Display;

use consortium_blocks::Genesis;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_membership::register::NameRequest;
use consortium_procedures::clients::Member;
use consortium_procedures::handover::Handover;
use consortium_procedures::home::Home;
use consortium_procedures::name_request;
use consortium_procedures::restore::clients::Outcome;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::target::Targets;

/// The application's part in `client` and `member identity`. The ledger passes a name from one key
/// to another, but an application may have bound data to the key itself.
pub trait Keys {
    /// Further subcommands of `client`.
    type ClientCommand: clap::Subcommand;
    /// The line that `client consent` prints.
    type Line: NameRequestLine;
    /// An event that a handover reports while it runs.
    type Event;
    /// The result of a handover.
    type HandedOver: Clone;
    /// Why a handover has failed.
    type Error: Display;

    /// Runs one of the further subcommands of `client`.
    async fn run_client(
        common: &Common,
        targets: &Targets,
        command: &Self::ClientCommand,
    ) -> Result<(), Failure>;

    /// Fails if this program cannot tell what the ledger of `targets` has bound to keys.
    fn check_ledger(_targets: &Targets) -> Result<(), Failure> {
        Ok(())
    }

    /// Returns the steps that pass a key's data on. `line` is the name request of a client's new
    /// key.
    fn handover(
        home: &Home,
        line: Option<Self::Line>,
    ) -> impl Handover<Event = Self::Event, Outcome = Self::HandedOver, Error = Self::Error>;

    /// Prints an event of a handover.
    fn note(event: Self::Event);

    /// Adds advice to the error of a handover.
    fn failure(error: Self::Error) -> Failure;

    /// Returns what people must know and do after a handover.
    fn aftermath(_handed_over: &Self::HandedOver) -> Aftermath {
        Aftermath::default()
    }

    /// Prepares the `identity` key of a partner that has joined, or has replaced a lost key.
    async fn after_partner_joins(_targets: &Targets, _identity: SecretKey) -> Result<(), Failure> {
        Ok(())
    }

    /// Cleans up after `member` has revoked its client's `key`, and returns the steps that remain.
    async fn after_revocation(
        _targets: &Targets,
        _member: &Member,
        _key: &PublicKey,
    ) -> Vec<String> {
        Vec::new()
    }

    /// Restores the access of `member`'s clients to their data, once they are registered again.
    async fn after_restore(
        _targets: &Targets,
        _home: &Home,
        _member: &Member,
        _restored: &Outcome,
    ) -> Result<(), Failure> {
        Ok(())
    }
}

/// What people must know and do after a key was replaced.
#[derive(Default, Serialize)]
pub struct Aftermath {
    /// The steps without which the replacement is unfinished.
    #[serde(skip)]
    pub remains: Vec<String>,
    /// The messages that end the command.
    #[serde(skip)]
    pub messages: Vec<String>,
    /// Further fields of the JSON output.
    #[serde(flatten)]
    pub fields: Map<String, Value>,
}

/// A key's request for its name, to which an application may add a part of its own.
pub trait NameRequestLine: Sized {
    /// Returns the line for the `name_request` of `secret`, on the ledger `chain` at about
    /// `height`.
    fn new(
        name_request: NameRequest,
        secret: &SecretKey,
        chain: &Digest,
        genesis: Option<&Genesis>,
        height: Height,
    ) -> Self;

    /// Parses a line that has `name_request`, or returns what is wrong with the rest of it.
    fn parse(name_request: NameRequest, text: &str) -> Result<Self, String>;

    /// Returns the name request alone.
    fn name_request(&self) -> NameRequest;

    /// Returns the line as it is printed.
    fn text(&self) -> String {
        name_request::line(&self.name_request())
    }

    /// Returns a note for the key's holder about the application's part.
    fn note(&self) -> Option<String> {
        None
    }

    /// Submits the application's part for the client `signer`, which has just been named. If that
    /// fails, it returns the step that remains. `is_repeatable` says whether the command can be run
    /// again, which also works for a client that may not submit.
    async fn announce(
        &self,
        _targets: &Targets,
        _signer: &str,
        _is_repeatable: bool,
    ) -> Option<String> {
        None
    }
}

impl NameRequestLine for NameRequest {
    fn new(name_request: Self, _: &SecretKey, _: &Digest, _: Option<&Genesis>, _: Height) -> Self {
        name_request
    }

    fn parse(name_request: Self, _: &str) -> Result<Self, String> {
        Ok(name_request)
    }

    fn name_request(&self) -> Self {
        *self
    }
}
