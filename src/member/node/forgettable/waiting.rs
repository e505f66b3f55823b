//! Decides how long a member keeps an upload, which is a value that waits for its transaction.
//!
//! A member that vouches for an upload promises to have it when the transaction executes. Nobody
//! can read it before. It ends when its transaction executes or is rejected, or when its key is
//! erased before any transaction has claimed it.
//!
//! After [`LIFETIME`], an upload is *overdue*. That time passes only while the ledger orders
//! transactions, because an admitted one may wait through an outage of any length. A faulty member
//! may still hold the transaction back and order it later, so an overdue upload ends only when that
//! can no longer succeed: after [`EXPIRY_BLOCKS`], or after an erasure of its record.
//!
//! This file does no I/O, which is left to `uploads`.
//!
//! Invariants:
//! - Only a transaction of the signer that the uploaders have named ends an upload early, so nobody
//!   else can make the members drop it. Tested by `only_its_own_transaction_ends_an_upload_early`.
//! - An upload outlasts every transaction that a correct client has signed for it. Tested by
//!   `an_upload_outlasts_a_transaction_that_is_held_back`.
//! - The uploads of one uploader never exceed its share. Enforced by `reserve`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use consortium_crypto::{Digest, PublicKey};
use consortium_datadir::forgettable::Salted;
use consortium_net::PeerId;

use super::frame::Claim;

/// How long a transaction can claim an upload. A client sends it within its timeout.
const CLAIMABLE_FOR: Duration = Duration::from_mins(10);
/// When an upload becomes overdue. The last claim has five minutes of a working ledger to execute.
const LIFETIME: Duration = Duration::from_mins(15);
/// How many blocks an overdue upload stays. Clients sign for at most 6,000 blocks by default.
const EXPIRY_BLOCKS: u64 = 10_000;
/// How many overdue uploads are looked at together.
const REVIEWED_MAX: usize = 256;
/// The share of a company or a credential. It holds the values of the largest transaction twice.
const CALLER_BYTES_MAX: u64 = 256 << 20;
/// The share of a peer, which passes on the values of several callers. One of them cannot fill it.
const PEER_BYTES_MAX: u64 = 2 * CALLER_BYTES_MAX;
/// A file takes whole blocks of this size. Charging them also bounds the number of uploads.
const BLOCK_BYTES: u64 = 4 << 10;

/// Whose share an upload counts against.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Uploader {
    /// A company or a credential that has used the HTTP API.
    Caller(String),
    /// A member that has passed the value on.
    Peer(PeerId),
    /// The upload is from before the last restart.
    Earlier,
}

/// The state of one upload.
pub(super) struct Upload {
    /// The number of its file.
    pub(super) number: u64,
    pub(super) key: Bytes,
    /// The highest erased version that its key had when it arrived.
    pub(super) forgotten: u64,
    /// The count of its record's erasures when it arrived.
    pub(super) erasures: u64,
    /// The height from which its blocks count. It is set when the upload becomes overdue, unless a
    /// restart has made that moment unknown.
    pub(super) height: Option<u64>,
    pub(super) uploader: Uploader,
    pub(super) charge_bytes: u64,
    /// The key that will sign its transaction, or `None` if it may have several transactions.
    pub(super) signer: Option<PublicKey>,
}

struct Entry {
    upload: Upload,
    arrived: Duration,
    /// The first transaction for which we have vouched.
    claim: Option<Claim>,
    /// Whether its transaction has executed, or can no longer succeed.
    has_ended: bool,
}

/// The uploads of one member, by their salted digests.
#[derive(Default)]
pub(super) struct Waiting {
    entries: BTreeMap<Digest, Entry>,
    by_key: BTreeSet<(Bytes, Digest)>,
    by_age: BTreeSet<(Duration, Digest)>,
    /// The overdue uploads with the numbers of their files, in the order of their next review.
    overdue: VecDeque<(Digest, u64)>,
    /// The uploads that the state may want by now, or that have ended.
    due: BTreeSet<Digest>,
    charged_bytes: BTreeMap<Uploader, u64>,
    /// How long the ledger has worked since this member started.
    now: Duration,
}

/// Returns what `salted` counts against its uploader's share.
pub(super) fn charge_bytes(salted: &Salted) -> u64 {
    let file_bytes = 2 + salted.key.len() + salted.salt.len() + salted.value.len();
    (file_bytes as u64).next_multiple_of(BLOCK_BYTES)
}

impl Waiting {
    /// Charges `bytes` to `uploader`, unless that would exceed its share.
    pub(super) fn reserve(&mut self, uploader: &Uploader, bytes: u64) -> bool {
        let share = match uploader {
            Uploader::Caller(_) => CALLER_BYTES_MAX,
            Uploader::Peer(_) => PEER_BYTES_MAX,
            Uploader::Earlier => u64::MAX,
        };

        let total = self.charged_bytes.get(uploader).unwrap_or(&0) + bytes;
        if total <= share {
            self.charged_bytes.insert(uploader.clone(), total);
        }
        total <= share
    }

    /// Undoes [`Waiting::reserve`].
    pub(super) fn release(&mut self, uploader: &Uploader, bytes: u64) {
        let charged = self.charged_bytes.remove(uploader).unwrap_or(0);
        assert!(charged >= bytes, "only reserved bytes are released");
        if charged > bytes {
            self.charged_bytes.insert(uploader.clone(), charged - bytes);
        }
    }

    /// Adds an upload whose bytes are reserved and whose file is durable. If it replaces one with
    /// the same `digest`, this returns the number of the file that is no longer needed.
    pub(super) fn insert(&mut self, digest: Digest, mut upload: Upload) -> Option<u64> {
        let earlier = self.remove(&digest);
        let mut claim = None;
        if let Some(earlier) = earlier.as_ref().filter(|earlier| !earlier.has_ended) {
            claim.clone_from(&earlier.claim);
            if earlier.upload.signer != upload.signer {
                upload.signer = None;
            }
            upload.forgotten = upload.forgotten.max(earlier.upload.forgotten);
        }

        self.by_key.insert((upload.key.clone(), digest));
        self.by_age.insert((self.now, digest));
        // Its transaction may have executed while the file was being written.
        self.due.insert(digest);
        let entry = Entry {
            upload,
            arrived: self.now,
            claim,
            has_ended: false,
        };
        self.entries.insert(digest, entry);
        earlier.map(|earlier| earlier.upload.number)
    }

    /// Returns the number of the file that has the upload with `digest`.
    pub(super) fn number_of(&self, digest: &Digest) -> Option<u64> {
        Some(self.entries.get(digest)?.upload.number)
    }

    /// Promises to keep the upload until the transaction of `claim` executes. Returns false if
    /// there is none, or if it ends too soon.
    pub(super) fn promise(&mut self, claim: &Claim) -> bool {
        let Some(entry) = self.entries.get_mut(&claim.value.digest) else {
            return false;
        };
        if entry.has_ended || self.now - entry.arrived > CLAIMABLE_FOR {
            return false;
        }

        let first = entry.claim.get_or_insert_with(|| claim.clone());
        if first != claim || entry.upload.signer != Some(claim.signer) {
            entry.upload.signer = None;
        }
        true
    }

    /// Notes that `signer`'s `operation`, which writes the value with `digest`, has a result.
    pub(super) fn on_executed(&mut self, digest: &Digest, signer: &PublicKey, operation: &Digest) {
        let Some(entry) = self.entries.get_mut(digest) else {
            return;
        };

        let is_claimed_by_another = entry
            .claim
            .as_ref()
            .is_some_and(|claim| claim.operation != *operation);
        entry.has_ended |= entry.upload.signer == Some(*signer) && !is_claimed_by_another;
        self.due.insert(*digest);
    }

    /// Notes that the versions of `key` up to `forgotten` are erased. A claimed upload stays until
    /// its transaction has a result, because that may be a later write which we have yet to reach.
    pub(super) fn on_erased(&mut self, key: &[u8], forgotten: u64) {
        let first = (Bytes::copy_from_slice(key), Digest::ZERO);
        let of_key = self.by_key.range(first..);
        for (_, digest) in of_key.take_while(|(other, _)| other == key) {
            if let Some(entry) = self.entries.get_mut(digest)
                && entry.upload.forgotten < forgotten
            {
                entry.has_ended |= entry.claim.is_none();
                self.due.insert(*digest);
            }
        }
    }

    /// Lets the time pass for which the ledger has `worked`, which is now at `height`.
    pub(super) fn advance(&mut self, worked: Duration, height: u64) {
        self.now += worked;
        while let Some((arrived, digest)) = self.by_age.first().copied()
            && self.now - arrived >= LIFETIME
        {
            self.by_age.pop_first();
            if let Some(Entry { upload, .. }) = self.entries.get_mut(&digest) {
                upload.height.get_or_insert(height);
                self.overdue.push_back((digest, upload.number));
            }
        }
    }

    /// Ends some overdue uploads whose transactions cannot succeed at `height`. `erasures_of`
    /// returns the present count for a key.
    pub(super) fn review(&mut self, height: u64, erasures_of: impl Fn(&[u8]) -> u64) {
        let count = self.overdue.len().min(REVIEWED_MAX);
        for (digest, number) in Vec::from_iter(self.overdue.drain(..count)) {
            let entry = self.entries.get_mut(&digest);
            let Some(entry) = entry.filter(|entry| entry.upload.number == number) else {
                continue;
            };

            let upload = &entry.upload;
            let has_expired =
                height.saturating_sub(upload.height.unwrap_or(height)) > EXPIRY_BLOCKS;
            if has_expired || erasures_of(&upload.key) > upload.erasures {
                entry.has_ended = true;
                self.due.insert(digest);
            } else {
                self.overdue.push_back((digest, number));
            }
        }
    }

    /// Ends all uploads.
    pub(super) fn end_all(&mut self) {
        for (digest, entry) in &mut self.entries {
            entry.has_ended = true;
            self.due.insert(*digest);
        }
    }

    /// Returns an upload that must be looked at.
    pub(super) fn next_due(&mut self) -> Option<Digest> {
        self.due.pop_first()
    }

    /// Returns whether the upload with `digest` has ended.
    pub(super) fn has_ended(&self, digest: &Digest) -> bool {
        self.entries
            .get(digest)
            .is_some_and(|entry| entry.has_ended)
    }

    /// Forgets the upload with `digest`, unless its file has been replaced since it was `number`.
    pub(super) fn forget(&mut self, digest: &Digest, number: u64) {
        if self.number_of(digest) == Some(number) {
            self.remove(digest);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn remove(&mut self, digest: &Digest) -> Option<Entry> {
        let entry = self.entries.remove(digest)?;
        self.by_key.remove(&(entry.upload.key.clone(), *digest));
        self.by_age.remove(&(entry.arrived, *digest));
        self.due.remove(digest);
        self.release(&entry.upload.uploader, entry.upload.charge_bytes);
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use consortium_application::forgettable::Written;

    use super::*;

    const VALUE: Digest = Digest([9; 32]);
    const ALICE: PublicKey = PublicKey(Digest([1; 32]));
    const MALLORY: PublicKey = PublicKey(Digest([2; 32]));

    fn upload(waiting: &mut Waiting, signer: PublicKey) {
        let uploader = Uploader::Caller("alice".into());
        assert!(waiting.reserve(&uploader, BLOCK_BYTES));
        let upload = Upload {
            number: 1,
            key: "p/a".into(),
            forgotten: 0,
            erasures: 0,
            height: None,
            uploader,
            charge_bytes: BLOCK_BYTES,
            signer: Some(signer),
        };
        waiting.insert(VALUE, upload);
    }

    fn uploaded() -> Waiting {
        let mut waiting = Waiting::default();
        upload(&mut waiting, ALICE);
        waiting
    }

    /// Returns the claim of the transaction `number`, whose operation's digest repeats that byte.
    fn claim(signer: PublicKey, number: u8) -> Claim {
        Claim {
            signer,
            sequence: number.into(),
            operation: Digest([number; 32]),
            value: Written {
                key: "p/a".into(),
                digest: VALUE,
                value_bytes_max: 4096,
            },
        }
    }

    #[test]
    fn only_its_own_transaction_ends_an_upload_early() {
        // The transactions that claim the upload, the one that gets a result, and the outcome.
        for (claims, executed, has_ended) in [
            (vec![], claim(ALICE, 1), true),
            (
                vec![claim(ALICE, 1), claim(ALICE, 1)],
                claim(ALICE, 1),
                true,
            ),
            (vec![], claim(MALLORY, 1), false),
            (vec![claim(MALLORY, 1)], claim(MALLORY, 1), false),
            (vec![claim(ALICE, 2)], claim(ALICE, 1), false),
            (
                vec![claim(ALICE, 1), claim(ALICE, 2)],
                claim(ALICE, 1),
                false,
            ),
        ] {
            let mut waiting = uploaded();
            for claim in &claims {
                assert!(waiting.promise(claim));
            }
            waiting.on_executed(&VALUE, &executed.signer, &executed.operation);
            assert_eq!(waiting.has_ended(&VALUE), has_ended, "{claims:?}");
        }

        let mut waiting = uploaded();
        upload(&mut waiting, MALLORY);
        waiting.on_executed(&VALUE, &MALLORY, &Digest::ZERO);
        assert!(!waiting.has_ended(&VALUE), "Alice still needs it");
    }

    #[test]
    fn an_upload_outlasts_a_transaction_that_is_held_back() {
        for (height, erasures, has_ended) in [
            (7 + EXPIRY_BLOCKS, 0, false),
            (8 + EXPIRY_BLOCKS, 0, true),
            (8, 1, true),
        ] {
            let mut waiting = uploaded();
            waiting.advance(CLAIMABLE_FOR, 1);
            assert!(waiting.promise(&claim(ALICE, 1)));

            waiting.advance(Duration::from_secs(1), 2);
            assert!(!waiting.promise(&claim(ALICE, 1)));
            waiting.review(height, |_| erasures);
            assert!(!waiting.has_ended(&VALUE));

            waiting.advance(LIFETIME, 7);
            waiting.review(7, |_| 0);
            waiting.review(height, |_| erasures);
            assert_eq!(waiting.has_ended(&VALUE), has_ended, "{height} {erasures}");

            upload(&mut waiting, ALICE);
            assert!(waiting.promise(&claim(ALICE, 2)), "it starts again");
        }
    }

    #[test]
    fn an_erasure_ends_the_earlier_uploads_of_its_key_that_are_not_claimed() {
        for (key, forgotten, is_claimed, has_ended) in [
            ("p/a", 1, false, true),
            ("p/a", 1, true, false),
            ("p/a", 0, false, false),
            ("p/", 1, false, false),
        ] {
            let mut waiting = uploaded();
            assert!(!is_claimed || waiting.promise(&claim(ALICE, 1)));
            waiting.on_erased(key.as_bytes(), forgotten);
            assert_eq!(waiting.has_ended(&VALUE), has_ended, "{key} {forgotten}");
        }
    }

    #[test]
    fn a_full_share_stops_only_its_uploader_until_an_upload_ends() {
        let [alice, bob] = ["alice", "bob"].map(|name| Uploader::Caller(name.into()));
        let mut waiting = uploaded();
        assert!(!waiting.reserve(&alice, CALLER_BYTES_MAX));
        assert!(waiting.reserve(&bob, CALLER_BYTES_MAX));

        waiting.forget(&VALUE, 1);
        assert!(waiting.reserve(&alice, CALLER_BYTES_MAX));
    }
}
