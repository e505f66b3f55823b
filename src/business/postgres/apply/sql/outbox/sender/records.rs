//! Prepares a request that erases the private fields of a record.

use bytes::Bytes;
use consortium_api::Wait;
use consortium_client::committee::Height;
use consortium_client::confidential::ConfidentialError;
use consortium_client::entries;
use consortium_records::Operation;
use futures_util::future::try_join_all;

use super::Sender;
use crate::apply::sql::outbox::request::{Request, Unsent, invalid, refused};
use crate::apply::sql::problem_of_read;
use crate::halt::plain;

impl Sender<'_> {
    /// Erases all erasable parts of the record that `request` forgets except one, and returns the
    /// erasure of that one. Returns `None` if the key has no such parts.
    ///
    /// A request is one operation, and an operation erases one part. Erasing the others again after
    /// a crash does no harm.
    pub(super) async fn forget_parts(&self, request: &Request) -> Result<Option<Bytes>, Unsent> {
        let key = request.key().unwrap_or_default();
        self.entries.include(Height(self.floor));
        let stored_key = Bytes::copy_from_slice(key.as_bytes());
        let mut parts = match Box::pin(self.entries.parts_to_forget(&stored_key)).await {
            Ok(Some(parts)) => parts,
            Ok(None) => return Ok(None),
            // A history that the members refuse must not stop the erasure of an ordinary value.
            Err(entries::Error::Read(error)) => {
                problem_of_read(error)?;
                return Ok(None);
            }
            Err(error) => return Err(error.into()),
        };

        let Some(last) = parts.own.pop_last() else {
            let others = Vec::from_iter(parts.other_companies).join(", ");
            let why = format!("only {others} can erase the private fields of this record");
            return Err(refused("denied", why));
        };
        try_join_all(parts.own.into_iter().map(|part| self.forget(part))).await?;

        if !parts.pending_companies.is_empty() {
            let others = Vec::from_iter(parts.pending_companies).join(", ");
            self.plan.report.warning(&plain(&format!(
                "some versions of {key} have private fields that only {others} can erase"
            )));
        }
        erasure_of(last).map(Some)
    }

    async fn forget(&self, part: Bytes) -> Result<(), Unsent> {
        let client = self.keyring.client();
        let submitted = client.submit(erasure_of(part)?, Wait::Durable).await;
        match submitted.map_err(ConfidentialError::Client)?.result {
            Some(result) if result.code != 0 => Err(refused("denied", result.value)),
            Some(_) | None => Ok(()),
        }
    }
}

fn erasure_of(part: Bytes) -> Result<Bytes, Unsent> {
    Ok(Operation::Forget(part).to_bytes().map_err(invalid)?.into())
}
