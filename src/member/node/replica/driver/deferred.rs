//! Defers the updates for the notifier and the executor that no client is waiting for.
//!
//! A block causes about five updates for the notifier. Waking that thread for each of them costs
//! more than handling them. They therefore wait for the block's certificate, unless a client of
//! this member may need them sooner.

use consortium_committee::Height;
use consortium_machine::{Span, Time};
use consortium_replica::Event;
use consortium_replica::log_records::Name;

use crate::threads::messages::News;

/// The longest time for which an update is held back.
const DELAY_MAX: Span = Span::from_ms(10);
/// The notifier is woken once this many updates have accumulated.
const NEWS_HELD_MAX: usize = 256;

/// The updates that have not been passed on yet.
#[derive(Default)]
pub(super) struct Deferred {
    news: Vec<News>,
    /// When `news` must be passed on. It is `None` if they are only the positions of saved votes,
    /// which can wait for the next block.
    news_due: Option<Time>,
    /// Whether `news` reports on transactions, for which clients may be waiting.
    has_results: bool,
    /// A certified height of which the executor has not been told, and when it must be told.
    certified: Option<(Height, Time)>,
}

impl Deferred {
    /// Adds an update for the notifier.
    pub(super) fn push(&mut self, now: Time, news: News) {
        let is_result = matches!(news, News::Event(Event::Ordered(..) | Event::Applied(_)));
        self.has_results |= is_result;

        let due = match &news {
            News::Saved(Name::Nameless, _) => None,
            News::Saved(..) => Some(now + DELAY_MAX),
            News::Event(_) if is_result => Some(now + DELAY_MAX),
            News::Event(_) | News::Recalled(..) => Some(now),
        };

        self.news_due = self.news_due.into_iter().chain(due).min();
        self.news.push(news);
    }

    /// Makes the updates for the notifier due, because another thread is about to read the index.
    pub(super) fn hurry(&mut self) {
        self.news_due = self.news_due.map(|_| Time(0));
    }

    /// Removes and returns the updates for the notifier, if they are due. The callback
    /// `has_clients` says whether any client is waiting at this member.
    pub(super) fn take_news(
        &mut self,
        now: Time,
        has_clients: impl FnOnce() -> bool,
    ) -> Option<Vec<News>> {
        let is_due = self.news_due.is_some_and(|due| due <= now)
            || self.news.len() >= NEWS_HELD_MAX
            || self.has_results && has_clients();
        if !is_due {
            return None;
        }

        self.news_due = None;
        self.has_results = false;
        Some(std::mem::take(&mut self.news))
    }

    /// Puts back updates that the notifier's queue had no room for.
    pub(super) fn restore_news(&mut self, news: Vec<News>) {
        assert!(self.news.is_empty(), "updates must stay in order");
        self.news = news;
        self.news_due = Some(Time(0));
    }

    /// Holds back a certified height for the executor. Returns the previous one if it is still
    /// held.
    pub(super) fn hold_certified(&mut self, now: Time, height: Height) -> Option<Height> {
        let before = self.certified.replace((height, now + DELAY_MAX));
        before.map(|(height, _)| height)
    }

    /// Removes and returns the certified height, if it is due at `now`.
    pub(super) fn take_certified(&mut self, now: Time) -> Option<Height> {
        let due = self.certified.take_if(|(_, due)| *due <= now);
        due.map(|(height, _)| height)
    }

    /// Returns when the next update is due.
    pub(super) fn deadline(&self) -> Option<Time> {
        let certified = self.certified.map(|(_, due)| due);
        self.news_due.into_iter().chain(certified).min()
    }
}
