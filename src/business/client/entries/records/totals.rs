//! Reads the totals of a record. The members keep a public one, and a reader works out a private
//! one from all its records (`group`).

use bytes::Bytes;
use consortium_records::unstable::{ZERO_TOTAL, incomplete_key_of};
use consortium_rulebook::Rulebook;

use super::open::{Opening, read_boxed};
use super::rules::Pending;
use crate::entries::{Entries, Error};

impl Opening {
    /// Returns the value of a total that the members keep, unless they are still counting it.
    pub(super) async fn complete_total(&self, key: &Bytes) -> Result<Option<Bytes>, Error> {
        // The mark is read first, because the count could end between the two reads.
        let mark = incomplete_key_of(key).expect("the key must belong to a total");
        if read_boxed(&self.ledger, mark).await?.value()?.is_some() {
            return Ok(None);
        }
        Ok(Some(self.kept_total(key).await?.0))
    }

    /// Returns the value and the version of a total that the members keep. A write must be
    /// conditional on that version, which the ledger rejects while the total is incomplete.
    pub(super) async fn kept_total(&self, key: &Bytes) -> Result<(Bytes, u64), Error> {
        let entry = read_boxed(&self.ledger, key.clone()).await?;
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
}

impl Entries {
    /// Returns the present value of the private total that rules read under `key`. Returns `None`
    /// if the reader cannot see all its records, or if one of them is in breach.
    pub(in crate::entries) async fn private_total(
        &self,
        rulebook: &Rulebook,
        key: &[u8],
    ) -> Result<Option<Bytes>, Error> {
        let Some(total) = rulebook.private_total(key) else {
            return Ok(None);
        };
        let opening = Opening::new(self);
        let present = opening
            .pending_total(&total, &Pending::new(rulebook))
            .await?;
        Ok(present.before.json().cloned())
    }
}
