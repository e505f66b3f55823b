//! Orders and matches text as the reader of a list expects.
//!
//! A request with a locale comes from a person, who sees labels and local numbers. A request
//! without one comes from a program, which sees the stored values.

use std::borrow::Cow;

use consortium_rulebook::Rulebook;
use consortium_sheets::{Notation, Word};
use icu_collator::options::{CollatorOptions, Strength};
use icu_collator::preferences::CollationNumericOrdering;
use icu_collator::{CollatorBorrowed, CollatorPreferences};
use icu_locale_core::Locale;
use unicode_normalization::UnicodeNormalization;

use super::Selection;
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;

/// Texts are ordered by this much of their beginning, which bounds the work for a row.
const SORTED_BYTES_MAX: usize = 1024;

pub(super) struct Language {
    pub(super) notation: Notation,
    pub(super) is_personal: bool,
    /// It differs between any two languages that give different lists.
    pub(super) fingerprint: String,
    collator: CollatorBorrowed<'static>,
}

impl Language {
    pub(super) fn new(selection: &Selection, rulebook: &ActiveRulebook) -> Result<Self, Problem> {
        let tag = selection.locale.map(|locale| locale.to_string());
        let mut preferences = CollatorPreferences::default();
        if let Some(tag) = &tag {
            preferences = Locale::try_from_str(tag).map_err(Problem::internal)?.into();
            preferences.numeric_ordering = Some(CollationNumericOrdering::True);
        }

        // At this strength accents count, but case does not.
        let mut options = CollatorOptions::default();
        options.strength = Some(Strength::Secondary);
        let collator = CollatorBorrowed::try_new(preferences, options)
            .map_err(|_| Code::Invalid.because("the desk cannot sort in this locale"))?;

        let rulebook = rulebook.parsed.as_ref();
        let zone = &selection.time_zone;
        Ok(Self {
            notation: Notation::new(selection.locale, zone.clone(), rulebook),
            is_personal: tag.is_some(),
            fingerprint: format!("{tag:?} {zone} {:?}", rulebook.map(Rulebook::labels)),
            collator,
        })
    }

    /// Returns bytes that compare as `text` does in this language.
    pub(super) fn sort_key(&self, text: &str) -> Vec<u8> {
        let beginning = &text[..text.floor_char_boundary(SORTED_BYTES_MAX)];
        let mut key = Vec::new();
        let Ok(()) = self.collator.write_sort_key_to(beginning, &mut key);
        key
    }

    /// Returns `text` without the differences that a search ignores. For a program, these are only
    /// its case and its Unicode form.
    pub(super) fn fold<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if self.is_personal || text.is_ascii() {
            return Word::fold(text);
        }

        // The Turkish İ becomes an i with a combining dot, which users do not type in a search.
        let lower = text.to_lowercase().replace("i\u{307}", "i");
        Cow::Owned(lower.replace('ς', "σ").nfc().collect())
    }
}
