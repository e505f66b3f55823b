//! Writes CSV that a spreadsheet opens correctly and never evaluates.
//!
//! The file follows RFC 4180, and starts with a byte order mark because Excel otherwise assumes a
//! legacy encoding. Quoting does not stop a spreadsheet from interpreting a cell, so other people's
//! text gets an apostrophe in front wherever it could become a formula or a different number. A
//! spreadsheet in another locale splits lines at another separator and then ignores our quotes, so
//! the same is done after every character at which such a program would start a cell.
//!
//! Invariants:
//! - Under any of the usual separators, no cell starts with a character that starts a formula,
//!   unless the whole cell is a negative number.
//! - Unless a cell was too long, its bytes can be recovered as `docs/use/export.md` describes.

use std::io::{self, IsTerminal};

use clap::ValueEnum;

use super::failure::Failure;
use super::output::{Output, say};
use super::terminal;

/// The characters that start a formula, with the full-width forms that East Asian locales accept.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// Excel's limit is 32,767 UTF-16 units. It would start another cell with the rest of a longer one.
const CELL_UNITS_MAX: usize = 32_000;
/// The number of rows in a sheet of Excel or LibreOffice Calc.
const ROWS_MAX: u64 = 1 << 20;
/// Spreadsheets round a number with more digits.
const DIGITS_MAX: usize = 15;
/// Excel shows a whole number with more digits in scientific notation, and saves it that way.
const WHOLE_DIGITS_MAX: usize = 11;
/// A spreadsheet reads the start of one of these words next to a number as a date or a time.
const DATE_WORDS: &str = "january february march april may june july august september october \
                          november december";
const BINARY: &str = "hex:";

/// The character between cells. Its variants have no doc comments, to keep `--help` short.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Separator {
    #[default]
    Comma,

    Semicolon,
}

impl Separator {
    const fn byte(self) -> u8 {
        match self {
            Self::Comma => b',',
            Self::Semicolon => b';',
        }
    }

    /// Returns the decimal separator of the locales that use this separator between cells.
    const fn decimal(self) -> char {
        match self {
            Self::Comma => '.',
            Self::Semicolon => ',',
        }
    }

    /// Returns whether a program that expects another separator would start a cell after `c`.
    fn is_foreign_break(self, c: char) -> bool {
        matches!(c, ',' | ';' | '\t' | '\r' | '\n') && c != char::from(self.byte())
    }
}

/// A CSV file on standard output.
pub(crate) struct Sheet {
    output: Output,
    separator: Separator,
    /// The headings, until they have been written.
    headings: Option<&'static [&'static str]>,
    is_terminal: bool,
    rows: u64,
    has_cut: bool,
}

impl Sheet {
    pub(crate) fn new(
        output: Output,
        separator: Separator,
        headings: &'static [&'static str],
    ) -> Self {
        Self {
            output,
            separator,
            headings: Some(headings),
            is_terminal: io::stdout().is_terminal(),
            rows: 0,
            has_cut: false,
        }
    }

    /// Writes `rows` of raw cells. The first call also writes the headings.
    pub(crate) fn write(
        &mut self,
        rows: impl IntoIterator<Item = Vec<Vec<u8>>>,
    ) -> Result<(), Failure> {
        let is_first = self.headings.is_some();
        let headings = self.headings.take();
        let headings = headings.map(|all| all.iter().map(|it| it.as_bytes().to_vec()).collect());
        let text = self.encode(headings.into_iter().chain(rows));
        if self.is_terminal {
            return self
                .output
                .bytes(terminal::block(&text.replace("\r\n", "\n")).as_bytes());
        }
        if is_first {
            self.output.bytes("\u{feff}".as_bytes())?;
        }
        self.output.bytes(text.as_bytes())
    }

    fn encode(&mut self, rows: impl Iterator<Item = Vec<Vec<u8>>>) -> String {
        let mut writer = csv::WriterBuilder::new()
            .delimiter(self.separator.byte())
            .quote_style(csv::QuoteStyle::Always)
            .terminator(csv::Terminator::CRLF)
            .from_writer(Vec::new());
        for row in rows {
            let cells: Vec<String> = row
                .iter()
                .enumerate()
                .map(|(column, it)| match negative_number(it, self.separator) {
                    // Under another separator, the first cell continues with the rest of the row.
                    Some(number) if column > 0 => number.to_owned(),
                    Some(_) | None => self.fit(cell(it, self.separator)),
                })
                .collect();
            let written = writer.write_record(cells);
            written.expect("all rows must have the same number of cells");
            self.rows += 1;
            if self.rows == ROWS_MAX + 1 {
                say("note: a spreadsheet shows only the first 1,048,576 rows of this file");
            }
        }
        let bytes = writer.into_inner().expect("writing to memory cannot fail");
        String::from_utf8(bytes).expect("the cells must be text")
    }

    /// Shortens a cell that a spreadsheet cannot hold.
    fn fit(&mut self, mut cell: String) -> String {
        let mut units = 0;
        let is_over = |(_, c): &(usize, char)| {
            units += c.len_utf16();
            units > CELL_UNITS_MAX
        };
        if let Some((end, _)) = cell.char_indices().find(is_over) {
            cell.replace_range(end.., "… (truncated)");
            if !std::mem::replace(&mut self.has_cut, true) {
                say("note: cells over 32,000 characters are truncated; -o json has them in full");
            }
        }
        cell
    }
}

/// Converts bytes to the text of a cell.
fn cell(bytes: &[u8], separator: Separator) -> String {
    let is_control = |c: char| c.is_control() && !matches!(c, '\t' | '\r' | '\n');
    let Some(text) = str::from_utf8(bytes)
        .ok()
        .filter(|it| !it.contains(is_control))
    else {
        return format!("{BINARY}{}", hex::encode(bytes));
    };
    let needs_mark = text.starts_with(['\t', '\r', '\n'])
        || text.starts_with(BINARY)
        || is_changed_as_number(text, separator)
        || is_changed_as_word(text);
    let mut cell = String::with_capacity(text.len() + 1);
    let pieces = text.split_inclusive(|c| separator.is_foreign_break(c));
    for (index, piece) in pieces.enumerate() {
        if index == 0 && needs_mark || piece.starts_with('\'') || is_formula(piece) {
            cell.push('\'');
        }
        cell.push_str(piece);
    }
    cell
}

/// Returns whether `text` starts like a formula, after anything that a spreadsheet may strip.
fn is_formula(text: &str) -> bool {
    let is_hidden = |c: char| !terminal::is_plain(c.encode_utf8(&mut [0; 4]));
    let rest = text.trim_start_matches(|c: char| c == '"' || c.is_whitespace() || is_hidden(c));
    rest.starts_with(FORMULA_STARTS)
}

/// Returns whether a spreadsheet would read `text` as a number or a date and lose something, as
/// with `007`, `1e5`, `3/4`, `MAR1` or a number of 12 digits.
fn is_changed_as_number(text: &str, separator: Separator) -> bool {
    let is_numeric = |c: char| c.is_numeric() || c.is_whitespace() || ".,:/-+%()$€£¥".contains(c);
    let is_numeric_word = |word: &str| {
        let word = word.to_ascii_lowercase();
        let is_month = word.len() >= 3 && DATE_WORDS.split(' ').any(|it| it.starts_with(&word));
        is_month || matches!(&*word, "" | "e" | "t" | "a" | "p" | "am" | "pm")
    };
    // Only a time, which has a colon or a space, can contain a single letter other than `e`.
    let is_label = !text.contains([':', ' ']) && text.split(is_numeric).any(is_time_letter);
    text.contains(char::is_numeric)
        && text.split(is_numeric).all(is_numeric_word)
        && !is_label
        && !is_plain_number(text, separator)
}

fn is_time_letter(word: &str) -> bool {
    matches!(word, "t" | "a" | "p" | "T" | "A" | "P")
}

/// Returns whether `text` is a number without a sign that a spreadsheet shows with all its digits.
fn is_plain_number(text: &str, separator: Separator) -> bool {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    let (whole, fraction) = text.split_once(separator.decimal()).unwrap_or((text, "0"));
    is_digits(whole)
        && is_digits(fraction)
        && (whole == "0" || !whole.starts_with('0'))
        && whole.len() <= WHOLE_DIGITS_MAX
        && whole.len() + fraction.len() <= DIGITS_MAX
}

/// Returns `bytes` if they are a plain negative number. It must stay a number, because a sum would
/// silently leave out a cell of text.
fn negative_number(bytes: &[u8], separator: Separator) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?;
    is_plain_number(text.strip_prefix('-')?, separator).then_some(text)
}

/// Returns whether a spreadsheet would read `text` as a truth value or an error, such as `#N/A`.
fn is_changed_as_word(text: &str) -> bool {
    let text = text.trim();
    let is_error = text.starts_with('#') && text.ends_with(['!', '?']);
    let is_word = |word: &str| text.eq_ignore_ascii_case(word);
    is_error || ["true", "false", "#N/A"].into_iter().any(is_word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::parse;

    fn sheet(separator: Separator) -> Sheet {
        let cli = parse(["consortium", "list"].map(Into::into)).expect("valid arguments");
        Sheet::new(Output::new(&cli.common), separator, &[])
    }

    #[test]
    fn only_text_that_a_spreadsheet_would_change_is_marked() {
        for (given, want) in [
            ("paid", "paid"),
            ("Grüße 世界", "Grüße 世界"),
            ("=1+1", "'=1+1"),
            ("-5", "'-5"),
            (" \u{feff}@a", "' \u{feff}@a"),
            ("＝1", "'＝1"),
            ("\ta", "'\ta"),
            ("a;=1\r\n+b,=2", "a;'=1\r\n'+b,=2"),
            ("'a", "''a"),
            ("hex:00", "'hex:00"),
            ("\x1b", "hex:1b"),
            ("12.50", "12.50"),
            ("0", "0"),
            ("12345678901.2345", "12345678901.2345"),
            ("1.234567890123456", "'1.234567890123456"),
            ("4006381333931", "'4006381333931"),
            ("MAR1", "'MAR1"),
            ("2 Sept 2026", "'2 Sept 2026"),
            ("9:30 pm", "'9:30 pm"),
            ("2026-12-26T21:00:00", "'2026-12-26T21:00:00"),
            ("a/1", "a/1"),
            ("market 1", "market 1"),
            ("true", "'true"),
            ("#DIV/0!", "'#DIV/0!"),
            ("1234567890123456", "'1234567890123456"),
            ("007", "'007"),
            ("1e5", "'1e5"),
            ("3/4", "'3/4"),
            ("2026-12-26T21:00:00.000001Z", "2026-12-26T21:00:00.000001Z"),
        ] {
            assert_eq!(cell(given.as_bytes(), Separator::Comma), want);
        }
        assert_eq!(cell(b"\xff", Separator::Comma), "hex:ff");
        for (given, want) in [("12,5", "12,5"), ("12.5", "'12.5"), ("a,=1;=2", "a,'=1;=2")] {
            assert_eq!(cell(given.as_bytes(), Separator::Semicolon), want);
        }
    }

    #[test]
    fn a_negative_number_stays_a_number_unless_it_starts_the_row() {
        let row = ["-5", "-12.50", "-1+1", "-007", "-"].map(|it| it.as_bytes().to_vec());
        let file = sheet(Separator::Comma).encode([row.to_vec()].into_iter());
        assert_eq!(file.trim_end(), r#""'-5","-12.50","'-1+1","'-007","'-""#);
    }

    #[test]
    fn a_cell_is_never_longer_than_a_spreadsheet_allows() {
        let fitted = sheet(Separator::Comma).fit("😀".repeat(20_000));
        assert!(fitted.encode_utf16().count() < 32_767);
        assert!(fitted.ends_with("😀… (truncated)"));
    }

    /// Tries every text of up to four characters of those that matter.
    #[test]
    fn no_separator_finds_a_formula_and_the_right_one_finds_the_text() {
        let alphabet = ['=', '"', '\'', ',', ';', '\t', '\n', ' ', 'a'];
        let mut texts = vec![String::new()];
        for index in 0..1 + 9 + 81 + 729 {
            let longer = alphabet.map(|c| format!("{}{c}", texts[index]));
            texts.extend(longer);
        }
        for separator in [Separator::Comma, Separator::Semicolon] {
            let row = |text: &String| vec![text.clone().into_bytes(); 2];
            let file = sheet(separator).encode(texts.iter().map(row));
            let read = |delimiter: u8| -> Vec<String> {
                let mut builder = csv::ReaderBuilder::new();
                let builder = builder
                    .delimiter(delimiter)
                    .has_headers(false)
                    .flexible(true);
                let records = builder.from_reader(file.as_bytes()).into_records();
                let cells =
                    |it: csv::StringRecord| it.iter().map(str::to_owned).collect::<Vec<_>>();
                records
                    .flat_map(|it| cells(it.expect("a record")))
                    .collect()
            };
            for cell in [b',', b';', b'\t'].into_iter().flat_map(read) {
                assert!(
                    !cell.trim_start().starts_with('='),
                    "{separator:?}: {cell:?}"
                );
            }
            let cells = read(separator.byte());
            assert_eq!(cells.len(), 2 * texts.len());
            for (cell, text) in cells.iter().step_by(2).zip(&texts) {
                let pieces = cell.split_inclusive(|c| separator.is_foreign_break(c));
                let unmarked = pieces.map(|it| it.strip_prefix('\'').unwrap_or(it));
                assert_eq!(unmarked.collect::<String>(), *text);
            }
        }
    }
}
