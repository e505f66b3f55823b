//! The name by which suggested commands refer to this program.
//!
//! Messages are written for the program `consortium`. A program with another name probably contains
//! an application that `consortium` lacks, so its users must be told to run that program instead.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::OnceLock;

use consortium_datadir::shell_quoting::word;

/// The name that the texts of this crate use.
const USUAL: &str = "consortium";

static NAME: OnceLock<String> = OnceLock::new();

/// Returns the shell word that starts the program whose first argument is `first`.
pub(crate) fn called(first: Option<OsString>) -> String {
    let is_own = |path: &PathBuf| path.file_name().is_some_and(|name| name != USUAL);
    let called = first.map(PathBuf::from).filter(is_own);
    called.map_or_else(|| USUAL.to_owned(), |path| word(&path))
}

/// Chooses the name for all messages of this process.
pub(crate) fn set_name(name: String) {
    NAME.get_or_init(|| name);
}

pub(crate) fn name() -> &'static str {
    NAME.get().map_or(USUAL, String::as_str)
}

/// Returns `text` with the program's name in its commands, which follow a backquote or an indent.
pub(crate) fn named_in(text: impl Display) -> String {
    let mut text = text.to_string();
    if name() != USUAL {
        for start in ["`", "  "] {
            text = text.replace(&format!("{start}{USUAL} "), &format!("{start}{} ", name()));
        }
    }
    text
}
