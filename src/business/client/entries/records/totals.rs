//! Reads the totals of a record. The members keep a public one, and a reader works out a private
//! one from all its records (`group`).

use bytes::Bytes;
use consortium_engine_client::unstable::BATCH_MAX;
use consortium_records::unstable::{ZERO_TOTAL, incomplete_key_of};
use consortium_rulebook::Rulebook;

use super::open::Opening;
use super::rules::Pending;
use super::together::in_batches;
use crate::entries::{Entries, Error};

impl Opening {
    /// Returns the value of a total that the members keep, unless they are still counting it.
    pub(super) async fn complete_total(&self, key: &Bytes) -> Result<Option<Bytes>, Error> {
        // The mark is read first, because the count could end between the two reads.
        let mark = incomplete_key_of(key).expect("the key must belong to a total");
        if self.present_input(&mark).await?.entry.value()?.is_some() {
            return Ok(None);
        }
        Ok(Some(self.kept_total(key).await?.0))
    }

    /// Returns the value and the version of a total that the members keep. A write must be
    /// conditional on that version, which the ledger rejects while the total is incomplete.
    pub(super) async fn kept_total(&self, key: &Bytes) -> Result<(Bytes, u64), Error> {
        let entry = self.present_input(key).await?.entry;
        let value = entry
            .value()?
            .cloned()
            .unwrap_or(Bytes::from_static(ZERO_TOTAL));

        let Some(version) = entry.version else {
            return Err(Error::unsupported(
                "totals need a token that may read the whole ledger",
            ));
        };
        Ok((value, version))
    }

    async fn private_total(&self, rulebook: &Rulebook, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let Some(total) = rulebook.private_total(key) else {
            return Ok(None);
        };
        let present = self.pending_total(&total, &Pending::new(rulebook)).await?;
        Ok(present.before.json().cloned())
    }
}

impl Entries {
    /// Returns the present values of the private totals that rules read under `keys`. A value is
    /// `None` if the reader cannot see all its records, or if one of them is in breach.
    pub(in crate::entries) async fn private_totals(
        &self,
        rulebook: &Rulebook,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Bytes>>, Error> {
        // An opening keeps all the parts that it has read, so each batch gets a new one.
        let mut values = Vec::new();
        for batch in keys.chunks(BATCH_MAX) {
            let opening = Opening::new(self);
            let mut reads = Vec::new();
            for key in batch {
                reads.push(opening.private_total(rulebook, key));
            }
            values.extend(in_batches(reads).await?);
        }
        Ok(values)
    }
}
