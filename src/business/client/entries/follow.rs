//! Follows the changes of entries, for a program that keeps a copy of them.
//!
//! The feed finds and decrypts the changes. This module gives each its [`Content`], and decides
//! what a follower learns about forgettable values. The puts that have arrived together are opened
//! together, but are returned in the ledger's order.
//!
//! Invariants:
//! - A forgettable value is not returned unless the program has asked for that. Enforced by
//!   `Fetching`.
//! - A change is passed only after it has been opened, so none is lost if a call fails or is
//!   cancelled. Enforced by `peek`.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use consortium_confidential::Names;
use consortium_records::Query;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::Instant;

use super::backlog::{Backlog, Step};
use super::reader::{Fetching, Stored};
use super::source::Origin;
use super::{Content, Entries, Entry, Error, StoredForm, Unreadable};
use crate::AskError;
use crate::confidential::ConfidentialError;
use crate::feed::meaning::{Meaning, News, meaning};
use crate::feed::{self, Feed, Kind, Position, before_tag};

/// How many keys are opened at once. Each can have a connection to every member.
const OPENINGS_MAX: usize = 32;
/// After this time, the changes that have been opened are returned before further ones are begun.
const OPENING_TIME_MAX: Duration = Duration::from_millis(500);

/// What a [`Follower`] reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// A key has new content. Unless that is a value, drop the key from your copy.
    Entry(Box<Entry>),
    /// Keys under a prefix have changed in a way that cannot be reported one by one, for example
    /// by a vote. Drop them from your copy, and list them again with the same [`Entries`].
    #[non_exhaustive]
    Reload {
        /// The prefix.
        prefix: Bytes,
        /// Whether `prefix` is the key of one record that has lost private fields by an erasure.
        /// It is then enough to read that key again, and longer keys are not affected.
        is_one_key: bool,
    },
}

/// The changes of the entries under one prefix, in ledger order.
pub struct Follower {
    backlog: Backlog,
    position: Position,
    opening: Opening,
}

/// What is needed to open a change.
struct Opening {
    entries: Entries,
    prefix: Bytes,
}

impl fmt::Debug for Follower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follower")
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

impl Entries {
    /// Follows the changes under `prefix`, from the position of a [`Listing`](super::Listing) or
    /// of an earlier follower. A forgettable value is [`Content::Withheld`], unless you call
    /// [`Follower::reveal`].
    ///
    /// # Errors
    ///
    /// [`Error::Unsupported`] for an archive, and [`Error::Client`] if `from` belongs to another
    /// ledger.
    pub fn follow(
        &self,
        prefix: impl AsRef<[u8]>,
        from: impl Into<Position>,
    ) -> Result<Follower, Error> {
        let Origin::Members(live) = self.reader.origin() else {
            return Err(Error::unsupported(
                "an archive cannot be followed, so ask the members",
            ));
        };
        self.reader.require_genesis()?;

        let prefix = Bytes::copy_from_slice(prefix.as_ref());
        let feed = live.members()?.changes(prefix, from, self.reader.trust())?;
        let feed = match &self.reader.secret {
            Some(secret) => feed.read_as(secret.clone()),
            None => feed,
        };

        Ok(follower_of(self, feed))
    }
}

/// Returns a follower that opens the changes of `feed`, which must have the reader of `entries`.
pub fn follower_of(entries: &Entries, feed: Feed) -> Follower {
    Follower {
        position: feed.position(),
        opening: Opening {
            entries: entries.withholding(),
            prefix: feed.prefix().clone(),
        },
        backlog: Backlog::new(feed),
    }
}

impl Follower {
    /// Fetches forgettable values too.
    ///
    /// **[`Entries::forget`] cannot reach your copy of them.** You must erase all values that you
    /// have kept of a key when it becomes [`Content::Forgotten`], and of all keys under the prefix
    /// of a [`Change::Reload`]. A value that no member has is [`Unreadable::Unavailable`].
    #[must_use]
    pub fn reveal(mut self) -> Self {
        self.opening.entries.fetching = Fetching::All;
        for step in &mut self.backlog.steps {
            step.entry = None;
        }
        self
    }

    /// Returns the position after the last change that was returned. Save it with your copy.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Waits for the next change, indefinitely if there is none. It is safe to cancel.
    ///
    /// # Errors
    ///
    /// [`Error::Read`] if the members fail for too long. The next call continues at the same
    /// position.
    pub async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let Some((_, Some(change))) = self.advance().await? {
                return Ok(change);
            }
        }
    }

    /// Returns what [`Feed::step`] does, with what [`Follower::next`] would make of it.
    pub async fn advance(&mut self) -> Result<Option<(feed::Change, Option<Change>)>, Error> {
        self.peek().await?;
        let step = &self.backlog.steps[0];
        let mut change = None;
        if let Some(raw) = &step.change {
            change = Box::pin(self.opening.describe(raw, step.entry.as_ref())).await?;
        }
        Ok(self.pass().change.map(|raw| (raw, change)))
    }

    /// Like [`Feed::step`]. After [`Follower::reveal`], a put has its value instead of a salted
    /// digest, or becomes an erasure if that value is forgotten, or else is unreadable.
    pub async fn step(&mut self) -> Result<Option<feed::Change>, Error> {
        Ok(self.step_with_record().await?.map(|(change, _)| change))
    }

    /// Like [`Follower::step`]. A plain value comes with its entry, which has the private fields.
    pub(super) async fn step_with_record(
        &mut self,
    ) -> Result<Option<(feed::Change, Option<Entry>)>, Error> {
        self.peek().await?;
        let step = self.pass();
        let Some(mut change) = step.change else {
            return Ok(None);
        };
        if change.kind == Kind::Reload {
            self.opening.entries.expire_spaces();
        }

        let entry = match step.entry {
            Some(entry) if !self.opening.is_plain(&change) => entry,
            record => return Ok(Some((change, record))),
        };
        if let Content::Value(value) = entry.content {
            // A hidden name outside the prefix stays as the feed has it.
            if entry.key.starts_with(&self.opening.prefix) {
                change.key = entry.key;
                change.value = Some(value);
            }
        } else {
            change.kind = if entry.content == Content::Forgotten {
                Kind::Forget
            } else {
                Kind::Unreadable
            };
            change.value = None;
            change.problem = Some(format!("the value is {}", entry.content));
        }
        Ok(Some((change, None)))
    }

    /// Returns the most recent error of the stream, like [`Feed::trouble`].
    pub fn trouble(&self) -> Option<&AskError> {
        self.backlog.feed.trouble()
    }

    /// Waits until the first of the steps is there and has been opened.
    async fn peek(&mut self) -> Result<(), Error> {
        self.backlog.fill().await?;
        let steps = &mut self.backlog.steps;
        if let Some(change) = &steps[0].change {
            self.opening.entries.include(change.height);
        }
        if !self.opening.is_due(&steps[0]) {
            return Ok(());
        }

        if let Some(period_us) = self.backlog.feed.same_rulebook_us.clone() {
            self.opening.entries.note_same_rulebook(period_us);
        }

        // The failure of a later change is reported when it is that change's turn.
        let opened = Box::pin(self.opening.open_puts(steps)).await;
        if self.opening.is_due(&steps[0]) {
            opened?;
        }
        Ok(())
    }

    fn pass(&mut self) -> Step {
        let step = self.backlog.steps.pop_front().expect("a step was peeked");
        self.position = step.position;
        step
    }
}

impl Opening {
    /// Returns whether the value of `change` is neither an envelope nor a salted digest.
    fn is_plain(&self, change: &feed::Change) -> bool {
        let value = change.value.as_deref().unwrap_or_default();
        let reader = &self.entries.reader;
        change.is_decrypted || reader.form(&change.stored_key, value) == StoredForm::Plain
    }

    /// Returns whether `step` is a put that must still be opened ahead of its turn.
    fn is_due(&self, step: &Step) -> bool {
        let Some(change) = &step.change else {
            return false;
        };
        change.kind == Kind::Put
            && step.entry.is_none()
            && (self.entries.fetching == Fetching::All || self.is_plain(change))
    }

    /// Opens the first step, and as many others as it can in the meantime.
    #[crate::compiled_once]
    async fn open_puts(&self, steps: &mut VecDeque<Step>) -> Result<(), Error> {
        // The versions of one key take turns, because each check of a history builds on the last.
        let mut changes = Vec::new();
        let mut places = BTreeMap::new();
        let mut by_key = Vec::new();
        for step in steps {
            if self.is_due(step)
                && let Some(change) = &step.change
            {
                self.entries.include(change.height);
                changes.push(change);
                let place = *places.entry(&change.stored_key).or_insert(by_key.len());
                by_key.resize_with(places.len(), Vec::new);
                by_key[place].push((change, &mut step.entry));
            }
        }

        let records = &super::followed::FollowedRecords::of(&self.entries, &changes).await;
        let mut openings = Vec::new();
        let start = Instant::now();
        let first = changes[0];
        for versions in by_key {
            openings.push(async move {
                for (change, opened) in versions {
                    if start.elapsed() > OPENING_TIME_MAX && !std::ptr::eq(change, first) {
                        break;
                    }
                    let mut entry = self.put(change).await?;
                    entry.set_write(change);
                    records.open(&mut entry).await?;
                    *opened = Some(entry);
                }
                Ok(())
            });
        }
        let openings = stream::iter(openings).buffered(OPENINGS_MAX);
        openings.try_collect().await
    }

    /// Returns what `change` means for a copy of the entries, if anything. A put may have been
    /// `opened` already.
    #[crate::compiled_once]
    async fn describe(
        &self,
        change: &feed::Change,
        opened: Option<&Entry>,
    ) -> Result<Option<Change>, Error> {
        let with_content = |content| {
            let mut entry = Entry::new(change.stored_key.clone(), content);
            if !change.key.is_empty() {
                entry.key = change.key.clone();
            }
            entry
        };

        let mut entry = match change.kind {
            Kind::Put => match opened {
                Some(entry) => entry.clone(),
                None => self.put(change).await?,
            },
            Kind::Delete => with_content(Content::Absent),
            Kind::Unreadable => with_content(self.unreadable(change)),
            Kind::Forget => match self.space_of_hidden_name(change).await? {
                Some(space) => return Ok(Some(self.reload(change, &space))),
                None => with_content(Content::Forgotten),
            },
            Kind::Reload => return Ok(Some(self.reload(change, &change.key))),
            Kind::Proposed | Kind::Accepted | Kind::Executed | Kind::Rejected => return Ok(None),
        };

        // The feed passes on every forgettable value whose hidden name may be under the prefix.
        if entry.key != entry.stored_key && !entry.key.starts_with(&self.prefix) {
            return Ok(None);
        }

        entry.set_write(change);
        Ok(Some(Change::Entry(Box::new(entry))))
    }

    #[crate::compiled_once]
    async fn put(&self, change: &feed::Change) -> Result<Entry, Error> {
        let reader = &self.entries.reader;
        let key = &change.stored_key;
        let value = change.value.clone().unwrap_or_default();
        if self.is_plain(change) {
            let mut entry = Entry::new(key.clone(), Content::Value(value));
            entry.key = change.key.clone();
            return Ok(entry);
        }

        self.entries.include(change.height);
        let stored = Stored {
            key,
            value: &value,
            client: change.client,
            height: change.height,
        };
        let mut entry = reader.open(stored, self.entries.fetching).await?;

        // No forgettable space has the key now. If the key is gone too, it may have had one.
        if entry.content == Content::Value(value) {
            let page = reader.origin().page(Query::Get(key.clone(), None)).await;
            match page {
                Ok(page) if page.answer.entries.is_empty() => entry.content = Content::Forgotten,
                Err(error) if !error.claims_closed() => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(entry)
    }

    fn unreadable(&self, change: &feed::Change) -> Content {
        if let Some(error) = &change.error {
            return Content::unopened(ConfidentialError::clone(error));
        }

        match (&self.entries.reader.secret, change.client) {
            (Some(_), Some(signer)) => {
                let key = change.stored_key.clone();
                Content::unopened(ConfidentialError::Unnamed { key, signer })
            }
            (None, _) | (_, None) => Content::Unreadable(Unreadable::NoReader),
        }
    }

    /// Returns the prefix of the space if `change` erases a name that is hidden, and that this
    /// reader may have seen. The name is erased with the value, so the reader cannot be told which
    /// key to drop.
    async fn space_of_hidden_name(&self, change: &feed::Change) -> Result<Option<Bytes>, Error> {
        let reader = &self.entries.reader;
        if reader.secret.is_none() || before_tag(&change.stored_key).is_none() {
            return Ok(None);
        }

        self.entries.include(change.height);
        let seen = reader.opener.of_stored(&change.stored_key, 1).await?;
        let Some(seen) = seen.filter(|seen| seen.space.names == Names::Hidden) else {
            return Ok(None);
        };

        match reader.opener.any_keys(&seen).await {
            Ok(_) => Ok(Some(seen.space.prefix.clone())),
            Err(error) if error.is_about_content() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the reload of the keys that are under both `prefix` and the follower's prefix.
    fn reload(&self, change: &feed::Change, prefix: &Bytes) -> Change {
        self.entries.include(change.height);
        self.entries.expire_spaces();

        let prefix = prefix.max(&self.prefix).clone();
        let is_one_key = meaning(News::Change(change)) == Meaning::EraseFields;
        Change::Reload { prefix, is_one_key }
    }
}
