//! Keeps old certified states in memory, so that all pages of one query come from the same state.
//!
//! At most [`HELD_MAX`] states are held, and each expires [`HELD_FOR`] after its last use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use consortium_application::Reader;
use consortium_committee::Height;
use consortium_datadir::store::proofs::Certified;

/// The maximum number of old states that are kept for paginated queries. An old state costs memory,
/// because it keeps the old version of every entry that has changed since. At the limit, a new
/// query's state is not kept, so that new readers cannot evict the states that others are still
/// reading.
const HELD_MAX: usize = 8;
/// How long a state is held after a page was last read from it.
pub(crate) const HELD_FOR: Duration = Duration::from_secs(30);
/// The longest time for which a state is held, so that a reader cannot retain it indefinitely.
const HELD_MOST: Duration = Duration::from_secs(600);

/// The states for which a reader may still request another page, by height.
#[derive(Default)]
pub(crate) struct HeldStates(Mutex<BTreeMap<Height, Held>>);

/// A state that is kept for a paginated query, with the times at which its first and its latest
/// page were read.
struct Held {
    state: State,
    first: Instant,
    newest: Instant,
}

/// A certified state of the application.
#[derive(Clone)]
pub struct State {
    /// The block whose header has the state's root, with its certificate.
    pub certified: Certified,
    /// The state itself.
    pub reader: Arc<dyn Reader>,
}

impl HeldStates {
    /// Drops the expired states and returns the remaining states.
    fn held(&self) -> MutexGuard<'_, BTreeMap<Height, Held>> {
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        held.retain(|_, state| {
            state.newest.elapsed() < HELD_FOR && state.first.elapsed() < HELD_MOST
        });
        held
    }

    /// Returns the state at `height`, if it is still held.
    pub(crate) fn get(&self, height: Height) -> Option<State> {
        Some(self.held().get(&height)?.state.clone())
    }

    /// Holds `state` or extends its lifetime. Returns whether it was newly added.
    pub(crate) fn hold(&self, state: State) -> bool {
        let height = state.certified.header.height;
        let now = Instant::now();
        let mut held = self.held();

        if let Some(known) = held.get_mut(&height) {
            known.newest = now;
            return false;
        }
        if held.len() >= HELD_MAX {
            return false;
        }

        let entry = Held {
            state,
            first: now,
            newest: now,
        };
        held.insert(height, entry);
        true
    }
}
