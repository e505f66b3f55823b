//! Turns the text that a workbook shows around a number into its [`Label`].
//!
//! Any word can change what a number means, as `Cr`, `TEUR` and `kg` do, so all words count.

use super::cell::Cell;
use crate::amount::{Amount, MINUS_SIGNS, is_currency};
use crate::row::Label;

/// The powers of ten by which a format shows ones, thousands, millions or billions.
const SCALES: [i32; 4] = [0, -3, -6, -9];

/// How a number is shown, apart from its digits.
#[derive(Default)]
pub(super) struct Affixes {
    pub(super) before: String,
    pub(super) after: String,
    pub(super) has_digits: bool,
    pub(super) is_percentage: bool,
    /// The power of ten by which the number is multiplied, for example -3 for thousands.
    pub(super) scale: i32,
    /// The code of its currency, if the workbook states one beside the text.
    pub(super) code: Option<String>,
    /// The locale of a currency symbol whose code is unknown. It is compared, but never stored.
    pub(super) locale: String,
}

impl Affixes {
    /// Splits the text that is `shown` for `value`.
    pub(super) fn of_text(shown: &str, value: f64) -> Self {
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

        let amount = Amount::split(&shown[start..end]);
        let readings = ['.', ','].map(|sign| amount.as_ref()?.to_json(sign)?.parse::<f64>().ok());
        let fits = |scale: &i32| {
            let scaled = value.abs() * 10_f64.powi(*scale);
            readings
                .iter()
                .flatten()
                .any(|reading| (reading - scaled).abs() < 1.0)
        };
        Self {
            before: shown[..start].into(),
            after: shown[end..].into(),
            has_digits: end > start,
            scale: SCALES.into_iter().find(fits).unwrap_or(0),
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
        let has_brackets = before.contains('(') && after.contains(')');
        let has_minus = before.split_whitespace().any(|word| {
            let lead = word.split_once(MINUS_SIGNS);
            lead.is_some_and(|(lead, _)| !lead.contains(char::is_alphabetic))
        });
        let looks_negative = has_brackets || has_minus;
        let is_negated = looks_negative && value > 0.0;

        let mut unit = Vec::from_iter(words(before).chain(words(after))).join(" ");
        match &self.code {
            Some(code) if unit.is_empty() || is_currency(&unit) => unit.clone_from(code),
            Some(code) => unit += code,
            None => {}
        }
        if unit.is_empty() && !is_negated {
            return None;
        }

        let scale = if self.is_percentage { 2 } else { self.scale };
        let scaled = if looks_negative { -value.abs() } else { value } * 10_f64.powi(scale);
        let number = Cell::of_number(scaled).text;
        let is_money = is_currency(&unit) || self.code.as_ref() == Some(&unit);
        let text = if is_money || !self.has_digits {
            // Without a word for it, a scale would be lost.
            let stored = Cell::of_number(if is_negated { -value } else { value });
            format!("{} {unit}", stored.text)
        } else if looks_negative {
            [before, number.trim_start_matches('-'), after].concat()
        } else {
            [before, &number, after].concat()
        };

        let is_optional = !is_negated && (is_money || (self.is_percentage && unit == "%"));
        unit += &self.locale;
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
}

/// Returns the words of `text`, without signs, punctuation and marks for the writing direction.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_gap = |c: char| {
        c.is_whitespace() || MINUS_SIGNS.contains(&c) || "+()\u{200e}\u{200f}\u{61c}".contains(c)
    };
    text.split(is_gap)
        .filter(|word| !word.trim_matches(['.', ',', '#']).is_empty())
}
