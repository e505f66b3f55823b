//! Tests the loop with a procedure that follows a script, on a virtual clock.

use std::collections::VecDeque;
use std::future::pending;

use super::*;

type Decision = Next<&'static str, &'static str, &'static str>;

/// Each observation yields the next decision. The script repeats, or else observations hang.
struct Script {
    decisions: VecDeque<Decision>,
    repeats: bool,
}

impl Procedure for Script {
    type State = Decision;
    type Step = &'static str;
    type Wait = &'static str;
    type Event = String;
    type Outcome = &'static str;
    type Error = !;

    async fn observe(
        &mut self,
        _: &History<Self::Step, Self::Wait>,
        _: Reporter<'_, String>,
    ) -> Result<Decision, !> {
        let Some(decision) = self.decisions.pop_front() else {
            return pending().await;
        };
        if self.repeats {
            self.decisions.push_back(decision.clone());
        }
        Ok(decision)
    }

    fn next_step(
        state: &Decision,
        history: &History<Self::Step, Self::Wait>,
    ) -> Result<Decision, !> {
        if history.has_timed_out(&"optional") {
            return Ok(Next::Done("without it"));
        }
        Ok(state.clone())
    }

    async fn execute(&mut self, step: &Self::Step, report: Reporter<'_, String>) -> Result<(), !> {
        report(format!("took {step}"));
        Ok(())
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(1)
    }
}

/// Records a run, and stops it before the step "forbidden".
struct Log(Vec<String>);

impl Observer<Script> for Log {
    fn before_step(&mut self, step: &&'static str) -> ControlFlow<()> {
        if *step == "forbidden" {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn on_event(&mut self, event: String) {
        self.0.push(event);
    }

    fn on_timeout(&mut self, wait: &&'static str) {
        self.0.push(format!("gave up {wait}"));
    }
}

type Ending = Result<&'static str, RunError<!>>;

async fn played(decisions: &[Decision], repeats: bool) -> (Ending, Vec<String>) {
    let decisions = decisions.iter().cloned().collect();
    let mut log = Log(Vec::new());
    let ending = run(Script { decisions, repeats }, &mut log).await;
    (ending, log.0)
}

#[tokio::test(start_paused = true)]
async fn a_run_waits_for_late_effects_and_for_conditions() {
    let script = [
        Next::Step("a"),
        Next::Step("a"),
        Next::Wait("vote"),
        Next::Step("b"),
        Next::Done("complete"),
    ];
    let (ending, log) = played(&script, false).await;
    assert_eq!(ending, Ok("complete"));
    assert_eq!(log, ["took a", "took b"]);
}

#[tokio::test(start_paused = true)]
async fn a_step_without_an_effect_is_not_repeated() {
    let (ending, log) = played(&[Next::Step("a")], true).await;
    assert_eq!(ending, Err(stalled(&"a")));
    assert_eq!(log, ["took a"]);

    let (ending, log) = played(&[Next::Step("a"), Next::Step("undo a")], true).await;
    assert!(
        matches!(ending, Err(RunError::Stalled { .. })),
        "{ending:?}"
    );
    assert_eq!(log, ["took a", "took undo a"]);
}

#[tokio::test(start_paused = true)]
async fn the_observer_can_stop_a_run_before_a_step() {
    let (ending, log) = played(&[Next::Step("a"), Next::Step("forbidden")], false).await;
    assert_eq!(ending, Err(RunError::Stopped));
    assert_eq!(log, ["took a"]);
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_at_its_deadline_even_if_the_observation_hangs() {
    for repeats in [true, false] {
        let (ending, log) = played(&[Next::Wait("optional")], repeats).await;
        assert_eq!(ending, Ok("without it"));
        assert_eq!(log, ["gave up optional"]);

        let (ending, _) = played(&[Next::Wait("needed")], repeats).await;
        assert_eq!(ending, Err(stalled(&"needed")));
    }
}
