//! Schedules the requests for forgettable values that this member is missing.
//!
//! Each value is requested from one peer at a time. When all peers have been asked, the next round
//! starts after a pause that doubles each time. At most [`OPEN_MAX`] requests are outstanding. This
//! file does no I/O, which is left to `worker`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_net::PeerId;

/// The maximum number of values that are being fetched at once. A value that does not fit is
/// dropped from the schedule, and a later scan of all keys finds it again.
pub(super) const SOUGHT_MAX: usize = 8192;
/// The maximum number of outstanding requests. The responses total at most 2 MiB, which leaves room
/// for batches in the send queue for bulk data.
pub(super) const OPEN_MAX: usize = 16;
/// The delay before peers are first asked for a value, because its upload may still be on its way.
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// The timeout after which a peer is assumed not to have the value.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// How many times all peers are asked for a value. After that, it is set aside until
/// [`Fetcher::resume`].
const ROUNDS_MAX: u32 = 7;
/// After this many rounds without success, which take some seconds, a value is not merely late.
const ROUNDS_UNTIL_OVERDUE: u32 = 3;
/// The maximum number of values that are set aside. Only a scan of all keys finds further ones.
const SET_ASIDE_MAX: usize = SOUGHT_MAX / 2;

/// A version of a key whose value this member does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lacking {
    pub(super) key: Bytes,
    pub(super) number: u64,
    pub(super) digest: Digest,
}

struct Sought {
    lacking: Lacking,
    round: u32,
    /// The number of peers that have been asked in this round.
    asked: usize,
    is_overdue: bool,
}

/// The schedule of the values that are being fetched.
#[derive(Default)]
pub(super) struct Fetcher {
    sought: BTreeMap<Digest, Sought>,
    /// The values that are waiting for their next request, ordered by its time.
    due: BTreeSet<(Instant, Digest)>,
    /// The outstanding requests, each with its peer and deadline.
    open: BTreeMap<Digest, (PeerId, Instant)>,
    /// The values that no peer had, for example because a writer before format 7 never
    /// uploaded them.
    set_aside: BTreeMap<Digest, Lacking>,
    /// Whether a missing value has been dropped from the schedule since this flag was last reset.
    pub(super) has_left_out: bool,
}

impl Fetcher {
    /// Starts fetching a missing value if the schedule has room for it.
    pub(super) fn seek(&mut self, now: Instant, lacking: Lacking) {
        let digest = lacking.digest;
        if let Some(sought) = self.sought.get_mut(&digest) {
            sought.lacking = lacking;
        } else if self.sought.len() < SOUGHT_MAX {
            let sought = Sought {
                lacking,
                round: 0,
                asked: 0,
                is_overdue: self.set_aside.remove(&digest).is_some(),
            };
            self.sought.insert(digest, sought);
            self.due.insert((now + FIRST_PAUSE, digest));
        } else {
            self.has_left_out = true;
        }
    }

    /// Starts fetching the values that have been set aside again.
    pub(super) fn resume(&mut self, now: Instant) {
        for lacking in Vec::from_iter(self.set_aside.values().cloned()) {
            self.seek(now, lacking);
        }
    }

    /// Returns the values that the peers have failed to provide several times.
    pub(super) fn overdue(&self) -> impl Iterator<Item = &Lacking> {
        let sought = self.sought.values().filter(|sought| sought.is_overdue);
        let sought = sought.map(|sought| &sought.lacking);
        sought.chain(self.set_aside.values())
    }

    /// Returns whether no value is known to be missing.
    pub(super) fn is_idle(&self) -> bool {
        self.sought.is_empty() && self.set_aside.is_empty() && !self.has_left_out
    }

    /// Returns the number of values that are being fetched.
    pub(super) fn count(&self) -> usize {
        self.sought.len()
    }

    /// Handles a response from the peer `from`, and returns whether we had asked that peer for the
    /// value with this `digest`. If so, the next peer is asked without delay, unless the caller
    /// reports that the response contained the value by calling `found`.
    pub(super) fn answered(&mut self, now: Instant, from: &PeerId, digest: &Digest) -> bool {
        let is_asked = self.open.get(digest).is_some_and(|(peer, _)| peer == from);
        if is_asked {
            self.open.remove(digest);
            self.due.insert((now, *digest));
        }
        is_asked
    }

    /// Stops fetching the value with this `digest`. `now` must be the time that was just passed to
    /// `answered`, because `answered` scheduled the next request under that time.
    pub(super) fn found(&mut self, now: Instant, digest: &Digest) {
        self.due.remove(&(now, *digest));
        self.sought.remove(digest);
    }

    /// Returns the requests to send now. `is_lacking` checks whether a value is still needed.
    pub(super) fn questions(
        &mut self,
        now: Instant,
        peers: &[PeerId],
        is_lacking: impl Fn(&Lacking) -> bool,
    ) -> Vec<(PeerId, Lacking)> {
        let late = self.open.extract_if(.., |_, (_, until)| *until <= now);
        self.due.extend(late.map(|(digest, _)| (now, digest)));

        let mut questions = Vec::new();
        while self.open.len() < OPEN_MAX
            && let Some((at, digest)) = self.due.first().copied().filter(|(at, _)| *at <= now)
        {
            self.due.remove(&(at, digest));
            let sought = self
                .sought
                .get_mut(&digest)
                .expect("every scheduled request must have an entry in `sought`");

            if !is_lacking(&sought.lacking) {
                self.sought.remove(&digest);
            } else if sought.asked < peers.len() {
                // Start at a peer that depends on the digest, to spread the load.
                let peer = peers[(usize::from(digest.0[0]) + sought.asked) % peers.len()];
                sought.asked += 1;
                self.open.insert(digest, (peer, now + ANSWER_LIMIT));
                questions.push((peer, sought.lacking.clone()));
            } else if sought.round + 1 < ROUNDS_MAX {
                sought.round += 1;
                sought.is_overdue |= sought.round >= ROUNDS_UNTIL_OVERDUE;
                sought.asked = 0;
                let pause = FIRST_PAUSE * (1 << sought.round);
                self.due.insert((now + pause, digest));
            } else {
                if self.set_aside.len() < SET_ASIDE_MAX {
                    self.set_aside.insert(digest, sought.lacking.clone());
                } else {
                    self.has_left_out = true;
                }
                self.sought.remove(&digest);
            }
        }

        questions
    }
}
