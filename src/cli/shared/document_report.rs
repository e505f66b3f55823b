//! Shows the progress and the notes of the procedures for documents, and explains their errors.

use consortium_business_procedures::documents::{Direction, Error, Event};
use consortium_datadir::shell_quoting::word;
use consortium_storage::ObjectsError;

use crate::application::kv;
use crate::cli::shared::agreements::PROPOSAL_LIMITS;
use crate::cli::shared::entry_advice;
use crate::cli::shared::writer::Writer;
use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{Meter, say, warn};
use crate::cli::shell::terminal;
use crate::client::entries::{Content, Hidden};
use crate::membership::register::LimitRefusal;
use consortium_records::Code;

const NAME_ARCHIVE: &str = "name an archive that has its book with --archive URL";

/// Returns a function that prints each event.
pub(crate) fn printer(common: &Common) -> impl FnMut(Event) {
    let mut meter = None;
    move |event| match event {
        Event::TransferStarted { direction, bytes } => {
            let what = match direction {
                Direction::Upload => "uploading",
                Direction::Download => "downloading",
            };
            meter = Meter::on_terminal(common, what, bytes);
        }
        Event::Transferred { bytes } => {
            if let Some(meter) = &mut meter {
                meter.set(bytes);
            }
        }
        Event::TransferEnded => meter = None,
        Event::StoreCreated { path } => say(format!(
            "note: created the directory {} as a new store; if you meant an existing one, run the \
             command again with the right --store",
            path.display()
        )),
        Event::NotChecked => {
            say("note: the document's bytes were not checked, because --store was not given");
        }
        Event::OnlyDigest => {
            say("note: only the digest of this document was recorded, so nothing was fetched");
        }
        Event::NoDocument => {
            warn("the agreement has no document, so nothing was fetched or checked");
        }
        Event::PiecesRemain { id, source } => say(format!(
            "note: the directory {id} stays in the store: {source}"
        )),
        Event::PiecesNotErased { at } => say(format!("note: {}", how_to_erase(&at))),
        Event::OldDocumentUnavailable { source } => warn(&terminal::line(&format!(
            "the record keeps a document that cannot be fetched: {source}"
        ))),
    }
}

/// Says how to erase the pieces under `at`, which must have been uploaded for the record at hand.
pub(crate) fn how_to_erase(at: &str) -> String {
    terminal::line(&format!(
        "the uploaded pieces stay until the owner of their space runs `consortium file erase \
         --pieces {}`",
        word(at.as_ref())
    ))
}

/// Explains the error of a command that signs with the key of `writer`.
pub(crate) fn explain(writer: &Writer, error: Error) -> Failure {
    if let Error::Entries(error) = error {
        return writer.failure(error);
    }
    error.into()
}

/// The commands that know the key and the members explain the errors about entries themselves.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        // Keys and the names of fields can come from other parties.
        let what = terminal::line(&error.to_string());
        match error {
            Error::File { path, source } => Self::file(&path, &source),
            Error::NotRegular { .. } => {
                Self::usage(ErrorName::NotAFile, error, "name the file to create")
            }
            Error::Rights(error) => error.into(),
            Error::Store(error) => unusable(*error),
            Error::PieceExists { .. } => {
                Self::refused(ErrorName::DocumentChanged, error, "run the command again")
            }
            Error::NotStored => Self::refused(
                ErrorName::DocumentNotStored,
                error,
                "get the file from its writer. To check it, save a proof with `file get KEY \
                 --proof PROOF`, and pass both to `verify --proof PROOF --file FILE`",
            ),
            Error::Damaged { .. } => Self::violation(
                ErrorName::DocumentDamaged,
                error,
                "check --store, or ask the document's writer for the file",
            ),
            Error::InvalidKey { .. } => Self::usage(
                ErrorName::InvalidKey,
                error,
                "a key must have 1 to 1024 bytes",
            ),
            Error::InvalidProposal { .. } => {
                Self::usage(ErrorName::InvalidOperation, error, PROPOSAL_LIMITS)
            }
            Error::Entries(error) => entry_advice::of_entries(error, None, None),
            Error::Unreadable(entry) if entry.content == Content::Closed => {
                Self::refused(ErrorName::Closed, what, NAME_ARCHIVE)
            }
            Error::Absent | Error::Unreadable(_) | Error::NotDocument => {
                Self::refused(ErrorName::NoDocument, error, "")
            }
            Error::Replaced => {
                Self::refused(ErrorName::DocumentChanged, error, "repeat the command")
            }
            Error::NoneProposed => Self::refused(
                ErrorName::NoDocument,
                error,
                "see its terms with 'agreement show', and name a reader with --as or --key",
            ),
            Error::SeveralProposed { .. } => Self::usage(
                ErrorName::Ambiguous,
                error,
                "save each with `consortium file get KEY --agreement ID`, and accept without \
                 --save. Choose among the documents of one key with --field",
            ),
            Error::NotProposed { .. } => Self::violation(
                ErrorName::DocumentNotProposed,
                error,
                "ask the proposer for the right file",
            ),
            Error::Lookalike | Error::Misplaced { .. } => {
                Self::refused(ErrorName::InvalidDocument, what, "ask for a new agreement")
            }
            Error::Stream(source) => source.into(),
            Error::TooLarge => Self::usage(
                ErrorName::TooLarge,
                what,
                "upload it to a shared bucket with --store URL",
            ),
            Error::NoCompanion { .. } => Self::refused(
                ErrorName::NeedsStore,
                what,
                "add --store URL, or let a member instead of a bare key own the space",
            ),
            Error::NotForgettable { .. } => Self::refused(
                ErrorName::NotForgettable,
                what,
                "see what is missing with `consortium rulebook plan FILE`, and propose it again",
            ),
            Error::Rejected { code, .. } if code == Code::Denied as u16 => Self::refused(
                ErrorName::Denied,
                what,
                "a writer of the record's space can upload, and its owner can erase",
            ),
            Error::Rejected { code, .. } if code == LimitRefusal::Limited.code() => Self::refused(
                ErrorName::Limited,
                what,
                "add OWNER/_documents/SPACE/ to the key's --writes with `consortium client allow`",
            ),
            Error::Rejected { code, .. } if code == kv::Code::Full as u16 => Self::refused(
                ErrorName::Full,
                what,
                "see what uses the room with `consortium quota`, or add --store URL",
            ),
            Error::Rejected { code, .. } => Self::refused(
                ErrorName::of_result(code),
                what,
                "look at the space OWNER/_documents/SPACE/ with `consortium space show`",
            ),
            Error::Abandoned { at, source } => {
                let mut failure = Self::from(*source);
                failure.what = format!(
                    "the record was not written, because the upload failed: {}. Any of {}",
                    failure.what,
                    how_to_erase(&at)
                );
                failure
            }
            Error::NeedsStore => Self::usage(ErrorName::NeedsStore, what, "add --store URL"),
            Error::NotAtMembers => Self::refused(
                ErrorName::DocumentNotAtMembers,
                what,
                "if it is in a store, delete the directory that `file get` prints as id",
            ),
            Error::NoPiece { content, .. } => match content {
                Content::Forgotten => Self::refused(
                    ErrorName::Forgotten,
                    what,
                    "it was erased, so ask a party that has saved the file",
                ),
                Content::Closed => Self::refused(ErrorName::Closed, what, NAME_ARCHIVE),
                Content::Absent => Self::violation(
                    ErrorName::DocumentDamaged,
                    what,
                    "ask the document's writer for the file",
                ),
                Content::Value(_) | Content::Unreadable(_) | Content::Withheld | _ => {
                    Self::refused(
                        ErrorName::ValueUnavailable,
                        what,
                        "try more members or a newer archive, or ask its writer for the file",
                    )
                }
            },
            Error::Flawed(_) => Self::violation(
                ErrorName::DocumentDamaged,
                what,
                "ask the document's writer for the file",
            ),
            Error::SeveralFields { .. } => {
                Self::usage(ErrorName::Ambiguous, what, "choose one with --field")
            }
            Error::HiddenField {
                reason: Hidden::Forgotten,
                field,
            } => Self::refused(
                ErrorName::Forgotten,
                format!("the field {field} was forgotten"),
                "ask a party that has saved the file",
            ),
            Error::ErasedFields { .. } => Self::refused(
                ErrorName::Forgotten,
                what,
                "ask a party that has saved the file",
            ),
            Error::HiddenField { .. } | Error::NoVisibleDocument => Self::refused(
                ErrorName::FieldHidden,
                what,
                "name a reader of a party with --as MEMBER or --key NAME. `consortium get KEY` \
                 says why a field is hidden",
            ),
            Error::PrivateProof { .. } => Self::usage(
                ErrorName::NeedsDisclosure,
                what,
                "create the proof with `consortium disclose KEY --fields FIELD --proof FILE`, \
                 which also shows the other fields that have the same readers",
            ),
            Error::CannotAttach { .. } => Self::usage(
                ErrorName::CannotAttach,
                what,
                "use --attach FIELD=FILE with put, cas or set, and see the fields with `consortium \
                 rulebook show`",
            ),
            Error::InvalidWrite { .. } => {
                Self::usage(ErrorName::InvalidOperation, what, "split the operation")
            }
            Error::NotPieces { .. } => Self::usage(
                ErrorName::InvalidValue,
                what,
                "give the `at` that `file get` prints, which ends with the id and a slash",
            ),
            Error::Shared => Self::refused(
                ErrorName::PiecesShared,
                what,
                "leave the pieces, because the record's writer may have copied another record's \
                 document",
            ),
        }
    }
}

fn unusable(error: ObjectsError) -> Failure {
    let is_temporary = matches!(error, ObjectsError::Failed { .. });
    let mut failure = Failure::from(error);
    failure.what = format!("--store: {}", failure.what);
    if is_temporary {
        failure.next = "check the address and the credentials, and run the command again".into();
    }
    failure
}
