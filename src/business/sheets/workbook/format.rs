//! Finds the leading zeros and the words with which a workbook shows a number.
//!
//! Any word can change what a number means, as `Cr`, `TEUR` and `kg` do, so all words count as its
//! unit. A format of `.xlsx` has sections between semicolons. In a section, `[…]` is a condition,
//! a colour or a currency, and `_` and `*` turn the next character into padding.

use super::cell::Cell;
use crate::amount::{self, MINUS_SIGNS, is_currency};
use crate::number::{GROUPING, has_leading_zero, is_digits};
use crate::row::{Label, Origin};
use crate::words;

/// Excel accepts no longer format.
const FORMAT_CHARS_MAX: usize = 255;

/// The currencies that share a symbol. A format names a locale by its Windows id or its tag.
const LOCAL_CURRENCIES: [(&str, &str, &str); 18] = [
    ("$", "USD", "409 540A EN-US ES-US"),
    ("$", "CAD", "1009 C0C EN-CA FR-CA"),
    ("$", "AUD", "C09 EN-AU"),
    ("$", "NZD", "1409 EN-NZ"),
    ("$", "SGD", "1004 4809 EN-SG ZH-SG"),
    ("$", "MXN", "80A ES-MX"),
    ("$", "ARS", "2C0A ES-AR"),
    ("$", "CLP", "340A ES-CL"),
    ("$", "COP", "240A ES-CO"),
    ("£", "GBP", "809 452 491 EN-GB CY-GB GD-GB"),
    ("¥", "JPY", "411 JA-JP"),
    ("¥", "CNY", "804 ZH-CN"),
    ("kr", "DKK", "406 DA-DK"),
    ("kr", "ISK", "40F IS-IS"),
    ("kr", "NOK", "414 814 NB-NO NN-NO"),
    ("kr", "SEK", "41D SV-SE"),
    ("₩", "KRW", "412 KO-KR"),
    ("R", "ZAR", "1C09 436 EN-ZA AF-ZA"),
];

/// Returns the code of the currency in a tag such as `$-409`, or else its symbol.
fn currency_of(tag: &str) -> &str {
    let (symbol, locale) = tag.split_once('-').unwrap_or((tag, ""));
    let plain = symbol.trim().trim_end_matches('.').replace('￥', "¥");
    let locale = locale.trim_start_matches('0').to_ascii_uppercase();
    for (shared, code, locales) in LOCAL_CURRENCIES {
        if shared == plain && words::is_listed(locales, &locale) {
            return code;
        }
    }
    symbol
}

/// Returns the section of `format` that shows `value`.
fn section_for(format: &str, value: f64) -> Option<&str> {
    let mut sections = Vec::new();
    let mut start = 0;
    let limit = format.char_indices().nth(FORMAT_CHARS_MAX);
    let format = limit.map_or(format, |(end, _)| &format[..end]);
    let mut chars = format.char_indices();
    while let Some((index, c)) = chars.next() {
        match c {
            '"' => _ = chars.find(|(_, c)| *c == '"'),
            '\\' | '_' | '*' => _ = chars.next(),
            ';' => {
                sections.push(&format[start..index]);
                start = index + 1;
            }
            _ => {}
        }
    }
    sections.push(&format[start..]);
    sections.pop_if(|last| last.contains('@'));

    // Without conditions, the sections are for positive numbers, negative numbers and zero.
    let is_chosen = |(index, section): &(usize, &str)| {
        if ["[<", "[=", "[>"]
            .iter()
            .any(|start| section.contains(start))
        {
            return applies(section, value);
        }
        match (index, sections.len()) {
            (0, 2) => value >= 0.0,
            (0, 3..) => value > 0.0,
            (1, 3..) => value < 0.0,
            _ => true,
        }
    };
    let chosen = sections.iter().copied().enumerate().find(is_chosen);
    chosen.map(|(_, section)| section)
}

/// Returns whether `format` shows a time without its day, as `h:mm` does.
pub(super) fn is_clock(format: &str) -> bool {
    // Every second piece is literal text, a colour or a locale.
    let codes = String::from_iter(format.split(['"', '[', ']']).step_by(2)).to_lowercase();
    codes.contains(['h', 's']) && !codes.contains(['d', 'y'])
}

/// Returns whether `section` has no condition such as `[<=99999]`, or one that `value` meets.
fn applies(section: &str, value: f64) -> bool {
    let mut brackets = section.split('[').skip(1);
    brackets.all(|rest| {
        let inside = rest.split(']').next().unwrap_or_default();
        let limit = inside.trim_start_matches(['<', '=', '>']);
        let operator = &inside[..inside.len() - limit.len()];
        match limit.trim().parse::<f64>() {
            Ok(limit) if value < limit => operator.contains('<'),
            Ok(limit) if value > limit => operator.contains('>'),
            Ok(_) => operator.contains('='),
            Err(_) => true,
        }
    })
}

/// A section of a format.
#[derive(Default)]
struct Picture {
    before: String,
    /// The places of the whole number, with the literal text between them. A place is `None`.
    whole: Vec<Option<char>>,
    /// How many digits are always shown before the decimal sign, and after it.
    width: usize,
    places: Option<usize>,
    after: String,
    is_percentage: bool,
}

impl Picture {
    /// Parses `section`, unless it shows an exponent or a vulgar fraction.
    fn of(section: &str) -> Option<Self> {
        let section = section.replace("General", "#").replace("GENERAL", "#");
        let mut found = Self::default();
        let mut literal = String::new();
        let mut chars = section.chars();
        while let Some(c) = chars.next() {
            match c {
                '[' => {
                    let inside = String::from_iter(chars.by_ref().take_while(|c| *c != ']'));
                    literal += inside.strip_prefix('$').map_or("", currency_of);
                }
                '_' | '*' => _ = chars.next(),
                '\\' => literal.extend(chars.next()),
                '"' => literal.extend(chars.by_ref().take_while(|c| *c != '"')),
                'E' | 'e' if chars.as_str().starts_with(['+', '-']) => return None,
                '/' if section.contains('?') => return None,
                '.' if literal.is_empty() => found.places = found.places.or(Some(0)),
                ',' => {}
                '0' | '#' | '?' | '@' => found.add_place(c == '0', std::mem::take(&mut literal)),
                _ => {
                    found.is_percentage |= c == '%';
                    literal.push(c);
                }
            }
        }
        found.after = literal;
        Some(found)
    }

    /// Adds the place of a digit, which follows the `literal` text.
    fn add_place(&mut self, is_zero: bool, literal: String) {
        if let Some(places) = &mut self.places {
            *places += usize::from(is_zero);
            return;
        }

        if self.whole.is_empty() {
            self.before = literal;
        } else {
            self.whole.extend(literal.chars().map(Some));
        }
        self.whole.push(None);
        // In a format such as `0#########`, the first zero makes every later place show a digit.
        self.width += usize::from(is_zero || self.width > 0);
    }

    /// Returns whether it shows a whole number as an id, as `"R-"0000` and `###-####` do.
    fn is_id(&self) -> bool {
        let is_divided = self.whole.iter().flatten().any(|c| !GROUPING.contains(c));
        let has_unit = [&self.before, &self.after]
            .iter()
            .any(|side| is_currency(side.trim()));
        let is_padded = self.width > 1 || self.before.starts_with('0');
        (is_divided || is_padded) && self.places.is_none() && !has_unit && !self.is_percentage
    }

    /// Fills the places from the right. The first one takes all digits that remain.
    fn id(&self, digits: &str) -> String {
        let padded = format!("{digits:0>width$}", width = self.width);
        let mut rest = padded.chars().rev();
        let mut reversed = String::new();
        for part in self.whole.iter().rev() {
            reversed.extend(part.or_else(|| rest.next()));
        }
        reversed.extend(rest);
        let middle = String::from_iter(reversed.chars().rev());
        [self.before.as_str(), &middle, &self.after].concat()
    }

    /// Returns the label of `value`, whose digits it pads but never rounds.
    fn label(&self, value: f64) -> Label {
        let scale = if self.is_percentage { 100.0 } else { 1.0 };
        let digits = Cell::of_number(value.abs() * scale).text;
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits.as_str(), ""));
        let places = self.places.unwrap_or(0).max(fraction.len());
        let point = if places == 0 { "" } else { "." };
        let Self {
            before,
            after,
            width,
            ..
        } = self;

        let around = format!("{before} {after}");
        let is_gap = |c: char| {
            c.is_whitespace() || MINUS_SIGNS.contains(&c) || "+()\u{200e}\u{200f}".contains(c)
        };
        let words = around
            .split(is_gap)
            .filter(|word| !word.trim_matches(['.', ',']).is_empty());
        let mut unit = Vec::from_iter(words).join(" ");
        let is_amount = unit.is_empty() || is_currency(&unit) || self.is_percentage && unit == "%";

        // The dash in `5,-` stands for the cents, and the one in `R-5` is a hyphen.
        let has_cents_dash = after.starts_with(['.', ',']) || self.places == Some(0);
        let has_minus = around.contains(MINUS_SIGNS) && !has_cents_dash || around.contains('(');
        let looks_negative = is_amount && has_minus || before.starts_with(MINUS_SIGNS);
        let is_negated = looks_negative && value > 0.0;
        if self.is_percentage {
            unit += " as a fraction";
        }
        if is_negated {
            unit += " negated";
        }

        let sign = if value < 0.0 && !looks_negative {
            "-"
        } else {
            ""
        };
        let text = format!("{sign}{before}{whole:0>width$}{point}{fraction:0<places$}{after}");
        Label {
            text: text.trim().to_owned(),
            unit,
            is_optional: is_amount && !is_negated,
        }
    }
}

/// Adds what the `format` of an `.xlsx` workbook shows to the number in `cell`.
pub(super) fn apply(format: &str, mut cell: Cell) -> Cell {
    let Ok(value) = cell.text.parse() else {
        return cell;
    };
    let Some(picture) = section_for(format, value).and_then(Picture::of) else {
        return cell;
    };

    if picture.is_id() && cell.origin == Origin::Number && is_digits(&cell.text) {
        return Cell::new(picture.id(&cell.text), Origin::Text);
    }
    // A word such as `nil` in place of a zero is not a unit.
    if value != 0.0 || !picture.whole.is_empty() {
        cell.label = Some(picture.label(value)).filter(|label| label.text != cell.text);
    }
    cell
}

/// Returns the cell of an `.ods` workbook, which has the text that is `shown` in place of a format.
pub(super) fn of_shown(
    value: f64,
    shown: &str,
    currency: Option<String>,
    is_percentage: bool,
) -> Cell {
    let mut cell = Cell::of_number(value);
    if matches!(cell.text.as_str(), "0" | "1")
        && let Some(word) = words::local_boolean(shown)
    {
        return Cell::new(word, Origin::Bare);
    }

    let is_digit = |c: char| c.is_ascii_digit();
    let (Some(start), Some(last)) = (shown.find(is_digit), shown.rfind(is_digit)) else {
        return cell;
    };
    let middle = &shown[start..=last];
    let readings = amount::readings(middle);
    let exact = readings
        .iter()
        .flatten()
        .find(|number| number.parse() == Ok(value.abs()));

    // An id has all digits of the number, but more of them or other separators.
    let has_digits = shown.replace(|c| !is_digit(c), "").contains(&cell.text)
        || exact.is_none() && shown.contains(&cell.text);
    let is_phone = shown.starts_with('+') && middle.contains(' ');
    let is_id = is_phone || has_leading_zero(middle) || exact.is_none() && !middle.starts_with('0');
    let is_plain = cell.origin == Origin::Number && currency.is_none() && !is_percentage;
    if is_plain && has_digits && is_id && !middle.contains('E') {
        return Cell::new(shown, Origin::Text);
    }

    let mut picture = Picture {
        before: shown[..start].to_owned(),
        width: if has_leading_zero(middle) {
            middle.find(|c| !is_digit(c)).unwrap_or(0)
        } else {
            0
        },
        places: exact.and_then(|number| Some(number.split_once('.')?.1.len())),
        after: shown[last + 1..].to_owned(),
        is_percentage,
        ..Picture::default()
    };
    if let Some(code) = currency {
        for side in [&mut picture.before, &mut picture.after] {
            let symbol = side.trim_matches(|c: char| c.is_whitespace() || "-−()".contains(c));
            if is_currency(symbol) {
                *side = side.replace(symbol, "");
            }
        }
        picture.after = format!("{} {code}", picture.after.trim_end());
    }
    cell.label = Some(picture.label(value)).filter(|label| label.text != cell.text);
    cell
}
