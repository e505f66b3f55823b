//! Turns the text that a workbook shows around a number into its [`Label`].
//!
//! Any word can change what a number means, as `Cr`, `TEUR` and `kg` do, so all words count.

use std::ops::Range;

use super::cell::Cell;
use crate::amount::{Amount, MINUS_SIGNS, is_currency};
use crate::number::{has_leading_zero, without_zero_fraction};
use crate::row::Label;

/// The powers of ten by which a format shows ones, thousands, millions or billions.
const SCALES: [i32; 4] = [0, -3, -6, -9];
/// The marks for a rise and a fall. In Japanese accounts, the first ones mark a negative amount.
const UP_ARROWS: [char; 3] = ['▲', '△', '↑'];
const DOWN_ARROWS: [char; 3] = ['▼', '▽', '↓'];

/// How a number is shown, apart from its digits.
#[derive(Default)]
pub(super) struct Affixes {
    pub(super) before: String,
    pub(super) after: String,
    pub(super) has_digits: bool,
    /// The number of decimal places that are shown even if they are zeros.
    pub(super) places: usize,
    pub(super) is_percentage: bool,
    /// The power of ten by which the number is multiplied, for example -3 for thousands.
    pub(super) scale: i32,
    /// The code of its currency, if the workbook states one beside the text.
    pub(super) code: Option<String>,
    /// The locale of a currency symbol whose code is unknown. It is compared, but never stored.
    pub(super) locale: String,
    /// The whole text, if writing the number between the affixes would change its meaning.
    pub(super) verbatim: Option<String>,
}

impl Affixes {
    /// Splits the text that is `shown` for `value`.
    pub(super) fn of_text(shown: &str, value: f64) -> Self {
        let Range { start, end } = first_number(shown);
        let digits = &shown[start..end];
        let readings = readings_of(digits);
        let reading_at = |scale: i32| {
            let scaled = value.abs() * 10_f64.powi(scale);
            let is_near = |number: f64| (number - scaled).abs() < 1.0;
            let mut all = readings.iter().flatten();
            all.find(|reading| reading.parse::<f64>().is_ok_and(is_near))
        };
        let scale = SCALES
            .into_iter()
            .find(|scale| reading_at(*scale).is_some());
        let scale = scale.unwrap_or(0);

        // Only the value tells whether `1.250` has three decimal places or none.
        let reading = reading_at(if shown.contains('%') { 2 } else { scale });
        let parts = reading.and_then(|reading| reading.split_once('.'));

        // The first digits can belong to a word, as in `Q1-17.5`, and the groups in `+49 301 234`
        // are not thousands.
        let before = &shown[..start];
        let after = &shown[end..];
        let may_be_word = before.contains(char::is_alphabetic) || after.contains(char::is_numeric);
        let is_other_number =
            (reading.is_none() && reading_at(scale).is_none()) || (scale != 0 && may_be_word);
        let is_id = !before.is_empty() && value > 0.0 && value.fract() == 0.0 && parts.is_none();
        let is_verbatim = is_other_number || is_id || has_leading_zero(digits);
        Self {
            verbatim: is_verbatim.then(|| shown.trim().to_owned()),
            before: before.into(),
            after: after.into(),
            has_digits: end > start,
            places: parts.map_or(0, |(_, fraction)| fraction.len()),
            scale,
            ..Self::default()
        }
    }

    /// Returns the label of `value`, unless it is shown as a plain number.
    pub(super) fn label(&self, value: f64) -> Option<Label> {
        // A word such as `nil` in place of a zero is not a unit.
        if value == 0.0 && !self.has_digits {
            return None;
        }

        let before = self.before.trim_start();
        let after = self.after.trim_end();
        let looks_negative = self.looks_negative(value);
        let is_negated = looks_negative && value > 0.0;

        let mut unit = Vec::from_iter(words(before).chain(words(after))).join(" ");
        match &self.code {
            Some(code) if unit.is_empty() || is_currency(&unit) => unit.clone_from(code),
            Some(code) => unit += code,
            None => {}
        }
        // The plus of a phone number matters only if the cell is read as text.
        let has_only_plus = unit.is_empty() && before.starts_with('+');
        if unit.is_empty() && !is_negated && !has_only_plus {
            return None;
        }

        let scale = if self.is_percentage { 2 } else { self.scale };
        let scaled = if looks_negative { -value.abs() } else { value } * 10_f64.powi(scale);
        let number = self.digits_of(scaled);
        let is_money = is_currency(&unit) || self.code.as_ref() == Some(&unit);
        let text = if is_money || !self.has_digits {
            // Without a word for it, a scale would be lost.
            let stored = if is_negated { -value } else { value };
            if self.scale == 0 {
                format!("{} {unit}", self.digits_of(stored))
            } else {
                format!("{} {unit}", Cell::of_number(stored).text)
            }
        } else if let Some(shown) = &self.verbatim {
            shown.clone()
        } else if looks_negative {
            [before, number.trim_start_matches('-'), after].concat()
        } else {
            [before, &number, after].concat()
        };

        let is_plain_percentage = self.is_percentage && unit == "%";
        let is_optional = !is_negated && (is_money || is_plain_percentage || has_only_plus);
        unit += &self.locale;
        if !is_optional && self.scale != 0 {
            unit += &format!(" scaled by {}", self.scale);
        }
        if self.is_percentage {
            unit += " as a fraction";
        }
        if is_negated {
            unit += " negated";
        }
        Some(Label {
            text,
            unit,
            is_optional,
        })
    }

    /// Writes `value` with the zeros that are shown at its end. It never rounds to those places.
    fn digits_of(&self, value: f64) -> String {
        let text = Cell::of_number(value).text;
        let (whole, fraction) = text.split_once('.').unwrap_or((text.as_str(), ""));
        let places = self.places;
        if fraction.len() >= places || !value.is_finite() {
            return text;
        }
        format!("{whole}.{fraction:0<places$}")
    }

    /// Returns whether a reader would take `value` for a negative number.
    pub(super) fn looks_negative(&self, value: f64) -> bool {
        let shows = |marks: [char; 3]| self.before.contains(marks) || self.after.contains(marks);
        let has_arrow = shows(DOWN_ARROWS) || (value < 0.0 && shows(UP_ARROWS));
        let has_brackets = self.before.contains('(') && self.after.contains(')');

        let has_minus_before = self.before.split_whitespace().any(|word| {
            let lead = word.split_once(MINUS_SIGNS);
            lead.is_some_and(|(lead, _)| !lead.contains(char::is_alphabetic))
        });

        // The dash in `5.-` stands for the cents, and the one in `5-pack` is a hyphen.
        let has_minus_after = self
            .after
            .split_once(MINUS_SIGNS)
            .is_some_and(|(lead, rest)| {
                let other = [lead.trim(), rest.trim()].concat();
                other.is_empty() || (!lead.starts_with(['.', ',']) && is_currency(&other))
            });

        has_arrow || has_brackets || has_minus_before || has_minus_after
    }
}

/// Returns whether `shown` has all digits of the whole `number`, but not as an ordinary number,
/// because it has more digits or other separators, as `INV-2026-17` and `12.34.56` do.
pub(super) fn is_code_for(shown: &str, number: &str) -> bool {
    let all_digits = String::from_iter(shown.chars().filter(char::is_ascii_digit));
    if !all_digits.contains(number) || shown.contains('%') {
        return false;
    }

    // A format for thousands shows 5 as `0.005`.
    let digits = &shown[first_number(shown)];
    if matches!(digits.as_bytes(), [b'0', b'.' | b',', ..]) {
        return false;
    }

    let mut readings = readings_of(digits).into_iter().flatten();
    let is_ordinary = readings.any(|reading| without_zero_fraction(&reading) == Some(number));
    !is_ordinary || has_leading_zero(digits)
}

/// Returns where the first number in `shown` is, from its first digit to its last.
fn first_number(shown: &str) -> Range<usize> {
    let start = shown.find(char::is_numeric).unwrap_or(0);
    let mut end = start;
    for (index, c) in shown.char_indices().skip_while(|(index, _)| *index < start) {
        let is_exponent = index == end && matches!(c, 'E' | 'e');
        if c.is_numeric() {
            end = index + c.len_utf8();
        } else if !is_exponent && !c.is_whitespace() && !".,'’٫٬/+-".contains(c) {
            break;
        }
    }
    start..end
}

/// Returns the number that `digits` are with a decimal point, and with a decimal comma.
fn readings_of(digits: &str) -> [Option<String>; 2] {
    let amount = Amount::split(digits);
    ['.', ','].map(|sign| amount.as_ref()?.to_json(sign))
}

/// Returns the words of `text`, without signs, punctuation and marks for the writing direction.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_gap = |c: char| {
        let is_sign =
            MINUS_SIGNS.contains(&c) || UP_ARROWS.contains(&c) || DOWN_ARROWS.contains(&c);
        c.is_whitespace() || is_sign || "+()\u{200e}\u{200f}\u{61c}".contains(c)
    };
    text.split(is_gap)
        .filter(|word| !word.trim_matches(['.', ',', '#']).is_empty())
}
