//! Finds out which closed values have been forgotten.
//!
//! A value is erased only because of a proof, so that a faulty member cannot destroy it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use consortium_books::Keys;
use consortium_committee::Height;
use consortium_datadir::forgettable::files::Place;
use consortium_records::{Closing, Erasure, Query, Range};

use super::AccessError;
use super::reader::each_page;
use crate::ledger::Ledger;

/// The spaces and the erasures under one prefix.
#[derive(Default)]
pub(crate) struct Erasures {
    spaces: BTreeSet<Bytes>,
    /// Whether a space that is not in `spaces` has been removed. An old state would lack it too.
    is_recent: bool,
    by_key: BTreeMap<Bytes, Erasure>,
}

/// What has been forgotten under one closing since it began.
pub(crate) enum Erased<'a> {
    /// A vote has removed the forgettable space, which erases all of its values.
    All,
    Some(Vec<&'a Erasure>),
}

impl Erasures {
    /// Reads what concerns the closings under `prefix` that the state at `height` has.
    pub(crate) async fn read(
        ledger: &Ledger,
        prefix: &Bytes,
        height: Height,
    ) -> Result<Self, AccessError> {
        let range = Range::of(prefix.clone());
        let mut found = Self {
            is_recent: true,
            ..Self::default()
        };

        each_page(ledger, Query::Spaces(range.clone()), |page| {
            found.is_recent &= page.height >= height;
            let spaces = page.answer.spaces.iter();
            found
                .spaces
                .extend(spaces.map(|space| space.prefix.clone()));
        })
        .await?;

        each_page(ledger, Query::Erasures(range), |page| {
            for erasure in &page.answer.erasures {
                found.by_key.insert(erasure.key.clone(), erasure.clone());
            }
        })
        .await?;
        Ok(found)
    }

    /// Returns the prefix of the space around `closing`, unless that has been removed.
    pub(crate) fn space_of(&self, closing: &Closing) -> Option<&Bytes> {
        let prefix = &closing.prefix;
        let mut before = self.spaces.range::<Bytes, _>((Unbounded, Included(prefix)));
        before.next_back().filter(|space| prefix.starts_with(space))
    }

    pub(crate) fn of(&self, closing: &Closing) -> Erased<'_> {
        if !closing.is_forgettable {
            return Erased::Some(Vec::new());
        }
        if self.is_recent && self.space_of(closing).is_none() {
            return Erased::All;
        }

        let prefix = &closing.prefix;
        let after = self.by_key.range::<Bytes, _>((Included(prefix), Unbounded));
        let under = after.take_while(|(key, _)| key.starts_with(prefix));
        Erased::Some(under.map(|(_, erasure)| erasure).collect())
    }
}

impl Erased<'_> {
    pub(crate) fn keys(&self) -> Keys {
        match self {
            Self::All => Keys::All,
            Self::Some(erasures) => {
                let places = erasures.iter().map(|erasure| Place::of(&erasure.key));
                Keys::Some(places.collect())
            }
        }
    }
}
