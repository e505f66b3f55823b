//! The durable state of a voter: the votes and locks that it must never contradict.
//!
//! This is separate from `Voter` so that it can be replayed from the log before the secret key is
//! loaded.
//!
//! Invariants:
//! - The current leader term (regency) never decreases. Enforced by `apply`.
//! - The floor never decreases. It is the height below which votes and locks have been discarded.
//!   Enforced by `forget_below`.

use std::collections::BTreeMap;

use consortium_crypto::Digest;
use consortium_machine::mutants::{self, Mutant};

use super::{Certificate, Height, Lapse, Lock, Regency, StopData, VoterRecord};

/// The votes that a member has signed at one height.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promise {
    /// The latest PROPOSE.
    pub proposed: Option<Lock>,
    /// The latest WRITE.
    pub written: Option<Lock>,
    /// The member's lock. This is the WRITE certificate on which the member based its latest ACCEPT
    /// vote.
    pub lock: Option<Certificate>,
}

/// The votes and locks of one member in one view, which it must never contradict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promises {
    pub(super) installed: Regency,
    pub(super) floor: Height,
    pub(super) heights: BTreeMap<Height, Promise>,
    pub(super) sealed: BTreeMap<Height, Digest>,
    pub(super) lapse: Option<Lapse>,
    pub(super) stopped: Option<(StopData, Vec<Certificate>)>,
}

impl Promises {
    /// Replays a record from the log after a restart.
    pub fn resume(&mut self, record: &VoterRecord) {
        let before = self.installed;

        // Mutation testing drops certain records here. In production, every record is applied.
        let is_lost = match record {
            VoterRecord::Locked(_) => mutants::is(Mutant::LockLost),
            VoterRecord::Written(..) => mutants::is(Mutant::WriteTwice),
            VoterRecord::Installed(_) | VoterRecord::Stopped(..) => {
                mutants::is(Mutant::RegencyForgotten)
            }
            VoterRecord::Proposed(..) | VoterRecord::Persisted(..) => false,
            VoterRecord::Forgotten(_) | VoterRecord::Lapsed(_) => false,
        };

        if !is_lost {
            self.apply(record);
        }
        if mutants::is(Mutant::RegencyForgotten) {
            self.installed = before;
        }
    }

    /// Applies a new or replayed record.
    pub(super) fn apply(&mut self, record: &VoterRecord) {
        // A vote also enters its leader term, so the term is restored even without an `Installed`
        // record.
        match record {
            VoterRecord::Installed(regency) => self.installed = self.installed.max(*regency),
            VoterRecord::Proposed(height, lock) => {
                self.installed = self.installed.max(lock.regency);
                self.heights.entry(*height).or_default().proposed = Some(*lock);
            }
            VoterRecord::Written(height, lock) => {
                self.installed = self.installed.max(lock.regency);
                self.heights.entry(*height).or_default().written = Some(*lock);
            }
            VoterRecord::Locked(certificate) => {
                self.installed = self.installed.max(certificate.ballot.regency);
                let promise = self.heights.entry(certificate.ballot.height).or_default();
                promise.lock = Some(certificate.clone());
            }
            VoterRecord::Persisted(height, digest) => {
                self.sealed.insert(*height, *digest);
            }
            VoterRecord::Stopped(data, proofs) => {
                self.installed = self.installed.max(data.regency);
                self.stopped = Some((data.clone(), proofs.clone()));
            }
            VoterRecord::Forgotten(height) => self.forget_below(*height),
            VoterRecord::Lapsed(lapse) => self.lapse = Some(*lapse),
        }
    }

    /// Discards the recorded votes and locks below `height`. The caller must have a block
    /// certificate that covers those heights. The voter never signs at those heights again.
    pub fn forget_below(&mut self, height: Height) {
        self.floor = self.floor.max(height);
        self.heights = self.heights.split_off(&self.floor);
        self.sealed = self.sealed.split_off(&self.floor);
    }

    /// Returns records that reproduce the current state, so that older log files can be pruned.
    pub fn records(&self) -> Vec<VoterRecord> {
        let mut records = vec![
            VoterRecord::Forgotten(self.floor),
            VoterRecord::Installed(self.installed),
        ];

        for (height, promise) in &self.heights {
            if let Some(lock) = promise.proposed {
                records.push(VoterRecord::Proposed(*height, lock));
            }
            if let Some(lock) = promise.written {
                records.push(VoterRecord::Written(*height, lock));
            }
            if let Some(certificate) = &promise.lock {
                records.push(VoterRecord::Locked(certificate.clone()));
            }
        }
        for (height, digest) in &self.sealed {
            records.push(VoterRecord::Persisted(*height, *digest));
        }

        if let Some((data, proofs)) = &self.stopped {
            records.push(VoterRecord::Stopped(data.clone(), proofs.clone()));
        }
        if let Some(lapse) = self.lapse {
            records.push(VoterRecord::Lapsed(lapse));
        }
        records
    }
}
