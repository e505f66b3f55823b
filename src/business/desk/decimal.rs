//! Exact arithmetic on the numbers in records, for filters, sorting and sums.

use std::fmt;

/// The most digits that always fit into an `i128`.
const DIGITS_MAX: u32 = 38;

/// The number `units` divided by ten to the power of `places`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Decimal {
    units: i128,
    places: u32,
}

impl Decimal {
    /// Returns `None` unless `text` is a number that has at most 38 digits when it is written out.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let fraction = fraction.trim_end_matches('0');
        if whole.trim_start_matches('-').is_empty() {
            return None;
        }

        let mut units: i128 = 0;
        let unsigned = whole.strip_prefix('-').unwrap_or(whole);
        for digit in unsigned.chars().chain(fraction.chars()) {
            units = units.checked_mul(10)?;
            units = units.checked_add(digit.to_digit(10)?.into())?;
        }
        if whole.starts_with('-') {
            units = -units;
        }

        // The ledger accepts a zero with any exponent.
        if units == 0 {
            return Some(Self::default());
        }

        let exponent = exponent.parse().ok()?;
        let places = i32::try_from(fraction.len()).ok()?.checked_sub(exponent)?;
        let Ok(places) = u32::try_from(places) else {
            let units = units.checked_mul(10_i128.checked_pow(places.unsigned_abs())?)?;
            return Some(Self { units, places: 0 });
        };
        (places <= DIGITS_MAX).then_some(Self { units, places })
    }

    pub(crate) fn checked_add(self, other: Self) -> Option<Self> {
        let places = self.places.max(other.places);
        let scaled = |number: Self| {
            number
                .units
                .checked_mul(10_i128.pow(places - number.places))
        };
        let units = scaled(self)?.checked_add(scaled(other)?)?;
        Some(Self { units, places })
    }

    /// Returns the whole part and the fraction in a form that sorts like the numbers.
    pub(crate) fn sort_key(self) -> (i128, i128) {
        let one = 10_i128.pow(self.places);
        let fraction = self.units.rem_euclid(one) * 10_i128.pow(DIGITS_MAX - self.places);
        (self.units.div_euclid(one), fraction)
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.units < 0 { "-" } else { "" };
        let one = 10_u128.pow(self.places);
        let units = self.units.unsigned_abs();
        write!(f, "{sign}{}", units / one)?;

        if self.places > 0 {
            write!(f, ".{:01$}", units % one, self.places as usize)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_and_comparisons_are_exact() {
        let number = |text| Decimal::parse(text).unwrap();
        for (one, other, sum) in [
            ("0.1", "0.2", "0.3"),
            ("0e99999999999", "-0.0e-50", "0"),
            ("9007199254740993", "5e2", "9007199254741493"),
            ("-1.05", "100e-2", "-0.05"),
        ] {
            let found = number(one).checked_add(number(other)).unwrap();
            assert_eq!(found.to_string(), sum);
        }

        let ascending = ["-2", "-1.5", "-1e-38", "0", "0.25", "0.3", "1e37"];
        assert!(ascending.is_sorted_by_key(|text| number(text).sort_key()));
        assert!(number("1e38").checked_add(number("0.1")).is_none());
        for text in ["", "-", "1e999999", "1e-2147483648", "1.x", "--1"] {
            assert!(Decimal::parse(text).is_none(), "{text}");
        }
    }
}
