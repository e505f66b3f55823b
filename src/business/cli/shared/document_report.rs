//! Shows the progress and the notes of the procedures for documents, and explains their errors.

use consortium_application::kv;
use consortium_business_procedures::documents::{Direction, Error, Event};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Meter, say, warn};
use consortium_cli::shell::terminal;
use consortium_client::entries::{Content, Hidden};
use consortium_datadir::shell_quoting::word;
use consortium_membership::register::LimitRefusal;
use consortium_records::Code;
use consortium_storage::ObjectsError;

use crate::shared::agreements::PROPOSAL_LIMITS;
use crate::shared::entry_advice;
use crate::shared::explain::Explain;
use crate::shared::writer::Writer;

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
        "the uploaded pieces stay. If the rulebook declares the documents as erasable, the owner \
         of their space can run `consortium file erase --pieces {}`",
        word(at.as_ref())
    ))
}

/// Explains the error of a command that signs with the key of `writer`.
pub(crate) fn explain(writer: &Writer, error: Error) -> Failure {
    if let Error::Entries(error) = error {
        return writer.failure(error);
    }
    error.explain()
}

/// The commands that know the key and the members explain the errors about entries themselves.
impl Explain for Error {
    fn explain(self) -> Failure {
        // Keys and the names of fields can come from other parties.
        let what = terminal::line(&self.to_string());
        let refused = |name, next| Failure::refused(name, &what, next);
        let usage = |name, next| Failure::usage(name, &what, next);
        let violation = |name, next| Failure::violation(name, &what, next);

        match self {
            Error::File { path, source } => Failure::file(&path, &source),
            Error::NotRegular { .. } => usage(ErrorName::NotAFile, "name the file to create"),
            Error::Rights(error) => error.into(),
            Error::Store(error) => unusable(*error),
            Error::PieceExists { .. } => {
                refused(ErrorName::DocumentChanged, "run the command again")
            }
            Error::NotStored => refused(
                ErrorName::DocumentNotStored,
                "get the file from its writer. To check it, save a proof with `file get KEY \
                 --proof PROOF`, and pass both to `verify --proof PROOF --file FILE`",
            ),
            Error::Damaged { .. } => violation(
                ErrorName::DocumentDamaged,
                "check --store, or ask the document's writer for the file",
            ),
            Error::InvalidKey { .. } => {
                usage(ErrorName::InvalidKey, "a key must have 1 to 1024 bytes")
            }
            Error::InvalidProposal { .. } => usage(ErrorName::InvalidOperation, PROPOSAL_LIMITS),
            Error::Entries(error) => entry_advice::of_entries(error, None, None),
            Error::Unreadable(entry) if entry.content == Content::Closed => {
                refused(ErrorName::Closed, NAME_ARCHIVE)
            }
            Error::Absent | Error::Unreadable(_) | Error::NotDocument => {
                refused(ErrorName::NoDocument, "")
            }
            Error::Replaced => refused(ErrorName::DocumentChanged, "repeat the command"),
            Error::NoneProposed => refused(
                ErrorName::NoDocument,
                "see its terms with 'agreement show', and name a reader with --as or --key",
            ),
            Error::SeveralProposed { .. } => usage(
                ErrorName::Ambiguous,
                "save each with `consortium file get KEY --agreement ID`, and accept without \
                 --save. Choose among the documents of one key with --field",
            ),
            Error::NotProposed { .. } => violation(
                ErrorName::DocumentNotProposed,
                "ask the proposer for the right file",
            ),
            Error::Lookalike | Error::Misplaced { .. } => {
                refused(ErrorName::InvalidDocument, "ask for a new agreement")
            }
            Error::Stream(source) => source.into(),
            Error::TooLarge => usage(
                ErrorName::TooLarge,
                "upload it to a shared bucket with --store URL",
            ),
            Error::NoCompanion { .. } => refused(
                ErrorName::NeedsStore,
                "add --store URL, or let a member instead of a bare key own the space",
            ),
            Error::NotForgettable { .. } => refused(
                ErrorName::NotForgettable,
                "see what is missing with `consortium rulebook plan FILE`, and propose it again",
            ),
            Error::Rejected { code, .. } if code == Code::Denied as u16 => refused(
                ErrorName::Denied,
                "a writer of the record's space can upload, and its owner can erase",
            ),
            Error::Rejected { code, .. } if code == LimitRefusal::Limited.code() => refused(
                ErrorName::Limited,
                "add OWNER/_documents/SPACE/ to the key's --writes with `consortium client \
                     allow`",
            ),
            Error::Rejected { code, .. } if code == kv::Code::Full as u16 => refused(
                ErrorName::Full,
                "see what uses the room with `consortium quota`, or add --store URL",
            ),
            Error::Rejected { code, .. } if code == Code::Fixed as u16 => refused(
                ErrorName::of_result(code),
                "a stored document cannot be replaced. To let the owner erase documents, adopt a \
                 rulebook that declares all those of the space with `erasable = true`",
            ),
            Error::Rejected { code, .. } => refused(
                ErrorName::of_result(code),
                "look at the space OWNER/_documents/SPACE/ with `consortium space show`",
            ),
            Error::Abandoned { at, source } => {
                let mut failure = source.explain();
                failure.what = format!(
                    "the record was not written, because the upload failed: {}. Any of {}",
                    failure.what,
                    how_to_erase(&at)
                );
                failure
            }
            Error::NeedsStore => usage(ErrorName::NeedsStore, "add --store URL"),
            Error::NotAtMembers => refused(
                ErrorName::DocumentNotAtMembers,
                "if it is in a store, delete the directory that `file get` prints as id",
            ),
            Error::NoPiece { content, .. } => match content {
                Content::Forgotten => refused(
                    ErrorName::Forgotten,
                    "it was erased, so ask a party that has saved the file",
                ),
                Content::Closed => refused(ErrorName::Closed, NAME_ARCHIVE),
                Content::Absent => violation(
                    ErrorName::DocumentDamaged,
                    "ask the document's writer for the file",
                ),
                Content::Value(_) | Content::Unreadable(_) | Content::Withheld | _ => refused(
                    ErrorName::ValueUnavailable,
                    "try more members or a newer archive, or ask its writer for the file",
                ),
            },
            Error::Flawed(_) => violation(
                ErrorName::DocumentDamaged,
                "ask the document's writer for the file",
            ),
            Error::SeveralFields { .. } => usage(ErrorName::Ambiguous, "choose one with --field"),
            Error::HiddenField {
                reason: Hidden::Forgotten,
                field,
            } => Failure::refused(
                ErrorName::Forgotten,
                format!("the field {field} was forgotten"),
                "ask a party that has saved the file",
            ),
            Error::ErasedFields { .. } => {
                refused(ErrorName::Forgotten, "ask a party that has saved the file")
            }
            Error::HiddenField { .. } | Error::NoVisibleDocument => refused(
                ErrorName::FieldHidden,
                "name a reader of a party with --as MEMBER or --key NAME. `consortium get KEY` \
                 says why a field is hidden",
            ),
            Error::PrivateProof { .. } => usage(
                ErrorName::NeedsDisclosure,
                "create the proof with `consortium disclose KEY --fields FIELD --proof FILE`, \
                 which also shows the other fields that have the same readers",
            ),
            Error::WholeValueProof => usage(
                ErrorName::NeedsDisclosure,
                "to disclose all its fields, create the proof with `consortium disclose KEY \
                 --proof FILE`",
            ),
            Error::CannotAttach { .. } => usage(
                ErrorName::CannotAttach,
                "use --attach FIELD=FILE with put, cas or set, and see the fields with `consortium \
                 rulebook show`",
            ),
            Error::InvalidWrite { .. } => usage(ErrorName::InvalidOperation, "split the operation"),
            Error::NotPieces { .. } => usage(
                ErrorName::InvalidValue,
                "give the `at` that `file get` prints, which ends with the id and a slash",
            ),
            Error::Shared => refused(
                ErrorName::PiecesShared,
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
