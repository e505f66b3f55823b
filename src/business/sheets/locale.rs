//! Names the way in which a person or a spreadsheet writes numbers, dates and CSV files.

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use icu_locale_core::{DataLocale, LanguageIdentifier};
use serde_with::{DeserializeFromStr, SerializeDisplay};

use crate::conventions::Conventions;
use crate::date::Order;
use crate::months::Months;

/// A locale such as `de-DE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SerializeDisplay, DeserializeFromStr)]
pub struct Locale {
    pub(crate) separator: u8,
    pub(crate) decimal: char,
    pub(crate) order: Option<Order>,
    /// It is `None` if the user has only chosen a separator.
    named: Option<(DataLocale, &'static Conventions)>,
}

impl Locale {
    /// Commas between cells, and a decimal point.
    pub const COMMAS: Self = Self {
        separator: b',',
        decimal: '.',
        order: None,
        named: None,
    };
    /// Semicolons between cells, and a decimal comma.
    pub const SEMICOLONS: Self = Self {
        separator: b';',
        decimal: ',',
        order: None,
        named: None,
    };

    /// Returns how the locale shows values, unless it is only a separator.
    pub fn conventions(self) -> Option<&'static Conventions> {
        Some(self.named?.1)
    }

    pub(crate) fn is_english(self) -> bool {
        match self.named {
            Some((tag, _)) => tag.language.as_str() == "en",
            None => self == Self::COMMAS,
        }
    }

    /// Returns whether a spreadsheet in this locale could take these letters for those of a date.
    pub(crate) fn could_be_date(self, letters: &str) -> bool {
        static ALL: LazyLock<Vec<Months>> = LazyLock::new(|| {
            let codes =
                ('a'..='z').flat_map(|one| ('a'..='z').map(move |two| format!("{one}{two}")));
            codes.filter_map(|code| Months::of(&code)).collect()
        });

        let knows = |months: &Months| months.find(letters).is_some();
        match self.conventions() {
            Some(conventions) => knows(&conventions.months),
            None if self == Self::COMMAS => knows(Months::english()),
            None => ALL.iter().any(knows),
        }
    }
}

/// Accepts `de`, `de-CH` and `de_CH.UTF-8`.
impl FromStr for Locale {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let unknown = "name a locale that writes numbers like yours, such as en-US or de-DE";
        let tag = text.split('.').next().unwrap_or_default();
        let tag = tag.trim().replace('_', "-");
        let parsed = icu_locale_core::Locale::try_from_str(&tag).map_err(|_| unknown)?;
        let id: LanguageIdentifier = parsed.id;
        let conventions = Conventions::of(&id).ok_or(unknown)?;

        // Spreadsheets use semicolons wherever a number can have a comma or an apostrophe.
        let has_semicolons = conventions.decimal == ',' || "'’".contains(conventions.group);
        Ok(Self {
            separator: if has_semicolons { b';' } else { b',' },
            decimal: conventions.decimal,
            order: conventions.order,
            named: Some((DataLocale::from(&id), conventions)),
        })
    }
}

impl fmt::Display for Locale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.named.map_or(Ok(()), |(tag, _)| write!(f, "{tag}"))
    }
}
