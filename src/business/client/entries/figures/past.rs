//! Counts the totals of a past time again, from the records as they were then.
//!
//! Invariants:
//! - No record is missed because it is closed or no longer retained. Enforced by `add_source` and
//!   `has_history`. Only a ballot that removes data also removes it from the past.

use std::collections::BTreeSet;

use consortium_records::raw_fields;
use consortium_rulebook::unstable::share_in;
use consortium_rulebook::{Rulebook, Space, SpaceTotal, Tallies};

use crate::entries::{Content, Entries, Entry, Error, Unreadable};

pub(super) const NO_HISTORY: &str =
    "past totals need all versions of their records, but the space has keep_versions or keep_for";

/// Returns whether the spaces that the totals of `space` add up retain all their versions. A record
/// that has been deleted could otherwise be gone without a trace.
pub(super) fn has_history(rulebook: &Rulebook, space: &Space) -> bool {
    space.totals.iter().all(|declared| {
        let source = rulebook.space_of(&declared.total.source);
        source.is_some_and(|source| {
            let keep = source.settings.keep;
            keep.versions == 0 && keep.seconds == 0
        })
    })
}

impl Entries {
    /// Returns the tallies of all records of `space`, at the time that these entries show.
    pub(super) async fn recount(
        &self,
        rulebook: &Rulebook,
        space: &Space,
    ) -> Result<Tallies, Error> {
        if !has_history(rulebook, space) {
            return Err(Error::unsupported(NO_HISTORY));
        }

        let mut passes = BTreeSet::new();
        for declared in &space.totals {
            passes.insert((&declared.total.source, declared.is_private));
        }

        let mut tallies = Tallies::default();
        for (source, is_private) in passes {
            let mut totals = Vec::new();
            for declared in &space.totals {
                if declared.total.source == source && declared.is_private == is_private {
                    totals.push(declared);
                }
            }

            // The members count a record as they store it, even if it is in breach.
            let entries = if is_private {
                self.withholding()
            } else {
                self.with_stored_records()
            };
            entries.add_source(source, &totals, &mut tallies).await?;
        }
        Ok(tallies)
    }

    async fn add_source(
        &self,
        source: &[u8],
        totals: &[&SpaceTotal],
        tallies: &mut Tallies,
    ) -> Result<(), Error> {
        let mut listing = self.list(source).await?;
        while let Some(entry) = listing.next().await? {
            if matches!(
                entry.content,
                Content::Closed | Content::Unreadable(Unreadable::NotRetained)
            ) {
                return Err(entry.no_value());
            }
            for declared in totals {
                add_entry(declared, &entry, tallies);
            }
        }
        Ok(())
    }
}

fn add_entry(declared: &SpaceTotal, entry: &Entry, tallies: &mut Tallies) {
    let Content::Value(record) = &entry.content else {
        let breach = entry.breach.as_ref();
        let record = breach.and_then(|breach| breach.disputed.as_deref());
        let group = record.and_then(|record| group_of(declared, record));
        tallies.add_doubt(declared, group.as_deref());
        return;
    };

    let mut hidden = entry.hidden_fields.iter();
    let lacks_input = hidden.any(|field| declared.inputs.contains(&field.name));
    if declared.is_private && (lacks_input || share_in(declared, &entry.key, record).is_none()) {
        tallies.add_doubt(declared, group_of(declared, record).as_deref());
    } else {
        tallies.add_record(declared, &entry.key, record);
    }
}

fn group_of(declared: &SpaceTotal, record: &[u8]) -> Option<String> {
    let fields = raw_fields(record)?;
    let (_, json) = fields
        .iter()
        .find(|(name, _)| *name == declared.reference)?;
    serde_json::from_str(json).ok()
}
