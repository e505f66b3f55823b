//! Keeps the settings that people save under a name: views of a list, and layouts of an import.
//!
//! They are in the encrypted store, because a filter or a constant can quote a private value.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use consortium_crypto::{Digest, sha256};
use serde::Serialize;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api;
use crate::desk::Desk;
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

/// The settings of one kind for one space, to which a caller has been admitted.
pub(crate) struct Saved<'a> {
    desk: &'a Desk,
    id: Digest,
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
        caller.view(right, &self.mirror.book(), space)?;

        let place = serde_json::json!(["saved", kind, space, owner]).to_string();
        Ok(Saved {
            desk: self,
            id: sha256(&[place.as_bytes()]),
        })
    }
}

impl Saved<'_> {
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
