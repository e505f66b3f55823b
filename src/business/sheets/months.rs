//! Recognises the month of a date by its letters, with Unicode's locale data.
//!
//! The letters of a date are taken together, so that `1 de mayo de 2026` has `demayode`. That needs
//! no list of the words which a language puts between the day, the month and the year.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use icu_datetime::fieldsets::{M, MD, YMD};
use icu_datetime::input::Date;
use icu_datetime::{DateTimeFormatterPreferences, FixedCalendarDateTimeFormatter as Formatter};
use icu_locale_core::Locale;

/// Shorter starts of a month's name are too often other words.
const ABBREVIATION_CHARS_MIN: usize = 3;

/// The meaning of the letters in a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Letters {
    Month(i8),
    /// They only separate numbers, as in `2026年5月1日`.
    Filler,
}

/// The dates of one language.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Months {
    known: BTreeMap<String, Letters>,
    /// The full names, which people also abbreviate in their own ways.
    names: Vec<String>,
}

impl Months {
    /// Returns `None` if Unicode has no data for the language of `tag`.
    pub(crate) fn of(tag: &str) -> Option<Self> {
        let locale = Locale::try_from_str(&format!("{tag}-u-nu-latn")).ok()?;
        let preferences = DateTimeFormatterPreferences::from(&locale);
        let first_of = |month| Date::try_new_gregorian(2026, month, 1).ok();

        // An unknown language gets the data of the root locale.
        let name = Formatter::try_new(preferences, M::long()).ok()?;
        if name.format(&first_of(1)?).to_string() == "M01" {
            return None;
        }
        let short_name = Formatter::try_new(preferences, M::medium()).ok()?;
        let with_day = Formatter::try_new(preferences, MD::long()).ok()?;
        let long = Formatter::try_new(preferences, YMD::long()).ok()?;
        let medium = Formatter::try_new(preferences, YMD::medium()).ok()?;

        let mut known = BTreeMap::new();
        let mut names = Vec::new();
        for month in 1..=12 {
            let date = first_of(month)?;
            let meaning = Letters::Month(month.cast_signed());
            names.push(letters_of(&name.format(&date).to_string()));
            for form in [
                name.format(&date),
                short_name.format(&date),
                with_day.format(&date),
                long.format(&date),
                medium.format(&date),
            ] {
                let letters = letters_of(&form.to_string());
                let earlier = known.entry(letters).or_insert(meaning);
                if *earlier != meaning {
                    *earlier = Letters::Filler;
                }
            }
        }
        Some(Self { known, names })
    }

    pub(crate) fn english() -> &'static Self {
        static ENGLISH: LazyLock<Months> =
            LazyLock::new(|| Months::of("en").expect("Unicode must have data for English"));
        &ENGLISH
    }

    /// Returns what `letters` mean in this language or in English.
    pub(crate) fn find(&self, letters: &str) -> Option<Letters> {
        // English comes before abbreviations, because `Mar` also starts the Finnish for November.
        let exact = self.known.get(letters).copied();
        exact
            .or_else(|| Self::english().abbreviated(letters))
            .or_else(|| self.abbreviated(letters))
    }

    fn abbreviated(&self, letters: &str) -> Option<Letters> {
        if letters.chars().count() < ABBREVIATION_CHARS_MIN {
            return None;
        }

        // Some programs leave out the letters with accents, and write `Mrz` for `März`.
        let fits = |name: &str| {
            name.starts_with(letters) || name.chars().filter(char::is_ascii).eq(letters.chars())
        };
        let mut found = self.names.iter().zip(1..).filter(|(name, _)| fits(name));
        let (_, month) = found.next()?;
        found.next().is_none().then_some(Letters::Month(month))
    }
}

/// Returns the letters of `text` in lower case.
pub(crate) fn letters_of(text: &str) -> String {
    // Capitals come first, so that the Turkish `MAYIS` and `Mayıs` have the same letters.
    let folded = text.to_uppercase().to_lowercase();
    folded.chars().filter(|c| c.is_alphabetic()).collect()
}
