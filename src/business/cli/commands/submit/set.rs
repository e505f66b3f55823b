//! `submit set`, which sets fields of records.

use consortium_api::Submitted;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_client::entries::Error;
use consortium_records::Update;

use crate::shared::field_sets::{UPDATE_LIMITS, advice_on_text};
use crate::shared::writer::Writer;

/// Submits `update`, and returns its transaction even if that is rejected. Returns `None` if it has
/// succeeded with the same `id` so long ago that its result has been pruned.
pub(super) async fn submit(
    writer: &Writer,
    update: Update,
    id: Option<&str>,
) -> Result<Option<Submitted>, Failure> {
    let advice = advice_on_text(&update);
    let mut write = writer.entries.update(update);
    if let Some(id) = id {
        write = write.with_id(id);
    }

    match write.await {
        Ok(written) => Ok(written.submitted),
        Err(Error::Rejected { submitted, .. }) => Ok(Some(*submitted)),
        Err(Error::Invalid { reason, .. }) => Err(Failure::usage(
            ErrorName::InvalidOperation,
            reason,
            UPDATE_LIMITS,
        )),
        Err(
            error @ Error::Record {
                is_unchecked: false,
                ..
            },
        ) => {
            let mut failure = writer.failure(error);
            if let Some(advice) = advice {
                failure.next = format!("{advice}. Otherwise correct the record").into();
            }
            Err(failure)
        }
        Err(error) => Err(writer.failure(error)),
    }
}
