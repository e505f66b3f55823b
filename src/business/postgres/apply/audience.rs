//! Follows the audiences that the key of `apply` can read.
//!
//! Each audience is a source of its own, like a member, whose events are decrypted first. If an
//! event cannot be decrypted, the audience becomes *stale*. Its events are then ignored until its
//! whole space has been reloaded from one certified state. The same reload serves a reader that was
//! added later. If it fails too, the audience is paused, and its next event causes another attempt.
//! `abandoned` ends the pause if the audience's member has left the ledger.
//!
//! Invariants:
//! - Nothing in an audience's space can interrupt `apply`, or affect another source.
//!   Tested by `an_audience_that_cannot_be_read_is_paused_alone_and_readers_can_change`.
//! - Reloads of an audience take at most a fifth of the time, whatever its owner does.
//!   Enforced by `tend_audiences`.

use std::collections::BTreeMap;
use std::mem;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::Event;
use consortium_confidential::PRIVATE;
use consortium_records::{LIMIT_MAX, Query, Range, Transaction};
use consortium_tables::{Part, Position, SealedPart, Unopened, audience_of, space_of, split_owner};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::fault::Fault;
use super::reads::stamp_of;
use super::retry::Retry;
use super::writer::Writer;
use super::{Plan, history, recent};
use crate::Halt;
use crate::compare::{State, describe_unopened};

/// The maximum number of audiences of one member that are followed. Each has a database schema.
const AUDIENCES_MAX: usize = 64;
/// The pause after a failed attempt to announce the reading key.
const ANNOUNCE_AGAIN: Duration = Duration::from_secs(5);

/// How far an audience has been followed.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Subscription {
    pub(super) is_stale: bool,
    /// Why the last reload failed.
    pub(super) pause: Option<Fault>,
    /// Whether the last reload failed, and the audience's member has left the ledger.
    pub(super) is_abandoned: bool,
    /// The last reload included all events below this sequence number.
    loaded_below: u64,
    /// Whether a reload has failed since the audience's last event.
    #[serde(skip)]
    is_tried: bool,
    #[serde(skip)]
    retry: Retry,
}

/// The search for audiences whose creation we have not seen, or could not read at the time.
#[derive(Default)]
pub(super) struct Search {
    is_done: bool,
    /// The height of the last change of readers, which the search must include.
    height: u64,
    retry: Retry,
    /// The audiences that were found, and the sequence number of the first event after the state
    /// that was searched. Until then, they may still be created in the stream, which keeps their
    /// whole history.
    found: Option<(Vec<String>, u64)>,
}

impl Subscription {
    fn expire(&mut self) {
        self.is_stale = true;
        self.is_tried = false;
    }

    /// Returns the time until the next reload, if one is needed.
    fn until_reload(&self, now: Instant) -> Option<Duration> {
        (self.is_stale && !self.is_tried).then(|| self.retry.wait(now))
    }
}

/// Announces our reading key if the ledger does not have it, so that others can share tables for
/// it. This never returns.
pub(super) async fn announce(plan: &Plan<'_>) -> ! {
    while let Some(keyring) = &plan.ledger.keyring
        && let Err(Halt::Passing(_)) = keyring.announce().await.map_err(Halt::from)
    {
        sleep(ANNOUNCE_AGAIN).await;
    }

    std::future::pending().await
}

/// Returns whether our key is a reader of the audience `owner` in `state`.
async fn is_reader(plan: &Plan<'_>, owner: &str, state: State) -> Result<bool, Halt> {
    let Some(reader) = plan.reader() else {
        return Ok(false);
    };

    let prefix = Bytes::from(space_of(owner));
    let space = plan.confidential_space(prefix.clone(), state).await?;
    let space = space.filter(|space| space.prefix == prefix && !space.is_removed);
    Ok(space.is_some_and(|space| space.readers.contains_key(&reader)))
}

/// Returns the audiences that our key can read and that are neither excluded nor `is_known`, and
/// the sequence number of the first event after the state that was read.
pub(super) async fn search(
    plan: &Plan<'_>,
    height: u64,
    is_known: impl Fn(&str) -> bool,
) -> Result<(Vec<String>, u64), Halt> {
    let mut found = Vec::new();
    let mut sequence = 0;
    let has_keyring = plan.ledger.keyring.is_some();
    let mut next = has_keyring.then(|| Query::Spaces(Range::of(PRIVATE)));

    while let Some(query) = next {
        let page = plan.ledger.page(&query, State::Since(height)).await?;
        next = query.after(&page.answer);
        sequence = page.sequence;

        for space in &page.answer.spaces {
            if let Some(owner) = audience_of(&space.prefix)
                && !is_known(&owner)
                && !plan.is_excepted(&owner)
                && is_reader(plan, &owner, State::Since(page.height.0)).await?
            {
                found.push(owner);
            }
        }
    }

    Ok((found, sequence))
}

impl Writer<'_> {
    /// Returns the state of the audience `owner` if it is followed.
    fn subscription(&mut self, owner: &str) -> Option<&mut Subscription> {
        if self.plan.is_excepted(owner) || !self.sources.contains_key(owner) {
            return None;
        }
        self.source(owner).subscription.as_mut()
    }

    /// Starts to follow the audience `owner`, unless its member has too many.
    fn subscribe(&mut self, owner: &str, is_stale: bool) {
        let member = split_owner(owner).map(|(member, _)| member);
        let others = self.sources.keys().filter_map(|other| split_owner(other));
        if others.filter(|(other, _)| Some(*other) == member).count() >= AUDIENCES_MAX {
            return self.plan.note(&format!(
                "ignores further audiences of {}, who has more than {AUDIENCES_MAX} for this key",
                member.unwrap_or_default()
            ));
        }

        self.source(owner).subscription = Some(Subscription {
            is_stale,
            ..Subscription::default()
        });
    }

    /// Handles the creation of the space `prefix`.
    pub(super) async fn on_new_space(&mut self, prefix: &[u8], event: &Event) -> Result<(), Halt> {
        let Some(owner) = audience_of(prefix).filter(|owner| !self.plan.is_excepted(owner)) else {
            return Ok(());
        };

        if let Some(subscription) = self.subscription(&owner) {
            if event.sequence >= subscription.loaded_below {
                subscription.expire();
            }
        } else if is_reader(self.plan, &owner, State::Since(event.height.0)).await? {
            self.subscribe(&owner, false);
        }
        Ok(())
    }

    /// Handles a change of the readers or grants of the space `prefix`.
    pub(super) fn on_readers(&mut self, prefix: &[u8], event: &Event) {
        let Some(owner) = audience_of(prefix) else {
            return;
        };

        match self.subscription(&owner) {
            Some(subscription) => subscription.is_tried = false,
            None => self.search.is_done = false,
        }

        self.search.height = event.height.0;
        self.plan.ledger.expire_spaces();
    }

    /// Makes all audiences due for a reload, because the position in the event stream has jumped.
    pub(super) fn expire_audiences(&mut self) {
        self.search = Search::default();
        for owner in Vec::from_iter(self.sources.keys().cloned()) {
            if let Some(subscription) = self.subscription(&owner) {
                subscription.expire();
                subscription.loaded_below = 0;
            }
        }
    }

    /// Decrypts the changes that `transaction` makes to the audiences that are followed.
    pub(super) async fn open_parts(
        &mut self,
        event: &Event,
        transaction: &Transaction,
    ) -> Result<BTreeMap<String, Part>, Halt> {
        let plan = self.plan;
        let mut parts = BTreeMap::new();
        for sealed in SealedPart::all_of(event, transaction) {
            let owner = &sealed.owner;
            let subscription = self.subscription(owner);
            let is_new =
                |subscription: &&mut Subscription| event.sequence >= subscription.loaded_below;
            let Some(subscription) = subscription.filter(is_new) else {
                continue;
            };

            // The reload that follows will read the rest anyway.
            let on_unopened = |why: &Unopened| {
                let why = describe_unopened(why, &event.client, event.signer.as_deref());
                plan.note(&format!("in the tables of {owner}, {why}"));
                ControlFlow::Break(())
            };

            if !subscription.is_stale
                && plan.ledger.keyring.is_some()
                && let Some(opened) = sealed.open(&plan.ledger.entries, on_unopened).await?
                && opened.is_whole
            {
                parts.insert(sealed.owner, opened.part);
            } else {
                subscription.expire();
            }
        }

        Ok(parts)
    }

    /// Returns the time until [`Self::tend_audiences`] has something to do.
    pub(super) fn until_audiences(&self) -> Option<Duration> {
        let now = Instant::now();
        let search = &self.search;
        let searched = match &search.found {
            Some((_, sequence)) => (self.next >= *sequence).then_some(Duration::ZERO),
            None => (!search.is_done).then(|| search.retry.wait(now)),
        };

        let all = self
            .followed()
            .filter_map(|(_, source)| source.subscription.as_ref());
        let reloads = all.filter_map(|subscription| subscription.until_reload(now));

        reloads
            .chain(searched)
            .chain(self.until_departure_check())
            .min()
    }

    /// Looks for new audiences, and reloads the stale ones, if either is due.
    pub(super) async fn tend_audiences(&mut self) -> Result<(), Halt> {
        let start = Instant::now();
        let is_due = !self.search.is_done && self.search.retry.wait(start).is_zero();
        if is_due && self.search.found.is_none() {
            let is_known = |owner: &str| self.sources.contains_key(owner);
            // A failure must not hold up the other tables, so the search is only repeated later.
            let found = search(self.plan, self.search.height, is_known).await;

            self.search.is_done = found.is_ok();
            self.search.found = found.ok().filter(|(owners, _)| !owners.is_empty());
            self.search.retry.on_changes();
            self.search
                .retry
                .on_failure(Instant::now(), start.elapsed());
        }

        let reached = self
            .search
            .found
            .take_if(|(_, sequence)| self.next >= *sequence);
        let (owners, _) = reached.unwrap_or_default();
        for owner in owners {
            if !self.sources.contains_key(&owner) {
                self.subscribe(&owner, true);
            }
        }

        let is_due =
            |subscription: &Subscription| subscription.until_reload(start) == Some(Duration::ZERO);
        let followed = self.followed();
        let due = followed.filter(|(_, source)| source.subscription.as_ref().is_some_and(is_due));
        for owner in Vec::from_iter(due.map(|(owner, _)| owner.clone())) {
            let start = Instant::now();
            let loaded = self.reload(&owner).await?;
            if loaded.is_err() {
                self.discard_incomplete(&owner).await?;
            }

            let subscription = self.source(&owner).subscription.get_or_insert_default();
            subscription.retry.on_changes();
            subscription
                .retry
                .on_failure(Instant::now(), start.elapsed());
            subscription.is_tried = true;
            subscription.is_stale = loaded.is_err();
            subscription.loaded_below = *loaded.as_ref().unwrap_or(&0);
            subscription.pause = loaded.err();
            subscription.is_abandoned = false;

            self.departures_checked_at = None;
        }

        self.end_abandoned().await;
        Ok(())
    }

    /// Replaces the tables of the audience `owner` by those in the newest certified state. Returns
    /// the sequence number of the first event after that state.
    async fn reload(&mut self, owner: &str) -> Result<Result<u64, Fault>, Halt> {
        let plan = self.plan;
        let prefix = space_of(owner);
        let ledger = &plan.ledger;
        let all = Query::List(Range::of(prefix.clone()), None).limited(LIMIT_MAX);
        let mut page = recent::page(plan, &all, self.next, false).await?;

        if !is_reader(plan, owner, State::Since(page.height.0)).await? {
            return Ok(Err(Fault::new(
                format!("apply does not have the key of a reader of {prefix}"),
                format!(
                    "give it that key with --dir or --key, or ask the owner to add it as a reader. \
                     To give these tables up, add --except {owner}"
                ),
            )));
        }

        ledger.expire_spaces();
        let sequence = page.sequence;
        let at = stamp_of(&page);

        // A table that the space no longer has keeps its copy, with the operator's views and
        // indexes, because `share` removes all tables for a moment when it copies them again.
        self.begin_replacement(owner).await?;

        let mut position = None;
        loop {
            let mut part = Part::default();
            for entry in mem::take(&mut page.answer.entries) {
                let Some(mut version) = entry.version else {
                    let what = "the ledger no longer retains the state that was being loaded";
                    return Ok(Err(Fault::new(what, "wait for the next attempt")));
                };
                let (key, value) = match ledger.open(&entry.key, &version).await? {
                    Ok(opened) => opened,
                    Err(why) => {
                        let next = "the owner must restart share, which replaces such entries";
                        return Ok(Err(Fault::new(why, next)));
                    }
                };

                self.source(owner).hear(version.time_us);
                version.value = Some(value);
                let name = key.strip_prefix(&prefix).unwrap_or_default();
                part.add_version(owner, name, Some(&version));
            }

            position = part.position.take().or(position);
            self.put_aside(owner, part).await?;
            match ledger.members.next_page(&page, &ledger.rules).await? {
                Some(next) => page = next,
                None => break,
            }
        }

        if plan.has_history {
            let plan = self.plan;
            history::record_gap(self.begun().await?, plan, owner, &at).await?;
        }

        if !position.as_ref().is_some_and(Position::is_open) {
            let mut last = Part::default();
            last.position = position;
            self.finish(owner, last, &at).await?;
        }

        Ok(Ok(sequence))
    }
}
