//! Replaces `workers.rs` without the feature `workers`, and runs every job on the calling thread.

/// Calls `run`. This build has no workers, so `count` has no effect.
pub fn with_workers<T>(_count: usize, run: impl FnOnce() -> T) -> T {
    run()
}

pub(crate) fn count(_changes: usize) -> usize {
    1
}

pub(crate) fn join<A, B>(
    _changes: usize,
    first: impl FnOnce() -> A,
    second: impl FnOnce() -> B,
) -> (A, B) {
    (first(), second())
}

pub(crate) fn map<P, T>(_changes: usize, parts: Vec<P>, job: impl Fn(P) -> T) -> Vec<T> {
    parts.into_iter().map(job).collect()
}

pub(crate) fn drop_later(_changes: usize, job: impl FnOnce()) {
    job();
}
