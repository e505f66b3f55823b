//! The `forget` command. See `docs/use/forgetting.md`.

use clap::Args;
use consortium_api::Wait;
use consortium_business_procedures::documents::erase::{self, Gap, Kept};
use consortium_cli::shared::error_probability;
use consortium_cli::shared::membership::vote::Preview;
use consortium_cli::shared::outcome::{Kind, describe, table_with};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{say, warn};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_cli::shell::values::key_of;
use consortium_client::entries::ErasableParts;

use crate::shared::application_ballot::move_application;
use crate::shared::document_report::how_to_erase;
use crate::shared::rejection::judge;
use crate::shared::text::joined;
use crate::shared::writer::Writer;

const ERASING: &str = "note: running members erase the values now, and offline members erase \
                       them when they return. Archived copies are erased by the next `consortium \
                       archive`";
const OTHER_ERASERS: &str = "for private fields, ask another of their readers to run this command. \
                             Any member can also put an erasure to a ballot with `forget --vote`, \
                             or sponsor this company with `member sponsor`";

#[derive(Debug, Args)]
pub(crate) struct ForgetArgs {
    /// A key in a forgettable space, or a record with erasable private fields.
    #[arg(id = "entry", value_name = "KEY")]
    key: String,
    /// Read KEY as hexadecimal.
    #[arg(long)]
    hex: bool,
    /// Find the record's private fields and documents in this archive, if they are closed.
    #[arg(long, value_name = "URL", env = "CONSORTIUM_READ_ARCHIVE")]
    archive: Option<String>,
    /// Put the erasure to a ballot, which the space's rules cannot forbid.
    #[arg(long)]
    vote: bool,
    /// With --vote, only show what would be erased.
    #[arg(long, requires = "vote")]
    dry_run: bool,
    #[command(flatten)]
    signing: Signing,
}

pub(crate) async fn forget(common: &Common, args: &ForgetArgs) -> Result<(), Failure> {
    let mut outcome = Box::pin(erase_key(common, args)).await;
    if let Err(failure) = &mut outcome
        && *failure.name == ErrorName::NoSponsor
    {
        failure.next = OTHER_ERASERS.into();
    }
    outcome
}

async fn erase_key(common: &Common, args: &ForgetArgs) -> Result<(), Failure> {
    let key = key_of(&args.key, args.hex)?;
    let targets = Targets::find(common)?;

    // A ballot publishes the key, so it must pass the checks of a direct erasure.
    let secret = if args.vote {
        args.signing.or_member(common, None)?
    } else {
        args.signing.secret(common)?
    };
    let mut writer = Writer::connect(&targets, secret, &args.signing).await?;
    if targets.genesis.is_some() {
        if let Some(url) = &args.archive {
            writer.read_books(common, url)?;
        }

        if let Some(parts) = writer.explain(writer.entries.parts_to_forget(&key).await)? {
            if args.vote {
                return Err(needs_vote_on_each(&parts));
            }
            return forget_fields(common, &writer, &key, parts).await;
        }
    }

    let (checked, is_key_unchecked) = writer.explain(writer.entries.check_forget(&key).await)?;

    let warn_if_unchecked = || {
        if is_key_unchecked {
            warn(&format!(
                "{} is closed, so the members cannot tell whether it exists, and the erasure of a \
                 mistyped key would be recorded too. Check it with `consortium history KEY \
                 --archive URL`",
                terminal::bytes(&key)
            ));
        }
    };

    let operation = checked.operation();
    if args.vote {
        warn_if_unchecked();
        let preview = Preview {
            dry_run: args.dry_run,
        };
        return move_application(&args.signing.of_member(common)?, operation.clone(), preview)
            .await;
    }

    // Only the values say where the pieces are.
    let documents = erase::erasable_in(&writer.entries, &key, None).await;
    let answer = writer.submit(operation, None, Wait::Durable).await?;
    let submitted = answer.submitted;
    let result = submitted.result.as_ref().map(|result| {
        if is_key_unchecked && result.code == 0 {
            return "recorded (the key was not checked)".to_owned();
        }
        describe(Kind::Other, result)
    });

    let chance = error_probability::current(&targets).await;
    error_probability::print(common, &submitted, chance, || {
        table_with(&submitted, result)
    })?;
    judge(&writer.client, operation, &submitted).await?;

    note_kept(erase::after_forget(&writer.entries, documents, None).await);
    warn_if_unchecked();
    say(ERASING);
    Ok(())
}

/// A ballot has one operation, and an operation erases one part.
fn needs_vote_on_each(parts: &ErasableParts) -> Failure {
    let keys = parts
        .own
        .union(&parts.others)
        .map(|key| terminal::bytes(key));
    Failure::refused(
        ErrorName::NotForgettable,
        "the private fields of this record are stored under other keys, so no ballot was opened",
        format!("vote on each of {}", joined(keys, ", ")),
    )
}

/// Erases the erasable private fields in all versions of the record at `key`.
async fn forget_fields(
    common: &Common,
    writer: &Writer,
    key: &[u8],
    parts: ErasableParts,
) -> Result<(), Failure> {
    if parts.own.is_empty() {
        let others = joined(parts.other_companies, ", ");
        let key = terminal::bytes(key);
        return Err(Failure::refused(
            ErrorName::Denied,
            terminal::line(&format!(
                "only {others} can erase the private fields of {key}"
            )),
            "ask one of them to run this command",
        ));
    }

    let documents = erase::erasable_in(&writer.entries, key, Some(&parts)).await;
    let written = writer.explain(writer.entries.forget(key).await)?;
    if let Some(submitted) = written.submitted {
        let chance = error_probability::current(&writer.targets).await;
        error_probability::print(common, &submitted, chance, || {
            table_with(&submitted, Some("ok".into()))
        })?;
    }

    note_kept(erase::after_forget(&writer.entries, documents, Some(&parts)).await);
    say(
        "note: the record keeps its public fields, its private fields that are not erasable, and \
         any values that were written before their field became erasable",
    );
    say(ERASING);

    if written.unerased_by.is_empty() {
        return Ok(());
    }

    let others = terminal::line(&joined(written.unerased_by, ", "));
    let next = format!("ask {others} to run this command too");
    let what = "the erasure is incomplete, because other companies have versions of their own";
    Err(Failure::refused(ErrorName::ErasureIncomplete, what, next))
}

/// Says which pieces of the record's documents stay, and who can erase them.
fn note_kept(all: Vec<Kept>) {
    for kept in all {
        match kept {
            Kept::ForOtherCompanies { at } => say(format!(
                "note: other companies' versions of the record may have the same document, so {}. \
                 Ask those companies first",
                how_to_erase(&at)
            )),
            Kept::NotErased { at } => say(format!(
                "note: a document's key is erased, but {}",
                how_to_erase(&at)
            )),
            Kept::Unclaimed { at } => warn(&format!(
                "an earlier `forget` may have left a document, and {}. First check that it is not \
                 an upload in progress, or in use by an open agreement, another record or another \
                 company's version",
                how_to_erase(&at)
            )),
            Kept::Shared => say(
                "note: other records may share a document that was not uploaded for this one \
                 alone, so its pieces stay",
            ),
            Kept::Unchecked(gap) => warn_of_gap(&gap),
        }
    }
}

fn warn_of_gap(gap: &Gap) {
    let reason = match gap {
        Gap::Closed => "the record is closed, and no --archive had its book",
        Gap::Unreadable => "this key cannot read all versions",
        Gap::TooMany => "there are too many",
        Gap::Failed { reason } => reason.as_str(),
    };
    warn(&terminal::line(&format!(
        "not all documents of the record could be looked up ({reason}). Their keys are erased, but \
         their encrypted pieces may stay. Find them by listing OWNER/_documents/SPACE/, and \
         erase them with `file erase --pieces`"
    )));
}
