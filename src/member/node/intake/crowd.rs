//! Decides whether a small submission waits for the others that are about to arrive.
//!
//! Callers who each wait for their result are answered together, and then submit again one after
//! the other. Taken singly, each of those submissions costs a signature check of its own, a turn of
//! the replica and often a batch. The member therefore counts the callers that it has just answered
//! (the *crowd*), and holds their next submissions until the last one has arrived.
//!
//! A caller can stay away on purpose. That delays the rest of its crowd once, by less than their
//! last request took, and they do not wait again until it has returned in time.
//!
//! Invariants:
//! - A submission waits only if its key was answered together with other requests. Tested by
//!   `a_lone_caller_and_a_stranger_never_wait`.
//! - A submission waits only if the previous crowd has returned in full. Tested by
//!   `nobody_waits_after_a_crowd_has_failed_to_return`.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::Duration;

use consortium_crypto::PublicKey;
use tokio::time::Instant;

/// The callers of a slower request do not form a crowd. Such a request mostly waits for distant
/// members or in a queue, so there is little work to save, and the leader does not wait either.
const SLOW: Duration = Duration::from_millis(50);
/// A crowd has this fraction of its first request's latency to return. The leader waits for about
/// a whole latency, so held submissions still reach the next block if one caller stays away.
const PATIENCE: (u32, u32) = (3, 4);

/// The callers that have just been answered, and have not submitted again.
#[derive(Debug, Default)]
pub(super) struct Crowd {
    /// The number of absent callers for each key. It is bounded by the number of requests that the
    /// member can answer within [`SLOW`].
    absent: HashMap<PublicKey, usize>,
    /// How many callers have joined this crowd, and until when they may return.
    size: usize,
    deadline: Option<Instant>,
    /// Whether the previous crowd has returned in full.
    is_expected: bool,
}

/// What to do with a submission that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// It does not belong to the crowd, so check it alone.
    Stranger,
    /// Hold it, until this time at the latest.
    Early(Instant),
    /// Check it now, together with all that are held.
    Last,
}

impl Crowd {
    /// Records the response to a request of `client`, which `took` this long after its check.
    pub(super) fn answered(&mut self, client: PublicKey, took: Duration, now: Instant) {
        self.expire(now);
        if took >= SLOW {
            return;
        }

        let (parts, of) = PATIENCE;
        self.deadline.get_or_insert(now + took * parts / of);
        *self.absent.entry(client).or_default() += 1;
        self.size += 1;
    }

    /// Records a submission of `client`.
    pub(super) fn arrived(&mut self, client: PublicKey, now: Instant) -> Arrival {
        self.expire(now);
        let Entry::Occupied(mut absent) = self.absent.entry(client) else {
            return Arrival::Stranger;
        };

        *absent.get_mut() -= 1;
        if *absent.get() == 0 {
            absent.remove();
        }
        if self.absent.is_empty() {
            self.end(true);
        }

        match self.deadline {
            Some(deadline) if self.is_expected => Arrival::Early(deadline),
            Some(_) | None => Arrival::Last,
        }
    }

    fn expire(&mut self, now: Instant) {
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            self.end(false);
        }
    }

    fn end(&mut self, has_returned: bool) {
        // A single caller says nothing about those who will later share a block with it.
        if self.size > 1 {
            self.is_expected = has_returned;
        }

        self.absent.clear();
        self.size = 0;
        self.deadline = None;
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::Digest;

    use super::*;

    const LATENCY: Duration = Duration::from_millis(4);

    struct Member {
        crowd: Crowd,
        now: Instant,
    }

    impl Member {
        fn new() -> Self {
            Self {
                crowd: Crowd::default(),
                now: Instant::now(),
            }
        }

        /// Answers one request for each letter in `answered`, and receives one for each letter in
        /// `arriving`. Returns `w` for each that waits, `s` for a stranger, and otherwise `-`.
        fn round(&mut self, took: Duration, answered: &str, arriving: &str) -> String {
            let key = |letter| PublicKey(Digest([letter; 32]));
            self.now += took;
            for letter in answered.bytes() {
                self.crowd.answered(key(letter), took, self.now);
            }

            let arrive = |letter| match self.crowd.arrived(key(letter), self.now) {
                Arrival::Stranger => 's',
                Arrival::Early(deadline) => {
                    assert!(deadline < self.now + took);
                    'w'
                }
                Arrival::Last => '-',
            };
            arriving.bytes().map(arrive).collect()
        }
    }

    #[test]
    fn callers_who_keep_returning_are_checked_together() {
        let mut member = Member::new();
        assert_eq!(member.round(LATENCY, "aabc", "abca"), "----");
        assert_eq!(member.round(LATENCY, "aabc", "cbaa"), "www-");
        assert_eq!(member.round(LATENCY, "aabc", "aaabc"), "wwsw-");
    }

    #[test]
    fn a_lone_caller_and_a_stranger_never_wait() {
        let mut member = Member::new();
        assert_eq!(member.round(LATENCY, "a", "a"), "-");
        assert_eq!(member.round(LATENCY, "av", "a"), "-", "v was a visitor");

        member.round(LATENCY, "bc", "bc");
        assert_eq!(member.round(LATENCY, "bc", "bac"), "ws-");
        assert_eq!(member.round(LATENCY, "a", "a"), "-");
    }

    #[test]
    fn nobody_waits_after_a_crowd_has_failed_to_return() {
        let mut member = Member::new();
        member.round(LATENCY, "abc", "abc");
        assert_eq!(member.round(LATENCY, "abc", "ab"), "ww");
        assert_eq!(member.round(LATENCY, "abc", "abc"), "---");
        assert_eq!(member.round(LATENCY, "abc", "abc"), "ww-");
    }

    #[test]
    fn callers_of_distant_members_do_not_wait() {
        let mut member = Member::new();
        member.round(LATENCY, "ab", "ab");
        assert_eq!(member.round(SLOW, "ab", "ab"), "ss");
    }
}
