//! Reads a rule file, which is TOML with one `"message" = 'expression'` for each rule.
//!
//! Only tools read this form. Members get the stored form, so no result depends on a TOML parser.

use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use crate::revision::Revision;
use crate::set::RuleSet;
use crate::source::SourceErrorKind::Syntax;
use crate::source::{Problem, SourceError};

impl RuleSet {
    /// Compiles the text of a rule file. The rules keep the order of the file.
    ///
    /// # Errors
    ///
    /// Returns the first [`SourceError`], with its line and column in the file.
    pub fn from_file(text: &str, revision: Revision) -> Result<Self, SourceError> {
        read(text, revision).map_err(|problem| problem.locate(text))
    }
}

pub(crate) fn toml_problem(error: &toml::de::Error) -> Problem {
    Syntax.at(error.span().map_or(0, |span| span.start), error.message())
}

fn read(text: &str, revision: Revision) -> Result<RuleSet, Problem> {
    let table = DeTable::parse(text).map_err(|error| toml_problem(&error))?;
    let mut entries = Vec::from_iter(table.get_ref());
    entries.sort_by_key(|(message, _)| message.span().start);

    let mut set = RuleSet::new(revision);
    for (message, value) in entries {
        compile_entry(&mut set, text, message, value)?;
    }

    Ok(set)
}

/// Compiles an entry `"message" = 'expression'` of the TOML file `text`, and appends it to `set`.
///
/// # Errors
///
/// Returns a [`SourceError`] with its line and column in the file.
pub fn add_entry(
    set: &mut RuleSet,
    text: &str,
    message: &Spanned<DeString<'_>>,
    value: &Spanned<DeValue<'_>>,
) -> Result<(), SourceError> {
    compile_entry(set, text, message, value).map_err(|problem| problem.locate(text))
}

fn compile_entry(
    set: &mut RuleSet,
    text: &str,
    message: &Spanned<DeString<'_>>,
    value: &Spanned<DeValue<'_>>,
) -> Result<(), Problem> {
    let offset = message.span().start;
    let Some(expression) = value.get_ref().as_str() else {
        return Err(Syntax.at(offset, "write each rule as \"message\" = 'expression'"));
    };

    let message = message.get_ref();
    set.check_message(message)
        .map_err(|problem| Problem { offset, ..problem })?;

    // A file must give the same rules whichever line endings an editor has saved it with.
    let expression = expression.replace("\r\n", "\n");
    set.compile(message, &expression).map_err(|problem| {
        let before = &expression[..problem.offset];
        let offset = value.span().start + source_length(&text[value.span()], before);
        Problem { offset, ..problem }
    })
}

/// Returns how many bytes of the TOML string `source`, with its quotes, encode the text `before`.
fn source_length(source: &str, before: &str) -> usize {
    let has_escapes = source.starts_with('"');
    let mut rest = match source.strip_prefix("'''").or(source.strip_prefix("\"\"\"")) {
        Some(rest) => rest
            .strip_prefix('\n')
            .or(rest.strip_prefix("\r\n"))
            .unwrap_or(rest),
        None => &source[1..],
    };

    let mut characters = before.chars();
    loop {
        // A backslash at the end of a line removes the white space after it.
        while has_escapes && matches!(rest.as_bytes(), [b'\\', b' ' | b'\t' | b'\r' | b'\n', ..]) {
            rest = rest[1..].trim_ascii_start();
        }

        let Some(character) = characters.next() else {
            return source.len() - rest.len();
        };
        let length = match rest.as_bytes() {
            [b'\\', b'U', ..] if has_escapes => 10,
            [b'\\', b'u', ..] if has_escapes => 6,
            [b'\\', b'x', ..] if has_escapes => 4,
            [b'\\', ..] if has_escapes => 2,
            [b'\r', b'\n', ..] => 2,
            _ => character.len_utf8(),
        };
        rest = rest.get(length..).unwrap_or_default();
    }
}
