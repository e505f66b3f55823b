//! Keeps the settings that people save under a name: views of a list, and layouts of an import.
//!
//! They are in the encrypted store, because a filter or a constant can quote a private value.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use consortium_crypto::{Digest, sha256};
use consortium_rulebook::{Field, Kind as FieldKind, Space};
use consortium_sheets::Layout;
use serde::Serialize;
use url::form_urlencoded;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::access::view::View;
use crate::api;
use crate::desk::Desk;
use crate::listing::Selection;
use crate::problem::{Code, Problem};
use crate::store::Shelf;

const ITEMS_MAX: usize = 50;
const NAME_CHARS_MAX: usize = 80;
const TEXT_BYTES_MAX: usize = 16 << 10;
/// Every item of the store has a lifetime, and these must not expire.
const CENTURY: Duration = Duration::from_hours(100 * 365 * 24);

/// What is saved. Its name in JSON is part of the stored item's id.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Views,
    Layouts,
}

impl FromStr for Kind {
    type Err = Problem;

    fn from_str(name: &str) -> Result<Self, Problem> {
        match name {
            "views" => Ok(Self::Views),
            "layouts" => Ok(Self::Layouts),
            _ => Err(Code::NotFound.because("only 'views' and 'layouts' can be saved")),
        }
    }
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
        let (right, owner) = match kind {
            Kind::Views => (Right::Read, Some(&caller.identity.subject)),
            Kind::Layouts => (Right::Replace, None),
        };
        let book = self.mirror.book();
        let space = caller.view(right, &book, space)?.space();
        Ok(Saved::new(self, kind, space, owner))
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
        for (name, text) in self.texts()? {
            for quote in quotes_in(&text, self.kind, view.space()) {
                if !self.is_found(quote, view).await? {
                    self.set(name, None).await?;
                    break;
                }
            }
        }
        Ok(())
    }

    async fn is_found(&self, mut quote: Selection, view: &View<'_>) -> Result<bool, Problem> {
        let desk = self.desk;
        let current = desk.current().await?;
        desk.mirror
            .await_spaces(current, &[&view.space().name])
            .await;
        if desk.finds_any(current, view, &quote)? {
            return Ok(true);
        }

        // A person searches for labels, which only a list with a locale has.
        quote.locale = "en".parse().ok();
        desk.finds_any(current, view, &quote)
    }

    pub(crate) fn items(&self) -> Result<api::SavedItems, Problem> {
        let items = self
            .texts()?
            .into_iter()
            .map(|(name, text)| api::SavedItem { name, text });
        Ok(api::SavedItems {
            items: items.collect(),
        })
    }

    /// Saves `text` under `name`, or removes that name if there is no text.
    pub(crate) async fn set(&self, name: String, text: Option<String>) -> Result<(), Problem> {
        if name.trim().is_empty() || name.chars().count() > NAME_CHARS_MAX {
            let message = format!("a name must have 1 to {NAME_CHARS_MAX} characters");
            return Err(Code::Invalid.because(message));
        }
        if text
            .as_ref()
            .is_some_and(|text| text.len() > TEXT_BYTES_MAX)
        {
            let message = format!("'{name}' can have at most {TEXT_BYTES_MAX} bytes");
            return Err(Code::TooLarge.because(message));
        }

        let _lock = self.desk.lock(self.id).await;
        let mut texts = self.texts()?;
        match text {
            Some(text) => texts.insert(name, text),
            None => texts.remove(&name),
        };
        if texts.len() > ITEMS_MAX {
            let message = format!("{ITEMS_MAX} are saved already, so remove one first");
            return Err(Code::TooLarge.because(message));
        }
        self.desk
            .store
            .put(Shelf::Saved, &self.id, &texts, CENTURY)
            .await
    }

    fn texts(&self) -> Result<BTreeMap<String, String>, Problem> {
        Ok(self
            .desk
            .store
            .get(Shelf::Saved, &self.id)?
            .unwrap_or_default())
    }
}

/// Returns a list for each value in a saved item that may be an erasable one of `space`.
fn quotes_in(text: &str, kind: Kind, space: &Space) -> Vec<Selection> {
    let is_erasable = |field: &Field| field.is_erasable || space.settings.is_forgettable;
    let filtered = |filter: String| Selection {
        filters: vec![filter],
        ..Selection::default()
    };

    let mut quotes = Vec::new();
    if matches!(kind, Kind::Layouts) {
        // Other constants are written like cells, so no filter would find them.
        let is_text = |field: &Field| is_erasable(field) && field.kind == FieldKind::Text;
        for (name, value) in Layout::parse(text).unwrap_or_default().constants {
            if space.field(&name).is_some_and(is_text) {
                quotes.push(filtered(format!("{name}:contains:{value}")));
            }
        }
        return quotes;
    }

    // The rulebook itself names the choices and the companies.
    let is_personal = |field: &Field| {
        is_erasable(field)
            && !matches!(
                field.kind,
                FieldKind::Choice(_) | FieldKind::Boolean | FieldKind::Member
            )
    };
    for (option, value) in form_urlencoded::parse(text.as_bytes()) {
        if option == "search" {
            quotes.push(Selection {
                search: value.into_owned(),
                ..Selection::default()
            });
        } else if option == "filter"
            && let [name, operator, value] = Vec::from_iter(value.splitn(3, ':'))[..]
            && space.field(name).map_or(space.hides_keys, is_personal)
        {
            match operator {
                "eq" | "ne" => quotes.push(filtered(format!("{name}:eq:{value}"))),
                "contains" | "starts" => quotes.push(filtered(format!("{name}:contains:{value}"))),
                _ => {}
            }
        }
    }
    quotes
}
