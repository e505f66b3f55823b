//! Decides which thread runs the driver's next turn.
//!
//! A block passes through each member's replica about ten times. Waking the `replica` thread each
//! time costs more than most of these turns. If no turn is running, the thread that brings an input
//! therefore runs one: the network's thread for a vote, a verifier for a batch, the log's thread
//! for a completed sync, and the executor for a block's results. The `replica` thread wakes for
//! timers, and takes over when inputs arrive faster than the turns handle them, so that the other
//! threads can work in parallel with it.
//!
//! Invariants:
//! - One turn runs at a time, and every queued input is seen by a turn. Enforced by `Turns`.
//! - A turn never syncs the log or runs the application, so neither can delay a timer or the
//!   network. It does sync a small file on rare occasions, such as an upgrade or our removal.
//!   Tested by `a_stalled_log_stops_neither_timers_nor_the_network`.
//! - Only the `replica` thread waits for a turn or for the notifier's queue. Any thread that runs a
//!   turn would wait if the queue of the log, the executor or another worker were full. Enforced by
//!   `help_with_turns`. Enforced by `pass_deferred`.
//! - No turn starts after the driver has found a reason to stop. Asserted in `turn`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Mutex, TryLockError};
use std::time::Duration;

use consortium_host::save_barrier::LINGER;
use consortium_machine::{Span, Time};
use consortium_storage::LogError;

use super::{Drained, Driver, Sources};
use crate::threads::wakeup::{SharedWork, Wakeup};

/// The maximum number of inputs in a turn of the `replica` thread.
const TURN_INPUTS_MAX: usize = 512;
/// The maximum number of inputs in a turn of another thread, which has its own work to return to.
const HELP_INPUTS_MAX: usize = 64;
/// How many turns in a row another thread runs on a quiet ledger, before it leaves the rest to the
/// `replica` thread. Under load it runs only one.
const HELP_TURNS_MAX: usize = 4;
/// The longest time for which the `replica` thread sleeps.
const SLEEP_MAX: Span = Span::from_ms(500);

/// The thread that runs a turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Runner {
    /// The `replica` thread.
    Owner,
    /// A thread that has brought an input.
    Helper,
}

impl Runner {
    pub(super) fn inputs_max(self) -> usize {
        match self {
            Runner::Owner => TURN_INPUTS_MAX,
            Runner::Helper => HELP_INPUTS_MAX,
        }
    }
}

/// The driver, as the threads that take turns share it.
struct Turns {
    /// `None` once the driver has stopped.
    state: Mutex<Option<State>>,
    /// Whether an input may have been queued since the current turn started.
    has_input: AtomicBool,
    is_quiet: AtomicBool,
    wakeup: Arc<Wakeup>,
}

struct State {
    driver: Driver,
    sources: Sources,
    /// When the `replica` thread will next wake by itself.
    wakes_at: Time,
    /// Whether another thread has run a turn since the `replica` thread last went to sleep. Most
    /// turns set a deadline [`LINGER`] ahead, and would have to wake a thread that sleeps longer.
    was_helped: bool,
    /// The reason to stop, if a turn has found one. No other thread runs a turn while it is set.
    outcome: Option<Result<(), LogError>>,
}

impl Driver {
    /// Runs until it is told to stop. If the log fails, it returns the error without releasing any
    /// output that was waiting for the log.
    pub(crate) fn run(mut self, sources: Sources, wakeup: &Arc<Wakeup>) -> Result<(), LogError> {
        wakeup.own();
        self.start();

        let turns = Arc::new(Turns {
            state: Mutex::new(Some(State {
                driver: self,
                sources,
                wakes_at: Time(0),
                was_helped: false,
                outcome: None,
            })),
            has_input: AtomicBool::new(false),
            is_quiet: AtomicBool::new(false),
            wakeup: Arc::clone(wakeup),
        });
        let shared: Arc<dyn SharedWork> = turns.clone();
        wakeup.share(Arc::downgrade(&shared));

        let _stop = Stop(&turns);
        loop {
            match turns.own_turn() {
                Next::Turn => {}
                Next::Sleep(_) if turns.has_missed_input() => {}
                Next::Sleep(sleep) => std::thread::park_timeout(sleep),
                Next::Stop(outcome) => return outcome,
            }
        }
    }
}

/// The next action of the `replica` thread after a turn.
enum Next {
    Turn,
    Sleep(Duration),
    Stop(Result<(), LogError>),
}

/// Drops the driver on the `replica` thread, even after a panic. Dropping it waits for the log's
/// thread, so that thread must not be the one to do it.
struct Stop<'a>(&'a Turns);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        let state = match self.0.state.lock() {
            Ok(mut state) => state.take(),
            Err(poisoned) => poisoned.into_inner().take(),
        };
        drop(state);
    }
}

impl Turns {
    /// Runs a turn on the `replica` thread.
    fn own_turn(&self) -> Next {
        let mut state = self
            .state
            .lock()
            .expect("an earlier turn must not have panicked");
        let state = state.as_mut().expect("only this thread stops the driver");

        let drained = match state.outcome.take() {
            Some(outcome) => outcome.map(|()| Drained::End),
            None => self.turn(state, Runner::Owner),
        };
        if matches!(drained, Ok(Drained::End) | Err(_)) {
            // The driver is unlocked for a moment before it is dropped.
            state.outcome = Some(Ok(()));
        }

        match drained {
            Ok(Drained::Some | Drained::More) => {
                state.wakes_at = Time(0);
                Next::Turn
            }
            Ok(Drained::Nothing) => {
                let clock = state.driver.clock;
                let is_active = std::mem::take(&mut state.was_helped);
                let latest = clock.now() + if is_active { LINGER } else { SLEEP_MAX };
                state.wakes_at = state.driver.deadline().map_or(latest, |at| at.min(latest));
                Next::Sleep(clock.until(state.wakes_at))
            }
            Ok(Drained::End) => {
                state.driver.stop();
                Next::Stop(Ok(()))
            }
            Err(error) => Next::Stop(Err(error)),
        }
    }

    fn turn(&self, state: &mut State, runner: Runner) -> Result<Drained, LogError> {
        assert!(state.outcome.is_none(), "no turn may follow a stop");

        self.has_input.swap(false, Ordering::SeqCst);
        let drained = state.driver.turn(&state.sources, runner);
        let is_quiet = state.driver.ports.is_quiet && !matches!(drained, Ok(Drained::More));
        self.is_quiet.store(is_quiet, Ordering::Relaxed);
        drained
    }

    /// Returns whether an input arrived during the last turn. Its sender found the driver locked,
    /// and relies on the caller, which has just unlocked it.
    fn has_missed_input(&self) -> bool {
        fence(Ordering::SeqCst);
        self.has_input.load(Ordering::SeqCst)
    }

    /// Runs turns on the calling thread. Returns false if the `replica` thread must continue.
    fn help_with_turns(&self) -> bool {
        for _ in 0..HELP_TURNS_MAX {
            self.has_input.store(true, Ordering::SeqCst);
            fence(Ordering::SeqCst);
            let mut locked = match self.state.try_lock() {
                Ok(locked) => locked,
                Err(TryLockError::WouldBlock) => return true,
                Err(TryLockError::Poisoned(_)) => return false,
            };
            let Some(state) = locked.as_mut().filter(|state| state.outcome.is_none()) else {
                return false;
            };

            let drained = self.turn(state, Runner::Helper);
            let must_hand_over = !matches!(drained, Ok(Drained::Some | Drained::Nothing));
            match drained {
                Ok(Drained::Some | Drained::Nothing | Drained::More) => {}
                Ok(Drained::End) => state.outcome = Some(Ok(())),
                Err(error) => state.outcome = Some(Err(error)),
            }

            state.was_helped = true;
            let sooner = state.driver.deadline().filter(|at| *at < state.wakes_at);
            state.wakes_at = sooner.unwrap_or(state.wakes_at);
            drop(locked);

            if sooner.is_some() {
                self.wakeup.wake();
            }
            if must_hand_over || !self.has_missed_input() {
                return !must_hand_over;
            }
            if !self.is_light() {
                break;
            }
        }
        false
    }
}

impl SharedWork for Turns {
    fn is_light(&self) -> bool {
        self.is_quiet.load(Ordering::Relaxed)
    }

    fn help(&self) {
        // A panic poisons the lock. The `replica` thread then panics too, which stops the member.
        if !catch_unwind(AssertUnwindSafe(|| self.help_with_turns())).unwrap_or(false) {
            self.wakeup.wake();
        }
    }
}
