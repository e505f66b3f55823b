//! Orders and matches text as the reader of a list expects.
//!
//! A request with a locale comes from a person, who sees labels and local numbers. A request
//! without one comes from a program, which sees the stored values.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use consortium_rulebook::{Field, Rulebook};
use icu_collator::options::{CollatorOptions, Strength};
use icu_collator::preferences::CollationNumericOrdering;
use icu_collator::{CollatorBorrowed, CollatorPreferences};
use icu_locale_core::Locale;
use unicode_normalization::UnicodeNormalization;

use crate::problem::{Code, Problem};
use crate::spaces::Book;

/// Texts are ordered by this much of their beginning, which bounds the work for a row.
const SORTED_BYTES_MAX: usize = 1024;
/// The accents of the European alphabets. The marks of other scripts, such as Thai, are vowels.
const ACCENTS: RangeInclusive<char> = '\u{300}'..='\u{36f}';

pub(super) struct Language<'a> {
    locale: Option<&'a Locale>,
    rulebook: Option<&'a Rulebook>,
    collator: CollatorBorrowed<'static>,
}

impl<'a> Language<'a> {
    pub(super) fn new(locale: Option<&'a Locale>, book: &'a Book) -> Result<Self, Problem> {
        let mut preferences = CollatorPreferences::default();
        if let Some(locale) = locale {
            preferences = locale.into();
            preferences.numeric_ordering = Some(CollationNumericOrdering::True);
        }

        // At this strength accents count, but case does not.
        let mut options = CollatorOptions::default();
        options.strength = Some(Strength::Secondary);
        let collator = CollatorBorrowed::try_new(preferences, options)
            .map_err(|_| Code::Invalid.because("the desk cannot sort in this locale"))?;

        Ok(Self {
            locale,
            rulebook: book.rulebook.as_ref(),
            collator,
        })
    }

    pub(super) fn is_personal(&self) -> bool {
        self.locale.is_some()
    }

    /// Returns a text that differs between any two languages that give different lists.
    pub(super) fn fingerprint(&self) -> String {
        format!("{:?}", (self.locale, self.rulebook.map(Rulebook::labels)))
    }

    /// Returns how the person writes numbers and dates, if that is known.
    pub(super) fn conventions(&self) -> Option<consortium_sheets::Locale> {
        let id = &self.locale?.id;
        let regional = id.region.map(|region| format!("{}-{region}", id.language));
        let mut tags = regional.into_iter().chain([id.language.to_string()]);
        tags.find_map(|tag| tag.parse().ok())
    }

    /// Returns what the reader sees for `value`, such as the full name of a company.
    pub(super) fn label<'v>(&'v self, field: &'v Field, value: &'v str) -> &'v str {
        match self.rulebook {
            Some(rulebook) if self.is_personal() => rulebook.label_of(field, value),
            Some(_) | None => value,
        }
    }

    /// Returns bytes that compare as `text` does in this language.
    pub(super) fn sort_key(&self, text: &str) -> Vec<u8> {
        let beginning = &text[..text.floor_char_boundary(SORTED_BYTES_MAX)];
        let mut key = Vec::new();
        let Ok(()) = self.collator.write_sort_key_to(beginning, &mut key);
        key
    }

    /// Returns `text` without the differences that a search ignores. These are its case, its
    /// Unicode form and, for a person, its accents.
    pub(super) fn fold<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if text.is_ascii() {
            if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
                return text.to_ascii_lowercase().into();
            }
            return text.into();
        }

        // The Turkish İ becomes an i with a combining dot, which users do not type in a search.
        let lower = text.to_lowercase().replace("i\u{307}", "i");
        let is_ignored = |letter: &char| self.is_personal() && ACCENTS.contains(letter);
        let letters = lower.nfd().filter(|letter| !is_ignored(letter));
        Cow::Owned(letters.nfc().collect())
    }
}
