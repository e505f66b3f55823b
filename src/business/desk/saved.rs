//! Keeps the settings that people save under a name: views of a list, and layouts of an import.
//!
//! They are in the encrypted store, because a filter or a constant can quote a private value.
//! An item is removed once an erasable value that it quotes has left the records (`quotes`).

use std::collections::BTreeMap;
use std::slice;

use consortium_crypto::{Digest, sha256};
use consortium_rulebook::Space;
use consortium_sheets::Layout;
use serde::{Deserialize, Serialize};
use url::form_urlencoded;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api;
use crate::config::Grant;
use crate::desk::Desk;
use crate::migrate::SavedItem;
use crate::problem::{Code, Problem};
use crate::quotes::{Found, Quotes, Terms, is_personal};
use crate::spaces::ActiveRulebook;
use crate::store::{CENTURY, Shelf};

const ITEMS_MAX: usize = 50;
const NAME_CHARS_MAX: usize = 80;
const TEXT_BYTES_MAX: usize = 16 << 10;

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
    #[serde(default)]
    pub(crate) quotes: Quotes,
}

type StoredItems = BTreeMap<String, SavedItem>;

/// The settings of one kind for one space and one owner.
pub(crate) struct Saved<'a> {
    desk: &'a Desk,
    kind: Kind,
    id: Digest,
}

/// Such settings as they were at one moment.
pub(crate) struct SavedList<'a> {
    saved: Saved<'a>,
    space: &'a Space,
    /// The rights of everybody who can have written them.
    authors: Vec<Grant>,
    items: BTreeMap<String, Item>,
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
        let space = caller.view(kind.right(), &rulebook, space)?.space();
        let terms = terms_of(&name, &text, kind, space);
        let found = self.find_quotes(&terms).await?;
        let quotes = terms.quotes_among(&found, slice::from_ref(caller.grant()), &rulebook);

        let item = Item { text, quotes };
        saved.change(|items| _ = items.insert(name, item)).await
    }

    /// Returns all that is saved, and deletes the settings whose owner or space no longer exists.
    pub(crate) async fn saved_lists<'a>(
        &'a self,
        rulebook: &'a ActiveRulebook,
    ) -> Result<Vec<SavedList<'a>>, Problem> {
        // A person exists before they save anything, so this order spares the views of a new one.
        let mut stored = BTreeMap::from_iter(self.store.all::<StoredItems>(Shelf::Saved)?);
        let grants = self.files.grants_by_subject(&self.config)?;

        // An id is a digest of the owner, so we try the ids of all known people.
        let mut lists = Vec::new();
        for space in rulebook.spaces() {
            let mut importers = Vec::from_iter(grants.values().flatten().cloned());
            importers.retain(|grant| grant.decide(Right::Replace, rulebook, &space.name).is_ok());

            let mut add = |kind: Kind, owner: Option<&String>, authors: &[Grant]| {
                let saved = Saved::new(self, kind, space, owner);
                if let Some(items) = stored.remove(&saved.id) {
                    lists.push(SavedList {
                        saved,
                        space,
                        authors: authors.to_vec(),
                        items: converted(items),
                    });
                }
            };
            add(Kind::Layouts, None, &importers);
            for (subject, own) in &grants {
                add(Kind::Views, Some(subject), own);
            }
        }

        for id in stored.keys() {
            self.store.remove(Shelf::Saved, id).await?;
        }
        Ok(lists)
    }
}

impl SavedList<'_> {
    pub(crate) fn add_terms_to(&self, terms: &mut Terms) {
        for (name, item) in &self.items {
            terms.merge(terms_of(name, &item.text, self.saved.kind, self.space));
        }
    }

    /// Removes the items with a quote that is no longer `found`, and notes the others' new quotes.
    pub(crate) async fn review(
        &self,
        found: &Found,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        for (name, item) in &self.items {
            let is_outdated = item.quotes.iter().any(|quote| !found.contains_key(quote));
            let terms = terms_of(name, &item.text, self.saved.kind, self.space);
            let quotes = terms.quotes_among(found, &self.authors, rulebook);
            if !is_outdated && quotes.is_subset(&item.quotes) {
                continue;
            }

            let update = |items: &mut BTreeMap<String, Item>| {
                let Some(now) = items.get_mut(name).filter(|now| now.text == item.text) else {
                    return;
                };
                if is_outdated {
                    items.remove(name);
                } else {
                    now.quotes.extend(quotes);
                }
            };
            self.saved.change(update).await?;
        }
        Ok(())
    }
}

impl<'a> Saved<'a> {
    fn new(desk: &'a Desk, kind: Kind, space: &Space, owner: Option<&String>) -> Self {
        let place = serde_json::json!(["saved", kind, space.name, owner]).to_string();
        let id = sha256(&[place.as_bytes()]);
        Self { desk, kind, id }
    }

    pub(crate) async fn items(&self) -> Result<api::SavedItems, Problem> {
        if self.stored()?.values().any(|item| !item.quotes.is_empty()) {
            Box::pin(self.desk.await_erasures()).await?;
        }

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
        let stored = self.desk.store.get(Shelf::Saved, &self.id)?;
        Ok(converted(stored.unwrap_or_default()))
    }
}

fn converted(stored: StoredItems) -> BTreeMap<String, Item> {
    let items = stored.into_iter();
    items.map(|(name, item)| (name, item.into())).collect()
}

/// Returns what a person has typed into an item of `space`, without the names of its options.
fn terms_of(name: &str, text: &str, kind: Kind, space: &Space) -> Terms {
    let mut terms = Terms::of(name);
    match kind {
        Kind::Views => add_view(&mut terms, text, space),
        Kind::Layouts => add_layout(&mut terms, text, space),
    }
    terms
}

fn add_view(terms: &mut Terms, text: &str, space: &Space) {
    for (option, value) in form_urlencoded::parse(text.as_bytes()) {
        let parts = Vec::from_iter(value.splitn(3, ':'));
        match (&*option, &parts[..]) {
            ("search", _) => {
                terms.add_text(&value);
                terms.add_part(space, &value);
            }
            ("filter", [field, "eq" | "ne" | "contains" | "starts", operand]) => {
                terms.add_text(operand);
                if holds_personal_values(space, field) {
                    terms.add_part(space, operand);
                }
            }
            // A date or a number that bounds a range equals an erasable one only by chance.
            ("filter", [_, _, bound]) if bound.starts_with(char::is_alphabetic) => {
                terms.add_text(bound);
            }
            ("filter" | "sort" | "group" | "month" | "columns" | "sums", _) => {}
            // A program can save any text as a view.
            _ => terms.add_text(&format!("{option} {value}")),
        }
    }
}

fn add_layout(terms: &mut Terms, text: &str, space: &Space) {
    let Ok(mut layout) = Layout::parse(text) else {
        terms.add_text(text);
        return;
    };

    for (field, value) in &layout.constants {
        if holds_personal_values(space, field) {
            terms.add_part(space, value);
        }
    }

    // A time zone is named after a city, which many addresses have too.
    layout.utc_offset = None;
    terms.add_values(serde_json::json!(layout).to_string().as_bytes());
}

/// `name` is a field of `space`, or else stands for its key.
fn holds_personal_values(space: &Space, name: &str) -> bool {
    let field = space.field(name);
    field.map_or(space.hides_keys, |field| is_personal(field, space))
}
