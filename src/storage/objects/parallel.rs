//! Sends several requests to a store at once.
//!
//! Each request to a cloud takes tens of milliseconds, however small its object is, so a reader
//! that needs many objects must not wait for one after another.
//!
//! Invariants:
//! - A [`ReadAhead`] holds at most [`WINDOW_BYTES`], or else one object, even if objects are larger
//!   than announced. Tested by `reading_ahead_is_bounded_and_changes_no_result`.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bytes::Bytes;

use super::{Listed, Objects, ObjectsError};

/// The number of requests that are sent at once.
pub const PARALLEL_REQUESTS: usize = 16;
/// The number of objects that are read ahead. It bounds the waste if the reader stops early.
const WINDOW_OBJECTS: usize = 4 * PARALLEL_REQUESTS;
/// The total size of the objects that are read ahead.
const WINDOW_BYTES: u64 = 16 << 20;

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// The number of operations for which this thread has waited one after another.
    pub(super) static ROUND_TRIPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Applies `request` to all items on up to [`PARALLEL_REQUESTS`] threads, and returns the results
/// in order. They are all in memory at the end, so pass a long list in parts.
///
/// # Errors
///
/// Returns the error of the first item that failed. Some later items may not have been tried.
pub fn in_parallel<I: Sync, T: Send, E: Send>(
    items: &[I],
    request: impl Fn(&I) -> Result<T, E> + Sync,
) -> Result<Vec<T>, E> {
    #[cfg(any(test, feature = "testing"))]
    let longest = std::sync::atomic::AtomicU64::new(0);

    let request_all = |share: &[I]| {
        let results: Result<Vec<T>, E> = share.iter().map(&request).collect();
        #[cfg(any(test, feature = "testing"))]
        longest.fetch_max(ROUND_TRIPS.get(), Ordering::Relaxed);
        results
    };

    let results = thread::scope(|scope| {
        let threads: Vec<_> = items
            .chunks(items.len().div_ceil(PARALLEL_REQUESTS).max(1))
            .map(|share| scope.spawn(|| request_all(share)))
            .collect();

        let mut results = Vec::new();
        for thread in threads {
            results.extend(thread.join().expect("a request must not panic")?);
        }
        Ok(results)
    });

    #[cfg(any(test, feature = "testing"))]
    ROUND_TRIPS.set(ROUND_TRIPS.get() + longest.into_inner());
    results
}

/// Reads objects in an order that is known beforehand, and fetches several of them at once.
///
/// The plan is only a hint. A reader may skip planned objects, and may ask for others.
#[derive(Default)]
pub struct ReadAhead {
    planned: VecDeque<Listed>,
    fetched: VecDeque<(String, Option<Result<Bytes, ObjectsError>>)>,
}

impl ReadAhead {
    /// Plans to read `objects` in this order. A size may be an estimate, but an object that exceeds
    /// it takes a request of its own.
    pub fn new(objects: impl IntoIterator<Item = Listed>) -> Self {
        Self {
            planned: objects.into_iter().collect(),
            fetched: VecDeque::new(),
        }
    }

    /// Like [`Objects::get`], and gives up the planned objects before `name`.
    ///
    /// # Errors
    ///
    /// Fails like [`Objects::get`]. A failure to read another object is not reported.
    pub fn get(&mut self, objects: &Objects, name: &str, most: u64) -> Result<Bytes, ObjectsError> {
        if self.position(name).is_none()
            && let Some(skipped) = self.planned.iter().position(|next| next.name == name)
            && self.planned[skipped].bytes <= most
        {
            self.planned.drain(..skipped);
            self.fetch_window(objects);
        }

        let Some(skipped) = self.position(name) else {
            return objects.get(name, most);
        };
        self.fetched.drain(..skipped);

        match self.fetched.pop_front().and_then(|(_, result)| result) {
            Some(Ok(bytes)) if bytes.len() as u64 > most => Err(ObjectsError::TooLong {
                name: name.into(),
                got: bytes.len() as u64,
                most,
            }),
            Some(Err(ObjectsError::TooLong { .. })) | None => objects.get(name, most),
            Some(result) => result,
        }
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.fetched.iter().position(|(fetched, _)| fetched == name)
    }

    fn fetch_window(&mut self, objects: &Objects) {
        self.fetched.clear();

        let mut window = Vec::new();
        let mut bytes = 0_u64;
        while window.len() < WINDOW_OBJECTS
            && let Some(next) = self.planned.front()
            && (window.is_empty() || bytes.saturating_add(next.bytes) <= WINDOW_BYTES)
        {
            bytes = bytes.saturating_add(next.bytes);
            window.extend(self.planned.pop_front());
        }

        // A store that is down would otherwise make each thread wait for several timeouts.
        let is_down = AtomicBool::new(false);
        let Ok(results) = in_parallel(&window, |object| {
            if is_down.load(Ordering::Relaxed) {
                return Ok::<_, !>(None);
            }

            let result = objects.get(&object.name, object.bytes);
            if matches!(result, Err(ObjectsError::Failed { .. })) {
                is_down.store(true, Ordering::Relaxed);
            }
            Ok(Some(result))
        });

        let names = window.into_iter().map(|object| object.name);
        self.fetched = names.zip(results).collect();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    fn listed(number: usize, bytes: u64) -> Listed {
        let name = format!("pieces/{number:04}");
        Listed { name, bytes }
    }

    #[test]
    fn planned_objects_are_requested_at_the_same_time() {
        let mut objects = Objects::in_memory(1).remove(0);
        let plan = Vec::from_iter((0..2 * WINDOW_OBJECTS).map(|number| listed(number, 11)));
        for Listed { name, .. } in &plan {
            objects.create(name, name.clone().into()).unwrap();
        }

        // No request is answered before all of its round have been sent.
        let all_sent = Barrier::new(PARALLEL_REQUESTS);
        objects.tell_before(move |_, _| {
            all_sent.wait();
        });

        let before = Objects::round_trips();
        let mut ahead = ReadAhead::new(plan.clone());
        for Listed { name, .. } in &plan {
            assert_eq!(ahead.get(&objects, name, 99).unwrap(), name.as_bytes());
        }
        assert_eq!(Objects::round_trips() - before, 8);
    }

    #[test]
    fn reading_ahead_is_bounded_and_changes_no_result() {
        let objects = Objects::in_memory(1).remove(0);
        for number in [0, 1, 2, 4, 5, 6, 9] {
            objects
                .create(&listed(number, 0).name, "12345".into())
                .unwrap();
        }

        // Object 1 is skipped, 2 has grown, 3 is gone, and 9 was not planned.
        let sizes = [5, 5, 4, 5, 5, WINDOW_BYTES, 5];
        let mut ahead = ReadAhead::new((0..).zip(sizes).map(|(at, bytes)| listed(at, bytes)));
        for (number, most, held) in [
            (0, 5, 3),
            (2, 5, 2),
            (9, 5, 2),
            (3, 5, 1),
            (4, 4, 0),
            (5, WINDOW_BYTES, 0),
            (0, 5, 0),
            (6, 5, 0),
        ] {
            let name = listed(number, 0).name;
            let read = ahead.get(&objects, &name, most);
            assert_eq!(
                format!("{read:?}"),
                format!("{:?}", objects.get(&name, most))
            );

            let results = ahead.fetched.iter().flat_map(|(_, result)| result);
            let within_plan = results.filter(|it| !matches!(it, Err(ObjectsError::TooLong { .. })));
            assert_eq!(within_plan.count(), held, "after object {number}");
        }
    }
}
