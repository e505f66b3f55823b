//! Exact decimal numbers, which never pass through binary floating point.
//!
//! A number that is not a 64-bit integer stays text. Numbers of any length can be compared, so a
//! value always equals itself. Arithmetic converts its operands to 38 digits, and fails instead of
//! rounding. Only `round` rounds.
//!
//! Invariants:
//! - In the second revision, a whole number that fits into 64 bits is a [`Value::Int`]. A result
//!   therefore does not depend on whether a writer spells a number as `500` or `500.0`. Enforced by
//!   `value_of`.

use std::cmp::Ordering;

use crate::rejection::Failure;
use crate::steps::Steps;
use crate::value::{Heap, Span, Value};

/// The most digits, and the most decimal places, in arithmetic. They fit into an `i128`.
const DIGITS_MAX: u32 = 38;
/// The cost of reading a number, in addition to its length.
const READING: u64 = 2;
/// The bytes of a number that one step reads.
const BYTES_PER_STEP: usize = 8;
/// The cost of writing a result as text.
const WRITING: u64 = 8;

/// The number `0.DIGITS` times 10 to the power of `magnitude`.
struct Digits<'a> {
    /// -1, 0 or 1.
    sign: i8,
    /// The text from the first to the last digit that is not zero. It can contain the point.
    text: &'a [u8],
    magnitude: i64,
}

impl<'a> Digits<'a> {
    /// Reads a well-formed number. Fails if its exponent does not fit into 32 bits.
    fn read(text: &'a [u8]) -> Result<Self, Failure> {
        let unsigned = text.strip_prefix(b"-").unwrap_or(text);
        let end = unsigned.iter().position(|byte| matches!(byte, b'e' | b'E'));
        let (mantissa, exponent) = unsigned.split_at(end.unwrap_or(unsigned.len()));

        let is_significant = |byte: &u8| matches!(byte, b'1'..=b'9');
        let Some(first) = mantissa.iter().position(is_significant) else {
            return Ok(Self {
                sign: 0,
                text: &[],
                magnitude: 0,
            });
        };

        let last = mantissa.iter().rposition(is_significant).unwrap_or(first);
        let point = mantissa.iter().position(|byte| *byte == b'.');
        let point = point.unwrap_or(mantissa.len());
        let exponent: i32 = match exponent.get(1..).map(str::from_utf8) {
            Some(Ok(digits)) => digits.parse().or(Err(Failure::TooManyDigits))?,
            Some(Err(_)) | None => 0,
        };

        let shift = point as i64 - first as i64 + i64::from(first > point);
        Ok(Self {
            sign: if unsigned.len() < text.len() { -1 } else { 1 },
            text: &mantissa[first..=last],
            magnitude: i64::from(exponent) + shift,
        })
    }

    fn digits(&self) -> impl Iterator<Item = &u8> {
        self.text.iter().filter(|byte| **byte != b'.')
    }

    fn order(&self, other: &Self) -> Ordering {
        let size = self.magnitude.cmp(&other.magnitude);
        let size = size.then_with(|| self.digits().cmp(other.digits()));
        let among_same_sign = if self.sign < 0 { size.reverse() } else { size };
        self.sign.cmp(&other.sign).then(among_same_sign)
    }

    fn to_decimal(&self) -> Result<Decimal, Failure> {
        let count = self.digits().count() as i64;
        let places = count - self.magnitude;
        let zeros = self.magnitude - count;
        if count.max(self.magnitude).max(places) > DIGITS_MAX.into() {
            return Err(Failure::TooManyDigits);
        }

        let add = |sum: i128, digit: &u8| sum * 10 + i128::from(digit - b'0');
        let units = self.digits().fold(0, add) * 10_i128.pow(zeros.max(0) as u32);
        Ok(Decimal {
            units: units * i128::from(self.sign),
            places: places.max(0) as u32,
        })
    }
}

/// Returns the value of the well-formed number `text`, which the heap has at `span`.
pub(crate) fn value_of(text: &[u8], span: Span) -> Value {
    if let Ok(digits) = Digits::read(text)
        && let Ok(Decimal { units, places: 0 }) = digits.to_decimal()
        && let Ok(integer) = i64::try_from(units)
    {
        return Value::Int(integer);
    }
    Value::Number(span)
}

/// Charges for reading a number of this length.
pub(crate) fn spend(bytes: usize, steps: &mut Steps) -> Result<(), Failure> {
    steps.spend(READING + (bytes / BYTES_PER_STEP) as u64)
}

/// Returns the order of two well-formed numbers.
pub(crate) fn order(a: &[u8], b: &[u8], steps: &mut Steps) -> Result<Ordering, Failure> {
    spend(a.len(), steps)?;
    spend(b.len(), steps)?;

    if a == b {
        return Ok(Ordering::Equal);
    }
    Ok(Digits::read(a)?.order(&Digits::read(b)?))
}

/// The number `units` divided by 10 to the power of `places`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Decimal {
    units: i128,
    places: u32,
}

impl Decimal {
    /// Converts an operand of `operation`.
    pub(crate) fn of(
        value: Value,
        operation: &'static &'static str,
        heap: &Heap,
        steps: &mut Steps,
    ) -> Result<Self, Failure> {
        if let Value::Int(whole) = value {
            return Ok(Self::whole(whole));
        }
        let Value::Number(text) = value else {
            return Err(Failure::unfit(operation, value));
        };

        spend(text.len(), steps)?;
        Digits::read(heap.bytes(text))?.to_decimal()
    }

    pub(crate) fn whole(value: i64) -> Self {
        Self {
            units: value.into(),
            places: 0,
        }
    }

    fn checked(units: Option<i128>, places: u32) -> Result<Self, Failure> {
        let fits =
            |units: &i128| units.unsigned_abs() < 10_u128.pow(DIGITS_MAX) && places <= DIGITS_MAX;
        let units = units.filter(fits).ok_or(Failure::TooManyDigits)?;
        Ok(Self { units, places })
    }

    pub(crate) fn negated(self) -> Self {
        let units = -self.units;
        Self { units, ..self }
    }

    pub(crate) fn plus(self, other: Self) -> Result<Self, Failure> {
        let places = self.places.max(other.places);
        let aligned = |number: Self| {
            let units = number
                .units
                .checked_mul(10_i128.pow(places - number.places));
            Self::checked(units, places).map(|scaled| scaled.units)
        };
        Self::checked(aligned(self)?.checked_add(aligned(other)?), places)
    }

    pub(crate) fn times(self, other: Self) -> Result<Self, Failure> {
        let units = self.units.checked_mul(other.units);
        Self::checked(units, self.places + other.places)
    }

    /// Returns the quotient with this number of `places`. A half is rounded away from zero.
    pub(crate) fn rounded_quotient(self, divisor: Self, places: u32) -> Result<Self, Failure> {
        if divisor.units == 0 {
            return Err(Failure::DivisionByZero);
        }

        // Only one side is scaled, so that no more digits are needed than necessary.
        let wanted = divisor.places + places;
        let scaled = |units: i128, zeros: u32| {
            let scaled = 10_i128
                .checked_pow(zeros)
                .and_then(|scale| units.checked_mul(scale));
            Self::checked(scaled, 0).map(|number| number.units)
        };
        let dividend = scaled(self.units, wanted.saturating_sub(self.places))?;
        let divisor = scaled(divisor.units, self.places.saturating_sub(wanted))?;

        let mut units = dividend / divisor;
        if 2 * (dividend % divisor).unsigned_abs() >= divisor.unsigned_abs() {
            units += dividend.signum() * divisor.signum();
        }
        Self::checked(Some(units), places)
    }

    /// Returns the number without its fraction.
    pub(crate) fn truncated(self) -> Result<i64, Failure> {
        i64::try_from(self.units / 10_i128.pow(self.places)).or(Err(Failure::Overflow))
    }

    /// Returns the number in units of 10^-`places`, unless that needs rounding.
    pub(crate) fn in_units(self, places: u32) -> Result<i64, Failure> {
        let zeros = places.checked_sub(self.places).ok_or(Failure::BadNumber)?;
        let units = self.units.checked_mul(10_i128.pow(zeros));
        units
            .and_then(|units| i64::try_from(units).ok())
            .ok_or(Failure::Overflow)
    }

    /// Writes the number without an exponent or trailing zeros.
    pub(crate) fn to_text(self, steps: &mut Steps) -> Result<String, Failure> {
        steps.spend(WRITING)?;
        let places = self.places as usize;
        let sign = if self.units < 0 { "-" } else { "" };

        let digits = format!("{:0width$}", self.units.unsigned_abs(), width = places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);
        let fraction = fraction.trim_end_matches('0');
        let point = if fraction.is_empty() { "" } else { "." };
        Ok([sign, whole, point, fraction].concat())
    }

    pub(crate) fn to_value(self, heap: &mut Heap, steps: &mut Steps) -> Result<Value, Failure> {
        if self.places == 0
            && let Ok(whole) = i64::try_from(self.units)
        {
            return Ok(Value::Int(whole));
        }

        let text = self.to_text(steps)?;
        let span = heap.add_text(text.as_bytes(), steps)?;
        Ok(value_of(text.as_bytes(), span))
    }
}
