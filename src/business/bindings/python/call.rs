//! Starts a call of the Rust client, and waits for its result.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use consortium_bindings::{Error, Task, Value};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

use crate::inbox::Inbox;
use crate::process::ProcessLocal;
use crate::value::{Handle, from_python, settle};

/// How often a waiting thread lets Python handle signals. A person does not notice this delay after
/// pressing Ctrl-C.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(50);

/// Makes a call that needs no network.
#[pyfunction]
pub(crate) fn call_now<'py>(
    target: Option<&Handle>,
    method: &str,
    arguments: &Bound<'py, PyAny>,
) -> PyResult<Bound<'py, PyAny>> {
    let py = arguments.py();
    let target = target.map(|handle| handle.0.get()).transpose()?;
    let arguments = from_python(arguments, 0)?;
    // Loading a protected key runs a command, during which other threads may continue.
    let outcome = py.detach(|| consortium_bindings::call(target, method, arguments));
    settle(py, outcome)
}

/// A call that has started. Dropping it cancels it.
#[pyclass(frozen, module = "consortium._native")]
pub(crate) struct Call(ProcessLocal<Running>);

struct Running {
    task: Task,
    slot: Arc<Slot>,
}

#[derive(Default)]
struct Slot {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    has_ended: bool,
    /// It is `None` again after `result`.
    outcome: Option<Result<Value, Error>>,
    /// Where to post which number when the call ends.
    watcher: Option<(Inbox, u64)>,
}

#[pymethods]
impl Call {
    #[new]
    fn new(target: Option<&Handle>, method: &str, arguments: &Bound<'_, PyAny>) -> PyResult<Self> {
        let target = target.map(|handle| handle.0.get()).transpose()?;
        let arguments = from_python(arguments, 0)?;

        let slot = Arc::new(Slot::default());
        let filled = Arc::clone(&slot);
        let done = Box::new(move |outcome| filled.fill(outcome));
        let task = consortium_bindings::start(target, method, arguments, done);
        Ok(Self(ProcessLocal::new(Running { task, slot })))
    }

    /// Blocks until the call has ended. It continues if a signal handler raises an exception.
    fn wait(&self, py: Python<'_>) -> PyResult<()> {
        let slot = &self.0.get()?.slot;
        while !py.detach(|| slot.wait(SIGNAL_INTERVAL)) {
            py.check_signals()?;
        }
        Ok(())
    }

    /// Has `number` posted to `inbox` once the call has ended. It replaces an earlier request.
    fn watch(&self, inbox: &Inbox, number: u64) -> PyResult<()> {
        let mut state = self.0.get()?.slot.state();
        if state.has_ended {
            inbox.post(number);
        } else {
            state.watcher = Some((inbox.clone(), number));
        }
        Ok(())
    }

    /// Returns the result of a call that has ended, or raises `Failure`. It can be called once.
    fn result<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let outcome = self.0.get()?.slot.state().outcome.take();
        match outcome {
            Some(outcome) => settle(py, outcome),
            None => Err(PyRuntimeError::new_err("the call has no result")),
        }
    }

    /// Stops the call. A write that has been sent may still execute.
    fn cancel(&self) {
        if let Ok(running) = self.0.get() {
            running.task.cancel();
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.slot.state().has_ended {
            self.task.cancel();
        }
    }
}

impl Slot {
    fn fill(&self, outcome: Result<Value, Error>) {
        let mut state = self.state();
        state.has_ended = true;
        state.outcome = Some(outcome);
        let watcher = state.watcher.take();
        drop(state);

        match watcher {
            Some((inbox, number)) => inbox.post(number),
            None => self.ended.notify_all(),
        }
    }

    /// Returns whether the call has ended within `limit`.
    fn wait(&self, limit: Duration) -> bool {
        let waited = self
            .ended
            .wait_timeout_while(self.state(), limit, |state| !state.has_ended);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.has_ended
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
