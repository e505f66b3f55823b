//! Finds what a person has typed in what a list shows.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use consortium_rulebook::{Field, Form};
use icu_collator::options::{CollatorOptions, Strength};
use icu_collator::{CollatorBorrowed, CollatorPreferences};
use unicode_normalization::UnicodeNormalization;

use super::Notation;
use crate::amount::{Amount, can_mean, is_currency, unit_code};
use crate::months::{Letters, letters_of};
use crate::number::written_out;

/// The accents of the European alphabets. The marks of other scripts, such as Thai, are vowels.
const ACCENTS: RangeInclusive<char> = '\u{300}'..='\u{36f}';
/// This covers the Latin letters, the digits of most scripts, and the punctuation.
const COMPARED: RangeInclusive<char> = '\u{a0}'..='\u{206f}';

/// The ASCII that Unicode's collation equates with other characters, such as `l` with `ł`.
static AS_ASCII: LazyLock<BTreeMap<char, String>> = LazyLock::new(|| {
    let mut options = CollatorOptions::default();
    options.strength = Some(Strength::Primary);
    let collator = CollatorBorrowed::try_new(CollatorPreferences::default(), options)
        .expect("the root collation must be compiled in");
    let key_of = |text: &str| {
        let mut key: Vec<u8> = Vec::new();
        let Ok(()) = collator.write_sort_key_to(text, &mut key);
        key
    };

    let pairs = ('a'..='z').flat_map(|one| ('a'..='z').map(move |two| format!("{one}{two}")));
    let singles = (' '..='~').filter(|c| !c.is_ascii_uppercase());
    let texts = pairs.chain(singles.map(String::from));
    let by_key = BTreeMap::from_iter(texts.map(|text| (key_of(&text), text)));
    let equal = |c: char| Some((c, by_key.get(&key_of(&c.to_string()))?.clone()));
    COMPARED.filter_map(equal).collect()
});

/// A word of a search, with what else it can mean.
#[derive(Debug)]
pub struct Word {
    folded: String,
    /// The digits of a number such as `£1,250.5`, as they are stored.
    number: Option<String>,
    /// The currency beside that number, or on its own.
    currency: Option<String>,
    /// The text that the ISO form of a date or local time must contain, such as `-06-` for June.
    date_part: Option<String>,
}

impl Word {
    /// Returns `text` without its case, its accents and the form of its punctuation.
    pub fn fold(text: &str) -> Cow<'_, str> {
        if text.is_ascii() {
            if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
                return text.to_ascii_lowercase().into();
            }
            return text.into();
        }

        // Letter by letter and through the capitals, `ς` becomes `σ` and `ı` becomes `i`.
        let letters = text.nfd().filter(|c| !ACCENTS.contains(c));
        let mut folded = String::new();
        for letter in letters
            .flat_map(char::to_uppercase)
            .flat_map(char::to_lowercase)
        {
            match AS_ASCII.get(&letter) {
                Some(ascii) => folded.push_str(ascii),
                None => folded.push(letter),
            }
        }
        Cow::Owned(folded.nfc().collect())
    }

    /// Returns whether a text without a type contains this word.
    pub fn is_in(&self, text: &str) -> bool {
        Self::fold(text).contains(&self.folded)
    }
}

impl Notation {
    /// Returns the words of `search`. A date counts as one word, although it can have spaces.
    pub fn words(&self, search: &str) -> Vec<Word> {
        let whole = self.word(search.trim());
        if whole.date_part.is_some() {
            return vec![whole];
        }
        let words = search.split_whitespace();
        words.map(|word| self.word(word)).collect()
    }

    fn word(&self, text: &str) -> Word {
        let usual = self.usual(text);
        let currency = match Amount::split(&usual) {
            Some(amount) => amount.currency,
            None => is_currency(text).then_some(text),
        };

        let months = self.conventions().map(|conventions| &conventions.months);
        let month = months.and_then(|months| months.find(&letters_of(text)));
        let date_part = match (self.date(text), month) {
            (Ok(date), _) => Some(match date.time {
                Some(time) => format!("{}T{:.5}", date.day, time.clock),
                None => date.day.to_string(),
            }),
            (Err(_), Some(Letters::Month(month))) if !text.contains(char::is_numeric) => {
                Some(format!("-{month:02}-"))
            }
            (Err(_), _) => None,
        };

        Word {
            folded: Word::fold(text).into_owned(),
            number: self.number(text, currency).ok(),
            currency: currency.map(|currency| unit_code(currency).to_owned()),
            date_part,
        }
    }

    /// Returns whether a person finds `word` in the value that is `stored` in `field`.
    pub fn shows(&self, field: &Field, stored: &str, word: &Word) -> bool {
        let is_in_number = |places: u8| {
            let unit = field.unit.as_deref().unwrap_or_default();
            let is_in_digits = |digits: &String| {
                written_out(stored, places).is_some_and(|all| all.contains(digits))
            };
            match &word.currency {
                Some(currency) => {
                    can_mean(currency, unit) && word.number.as_ref().is_none_or(is_in_digits)
                }
                None => word.number.as_ref().is_some_and(is_in_digits),
            }
        };
        let is_in_date = |iso: &str| match &word.date_part {
            Some(part) => iso.contains(part),
            None => word.is_in(iso) && word.folded.contains('-'),
        };

        let is_meant = match Form::of(&field.kind) {
            Form::Integer => is_in_number(0),
            Form::Decimal(places) => is_in_number(places.unwrap_or(0)),
            Form::Date => is_in_date(stored),
            Form::Time => self.local_time(stored).is_some_and(|iso| is_in_date(&iso)),
            Form::Text | Form::Choice(_) | Form::Boolean | Form::Document | Form::Lines(_) => {
                return word.is_in(self.label(field, stored));
            }
        };

        // The text `16 Jun` contains `6 Jun`, which is another day.
        let is_whole_date = word.date_part.is_some() && word.folded.contains(char::is_numeric);
        is_meant || (!is_whole_date && word.is_in(&self.show(field, stored)))
    }
}
