//! `client accept`, which accepts another party's new key in confidential spaces.

use bytes::Bytes;
use clap::Args;
use consortium_business_procedures::accept::Accept;
use consortium_business_procedures::repair::{Cause, Event, NewKey, Remainder};
use consortium_business_procedures::survey::Remedy;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_crypto::PublicKey;
use consortium_procedures::home::Home;
use consortium_records::{Who, is_for_fields};
use serde::Serialize;

use crate::shared::confidential::{advice, blocked, repair};
use crate::shared::explain::Explained;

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

impl Accepted {
    fn text(&self) -> String {
        let mut lines = Vec::new();
        if self.remains.is_empty() {
            lines.push(format!("accepted the new key of {}", self.name));
        }

        // The spaces of private fields are not counted, so there may be nothing to report.
        let repaired = self.repaired.len();
        let accepted = self.accepted.len();
        let remaining = self.remains.len();
        if repaired + accepted + remaining > 0 {
            lines.push(format!(
                "confidential spaces: {repaired} repaired, {accepted} accepted, {remaining} \
                 remaining"
            ));
        }
        lines.join("\n")
    }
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

        let accept = Accept {
            ledger: targets,
            home: &home,
            signer: &signer,
        };
        let report = &mut |event: Event| repair::note(&event);
        let done = Box::pin(accept.run(new, None, report)).await.explained()?;

        let shown = |prefix: &Bytes| terminal::bytes(prefix);
        let accepted = Accepted {
            name: self.reader.to_string(),
            key: self.new_key,
            repaired: done.repairs.repaired.iter().map(shown).collect(),
            accepted: done.accepted.iter().map(shown).collect(),
            waiting: Vec::from_iter(done.waiting.iter().map(|space| shown(&space.prefix))),
            remains: done.repairs.remains.iter().map(repair::describe).collect(),
        };
        Output::new(common).document(&accepted, Accepted::text)?;

        for space in done
            .waiting
            .iter()
            .filter(|space| !is_for_fields(&space.prefix))
        {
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
