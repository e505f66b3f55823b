//! A small cache of successful verifications.
//!
//! All responses about one block carry the same certificate, so its signatures need to be verified
//! only once. Failures are never cached.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use consortium_crypto::Digest;

use crate::lock;

/// The size of the cache, which is enough for the newest certificates of several members.
const DIGESTS_MAX: usize = 32;

/// The digests of recently verified data. Clones share the cache.
#[derive(Clone, Debug, Default)]
pub(crate) struct VerifiedCache(Arc<Mutex<VecDeque<Digest>>>);

impl VerifiedCache {
    /// Runs the closure `check`, unless a check has already passed for the same digest. The digest
    /// must cover everything that the check depends on.
    pub(crate) fn once<E>(
        &self,
        digest: Digest,
        check: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        if lock(&self.0).contains(&digest) {
            return Ok(());
        }

        check()?;
        let mut digests = lock(&self.0);
        digests.push_front(digest);
        digests.truncate(DIGESTS_MAX);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use consortium_blocks::Genesis;
    use consortium_blocks::proof::{Proof, StateProof};
    use consortium_crypto::Digest;

    use crate::{TrustRoot, check_proof};

    #[test]
    fn a_cached_proof_does_not_make_an_altered_one_pass() {
        let genesis =
            Genesis::from_json(include_str!("../../../tests/golden/proof-genesis.json")).unwrap();
        let proof = Proof::from_json(include_str!("../../../tests/golden/state.proof.json"));
        let Ok(Proof::State(proof)) = proof else {
            panic!("a proof of state");
        };
        let changes: [fn(&mut StateProof); 4] = [
            |_| {},
            |proof| proof.header.state = Some(Digest::ZERO),
            |proof| proof.certificate.signatures[0].0[0] ^= 1,
            |proof| proof.map.clear(),
        ];
        let rules = TrustRoot::of(&genesis).unwrap();
        for (number, change) in changes.iter().enumerate().cycle().take(8) {
            let mut proof = proof.clone();
            change(&mut proof);
            let proof = Proof::State(proof);
            let (again, afresh) = (rules.check_proof(&proof), check_proof(&proof, &genesis));
            assert_eq!(format!("{again:?}"), format!("{afresh:?}"));
            assert!(number == 0 || again.is_err(), "change {number}");
        }
    }
}
