//! Advice for the errors of reading and writing entries, at the members or in an archive.

use consortium_datadir::books::BookError;
use consortium_offline::{ArchiveQueryError, ReadArchiveError};

use crate::application::QueryError;
use crate::cli::shared::closing::book::REPAIR;
use crate::cli::shared::confidential::advice::explain;
use crate::cli::shared::reads::proved;
use crate::cli::shared::verification::stored;
use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::next_step::{next, on_ledger};
use crate::cli::shell::target::Targets;
use crate::cli::shell::terminal;
use crate::client::AskError;
use crate::client::entries::Error;
use crate::membership::register::LimitRefusal;
use consortium_records::FieldError;

/// What to do about a write that could undo an erasure.
pub(crate) const REWRITE_ERASED: &str = "leave the erased data out. If somebody has decided to \
    store it again, use `submit` or `agreement propose` with --rewrite-erased";

/// The advice for a field that may not have had its expected value.
pub(crate) const UNEXPECTED: &str = "read the record again. --if NAME=TEXT matches only text, so \
     use --if NAME:=JSON for true, false or a number, with the same digits as in the record";

const ADD_BLOCKS: &str = "add the newest blocks with `consortium archive URL --dir MEMBER_DIR`";
const READ_EVENTS: &str =
    "read its transactions with `consortium tail --genesis FILE --archive URL`";

/// Converts `error`. `targets` are the members that were asked, if any, and `signer` is the name
/// that the user gave for the key.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only some errors have specific advice"
)]
pub(crate) fn of_entries(error: Error, targets: Option<&Targets>, signer: Option<&str>) -> Failure {
    let what = terminal::line(&error.to_string());
    match error {
        Error::Client(error) => error.into(),
        Error::Read(error) if let Some(targets) = targets => proved::failure(targets, &error),
        Error::Confidential(error) => explain(error, signer),
        Error::Archive(error) => match error.downcast::<ArchiveQueryError>() {
            Ok(error) => Failure::from(*error),
            Err(_) => Failure::refused(ErrorName::ArchiveUnavailable, what, ""),
        },
        Error::NoBook => BookError::Absent.into(),
        Error::NothingToErase { .. } => Failure::refused(
            ErrorName::NothingToErase,
            what,
            "check the spelling of the key. A value can be erased only if its field was erasable \
             when it was written",
        ),
        Error::Erased { .. } => Failure::refused(ErrorName::FieldErased, what, REWRITE_ERASED),
        Error::Rejected { code, .. } if code == LimitRefusal::Limited.code() => Failure::refused(
            ErrorName::Limited,
            what,
            next![
                "sign with another key, or see its limit with ",
                on_ledger("client list")
            ],
        ),
        Error::NeverWritten { .. } => Failure::refused(
            ErrorName::Absent,
            what,
            next!["check the spelling with ", on_ledger("list PREFIX")],
        ),
        Error::Fields {
            source: FieldError::Unexpected { .. },
            ..
        } => Failure::refused(
            ErrorName::Unmet,
            what,
            format!("nothing was sent; {UNEXPECTED}"),
        ),
        Error::Fields { .. } => Failure::refused(
            ErrorName::CannotSetFields,
            what,
            "nothing was sent; read the record again",
        ),
        Error::Record {
            is_unchecked: true, ..
        } => Failure::refused(
            ErrorName::RecordUnchecked,
            what,
            "if only another company can read the value, ask it to make the write, or use \
             `consortium agreement propose --with COMPANY`. If the value is closed, have a member \
             set closed_books in member.toml and run `consortium archive`. If it has not arrived \
             yet, try again. If it was erased, write it again first",
        ),
        Error::Record { .. } => Failure::refused(
            ErrorName::InvalidRecord,
            what,
            next![
                "correct the record, whose fields and rules are in the newest \
                 text of ",
                on_ledger("rulebook show"),
                ". If the stored record already fails a newer rule, see \
                 docs/use/rules.md#change-the-rules"
            ],
        ),
        // The client could compute the value only because this key reads its inputs.
        Error::WrongValue {
            key,
            field,
            expected,
            ..
        } => Failure::refused(
            ErrorName::InvalidRecord,
            terminal::line(&format!(
                "the record '{}' was refused, so nothing was sent: {field} must be {}",
                key.escape_ascii(),
                expected.as_str()
            )),
            "leave that field out, so that it is computed, or correct the others",
        ),
        Error::NeedsGenesis => Failure::usage(
            ErrorName::NeedsGenesis,
            "this command needs the genesis file",
            "add --genesis FILE",
        ),
        // This has many causes, and each message names its own limit or remedy.
        Error::Invalid { .. } => Failure::usage(
            ErrorName::InvalidValue,
            what,
            "correct that, and repeat the command",
        ),
        Error::Rejected { code, .. } => Failure::refused(ErrorName::of_result(code), what, ""),
        Error::Read(AskError::Problem(problem)) => {
            Failure::refused(ErrorName::of_problem(&problem), what, "")
        }
        Error::Read(_) => Failure::refused(ErrorName::Unreachable, what, ""),
        Error::NoValue { .. } => Failure::refused(ErrorName::ValueUnavailable, what, ""),
        Error::Json { .. } => Failure::refused(ErrorName::InvalidRecord, what, ""),
        _ => Failure::refused(ErrorName::Unsupported, what, ""),
    }
}

impl From<ArchiveQueryError> for Failure {
    fn from(error: ArchiveQueryError) -> Self {
        match error {
            ArchiveQueryError::Genesis(error) => Self::from(*error),
            ArchiveQueryError::Objects(error) => error.into(),
            ArchiveQueryError::Book(error) => error.into(),
            ArchiveQueryError::Unproved(error) => error.into(),
            ArchiveQueryError::Blocks(ReadArchiveError::Unreadable(error)) => {
                stored::archive_failure(error)
            }
            ArchiveQueryError::Blocks(ReadArchiveError::Invalid { .. }) => Self::violation(
                ErrorName::InvalidArchive,
                format!("the archive is invalid: {error}"),
                "list all of its faults with `consortium verify --genesis FILE --archive URL`",
            ),
            ArchiveQueryError::Anchor { .. } => {
                Self::violation(ErrorName::InvalidArchive, error, REPAIR)
            }
            ArchiveQueryError::Uncertified | ArchiveQueryError::AboveArchive { .. } => {
                Self::refused(ErrorName::AboveArchive, error, ADD_BLOCKS)
            }
            ArchiveQueryError::AboveBook { certified, .. } => {
                let next = format!("closed keys never change, so use the height {certified}");
                Self::refused(ErrorName::AboveArchive, error, next)
            }
            ArchiveQueryError::Unanswered(QueryError::Malformed { .. }) => Self::usage(
                ErrorName::InvalidKey,
                error,
                "a key must have 1 to 1024 bytes",
            ),
            ArchiveQueryError::NoQueries { .. } | ArchiveQueryError::Unanswered(_) => {
                Self::refused(ErrorName::Unsupported, error, READ_EVENTS)
            }
        }
    }
}
