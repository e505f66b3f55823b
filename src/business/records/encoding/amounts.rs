//! The figures of totals, as whole numbers of their smallest unit.

use std::collections::BTreeMap;

/// The contents of one entry of a total, in smallest units.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub(crate) total: i128,
    /// The share of each year or month, unless it is zero.
    pub(crate) parts: BTreeMap<String, i128>,
}

impl Amounts {
    pub(crate) fn of(total: i128) -> Self {
        let parts = BTreeMap::new();
        Self { total, parts }
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.total == 0 && self.parts.is_empty()
    }

    /// With amounts of 64 bits, no number of records can overflow a sum.
    pub(crate) fn add(&mut self, other: &Self) {
        self.total = self.total.saturating_add(other.total);
        for (period, units) in &other.parts {
            self.add_part(period, *units);
        }
    }

    pub(super) fn add_part(&mut self, period: &str, units: i128) {
        let before = self.parts.remove(period).unwrap_or(0);
        let after = before.saturating_add(units);
        if after != 0 {
            self.parts.insert(period.to_owned(), after);
        }
    }
}

/// Returns the JSON number `text` in units of 10^-`places`, unless that needs rounding. As in
/// rules, the spelling does not matter, so `5e2` is 500.
pub(super) fn units_of(text: &str, places: u8) -> Option<i128> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if whole.is_empty() {
        return None;
    }

    // Zeros are multiplied in only when another digit follows, so any number of them can trail.
    let mut units: i128 = 0;
    let mut zeros = 0;
    for digit in whole.chars().chain(fraction.chars()) {
        match digit.to_digit(10)? {
            0 => zeros += u32::from(units != 0),
            digit => {
                units = units.checked_mul(10_i128.checked_pow(zeros + 1)?)?;
                units = units.checked_add(digit.into())?;
                zeros = 0;
            }
        }
    }
    if units == 0 {
        return Some(0);
    }

    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let shift = exponent + i64::from(zeros) + i64::from(places) - fraction.len() as i64;
    let units = units.checked_mul(10_i128.checked_pow(shift.try_into().ok()?)?)?;
    Some(if unsigned.len() < text.len() {
        -units
    } else {
        units
    })
}
