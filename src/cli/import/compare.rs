//! Finds repeated keys, and decides what to do with the rows whose keys are already on the ledger.
//!
//! The sorted keys are merged with the ledger's verified listing, so an import into an empty space
//! needs one request, and neither side has to fit into memory.

use bytes::Bytes;
use consortium_sheets::{Entry, Sorter, is_same_value};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::report::Report;
use super::{Existing, Import, Plan, Rows, temporary};
use crate::application::kv;
use crate::application::records::{Answer, LIMIT_MAX, Next, Query, Range, Version, digest_in};
use crate::cli::confidential::explain;
use crate::cli::failure::Failure;
use crate::client::AskError;
use crate::client::confidential::{ConfidentialError, is_private};
use crate::committee::Height;

/// The size of a page after one that had none of the file's keys.
const PAGE_ENTRIES_MIN: usize = 16;
/// How many forgettable values are fetched at once.
const FETCHES_MAX: usize = 8;

/// A row whose key is on the ledger.
struct Match {
    offset: u64,
    stored_key: Bytes,
    version: Version,
}

/// How a key's newest version relates to a row.
enum Found {
    Same,
    Other,
    Forgotten,
    /// The importer's key has written a salted digest, but the value behind it is lost.
    Undelivered,
}

impl Import<'_> {
    /// Reports repeated keys, and marks each row whose key is on the ledger with its plan.
    pub(super) async fn compare(
        &self,
        rows: &Rows,
        mut keys: Sorter,
        report: &mut Report<'_>,
    ) -> Result<(), Failure> {
        let mut page = Answer::default();
        let mut matches = Vec::new();
        page.next = Some(Next::Key(Bytes::new()));
        let mut previous: Option<(Vec<u8>, u64)> = None;
        let mut done = 0;

        report.start("comparing", rows.count);
        for item in keys.sorted().map_err(temporary)? {
            let (key, offset) = item.map_err(temporary)?;
            done += 1;

            if let Some((_, first)) = previous.as_ref().filter(|(earlier, _)| *earlier == key) {
                let first = rows.spool.get(*first).map_err(temporary)?;
                let again = rows.spool.get(offset).map_err(temporary)?;
                report.repeated(&again.entry, first.entry.line);
                continue;
            }

            if matches!(&page.next, Some(Next::Key(next)) if next[..] <= key[..]) {
                let limit = (4 * matches.len()).clamp(PAGE_ENTRIES_MIN, LIMIT_MAX.into());
                self.mark(rows, std::mem::take(&mut matches)).await?;
                let range = Range {
                    prefix: Bytes::copy_from_slice(&rows.stored_prefix),
                    from: Bytes::copy_from_slice(&key),
                    limit: limit as u16,
                };
                page = self.client.query(Query::List(range, None)).await?.answer;
                report.advance_to(done);
            }

            if let Ok(index) = page
                .entries
                .binary_search_by(|entry| entry.key[..].cmp(&key))
            {
                let entry = &mut page.entries[index];
                matches.extend(entry.version.take().map(|version| Match {
                    offset,
                    stored_key: entry.key.clone(),
                    version,
                }));
            }
            previous = Some((key, offset));
        }

        self.mark(rows, matches).await
    }

    async fn mark(&self, rows: &Rows, matches: Vec<Match>) -> Result<(), Failure> {
        let mark = async |found: Match| {
            let entry = rows.spool.get(found.offset).map_err(temporary)?.entry;
            let plan = self.plan(&entry, &found.stored_key, &found.version).await?;
            let marked = rows.spool.mark(found.offset, plan.to_mark());
            marked.map_err(temporary)
        };

        let marked = stream::iter(matches).map(mark);
        marked.buffer_unordered(FETCHES_MAX).try_collect().await
    }

    /// Reads one key again. Unlike a listing, this also shows that the key was deleted.
    pub(super) async fn current_plan(&self, entry: &Entry) -> Result<Plan, Failure> {
        let stored_key = Bytes::from(self.stored_key(&entry.key).await?);
        let mut page = self
            .client
            .query(Query::Get(stored_key.clone(), None))
            .await?;
        match page.answer.entries.pop().and_then(|entry| entry.version) {
            Some(version) => self.plan(entry, &stored_key, &version).await,
            None => Ok(Plan::Write { version: 0 }),
        }
    }

    async fn plan(&self, entry: &Entry, stored_key: &[u8], now: &Version) -> Result<Plan, Failure> {
        let found = match &now.value {
            _ if now.is_forgotten => Found::Forgotten,
            None => Found::Other,
            Some(held) if is_private(stored_key) => self.open(entry, stored_key, held, now).await?,
            Some(held) if digest_in(held).is_some() => self.fetch(entry, held, now).await?,
            Some(held) => compare(entry, held),
        };

        let version = now.number;
        let is_newer = entry
            .exported_version
            .is_some_and(|exported| version > exported);
        // An export of the current version cannot have anything that was forgotten before it.
        let is_current = entry.exported_version == Some(version);
        let found = match (found, self.args.existing) {
            (Found::Other, Existing::Stop | Existing::Replace)
                if !is_current && self.was_ever_forgotten(stored_key, now).await? =>
            {
                Found::Forgotten
            }
            (found, _) => found,
        };

        Ok(match (found, self.args.existing) {
            (Found::Same, _) => Plan::Unchanged,
            // An old file must not bring back what somebody has had erased.
            (Found::Forgotten, _) | (Found::Other, Existing::Keep) => Plan::Keep,
            (Found::Other, _) if is_newer => Plan::Outdated,
            (Found::Undelivered, _) | (Found::Other, Existing::Replace) => Plan::Write { version },
            (Found::Other, Existing::Stop) => Plan::Conflict,
        })
    }

    /// Returns whether a version before `now` was forgotten.
    async fn was_ever_forgotten(&self, stored_key: &[u8], now: &Version) -> Result<bool, Failure> {
        let is_ordinary = |version: &Version| {
            version
                .value
                .as_ref()
                .is_some_and(|value| digest_in(value).is_none())
        };

        let history = Query::History {
            key: Bytes::copy_from_slice(stored_key),
            from: None,
            limit: LIMIT_MAX,
        };
        let mut next = (now.number > 1 && !is_ordinary(now)).then_some(history);
        while let Some(query) = next {
            let answer = self.client.query(query.clone()).await?.answer;
            let mut versions = answer
                .entries
                .iter()
                .filter_map(|entry| entry.version.as_ref());
            if let Some(decisive) =
                versions.find(|version| version.is_forgotten || is_ordinary(version))
            {
                return Ok(decisive.is_forgotten);
            }
            next = query.after(&answer);
        }

        Ok(false)
    }

    /// Compares a row with a confidential value.
    async fn open(
        &self,
        entry: &Entry,
        stored_key: &[u8],
        held: &[u8],
        version: &Version,
    ) -> Result<Found, Failure> {
        let is_ours = version.client == self.client.public();
        let keyring = self.keyring()?;
        match keyring.open(stored_key, &version.client, held).await {
            Ok(opened) => Ok(compare(entry, &opened.value)),
            Err(ConfidentialError::Forgotten { .. }) => Ok(Found::Forgotten),
            Err(ConfidentialError::Undelivered { .. }) if is_ours => Ok(Found::Undelivered),
            Err(error) if error.is_about_content() => Ok(Found::Other),
            Err(error) => Err(explain(error, self.args.signing.name())),
        }
    }

    /// Compares a row with a forgettable value. If an earlier run has stopped between writing the
    /// digest and uploading the value, this uploads it.
    async fn fetch(&self, entry: &Entry, held: &[u8], version: &Version) -> Result<Found, Failure> {
        let key = &entry.key[..];
        let value = &entry.value[..];
        match self.targets.asks().forgettable(key, held).await {
            Ok(Some(stored)) => return Ok(compare(entry, &stored)),
            Ok(None) => return Ok(Found::Forgotten),
            Err(AskError::Problem(problem)) if problem.status == 404 => {}
            Err(error) => return Err(self.targets.request_failed(&error)),
        }

        let put = kv::Operation::Put { key, value }.to_bytes();
        let put = put.map_err(|why| Failure::usage(why, "shorten the row"))?;
        let spaces = self.client.inspect(&put.into()).await?;
        let Some(space) = spaces.first() else {
            return Ok(Found::Other);
        };
        if self.client.repeatable_digest(space, key, value)? != held {
            return Ok(Found::Other);
        }

        if !self.args.dry_run {
            let height = Height(version.height);
            self.client.upload_again(space, key, value, height).await?;
        }
        Ok(Found::Same)
    }
}

fn compare(entry: &Entry, value: &[u8]) -> Found {
    if is_same_value(&entry.value, value) {
        Found::Same
    } else {
        Found::Other
    }
}
