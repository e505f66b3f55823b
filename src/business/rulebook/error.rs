//! Errors in the text of a rulebook, with their line and column.

use consortium_rules::{SourceError, is_deceptive};

/// An error in a rulebook. It is displayed as `line 3, column 14: MESSAGE`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
#[non_exhaustive]
pub struct Error {
    /// The line, counted from 1.
    pub line: usize,
    /// The column in characters, counted from 1.
    pub column: usize,
    /// What is wrong. It contains no control characters.
    pub message: String,
}

impl Error {
    /// Returns an error at a byte offset in `text`.
    pub(crate) fn at(text: &str, offset: usize, message: &str) -> Self {
        let before = &text[..text.floor_char_boundary(offset)];
        let line = before.rsplit('\n').next().unwrap_or_default();
        Self {
            line: before.matches('\n').count() + 1,
            column: line.chars().count() + 1,
            message: message.replace(is_deceptive, " "),
        }
    }

    pub(crate) fn of_rule(error: SourceError) -> Self {
        Self {
            line: error.line,
            column: error.column,
            message: error.message,
        }
    }
}

/// Returns advice for the unknown name `wrong`: the most similar of `known`, or a list of them all.
pub(crate) fn suggestion<'a>(wrong: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known = Vec::from_iter(known);
    let wrong = Vec::from_iter(wrong.to_lowercase().chars().take(64));

    // With more edits than about a third of its letters, a name is another word and not a typo.
    let edits_max = wrong.len().div_ceil(3);
    let scored = known.iter().map(|name| (edits(&wrong, name), name));
    match scored.min_by_key(|(edits, _)| *edits) {
        Some((edits, name)) if edits <= edits_max => format!("did you mean '{name}'?"),
        None => "remove it".into(),
        _ if known.len() == 1 => format!("use {}", known[0]),
        _ => format!("use one of {}", known.join(", ")),
    }
}

/// Returns the Levenshtein distance between `wrong` and the lower-case form of `name`.
fn edits(wrong: &[char], name: &str) -> usize {
    let mut row = Vec::from_iter(0..=wrong.len());
    for letter in name.to_lowercase().chars() {
        let mut diagonal = row[0];
        row[0] += 1;
        for (index, other) in wrong.iter().enumerate() {
            let replaced = diagonal + usize::from(letter != *other);
            diagonal = row[index + 1];
            row[index + 1] = replaced.min(diagonal + 1).min(row[index] + 1);
        }
    }
    row[wrong.len()]
}
