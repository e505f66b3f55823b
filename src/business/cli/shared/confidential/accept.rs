//! The request to run `client accept` that a company prints after it has replaced a key.

use std::collections::BTreeSet;

use consortium_business_procedures::accept::Acceptance;
use consortium_business_procedures::handover::HandedOver;
use consortium_business_procedures::repair::NewKey;
use consortium_cli::shell::terminal;
use consortium_crypto::PublicKey;
use consortium_records::{Who, is_for_fields};
use serde::Serialize;

use crate::shared::confidential::{advice, blocked, repair};
use crate::shared::text::joined;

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
    let waiting = waiting.iter().filter(|space| !is_for_fields(&space.prefix));
    steps.extend(waiting.map(blocked::problem));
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

    pub(crate) fn messages(&self) -> Vec<String> {
        let command = &self.command;
        let mut messages = Vec::new();
        if !self.partners.is_empty() {
            messages.push(format!(
                "next: send this command to {}, outside the ledger, so that they know that the key \
                 is yours: `{command}`",
                terminal::line(&joined(&self.partners, ", "))
            ));
        }
        if self.is_needed {
            messages.push(format!(
                "note: if another of your machines writes to this key's confidential spaces, run \
                 `{command}` there"
            ));
        }
        messages
    }
}
