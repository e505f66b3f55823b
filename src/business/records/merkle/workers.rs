//! Spreads the work of a large block over the machine's cores.
//!
//! Operations execute one at a time, but most of a block's time goes into rewriting and hashing
//! independent parts of the Merkle trees. The applications of a process share one pool of threads
//! for that. Waking a thread costs as much as several changes do, so a small block stays on the
//! calling thread, and so does everything on a small machine. Rayon's usual environment variable,
//! `RAYON_NUM_THREADS`, overrides the number of workers.
//!
//! A job may wait for the disk. If it unwinds, so does the call that started it. A worker that
//! waits for its jobs runs others in the meantime, so never call these functions under a lock.

use std::cell::RefCell;
use std::sync::{Arc, LazyLock};

use rayon::iter::{IntoParallelIterator, ParallelIterator};
use rayon::{ThreadPool, ThreadPoolBuilder};

/// The smallest number of changed keys or rows that is worth waking the workers for.
const CHANGES_MIN: usize = if cfg!(test) { 4 } else { 64 };
/// With fewer cores, a member's other threads already keep all of them busy.
const CORES_MIN: usize = 3;
/// With more workers, a block would mostly wait for its operations, which execute serially.
const WORKERS_MAX: usize = 8;

/// The worker threads, or `None` if the calling thread does all the work.
type Pool = Option<Arc<ThreadPool>>;

static SHARED: LazyLock<Pool> = LazyLock::new(|| {
    // Unit tests count the work of their own thread, so they get workers only if they ask.
    if cfg!(test) {
        return None;
    }
    if let Ok(Ok(count @ 1..)) = std::env::var("RAYON_NUM_THREADS").map(|text| text.parse()) {
        return start(count);
    }

    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if cores < CORES_MIN {
        return None;
    }
    start(cores.min(WORKERS_MAX))
});

thread_local! {
    /// The pool that replaces the shared one during [`with_workers`].
    static FORCED: RefCell<Option<Pool>> = const { RefCell::new(None) };
}

fn start(count: usize) -> Pool {
    if count < 2 {
        return None;
    }

    let builder = ThreadPoolBuilder::new().num_threads(count);
    match builder
        .thread_name(|index| format!("state-{index}"))
        .build()
    {
        Ok(pool) => Some(Arc::new(pool)),
        Err(error) => {
            tracing::warn!(%error, "cannot start worker threads, so blocks execute on one core");
            None
        }
    }
}

fn pool() -> Pool {
    let forced = FORCED.with_borrow(Clone::clone);
    forced.unwrap_or_else(|| SHARED.clone())
}

fn is_worker() -> bool {
    rayon::current_thread_index().is_some()
}

/// Calls `run`, during which the blocks that this thread executes use `count` workers, however many
/// cores the machine has. This is for tests and measurements.
pub fn with_workers<T>(count: usize, run: impl FnOnce() -> T) -> T {
    let before = FORCED.replace(Some(start(count)));
    let result = run();
    FORCED.set(before);
    result
}

/// Returns how many threads share the work for this many `changes`. One means the calling thread.
pub(crate) fn count(changes: usize) -> usize {
    if changes < CHANGES_MIN {
        return 1;
    }
    if is_worker() {
        return rayon::current_num_threads();
    }
    pool().map_or(1, |pool| pool.current_num_threads())
}

fn on_worker<T: Send>(job: impl FnOnce() -> T + Send) -> T {
    if !is_worker()
        && let Some(pool) = pool()
    {
        return pool.install(job);
    }
    job()
}

/// Runs two jobs that together deal with this many `changes`, and returns their results.
pub(crate) fn join<A: Send, B: Send>(
    changes: usize,
    first: impl FnOnce() -> A + Send,
    second: impl FnOnce() -> B + Send,
) -> (A, B) {
    if count(changes) == 1 {
        return (first(), second());
    }
    on_worker(|| rayon::join(first, second))
}

/// Runs `job` for each of `parts`, which together have this many `changes`, and returns the results
/// in the same order.
pub(crate) fn map<P: Send, T: Send>(
    changes: usize,
    parts: Vec<P>,
    job: impl Fn(P) -> T + Send + Sync,
) -> Vec<T> {
    if parts.len() < 2 || count(changes) == 1 {
        return parts.into_iter().map(job).collect();
    }
    on_worker(|| parts.into_par_iter().map(job).collect())
}

/// Runs `job`, which frees what this many `changes` have replaced, without waiting for it. Workers
/// start it before the jobs of any later block, so such jobs cannot pile up.
pub(crate) fn drop_later(changes: usize, job: impl FnOnce() + Send + 'static) {
    if count(changes) > 1
        && !is_worker()
        && let Some(pool) = pool()
    {
        return pool.spawn(job);
    }
    job();
}
