//! Reads single words that a person has typed, for example into a search.

use crate::date::{self, Form};
use crate::locale::Locale;
use crate::{number, words};

impl Locale {
    /// Returns the JSON form of a number such as `23.040,38`.
    pub fn read_number(self, text: &str) -> Option<String> {
        Some(number::parse(text, self.decimal)?.json)
    }

    /// Returns a date such as `6 Jun 2027` in the form `2027-06-06`.
    pub fn read_day(self, text: &str) -> Option<String> {
        let form = Form {
            order: self.order.unwrap_or_default(),
            locale: Some(self),
            is_stated: false,
        };
        Some(date::parse(text, form)?.day)
    }

    /// Returns the number of the month that has this name or abbreviation.
    pub fn read_month(self, text: &str) -> Option<u32> {
        words::month(text, self.language)
    }
}
