//! Converts the value of a workbook's cell to text, and keeps its type beside it.

use calamine::{Data, ExcelDateTime};

use crate::number::{self, DIGITS_MAX};
use crate::row::{Label, Origin};

const DAY_SECONDS: f64 = 86_400.0;
/// The number of the first day after the year 9999, counted from 1900.
const DAYS_MAX: f64 = 2_958_466.0;
/// The smallest number with more than [`DIGITS_MAX`] digits.
const LONG_MIN: f64 = 1e15;

#[derive(Clone, Debug, Default)]
pub(super) struct Cell {
    pub(super) text: String,
    pub(super) origin: Origin,
    pub(super) label: Option<Label>,
}

impl Cell {
    pub(super) fn new(text: impl Into<String>, origin: Origin) -> Self {
        let text = text.into();
        Self {
            text,
            origin,
            label: None,
        }
    }

    pub(super) fn of(data: Data) -> Self {
        match data {
            Data::Empty => Self::default(),
            Data::String(text) => Self::new(text, Origin::Text),
            Data::Bool(value) => Self::new(value.to_string(), Origin::Bare),
            Data::Int(value) => Self::new(value.to_string(), Origin::Number),
            Data::Float(value) => Self::of_number(value),
            Data::DateTime(date) => Self::of_date(date),
            Data::DateTimeIso(text) => {
                let day = text.strip_suffix("T00:00:00");
                Self::new(day.unwrap_or(&text), Origin::Date)
            }
            Data::DurationIso(text) => Self::new(clock_of(&text).unwrap_or(text), Origin::Text),
            Data::Error(error) => Self::new(error.to_string(), Origin::Failed),
        }
    }

    /// Keeps the 15 digits that a spreadsheet shows, so that 0.1 + 0.2 is 0.3.
    pub(super) fn of_number(value: f64) -> Self {
        if !value.is_finite() {
            return Self::new("#NUM!", Origin::Failed);
        }
        if value.abs() >= LONG_MIN {
            return Self::new(value.to_string(), Origin::LongNumber);
        }

        let shown = format!("{value:.*e}", DIGITS_MAX - 1);
        // Adding zero removes the sign of a negative zero.
        let rounded = shown.parse().unwrap_or(value) + 0.0;
        Self::new(rounded.to_string(), Origin::Number)
    }

    fn of_date(date: ExcelDateTime) -> Self {
        let days = date.as_f64();

        // A time without a date, or a duration.
        if date.is_duration() || (0.0..1.0).contains(&days) {
            let sign = if days < 0.0 { "-" } else { "" };
            let seconds = (days.abs() * DAY_SECONDS).round() as u64;
            let minutes = seconds / 60;
            let text = format!(
                "{sign}{:02}:{:02}:{:02}",
                minutes / 60,
                minutes % 60,
                seconds % 60
            );
            return Self::new(text, Origin::Text);
        }

        // A spreadsheet shows such a date as a row of number signs.
        if !(1.0..DAYS_MAX).contains(&days) {
            return Self::new("#####", Origin::Failed);
        }

        let (year, month, day, hour, minute, second, milli) = date.to_ymd_hms_milli();
        let mut text = format!("{year:04}-{month:02}-{day:02}");
        if (hour, minute, second, milli) != (0, 0, 0, 0) {
            text += &format!("T{hour:02}:{minute:02}:{second:02}");
        }
        if milli > 0 {
            text += &format!(".{milli:03}");
        }
        Self::new(text, Origin::Date)
    }
}

/// Converts a duration such as `PT09H30M00S` to `09:30:00`.
fn clock_of(duration: &str) -> Option<String> {
    let (hours, rest) = duration.strip_prefix("PT")?.split_once('H')?;
    let (minutes, seconds) = rest.strip_suffix('S')?.split_once('M')?;
    number::is_digits(hours).then(|| format!("{hours:0>2}:{minutes:0>2}:{seconds:0>2}"))
}
