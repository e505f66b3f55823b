//! Completes the totals that a new rulebook has changed.
//!
//! The members count a bounded number of records in each block. An idle ledger makes no blocks, so
//! it would refuse the writes that read a new total indefinitely.

use bytes::Bytes;
use consortium_api::Wait;
use consortium_application::kv::Operation;
use consortium_application::records::unstable::INCOMPLETE_TOTALS;
use consortium_application::records::{Query, Range};
use consortium_crypto::SecretKey;

use super::Error;
use crate::ledger::{Ledger, RequestError};

/// Submits empty transactions until all totals are complete. It calls `on_wait` before the first.
pub async fn finish_counting(
    ledger: &Ledger,
    identity: SecretKey,
    on_wait: impl FnOnce(),
) -> Result<(), Error> {
    let nothing = Operation::Raw { bytes: &[] }.to_bytes();
    let nothing = Bytes::from(nothing.expect("an empty operation must be within the size limits"));
    let client = ledger.client(identity).await?;

    let mut on_wait = Some(on_wait);
    loop {
        let query = Query::List(Range::of(INCOMPLETE_TOTALS), None).limited(1);
        let page = client.query(query).await.map_err(RequestError::from)?;
        if page.answer.entries.is_empty() {
            return Ok(());
        }

        if let Some(on_wait) = on_wait.take() {
            on_wait();
        }
        let submitted = client.submit(nothing.clone(), Wait::Durable).await;
        submitted.map_err(RequestError::from)?;
    }
}
