//! Turns the readings of a job's tasks into its state, without I/O.
//!
//! A position is progress in two cases: it is beyond all earlier ones, or the source has nothing
//! after it. The second case needs both ends, so it holds only as of the older of the two readings.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use crate::{Assessment, Limits, Position, Reading, Task, Verdict};

/// Beyond this number, the newest milestone moves forward, which overestimates the lag.
const MILESTONES_MAX: usize = 4096;
/// An error is cut to this length, which keeps a report within the limit on its size.
const ERROR_CHARS_MAX: usize = 500;

#[derive(Debug)]
pub(crate) struct Progress {
    limits: Limits,
    tasks: BTreeMap<Task, Track>,
}

/// The state of one task. Each `Instant` in a pair is the time of the reading.
#[derive(Debug)]
struct Track {
    expected_at: Instant,
    progressed_at: Option<Instant>,
    source: Option<(u64, Instant)>,
    confirmed: Option<(Position, Instant)>,
    furthest: Option<Position>,
    /// When the source was first seen to reach the points that have not been confirmed.
    milestones: VecDeque<(u64, Instant)>,
    /// Whether the first milestone of this process is still among them.
    is_resuming: bool,
    oldest: Option<(Duration, Instant)>,
    error: Option<(String, Instant)>,
}

impl Progress {
    pub(crate) fn new(limits: Limits, now: Instant) -> Self {
        let copy = Track {
            is_resuming: true,
            ..Track::new(now)
        };
        let tasks = BTreeMap::from([(Task::Copy, copy)]);
        Self { limits, tasks }
    }

    pub(crate) fn record(&mut self, task: Task, reading: Reading, now: Instant) {
        if reading == Reading::Expected {
            self.tasks.entry(task).or_insert_with(|| Track::new(now));
        }
        let Some(track) = self.tasks.get_mut(&task) else {
            return;
        };

        match reading {
            Reading::Expected => {}
            Reading::Ended => _ = self.tasks.remove(&task),
            Reading::Source(end) => track.on_source(end, now),
            Reading::Confirmed(position) => track.on_confirmed(position, now),
            Reading::Settled | Reading::Drained => track.progress_as_of(now),
            Reading::Oldest(age) => track.oldest = age.map(|age| (age, now)),
            Reading::Failed(error) => {
                track.error = Some((error.chars().take(ERROR_CHARS_MAX).collect(), now));
            }
        }
    }

    pub(crate) fn assess(&self, now: Instant) -> Assessment {
        // These values remain if the copy has ended.
        let mut job = Assessment {
            measured_ago: Some(Duration::ZERO),
            has_connected: true,
            ..Assessment::default()
        };

        for (&task, track) in &self.tasks {
            let stalled_for = now - track.progressed_at.unwrap_or(track.expected_at);
            let mut lag = track.known_lag(now);
            if task == Task::Copy {
                job.measured_ago = track.source.map(|(_, read_at)| now - read_at);
                job.has_connected = track.confirmed.is_some();
                job.is_waiting = track.error.is_some();
                // Work may have arrived just after the source was last read.
                lag = lag.max(job.measured_ago.unwrap_or(now - track.expected_at));
            }

            let is_unconfirmed = track.progressed_at.is_none();
            job.unconfirmed_tasks += u64::from(is_unconfirmed);
            job.resuming_tasks += u64::from(is_unconfirmed || track.is_resuming);
            job.stalled_for = job.stalled_for.max(stalled_for);
            job.lag = job.lag.max(lag);
            if job.warning.is_none()
                && let Some(verdict) = self.limits.judge(stalled_for, lag)
            {
                job.warning = Some(self.describe(task, verdict));
            }
        }
        job
    }

    fn describe(&self, task: Task, verdict: Verdict) -> String {
        let work = match task {
            Task::Copy => "copying the changes",
            Task::Check => "checking the schema ledger",
            Task::Send => "sending the requests in ledger.outbox",
            Task::CheckErasures => "checking the erasures in ledger.outbox",
            Task::Settle => "settling the requests in ledger.outbox",
            Task::Fetch => "fetching forgettable values",
            Task::Clean => "deleting old requests and agreements",
        };
        let (state, limit) = match verdict {
            Verdict::Stalled => ("has made no confirmed progress for", self.limits.stall),
            Verdict::Late => ("lags by", self.limits.lag),
        };
        let text = format!("{work} {state} over {} s", limit.as_secs());

        // An error of the copy can quote rows, which monitoring systems must not see.
        match &self.tasks[&task].error {
            Some((error, _)) if task != Task::Copy => format!("{text} ({error})"),
            Some(_) | None => text,
        }
    }
}

impl Track {
    fn new(now: Instant) -> Self {
        Self {
            expected_at: now,
            progressed_at: None,
            source: None,
            confirmed: None,
            furthest: None,
            milestones: VecDeque::new(),
            is_resuming: false,
            oldest: None,
            error: None,
        }
    }

    fn on_source(&mut self, end: u64, now: Instant) {
        // The WAL can be shorter after a failover.
        if self.source.is_some_and(|(before, _)| end < before) {
            for (point, _) in &mut self.milestones {
                *point = end.min(*point);
            }
            self.furthest.take_if(|furthest| furthest.at > end);
        }
        self.source = Some((end, now));

        let is_full = self.milestones.len() >= MILESTONES_MAX;
        match self.milestones.back_mut() {
            Some((last, _)) if is_full || *last == end => *last = end,
            Some(_) | None => self.milestones.push_back((end, now)),
        }
        self.compare_ends();
    }

    fn on_confirmed(&mut self, position: Position, now: Instant) {
        // The first position may be the one at which an earlier process was stuck.
        if self.furthest.is_some_and(|furthest| position > furthest) {
            self.progress_as_of(now);
        }
        self.furthest = self.furthest.max(Some(position));
        self.confirmed = Some((position, now));
        self.compare_ends();
    }

    fn compare_ends(&mut self) {
        let Some((position, confirmed_at)) = self.confirmed else {
            return;
        };

        while self
            .milestones
            .front()
            .is_some_and(|(point, _)| *point <= position.at)
        {
            self.milestones.pop_front();
            self.is_resuming = false;
        }
        if let Some((end, read_at)) = self.source
            && position.at >= end
        {
            self.progress_as_of(confirmed_at.min(read_at));
        }
    }

    fn progress_as_of(&mut self, time: Instant) {
        self.progressed_at = self.progressed_at.max(Some(time));
        self.error.take_if(|(_, failed_at)| *failed_at < time);
    }

    fn known_lag(&self, now: Instant) -> Duration {
        let unconfirmed = self.milestones.front().map(|(_, seen_at)| now - *seen_at);
        let oldest = self
            .oldest
            .map(|(age, read_at)| age.saturating_add(now - read_at));
        unconfirmed.max(oldest).unwrap_or_default()
    }
}
