//! Recognises a retry that comes so late that the ledger may have forgotten its first attempt.
//!
//! Only formats before 7 forget ids. Saved bytes expire, so they cannot execute twice there either,
//! but after a restore a retry must be signed again for the new ledger.
//!
//! A late retry is never signed. It gets its first result if the ledger still has that, and
//! otherwise the error of [`too_late`].

use std::time::{Duration, SystemTime};

use consortium_api::{Problem, ProblemCode};

use crate::{ClientError, Keystore, Shared};

/// Every format recognises a retry that is signed within 24 hours. The rest is a margin for clocks.
const AGE_MAX: Duration = Duration::from_hours(23);
/// A time that lies further ahead comes from a wrong clock, so the age of its id is unknown.
const AHEAD_MAX: Duration = Duration::from_hours(1);

fn is_recent(first_attempt: SystemTime, now: SystemTime) -> bool {
    match now.duration_since(first_attempt) {
        Ok(age) => age <= AGE_MAX,
        Err(ahead) => ahead.duration() <= AHEAD_MAX,
    }
}

/// Returns the error for a late retry that the ledger does not recognise.
pub fn too_late() -> ClientError {
    let message = "the first attempt with this id is so old that the ledger may have forgotten it, \
                   so nothing was written";
    let help = "Check the history of the keys. If the write is missing, repeat it with a new id.";
    let problem = Problem::new(410, ProblemCode::Expired, message, help);
    ClientError::Refused { problem }
}

impl Shared {
    /// Returns whether a write with `id` must not be signed, because the ledger may have forgotten
    /// an attempt of it.
    pub fn is_late_retry(&self, keystore: &Keystore, id: &str) -> bool {
        let genesis = self.rules.genesis();
        let Some(predecessor) = genesis.and_then(|genesis| genesis.successor_of) else {
            return false;
        };
        let saved_at = keystore.saved_at(&predecessor.chain, &self.secret.public(), id);
        saved_at.is_some_and(|saved_at| !is_recent(saved_at, SystemTime::now()))
    }
}
