//! Writes CSV that a spreadsheet opens correctly and never evaluates, and recovers its cells.
//!
//! Quoting does not stop a spreadsheet from interpreting a cell, so other people's text gets an
//! apostrophe in front wherever it could become a formula or a different number. A spreadsheet in
//! another locale splits lines at another separator and then ignores our quotes, so the same is
//! done after every character at which such a program would start a cell.
//!
//! Invariants:
//! - Under any of the usual separators, no cell starts with a character that starts a formula,
//!   unless the whole cell is a negative number. Tested by
//!   `no_separator_finds_a_formula_and_the_right_one_finds_the_text`.
//! - Unless a cell was too long, [`recover`] returns its bytes. Tested by
//!   `no_separator_finds_a_formula_and_the_right_one_finds_the_text`.

use std::borrow::Cow;

use crate::amount::is_amount;
use crate::months::letters_of;
use crate::number::{DIGITS_MAX, WHOLE_DIGITS_MAX, is_digits};
use crate::{Locale, date, words};

/// The characters that start a formula, with the full-width forms that East Asian locales accept.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// Excel's limit is 32,767 UTF-16 units. It would start another cell with the rest of a longer one.
const CELL_UNITS_MAX: usize = 32_000;
/// No language has a longer word for a truth value or an error.
const WORD_BYTES_MAX: usize = 24;
/// Some spreadsheets in other languages than English accept these for months.
const ROMAN_MONTHS: &str = "i ii iii iv v vi vii viii ix x xi xii";
const BINARY: &str = "hex:";
pub(crate) const JSON: &str = "json:";
pub(crate) const TRUNCATED: &str = "… (truncated)";

/// Collects rows of CSV as RFC 4180 describes it, with every cell in quotes.
pub struct Writer {
    pub(crate) locale: Locale,
    is_invisible: fn(char) -> bool,
    text: String,
    is_in_row: bool,
    has_truncated: bool,
}

impl Writer {
    /// Creates a writer. `is_invisible` tells which characters could hide the start of a formula.
    pub fn new(locale: Locale, is_invisible: fn(char) -> bool) -> Self {
        Self {
            locale,
            is_invisible,
            text: String::new(),
            is_in_row: false,
            has_truncated: false,
        }
    }

    /// Adds a cell with arbitrary bytes to the current row.
    pub fn cell(&mut self, bytes: &[u8]) {
        let is_control = |c: char| c.is_control() && !matches!(c, '\t' | '\r' | '\n');
        let is_printable = || bytes.iter().all(|byte| matches!(byte, b' '..=b'~'));
        let is_number = |text: &str| is_plain_number(text, self.locale.decimal);

        match str::from_utf8(bytes) {
            // A sum would silently leave out a negative number that is marked as text. The first
            // cell is marked anyway, because under another separator it continues with the rest.
            Ok(text) if self.is_in_row && text.strip_prefix('-').is_some_and(is_number) => {
                self.verbatim(text);
            }
            Ok(text) if is_printable() || !text.contains(is_control) => self.text(text, false),
            Ok(_) | Err(_) => self.verbatim(format!("{BINARY}{}", hex::encode(bytes))),
        }
    }

    /// Ends the current row.
    pub fn end_row(&mut self) {
        self.text.push_str("\r\n");
        self.is_in_row = false;
    }

    /// Returns the rows that were added since the last call.
    pub fn take(&mut self) -> String {
        std::mem::take(&mut self.text)
    }

    /// Returns whether any cell was too long for a spreadsheet.
    pub fn has_truncated(&self) -> bool {
        self.has_truncated
    }

    /// Adds text without control characters. `must_mark` forces an apostrophe at its start.
    pub(crate) fn text(&mut self, text: &str, must_mark: bool) {
        let needs_mark = must_mark
            || text.starts_with(['\t', '\r', '\n'])
            || text.starts_with(BINARY)
            || is_changed_as_number(text, self.locale)
            || is_changed_as_word(text, self.locale);

        let mut cell = String::new();
        let separator = self.locale.separator;
        let pieces = text.split_inclusive(|c| is_foreign_break(c, separator));
        for (index, piece) in pieces.enumerate() {
            if (index == 0 && needs_mark) || piece.starts_with('\'') || self.is_formula(piece) {
                cell.push('\'');
            }
            cell.push_str(piece);
        }

        self.verbatim(cell);
    }

    /// Adds a cell that is known to be harmless.
    pub(crate) fn verbatim(&mut self, text: impl Into<String>) {
        let mut cell = text.into();
        self.has_truncated |= truncate(&mut cell);

        if self.is_in_row {
            self.text.push(self.locale.separator.into());
        }
        self.is_in_row = true;

        self.text.extend(["\"", &cell.replace('"', "\"\""), "\""]);
    }

    /// Returns whether `text` starts like a formula, after anything that a spreadsheet may strip.
    fn is_formula(&self, text: &str) -> bool {
        let is_stripped = |c: char| {
            !c.is_ascii_alphanumeric() && (c == '"' || c.is_whitespace() || (self.is_invisible)(c))
        };
        let rest = text.trim_start_matches(is_stripped);
        rest.starts_with(FORMULA_STARTS)
    }
}

/// Shortens a `cell` that a spreadsheet cannot hold, and returns whether it has.
pub(crate) fn truncate(cell: &mut String) -> bool {
    if cell.len() <= CELL_UNITS_MAX {
        return false;
    }

    let mut units = 0;
    let is_over = |(_, c): &(usize, char)| {
        units += c.len_utf16();
        units > CELL_UNITS_MAX
    };
    let Some((end, _)) = cell.char_indices().find(is_over) else {
        return false;
    };
    cell.replace_range(end.., TRUNCATED);
    true
}

/// Returns the bytes from which a [`Writer`] made `cell`.
pub(crate) fn recover(cell: &str, separator: u8) -> Vec<u8> {
    let binary = cell
        .strip_prefix(BINARY)
        .and_then(|digits| hex::decode(digits).ok());
    binary.unwrap_or_else(|| unmarked(cell, separator).into_owned().into_bytes())
}

/// Removes the apostrophes that a [`Writer`] may have added to text. Any other one was typed by a
/// person, as in `'s-Hertogenbosch`.
pub(crate) fn unmarked(cell: &str, separator: u8) -> Cow<'_, str> {
    if !cell.contains('\'') {
        return cell.into();
    }

    let is_first_marked = cell.strip_prefix('\'').is_some_and(may_be_converted);
    let mut text = String::with_capacity(cell.len());
    let pieces = cell.split_inclusive(|c| is_foreign_break(c, separator));
    for (index, piece) in pieces.enumerate() {
        if let Some(rest) = piece.strip_prefix('\'')
            && ((index == 0 && is_first_marked) || rest.starts_with('\'') || may_be_formula(rest))
        {
            text.push_str(rest);
        } else {
            text.push_str(piece);
        }
    }
    text.into()
}

/// Returns whether any writer may mark a cell with `text` as not being a number, a date or a truth
/// value. A file does not name its writer's release or locale, so this must cover all of them, and
/// also `src/api/page/csv.js`.
fn may_be_converted(text: &str) -> bool {
    !text.starts_with(char::is_alphabetic)
        || text.contains(char::is_numeric)
        || text.starts_with(BINARY)
        || text.starts_with(JSON)
        || words::local_boolean(text.trim()).is_some()
}

/// Like [`Writer::is_formula`], whichever characters the writer takes to be invisible.
fn may_be_formula(text: &str) -> bool {
    let is_stripped = |c: char| !c.is_ascii_alphanumeric() && !FORMULA_STARTS.contains(&c);
    let rest = text.trim_start_matches(is_stripped);
    rest.starts_with(FORMULA_STARTS)
}

/// Returns whether a program that expects another separator would start a cell after `c`.
fn is_foreign_break(c: char, separator: u8) -> bool {
    matches!(c, ',' | ';' | '\t' | '\r' | '\n') && c != char::from(separator)
}

/// Returns whether a spreadsheet would read `text` as a number or a date and lose something, as
/// with `007`, `1e5`, `3/4`, `MAR1`, `1. Mai`, `12 kr` or a number of 12 digits.
fn is_changed_as_number(text: &str, locale: Locale) -> bool {
    // Our own timestamps end with Z, and are the most common cells that start with digits.
    if text.ends_with('Z')
        || !text.contains(char::is_numeric)
        || is_plain_number(text, locale.decimal)
    {
        return false;
    }

    let is_numeric = |c: char| {
        !c.is_ascii_alphabetic()
            && (c.is_numeric() || c.is_whitespace() || ".,:/-−+%()$€£¥'’".contains(c))
    };
    // Only a time, which has a colon or a space, can contain a single letter other than `e`.
    let may_have_time = text.contains([':', ' ']);
    let is_other_word = |word: &&str| {
        let is = |other: &str| word.eq_ignore_ascii_case(other);
        let is_of_time = may_have_time && ["t", "a", "p"].into_iter().any(is);
        !is_of_time && !["", "e", "am", "pm"].into_iter().any(is)
    };
    let words = Vec::from_iter(text.split(is_numeric).filter(is_other_word));
    if words.is_empty() || is_amount(text) {
        return true;
    }

    let are_of_date = |words: &[&str]| {
        let letters = letters_of(&words.concat());
        let is_roman = !locale.is_english() && words::is_listed(ROMAN_MONTHS, &letters);
        !letters.is_empty() && (is_roman || locale.could_be_date(&letters))
    };
    // A date can start with the day of the week, as in `Fr, 1. Mai 2026`.
    let may_have_weekday = text.starts_with(words[0]) && text.matches(char::is_numeric).count() > 4;
    text.len() <= date::BYTES_MAX
        && (are_of_date(&words) || (may_have_weekday && are_of_date(&words[1..])))
}

/// Returns whether `text` is a number without a sign that a spreadsheet shows with all its digits.
fn is_plain_number(text: &str, decimal: char) -> bool {
    if text.len() > DIGITS_MAX + 1 {
        return false;
    }

    let (whole, fraction) = text.split_once(decimal).unwrap_or((text, "0"));
    is_digits(whole)
        && is_digits(fraction)
        && (whole == "0" || !whole.starts_with('0'))
        && whole.len() <= WHOLE_DIGITS_MAX
        && whole.len() + fraction.len() <= DIGITS_MAX
}

/// Returns whether a spreadsheet would read `text` as a truth value or an error, such as `#N/A`.
fn is_changed_as_word(text: &str, locale: Locale) -> bool {
    let text = text.trim();
    let is_error = text.starts_with('#') && text.ends_with(['!', '?']);
    let is_word = |word: &str| text.eq_ignore_ascii_case(word);
    if is_error || ["true", "false", "#N/A"].into_iter().any(is_word) {
        return true;
    }

    if locale.is_english() || text.len() > WORD_BYTES_MAX {
        return false;
    }

    // Other languages have errors such as `#NV` and `#N/D`.
    let is_error_name = |name: &str| name.chars().all(|c| c.is_uppercase() || c == '/');
    text.strip_prefix('#').is_some_and(is_error_name) || words::local_boolean(text).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(locale: Locale, rows: &[Vec<&[u8]>]) -> String {
        let mut writer = Writer::new(locale, |c| c == '\u{feff}');
        for row in rows {
            row.iter().for_each(|it| writer.cell(it));
            writer.end_row();
        }
        writer.take()
    }

    fn cells(file: &str, separator: u8) -> Vec<String> {
        let mut builder = csv::ReaderBuilder::new();
        let builder = builder
            .delimiter(separator)
            .has_headers(false)
            .flexible(true);
        let records = builder.from_reader(file.as_bytes()).into_records();
        let cells = |it: csv::StringRecord| Vec::from_iter(it.iter().map(str::to_owned));
        records
            .flat_map(|it| cells(it.expect("a record")))
            .collect()
    }

    fn cell(bytes: &[u8], locale: Locale) -> String {
        cells(&file(locale, &[vec![bytes]]), locale.separator).remove(0)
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
            assert_eq!(cell(given.as_bytes(), Locale::COMMAS), want);
            assert_eq!(recover(want, b','), given.as_bytes());
        }
        assert_eq!(cell(b"\xff", Locale::COMMAS), "hex:ff");
        for (given, want) in [("12,5", "12,5"), ("12.5", "'12.5"), ("a,=1;=2", "a,'=1;=2")] {
            assert_eq!(cell(given.as_bytes(), Locale::SEMICOLONS), want);
        }
    }

    #[test]
    fn text_is_marked_if_a_spreadsheet_in_the_stated_locale_would_change_it() {
        for (tag, marked, bare) in [
            (
                "de-DE",
                "Mai 2026|1. Mai|Okt 26|Mrz 5|Fr, 1. Mai 2026",
                "Mai|Mais 2",
            ),
            ("de-AT", "Jänner 2026|WAHR|falsch|#NV|12 EUR", "Halle 3|#1"),
            ("de-CH", "1'234.50|CHF 5", "12.50"),
            ("fr-FR", "1 févr. 2026|AOÛT 26|Vrai", "Okt 26"),
            ("es-ES", "1 de mayo de 2026|ene-26", "de mayo"),
            ("pl-PL", "1 maja 2026|1 V 2026|5 zł", "sala 5"),
            ("ru-RU", "1 мая 2026 г.|ИСТИНА", "дом 5"),
            ("ja-JP", "2026年5月1日|5月1日", "東京1"),
            ("th-TH", "1 พ.ค. 2026", "ห้อง 1"),
            ("en-US", "May 2026", "Okt 26|wahr"),
        ] {
            let locale = tag.parse().expect(tag);
            for text in marked.split('|') {
                assert_eq!(cell(text.as_bytes(), locale), format!("'{text}"), "{tag}");
                assert_eq!(unmarked(&format!("'{text}"), locale.separator), text);
            }
            for text in bare.split('|') {
                assert_eq!(cell(text.as_bytes(), locale), text, "{tag}");
            }
        }
        assert_eq!(cell(b"Okt 26", Locale::SEMICOLONS), "'Okt 26");
    }

    #[test]
    fn an_apostrophe_that_no_writer_adds_is_kept() {
        for typed in ["'s-Hertogenbosch", "'t Zandt", "Halle 1\n's-Gravenhage"] {
            assert_eq!(unmarked(typed, b','), typed);
            let exported = cell(typed.as_bytes(), Locale::COMMAS);
            assert_eq!(unmarked(&exported, b','), typed);
        }
    }

    #[test]
    fn a_negative_number_stays_a_number_unless_it_starts_the_row() {
        let row = ["-5", "-12.50", "-1+1", "-007", "-"].map(str::as_bytes);
        let file = file(Locale::COMMAS, &[row.to_vec()]);
        assert_eq!(file.trim_end(), r#""'-5","-12.50","'-1+1","'-007","'-""#);
    }

    #[test]
    fn a_cell_is_never_longer_than_a_spreadsheet_allows() {
        let fitted = cell("😀".repeat(20_000).as_bytes(), Locale::COMMAS);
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
        let rows = Vec::from_iter(texts.iter().map(|it| vec![it.as_bytes(); 2]));
        for locale in [Locale::COMMAS, Locale::SEMICOLONS] {
            let file = file(locale, &rows);
            for cell in b",;\t".iter().flat_map(|&it| cells(&file, it)) {
                assert!(!cell.trim_start().starts_with('='), "{locale:?}: {cell:?}");
            }
            let cells = cells(&file, locale.separator);
            assert_eq!(cells.len(), 2 * texts.len());
            for (cell, text) in cells.iter().step_by(2).zip(&texts) {
                assert_eq!(recover(cell, locale.separator), text.as_bytes());
            }
        }
    }
}
