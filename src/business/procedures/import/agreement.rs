//! Proposes all rows as one agreement, if other companies must sign them.
//!
//! Its writes have the same conditions as those of an ordinary import. The proposal's id follows
//! from them and from the rows, so repeating the import returns the agreement that is still open.

use bytes::Bytes;
use consortium_api::Wait;
use consortium_records::{Operation, Proposal, Transaction};

use super::batches::{Row, transaction_of};
use super::plan::Plan;
use super::rows::Rows;
use super::{Error, Event, Importer, Step};
use crate::procedure::Reporter;
use crate::rejection::Rejection;

/// The same as the default of `agreement propose`.
const LIFETIME_S: u32 = 7 * 86_400;
/// An agreement can have 256 conditions and changes, and each row needs one of both.
const ROWS_MAX: usize = 128;

impl Importer<'_> {
    /// Encodes `transaction` as a write, or as an agreement if the import has parties.
    pub(super) fn encode(&self, transaction: Transaction) -> Result<Bytes, Error> {
        let operation = if self.parties.is_empty() {
            Operation::Transact(transaction)
        } else {
            Operation::Propose(Proposal::new(self.parties.clone(), LIFETIME_S, transaction))
        };
        let bytes = operation.to_bytes().map_err(|why| Error::Batch {
            reason: why.to_string(),
        })?;
        Ok(bytes.into())
    }

    /// Tries all rows together, and proposes them if the `step` is to write.
    pub(super) async fn propose(
        &self,
        rows: &Rows,
        step: Step,
        report: Reporter<'_, Event>,
    ) -> Result<(), Error> {
        let mut writes = Vec::new();
        for spooled in rows.spool.iter() {
            let spooled = spooled?;
            if matches!(Plan::from_mark(spooled.mark), Plan::Write { .. }) {
                writes.push(Row::of(spooled));
            }
            if writes.len() > ROWS_MAX {
                let reason = format!("an agreement can write at most {ROWS_MAX} records");
                return Err(Error::Batch { reason });
            }
        }
        if self.needs_records(&writes) && self.refresh(rows, &mut writes).await? {
            return Err(Error::RejectedAfterTrial);
        }
        let Some(transaction) = transaction_of(&writes) else {
            return Ok(());
        };

        let operation = self.encode(transaction)?;
        if let Some(outcome) = self.rejection_of(&operation, Step::Try).await? {
            let rejection = Rejection::of(&self.judge.client, &operation, &outcome).await;
            return Err(Error::RejectedTogether(Box::new(rejection)));
        }
        if step != Step::Write {
            return Ok(());
        }

        let entries = &self.judge.entries;
        let (submitted, _) = entries
            .submit(operation.clone(), None, Wait::Durable)
            .await?;
        report(Event::Proposed {
            operation,
            submitted: Box::new(submitted),
        });
        Ok(())
    }
}
