//! Says what the closings of documents and private fields that go with some records wait for.

use std::collections::BTreeSet;

use consortium_business_procedures::closing::{Companion, Contents, Turn};
use consortium_cli::shell::output::say;
use consortium_cli::shell::terminal;
use consortium_datadir::shell_quoting::word;

/// Warns that nothing but the records can be closed, because of the open `record` above them.
pub(super) fn warn_of_open_record(record: &[u8]) {
    let record = terminal::bytes(record);
    say(format!(
        "warning: the documents and private fields of these records stay on the members, because \
         they share their prefix with those of the record {record}, which stays open. The prefix \
         {record} would cover it too, but cannot be closed after this one"
    ));
}

/// Says what is left to do, and who does it.
pub(super) fn note(companions: &[Companion]) {
    let notes = companions.iter().filter_map(note_of);
    for note in BTreeSet::from_iter(notes) {
        say(note);
    }
}

fn note_of(companion: &Companion) -> Option<String> {
    let owner = terminal::line(&companion.owner);
    let is_documents = companion.contents == Contents::Pieces;
    let what = if is_documents {
        "documents"
    } else {
        "private fields"
    };

    Some(match companion.turn {
        Turn::Now => return None,
        Turn::AfterRecords | Turn::AfterOwner => {
            format!("note: the `archive` jobs close the {what} once the records are dropped")
        }
        Turn::AfterVote => format!(
            "note: {owner} has left the ledger, so only a ballot can close its {what}. See \
             docs/reference/closing.md#documents-and-private-fields"
        ),
        Turn::OnRequest if is_documents => format!(
            "warning: this does not cancel the closing of the records' documents. For that, run {} \
             with the same options",
            command(&companion.prefix)
        ),
        Turn::OnRequest => {
            "note: erasable fields stay on the members, so that erasing them needs no archive"
                .into()
        }
    })
}

/// Returns the command that closes `prefix`, in backquotes.
pub(super) fn command(prefix: &[u8]) -> String {
    match str::from_utf8(prefix) {
        Ok(text) if !text.contains(char::is_control) => {
            terminal::line(&format!("`consortium space close {}`", word(text.as_ref())))
        }
        Ok(_) | Err(_) => format!("`consortium space close --hex {}`", hex::encode(prefix)),
    }
}
