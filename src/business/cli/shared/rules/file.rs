//! Reads rule files, files of cases and example values, as editors on any system save them.

use std::fmt::Display;
use std::path::Path;

use consortium_blocks::lookalike;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_rules::{Case, Revision, RuleSet, SourceError, read_cases};
use consortium_util::text_file;

/// The most characters that an error shows on each side of its position.
const CONTEXT_CHARACTERS: usize = 45;

/// The most dots and opening braces in a TOML file. Each can open a table, for which the parser
/// needs about 1 KiB, so a partner's file of a few megabytes could otherwise exhaust the memory.
const TABLES_MAX: usize = 250_000;

/// Compiles a rule file, which may have no rules.
pub(crate) fn rules(path: &Path) -> Result<RuleSet, Failure> {
    let text = toml_text(path)?;
    RuleSet::from_file(&text, Revision::NEWEST).map_err(|error| invalid(path, &text, &error))
}

/// Compiles a rule file that must have at least one rule.
pub(crate) fn some_rules(path: &Path) -> Result<RuleSet, Failure> {
    let rules = rules(path)?;
    if rules.rules().is_empty() {
        return Err(Failure::usage(
            ErrorName::InvalidRules,
            format!("{} has no rules", path.display()),
            "write each rule on a line of its own, as in \"orders stay\" = 'new != null'",
        ));
    }
    Ok(rules)
}

/// Reads a file of cases, whose default time and height are `now` and `height`.
pub(crate) fn cases(path: &Path, now: i64, height: i64) -> Result<Vec<Case>, Failure> {
    let text = toml_text(path)?;
    read_cases(&text, now, height).map_err(|error| invalid(path, &text, &error))
}

/// Returns the example value in `argument`, or in the file that it names.
pub(crate) fn value(argument: &str) -> Result<String, Failure> {
    let path = Path::new(argument);
    let is_json = serde_json::from_str::<serde::de::IgnoredAny>(argument).is_ok();
    if !is_json && (path.exists() || argument.ends_with(".json")) {
        text(path)
    } else {
        Ok(argument.to_owned())
    }
}

fn toml_text(path: &Path) -> Result<String, Failure> {
    let text = text(path)?;
    if text.matches(['.', '{']).count() > TABLES_MAX {
        let name = path.display();
        return Err(Failure::usage(
            ErrorName::TooLarge,
            format!("{name} is too large: it has more than {TABLES_MAX} dots and opening braces"),
            "check that it is the right file. If it holds test cases, divide them between files",
        ));
    }
    Ok(text)
}

pub(crate) fn text(path: &Path) -> Result<String, Failure> {
    text_file::read(path, text_file::BYTES_MAX).map_err(|error| {
        if error.cause.kind() == std::io::ErrorKind::InvalidData {
            Failure::usage(
                ErrorName::FileError,
                format!("{}: {}", path.display(), error.cause),
                "",
            )
        } else {
            Failure::file(path, &error.cause)
        }
    })
}

fn invalid(path: &Path, text: &str, error: &SourceError) -> Failure {
    Failure::usage(
        ErrorName::InvalidRules,
        marked(path, text, error.line, error.column, error),
        "correct the file. docs/reference/rules.md describes its form and the language",
    )
}

/// Describes `error` with the line of `text` in which it occurs, and a mark under its column.
pub(crate) fn marked(
    path: &Path,
    text: &str,
    line: usize,
    column: usize,
    error: &dyn Display,
) -> String {
    let line = text.lines().nth(line - 1).unwrap_or_default();
    let skipped = column.saturating_sub(1 + CONTEXT_CHARACTERS);
    let shown = line.chars().skip(skipped).take(2 * CONTEXT_CHARACTERS);
    let shown = shown.collect::<String>().replace('\t', " ");
    let indent = " ".repeat(column - 1 - skipped);

    let hint = lookalike(line).map_or_else(String::new, |hint| format!("; {hint}"));
    format!("{}, {error}{hint}\n{shown}\n{indent}^", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# Orders\n\"größer\" = '''\n  new.cents > 0\n    && new != null\n'''\n";

    fn read(bytes: &[u8]) -> Result<RuleSet, Failure> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), bytes).expect("it is writable");
        some_rules(file.path())
    }

    #[test]
    fn a_file_has_the_same_rules_however_it_was_saved() {
        let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
        let wide = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let expected = read(FILE.as_bytes()).expect("valid rules");
        assert_eq!(expected.rules()[0].message(), "größer");
        for bytes in [wide, windows.into_bytes(), FILE.replace('\n', "\r").into()] {
            assert_eq!(read(&bytes).expect("valid rules"), expected);
        }
    }

    #[test]
    fn a_file_that_could_open_too_many_tables_is_not_parsed() {
        let with_dots = |dots| format!("a = 'true' # {}", ".".repeat(dots));
        read(with_dots(TABLES_MAX).as_bytes()).expect("it is within the limit");
        let failure = read(with_dots(TABLES_MAX + 1).as_bytes()).expect_err("too many dots");
        assert!(failure.what.contains("is too large"), "{}", failure.what);
    }

    #[test]
    fn an_error_marks_its_column_in_a_line_of_any_length() {
        for padding in [String::new(), "true && ".repeat(30)] {
            let text = format!("\u{feff}# Orders\r\n\"é\" = '{padding}nwe != null'\r\n");
            let failure = read(text.as_bytes()).expect_err("a misspelt name");
            let [first, shown, mark] = failure.what.lines().collect::<Vec<_>>()[..] else {
                panic!("{}", failure.what);
            };
            let place = format!("line 2, column {}: ", 8 + padding.len());
            assert!(first.contains(&place), "{first}");
            let marked: String = shown.chars().skip(mark.len() - 1).collect();
            assert_eq!(marked, "nwe != null'");
        }
        let empty = read(b"# nothing yet\n").expect_err("no rules");
        assert!(empty.what.ends_with("has no rules"), "{}", empty.what);
    }
}
