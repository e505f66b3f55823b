//! Follows the executed transactions of the ledger while members come and go.
//!
//! Source: `docs/use/write-a-client.md`. In: streams of several members.
//! Out: [`Event`]s. Holds: sequences come without gap or repeat, whichever member gives them; a
//! stream that fails or ends is followed by another one, from the next sequence on; one that is
//! silent while another member has more is given up for that one.
//! Elsewhere: one stream (`events`), which member is asked (`hedge`).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::events::EventStream;
use super::hedge::Hedge;
use super::transport::{AskError, Asked};
use crate::api::{BOOTSTRAPPING, Chosen, Event, EventFilter};

/// Without an event for so long another member is asked whether there is one; then ever longer.
const SILENCE_FIRST: Duration = Duration::from_millis(250);
/// An idle ledger is asked no more often.
const SILENCE_MOST: Duration = Duration::from_secs(2);
/// How long the member that is asked may take.
const LOOK: Duration = Duration::from_millis(400);
/// Members send a sign of life every 10 s on an idle stream: without two of them it is dead.
const LIFE: Duration = Duration::from_secs(25);
/// Between two rounds over members none of which goes on.
const ROUND: Duration = Duration::from_millis(250);

/// Members that stream events; played in tests.
pub(super) trait Source: Send + Sync {
    /// The events of `member` from `from` on that `filter` takes.
    fn open(&self, member: usize, from: u64, filter: EventFilter) -> Asked<'_, EventStream>;

    /// How many transactions `member` has executed.
    fn executed(&self, member: usize, limit: Duration) -> Asked<'_, u64>;
}

/// Executed transactions in the order of the ledger, see [`Members::events`](super::Members).
pub struct Tail {
    source: Arc<dyn Source>,
    hedge: Arc<Hedge>,
    limit: Duration,
    filter: EventFilter,
    next: u64,
    current: Option<Current>,
    /// Who was asked last whether there is more.
    looked: usize,
    /// Since when no stream has gone on; none while one does.
    stuck: Option<Instant>,
    /// Streams that failed since then.
    failures: usize,
    /// What the last of them met.
    trouble: Option<AskError>,
    has_begun: bool,
}

/// The stream that is read.
struct Current {
    member: usize,
    stream: EventStream,
    opened: Instant,
}

/// What comes first while a stream is read.
enum Met {
    Step(Chosen),
    Failed(AskError),
    /// The stream is silent, and this member has more.
    Ahead(usize),
}

impl Tail {
    pub(super) fn new(
        source: Arc<dyn Source>,
        hedge: Arc<Hedge>,
        (from, limit): (u64, Duration),
    ) -> Self {
        Self {
            source,
            hedge,
            limit,
            filter: EventFilter::default(),
            next: from,
            current: None,
            looked: 0,
            stuck: None,
            failures: 0,
            trouble: None,
            has_begun: false,
        }
    }

    /// From here on only the events that `filter` takes; the member passes over the others, and
    /// [`Tail::position`] goes on with them. A member of an earlier release refuses that.
    pub fn only(self, filter: EventFilter) -> Self {
        Self {
            filter,
            current: None,
            ..self
        }
    }

    /// The sequence of the event that comes next.
    pub fn position(&self) -> u64 {
        self.next
    }

    /// What the last stream met that failed since the last event, for who gives up waiting.
    pub fn trouble(&self) -> Option<&AskError> {
        self.trouble.as_ref()
    }

    /// The next event; waits for it, on an idle ledger for ever. May be dropped and called again.
    ///
    /// Errors: no member could be reached at first, none goes on or starts for as long as the
    /// limit, or all say that the event was pruned. Called again it tries again.
    pub async fn next(&mut self) -> Result<Event, AskError> {
        loop {
            if let Chosen::Event(detailed) = self.step().await? {
                return Ok(detailed.event);
            }
        }
    }

    /// As [`Tail::next`], with time and signer, or how far events were passed over: a reader that
    /// stores its position after each step reads nothing twice.
    pub async fn step(&mut self) -> Result<Chosen, AskError> {
        loop {
            let Some(current) = &mut self.current else {
                self.open().await?;
                continue;
            };
            let watched = Watched {
                source: &*self.source,
                count: self.hedge.count(),
                next: self.next,
                looked: &mut self.looked,
            };
            match watched.read(current).await {
                Met::Step(step) => {
                    self.next = step.last() + 1;
                    (self.stuck, self.failures, self.trouble) = (None, 0, None);
                    return Ok(step);
                }
                Met::Failed(error) => self.fail(error).await?,
                Met::Ahead(member) => self.change_to(member).await,
            }
        }
    }

    /// Opens a stream at the first member that gives one.
    async fn open(&mut self) -> Result<(), AskError> {
        let (source, next, filter) = (&self.source, self.next, &self.filter);
        let open = |member: usize, _| source.open(member, next, filter.clone());
        match self.hedge.first(self.limit, open).await {
            Ok((member, stream)) => {
                self.has_begun = true;
                self.current = Some(Current::new(member, stream));
                Ok(())
            }
            Err(error) if !self.has_begun || super::hedge::is_no(&error) => Err(error),
            Err(error) => {
                self.failures = self.hedge.count();
                self.fail(error).await
            }
        }
    }

    /// The stream is over, or none could be had: another member is next.
    async fn fail(&mut self, error: AskError) -> Result<(), AskError> {
        let mut since = None;
        if let Some(current) = self.current.take() {
            self.hedge.pass_over(current.member);
            self.failures += 1;
            // It went on for a while, so nothing was stuck before.
            since = (current.opened.elapsed() > ROUND * 4).then(Instant::now);
        }
        // One that starts again is there, and its start may take longer than a limit.
        let is_starting = is_starting(&error);
        let stuck = since.or(self.stuck.filter(|_| !is_starting));
        let stuck = stuck.unwrap_or_else(Instant::now);
        self.stuck = Some(stuck);
        if stuck.elapsed() > self.limit {
            self.stuck = None;
            return Err(error);
        }
        self.trouble = Some(error);
        if self.failures >= self.hedge.count() {
            self.failures = 0;
            sleep(ROUND).await;
        }
        Ok(())
    }

    /// Goes on at `member`, if it gives a stream soon; else the present one stays.
    async fn change_to(&mut self, member: usize) {
        let opened = self.source.open(member, self.next, self.filter.clone());
        if let Ok(Ok(stream)) = timeout(LOOK, opened).await {
            self.current = Some(Current::new(member, stream));
        }
    }
}

fn is_starting(error: &AskError) -> bool {
    matches!(error, AskError::Problem(problem) if problem.code == BOOTSTRAPPING)
}

impl Current {
    fn new(member: usize, stream: EventStream) -> Self {
        Self {
            member,
            stream,
            opened: Instant::now(),
        }
    }
}

/// A stream that is read while others are looked at.
struct Watched<'a> {
    source: &'a dyn Source,
    count: usize,
    next: u64,
    looked: &'a mut usize,
}

impl Watched<'_> {
    async fn read(self, current: &mut Current) -> Met {
        let Self {
            source,
            count,
            next,
            looked,
        } = self;
        let mut silence = SILENCE_FIRST;
        loop {
            // One after the other, the streaming one among them: its stream may be cut off alone.
            let look = async {
                sleep(silence).await;
                *looked = (*looked + 1) % count.max(1);
                let asked = timeout(LOOK, source.executed(*looked, LOOK)).await;
                matches!(asked, Ok(Ok(executed)) if executed > next).then_some(*looked)
            };
            let ahead = tokio::select! {
                biased;
                step = current.stream.step() => {
                    return step.map_or_else(Met::Failed, Met::Step);
                }
                ahead = look => ahead,
            };
            if let Some(member) = ahead {
                return Met::Ahead(member);
            }
            if current.stream.heard().elapsed() > LIFE {
                return Met::Failed(AskError::Silent);
            }
            silence = (silence * 2).min(SILENCE_MOST);
        }
    }
}

#[cfg(test)]
mod tests;
