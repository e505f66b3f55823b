//! The contract of a procedure, and the loop that runs all of them.
//!
//! Invariants:
//! - A run takes each step at most once, so it cannot spin. Tested by
//!   `a_step_without_an_effect_is_not_repeated`.
//! - A step runs only if the observer has allowed it. Tested by
//!   `the_observer_can_stop_a_run_before_a_step`.
//! - Every wait ends, even if an observation hangs. Tested by
//!   `a_wait_ends_at_its_deadline_even_if_the_observation_hangs`.

use std::fmt::Debug;
use std::ops::ControlFlow;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

/// The pause between two observations during a wait. A view change takes a few times as long.
const PAUSE: Duration = Duration::from_millis(100);

/// The number of steps after which a run counts as stalled. Work for each row or page belongs
/// inside a step, which reports its progress as events.
const STEPS_MAX: usize = 100_000;

/// Passes an event to the observer.
pub type Reporter<'a, Event> = &'a mut dyn FnMut(Event);

/// A task with several steps, which a later run can finish if this one is interrupted.
pub trait Procedure {
    /// The facts on which [`Procedure::next_step`] decides.
    type State;
    /// One change. Steps that a run must take several times differ in a field, such as a name.
    type Step: Debug + PartialEq;
    /// A condition that somebody else brings about.
    type Wait: Debug + PartialEq;
    /// A note, a warning or a report of progress.
    type Event;
    type Outcome;
    type Error;

    /// Reads the ledger and the files, without changing them. It may reuse an earlier reading that
    /// no step has invalidated. During a wait, it is cancelled at the deadline.
    async fn observe(
        &mut self,
        history: &History<Self::Step, Self::Wait>,
        report: Reporter<'_, Self::Event>,
    ) -> Result<Self::State, Self::Error>;

    /// Decides what to do, without I/O.
    #[expect(clippy::type_complexity, reason = "an alias would hide the contract")]
    fn next_step(
        state: &Self::State,
        history: &History<Self::Step, Self::Wait>,
    ) -> Result<Next<Self::Step, Self::Wait, Self::Outcome>, Self::Error>;

    /// Takes a step that [`Procedure::next_step`] has chosen.
    async fn execute(
        &mut self,
        step: &Self::Step,
        report: Reporter<'_, Self::Event>,
    ) -> Result<(), Self::Error>;

    /// Returns how long the effect of a step may take to become visible.
    fn timeout(&self) -> Duration;

    /// Returns how long to wait for a condition.
    fn patience(&self, _wait: &Self::Wait) -> Duration {
        self.timeout()
    }
}

/// The decision of [`Procedure::next_step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next<Step, Wait, Outcome> {
    /// Take this step. If the run has already taken it, wait until its effect is visible.
    Step(Step),
    /// Observe again after a pause. At the deadline, [`History::has_timed_out`] becomes true, and
    /// the procedure must decide something else.
    Wait(Wait),
    Done(Outcome),
}

/// What the current run has done. A later run starts without it, so a step that only
/// [`History::has_taken`] guards is taken again after an interruption.
#[derive(Debug)]
pub struct History<Step, Wait> {
    steps: Vec<Step>,
    timed_out: Vec<Wait>,
    /// Why the run is pausing, if it is.
    pause: Option<Pause<Step, Wait>>,
}

#[derive(Debug, PartialEq)]
enum Pause<Step, Wait> {
    Effect(Step),
    Condition(Wait),
}

impl<Step: PartialEq, Wait: PartialEq> History<Step, Wait> {
    /// Returns the history of a run that has taken `steps`, and whose waits `timed_out` are over.
    pub fn of(steps: Vec<Step>, timed_out: Vec<Wait>) -> Self {
        Self {
            steps,
            timed_out,
            pause: None,
        }
    }

    pub fn has_taken(&self, step: &Step) -> bool {
        self.steps.contains(step)
    }

    pub fn has_timed_out(&self, wait: &Wait) -> bool {
        self.timed_out.contains(wait)
    }

    /// Returns whether the current observation is part of this wait.
    pub fn is_waiting_for(&self, wait: &Wait) -> bool {
        matches!(&self.pause, Some(Pause::Condition(current)) if current == wait)
    }
}

/// Follows a run. A function that takes an event is an observer that allows every step.
pub trait Observer<P: Procedure> {
    /// Decides whether `step` is taken, for example by asking a person.
    fn before_step(&mut self, _step: &P::Step) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }

    fn on_event(&mut self, event: P::Event);

    fn on_timeout(&mut self, _wait: &P::Wait) {}
}

impl<P: Procedure, F: FnMut(P::Event)> Observer<P> for F {
    fn on_event(&mut self, event: P::Event) {
        self(event);
    }
}

/// The reason why a run ended without an outcome. Another run can continue from there.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError<E> {
    #[error("{0}")]
    Failed(#[from] E),
    #[error("the procedure was stopped before it was complete")]
    Stopped,
    /// `at` names the step that had no visible effect, or the wait that the procedure insists on.
    #[error("the procedure makes no progress at {at}")]
    Stalled { at: String },
}

/// Runs `procedure` to its end. It is dropped afterwards, which releases any lock that it holds.
pub async fn run<P: Procedure>(
    mut procedure: P,
    observer: &mut impl Observer<P>,
) -> Result<P::Outcome, RunError<P::Error>> {
    let mut history = History::of(Vec::new(), Vec::new());
    let mut state = observe(&mut procedure, &history, observer).await?;
    // Each reason to pause keeps its deadline until the next step, even if two reasons alternate.
    let mut deadlines = Vec::new();

    loop {
        let pause = match P::next_step(&state, &history)? {
            Next::Done(outcome) => return Ok(outcome),
            Next::Wait(wait) if history.has_timed_out(&wait) => return Err(stalled(&wait)),
            Next::Wait(wait) => Pause::Condition(wait),
            Next::Step(step) if history.has_taken(&step) => Pause::Effect(step),
            Next::Step(step) => {
                if history.steps.len() == STEPS_MAX {
                    return Err(stalled(&step));
                }
                if observer.before_step(&step).is_break() {
                    return Err(RunError::Stopped);
                }

                let report = &mut |event| observer.on_event(event);
                // The future of a step is large, and would otherwise be part of every caller's.
                Box::pin(procedure.execute(&step, report)).await?;
                history.steps.push(step);
                deadlines.clear();

                state = observe(&mut procedure, &history, observer).await?;
                continue;
            }
        };

        let earlier = deadlines.iter().position(|(known, _)| *known == pause);
        let deadline = match (earlier, &pause) {
            (Some(index), _) => deadlines.swap_remove(index).1,
            (None, Pause::Effect(_)) => Instant::now() + procedure.timeout(),
            (None, Pause::Condition(wait)) => Instant::now() + procedure.patience(wait),
        };

        history.pause = Some(pause);
        let observed = timeout_at(deadline, async {
            sleep(PAUSE).await;
            observe(&mut procedure, &history, observer).await
        });
        let observed = observed.await;
        let pause = history.pause.take().expect("it was set above");

        match (observed, pause) {
            (Ok(observed), pause) => {
                state = observed?;
                deadlines.push((pause, deadline));
            }
            (Err(_), Pause::Effect(step)) => return Err(stalled(&step)),
            (Err(_), Pause::Condition(wait)) => {
                observer.on_timeout(&wait);
                history.timed_out.push(wait);
            }
        }
    }
}

async fn observe<P: Procedure>(
    procedure: &mut P,
    history: &History<P::Step, P::Wait>,
    observer: &mut impl Observer<P>,
) -> Result<P::State, P::Error> {
    let report = &mut |event| observer.on_event(event);
    procedure.observe(history, report).await
}

fn stalled<E>(at: &impl Debug) -> RunError<E> {
    let at = format!("{at:?}");
    RunError::Stalled { at }
}

#[cfg(test)]
mod tests;
