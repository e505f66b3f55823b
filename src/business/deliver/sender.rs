//! Offers events to the receiver in order, until each is accepted or skipped.
//!
//! If a batch fails, its first event is offered alone, and batches then grow again. An event that
//! the receiver rejects thus ends up alone, so that the operator can skip exactly that one.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use consortium_blocks::time;
use consortium_client::feed::Position;
use consortium_health::{Health, Reading, Task};
use consortium_util::Backoff;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use crate::event::Event;
use crate::lag::Progress;
use crate::source::Step;
use crate::store::Unreadable;
use crate::{Command, Plan, Report, Store, StoreError, Webhook};

/// A batch for a command ends at this many events or bytes, or this long after its first event.
const BATCH_EVENTS_MAX: usize = 1000;
const BATCH_BYTES_MAX: usize = 1 << 20;
const BATCH_TIME_MAX: Duration = Duration::from_millis(50);
/// Saving syncs the disk, so it is not done for each event. A crash repeats this much work.
const SAVE_EVERY: Duration = Duration::from_secs(1);
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The longest pause that a receiver can ask for, so that one wrong date cannot hold up a delivery
/// until the members have pruned its events.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// A receiver that fails less often than this in a row, as in a restart, needs no operator.
const FAILURES_TOLERATED: u32 = 3;
/// How often a blocked delivery looks for the operator's request to skip.
const SKIP_POLL: Duration = Duration::from_millis(500);

/// The destination of a delivery.
pub enum Receiver {
    /// An HTTP endpoint, which gets one event in each request.
    Webhook(Box<Webhook>),
    /// A program, which gets a batch of events in each run.
    Command(Command),
}

/// The failure of one attempt.
#[derive(Debug)]
pub(crate) struct SendFailure {
    pub(crate) reason: String,
    pub(crate) retry: Retry,
}

/// The receiver's instruction about another attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// The attempt must wait for at least this long.
    After(Duration),
    /// The endpoint has been retired.
    Never,
}

impl From<String> for SendFailure {
    fn from(reason: String) -> Self {
        let retry = Retry::After(Duration::ZERO);
        Self { reason, retry }
    }
}

pub(crate) struct Sender<'a> {
    receiver: &'a Receiver,
    report: &'a dyn Report,
    health: &'a Health,
    store: &'a mut Store,
    progress: &'a RefCell<Progress>,
    /// The events to send, each with the position after it.
    queue: VecDeque<(Event, Position)>,
    saved_at: Instant,
}

impl<'a> Sender<'a> {
    pub(crate) fn new(
        plan: &'a Plan<'a>,
        store: &'a mut Store,
        progress: &'a RefCell<Progress>,
    ) -> Self {
        Self {
            receiver: &plan.receiver,
            report: plan.report,
            health: &plan.health,
            store,
            progress,
            queue: VecDeque::new(),
            saved_at: Instant::now(),
        }
    }

    pub(crate) async fn run(mut self, mut steps: mpsc::Receiver<Step>) -> StoreError {
        let work = async {
            loop {
                // A receiver cannot be asked without an event, so its last acceptance stands.
                self.confirm();
                self.review_unreadable()?;

                let gap = self.gather(&mut steps).await;
                let has_reload = self.ends_with_reload();
                self.send_queue().await?;
                if let Some(sequence) = gap {
                    self.wait_at_gap(sequence).await?;
                }

                // A reload can be a new event when it is read again after a crash. No later event
                // may have been sent by then, or the two would arrive out of order.
                if has_reload || self.saved_at.elapsed() >= SAVE_EVERY {
                    self.store.save()?;
                    self.saved_at = Instant::now();
                }
            }
        };
        let Err(error): Result<!, StoreError> = work.await;
        error
    }

    /// Fills the queue with one batch, which is empty if no event arrives soon. Returns the gap
    /// that follows the batch, if there is one.
    async fn gather(&mut self, steps: &mut mpsc::Receiver<Step>) -> Option<u64> {
        let events_max = match self.receiver {
            Receiver::Webhook(_) => 1,
            Receiver::Command(_) => BATCH_EVENTS_MAX,
        };

        let mut deadline = Instant::now() + SAVE_EVERY;
        let mut bytes = 0;

        while self.queue.len() < events_max && bytes < BATCH_BYTES_MAX && !self.ends_with_reload() {
            match timeout_at(deadline, steps.recv()).await.ok().flatten()? {
                Step::Event(event, position) => {
                    deadline = deadline.min(Instant::now() + BATCH_TIME_MAX);
                    bytes += event.json.len();
                    self.queue.push_back((event, position));
                }
                Step::Passed(position) => match self.queue.back_mut() {
                    Some(last) => last.1 = position,
                    None => self.advance(position),
                },
                Step::Gap(sequence) => return Some(sequence),
            }
        }
        None
    }

    fn ends_with_reload(&self) -> bool {
        self.queue.back().is_some_and(|(event, _)| event.is_reload)
    }

    async fn send_queue(&mut self) -> Result<(), StoreError> {
        let mut count = self.queue.len();
        while let Some((first, _)) = self.queue.front() {
            self.progress.borrow_mut().event_time_us = Some(first.time_us);
            count = count.min(self.queue.len());
            if count == 1 || self.offer(count).await.is_err() {
                count = 1;
                self.send_first().await?;
            }

            for (event, _) in self.queue.range(..count) {
                if event.lacks_fields {
                    self.store.add_unreadable(&event.id);
                }
            }

            let last = self.queue.drain(..count).next_back();
            self.advance(last.expect("a batch should have an event").1);
            count *= 2;
        }

        self.progress.borrow_mut().event_time_us = None;
        Ok(())
    }

    /// Makes one attempt to send the first `count` events.
    async fn offer(&self, count: usize) -> Result<(), SendFailure> {
        match self.receiver {
            Receiver::Webhook(webhook) => {
                assert_eq!(count, 1, "a request has one event");
                webhook.send(&self.queue[0].0).await
            }
            Receiver::Command(command) => {
                let batch = self.queue.iter().take(count);
                Ok(command.send(batch.map(|(event, _)| event)).await?)
            }
        }
    }

    /// Offers the first event until it is accepted or skipped.
    async fn send_first(&mut self) -> Result<(), StoreError> {
        let id = self.queue[0].0.id.clone();
        let mut pauses = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut failures = 0_u32;
        let mut logged = String::new();

        while let Err(failure) = self.offer(1).await {
            failures = failures.saturating_add(1);
            let pause = match failure.retry {
                Retry::After(requested) => pauses.next_delay().max(requested.min(RETRY_AFTER_MAX)),
                Retry::Never => Duration::MAX,
            };
            let problem = describe(&id, &failure, pause);

            let needs_operator = failures > FAILURES_TOLERATED || pause > RETRY_MAX;
            self.block(&id, needs_operator.then(|| problem.clone()))?;
            if problem != logged {
                self.report.note(&problem);
                logged = problem;
            }

            if self.is_skipped_within(&id, pause).await? {
                let path = self.store.set_aside(&self.queue[0].0.json)?;
                let note = format!("skipped event {id}, and appended it to {}", path.display());
                self.report.note(&note);
                return self.unblock();
            }
        }

        if failures > 0 {
            self.report.note(&format!("event {id} was accepted"));
            self.unblock()?;
        }
        Ok(())
    }

    /// Waits until the operator accepts that the transactions from `sequence` on are lost.
    async fn wait_at_gap(&mut self, sequence: u64) -> Result<(), StoreError> {
        let id = format!("{sequence}.gap");
        let problem = format!(
            "the members have pruned transaction {sequence}, which is the next one to deliver. \
             Restart deliver with the --api of members that still have it. Or run deliver with \
             --skip {id}, which sends a reload event and continues at the present"
        );

        self.block(&id, Some(problem.clone()))?;
        self.report.note(&problem);

        while !self.is_skipped_within(&id, RETRY_MAX).await? {}
        self.report.note(&format!("skipped {id}"));
        self.unblock()
    }

    async fn is_skipped_within(&self, id: &str, limit: Duration) -> Result<bool, StoreError> {
        let start = Instant::now();
        while !self.store.is_skipped(id)? {
            let Some(rest) = limit.checked_sub(start.elapsed()) else {
                return Ok(false);
            };
            sleep(rest.min(SKIP_POLL)).await;
        }
        Ok(true)
    }

    /// Warns of the records that were delivered as unreadable, until the operator ends that.
    fn review_unreadable(&mut self) -> Result<(), StoreError> {
        let warning = self.store.unreadable()?.map(|Unreadable { first_id, count }| {
            format!(
                "the receiver lacks records whose private fields did not open ({count} since event \
                 {first_id}), which the job's log output names. Once it has them, run deliver with \
                 --skip {first_id} to end this warning"
            )
        });
        self.progress.borrow_mut().unreadable = warning;
        Ok(())
    }

    fn advance(&mut self, position: Position) {
        self.store.advance(position);
        self.progress.borrow_mut().sequence = position.sequence();
        self.confirm();
    }

    fn confirm(&self) {
        let sequence = self.progress.borrow().sequence;
        self.health
            .record(Task::Copy, Reading::Confirmed(sequence.into()));
    }

    fn block(&mut self, id: &str, problem: Option<String>) -> Result<(), StoreError> {
        let mut progress = self.progress.borrow_mut();
        progress.blocked_since.get_or_insert_with(Instant::now);
        progress.problem = problem;
        self.store.save_blocked(Some(id))
    }

    fn unblock(&mut self) -> Result<(), StoreError> {
        let mut progress = self.progress.borrow_mut();
        progress.blocked_since = None;
        progress.problem = None;
        self.store.save_blocked(None)
    }
}

/// Tells the operator why the event `id` has failed, and what happens after `pause`.
fn describe(id: &str, failure: &SendFailure, pause: Duration) -> String {
    let next = match failure.retry {
        Retry::Never => "Nothing more is sent until you restart deliver, with another --to if the \
                         endpoint has moved"
            .to_owned(),
        Retry::After(_) if pause > RETRY_MAX => {
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            let end = time::write((now + pause).as_micros() as u64);
            format!("Its Retry-After pauses the delivery until {end}, or until you restart deliver")
        }
        Retry::After(_) => "It is sent again until the receiver accepts it".to_owned(),
    };

    let reason = &failure.reason;
    format!(
        "event {id} was not accepted, because {reason}. {next}, or until you run deliver with \
         --skip {id}"
    )
}
