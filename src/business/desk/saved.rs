//! Keeps the settings that people save under a name: views of a list, and layouts of an import.
//!
//! They are in the encrypted store, because a filter or a constant can quote a private value.
//!
//! Nothing in a name or a search says whether it is an erasable value. Each item therefore notes
//! which of its terms the records' erasable values have had, and is removed once one is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consortium_crypto::{Digest, sha256};
use consortium_rulebook::{Field, Kind as FieldKind, Space};
use consortium_sheets::{Json, Layout};
use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization;
use url::form_urlencoded;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::access::view::View;
use crate::api;
use crate::desk::Desk;
use crate::erasure::has_erasable_values;
use crate::migrate::SavedItem;
use crate::mirror::table::KeyRange;
use crate::problem::{Code, Problem};
use crate::store::Shelf;

const ITEMS_MAX: usize = 50;
const NAME_CHARS_MAX: usize = 80;
/// Shorter words, such as "of" or "17", are in too many names by chance.
const WORD_BYTES_MIN: usize = 3;
/// Begins a term that can be any part of a value, whereas the others are whole words.
const PART: char = '*';
const TEXT_BYTES_MAX: usize = 16 << 10;
/// Every item of the store has a lifetime, and these must not expire.
const CENTURY: Duration = Duration::from_hours(100 * 365 * 24);

/// The kind of a saved item. Its name in JSON is part of the stored item's id.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Views,
    Layouts,
}

impl Kind {
    /// Returns the right that its items need.
    fn right(self) -> Right {
        match self {
            Self::Views => Right::Read,
            Self::Layouts => Right::Replace,
        }
    }
}

/// One saved view or layout.
#[derive(Serialize, Deserialize)]
pub(crate) struct Item {
    pub(crate) text: String,
    /// Those of its terms that an erasable value has had too.
    pub(crate) erasable_words: BTreeSet<String>,
}

/// The settings of one kind for one space and one owner.
pub(crate) struct Saved<'a> {
    desk: &'a Desk,
    kind: Kind,
    pub(crate) id: Digest,
}

impl Desk {
    pub(crate) fn saved(
        &self,
        caller: &Caller,
        space: &str,
        kind: Kind,
    ) -> Result<Saved<'_>, Problem> {
        let owner = match kind {
            Kind::Views => Some(&caller.identity.subject),
            Kind::Layouts => None,
        };
        let rulebook = self.mirror.rulebook();
        let space = caller.view(kind.right(), &rulebook, space)?.space();
        Ok(Saved::new(self, kind, space, owner))
    }

    /// Saves `text` under `name`.
    pub(crate) async fn save_item(
        &self,
        caller: &Caller,
        space: &str,
        kind: Kind,
        name: String,
        text: String,
    ) -> Result<(), Problem> {
        let saved = self.saved(caller, space, kind)?;
        if name.trim().is_empty() || name.chars().count() > NAME_CHARS_MAX {
            let message = format!("a name must have 1 to {NAME_CHARS_MAX} characters");
            return Err(Code::Invalid.because(message));
        }
        if text.len() > TEXT_BYTES_MAX {
            let message = format!("'{name}' can have at most {TEXT_BYTES_MAX} bytes");
            return Err(Code::TooLarge.because(message));
        }

        let rulebook = self.mirror.rulebook();
        let view = caller.view(kind.right(), &rulebook, space)?;
        let terms = terms_of(&name, &text, kind, view.space());
        let item = Item {
            text,
            erasable_words: self.erasable_among(&terms, &view).await?,
        };
        saved.change(|items| _ = items.insert(name, item)).await
    }

    /// Returns those of `terms` that occur in an erasable value which `view` shows.
    async fn erasable_among(
        &self,
        terms: &BTreeSet<String>,
        view: &View<'_>,
    ) -> Result<BTreeSet<String>, Problem> {
        let space = view.space();
        let mut found = BTreeSet::new();
        if terms.is_empty() || !has_erasable_values(space) {
            return Ok(found);
        }

        let current = self.current().await?;
        self.mirror.await_spaces(current, &[&space.name]).await;
        let sections = {
            let copy = self.mirror.read_current(current, &[&space.name])?;
            let table = copy.tables.get(&space.name);
            table.map_or_default(|table| table.sections(&KeyRange::default()))
        };

        let fields = Vec::from_iter(view.fields().filter(|field| is_personal(field, space)));
        let mut look_in = |text: &str| {
            let words = words_in(text);
            let text = folded(text);
            let occurs = |term: &&String| match term.strip_prefix(PART) {
                Some(part) => text.contains(part),
                None => words.contains(*term),
            };
            found.extend(terms.iter().filter(occurs).cloned());
        };
        for row in sections.iter().flat_map(|section| &section.rows) {
            let row = view.of(row);
            for value in fields.iter().filter_map(|field| row.field(&field.name)) {
                value.walk(&mut |part: &Json| look_in(part.text().unwrap_or_default()));
            }
            if space.settings.is_forgettable {
                look_in(&String::from_utf8_lossy(
                    row.text().map_or(&[], |text| text),
                ));
            }
            if space.settings.is_forgettable && space.hides_keys {
                look_in(&String::from_utf8_lossy(row.key()));
            }
        }
        Ok(found)
    }
}

impl<'a> Saved<'a> {
    pub(crate) fn new(desk: &'a Desk, kind: Kind, space: &Space, owner: Option<&String>) -> Self {
        let place = serde_json::json!(["saved", kind, space.name, owner]).to_string();
        let id = sha256(&[place.as_bytes()]);
        Self { desk, kind, id }
    }

    /// Removes the items that quote an erasable value which no record shows in `view`.
    pub(crate) async fn remove_unless_found(&self, view: &View<'_>) -> Result<(), Problem> {
        let items = self.stored()?;
        let terms = |name: &str, item: &Item| terms_of(name, &item.text, self.kind, view.space());
        let all = items.iter().flat_map(|(name, item)| terms(name, item));
        let found = self.desk.erasable_among(&all.collect(), view).await?;

        for (name, item) in items {
            if !item.erasable_words.is_subset(&found) {
                self.remove(&name).await?;
                continue;
            }

            // A record can have got one of the terms since the item was saved.
            let erasable_words = &terms(&name, &item) & &found;
            if erasable_words != item.erasable_words {
                let note = |items: &mut BTreeMap<String, Item>| {
                    if let Some(item) = items.get_mut(&name).filter(|now| now.text == item.text) {
                        item.erasable_words = erasable_words;
                    }
                };
                self.change(note).await?;
            }
        }
        Ok(())
    }

    pub(crate) fn items(&self) -> Result<api::SavedItems, Problem> {
        let items = self.stored()?.into_iter();
        let items = items.map(|(name, item)| api::SavedItem {
            name,
            text: item.text,
        });
        Ok(api::SavedItems {
            items: items.collect(),
        })
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), Problem> {
        self.change(|items| _ = items.remove(name)).await
    }

    async fn change(&self, edit: impl FnOnce(&mut BTreeMap<String, Item>)) -> Result<(), Problem> {
        let _lock = self.desk.lock(self.id).await;
        let mut items = self.stored()?;
        edit(&mut items);
        if items.len() > ITEMS_MAX {
            let message = format!("{ITEMS_MAX} are saved already, so remove one first");
            return Err(Code::TooLarge.because(message));
        }
        self.desk
            .store
            .put(Shelf::Saved, &self.id, &items, CENTURY)
            .await
    }

    fn stored(&self) -> Result<BTreeMap<String, Item>, Problem> {
        let stored: Option<BTreeMap<String, SavedItem>> =
            self.desk.store.get(Shelf::Saved, &self.id)?;
        let items = stored.into_iter().flatten();
        Ok(items.map(|(name, item)| (name, item.into())).collect())
    }
}

/// Returns the terms of an item that may be erasable values of `space`.
fn terms_of(name: &str, text: &str, kind: Kind, space: &Space) -> BTreeSet<String> {
    let mut terms = words_in(name);
    // A program can save any text as a view. The page's options have neither spaces nor quotes.
    if matches!(kind, Kind::Views) && text.contains([' ', '"']) {
        terms.append(&mut words_in(text));
    }

    for quote in quotes_in(text, kind, space) {
        terms.append(&mut words_in(&quote));
        if !quote.trim().is_empty() {
            terms.insert(format!("{PART}{}", folded(quote.trim())));
        }
    }
    terms
}

fn folded(text: &str) -> String {
    text.to_lowercase().nfc().collect()
}

/// Returns the words of `text` in lower case, without those that are too short to name anybody.
fn words_in(text: &str) -> BTreeSet<String> {
    let folded = folded(text);
    let words = folded.split(|letter: char| !letter.is_alphanumeric());
    let long = words.filter(|word| word.len() >= WORD_BYTES_MIN);
    long.map(str::to_owned).collect()
}

/// Returns whether an erasure can make the desk's copy the last one of a value of `field`. The
/// rulebook itself names the choices and the companies.
fn is_personal(field: &Field, space: &Space) -> bool {
    (field.is_erasable || space.settings.is_forgettable)
        && !matches!(
            field.kind,
            FieldKind::Choice(_) | FieldKind::Boolean | FieldKind::Member
        )
}

/// Returns the searches, and the values of the filters or constants for erasable fields.
fn quotes_in(text: &str, kind: Kind, space: &Space) -> Vec<String> {
    let is_personal = |name: &str| {
        let field = space.field(name);
        field.map_or(space.hides_keys, |field| is_personal(field, space))
    };

    let mut quotes = Vec::new();
    if matches!(kind, Kind::Layouts) {
        for (name, value) in Layout::parse(text).unwrap_or_default().constants {
            if is_personal(&name) {
                quotes.push(value);
            }
        }
        return quotes;
    }

    for (option, value) in form_urlencoded::parse(text.as_bytes()) {
        if option == "search" {
            quotes.push(value.into_owned());
        } else if option == "filter"
            && let [name, "eq" | "ne" | "contains" | "starts", value] =
                Vec::from_iter(value.splitn(3, ':'))[..]
            && is_personal(name)
        {
            quotes.push(value.to_owned());
        }
    }
    quotes
}
