//! Advice for the errors of reading and writing entries, at the members or in an archive.

use consortium_application::QueryError;
use consortium_books::{ArchiveQueryError, BookError};
use consortium_cli::shared::reads::archive::ADD_BLOCKS;
use consortium_cli::shared::reads::proved;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_client::AskError;
use consortium_client::entries::Error;
use consortium_membership::register::LimitRefusal;
use consortium_records::FieldError;

use crate::shared::closing::book::REPAIR;
use crate::shared::confidential::advice::explain;
use crate::shared::explain::Explain;

/// What to do about a write that could undo an erasure.
pub(crate) const REWRITE_ERASED: &str = "leave the erased data out. If somebody has decided to \
    store it again, use `submit` or `agreement propose` with --rewrite-erased";

/// The advice for a field that may not have had its expected value.
pub(crate) const UNEXPECTED: &str = "read the record again. --if NAME=TEXT matches only text, so \
     use --if NAME:=JSON for true, false or a number, with the same digits as in the record";

/// Converts `error`. `targets` are the members that were asked, if any, and `signer` is the name
/// that the user gave for the key.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only some errors have specific advice"
)]
pub(crate) fn of_entries(error: Error, targets: Option<&Targets>, signer: Option<&str>) -> Failure {
    let what = terminal::line(&error.to_string());
    let refused = |name, next| Failure::refused(name, &what, next);

    match error {
        Error::Client(error) => error.into(),
        Error::Neighbours(error) => error.into(),
        Error::Read(error) if let Some(targets) = targets => proved::failure(targets, &error),
        Error::Confidential(error) => explain(error, signer),
        Error::Archive(error) => match error.downcast::<ArchiveQueryError>() {
            Ok(error) => error.explain(),
            Err(_) => refused(ErrorName::ArchiveUnavailable, ""),
        },
        Error::NoBook => BookError::Absent.explain(),
        Error::NothingToErase { .. } => refused(
            ErrorName::NothingToErase,
            "check the spelling of the key. A value can be erased only if its field was erasable \
             when it was written",
        ),
        Error::Erased { .. } => refused(ErrorName::FieldErased, REWRITE_ERASED),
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
        Error::Fields { .. } => refused(
            ErrorName::CannotSetFields,
            "nothing was sent; read the record again",
        ),
        Error::Record {
            is_unchecked: true, ..
        } => refused(
            ErrorName::RecordUnchecked,
            "if only another company can read the value, ask it to make the write, or use \
             `consortium agreement propose --with COMPANY`. If the value is closed, have a member \
             run `consortium archive`. If it has not arrived yet, try again. If it was erased, \
             write it again first",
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
        Error::Rejected { code, .. } => refused(ErrorName::of_result(code), ""),
        Error::Read(AskError::Problem(problem)) => refused(ErrorName::of_problem(&problem), ""),
        Error::Read(_) => refused(ErrorName::Unreachable, ""),
        Error::NoValue { .. } => refused(ErrorName::ValueUnavailable, ""),
        Error::Json { .. } => refused(ErrorName::InvalidRecord, ""),
        _ => refused(ErrorName::Unsupported, ""),
    }
}

const READ_EVENTS: &str =
    "read its transactions with `consortium tail --genesis FILE --archive URL`";

impl Explain for ArchiveQueryError {
    fn explain(self) -> Failure {
        match self {
            ArchiveQueryError::Genesis(error) => Failure::from(*error),
            ArchiveQueryError::Objects(error) => error.into(),
            ArchiveQueryError::Book(error) => error.explain(),
            ArchiveQueryError::Unproved(error) => error.into(),
            ArchiveQueryError::Blocks(error) => error.into(),
            ArchiveQueryError::Anchor { .. } => {
                Failure::violation(ErrorName::InvalidArchive, self, REPAIR)
            }
            ArchiveQueryError::Uncertified | ArchiveQueryError::AboveArchive { .. } => {
                Failure::refused(ErrorName::AboveArchive, self, ADD_BLOCKS)
            }
            ArchiveQueryError::AboveBook { certified, .. } => {
                let next = format!("closed keys never change, so use the height {certified}");
                Failure::refused(ErrorName::AboveArchive, self, next)
            }
            ArchiveQueryError::Unanswered(QueryError::Malformed { .. }) => Failure::usage(
                ErrorName::InvalidKey,
                self,
                "a key must have 1 to 1024 bytes",
            ),
            ArchiveQueryError::NoQueries { .. } | ArchiveQueryError::Unanswered(_) => {
                Failure::refused(ErrorName::Unsupported, self, READ_EVENTS)
            }
        }
    }
}
