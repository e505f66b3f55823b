//! Finds the erasable values that people have quoted in the text which the desk keeps for them.
//!
//! An erased value is gone by the time that the desk learns of the erasure, so it cannot be
//! searched for. Each text therefore notes its *quotes* while the records still have them. A quote
//! is a word of an erasable value, or all its words, together with the field that has it. The text
//! must go once that field has the quote in no record.
//!
//! Invariants:
//! - A short or common word is not a quote, so its erasure removes no unrelated text. Tested by
//!   `only_distinctive_words_and_whole_values_are_quotes`.
//! - A text gets only quotes that its author may read, so that nobody can test a guess by waiting
//!   for the text to disappear. Enforced by `quotes_among`.

use std::collections::{BTreeMap, BTreeSet};

use consortium_rulebook::{Field, Kind, Space};
use consortium_sheets::Json;
use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization;

use crate::access::rights::Right;
use crate::access::view::View;
use crate::agreements::case::Seen;
use crate::config::Grant;
use crate::desk::Desk;
use crate::erasure::has_erasable_values;
use crate::mirror::row::{Body, Row};
use crate::mirror::table::KeyRange;
use crate::problem::Problem;
use crate::spaces::{ActiveRulebook, short_key, text_of};

/// Shorter names, such as "May" or "Al", are in too many texts by chance.
const NAME_BYTES_MIN: usize = 4;
/// The same for what begins with a small letter or a digit, such as "urgent" or "2027".
const WORD_BYTES_MIN: usize = 8;
/// The most words and pairs of words of one text, which is enough for the largest saved view.
const WORDS_MAX: usize = 8192;

/// These stand for the parts of a record that are not fields.
const KEY: &str = "_key";
const WHOLE_VALUE: &str = "";

/// Something that a text has in common with the erasable values of one field.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Quote {
    space: String,
    field: String,
    term: Term,
}

pub(crate) type Quotes = BTreeSet<Quote>;

/// The quotes that the records have now, each with one of those records.
pub(crate) type Found = BTreeMap<Quote, Seen>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Term {
    /// One word of a value, or all of them with spaces in between.
    Words(String),
    /// Any part of a value, for which somebody has searched its space.
    Part(String),
}

/// All that could be a quote in some texts, in lower case.
#[derive(Default)]
pub(crate) struct Terms {
    /// The words, and the pairs of adjacent words.
    words: BTreeSet<String>,
    /// The searches, each after the name of its space.
    parts: BTreeSet<(String, String)>,
}

impl Terms {
    pub(crate) fn of(text: &str) -> Self {
        let mut terms = Self::default();
        terms.add_text(text);
        terms
    }

    pub(crate) fn add_text(&mut self, text: &str) {
        let words = words_in(&folded(text));
        let pairs = words.windows(2).map(|pair| pair.join(" "));
        for term in words.iter().cloned().chain(pairs) {
            if self.words.len() < WORDS_MAX {
                self.words.insert(term);
            }
        }
    }

    /// Adds the values in `text` if it is JSON, and otherwise all of it.
    pub(crate) fn add_values(&mut self, text: &[u8]) {
        match Json::parse(text) {
            Some(json) => {
                json.walk(&mut |part: &Json| self.add_text(part.text().unwrap_or_default()));
            }
            None => self.add_text(&text_of(text)),
        }
    }

    /// Adds `text`, which is meant to be an erasable value of `space` or a part of one.
    pub(crate) fn add_part(&mut self, space: &Space, text: &str) {
        let part = folded(text.trim());
        if !part.is_empty() {
            self.parts.insert((space.name.clone(), part));
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.words.extend(other.words);
        self.parts.extend(other.parts);
    }

    pub(crate) fn has(&self, quote: &Quote) -> bool {
        match &quote.term {
            Term::Words(words) => self.has_words(words),
            Term::Part(part) => self.parts.contains(&(quote.space.clone(), part.clone())),
        }
    }

    /// Returns those of the `found` quotes that these terms have, and that all `authors` may read.
    pub(crate) fn quotes_among(
        &self,
        found: &Found,
        authors: &[Grant],
        rulebook: &ActiveRulebook,
    ) -> Quotes {
        let mut quotes = Quotes::new();
        for quote in found.keys().filter(|quote| self.has(quote)) {
            let may_read = |grant: &Grant| {
                let view = View::new(grant, Right::Read, rulebook, &quote.space);
                view.is_ok_and(|view| quote.field == KEY || view.shows(&quote.field))
            };
            if !authors.is_empty() && authors.iter().all(may_read) {
                quotes.insert(quote.clone());
            }
        }
        quotes
    }

    fn has_words(&self, text: &str) -> bool {
        let words = Vec::from_iter(text.split(' '));
        if words.len() == 1 {
            return self.words.contains(text);
        }
        let mut pairs = words.windows(2);
        pairs.all(|pair| self.words.contains(&pair.join(" ")))
    }

    /// Returns the terms that quote `value` of the space `name`, apart from the `common` words.
    fn shared_with(&self, value: &str, name: &str, common: &Self) -> Vec<Term> {
        let mut candidates = words_in(value);
        if candidates.len() > 1 {
            candidates.push(candidates.join(" "));
        }

        let mut shared = Vec::new();
        for candidate in candidates.iter().filter(|words| is_distinctive(words)) {
            let words = words_in(&folded(candidate)).join(" ");
            if self.has_words(&words) && !common.has_words(&words) {
                shared.push(Term::Words(words));
            }
        }

        let value = folded(value);
        for (space, part) in &self.parts {
            if space == name && value.contains(part.as_str()) {
                shared.push(Term::Part(part.clone()));
            }
        }
        shared
    }
}

impl Desk {
    /// Returns the quotes among `terms` in the present values of all spaces, whoever may read them.
    pub(crate) async fn find_quotes(&self, terms: &Terms) -> Result<Found, Problem> {
        let mut found = Found::new();
        let is_empty = terms.words.is_empty() && terms.parts.is_empty();
        let can_erase = self
            .mirror
            .rulebook()
            .spaces()
            .iter()
            .any(has_erasable_values);
        if is_empty || !can_erase {
            return Ok(found);
        }

        let current = self.current().await?;
        let rulebook = self.mirror.rulebook();
        // The words of the rulebook are those of the trade, and no erasure removes them.
        let common = Terms::of(&text_of(&rulebook.text));
        for space in rulebook.spaces() {
            if !has_erasable_values(space) {
                continue;
            }

            self.mirror.await_spaces(current, &[&space.name]).await;
            let sections = {
                let copy = self.mirror.read_current(current, &[&space.name])?;
                let table = copy.tables.get(&space.name);
                table.map_or_default(|table| table.sections(&KeyRange::default()))
            };

            for row in sections.iter().flat_map(|section| &section.rows) {
                visit_erasable(row, space, &mut |field: &str, value: &str| {
                    for term in terms.shared_with(value, &space.name, &common) {
                        let quote = Quote {
                            space: space.name.clone(),
                            field: field.to_owned(),
                            term,
                        };
                        found.entry(quote).or_insert_with(|| Seen::of(row, space));
                    }
                });
            }
        }
        Ok(found)
    }
}

/// Calls `visit` with the field and the text of each value in `row` that can be erased.
fn visit_erasable(row: &Row, space: &Space, visit: &mut impl FnMut(&str, &str)) {
    for field in &space.fields {
        if is_personal(field, space)
            && let Some(value) = row.fields().and_then(|fields| fields.get(&field.name))
        {
            value.walk(&mut |part: &Json| visit(&field.name, part.text().unwrap_or_default()));
        }
    }
    if !space.settings.is_forgettable {
        return;
    }

    if let Body::Text(text) = &row.body {
        visit(WHOLE_VALUE, &String::from_utf8_lossy(text));
    }
    if space.hides_keys {
        visit(KEY, &short_key(space, &row.key));
    }
}

/// Returns whether an erasure can make the desk's copy the last one of a value of `field`. The
/// rulebook itself names the choices and the companies.
pub(crate) fn is_personal(field: &Field, space: &Space) -> bool {
    (field.is_erasable || space.settings.is_forgettable)
        && !matches!(field.kind, Kind::Choice(_) | Kind::Boolean | Kind::Member)
}

/// Returns whether a text is unlikely to have these `words` of a value by chance.
fn is_distinctive(words: &str) -> bool {
    if words.starts_with(|first: char| first.is_lowercase() || first.is_numeric()) {
        return words.len() >= WORD_BYTES_MIN;
    }
    words.len() >= NAME_BYTES_MIN
}

/// People often type a name without its capitals and accents.
fn folded(text: &str) -> String {
    let is_accent = |letter: &char| ('\u{300}'..='\u{36f}').contains(letter);
    let text = text.to_lowercase();
    text.nfd()
        .filter(|letter| !is_accent(letter))
        .nfc()
        .collect()
}

fn words_in(text: &str) -> Vec<String> {
    let text = String::from_iter(text.nfc());
    let words = text.split(|letter: char| !letter.is_alphanumeric());
    let words = words.filter(|word| !word.is_empty());
    words.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_distinctive_words_and_whole_values_are_quotes() {
        let common = Terms::of("label = 'Deliveries'");
        for (text, value, is_quote) in [
            ("Refund for LOVELACE", "Ada Lovelace", true),
            ("Mu\u{308}ller's orders", "Eva Müller", true),
            ("muller", "Eva Müller", true),
            ("Call Wu Li", "Wu Li", true),
            ("to ada@a.example", "ada@a.example", true),
            ("Born 1815-12-10", "1815-12-10", true),
            ("Orders in May", "May", false),
            ("Urgent orders for 2027", "urgent, for 2027-01-31", false),
            ("Late deliveries", "Deliveries", false),
            ("With love", "Ada Lovelace", false),
        ] {
            let shared = Terms::of(text).shared_with(value, "people", &common);
            assert_eq!(!shared.is_empty(), is_quote, "{text}: {shared:?}");
        }
    }
}
