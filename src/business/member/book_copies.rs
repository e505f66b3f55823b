//! Counts the closed books of which too few current members hold a copy.
//!
//! Every status request needs these numbers, and a ledger can have thousands of closings. The
//! result is therefore kept for as long as the state is the same. On a busy ledger, it is also kept
//! for a multiple of the time that counting took, which is a few milliseconds if there are few.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use consortium_application::Reader;
use consortium_records::Phase;
use consortium_records::closed::Source;

/// For how long a count is used after the state has changed, as a multiple of the time it took.
const REST_FACTOR: u32 = 20;
/// The limit for that time, in case the machine has stalled during a count.
const REST_MAX: Duration = Duration::from_secs(10);

/// The books that the members have begun to drop, and that have fewer than f + 1 copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shortage {
    pub(crate) books: usize,
    /// How many of them have no copy at all.
    pub(crate) without_copy: usize,
    /// How many of them this member does not hold.
    pub(crate) not_held: usize,
    pub(crate) copies_needed: usize,
    /// The number of books that have enough copies, none of which is this member's.
    pub(crate) only_elsewhere: usize,
}

struct Counted {
    height: u64,
    voters: BTreeSet<Arc<str>>,
    rests_until: Instant,
    shortage: Shortage,
}

/// The last count.
#[derive(Default)]
pub(crate) struct BookCopies(Mutex<Option<Counted>>);

impl BookCopies {
    /// Returns the shortage in `state`, as the member `own` sees it. Only the copies of `voters`
    /// count, so those of a member that has left, or that a successor ledger lacks, do not.
    pub(crate) fn shortage(
        &self,
        state: &dyn Reader,
        voters: BTreeSet<Arc<str>>,
        own: &str,
    ) -> Shortage {
        // Requests that arrive during a count wait for it, instead of repeating it.
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let started = Instant::now();
        if let Some(last) = &*last
            && last.voters == voters
            && (last.height == state.height() || started < last.rests_until)
        {
            return last.shortage;
        }

        let shortage = count(state, &voters, own);
        *last = Some(Counted {
            height: state.height(),
            voters,
            rests_until: started + REST_MAX.min(started.elapsed() * REST_FACTOR),
            shortage,
        });
        shortage
    }
}

fn count(state: &dyn Reader, voters: &BTreeSet<Arc<str>>, own: &str) -> Shortage {
    let mut shortage = Shortage::default();
    for closing in Source::of(state).iter().flat_map(Source::closings) {
        if closing.phase < Phase::Dropping {
            continue;
        }

        let consent = closing.consent(voters);
        let mut confirmations = closing.confirmations.iter();
        let is_held = confirmations.any(|copy| copy.member == own && copy.location.is_some());
        if consent.copies >= consent.copies_needed {
            shortage.only_elsewhere += usize::from(!is_held);
            continue;
        }

        shortage.books += 1;
        shortage.without_copy += usize::from(consent.copies == 0);
        shortage.not_held += usize::from(!is_held);
        shortage.copies_needed = consent.copies_needed;
    }
    shortage
}
