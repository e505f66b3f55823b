//! How spreadsheets in each language and country write numbers, dates and CSV files.

use std::fmt;
use std::str::FromStr;

use serde_with::{DeserializeFromStr, SerializeDisplay};

use crate::date::Order;
use crate::words::{self, is_listed};

/// The languages that write a decimal comma, and those that write a point.
const COMMA_LANGUAGES: &str = "af bg bs ca cs da de el es et eu fi fr gl hr hu id is it kk lt lv \
                               mk nb nl nn no pl pt ro ru sk sl sq sr sv tr uk vi";
const POINT_LANGUAGES: &str = "cy en ga he hi ja ko ms mt sw th zh";
/// The countries that use the other sign than the rest of their language.
const EXCEPTIONS: &str = "de-ch de-li it-ch en-za es-do es-gt es-hn es-mx es-ni es-pa es-pe es-pr \
                          es-sv es-us";
/// The locales that start dates with the year, or in which both other orders are common.
const WITHOUT_ORDER: &str = "en en-ca en-ph es-pa es-pr es-us hu ja ko lt zh";
/// Further locales and languages in which a date such as `26-03-14` often starts with the year.
const ALSO_YEAR_FIRST: &str = "af en-za eu fr-ca sv";
/// The languages whose spreadsheets accept Roman numerals for months.
const ROMAN_LANGUAGES: &str = "bg cs hu pl ro sk";
const ROMAN_MONTHS: &str = "I II III IV V VI VII VIII IX X XI XII";
/// Thai abbreviates a month with two of these, each followed by a point.
const THAI_MONTH_PARTS: &str = "ม ก มี เม พ มิ ส ต ธ ค ย";

/// The conventions of a locale such as `de-DE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SerializeDisplay, DeserializeFromStr)]
pub struct Locale {
    pub(crate) separator: u8,
    pub(crate) decimal: char,
    pub(crate) order: Option<Order>,
    pub(crate) may_start_with_year: bool,
    /// A code such as `de`. It is empty if the user has only chosen a separator.
    pub(crate) language: &'static str,
    country: Option<[u8; 2]>,
}

impl Locale {
    /// Commas between cells, and a decimal point.
    pub const COMMAS: Self = Self {
        separator: b',',
        decimal: '.',
        order: None,
        may_start_with_year: false,
        language: "",
        country: None,
    };
    /// Semicolons between cells, and a decimal comma.
    pub const SEMICOLONS: Self = Self {
        separator: b';',
        decimal: ',',
        order: None,
        may_start_with_year: false,
        language: "",
        country: None,
    };

    /// Returns whether a spreadsheet in this locale could take `word` for a month.
    pub(crate) fn could_be_month(self, word: &str) -> bool {
        if self.language.is_empty() && self.decimal == ',' {
            let mut languages = COMMA_LANGUAGES.split(' ');
            return languages.any(|language| words::month(word, language).is_some());
        }

        words::month(word, self.language).is_some()
            || (is_listed(ROMAN_LANGUAGES, self.language) && is_listed(ROMAN_MONTHS, word))
            || (self.language == "th" && is_listed(THAI_MONTH_PARTS, word))
    }
}

/// Accepts `de`, `de-CH` and `de_CH.UTF-8`.
impl FromStr for Locale {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let tag = text.split('.').next().unwrap_or_default();
        let tag = tag.trim().to_ascii_lowercase().replace('_', "-");
        let (language, country) = tag.split_once('-').unwrap_or((&tag, ""));

        let mut languages = COMMA_LANGUAGES.split(' ').chain(POINT_LANGUAGES.split(' '));
        let known = languages.find(|known| *known == language);
        let (Some(language), 0 | 2) = (known, country.len()) else {
            return Err("name a locale that writes numbers like yours, such as en-US or de-DE");
        };

        let mut locale = if is_listed(COMMA_LANGUAGES, language) == is_listed(EXCEPTIONS, &tag) {
            Self::COMMAS
        } else {
            Self::SEMICOLONS
        };
        locale.language = language;
        locale.country = country.to_ascii_uppercase().as_bytes().try_into().ok();
        locale.may_start_with_year =
            is_listed(ALSO_YEAR_FIRST, &tag) || is_listed(ALSO_YEAR_FIRST, language);
        if matches!(country, "ch" | "li") {
            locale.separator = b';';
        }

        if tag == "en-us" {
            locale.order = Some(Order::MonthFirst);
        } else if !is_listed(WITHOUT_ORDER, &tag)
            && (language == "en" || !is_listed(WITHOUT_ORDER, language))
        {
            locale.order = Some(Order::DayFirst);
        }
        Ok(locale)
    }
}

impl fmt::Display for Locale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.country {
            Some(country) => write!(f, "{}-{}", self.language, String::from_utf8_lossy(country)),
            None => f.write_str(self.language),
        }
    }
}
