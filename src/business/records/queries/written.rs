//! Finds the erasable values of an operation, which members must hold before they admit it.

use bytes::Bytes;
use consortium_application::forgettable::Written;

use crate::encoding::erasable::without_epoch;
use crate::encoding::forgettable::{MARK, digest_in};
use crate::encoding::operation::Operation;
use crate::encoding::size_class::of_kv;
use crate::encoding::transaction::Transaction;

/// Returns the salted digests that `operation` writes or proposes. An acceptance has none, because
/// its values belong to the proposal.
pub(super) fn written(operation: &[u8]) -> Vec<Written> {
    // Members ask this about every operation, and few have a digest.
    if memchr::memmem::find(operation, MARK.as_bytes()).is_none() {
        return Vec::new();
    }
    let Some(mut transaction) = transaction_of(operation) else {
        return Vec::new();
    };

    let declared = transaction.take_declaration();
    let value_bytes_max = declared.map_or(u64::MAX, |declared| declared.class.bytes());
    let of_change = |(key, value): (Bytes, Option<Bytes>)| {
        Some(Written {
            key,
            digest: digest_in(without_epoch(&value?))?,
            value_bytes_max,
        })
    };
    let changes = transaction.changes.into_iter();
    changes.filter_map(of_change).collect()
}

fn transaction_of(operation: &[u8]) -> Option<Transaction> {
    let Ok(decoded) = Operation::from_bytes(operation) else {
        return of_kv(operation);
    };

    if matches!(decoded, Operation::Accept(..) | Operation::AcceptUpdate(..)) {
        return None;
    }
    let outline = decoded.outline()?.into_owned();
    if matches!(decoded, Operation::Propose(_)) {
        return Some(outline.without_title());
    }
    Some(outline)
}
