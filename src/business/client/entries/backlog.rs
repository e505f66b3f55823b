//! Takes the changes that a feed has verified already, so that a follower can open them together.
//!
//! Opening one change after another would cost a round trip for each that needs a request. No
//! change ever waits for a later one to arrive.

use std::collections::VecDeque;

use futures_util::FutureExt;

use super::Entry;
use crate::AskError;
use crate::feed::{Change, Feed, Kind, Position};

/// The most changes that are opened together. Like a page of a listing, they are in memory with all
/// their forgettable values.
const STEPS_MAX: usize = super::listing::PAGE_ITEMS as usize;

/// One result of [`Feed::step`].
pub(super) struct Step {
    /// `None` stands for a transaction that has changed nothing under the prefix.
    pub(super) change: Option<Change>,
    /// The position after it.
    pub(super) position: Position,
    /// The entry that a put has written, once it has been opened.
    pub(super) entry: Option<Entry>,
}

pub(super) struct Backlog {
    pub(super) feed: Feed,
    pub(super) steps: VecDeque<Step>,
    /// The error that the feed has returned after `steps`.
    failure: Option<AskError>,
}

impl Backlog {
    pub(super) fn new(feed: Feed) -> Self {
        Self {
            feed,
            steps: VecDeque::new(),
            failure: None,
        }
    }

    /// Waits until there is at least one step. It is safe to cancel.
    pub(super) async fn fill(&mut self) -> Result<(), AskError> {
        if !self.steps.is_empty() {
            return Ok(());
        }
        if let Some(error) = self.failure.take() {
            return Err(error);
        }

        let mut change = self.feed.step().await?;
        loop {
            // A reload can bring grants, without which the later changes must not be opened.
            let is_reload = matches!(&change, Some(change) if change.kind == Kind::Reload);
            self.steps.push_back(Step {
                change,
                position: self.feed.position(),
                entry: None,
            });
            if is_reload || self.steps.len() >= STEPS_MAX || !self.feed.has_verified() {
                return Ok(());
            }

            change = match self.feed.step().now_or_never() {
                Some(Ok(next)) => next,
                unavailable => {
                    self.failure = unavailable.and_then(Result::err);
                    return Ok(());
                }
            };
        }
    }
}
