//! Errors in the text of a rule or a file, with their line and column.

use std::fmt;

/// Why a text was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SourceErrorKind {
    /// The text is malformed.
    Syntax,
    /// The text uses a part of CEL that rules do not have.
    Unsupported,
    /// The text names a variable or function that rules do not have.
    UnknownName,
    /// The text is too long or too deeply nested.
    Limit,
}

/// An error in a rule or a file. It is displayed as `line 3, column 14: MESSAGE`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SourceError {
    /// The kind of error.
    pub kind: SourceErrorKind,
    /// The line, counted from 1.
    pub line: usize,
    /// The column in characters, counted from 1.
    pub column: usize,
    /// What is wrong. It contains no control characters.
    pub message: String,
}

impl fmt::Display for SourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.line;
        let column = self.column;
        write!(f, "line {line}, column {column}: {}", self.message)
    }
}

impl std::error::Error for SourceError {}

/// A [`SourceError`] whose position is still a byte offset.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) kind: SourceErrorKind,
    pub(crate) offset: usize,
    pub(crate) message: String,
}

impl SourceErrorKind {
    pub(crate) fn at(self, offset: usize, message: impl Into<String>) -> Problem {
        Problem {
            kind: self,
            offset,
            message: message.into(),
        }
    }
}

impl Problem {
    pub(crate) fn locate(self, text: &str) -> SourceError {
        let before = &text[..text.floor_char_boundary(self.offset)];
        let line = before.rsplit('\n').next().unwrap_or_default();
        SourceError {
            kind: self.kind,
            line: before.matches('\n').count() + 1,
            column: line.chars().count() + 1,
            message: self.message.replace(is_deceptive, " "),
        }
    }
}

/// Returns whether a character could hide or reorder text on a screen. The list is written out,
/// because the standard library's tables change with the version of Unicode.
pub fn is_deceptive(character: char) -> bool {
    matches!(character, '\0'..='\x1f' | '\x7f'..='\u{9f}' | '\u{61c}' | '\u{200b}' | '\u{200e}'
        | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}
