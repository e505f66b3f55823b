//! Shows the progress and the notes of the procedures for documents, and explains their errors.

use consortium_procedures::documents::{Direction, Error, Event};
use consortium_storage::ObjectsError;

use crate::cli::shared::agreements::PROPOSAL_LIMITS;
use crate::cli::shared::entry_advice;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{Meter, say, warn};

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
    }
}

/// The commands that know the key and the members explain the errors about entries themselves.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::File { path, source } => Self::file(&path, &source),
            Error::NotRegular { .. } => Self::usage(error, "name the file to create"),
            Error::Rights(error) => error.into(),
            Error::Store(error) => unusable(*error),
            Error::PieceExists { .. } => Self::refused(error, "run the command again"),
            Error::NotStored => Self::refused(
                error,
                "get the file from its writer. To check it, save a proof with `file get KEY \
                 --proof PROOF`, and pass both to `verify --proof PROOF --file FILE`",
            ),
            Error::Damaged { .. } => Self::violation(
                error,
                "check --store, or ask the document's writer for the file",
            ),
            Error::InvalidKey { .. } => Self::usage(error, "a key must have 1 to 1024 bytes"),
            Error::InvalidProposal { .. } => Self::usage(error, PROPOSAL_LIMITS),
            Error::Entries(error) => entry_advice::of_entries(error, None, None),
            Error::Absent | Error::Unreadable(_) | Error::NotDocument => Self::refused(error, ""),
            Error::Replaced => Self::refused(error, "repeat the command"),
            Error::NoneProposed => Self::refused(
                error,
                "see its terms with 'agreement show', and name a reader with --as or --key",
            ),
            Error::SeveralProposed { .. } => Self::usage(
                error,
                "save each with `consortium file get KEY --agreement ID`, and accept with only \
                 --store",
            ),
            Error::NotProposed { .. } => {
                Self::violation(error, "ask the proposer for the right file")
            }
            Error::Lookalike => Self::refused(error, "ask for a new proposal"),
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
