//! How a locale shows numbers, dates and times, as plain data.
//!
//! The data comes from formatting samples with ICU4X. The desk sends it to its page, so both show
//! the same texts whatever locale data the browser has. Partners must be able to compare what they
//! see, so every locale shows the Gregorian calendar and the digits 0 to 9.

use std::borrow::Cow;
use std::sync::{Mutex, PoisonError};

use icu_datetime::fieldsets::YMD;
use icu_datetime::input::{Date, DateTime, Time};
use icu_datetime::options::YearStyle;
use icu_datetime::{DateTimeFormatterPreferences, FixedCalendarDateTimeFormatter as Formatter};
use icu_decimal::DecimalFormatter;
use icu_decimal::input::Decimal;
use icu_locale_core::{LanguageIdentifier, Locale};
use jiff::civil;
use serde::Serialize;

use crate::amount::CURRENCIES;
use crate::date::Order;
use crate::months::Months;

/// The conventions of a locale. `src/business/desk/page/locale.js` reads them as JSON.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Conventions {
    pub(crate) decimal: char,
    pub(crate) group: char,
    /// The digits of each group before the last three. India has two.
    group_digits: usize,
    /// A whole part with fewer digits has no groups.
    grouped_digits_min: usize,
    /// The meaning of a date such as `01/02/2026`, if the locale has one.
    pub(crate) order: Option<Order>,
    /// A pattern such as `{d} Sept {y}` for each month. `{dd}` has two digits.
    days: Vec<String>,
    /// A pattern such as `{date}, 1:{mm} PM` for each hour, and then the same with `{ss}`.
    times: Vec<String>,
    /// The symbols that are read, so that the page shows no others.
    currencies: &'static str,
    #[serde(skip)]
    pub(crate) months: Months,
    /// The locale's own digits and signs, each with the character that stands for it above.
    #[serde(skip)]
    native: Vec<(char, char)>,
}

/// The parts of a time that a pattern has found.
#[derive(Default)]
struct Parts {
    year: i16,
    month: i8,
    day: i8,
    minute: i8,
    second: i8,
}

impl Conventions {
    /// Returns `None` if Unicode has no data for the language.
    pub(crate) fn of(id: &LanguageIdentifier) -> Option<&'static Self> {
        // Equal conventions are kept once, so the locale data bounds this list.
        static KEPT: Mutex<Vec<&Conventions>> = Mutex::new(Vec::new());

        let derived = Self::derive(id)?;
        let mut kept = KEPT.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(equal) = kept.iter().copied().find(|other| **other == derived) {
            return Some(equal);
        }
        let new: &Self = Box::leak(Box::new(derived));
        kept.push(new);
        Some(new)
    }

    fn derive(id: &LanguageIdentifier) -> Option<Self> {
        let months = Months::of(&id.to_string())?;
        let latin = Locale::try_from_str(&format!("{id}-u-nu-latn")).ok()?;

        let numbers = DecimalFormatter::try_new((&latin).into(), Default::default()).ok()?;
        let own_numbers = DecimalFormatter::try_new(id.into(), Default::default()).ok()?;
        let signs = signs_of(&numbers)?;
        let mut native = Vec::from_iter(signs_of(&own_numbers)?.into_iter().zip(signs));
        native.retain(|(own, usual)| !own.is_ascii() && own != usual);
        let [group, decimal, ..] = signs;

        let power = |zeros: u32| numbers.format_to_string(&Decimal::from(10_u32.pow(zeros)));
        let grouped_zeros_min = (3..9).find(|zeros| power(*zeros).contains(group))?;
        let group_digits = power(9).rsplit(group).nth(1)?.len();

        let preferences = DateTimeFormatterPreferences::from(&latin);
        let (days, times) = patterns_of(preferences)?;
        Some(Self {
            decimal,
            group: if group.is_whitespace() { ' ' } else { group },
            group_digits,
            grouped_digits_min: grouped_zeros_min as usize + 1,
            order: order_of(id, preferences),
            days,
            times,
            currencies: CURRENCIES,
            months,
            native,
        })
    }

    /// Replaces the locale's own digits and signs.
    pub(crate) fn with_usual_digits(&self, text: &str) -> String {
        let usual = |c: char| self.native.iter().find(|(own, _)| *own == c);
        String::from_iter(text.chars().map(|c| usual(c).map_or(c, |pair| pair.1)))
    }

    /// Shows a number such as `-1234.50`.
    pub(crate) fn number(&self, digits: &str) -> String {
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let count = whole.trim_start_matches('-').len();

        let mut text = whole.to_owned();
        if count >= self.grouped_digits_min {
            for behind in (3..count).step_by(self.group_digits) {
                text.insert(whole.len() - behind, self.group);
            }
        }
        if !fraction.is_empty() {
            text.push(self.decimal);
        }
        text + fraction
    }

    pub(crate) fn day(&self, date: civil::Date) -> String {
        self.days[date.month() as usize - 1]
            .replace("{y}", &format!("{:04}", date.year()))
            .replace("{dd}", &format!("{:02}", date.day()))
            .replace("{d}", &date.day().to_string())
    }

    pub(crate) fn minute(&self, time: civil::DateTime) -> String {
        self.times[time.hour() as usize]
            .replace("{mm}", &format!("{:02}", time.minute()))
            .replace("{date}", &self.day(time.date()))
    }

    /// Reads a date as [`Conventions::day`] shows it.
    pub(crate) fn read_day(&self, text: &str) -> Option<civil::Date> {
        Some(self.read("{date}", 0, text)?.date())
    }

    /// Reads a text that is exactly a time in one of the patterns.
    pub(crate) fn read_time(&self, text: &str) -> Option<civil::DateTime> {
        let mut hours = self.times.iter().zip((0..24).cycle());
        hours.find_map(|(pattern, hour)| self.read(pattern, hour, text))
    }

    fn read(&self, pattern: &str, hour: i8, text: &str) -> Option<civil::DateTime> {
        let mut parts = Parts::default();
        if !self.fit(pattern, text, &mut parts)?.is_empty() {
            return None;
        }
        let Parts {
            year,
            month,
            day,
            minute,
            second,
        } = parts;
        civil::DateTime::new(year, month, day, hour, minute, second, 0).ok()
    }

    /// Matches the start of `text` with `pattern`, and returns the rest.
    fn fit<'t>(&self, pattern: &str, mut text: &'t str, parts: &mut Parts) -> Option<&'t str> {
        for (index, piece) in pattern.split(['{', '}']).enumerate() {
            if index.is_multiple_of(2) {
                text = text.strip_prefix(piece)?;
                continue;
            }
            if piece == "date" {
                let mut days = self.days.iter().zip(1..);
                let found =
                    days.find_map(|(day, month)| Some((self.fit(day, text, parts)?, month)));
                (text, parts.month) = found?;
                continue;
            }

            let count = text.bytes().take_while(u8::is_ascii_digit).count();
            let (digits, rest) = text.split_at(count);
            match (piece, count) {
                ("y", 4) => parts.year = digits.parse().ok()?,
                ("d" | "dd", 1 | 2) => parts.day = digits.parse().ok()?,
                ("mm", 2) => parts.minute = digits.parse().ok()?,
                ("ss", 2) => parts.second = digits.parse().ok()?,
                _ => return None,
            }
            text = rest;
        }
        Some(text)
    }
}

/// Returns the sign between groups, the decimal sign, and the ten digits.
fn signs_of(numbers: &DecimalFormatter) -> Option<[char; 12]> {
    let sample = numbers.format_to_string(&"123456789.5".parse::<Decimal>().ok()?);
    let mut others = sample.chars().filter(|c| !c.is_numeric());
    let mut signs = vec![others.next()?, others.next_back()?];
    for digit in 0..10_u8 {
        signs.extend(numbers.format_to_string(&Decimal::from(digit)).chars());
    }
    signs.try_into().ok()
}

/// Returns the patterns of days and of times. No number of a sample occurs in another of its parts.
fn patterns_of(preferences: DateTimeFormatterPreferences) -> Option<(Vec<String>, Vec<String>)> {
    let fields = YMD::medium().with_year_style(YearStyle::Full);
    let dates = Formatter::try_new(preferences, fields).ok()?;
    let sample = |month, day| {
        let date = Date::try_new_gregorian(2033, month, day).ok()?;
        Some(visible(&dates.format(&date).to_string()).into_owned())
    };

    let has_zero = sample(11, 7)?.contains("07");
    let day = if has_zero { "{dd}" } else { "{d}" };
    let mut days = Vec::new();
    for month in 1..=12 {
        days.push(sample(month, 28)?.replace("2033", "{y}").replace("28", day));
    }

    let date_text = sample(11, 28)?;
    let mut times = Vec::new();
    for fields in [fields.with_time_hm(), fields.with_time_hms()] {
        let clocks = Formatter::try_new(preferences, fields).ok()?;
        for hour in 0..24 {
            let date = Date::try_new_gregorian(2033, 11, 28).ok()?;
            let time = Time::try_new(hour, 57, 46, 0).ok()?;
            let text = clocks.format(&DateTime { date, time }).to_string();
            let pattern = visible(&text).replace(&date_text, "{date}");
            times.push(pattern.replace("57", "{mm}").replace("46", "{ss}"));
        }
    }
    Some((days, times))
}

fn order_of(id: &LanguageIdentifier, preferences: DateTimeFormatterPreferences) -> Option<Order> {
    let dates = Formatter::try_new(preferences, YMD::short()).ok()?;
    let date = Date::try_new_gregorian(2033, 11, 28).ok()?;
    let text = dates.format(&date).to_string();
    let [year, month, day] = ["33", "11", "28"].map(|part| text.find(part));

    // English in a region without data of its own gets that of the USA, but rarely its order.
    let is_elsewhere = id.region.is_none_or(|region| region.as_str() != "US");
    if year < day.max(month) {
        None
    } else if day < month {
        Some(Order::DayFirst)
    } else if id.language.as_str() == "en" && is_elsewhere {
        None
    } else {
        Some(Order::MonthFirst)
    }
}

/// Replaces special spaces and removes the invisible marks that set the direction of text.
pub(crate) fn visible(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return text.into();
    }
    let text = text.replace(['\u{61c}', '\u{200e}', '\u{200f}'], "");
    text.replace(char::is_whitespace, " ").into()
}
