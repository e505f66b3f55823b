//! Runs a procedure while interrupting it after every step.

use std::ops::ControlFlow;
use std::time::Duration;

use crate::procedure::{History, Next, Observer, Procedure, Reporter, RunError, run};

/// A procedure that needs more runs than this never finishes.
const RUNS_MAX: usize = 100;

/// What all runs of a procedure have done together.
pub struct Transcript<P: Procedure> {
    /// The steps, in the order in which they were first taken.
    pub steps: Vec<P::Step>,
    /// The steps that a later run took again.
    pub repeated: Vec<P::Step>,
    pub events: Vec<P::Event>,
    /// The result of the last run.
    pub result: Result<P::Outcome, P::Error>,
}

/// Runs procedures from `fresh` until one ends, and lets each take only one step that no earlier
/// run has taken. `fresh` gets the steps so far, so that it can wait until their effects show.
///
/// If `loses_response` is true for the new step, the run fails as soon as the step has had its
/// effect. Otherwise the run goes on waiting, and is stopped before its next step.
pub async fn interrupted<P: Procedure<Step: Clone>>(
    fresh: impl AsyncFn(&[P::Step]) -> P,
    loses_response: fn(&P::Step) -> bool,
) -> Transcript<P> {
    let mut recorder = Recorder::<P> {
        steps: Vec::new(),
        repeated: Vec::new(),
        events: Vec::new(),
        has_new_step: false,
    };

    for _ in 0..RUNS_MAX {
        recorder.has_new_step = false;
        let procedure = Lossy {
            inner: fresh(&recorder.steps).await,
            earlier: recorder.steps.clone(),
            loses_response,
        };

        let result = match run(procedure, &mut recorder).await {
            Ok(outcome) => Ok(outcome),
            Err(RunError::Failed(Fault::Own(error))) => Err(error),
            Err(RunError::Failed(Fault::ResponseLost) | RunError::Stopped) => continue,
            Err(RunError::Stalled { at }) => panic!("stalled at {at} after {:?}", recorder.steps),
        };
        return Transcript {
            steps: recorder.steps,
            repeated: recorder.repeated,
            events: recorder.events,
            result,
        };
    }

    panic!("every run takes a new step: {:?}", recorder.steps);
}

struct Recorder<P: Procedure> {
    steps: Vec<P::Step>,
    repeated: Vec<P::Step>,
    events: Vec<P::Event>,
    has_new_step: bool,
}

impl<P: Procedure<Step: Clone>> Observer<Lossy<P>> for Recorder<P> {
    fn before_step(&mut self, step: &P::Step) -> ControlFlow<()> {
        if self.has_new_step {
            return ControlFlow::Break(());
        }

        if !self.steps.contains(step) {
            self.steps.push(step.clone());
            self.has_new_step = true;
        } else if !self.repeated.contains(step) {
            self.repeated.push(step.clone());
        }
        ControlFlow::Continue(())
    }

    fn on_event(&mut self, event: P::Event) {
        self.events.push(event);
    }
}

/// A procedure whose steps can fail after they have had their effect.
struct Lossy<P: Procedure> {
    inner: P,
    earlier: Vec<P::Step>,
    loses_response: fn(&P::Step) -> bool,
}

enum Fault<E> {
    Own(E),
    ResponseLost,
}

impl<P: Procedure> Procedure for Lossy<P> {
    type State = P::State;
    type Step = P::Step;
    type Wait = P::Wait;
    type Event = P::Event;
    type Outcome = P::Outcome;
    type Error = Fault<P::Error>;

    async fn observe(
        &mut self,
        history: &History<P::Step, P::Wait>,
        report: Reporter<'_, P::Event>,
    ) -> Result<P::State, Self::Error> {
        let observed = self.inner.observe(history, report).await;
        observed.map_err(Fault::Own)
    }

    fn next_step(
        state: &P::State,
        history: &History<P::Step, P::Wait>,
    ) -> Result<Next<P::Step, P::Wait, P::Outcome>, Self::Error> {
        P::next_step(state, history).map_err(Fault::Own)
    }

    async fn execute(
        &mut self,
        step: &P::Step,
        report: Reporter<'_, P::Event>,
    ) -> Result<(), Self::Error> {
        self.inner.execute(step, report).await.map_err(Fault::Own)?;
        if (self.loses_response)(step) && !self.earlier.contains(step) {
            return Err(Fault::ResponseLost);
        }
        Ok(())
    }

    fn timeout(&self) -> Duration {
        self.inner.timeout()
    }

    fn patience(&self, wait: &P::Wait) -> Duration {
        self.inner.patience(wait)
    }
}
