//! Reads the present sums and counts of records.
//!
//! Invariants:
//! - All public totals of one call come from one state, so that a balance never has the debit of a
//!   transfer without its credit. Enforced by `answers_in_one_state`.

use bytes::Bytes;
use consortium_records::unstable::{CELL_SEPARATOR, INCOMPLETE_TOTALS, incomplete_key_of};
use consortium_records::{Answer, LIMIT_MAX, Query, Range};
use consortium_rulebook::{Month, Rulebook, Space, SpaceTotal, Tallies, Tally};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::entries::listing::FETCHES_MAX;
use crate::entries::{Entries, Error};
use crate::{Neighbours, Page};

/// For more records than this, listing each total whole needs fewer requests.
const SINGLE_RECORDS_MAX: usize = 8;

/// The months for which a [`Tally`] must be right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Periods {
    /// It serves only for the whole figures.
    None,
    /// It also serves for this month.
    UpTo(Month),
    /// It serves for every month.
    All,
}

/// The result of [`Entries::tallies`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReadTallies {
    /// The tally of each key, in the order of the keys.
    pub of_keys: Vec<Tally>,
    /// The sequence number of the first transaction that they may lack.
    pub sequence: u64,
}

fn list(prefix: String) -> Query {
    Query::List(Range::of(prefix), None)
}

/// Returns the queries for the entries of `declared` that belong to `group`, or else to any record.
fn queries_of(declared: &SpaceTotal, group: Option<&str>, periods: Periods) -> Vec<Query> {
    let total = &declared.total;
    if total.cells().is_none() {
        return match group {
            Some(group) => vec![Query::Get((total.key_prefix() + group).into(), None)],
            None => vec![list(total.key_prefix())],
        };
    }

    let mut years = vec![None];
    match periods {
        Periods::All if declared.month.is_some() => return vec![list(total.key_prefix())],
        Periods::UpTo(month) if declared.month.is_some() => {
            years.push(Some(month.year().to_string()));
        }
        Periods::None | Periods::UpTo(_) | Periods::All => {}
    }

    let query = |year: Option<String>| {
        let key = total.cell_key(group.unwrap_or_default(), &[], year.as_deref());
        match group {
            Some(_) if declared.per.is_empty() => Query::Get(key.into(), None),
            Some(_) => list(key + CELL_SEPARATOR),
            None => list(key),
        }
    };
    years.into_iter().map(query).collect()
}

/// Returns the queries for the public totals of the records `keys`. No two have a common entry.
pub(super) fn queries(space: &Space, keys: &[Bytes], periods: Periods) -> Vec<Query> {
    let mut groups = vec![None];
    if keys.len() <= SINGLE_RECORDS_MAX {
        // A reference is text, so nothing refers to any other key.
        let names = keys.iter().map(|key| &key[space.prefix.len()..]);
        groups = names.flat_map(str::from_utf8).map(Some).collect();
    }

    let mut queries = vec![list(INCOMPLETE_TOTALS.into())];
    for declared in space.totals.iter().filter(|declared| !declared.is_private) {
        for group in &groups {
            for query in queries_of(declared, *group, periods) {
                if !queries.contains(&query) {
                    queries.push(query);
                }
            }
        }
    }
    queries
}

/// Collects the public totals of `space` from the `answers` to [`queries`].
pub(super) fn tallies_in<'a>(
    space: &Space,
    answers: impl IntoIterator<Item = &'a Answer>,
) -> Tallies {
    let mut public = Vec::new();
    for declared in space.totals.iter().filter(|declared| !declared.is_private) {
        let prefix = declared.total.key_prefix();
        public.push((declared, incomplete_key_of(prefix.as_bytes()), prefix));
    }

    let mut tallies = Tallies::default();
    for entry in answers.into_iter().flat_map(|answer| &answer.entries) {
        let version = entry.version.as_ref();
        let Some(value) = version.and_then(|version| version.value.as_ref()) else {
            continue;
        };

        for (declared, mark, prefix) in &public {
            if mark.as_ref() == Some(&entry.key) {
                tallies.add_doubt(declared, None);
            } else if entry.key.starts_with(prefix.as_bytes()) {
                tallies.add_entry(declared, &entry.key, value);
            }
        }
    }
    tallies
}

impl Entries {
    /// Returns the present sums and counts of the records `keys`, which must be different keys of
    /// `space`. This is for a program that keeps a copy, and others use [`Entries::totals`].
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`].
    #[crate::compiled_once]
    pub async fn tallies(
        &self,
        rulebook: &Rulebook,
        space: &Space,
        keys: &[Bytes],
        periods: Periods,
    ) -> Result<ReadTallies, Error> {
        if !keys.iter().all(|key| key.starts_with(&space.prefix)) {
            return Err(Error::invalid("a key lies outside the space"));
        }

        let asked = queries(space, keys, periods);
        let (answers, sequence) = match self.answers_in_one_state(&asked).await {
            Err(Error::Read(error)) if error.is_proof_withheld() => {
                return Err(Error::unsupported(
                    "totals need a token that may read the whole ledger",
                ));
            }
            answered => answered?,
        };

        let mut tallies = tallies_in(space, &answers);
        let groups = Vec::from_iter(keys.iter().map(|key| &key[space.prefix.len()..]));
        for declared in space.totals.iter().filter(|declared| declared.is_private) {
            self.add_private(rulebook, declared, &groups, &mut tallies)
                .await?;
        }

        let of_keys = groups.iter().map(|group| tallies.take(group)).collect();
        Ok(ReadTallies { of_keys, sequence })
    }

    async fn add_private(
        &self,
        rulebook: &Rulebook,
        declared: &SpaceTotal,
        groups: &[&[u8]],
        tallies: &mut Tallies,
    ) -> Result<(), Error> {
        let prefix = declared.total.key_prefix();
        let keys = Vec::from_iter(
            groups
                .iter()
                .map(|&group| [prefix.as_bytes(), group].concat()),
        );

        let values = self.private_totals(rulebook, &keys).await?;
        for ((group, key), value) in groups.iter().zip(&keys).zip(values) {
            match (str::from_utf8(group), value) {
                (Ok(_), Some(value)) => tallies.add_entry(declared, key, &value),
                (Ok(group), None) => tallies.add_doubt(declared, Some(group)),
                (Err(_), _) => {}
            }
        }
        Ok(())
    }

    /// Returns the whole answers to `queries`, and the number of transactions in their state.
    async fn answers_in_one_state(&self, queries: &[Query]) -> Result<(Vec<Answer>, u64), Error> {
        // Short answers to concurrent queries usually come from one state by themselves.
        let origin = self.reader.origin();
        let mut reads = Vec::new();
        for query in queries {
            reads.push(origin.shared_page(query.clone().limited(LIMIT_MAX)));
        }
        let pages = stream::iter(reads).buffered(2 * FETCHES_MAX);
        let pages: Vec<Page> = pages.try_collect().await?;

        let height = pages[0].height;
        let sequence = pages[0].sequence;
        let is_whole = |page: &Page| page.height == height && page.answer.next.is_none();
        if pages.iter().all(is_whole) {
            let answers = pages.into_iter().map(|page| page.answer);
            return Ok((answers.collect(), sequence));
        }

        let file = self.pages_of(queries, Neighbours::Accepted).await?;
        let proved = file.verify(origin.trust())?;
        let answers = proved.into_iter().map(|proved| proved.answer);
        Ok((answers.collect(), file.proof().header().receipts.size))
    }
}
