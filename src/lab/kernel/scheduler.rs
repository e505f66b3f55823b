//! Decides which thread runs, and moves the clock when none can.
//!
//! A thread runs until it has to wait. It then picks its successor among the threads that are
//! ready, gives that one its turn, and sleeps until it gets a turn again.

use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use libc::{c_int, c_long, pthread_t};

use crate::random::Random;
use crate::state::with_kernel;
use crate::threads::real;

/// The monotonic clock's first value. Programs subtract durations from it, so it is not zero.
const UPTIME: Duration = Duration::from_hours(48);
/// Reading a clock takes this long, so that no two readings are equal.
const TICK: Duration = Duration::from_nanos(100);

/// What a thread is waiting for, apart from its deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    Time,
    Futex { address: usize },
    Readable(RawFd),
    End(pthread_t),
}

/// The permission for one thread to run.
#[derive(Clone, Default)]
pub(crate) struct Turn(Arc<AtomicU32>);

impl Turn {
    pub(crate) fn give(&self) {
        self.0.store(1, Ordering::Release);
        self.futex(libc::FUTEX_WAKE, 1);
    }

    pub(crate) fn take(&self) {
        while self.0.swap(0, Ordering::Acquire) == 0 {
            self.futex(libc::FUTEX_WAIT, 0);
        }
    }

    fn futex(&self, operation: c_int, value: c_long) {
        let address = self.0.as_ptr() as c_long;
        let operation = (operation | libc::FUTEX_PRIVATE_FLAG).into();
        // SAFETY: the address is that of a live atomic, and there is no timeout to read.
        unsafe { real::syscall(libc::SYS_futex, address, operation, value, 0, 0, 0) };
    }
}

#[derive(Clone, Default)]
pub(crate) struct Thread {
    pub(crate) handle: pthread_t,
    pub(crate) process: usize,
    pub(crate) turn: Turn,
}

struct Waiter {
    thread: Thread,
    wait: Wait,
    deadline: Option<Duration>,
}

pub(crate) struct Scheduler {
    pub(crate) running: Thread,
    ready: Vec<Thread>,
    waiters: Vec<Waiter>,
    now: Duration,
    random: Random,
}

impl Scheduler {
    pub(crate) fn new(random: Random) -> Self {
        Self {
            running: Thread::default(),
            ready: Vec::new(),
            waiters: Vec::new(),
            now: UPTIME,
            random,
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.now
    }

    pub(crate) fn tick(&mut self) {
        self.now += TICK;
    }

    pub(crate) fn add(&mut self, thread: Thread) {
        self.ready.push(thread);
    }

    pub(crate) fn is_alive(&self, handle: pthread_t) -> bool {
        let waiting = self.waiters.iter().map(|waiter| &waiter.thread);
        let mut threads = self.ready.iter().chain(waiting);
        threads.any(|thread| thread.handle == handle)
    }

    /// Makes sure that no thread of `process` gets another turn.
    pub(crate) fn remove_process(&mut self, process: usize) {
        self.ready.retain(|thread| thread.process != process);
        self.waiters
            .retain(|waiter| waiter.thread.process != process);
    }

    /// Wakes at most `limit` of the threads that wait for `wait`, and returns their number.
    pub(crate) fn wake(&mut self, wait: Wait, limit: usize) -> usize {
        let before = self.ready.len();
        let woken = self.waiters.extract_if(.., |waiter| waiter.wait == wait);
        self.ready
            .extend(woken.take(limit).map(|waiter| waiter.thread));
        self.ready.len() - before
    }

    /// Chooses the thread that runs next, and returns its turn.
    pub(crate) fn switch(&mut self) -> Turn {
        if self.ready.is_empty() {
            self.wake_readers();
            self.wake_sleepers();
        }
        if self.ready.is_empty() {
            let deadlines = self.waiters.iter().filter_map(|waiter| waiter.deadline);
            self.now = deadlines
                .min()
                .expect("deadlock: all threads wait for ever");
            self.wake_sleepers();
        }

        let index = self.random.below(self.ready.len());
        self.running = self.ready.swap_remove(index);
        self.running.turn.clone()
    }

    fn wake_sleepers(&mut self) {
        let is_due = |waiter: &mut Waiter| waiter.deadline.is_some_and(|time| time <= self.now);
        let woken = self.waiters.extract_if(.., is_due);
        self.ready.extend(woken.map(|waiter| waiter.thread));
    }

    /// Local sockets deliver during the call that sends, so this result does not depend on timing.
    fn wake_readers(&mut self) {
        let mut polls = Vec::new();
        for waiter in &self.waiters {
            if let Wait::Readable(fd) = waiter.wait {
                polls.push(libc::pollfd {
                    fd,
                    events: libc::POLLIN,
                    revents: 0,
                });
            }
        }

        // SAFETY: the pointer and the length are those of the vector.
        unsafe { libc::poll(polls.as_mut_ptr(), polls.len() as libc::nfds_t, 0) };
        for poll in polls.iter().filter(|poll| poll.revents != 0) {
            self.wake(Wait::Readable(poll.fd), 1);
        }
    }
}

/// Lets other threads run until `wait` ends or `deadline` passes. Returns whether it has passed.
pub(crate) fn block(wait: Wait, deadline: Option<Duration>) -> bool {
    let thread = with_kernel(|kernel| kernel.scheduler.running.clone());
    let own_turn = thread.turn.clone();
    let next_turn = with_kernel(|kernel| {
        kernel.scheduler.waiters.push(Waiter {
            thread,
            wait,
            deadline,
        });
        kernel.scheduler.switch()
    });

    if !Arc::ptr_eq(&next_turn.0, &own_turn.0) {
        next_turn.give();
        own_turn.take();
    }
    deadline.is_some_and(|time| time <= with_kernel(|kernel| kernel.scheduler.now))
}
