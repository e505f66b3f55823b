//! An index from each signed group of transactions to the batches that contain it. The `duplicates`
//! module uses the index.
//!
//! A batch that contains the same transaction group several times is listed only once. At most
//! [`PLACES_MAX`] batches are listed for each transaction group, and later ones are ignored.

use consortium_blocks::Group;
use consortium_crypto::Digest;

use super::client_shares::{GroupName, name};
use crate::Lookup;

/// The maximum number of batches listed for one transaction group. A faulty member could put the
/// same group into any number of batches.
const PLACES_MAX: usize = 8;

/// For each transaction group, the digests of the batches that contain it, in arrival order.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupIndex(Lookup<GroupName, Vec<Digest>>);

impl GroupIndex {
    /// Returns the batches that contain this transaction group.
    pub(super) fn of(&self, group: &Group) -> &[Digest] {
        self.0.get(&name(group)).map_or(&[], Vec::as_slice)
    }

    pub(super) fn add(&mut self, groups: &[Group], batch: Digest) {
        for group in groups {
            let name = name(group);
            match self.0.get_mut(&name) {
                Some(batches) if batches.len() >= PLACES_MAX || batches.contains(&batch) => {}
                Some(batches) => batches.push(batch),
                None => drop(self.0.insert(name, vec![batch])),
            }
        }
    }

    pub(super) fn remove(&mut self, groups: &[Group], batch: &Digest) {
        for group in groups {
            let name = name(group);
            let Some(batches) = self.0.get_mut(&name) else {
                continue;
            };

            batches.retain(|other| other != batch);
            if batches.is_empty() {
                self.0.remove(&name);
            }
        }
    }
}
