//! Remembers the keys for which the pool has just had no room.
//!
//! The pool refuses a group only after it has been parsed, hashed and verified. A client with many
//! connections would make the member pay that for each of them, just when it has no time to spare.
//! Further large requests under such a key are therefore refused before they are looked at.
//!
//! Only a verified submission makes a key busy, so a request that merely names somebody else's key
//! affects no request but itself.

use std::collections::HashMap;
use std::time::Duration;

use consortium_crypto::PublicKey;
use tokio::time::Instant;

/// A key stays busy for this fraction of the delay that its client was asked for. A key is refused
/// when its backlog lasts about as long as that delay, so it can add more before the backlog ends.
const DELAY_DIVISOR: u32 = 4;
/// The most keys that are remembered. Any further one is checked and refused as usual.
const KEYS_MAX: usize = 1024;

#[derive(Clone, Copy, Debug)]
struct Refusal {
    until: Instant,
    retry_after_ms: u64,
}

/// The keys whose large requests are refused without a check.
#[derive(Debug, Default)]
pub(super) struct BusyKeys(HashMap<PublicKey, Refusal>);

impl BusyKeys {
    /// Records that the pool has refused a verified submission of `client`.
    pub(super) fn refused(&mut self, client: PublicKey, retry_after_ms: u64, now: Instant) {
        self.0.retain(|_, refusal| now < refusal.until);
        if self.0.len() < KEYS_MAX {
            self.0.entry(client).or_insert(Refusal {
                until: now + Duration::from_millis(retry_after_ms) / DELAY_DIVISOR,
                retry_after_ms,
            });
        }
    }

    /// Returns the delay to ask of `client`, if it is busy.
    pub(super) fn retry_after_ms(&self, client: &PublicKey, now: Instant) -> Option<u64> {
        let refusal = self.0.get(client)?;
        (now < refusal.until).then_some(refusal.retry_after_ms)
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::Digest;

    use super::*;

    #[test]
    fn only_the_refused_key_is_busy_and_further_refusals_do_not_prolong_that() {
        let [flooding, other] = [1, 2].map(|byte| PublicKey(Digest([byte; 32])));
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut keys = BusyKeys::default();

        keys.refused(flooding, 400, at(0));
        keys.refused(flooding, 400, at(50));
        assert_eq!(keys.retry_after_ms(&other, at(50)), None);
        assert_eq!(keys.retry_after_ms(&flooding, at(99)), Some(400));
        assert_eq!(keys.retry_after_ms(&flooding, at(100)), None);

        keys.refused(other, 400, at(100));
        assert_eq!(keys.0.len(), 1);
    }
}
