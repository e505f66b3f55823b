//! `client accept`, and the request to run it that a company prints after it has replaced a key.

use std::collections::BTreeSet;

use bytes::Bytes;
use clap::Args;
use consortium_procedures::accept::{Accept, Acceptance};
use consortium_procedures::handover::HandedOver;
use consortium_procedures::home::Home;
use consortium_procedures::repair::{Cause, Event, NewKey, Remainder};
use consortium_procedures::survey::Remedy;
use serde::Serialize;

use crate::application::records::Who;
use crate::cli::args::Common;
use crate::cli::shared::confidential::{advice, blocked, repair};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::output::{Output, say};
use crate::cli::shell::signing::Signing;
use crate::cli::shell::target::Targets;
use crate::cli::shell::terminal;
use crate::crypto::PublicKey;

#[derive(Debug, Args)]
pub(crate) struct AcceptArgs {
    /// The member or client that has a new key, such as bob or bob/shop.
    reader: Who,
    /// The new public key. Get it from the reader's company, and never from the ledger.
    #[arg(value_name = "KEY")]
    new_key: PublicKey,
    #[command(flatten)]
    signing: Signing,
}

/// The output of `client accept`.
#[derive(Serialize)]
struct Accepted {
    name: String,
    key: PublicKey,
    /// The signer's spaces in which the new key has taken the old one's place.
    repaired: Vec<String>,
    /// The spaces that this machine remembers, and in which it now expects the new key.
    accepted: Vec<String>,
    /// The spaces whose owners have yet to accept the key.
    waiting: Vec<String>,
    remains: Vec<String>,
}

impl AcceptArgs {
    pub(crate) async fn run(&self, common: &Common, targets: &Targets) -> Result<(), Failure> {
        targets.need_genesis()?;
        let signer = self.signing.or_member(common, None)?;
        let home = Home::from_environment(common.dir.as_deref());
        let new = NewKey {
            who: self.reader.clone(),
            key: self.new_key,
        };

        let accept = Accept::new(targets, &home, &signer, new, None).await?;
        let report = &mut |event: Event| repair::note(&event);
        let done = consortium_procedures::run(accept, report).await?;

        let shown = |prefix: &Bytes| terminal::bytes(prefix);
        let accepted = Accepted {
            name: self.reader.to_string(),
            key: self.new_key,
            repaired: done.repairs.repaired.iter().map(shown).collect(),
            accepted: done.accepted.iter().map(shown).collect(),
            waiting: Vec::from_iter(done.waiting.iter().map(|space| shown(&space.prefix))),
            remains: done.repairs.remains.iter().map(repair::describe).collect(),
        };
        Output::new(common).document(&accepted, |accepted| {
            format!(
                "{} repaired, {} accepted, {} remaining",
                accepted.repaired.len(),
                accepted.accepted.len(),
                accepted.remains.len()
            )
        })?;

        for space in &done.waiting {
            if space.remedy == Remedy::Repair {
                say(terminal::line(&format!(
                    "note: {} rejects writes until its owner {} has accepted the key too",
                    advice::word(&space.prefix),
                    space.owner
                )));
            } else {
                say(format!("note: {}", blocked::problem(space)));
            }
        }
        for step in &accepted.remains {
            say(format!("next: {step}"));
        }

        // One of several owners must be the first, and has then done its part.
        let is_for_others = |left: &Remainder| matches!(left.cause, Cause::JointOwners { .. });
        if done.repairs.remains.iter().all(is_for_others) {
            return Ok(());
        }
        Err(repair::unfinished())
    }
}

pub(crate) fn command(who: &Who, key: &PublicKey) -> String {
    terminal::line(&format!(
        "consortium client accept {} {key}",
        advice::name(who)
    ))
}

/// Returns one sentence for each step that the spaces still need after a replacement.
pub(crate) fn remains(spaces: &HandedOver) -> Vec<String> {
    let mut steps = Vec::new();
    if spaces.lacks_reading_key {
        let step = "on the new key's machine, run `consortium reading-key announce --key NAME`";
        steps.push(step.to_owned());
    }

    let Acceptance {
        repairs, waiting, ..
    } = &spaces.acceptance;
    steps.extend(repairs.remains.iter().map(repair::describe));
    steps.extend(waiting.iter().map(blocked::problem));
    steps
}

/// The command that accepts a new key, and the members that must run it.
#[derive(Serialize)]
pub(crate) struct Request {
    command: String,
    partners: BTreeSet<String>,
    /// Whether the key reads any space that this machine or a partner writes to.
    #[serde(skip)]
    is_needed: bool,
}

impl Request {
    pub(crate) fn of(acceptance: &Acceptance) -> Self {
        let NewKey { who, key } = &acceptance.new;
        Self {
            command: command(who, key),
            partners: acceptance.partners.clone(),
            is_needed: !acceptance.partners.is_empty() || !acceptance.accepted.is_empty(),
        }
    }

    pub(crate) fn print(&self) {
        let command = &self.command;
        if !self.partners.is_empty() {
            let partners = Vec::from_iter(self.partners.iter().map(String::as_str));
            say(format!(
                "next: send this command to {}, outside the ledger, so that they know that the key \
                 is yours: `{command}`",
                terminal::line(&partners.join(", "))
            ));
        }
        if self.is_needed {
            say(format!(
                "note: if another of your machines writes to this key's confidential spaces, run \
                 `{command}` there"
            ));
        }
    }
}
