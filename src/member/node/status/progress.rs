//! The progress of a member's startup, which the HTTP API and the terminal display.
//!
//! The starting thread updates it, and readers get a copy with a rate and an estimate of the
//! remaining time. It also carries the request to cancel. A cancelled start stops at its next step,
//! and leaves the disk as a crash at that point would.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use consortium_api::{Bootstrap, BootstrapStage};
use consortium_bootstrap::Stage;
use consortium_checkpoint::{Assembler, Tally};
use consortium_committee::Height;
use consortium_datadir::error::NodeError;

use crate::threads::lock;

/// The length of a measuring window. The rate is averaged over the previous window and the elapsed
/// part of the current one.
const WINDOW: Duration = Duration::from_secs(5);
/// No rate is reported until it has been measured for this long.
const WINDOW_LEAST: Duration = Duration::from_millis(250);

/// The progress of a start, and the means to cancel it.
#[derive(Debug, Default)]
pub struct Progress {
    state: Mutex<State>,
    is_ended: AtomicBool,
    is_shown: AtomicBool,
}

#[derive(Debug)]
struct State {
    report: Bootstrap,
    rate_meter: Rate,
}

impl Default for State {
    fn default() -> Self {
        Self {
            report: Bootstrap {
                stage: BootstrapStage::Open,
                view: None,
                height: None,
                target_height: None,
                segments_held: 0,
                segments: 0,
                bytes_held: 0,
                bytes: 0,
                bytes_per_second: None,
                seconds_left: None,
            },
            rate_meter: Rate::at(Instant::now(), 0),
        }
    }
}

/// Measures the rate at which a counter grows.
#[derive(Clone, Copy, Debug)]
struct Rate {
    /// The start of the previous measuring window.
    earlier: Sample,
    /// The start of the current measuring window.
    later: Sample,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    done: u64,
}

impl Rate {
    fn at(now: Instant, done: u64) -> Self {
        let mark = Sample { at: now, done };
        Self {
            earlier: mark,
            later: mark,
        }
    }

    fn advance(&mut self, now: Instant, done: u64) {
        if now.duration_since(self.later.at) >= WINDOW {
            self.earlier = self.later;
            self.later = Sample { at: now, done };
        }
    }

    /// Returns the growth per second, or `None` if too little time has passed.
    fn per_second(&self, now: Instant, done: u64) -> Option<f64> {
        let span = now.duration_since(self.earlier.at);
        let grown = done.saturating_sub(self.earlier.done) as f64;
        (span >= WINDOW_LEAST).then(|| grown / span.as_secs_f64())
    }
}

impl Progress {
    /// Returns the current progress.
    pub fn look(&self) -> Bootstrap {
        self.look_at(Instant::now())
    }

    fn look_at(&self, now: Instant) -> Bootstrap {
        let State {
            mut report,
            rate_meter,
        } = *lock(&self.state);
        let Some((done, of)) = report.measure() else {
            return report;
        };

        let rate = rate_meter.per_second(now, done);
        if report.stage != BootstrapStage::Replay {
            report.bytes_per_second = rate.map(|rate| rate.round() as u64);
        }
        let rate = rate.filter(|rate| *rate > 0.0);
        report.seconds_left =
            rate.map(|rate| (of.saturating_sub(done) as f64 / rate).ceil() as u64);
        report
    }

    /// Asks the start to stop at its next step.
    pub fn end(&self) {
        self.is_ended.store(true, Ordering::Release);
    }

    /// Declares that a progress bar is being shown, which suppresses the equivalent log lines.
    pub fn show(&self) {
        self.is_shown.store(true, Ordering::Relaxed);
    }

    /// Returns whether a progress bar is being shown.
    pub(crate) fn is_shown(&self) -> bool {
        self.is_shown.load(Ordering::Relaxed)
    }

    /// Returns whether the start has been cancelled.
    pub(crate) fn is_ended(&self) -> bool {
        self.is_ended.load(Ordering::Acquire)
    }

    /// Fails with [`NodeError::Ended`] if the start has been cancelled.
    pub(crate) fn ensure_running(&self) -> Result<(), NodeError> {
        if self.is_ended() {
            Err(NodeError::Ended)
        } else {
            Ok(())
        }
    }

    /// Starts a new stage.
    pub(crate) fn enter(&self, stage: BootstrapStage) {
        self.enter_at(Instant::now(), stage);
    }

    fn enter_at(&self, at: Instant, stage: BootstrapStage) {
        let mut state = lock(&self.state);
        state.report.stage = stage;
        let done = state.report.measure().map_or(0, |(done, _)| done);
        state.rate_meter = Rate::at(at, done);
    }

    /// Starts the stage that corresponds to a stage of the bootstrap state machine.
    pub(crate) fn entered(&self, stage: Stage) {
        match stage {
            Stage::Walk => self.enter(BootstrapStage::Walk),
            Stage::Anchor => self.enter(BootstrapStage::Anchor),
            Stage::Checkpoint => self.enter(BootstrapStage::Checkpoint),
            Stage::Gather => self.enter(BootstrapStage::Gather),
            Stage::Idle | Stage::Done | Stage::Stuck => {}
        }
    }

    /// Updates the progress report by applying the closure `note` to it.
    pub(crate) fn note(&self, note: impl FnOnce(&mut Bootstrap)) {
        self.note_at(Instant::now(), note);
    }

    fn note_at(&self, at: Instant, note: impl FnOnce(&mut Bootstrap)) {
        let mut state = lock(&self.state);
        let before = state.report.measure().map(|(_, of)| of);
        note(&mut state.report);

        let Some((done, of)) = state.report.measure() else {
            return;
        };
        if before == Some(of) {
            state.rate_meter.advance(at, done)
        } else {
            // The total has changed, so restart the measurement. Data that an earlier attempt left
            // on disk must not count towards the rate.
            state.rate_meter = Rate::at(at, done)
        }
    }

    /// Updates the progress of the snapshot download.
    pub(crate) fn gathered(&self, assembler: &Assembler) {
        let taken = assembler.taken();
        let tally = assembler.tally();
        let bytes = match tally.segments {
            0 => 0, // The size is not reported until the manifest has arrived.
            _ => taken.bytes,
        };

        self.note(|report| {
            report.target_height = Some(taken.height);
            report.segments = tally.segments;
            report.segments_held = tally.segments_held;
            report.bytes = bytes;
            report.bytes_held = held(bytes, &tally);
        });
    }

    /// Starts the stage that restores a snapshot of `bytes` bytes.
    pub(crate) fn log_replay(&self, height: Height, bytes: u64) {
        self.note(|report| {
            report.target_height = Some(height);
            report.bytes_held = 0;
            report.bytes = bytes;
        });
        self.enter(BootstrapStage::Restore);
    }

    /// Records that `bytes` more have been restored.
    pub(crate) fn restored(&self, bytes: u64) {
        self.note(|report| {
            report.bytes_held = report.bytes_held.saturating_add(bytes).min(report.bytes)
        });
    }

    /// Records that replay has reached `height`. `top` is the height at which it will end. Fails if
    /// the start has been cancelled.
    pub(crate) fn replayed(&self, height: Height, top: Height) -> Result<(), NodeError> {
        self.note(|report| {
            report.height = Some(height);
            report.target_height = Some(top);
        });
        self.ensure_running()
    }
}

/// Returns how many of a snapshot's `bytes` are already stored.
fn held(bytes: u64, tally: &Tally) -> u64 {
    let missing = tally.bytes_needed + tally.bytes_wasted;
    let missing = missing.saturating_sub(tally.bytes_received);
    bytes.saturating_sub(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(start: Instant, seconds: u64) -> Instant {
        start + Duration::from_secs(seconds)
    }

    /// A gathering of `of` bytes that begins with `done` of them.
    fn gathering(start: Instant, done: u64, of: u64) -> Progress {
        let progress = Progress::default();
        progress.enter_at(start, BootstrapStage::Gather);
        progress.note_at(start, |report| {
            (report.bytes_held, report.bytes) = (done, of)
        });
        progress
    }

    #[test]
    fn a_rate_counts_what_came_and_not_what_was_there() {
        let start = Instant::now();
        let progress = gathering(start, 500, 1_000);
        let report = progress.look_at(start);
        assert_eq!((report.bytes_per_second, report.seconds_left), (None, None));
        progress.note_at(after(start, 2), |report| report.bytes_held = 600);
        let report = progress.look_at(after(start, 2));
        assert_eq!(
            (report.bytes_per_second, report.seconds_left),
            (Some(50), Some(8))
        );
    }

    #[test]
    fn a_rate_forgets_what_came_long_ago() {
        let start = Instant::now();
        let progress = gathering(start, 0, 10_000);
        for second in 1..=60 {
            progress.note_at(after(start, second), |report| {
                report.bytes_held = (second * 100).min(3_000);
            });
        }
        let report = progress.look_at(after(start, 60));
        assert_eq!(
            (report.bytes_per_second, report.seconds_left),
            (Some(0), None)
        );
    }

    #[test]
    fn bytes_that_were_of_no_use_are_not_held() {
        let tally = Tally {
            bytes_needed: 600,
            bytes_received: 300,
            bytes_wasted: 100,
            ..Tally::default()
        };
        assert_eq!(held(1_000, &tally), 600);
        assert_eq!(held(0, &tally), 0);
    }

    #[test]
    fn replayed_blocks_have_no_bytes_and_a_time() {
        let start = Instant::now();
        let progress = Progress::default();
        progress.enter_at(start, BootstrapStage::Replay);
        let at = |height| {
            move |report: &mut Bootstrap| {
                report.height = Some(Height(height));
                report.target_height = Some(Height(100));
            }
        };
        progress.note_at(start, at(20));
        progress.note_at(after(start, 4), at(60));
        let report = progress.look_at(after(start, 4));
        assert_eq!(
            (report.bytes_per_second, report.seconds_left),
            (None, Some(4))
        );
        assert_eq!(report.brief(), "replay 60%");
    }

    #[test]
    fn a_start_that_is_ended_goes_no_further() {
        let progress = Progress::default();
        assert!(progress.replayed(Height(1), Height(2)).is_ok());
        progress.end();
        let ended = progress.replayed(Height(2), Height(2));
        assert!(matches!(ended, Err(NodeError::Ended)));
    }
}
