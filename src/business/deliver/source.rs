//! The steps that a source hands to the sender.

use std::cell::RefCell;
use std::fmt::Display;
use std::time::Duration;

use consortium_client::feed::Position;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::Report;
use crate::event::Event;
use crate::lag::Progress;

/// The pause after the members have failed to serve a request.
const RETRY: Duration = Duration::from_secs(2);

/// One step through the ledger.
#[derive(Debug)]
pub(crate) enum Step {
    /// An event, and the position at which to resume once it has been accepted.
    Event(Event, Position),
    /// Nothing more is to be delivered before this position.
    Passed(Position),
    /// The members have pruned the transaction with this sequence number. A reload follows.
    Gap(u64),
}

/// A source's connection to the sender and to the log.
pub(crate) struct Outlet<'a> {
    steps: mpsc::Sender<Step>,
    report: &'a dyn Report,
    progress: &'a RefCell<Progress>,
    /// The last error that was logged since the last step.
    trouble: Option<String>,
}

impl<'a> Outlet<'a> {
    pub(crate) fn new(
        steps: mpsc::Sender<Step>,
        report: &'a dyn Report,
        progress: &'a RefCell<Progress>,
    ) -> Self {
        Self {
            steps,
            report,
            progress,
            trouble: None,
        }
    }

    /// Waits until the sender has room for `step`.
    pub(crate) async fn send(&mut self, step: Step) {
        self.trouble = None;
        self.progress.borrow_mut().read_failures = None;
        self.progress.borrow_mut().source_problem = None;
        let sent = self.steps.send(step).await;
        sent.expect("the source should end together with the sender");
    }

    pub(crate) fn note(&self, text: &str) {
        self.report.note(text);
    }

    /// Reports `problem` until the next step, and pauses before the next attempt.
    pub(crate) async fn wait_for_operator(&self, problem: &'static str) {
        let earlier = self.progress.borrow_mut().source_problem.replace(problem);
        if earlier.is_none() {
            self.report.note(problem);
        }
        sleep(RETRY).await;
    }

    /// Logs `error` unless it repeats the last one, and pauses before the next attempt.
    pub(crate) async fn pause(&mut self, error: &impl Display) {
        let text = format!("cannot read the ledger, and will keep trying: {error}");
        if self.trouble.as_ref() != Some(&text) {
            self.report.note(self.trouble.insert(text));
        }
        self.progress.borrow_mut().add_read_failure();
        sleep(RETRY).await;
    }
}
