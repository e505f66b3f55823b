//! A verified feed of what has really changed in a `records` or `kv` ledger.
//!
//! The stream of events also has rejected writes and proposals, and it lacks what votes and
//! removals do. A [`Feed`] turns it into the changes that a copy of the data needs.
//! `docs/use/changes.md` is the guide.
//!
//! Invariants:
//! - The feed reads all events and filters them itself, because a member can omit events from a
//!   filtered stream. Enforced by `all_events`.
//! - Nothing that a writer stores ends the feed. Only a failed request does. Enforced by `effects`
//!   and `Decrypter`.
//! - Progress is stored in the `Feed`, so no change is lost if a call fails or is cancelled.
//!   Enforced by `advance`. Asserted in `queue`.

mod change;
mod decrypter;
mod effects;
pub(crate) mod meaning;
pub(crate) mod position;
mod stored;
mod votes;

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::Bytes;
use consortium_api::{Chosen, Event, EventFilter, ProblemCode};
use consortium_application::kv;
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_engine_client::unstable::{invalid, malformed};
use consortium_records::{record_of_part, without_epoch};

pub use self::change::{Cause, Change, Kind};
use self::effects::Interest;
pub(crate) use self::effects::before_tag;
pub use self::position::{ParsePositionError, Position};
use self::votes::UnrelatedBallots;
use crate::confidential::{Header, is_possible, is_private};
use crate::{AskError, Client, ClientError, Members, Proved, Tail, TrustRoot};

const UNKNOWN_NAME: &str = "the hidden name of a deleted key does not open";

/// The changes under one prefix, in ledger order.
///
/// ```no_run
/// # use consortium_client::{Client, feed::Kind};
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let page = client.list("invoices/").await?;
/// let mut feed = client.changes("invoices/", page.sequence)?;
/// loop {
///     let change = feed.next().await?;
///     match change.kind {
///         Kind::Put => println!("{:?} is {:?}", change.key, change.value),
///         Kind::Delete | Kind::Forget | Kind::Unreadable => println!("drop {:?}", change.key),
///         Kind::Reload => println!("list {:?} again", change.key),
///         _ => {}
///     }
/// }
/// # }
/// ```
pub struct Feed {
    members: Members,
    rules: TrustRoot,
    interest: Interest,
    /// It is `None` if every ballot that passes causes a reload.
    unrelated_ballots: Option<UnrelatedBallots>,
    decrypter: Option<decrypter::Decrypter>,
    tail: Tail,
    position: Position,
    /// The event that has been taken from `tail`, but whose changes are not in `ready` yet.
    event: Option<Event>,
    ready: VecDeque<Change>,
    /// The height at which the members last reported on their removals.
    removals_height: Height,
    /// The times of two blocks, up to the latest event. No rulebook has taken effect between them.
    pub(crate) same_rulebook_us: Option<RangeInclusive<u64>>,
}

impl Members {
    /// Follows the changes of the keys under `prefix`, from a [`Position`] or a sequence number.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if `rules` has no genesis file, if the ledger runs neither
    /// `records` nor `kv`, or if `from` comes from another ledger.
    pub fn changes(
        &self,
        prefix: impl Into<Bytes>,
        from: impl Into<Position>,
        rules: &TrustRoot,
    ) -> Result<Feed, ClientError> {
        let Some(genesis) = rules.genesis() else {
            return Err(invalid("following changes needs the genesis file"));
        };
        if !is_possible(Some(genesis)) && genesis.parameters.application_name() != kv::PLUGIN.name {
            return Err(invalid("only records and kv have a feed of changes"));
        }
        let Some(position) = from.into().on(rules.chain()) else {
            return Err(invalid(
                "the position belongs to another ledger, so list the keys again and follow from \
                 that listing",
            ));
        };

        Ok(Feed {
            members: self.clone(),
            rules: rules.clone(),
            interest: Interest {
                prefix: prefix.into(),
                reader: None,
            },
            unrelated_ballots: None,
            decrypter: None,
            tail: all_events(self, None, position.sequence, rules),
            position,
            event: None,
            ready: VecDeque::new(),
            removals_height: Height(0),
            same_rulebook_us: None,
        })
    }
}

impl Client {
    /// Like [`Members::changes`]. The feed decrypts what this
    /// client's key may read.
    ///
    /// # Errors
    ///
    /// Fails like [`Members::changes`], and if the transport has no HTTP addresses.
    pub fn changes(
        &self,
        prefix: impl Into<Bytes>,
        from: impl Into<Position>,
    ) -> Result<Feed, ClientError> {
        let feed = self.members()?.changes(prefix, from, &self.shared.rules)?;
        let feed = feed.read_as(self.shared.secret.clone());
        Ok(feed)
    }
}

impl Feed {
    /// Decrypts the confidential spaces that the holder of `secret` may read.
    #[must_use]
    pub fn read_as(mut self, secret: consortium_crypto::SecretKey) -> Self {
        let members = self.members.clone();
        let rules = self.rules.clone();
        self.interest.reader = Some(secret.public());
        self.tail = all_events(&members, self.interest.reader, self.tail.position(), &rules);
        self.decrypter = Some(decrypter::Decrypter::new(members, rules, secret));
        self
    }

    /// Leaves out the reload after a vote if the feed has seen the proposal, and that cannot change
    /// a value under the prefix.
    #[must_use]
    pub fn without_unrelated_votes(mut self) -> Self {
        self.unrelated_ballots = Some(UnrelatedBallots::default());
        self
    }

    /// Returns the position at which to resume. It also advances over the transactions that change
    /// nothing under the prefix.
    pub fn position(&self) -> Position {
        self.position
    }

    pub(crate) fn prefix(&self) -> &Bytes {
        &self.interest.prefix
    }

    /// Returns whether the next step has its event already.
    pub(crate) fn has_verified(&self) -> bool {
        !self.ready.is_empty() || self.tail.has_ready()
    }

    /// Returns the most recent error of the stream, like [`Tail::trouble`].
    pub fn trouble(&self) -> Option<&AskError> {
        self.tail.trouble()
    }

    /// Waits for the next change, indefinitely if there is none. It is safe to cancel.
    ///
    /// # Errors
    ///
    /// Fails like [`Tail::next`], except that pruned events cause a [`Kind::Reload`]. The next call
    /// continues at the same position. If the reader's key has been replaced or revoked, it fails
    /// at the next confidential write, with a problem whose code is `key_replaced`.
    pub async fn next(&mut self) -> Result<Change, AskError> {
        loop {
            if let Some(change) = self.step().await? {
                return Ok(change);
            }
        }
    }

    /// Like [`Feed::next`], but returns `None` after a transaction that has changed nothing under
    /// the prefix, so that the caller can save the position or stop.
    pub async fn step(&mut self) -> Result<Option<Change>, AskError> {
        if self.ready.is_empty() {
            Box::pin(self.advance()).await?;
        }

        let change = self.ready.pop_front();
        if let Some(change) = &change {
            self.position = change.position;
        }
        Ok(change)
    }

    /// Reads one event, and queues its changes.
    #[crate::compiled_once]
    async fn advance(&mut self) -> Result<(), AskError> {
        let event = match &self.event {
            Some(event) => event,
            None => match self.tail.step().await {
                Ok(Chosen::Event(event)) => self.event.insert(*event),
                Ok(Chosen::Passed { .. }) => return Err(malformed("an event was left out")),
                Err(error) if error.has_code(ProblemCode::Pruned) => {
                    return self.skip_pruned(error).await;
                }
                Err(error) => return Err(error),
            },
        };

        let base = Change::base(event)?;
        let time_us = base.time_us;

        let mut effects = self.interest.effects(event, &base);
        if let Some(ballots) = &mut self.unrelated_ballots
            && ballots.observe(event, &self.interest)
        {
            effects.clear();
        }

        // A step of a rulebook or a vote has no effect on a follower that it does not concern.
        let is_ordinary = event.result.code != 0
            || !effects.is_empty() && effects.iter().all(|effect| effect.kind != Kind::Reload);
        let since_us = match &self.same_rulebook_us {
            Some(period) if is_ordinary => *period.start(),
            Some(_) | None => time_us,
        };
        self.same_rulebook_us = Some(since_us..=time_us);

        self.queue(&base, effects, base.sequence + 1).await?;
        self.event = None;
        Ok(())
    }

    /// Moves to the newest certified state, after enough members have responded with `pruned`.
    async fn skip_pruned(&mut self, pruned: AskError) -> Result<(), AskError> {
        let rules = self.rules.clone().with_short_proofs();
        let any = self.members.certified(&[0], &rules).await?;
        let header = any.header();
        let sequence = self.position.sequence;
        if header.receipts.size <= sequence {
            return Err(pruned);
        }

        self.same_rulebook_us = None;
        let base = Change::new(Kind::Reload, sequence, header.height, header.timestamp_us);
        let reload = base.reload(Cause::Pruned, &self.interest.prefix);
        self.queue(&base, vec![reload], header.receipts.size)
            .await?;
        let reader = self.interest.reader;
        self.tail = all_events(&self.members, reader, header.receipts.size, &self.rules);
        Ok(())
    }

    /// Queues the `effects` that the follower wants and has not had. `next` is the sequence number
    /// at which the feed continues after them.
    async fn queue(
        &mut self,
        base: &Change,
        mut effects: Vec<Change>,
        next: u64,
    ) -> Result<(), AskError> {
        let before = self.position;
        let mut after = Position {
            sequence: next,
            index: 0,
            ..before
        };

        let mut height = self.removals_height;
        let mut changes = VecDeque::new();
        let may_remove =
            |effect: &Change| !matches!(effect.cause, None | Some(Cause::Grant | Cause::Erasure));
        if effects.iter().any(may_remove) || before.is_removing && base.height > height {
            (after.is_removing, height) =
                self.members.is_removing(base.height, &self.rules).await?;
            if before.is_removing && !after.is_removing {
                let cause = effects
                    .pop_if(|effect| effect.cause.is_some())
                    .and_then(|effect| effect.cause);
                effects.push(base.reload(cause.unwrap_or(Cause::Removal), &self.interest.prefix));
            }
        }

        for (index, mut change) in (1..).zip(effects) {
            change.position = Position { index, ..before };
            change.rank = index.into();

            // Reloads come last, and are repeated unless the whole transaction has been passed.
            if change.kind == Kind::Reload {
                change.rank += height.0.saturating_sub(change.height.0);
                change.height = change.height.max(height);
                changes.push_back(change);
            } else if index > before.index {
                changes.extend(self.select(change).await?);
            }
        }

        match changes.back_mut() {
            Some(last) => {
                last.is_last = true;
                last.position = after;
            }
            None => self.position = after,
        }
        assert!(self.ready.is_empty(), "no queued change may be overwritten");
        self.ready = changes;
        self.removals_height = height;
        Ok(())
    }

    /// Decrypts `change`, and returns it unless it is known to be outside the prefix.
    async fn select(&mut self, mut change: Change) -> Result<Option<Change>, AskError> {
        if !change.key.is_empty() && !self.interest.may_match(&change.key) {
            return Ok(None);
        }

        // Private fields are shown with their record, which `entries` opens.
        if record_of_part(&change.key).is_some() {
            return Ok(None);
        }

        // A forgettable value is not copied, and neither is its hidden name, which could therefore
        // be under any prefix.
        if change.kind == Kind::Forget {
            return Ok(Some(change));
        }

        if let Some(value) = &mut change.value
            && is_private(&change.key)
        {
            let stored_bytes = without_epoch(value).len();
            if stored_bytes < value.len() {
                value.truncate(stored_bytes);
                return Ok(Some(change));
            }
        }

        // Before format 3, a value under `_private/` can be plain.
        let is_sealed = is_private(&change.key)
            && change
                .value
                .as_ref()
                .is_none_or(|value| Header::read(value).is_ok())
            && is_possible(self.rules.genesis());
        let opened = if is_sealed {
            self.open(change).await?
        } else {
            Some(change)
        };
        Ok(opened.filter(|change| {
            change.key.is_empty() || change.key.starts_with(&self.interest.prefix)
        }))
    }

    async fn open(&mut self, mut change: Change) -> Result<Option<Change>, AskError> {
        if let Some(decrypter) = &mut self.decrypter {
            return decrypter.open(change).await;
        }

        if before_tag(&change.key).is_some() {
            change.key.clear();
        }
        Ok(Some(match &change.value {
            Some(_) => unreadable(change, "the value is confidential, and no reader was named"),
            None if change.key.is_empty() => unreadable(change, UNKNOWN_NAME),
            None => change,
        }))
    }
}

fn all_events(members: &Members, reader: Option<PublicKey>, from: u64, rules: &TrustRoot) -> Tail {
    let mut all = EventFilter::default();
    all.has_hex_operations = true;
    members.events_for(reader, from, rules).only(all)
}

fn unreadable(change: Change, problem: &str) -> Change {
    Change {
        kind: Kind::Unreadable,
        value: None,
        problem: Some(problem.to_owned()),
        ..change
    }
}
