//! Recognises a retry that comes so late that the ledger may have forgotten its first attempt.
//!
//! The ledger cannot tell a forgotten id from a new one, so the signer must know when the first
//! attempt was made. A *dated* id says so itself, on any machine and under any key. For other ids,
//! the keystore knows of the attempts that it has signed. Their bytes expire, so it needs their age
//! only after a restore, when a retry must be signed again for the new ledger.
//!
//! A late retry is never signed. It gets its first result if the ledger still has that, and
//! otherwise the error of [`too_late`].

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use consortium_api::{Problem, ProblemCode};

use crate::{ClientError, Keystore, Shared};

/// The start of a dated id, which a Unix time in seconds and another colon follow.
const DATED: &str = "since:";
/// The ledger recognises a retry that is signed within 24 hours. The rest is a margin for clocks.
const AGE_MAX: Duration = Duration::from_hours(23);
/// A date that lies further ahead comes from a wrong clock, so the age of its id is unknown.
const AHEAD_MAX: Duration = Duration::from_hours(1);

/// Returns an id that carries the present time, such as `since:1799505060:order-17`.
///
/// Make it before the first attempt, and keep it for the retries. A write with it executes at most
/// once however late it is repeated, because clients refuse to sign it after 23 hours.
pub fn dated_id(name: &str) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    format!("{DATED}{}:{name}", now.unwrap_or_default().as_secs())
}

/// Returns whether `id` is [dated](dated_id), and too old for a write with it to be signed.
pub fn is_too_late(id: &str) -> bool {
    is_too_late_at(id, SystemTime::now())
}

fn is_too_late_at(id: &str, now: SystemTime) -> bool {
    let Some(rest) = id.strip_prefix(DATED) else {
        return false;
    };
    let Some((digits, _)) = rest.split_once(':') else {
        return false;
    };
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return false;
    }

    let since_epoch = digits.parse().ok().map(Duration::from_secs);
    let date = since_epoch.and_then(|since_epoch| UNIX_EPOCH.checked_add(since_epoch));
    date.is_none_or(|date| !is_recent(date, now))
}

fn is_recent(first_attempt: SystemTime, now: SystemTime) -> bool {
    match now.duration_since(first_attempt) {
        Ok(age) => age <= AGE_MAX,
        Err(ahead) => ahead.duration() <= AHEAD_MAX,
    }
}

/// Returns the error for a late retry that the ledger does not recognise.
pub fn too_late() -> ClientError {
    let message = "this id is not from the last 23 hours, so the ledger may have forgotten its \
                   first attempt, and nothing was written";
    let help = "Check the history of the keys. If the write is missing, repeat it with a new id.";
    let problem = Problem::new(410, ProblemCode::Expired, message, help);
    ClientError::Refused { problem }
}

impl Shared {
    /// Returns whether a write with `id` must not be signed, because the ledger may have forgotten
    /// an attempt of it.
    pub fn is_late_retry(&self, keystore: &Keystore, id: &str) -> bool {
        let now = SystemTime::now();
        if is_too_late_at(id, now) {
            return true;
        }

        let genesis = self.rules.genesis();
        let Some(predecessor) = genesis.and_then(|genesis| genesis.successor_of) else {
            return false;
        };
        let saved_at = keystore.saved_at(&predecessor.chain, &self.secret.public(), id);
        saved_at.is_some_and(|saved_at| !is_recent(saved_at, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_dated_id_outside_the_protected_time_is_too_late() {
        let now = UNIX_EPOCH + Duration::from_secs(1_000_000);
        for (id, expected) in [
            ("since:1000000:a", false),
            ("since:917200:a", false),
            ("since:917199:a", true),
            ("since:1003600:a", false),
            ("since:1003601:a", true),
            ("since:1000000000:milliseconds", true),
            ("since:99999999999999999999999:a", true),
            ("since:0:", true),
            ("since:0", false),
            ("since::a", false),
            ("since:monday:a", false),
            ("order-17", false),
        ] {
            assert_eq!(is_too_late_at(id, now), expected, "{id}");
        }
    }

    #[test]
    fn a_new_dated_id_becomes_too_late_within_a_day() {
        let id = dated_id("order-17");
        assert!(!is_too_late(&id));
        let tomorrow = SystemTime::now() + Duration::from_hours(24);
        assert!(is_too_late_at(&id, tomorrow));
    }
}
