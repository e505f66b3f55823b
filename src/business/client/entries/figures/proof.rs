//! Proves the public figures of one record. `docs/reference/records-queries.md` specifies the file.
//!
//! The file has the answers to a fixed list of queries in one state: the record, the rulebook, and
//! the entries of the totals, or for a past time all records that they add up. It states no figure,
//! because its verifier computes them.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_records::unstable::TOTALS;
use consortium_records::{Entry as StoredEntry, LIMIT_MAX, Moment, Query, RULEBOOK, Range};
use consortium_rulebook::{Figures, Month, Space, Tallies, View};

use super::past::{NO_HISTORY, has_history};
use super::present::{self, Periods};
use crate::confidential::record_proof::parse_rulebook;
use crate::entries::{Entries, Error};
use crate::{PagesFile, ProvedAnswer};

/// The figures that a file from [`Entries::prove_totals`] proves.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProvedTotals {
    /// The record's key.
    pub key: Bytes,
    /// The past time, unless they are those of the file's own block.
    pub at: Option<Moment>,
    /// The last month that they count, unless they count all.
    pub month: Option<Month>,
    /// The figures. One that needs a private value, or that the members were still counting, has no
    /// digits.
    pub figures: Figures,
}

/// A file has nothing but queries, so it names its month by asking for a key that never exists.
fn month_prefix() -> String {
    format!("{TOTALS}month,")
}

fn queries(space: &Space, key: &Bytes, at: Option<Moment>, month: Option<Month>) -> Vec<Query> {
    let named_month = month.map(|month| month.to_string()).unwrap_or_default();
    let mut queries = vec![
        Query::Get(key.clone(), at),
        Query::Get(RULEBOOK.into(), at),
        Query::Get((month_prefix() + &named_month).into(), None),
    ];

    if at.is_none() {
        let periods = month.map_or(Periods::None, Periods::UpTo);
        queries.extend(present::queries(space, std::slice::from_ref(key), periods));
        return queries;
    }

    let public = space.totals.iter().filter(|declared| !declared.is_private);
    for source in BTreeSet::from_iter(public.map(|declared| &declared.total.source)) {
        queries.push(Query::List(Range::of(source.clone()), at));
    }
    queries
}

fn value_of(entry: &StoredEntry) -> Option<&Bytes> {
    entry.version.as_ref()?.value.as_ref()
}

/// Returns `None` if a record is no longer retained.
fn recount(space: &Space, listings: &[ProvedAnswer]) -> Option<Tallies> {
    let mut tallies = Tallies::default();
    for entry in listings.iter().flat_map(|proved| &proved.answer.entries) {
        let record = value_of(entry)?;
        for declared in space.totals.iter().filter(|declared| !declared.is_private) {
            tallies.add_record(declared, &entry.key, record);
        }
    }
    Some(tallies)
}

impl ProvedTotals {
    /// Computes the figures from the [verified answers](PagesFile::verify) of a file. Returns
    /// `None` unless they are the whole answers to the queries of [`Entries::prove_totals`].
    pub fn of(answers: &[ProvedAnswer]) -> Option<Self> {
        let [record, text, named_month, inputs @ ..] = answers else {
            return None;
        };
        let (Query::Get(key, at), Query::Get(month, _)) = (&record.query, &named_month.query)
        else {
            return None;
        };
        let month = match month.strip_prefix(month_prefix().as_bytes())? {
            [] => None,
            month => Some(str::from_utf8(month).ok()?.parse().ok()?),
        };

        let rulebook = parse_rulebook(value_of(text.answer.entries.first()?)?)?;
        let space = rulebook.space_of(key)?;
        let asked = answers.iter().map(|proved| proved.query.clone());
        let wanted = queries(space, key, *at, month).into_iter();
        let whole = |query: Query| query.limited(LIMIT_MAX);
        let has_gaps = answers.iter().any(|proved| !proved.closed.is_empty());
        if has_gaps || !asked.map(whole).eq(wanted.map(whole)) {
            return None;
        }

        let mut tallies = match at {
            None => present::tallies_in(space, inputs.iter().map(|proved| &proved.answer)),
            Some(_) if has_history(&rulebook, space) => recount(space, inputs)?,
            Some(_) => return None,
        };
        for declared in space.totals.iter().filter(|declared| declared.is_private) {
            tallies.add_doubt(declared, None);
        }

        let record = View::Value {
            json: value_of(record.answer.entries.first()?)?.clone(),
            hidden: BTreeSet::new(),
        };
        let tally = tallies.take(&key[space.prefix.len()..]);
        Some(Self {
            key: key.clone(),
            at: *at,
            month,
            figures: space.figures_of(&record, &tally, month),
        })
    }
}

impl Entries {
    /// Returns the public [totals](Self::totals) of the record `key`, up to `month` if there is
    /// one, with a file that proves them to anyone who has the genesis file.
    ///
    /// The file has the record and the rulebook. For [a past time](Self::at), it also has **all
    /// records of the spaces that the totals add up**, and can have at most 64 MiB.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::prove_queries`], and with [`Error::Invalid`] if the record is absent
    /// or has no totals.
    #[crate::compiled_once]
    pub async fn prove_totals(
        &self,
        key: &[u8],
        month: Option<Month>,
    ) -> Result<(ProvedTotals, PagesFile), Error> {
        let rulebook = self.rulebook_then().await?;
        let space = rulebook
            .as_ref()
            .and_then(|rulebook| rulebook.space_of(key));
        let space = space.filter(|space| !space.figures.is_empty());
        let (Some(rulebook), Some(space)) = (&rulebook, space) else {
            return Err(Error::invalid(
                "the rulebook declares no totals for this key",
            ));
        };
        if self.at.is_some() && !has_history(rulebook, space) {
            return Err(Error::unsupported(NO_HISTORY));
        }

        let key = Bytes::copy_from_slice(key);
        let asked = queries(space, &key, self.at, month);
        let file = self.prove_queries(&asked).await?;
        let answers = file.verify(self.reader.trust())?;
        if answers.iter().any(|proved| !proved.closed.is_empty()) {
            return Err(Error::unsupported(
                "some of the records are closed, so create this proof from an archive",
            ));
        }

        match ProvedTotals::of(&answers) {
            Some(proved) => Ok((proved, file)),
            None => Err(Error::invalid(
                "the record is absent, or the rulebook has just changed",
            )),
        }
    }
}
