//! Reads the figures of records: their totals, and the formulas over those.
//!
//! The rulebook computes the figures from a [`Tally`] of each record, which has three sources. The
//! members' entries give the present one (`present`). Those entries have no history, so a past one
//! is counted again from the records as they were (`past`). A file proves either (`proof`).

mod past;
mod present;
mod proof;

use std::sync::Arc;

use bytes::Bytes;
use consortium_records::{Query, RULEBOOK};
use consortium_rulebook::{Figures, Month, Rulebook, Space, Tally, View};

pub use self::present::{Periods, ReadTallies};
pub use self::proof::ProvedTotals;
use super::{Content, Entries, Entry, Error};
use crate::confidential::record_proof::parse_rulebook;

/// Returns the record of `entry` as [`Space::figures_of`] takes it.
pub fn view_of(entry: &Entry) -> View {
    let Content::Value(json) = &entry.content else {
        return View::Unknown;
    };
    let hidden = entry.hidden_fields.iter().map(|field| field.name.clone());
    View::Value {
        json: json.clone(),
        hidden: hidden.collect(),
    }
}

/// Returns whether a figure of `space` needs its record, besides the totals.
fn has_formula_over_fields(space: &Space) -> bool {
    space.figures.iter().any(|figure| !figure.fields.is_empty())
}

impl Entries {
    /// Returns the name and the value of each total of the record `key`, in the order of the
    /// rulebook. That includes the formulas over totals, and each cell, such as `balance.eur`.
    ///
    /// A value is a JSON number, or `None` if the reader cannot see all its records, one of them is
    /// in breach, or the members are still counting them. For [a past time](Self::at), this reads
    /// all records that the totals add up.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`], and with [`Error::NoValue`] if a past total needs a record
    /// that is closed or no longer retained.
    pub async fn totals(&self, key: impl AsRef<[u8]>) -> Result<Figures, Error> {
        self.figures(key.as_ref(), None).await
    }

    /// Like [`Entries::totals`], but returns only the figures that are kept per month, and counts
    /// only the records that are dated in `month` or earlier.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::totals`].
    pub async fn totals_up_to(
        &self,
        key: impl AsRef<[u8]>,
        month: Month,
    ) -> Result<Figures, Error> {
        self.figures(key.as_ref(), Some(month)).await
    }

    /// Returns the key and the [totals](Self::totals) of each record under `prefix`, which must lie
    /// within one space. With a `month`, they are those of [`Entries::totals_up_to`].
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::totals`], and with [`Error::Invalid`] if the space has no totals.
    #[crate::compiled_once]
    pub async fn list_totals(
        &self,
        prefix: &[u8],
        month: Option<Month>,
    ) -> Result<Vec<(Bytes, Figures)>, Error> {
        let rulebook = self.rulebook_then().await?;
        let space = rulebook
            .as_ref()
            .and_then(|rulebook| rulebook.space_of(prefix));
        let space = space.filter(|space| !space.figures.is_empty());
        let (Some(rulebook), Some(space)) = (&rulebook, space) else {
            return Err(Error::invalid(
                "the prefix does not lie within a space of the rulebook that has totals",
            ));
        };

        // Opening a record checks its private rules, which can take requests for each one.
        let mut listing = if has_formula_over_fields(space) {
            self.list(prefix).await?
        } else {
            self.with_stored_records().list(prefix).await?
        };

        let mut keys = Vec::new();
        let mut records = Vec::new();
        while let Some(entry) = listing.next().await? {
            if entry.content == Content::Closed {
                return Err(entry.no_value());
            }
            records.push(view_of(&entry));
            keys.push(entry.key);
        }

        let tallies = self.tallies_then(rulebook, space, &keys, month).await?;
        let mut listed = Vec::new();
        for ((key, record), tally) in keys.into_iter().zip(records).zip(tallies) {
            listed.push((key, space.figures_of(&record, &tally, month)));
        }
        Ok(listed)
    }

    #[crate::compiled_once]
    async fn figures(&self, key: &[u8], month: Option<Month>) -> Result<Figures, Error> {
        let Some(rulebook) = self.rulebook_then().await? else {
            return Ok(Figures::new());
        };
        let Some(space) = rulebook
            .space_of(key)
            .filter(|space| !space.figures.is_empty())
        else {
            return Ok(Figures::new());
        };

        let mut record = View::Unknown;
        if has_formula_over_fields(space) {
            record = view_of(&self.read(key).await?);
        }

        let keys = [Bytes::copy_from_slice(key)];
        let tallies = self.tallies_then(&rulebook, space, &keys, month).await?;
        Ok(space.figures_of(&record, &tallies[0], month))
    }

    /// Returns the rulebook of the time that these entries show.
    async fn rulebook_then(&self) -> Result<Option<Arc<Rulebook>>, Error> {
        if self.at.is_none() {
            return self.rulebook().await;
        }

        let query = Query::Get(RULEBOOK.into(), self.at);
        let mut page = self.ledger_reader().origin().page(query).await?;
        let version = page.answer.entries.pop().and_then(|entry| entry.version);
        let text = version.and_then(|version| version.value);
        Ok(text.and_then(|text| parse_rulebook(&text)).map(Arc::new))
    }

    /// Returns the tally of each of `keys` at that time.
    async fn tallies_then(
        &self,
        rulebook: &Rulebook,
        space: &Space,
        keys: &[Bytes],
        month: Option<Month>,
    ) -> Result<Vec<Tally>, Error> {
        if self.at.is_none() {
            let periods = month.map_or(Periods::None, Periods::UpTo);
            return Ok(self.tallies(rulebook, space, keys, periods).await?.of_keys);
        }

        let mut tallies = self.recount(rulebook, space).await?;
        let groups = keys.iter().map(|key| &key[space.prefix.len()..]);
        Ok(groups.map(|group| tallies.take(group)).collect())
    }
}
