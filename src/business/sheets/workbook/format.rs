//! Finds the leading zeros and the words in a number format of an `.xlsx` workbook.
//!
//! A format has sections between semicolons. In a section, `[…]` is a condition, a colour or a
//! currency, and `_` and `*` turn the next character into padding.

use super::affixes::Affixes;
use super::cell::Cell;
use crate::number::{GROUPING, is_digits};
use crate::row::Label;

/// No format for an id is longer.
const FORMAT_BYTES_MAX: usize = 128;
/// Excel accepts no longer format.
const FORMAT_CHARS_MAX: usize = 255;

/// The symbols that stand for different currencies in different countries.
const SHARED_SYMBOLS: [&str; 10] = ["$", "C$", "£", "¥", "kr", "Rs", "₩", "K", "L", "R"];
/// The common currencies with those symbols. A format names a locale by its Windows id or its tag.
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

/// Returns the code of the currency `symbol` in `locale`, or else the symbol. The second part is
/// the locale, if only that tells the currency from others.
fn currency_in<'a>(symbol: &'a str, locale: &str) -> (&'a str, String) {
    let plain = symbol.trim_end_matches('.').replace('￥', "¥");
    let locale = locale.trim_start_matches('0').to_ascii_uppercase();
    if locale.is_empty() || !SHARED_SYMBOLS.contains(&plain.as_str()) {
        return (symbol, String::new());
    }

    for (shared, code, locales) in LOCAL_CURRENCIES {
        if shared == plain && locales.split(' ').any(|known| known == locale) {
            return (code, String::new());
        }
    }
    (symbol, locale)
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

/// Returns the label of `value`, unless `format` shows it as a plain number.
pub(super) fn label(format: &str, value: f64) -> Option<Label> {
    if let Some(text) = account_number(format, value) {
        return Some(Label::without_unit(text));
    }

    // A format such as `-0;0` reverses both signs, so the text of -5 must differ from that of 5.
    let shown = affixes(format, value);
    let is_reversed = value < 0.0
        && !shown.looks_negative(value)
        && affixes(format, -value).looks_negative(-value);
    if !is_reversed {
        return shown
            .label(value)
            .or_else(|| with_decimals(value, places(format, value)));
    }

    let (text, unit) = match shown.label(-value) {
        Some(label) => (label.text, label.unit),
        None => (Cell::of_number(-value).text, String::new()),
    };
    Some(Label {
        text,
        unit: unit + " reversed",
        is_optional: false,
    })
}

/// Returns how many decimal places `format` always shows for `value`, unless it scales the number.
fn places(format: &str, value: f64) -> usize {
    let section = section_for(format, value).unwrap_or_default();
    match section.split_once('.') {
        Some((_, rest)) if !rest.contains(['%', 'E', 'e', ',']) => {
            rest.chars().take_while(|c| *c == '0').count()
        }
        Some(_) | None => 0,
    }
}

/// Returns a label that keeps the zeros at the end of a code such as `1.10`, if `value` has any
/// when it is shown with this many decimal `places`.
pub(super) fn with_decimals(value: f64, places: usize) -> Option<Label> {
    if places == 0 || places > FORMAT_BYTES_MAX || value < 0.0 {
        return None;
    }

    let text = format!("{value:.places$}");
    if !text.ends_with('0') || text.parse() != Ok(value) {
        return None;
    }
    Some(Label::without_unit(text))
}

/// Returns `value` with all its zeros, if `format` is like `0000.00` and does not round it.
fn account_number(format: &str, value: f64) -> Option<String> {
    let (whole, fraction) = format.split_once('.')?;
    let has_only_zeros = whole.chars().chain(fraction.chars()).all(|c| c == '0');
    if !has_only_zeros || whole.len() < 2 || format.len() > FORMAT_BYTES_MAX || value < 0.0 {
        return None;
    }

    let width = format.len();
    let places = fraction.len();
    let text = format!("{value:0width$.places$}");
    (places > 0 && text.parse() == Ok(value)).then_some(text)
}

/// Returns what `format` shows around `value`, as `[$€-407]0.00` and `0.00 "Cr"` do.
fn affixes(format: &str, value: f64) -> Affixes {
    let mut found = Affixes::default();
    let mut literal = String::new();
    let mut is_in_fraction = false;
    let mut chars = section_for(format, value).unwrap_or_default().chars();
    while let Some(mut c) = chars.next() {
        if matches!(c, 'G' | 'g')
            && let Some((word, rest)) = chars.as_str().split_at_checked("eneral".len())
            && word.eq_ignore_ascii_case("eneral")
        {
            chars = rest.chars();
            c = '#';
        }

        match c {
            '[' => {
                let inside = String::from_iter(chars.by_ref().take_while(|c| *c != ']'));
                if let Some(tag) = inside.strip_prefix('$')
                    && let (symbol, locale) = tag.split_once('-').unwrap_or((tag, ""))
                    && !symbol.is_empty()
                {
                    let (name, locale) = currency_in(symbol.trim(), locale);
                    literal += name;
                    found.locale = locale;
                }
            }
            '_' | '*' => _ = chars.next(),
            'E' | 'e' if chars.as_str().starts_with(['+', '-']) => {
                chars.next();
                is_in_fraction = false;
            }
            '\\' => literal.extend(chars.next()),
            '"' => literal.extend(chars.by_ref().take_while(|c| *c != '"')),
            '0'..='9' | '#' | '?' => {
                if !found.has_digits {
                    found.before = std::mem::take(&mut literal);
                } else if !literal.contains(char::is_alphabetic) {
                    // It only separates groups of digits.
                    literal.clear();
                }
                found.has_digits = true;
                found.places += usize::from(is_in_fraction && c == '0');
            }
            // A comma that no digit follows divides by a thousand.
            ',' if found.has_digits
                && literal.is_empty()
                && !chars.as_str().starts_with(['0', '#', '?']) =>
            {
                found.scale -= 3;
            }
            '.' if found.has_digits && literal.is_empty() => {
                literal.push(c);
                is_in_fraction = true;
            }
            '.' | ',' => {}
            _ => {
                found.is_percentage |= c == '%';
                literal.push(c);
            }
        }
    }

    found.after = literal;
    found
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

/// One character of the format for an id.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    /// The place of a digit, which shows a zero if the number is too short.
    Zero,
    /// The place of a digit, which stays empty if the number is too short.
    Optional,
    Literal(char),
}

impl Part {
    fn is_place(self) -> bool {
        matches!(self, Self::Zero | Self::Optional)
    }
}

/// Returns `digits` as they are shown, if `format` pads them with zeros like `"R-"0000`, or
/// divides them like `###-####`.
pub(super) fn padded(digits: &str, format: &str) -> Option<String> {
    if !is_digits(digits) || format.len() > FORMAT_BYTES_MAX {
        return None;
    }

    let value = digits.parse().ok()?;
    let section = section_for(format, value)?;
    if section.split("[$").skip(1).any(|tag| !tag.starts_with('-')) {
        return None;
    }

    let parts = parts_of(section)?;
    let first_place = parts.iter().position(|part| part.is_place())?;
    let last_place = parts.iter().rposition(|part| part.is_place())?;

    // In a format such as `0#########`, the first zero makes every later place show a digit.
    let from_zero = parts.iter().skip_while(|part| **part != Part::Zero);
    let width = from_zero.filter(|part| part.is_place()).count();
    let is_divided = parts[first_place..last_place]
        .iter()
        .any(|part| matches!(part, Part::Literal(c) if !GROUPING.contains(c)));
    if width < 2 && !is_divided && parts[0] != Part::Literal('0') {
        return None;
    }

    // The places are filled from the right, and the first one takes all digits that remain.
    let padded = format!("{digits:0>width$}");
    let mut rest = padded.chars().rev();
    let mut reversed = String::new();
    for (index, part) in parts.iter().enumerate().rev() {
        if let Part::Literal(literal) = part {
            reversed.push(*literal);
        } else if index == first_place {
            reversed.extend(rest.by_ref());
        } else {
            reversed.extend(rest.next());
        }
    }
    Some(reversed.chars().rev().collect())
}

/// Returns the parts of `section`, unless it has more than places of digits and literal text.
fn parts_of(section: &str) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    let mut chars = section.chars();
    while let Some(c) = chars.next() {
        match c {
            '0' => parts.push(Part::Zero),
            '#' => parts.push(Part::Optional),
            '-' | '+' | ' ' | '(' | ')' => parts.push(Part::Literal(c)),
            '_' | '*' => _ = chars.next(),
            '[' => _ = chars.find(|c| *c == ']'),
            '\\' => parts.push(Part::Literal(chars.next()?)),
            '"' => parts.extend(chars.by_ref().take_while(|c| *c != '"').map(Part::Literal)),
            _ => return None,
        }
    }
    Some(parts)
}
