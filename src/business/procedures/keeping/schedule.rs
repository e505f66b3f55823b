//! Says when each task is due: when the facts that it depends on have changed, or after a pause.

use std::collections::BTreeMap;
use std::time::Instant;

use super::decision;

/// The tasks of one kind. `K` names a task, and `F` has its facts.
pub(super) struct Schedule<K, F> {
    turns: BTreeMap<K, Turn<F>>,
    /// Whether tasks are repeated after a pause. A single run would otherwise never end.
    repeats: bool,
}

struct Turn<F> {
    facts: F,
    failures: u32,
    due_at: Instant,
}

impl<K: Ord, F: PartialEq> Schedule<K, F> {
    pub(super) fn new(repeats: bool) -> Self {
        let turns = BTreeMap::new();
        Self { turns, repeats }
    }

    pub(super) fn is_due(&self, task: &K, facts: &F) -> bool {
        let is_due =
            |turn: &Turn<F>| turn.facts != *facts || self.repeats && turn.due_at <= Instant::now();
        self.turns.get(task).is_none_or(is_due)
    }

    /// Records that `task`, which began at `start`, has ended.
    pub(super) fn ended(&mut self, task: K, facts: F, start: Instant, has_failed: bool) {
        let earlier = self.turns.get(&task).map_or(0, |turn| turn.failures);
        let failures = if has_failed { earlier + 1 } else { 0 };
        let pause = decision::pause(failures, start.elapsed(), self.turns.len());

        let turn = Turn {
            facts,
            failures,
            due_at: Instant::now() + pause,
        };
        self.turns.insert(task, turn);
    }

    /// Returns the end of the pause that ends first.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.turns.values().map(|turn| turn.due_at).min()
    }

    pub(super) fn retain(&mut self, is_wanted: impl Fn(&K) -> bool) {
        self.turns.retain(|task, _| is_wanted(task));
    }
}
