//! The name by which suggested commands refer to this program.
//!
//! Messages are written for the program `consortium`. A program with another name probably contains
//! an application that `consortium` lacks, so its users must be told to run that program instead.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::Path;
use std::sync::OnceLock;

use consortium_datadir::shell_quoting::word;

/// The name that the texts of this crate use.
const USUAL: &str = "consortium";

static NAME: OnceLock<String> = OnceLock::new();

/// Takes the name for all messages of this process from the program's `first` argument.
pub(crate) fn set_name(first: Option<&OsString>) {
    if let Some(path) = first.map(Path::new)
        && path.file_name().is_some_and(|name| name != USUAL)
    {
        NAME.get_or_init(|| word(path));
    }
}

/// Returns the shell word that starts this program.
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
