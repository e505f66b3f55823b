//! Reads the totals of a record. The members keep a public one, and a reader works out a private
//! one from all its records (`group`).

use bytes::Bytes;
use consortium_records::unstable::{ZERO_TOTAL, incomplete_key_of};

use super::object::Object;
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
    /// Returns the name and the present value of each total of the record `key`, in the order of
    /// the rulebook. A value is a JSON number, or `None` if the reader cannot see all its records,
    /// one of them is in breach, or the members are still counting them.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`].
    pub async fn totals(
        &self,
        key: impl AsRef<[u8]>,
    ) -> Result<Vec<(String, Option<String>)>, Error> {
        let key = key.as_ref();
        let Some(book) = self.rulebook().await? else {
            return Ok(Vec::new());
        };
        let Some(space) = book.space_of(key) else {
            return Ok(Vec::new());
        };

        let opening = Opening::new(self);
        let mut totals = Vec::new();
        for declared in &space.totals {
            let prefix = declared.total.key_prefix();
            let total_key = Bytes::from([prefix.as_bytes(), &key[space.prefix.len()..]].concat());
            let value = match book.private_total(&total_key) {
                Some(total) => {
                    let present = opening.pending_total(&total, &Pending::new(&book)).await?;
                    present.before.json().cloned()
                }
                None => opening.complete_total(&total_key).await?,
            };

            // A total without an entry has no decimal places yet.
            let units = value.and_then(|value| declared.total.from_value(&value));
            let object = units.and_then(|units| Object::parse(&declared.total.to_value(units)));
            let number = object.and_then(|object| Some(object.get("total")?.to_owned()));
            totals.push((declared.name.clone(), number));
        }
        Ok(totals)
    }
}
