//! Which member is asked for which value that is lacking here, and when.
//!
//! In: lacking values, answers, the time, who is connected. Out: questions.
//! Holds: at most [`OPEN_MAX`] questions are open; a value is asked of one member after the other,
//! and each round waits twice as long as the one before. Elsewhere: frames and files (`worker`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::crypto::Digest;
use crate::net::PeerId;

/// Values that are sought at a time; further ones are found again by a look at all keys.
pub(super) const SOUGHT_MAX: usize = 8192;
/// Questions without an answer: their values are 2 MiB at most, beside the batches in a lane.
pub(super) const OPEN_MAX: usize = 16;
/// Before the first round: the client that wrote the value is probably bringing it.
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// After this a member that is silent counts as one that lacks the value.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// Rounds after which a value is left to the next look at all keys.
pub(super) const ROUNDS_MAX: u32 = 7;

/// A version whose bytes are lacking.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lacking {
    pub(super) key: Bytes,
    pub(super) number: u64,
    pub(super) digest: Digest,
}

struct Sought {
    lacking: Lacking,
    round: u32,
    /// Members that were asked in this round.
    asked: usize,
}

/// The values that are sought.
#[derive(Default)]
pub(super) struct Fetcher {
    sought: BTreeMap<Digest, Sought>,
    /// Who waits for its turn, by when that is.
    due: BTreeSet<(Instant, Digest)>,
    /// Who was asked for what, and until when.
    open: BTreeMap<Digest, (PeerId, Instant)>,
    /// Whether a lacking value is not sought, since this was last reset.
    pub(super) has_left_out: bool,
}

impl Fetcher {
    /// Seeks `lacking`, where there is room.
    pub(super) fn seek(&mut self, now: Instant, lacking: Lacking) {
        let digest = lacking.digest;
        if let Some(sought) = self.sought.get_mut(&digest) {
            sought.lacking = lacking;
        } else if self.sought.len() < SOUGHT_MAX {
            let sought = Sought {
                lacking,
                round: 0,
                asked: 0,
            };
            self.sought.insert(digest, sought);
            self.due.insert((now + FIRST_PAUSE, digest));
        } else {
            self.has_left_out = true;
        }
    }

    /// How many are sought.
    pub(super) fn count(&self) -> usize {
        self.sought.len()
    }

    /// Whether `from` was asked for `digest`; the next one is, unless it lacks no more by then.
    pub(super) fn answered(&mut self, now: Instant, from: &PeerId, digest: &Digest) -> bool {
        let is_asked = self.open.get(digest).is_some_and(|(peer, _)| peer == from);
        if is_asked {
            self.open.remove(digest);
            self.due.insert((now, *digest));
        }
        is_asked
    }

    /// Seeks `digest` no more, whose answer was just noted at `now`.
    pub(super) fn found(&mut self, now: Instant, digest: &Digest) {
        self.due.remove(&(now, *digest));
        self.sought.remove(digest);
    }

    /// Whom of `peers` to ask for what now; `is_lacking` says whether a value still is.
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
            let sought = self.sought.get_mut(&digest).expect("what is due is sought");
            if !is_lacking(&sought.lacking) {
                self.sought.remove(&digest);
            } else if sought.asked < peers.len() {
                // Values begin at different members, so that all of them share the work.
                let peer = peers[(usize::from(digest.0[0]) + sought.asked) % peers.len()];
                sought.asked += 1;
                self.open.insert(digest, (peer, now + ANSWER_LIMIT));
                questions.push((peer, sought.lacking.clone()));
            } else if sought.round + 1 < ROUNDS_MAX {
                (sought.round, sought.asked) = (sought.round + 1, 0);
                let pause = FIRST_PAUSE * (1 << sought.round);
                self.due.insert((now + pause, digest));
            } else {
                self.sought.remove(&digest);
                self.has_left_out = true;
            }
        }
        questions
    }
}
