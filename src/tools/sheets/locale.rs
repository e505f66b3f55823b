//! How spreadsheets in each language and country write numbers, dates and CSV files.

use std::str::FromStr;

use crate::date::Order;

/// The languages that write a decimal comma, and those that write a point.
const COMMA_LANGUAGES: &str = "af bg bs ca cs da de el es et eu fi fr gl hr hu id is it kk lt lv \
                               mk nb nl nn no pl pt ro ru sk sl sq sr sv tr uk vi";
const POINT_LANGUAGES: &str = "cy en ga he hi ja ko ms mt sw th zh";
/// The countries that use the other sign than the rest of their language.
const EXCEPTIONS: &str = "de-ch de-li it-ch en-za es-do es-gt es-hn es-mx es-ni es-pa es-pe es-pr \
                          es-sv es-us";
/// The locales that start dates with the year, or in which both other orders are common.
const WITHOUT_ORDER: &str = "en en-ca en-ph es-pa es-pr es-us hu ja ko lt zh";

/// The conventions of a locale such as `de-DE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Locale {
    pub(crate) separator: u8,
    pub(crate) decimal: char,
    pub(crate) order: Option<Order>,
}

impl Locale {
    /// Commas between cells, and a decimal point.
    pub const COMMAS: Self = Self {
        separator: b',',
        decimal: '.',
        order: None,
    };
    /// Semicolons between cells, and a decimal comma.
    pub const SEMICOLONS: Self = Self {
        separator: b';',
        decimal: ',',
        order: None,
    };
}

/// Accepts `de`, `de-CH` and `de_CH.UTF-8`.
impl FromStr for Locale {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let tag = text.split('.').next().unwrap_or_default();
        let tag = tag.trim().to_ascii_lowercase().replace('_', "-");
        let (language, country) = tag.split_once('-').unwrap_or((&tag, ""));

        let has = |list: &str, item: &str| list.split(' ').any(|listed| listed == item);
        let is_known = has(COMMA_LANGUAGES, language) || has(POINT_LANGUAGES, language);
        if !is_known || !matches!(country.len(), 0 | 2) {
            return Err("name a locale that writes numbers like yours, such as en-US or de-DE");
        }

        let mut locale = if has(COMMA_LANGUAGES, language) == has(EXCEPTIONS, &tag) {
            Self::COMMAS
        } else {
            Self::SEMICOLONS
        };
        if matches!(country, "ch" | "li") {
            locale.separator = b';';
        }

        if tag == "en-us" {
            locale.order = Some(Order::MonthFirst);
        } else if !has(WITHOUT_ORDER, &tag) && (language == "en" || !has(WITHOUT_ORDER, language)) {
            locale.order = Some(Order::DayFirst);
        }
        Ok(locale)
    }
}
