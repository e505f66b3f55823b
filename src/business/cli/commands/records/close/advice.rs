//! Advice for the errors of closing a prefix.

use consortium_business_procedures::closing::{
    AccessError, Error, MissingValues, describe_former, describe_keepers,
};
use consortium_cli::shared::reads::proved;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{for_partner, next, on_ledger};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;

use crate::shared::closing::subject;
use crate::shared::entry_advice;
use crate::shared::explain::Explain;
use crate::shared::reads::source::KEY_LIMITS;
use crate::shared::text::joined;

const FROM_KEEPER: &str = "list a member that keeps the book with --api. Or copy the directory \
    `books` from its archive to yours, without the objects named `keeper`. See \
    docs/operate/books.md";

pub(super) fn of_closing(targets: &Targets, error: Error<Failure>) -> Failure {
    match error {
        Error::Access(error) => of_access(targets, error),
        Error::Vote(error) => error.into(),
        Error::Rejected(rejection) => rejection.explain(),
        Error::Signer(failure) => failure,
        Error::Prefix(why) => Failure::usage(
            ErrorName::InvalidKey,
            why,
            "a prefix must have 1 to 1024 bytes",
        ),
        Error::NoSpace { prefix } => Failure::refused(
            ErrorName::NoSpace,
            format!("cannot close {}: it is in no space", subject::of(&prefix)),
            next!["list the spaces with ", on_ledger("space show")],
        ),
        Error::Overlaps { prefix, other } => Failure::refused(
            ErrorName::ClosingOverlaps,
            format!(
                "cannot close {}: it overlaps the closed prefix {}",
                subject::of(&prefix),
                subject::of(&other)
            ),
            next![
                "choose a prefix that overlaps none of those in ",
                on_ledger("space show")
            ],
        ),
        Error::OverlapsRequest { prefix, other } => Failure::refused(
            ErrorName::ClosingOverlaps,
            format!(
                "cannot close {}: it overlaps {}, whose closing has been requested",
                subject::of(&prefix),
                subject::of(&other)
            ),
            "name that prefix to consent to the request, or add --cancel to it to end the request",
        ),
        Error::NotOwner { owner } => Failure::refused(
            ErrorName::Denied,
            format!(
                "denied: the space belongs to {owner}, and no closing of this prefix has begun"
            ),
            "check the prefix, and repeat this command after the owner has run it. The owner signs \
             with --as or --key, and any member can propose the closing with --vote",
        ),
        Error::NoRecords => Failure::refused(
            ErrorName::ClosingUnsafe,
            "nothing was closed, because the prefix has no records, and could never get any",
            "check the prefix, or add --force if it is right",
        ),
        Error::NeedsUpgrade => Failure::refused(
            ErrorName::NeedsUpgrade,
            "this ledger must be upgraded to format 7 or later before a closing can proceed",
            next!["each operator runs ", on_ledger("upgrade consent")],
        ),
        Error::BallotOpen(ballot) => Failure::refused(
            ErrorName::CannotCancel,
            format!(
                "the prefix may still be closed, because the ballot {} for that is open",
                ballot.id
            ),
            next![
                format!(
                    "a ballot cannot be withdrawn, so ask those who have not voted ({}) to run ",
                    terminal::line(&ballot.waiting_for.join(", "))
                ),
                for_partner(format!("ballot reject {}", ballot.id))
            ],
        ),
        Error::InsideSegment { prefix } => Failure::refused(
            ErrorName::ClosingUnsafe,
            format!(
                "cannot close {}: it would also take longer names, because it ends inside a \
                 segment of the keys",
                subject::of(&prefix)
            ),
            "end the prefix with '/'",
        ),
        Error::InsideValue { record, has_begun } => Failure::refused(
            ErrorName::ClosingUnsafe,
            terminal::line(&record.to_string()),
            if has_begun {
                "the closing has begun, but drops nothing yet. Add --include-nested to close every \
                 record under the prefix, or --cancel to end it"
            } else {
                "add --include-nested to close every record under the prefix, or name a longer \
                 prefix. The records of a value such as 'HQ' cannot be closed without those of \
                 'HQ/1'"
            },
        ),
        Error::Needed { reason } => Failure::refused(
            ErrorName::NotFinished,
            format!("nothing was closed, because {}", terminal::line(&reason)),
            "finish that record, or close it first. The rulebook's setting `finished` says when a \
             record no longer needs others",
        ),
        Error::Changed => Failure::refused(
            ErrorName::NotConfirmed,
            "no consent was given, because a record has been written since the effect was shown",
            "review the records, and repeat this command",
        ),
        Error::HiddenName { space } => Failure::refused(
            ErrorName::MustCloseWholeSpace,
            "nothing was closed, because the space hides its keys, so that it can be closed only \
             as a whole",
            format!(
                "name the space by its exact prefix, {}",
                terminal::bytes(&space)
            ),
        ),
        Error::OpenRecords { records } => Failure::refused(
            ErrorName::NotClosed,
            format!(
                "documents can be closed only after their records, and {} is not closed",
                terminal::bytes(&records)
            ),
            "close the records, which includes their documents. If this closing has begun, its \
             owner ends it with --cancel",
        ),
        Error::Unfinished(records) => Failure::refused(
            ErrorName::NotFinished,
            terminal::line(&records.to_string()),
            "finish the records first. If they are frozen, their owner reopens them with --cancel. \
             The members can close them as they are with --vote",
        ),
        Error::TooLate => Failure::refused(
            ErrorName::CannotCancel,
            "the closing can no longer be cancelled, because the members have begun to drop its \
             records",
            "write to other keys, and read these with --archive URL",
        ),
        Error::OtherPrefix { other } => Failure::refused(
            ErrorName::ClosingOverlaps,
            format!(
                "no closing has exactly this prefix, but it overlaps that of {}",
                subject::of(&other)
            ),
            "name that prefix if you mean to cancel its closing",
        ),
        Error::Cancelled => Failure::refused(
            ErrorName::InvalidResponse,
            "the members no longer report this closing",
            next![
                "a write, a cancellation or the deadline has ended it, so its owner must ask \
                 again. Check that with ",
                on_ledger("space show")
            ],
        ),
        Error::ForeignCopy { keeper, object } => Failure::refused(
            ErrorName::ForeignBook,
            format!(
                "this archive has the copy of {}, who could delete it, so it does not count as \
                 yours",
                terminal::bytes(keeper.as_bytes())
            ),
            format!(
                "give an archive that you control. If you have copied their objects to your own \
                 archive, delete {object} there"
            ),
        ),
        Error::NotServed { keepers, is_noted } => {
            let mut what = "the copy was not made yet, because the members have dropped the \
                records, and none of those contacted serves the book"
                .to_owned();
            if !keepers.is_empty() {
                what = format!("{what}; {}", terminal::line(&describe_keepers(&keepers)));
            }
            if !is_noted {
                return Failure::refused(ErrorName::BookNotCopied, what, FROM_KEEPER);
            }

            let next = format!(
                "the archive has been noted. Unless this member has an intact copy elsewhere, its \
                 `archive` job will make the copy there, from other members or from its blocks. To \
                 make it now, {FROM_KEEPER}"
            );
            Failure::refused(ErrorName::BookNotCopied, what, next)
        }
        Error::Incomplete(missing) if !missing.keepers.is_empty() => {
            Failure::refused(ErrorName::BookIncomplete, describe(&missing), FROM_KEEPER)
        }
        Error::Incomplete(missing) if !missing.former_copies.is_empty() => Failure::refused(
            ErrorName::BookIncomplete,
            describe(&missing),
            "get that copy first: copy the directory `books` from that archive to yours, without \
             the objects named `keeper`, and repeat this command. See docs/operate/books.md",
        ),
        Error::Incomplete(missing) => Failure::refused(
            ErrorName::BookIncomplete,
            describe(&missing),
            "try again later, or list more members with --api. If the values were never uploaded, \
             add --allow-missing-values",
        ),
    }
}

pub(super) fn of_access(targets: &Targets, error: AccessError) -> Failure {
    match error {
        AccessError::Request(error) => error.into(),
        AccessError::Query(why) => Failure::usage(ErrorName::InvalidKey, why, KEY_LIMITS),
        AccessError::Unproved(error) => proved::failure(targets, &error),
        AccessError::Rulebook(error) => entry_advice::of_entries(*error, Some(targets), None),
        AccessError::Book(error) => error.explain(),
        AccessError::Anchor(error) => error.explain(),
        AccessError::OtherArchive { own } if own.is_empty() => Failure::refused(
            ErrorName::ForeignBook,
            "a book can go only to this member's own archive, and it has none",
            "first run `consortium archive URL --dir MEMBER_DIR`, or leave out --archive",
        ),
        AccessError::OtherArchive { own } => Failure::refused(
            ErrorName::ForeignBook,
            format!(
                "a book can go only to this member's own archive, which is {}",
                terminal::line(&joined(own, " or "))
            ),
            "name that archive, or leave out --archive. To add an archive, first run `consortium \
             archive URL --dir MEMBER_DIR`",
        ),
        AccessError::Locations(error) => Failure::refused(
            ErrorName::SystemError,
            format!("the list of the member's archives cannot be read: {error}"),
            "check books.json and the directory `databases` in the member's directory",
        ),
    }
}

pub(super) fn describe(missing: &MissingValues) -> String {
    let text = format!(
        "the copy lacks forgettable values that none of the contacted members has: {} in all, the \
         first under the key {}",
        missing.count,
        terminal::bytes(&missing.first_key)
    );
    if !missing.keepers.is_empty() {
        let keepers = describe_keepers(&missing.keepers);
        return format!("{text}, but {}", terminal::line(&keepers));
    }
    if missing.former_copies.is_empty() {
        return text;
    }

    let former = describe_former(&missing.former_copies);
    format!("{text}, but {}", terminal::line(&former))
}
