//! The companion spaces in which the members store the pieces of documents.
//!
//! A space with a field of the type `document` declares a second space, `OWNER/_documents/NAME/`.
//! It is not one of [`Rulebook::spaces`], because it has no records.

use consortium_records::{Mode, Rules, SpaceTerms};

use crate::field::{Field, Kind};
use crate::kind::has_kind;
use crate::rulebook::{Rulebook, SPACES_MAX};
use crate::space::Space;

impl Space {
    /// Returns the prefix of the space that holds the pieces of this space's documents. There is
    /// none if it has no field of the type `document`, or if its owner is a bare key.
    pub fn documents_prefix(&self) -> Option<String> {
        if !self.fields.iter().any(has_document) {
            return None;
        }

        // No other company can take a prefix that begins with the owner's name.
        let first_owner = self.owner.member()?.split(',').next()?;
        Some(format!("{first_owner}/_documents/{}/", self.name))
    }

    /// Returns whether the owner can erase the pieces of this space's documents. Members cannot
    /// tell which field a piece belongs to, so every document must be declared as erasable.
    pub fn has_erasable_documents(&self) -> bool {
        let is_forgettable = self.settings.is_forgettable;
        self.documents_prefix().is_some()
            && (is_forgettable || !self.fields.iter().any(has_lasting_document))
    }

    /// Returns whether a public document is declared as erasable, which needs format 7.
    pub fn declares_erasable_content(&self) -> bool {
        self.fields.iter().any(|field| {
            let columns = field.columns();
            field.has_erasable_content || columns.iter().any(|column| column.has_erasable_content)
        })
    }

    /// Returns the terms of the space at [`Space::documents_prefix`].
    pub fn documents_terms(&self) -> Option<SpaceTerms> {
        let settings = Rules {
            writers: self.settings.actual_writers().cloned().collect(),
            mode: Mode::Once,
            is_forgettable: true,
            ..Rules::default()
        };
        let prefix = self.documents_prefix()?.into();
        Some(SpaceTerms::new(prefix, self.owner.clone(), settings))
    }
}

impl Rulebook {
    /// Returns the space whose documents have their pieces at `key`.
    pub fn space_with_documents_at(&self, key: &[u8]) -> Option<&Space> {
        self.spaces.iter().find(|space| {
            let prefix = space.documents_prefix();
            prefix.is_some_and(|prefix| key.starts_with(prefix.as_bytes()))
        })
    }
}

fn has_document(field: &Field) -> bool {
    has_kind(field, &|kind| *kind == Kind::Document)
}

fn has_lasting_document(field: &Field) -> bool {
    let is_lasting = field.kind == Kind::Document && !field.has_erasable_content;
    !field.is_erasable && (is_lasting || field.columns().iter().any(has_lasting_document))
}

/// Returns the index of the first space whose companion cannot exist, and the reason.
pub(crate) fn find_obstacle(spaces: &[Space]) -> Option<(usize, String)> {
    let mut count = spaces.len();
    for (index, space) in spaces.iter().enumerate() {
        let Some(prefix) = space.documents_prefix() else {
            continue;
        };

        if space.declares_erasable_content() && !space.has_erasable_documents() {
            let reason = "the documents of one space are stored together, so all of them must be \
                          erasable or none: give the others a space of their own";
            return Some((index, reason.into()));
        }

        count += 1;
        if count > SPACES_MAX {
            let reason =
                "a rulebook can have at most 64 spaces, and one with documents counts twice";
            return Some((index, reason.into()));
        }

        let overlaps = |other: &&Space| {
            other.prefix.starts_with(prefix.as_bytes())
                || prefix.as_bytes().starts_with(&other.prefix)
        };
        if let Some(other) = spaces.iter().find(overlaps) {
            let reason = format!(
                "the documents of this space are stored under '{prefix}', which overlaps the space \
                 {}: give that one another prefix",
                other.name
            );
            return Some((index, reason));
        }
    }
    None
}
