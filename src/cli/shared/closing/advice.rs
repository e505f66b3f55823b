//! Advice for the errors of closing a prefix.

use consortium_procedures::closing::{AccessError, Error, MissingValues};

use crate::cli::shared::reads::proved;
use crate::cli::shared::reads::source::KEY_LIMITS;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::next_step::{next, on_ledger};
use crate::cli::shell::target::Targets;
use crate::cli::shell::terminal;

pub(crate) fn of_closing(targets: &Targets, error: Error<Failure>) -> Failure {
    match error {
        Error::Access(error) => of_access(targets, error),
        Error::Vote(error) => error.into(),
        Error::Rejected(rejection) => Failure::from(*rejection),
        Error::Signer(failure) => failure,
        Error::Prefix(why) => Failure::usage(why, "a prefix must have 1 to 1024 bytes"),
        Error::NoSpace { prefix } => Failure::refused(
            format!(
                "cannot close {}: it is in no space",
                terminal::bytes(&prefix)
            ),
            next!["list the spaces with ", on_ledger("space show")],
        ),
        Error::Overlaps { prefix, other } => Failure::refused(
            format!(
                "cannot close {}: it overlaps the closed prefix {}",
                terminal::bytes(&prefix),
                terminal::bytes(&other)
            ),
            next![
                "choose a prefix that overlaps none of those in ",
                on_ledger("space show")
            ],
        ),
        Error::Cancelled => Failure::refused(
            "the members no longer report this closing",
            "try again. If a vote has cancelled the closing, nothing is left to do",
        ),
        Error::ForeignCopy { keeper, object } => Failure::refused(
            format!(
                "this archive has the copy of {}, who could delete it, so it does not count as \
                 yours",
                terminal::bytes(keeper.as_bytes())
            ),
            format!(
                "give an archive that you control, or agree without a copy with --no-copy. If you \
                 have copied their objects to your own archive, delete {object} there"
            ),
        ),
        Error::Incomplete(missing) => Failure::refused(
            describe(&missing),
            "try again later, or list more members with --api. If the values were never uploaded, \
             add --allow-missing-values",
        ),
    }
}

pub(crate) fn of_access(targets: &Targets, error: AccessError) -> Failure {
    match error {
        AccessError::Request(error) => error.into(),
        AccessError::Query(why) => Failure::usage(why, KEY_LIMITS),
        AccessError::Unproved(error) => proved::failure(targets, &error),
        AccessError::Book(error) => error.into(),
        AccessError::Anchor(error) => error.into(),
    }
}

pub(crate) fn describe(missing: &MissingValues) -> String {
    format!(
        "the copy lacks forgettable values that none of the contacted members has: {} in all, the \
         first under the key {}",
        missing.count,
        terminal::bytes(&missing.first_key)
    )
}
