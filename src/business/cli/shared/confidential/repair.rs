//! `space repair`, and the text for the spaces that a repair leaves blocked.

use std::path::Path;

use consortium_business_procedures::handover;
use consortium_business_procedures::repair::{self, Cause, Error, Event, Remainder, Repair, Scope};
use consortium_business_procedures::survey::Lost;
use consortium_cli::shell::failure::{ErrorName, Exit, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_client::confidential::ConfidentialError;
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_datadir::shell_quoting;
use consortium_procedures::home::Home;
use consortium_records::is_for_fields;
use serde::Serialize;

use crate::shared::confidential::{accept, advice, blocked};
use crate::shared::explain::{Explain, Explained};
use crate::shared::private_fields::in_words;
use crate::shared::text::joined;

/// The output of `space repair`.
#[derive(Serialize)]
struct Repairs {
    repaired: Vec<String>,
    /// One sentence for each space that still needs a person.
    remains: Vec<String>,
}

pub(crate) async fn run(
    common: &Common,
    targets: &Targets,
    signing: &Signing,
    trusted: &[PublicKey],
) -> Result<(), Failure> {
    let signer = signing.or_member(common, None)?;
    let home = Home::from_environment(None);
    let trusted = trusted.to_vec();
    let outcome = repair_spaces(targets, &home, &signer, Scope::All { trusted }).await?;

    let repairs = Repairs {
        repaired: Vec::from_iter(
            outcome
                .repaired
                .iter()
                .map(|prefix| terminal::bytes(prefix)),
        ),
        remains: outcome.remains.iter().map(describe).collect(),
    };
    Output::new(common).document(&repairs, |repairs| {
        format!(
            "{} repaired, {} remaining",
            repairs.repaired.len(),
            repairs.remains.len()
        )
    })?;
    conclude(&outcome.remains)
}

/// Repairs the spaces of `signer` that are in `scope`, and prints a note for each.
pub(crate) async fn repair_spaces(
    targets: &Targets,
    home: &Home,
    signer: &SecretKey,
    scope: Scope,
) -> Result<repair::Repairs, Failure> {
    let report = &mut |event: Event| {
        note(&event);
        note_new_keys(&event);
    };
    let repair = Repair::new(targets, home, signer, scope, report)
        .await
        .explained()?;
    consortium_procedures::run(repair, report).await.explained()
}

/// Says what remains to be done, and fails if anything does.
pub(crate) fn conclude(remains: &[Remainder]) -> Result<(), Failure> {
    for remainder in remains {
        say(format!("next: {}", describe(remainder)));
    }

    if remains.is_empty() {
        return Ok(());
    }
    Err(unfinished())
}

pub(crate) fn unfinished() -> Failure {
    Failure::refused(
        ErrorName::RepairUnfinished,
        "not all spaces were repaired",
        "follow the steps above, and repeat this command",
    )
}

pub(crate) fn note(event: &Event) {
    match event {
        Event::UnreadableKey(error) => say(format!("note: {error}")),
        Event::Repaired { prefix, .. } if is_for_fields(prefix) => {}
        Event::Repaired {
            prefix, readers, ..
        } => say(format!(
            "note: repaired {}, whose readers are now {}",
            advice::word(prefix),
            terminal::line(&readers.join(", "))
        )),
        Event::Repeated {
            prefix,
            removed,
            missing,
        } => {
            let prefix = advice::word(prefix);
            say(format!(
                "note: started a new epoch in {prefix}, because the restore lost a change of its \
                 readers"
            ));
            for who in removed.iter().map(advice::name) {
                say(format!(
                    "note: removed {who} from {prefix}. If the rulebook names it, change that too"
                ));
            }
            for who in missing.iter().map(advice::name) {
                say(format!(
                    "note: {who} could read {prefix} before the restore. Add it again if it should"
                ));
            }
        }
    }
}

fn note_new_keys(event: &Event) {
    let Event::Repaired { prefix, lost, .. } = event else {
        return;
    };
    if is_for_fields(prefix) {
        return;
    }

    for Lost { who, new, .. } in lost {
        if let Some(new) = new {
            say(format!(
                "note: a reader has a new key, so each writer on another machine must run `{}` \
                 once",
                accept::command(who, new)
            ));
        }
    }
}

/// Returns one sentence that says why a space still needs a person, and what to do.
pub(crate) fn describe(remainder: &Remainder) -> String {
    if let Some(fields) = in_words(&remainder.prefix) {
        return describe_for_fields(&fields, &remainder.cause);
    }

    let prefix = advice::word(&remainder.prefix);
    let owner = &remainder.owner;

    let Failure { what, next, .. } = match &remainder.cause {
        Cause::Unrepairable(space) => return blocked::problem(space),
        Cause::Ungranted { who } => {
            let name = advice::name(who);
            return terminal::line(&format!(
                "{name} cannot read anything yet. If a restore has undone its removal, adopt a \
                 rulebook without it. Otherwise run `consortium space change {prefix} \
                 --add-readers {name}` with the key of {owner}, and add --from-now if it must not \
                 read the past"
            ));
        }
        Cause::NoManager => Failure::refused(
            ErrorName::KeyNotFound,
            format!("the key of its owner {owner} is not on this machine"),
            "run `consortium client accept` for a replaced key, or else `consortium space repair \
             --key NAME`, on the machine that has it",
        ),
        Cause::Unconfirmed { first, all } => unconfirmed(&prefix, first, all),
        Cause::JointOwners { waiting } => Failure::refused(
            ErrorName::RepairUnfinished,
            format!("it is owned jointly, and is {waiting}"),
            "ask the other owners to run the same command",
        ),
        Cause::AwaitsName { who } => Failure::refused(
            ErrorName::RepairUnfinished,
            format!(
                "the restore lost a change of its readers, which cannot be repeated while {who} \
                 has no name"
            ),
            "let nobody write to it, and repeat this command once that reader's company has run \
             `consortium client restore`. To remove the reader instead, run `consortium space \
             repair`",
        ),
        Cause::AwaitsOwners { waiting, removed } => Failure::refused(
            ErrorName::RepairUnfinished,
            format!("the restore lost a removal of readers, whose repetition is {waiting}"),
            format!(
                "let nobody write to it, and ask the other owners to run `consortium space \
                 repair`. If that finds nothing, they must run `consortium space change {prefix} \
                 --remove-readers {}`, or approve a rulebook that does so",
                joined(removed.iter().map(advice::name), ",")
            ),
        ),
        Cause::NeedsRulebook { removed } => Failure::refused(
            ErrorName::RepairUnfinished,
            format!(
                "the restored rulebook undoes the removal of {}",
                joined(removed, " and ")
            ),
            "new values are already safe, but the writers that know the space are blocked. Adopt \
             a rulebook that repeats the removal, and run `consortium space repair`",
        ),
        Cause::OtherSpace => Failure::refused(
            ErrorName::RepairUnfinished,
            "this machine remembers another space with that prefix, so the restore may have \
             brought back a removed one",
            format!(
                "let nobody write to it, check `consortium space readers {prefix}`, and run \
                 `consortium space trust {prefix}`. Then run `consortium space change {prefix}` \
                 with --remove-readers for those that must not read, or else with --new-epoch"
            ),
        ),
        // This machine has accepted the new key, and has not seen the latest list with the old one.
        Cause::Failed(Error::Confidential(error @ ConfidentialError::RevokedReader { .. })) => {
            let next = format!("check its readers with `consortium space trust {prefix}`");
            Failure::refused(ErrorName::ReaderRevoked, error, next)
        }
        Cause::Failed(Error::Confidential(error @ ConfidentialError::Changed { .. })) => {
            let next = format!(
                "ask the owner, outside the ledger, whether that is intended. If so, run \
                 `consortium client accept` for another replaced key, or else `consortium space \
                 trust {prefix}`"
            );
            Failure::refused(ErrorName::ReadersChanged, error, next)
        }
        Cause::Failed(error) => error.clone().explain(),
    };
    terminal::line(&format!("cannot repair {prefix}: {what}; {next}"))
}

/// Like [`describe`], for the space of the private `fields`, which users do not manage themselves.
fn describe_for_fields(fields: &str, cause: &Cause) -> String {
    let step = match cause {
        Cause::Failed(error) => {
            let Failure { what, next, .. } = error.clone().explain();
            format!("{what}; {next}")
        }
        Cause::Unconfirmed { first, .. } => format!(
            "if {} has a new key, get it from its company and run `consortium client accept \
             {} KEY`",
            first.who,
            advice::name(&first.who)
        ),
        Cause::Unrepairable(_)
        | Cause::Ungranted { .. }
        | Cause::NoManager
        | Cause::AwaitsName { .. }
        | Cause::AwaitsOwners { .. }
        | Cause::NeedsRulebook { .. }
        | Cause::OtherSpace
        | Cause::JointOwners { .. } => {
            "each company adds its own keys with `consortium client readers --add NAME`".to_owned()
        }
    };
    terminal::line(&format!("cannot update {fields}: {step}"))
}

fn unconfirmed(prefix: &str, first: &Lost, all: &[Lost]) -> Failure {
    // The ledger starts an epoch only if all lost readers are dealt with at once.
    let keys = all.iter().filter_map(|lost| Some(lost.new?.to_string()));
    let repair = format!("`consortium space repair --trust {}`", joined(keys, ","));

    let who = &first.who;
    let Some(new) = &first.new else {
        return Failure::refused(
            ErrorName::ReaderRevoked,
            format!("its reader {who} has no key any more"),
            format!("if it is to be removed, check each new key with its holder, and run {repair}"),
        );
    };

    let confirm = match all {
        [_] => format!(
            "the key is right, and run `{}` or {repair}",
            accept::command(who, new)
        ),
        _ => format!("the key is right, check the others likewise, and run {repair}"),
    };
    Failure::refused(
        ErrorName::ReadersChanged,
        format!("{who} now has the key {new}, which could then read the space's past"),
        format!(
            "ask its holder whether {confirm}. Otherwise run `consortium space change {prefix} \
             --remove-readers {}`",
            advice::name(who)
        ),
    )
}

/// Prints an event of the handover to a new key.
pub(crate) fn note_handover(event: handover::Event) {
    match event {
        handover::Event::Ending {
            agreement,
            proposer,
        } => say(terminal::line(&format!(
            "warning: the open agreement {agreement} has private fields for the old key, so \
             {proposer} must propose it again after this replacement"
        ))),
        handover::Event::NotAnnounced(error) => say(format!(
            "note: the reading key is not announced, because {}",
            terminal::line(&error.to_string())
        )),
        handover::Event::Withdrawn { agreement } => note_withdrawal(agreement),
        handover::Event::PassedOn {
            prefix,
            readers,
            key_file,
        } => say(terminal::line(&format!(
            "warning: the old key owned {prefix}, so it could have added readers or writers. The \
             readers are now {readers}. Before anyone writes again, check the writers too, and \
             remove each unexpected reader with `consortium space change {prefix} \
             --remove-readers READER --key {key}`",
            prefix = advice::word(&prefix),
            readers = readers.join(", "),
            key = shell_quoting::word(Path::new(&key_file))
        ))),
        handover::Event::Spaces(event) => note(&event),
    }
}

impl Explain for Error {
    fn explain(self) -> Failure {
        match self {
            Error::Unnamed => Failure::refused(
                ErrorName::UnnamedKey,
                self,
                "name the owner with --dir, --as MEMBER or --key NAME",
            ),
            Error::OtherKey { .. } => Failure::refused(
                ErrorName::KeyMismatch,
                terminal::line(&self.to_string()),
                next![
                    "the replacement may be unfinished, so ask the key's company, outside the \
                     ledger, to finish it, and then repeat this command. If it is finished, and \
                     the name and the key are right, do not accept the key in ",
                    on_ledger("client list"),
                    ", because someone else may have taken the name",
                ],
            ),
            Error::Stalled { .. } => Failure::new(
                Exit::TimedOut,
                ErrorName::NoProgress,
                self,
                "repeat this command",
            ),
            Error::Request(error) => error.into(),
            Error::Confidential(error) => error.explain(),
            Error::Rejected(rejection) => rejection.explain(),
        }
    }
}

impl Explain for handover::Error {
    fn explain(self) -> Failure {
        match self {
            handover::Error::Clients(error) => error.into(),
            handover::Error::Spaces(error) => error.explain(),
        }
    }
}

pub(crate) fn note_withdrawal(id: Digest) {
    say(format!(
        "note: withdrew the agreement {id}, whose proposer's key has lost its name"
    ));
}
