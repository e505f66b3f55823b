//! Prepares the buffered rows of a large transaction on another thread.
//!
//! Such a transaction, for example a first copy, is written only when its last part has arrived.
//! Decoding and validating its next rows while the server stores the previous ones keeps the server
//! busy all that time.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_tables::{Change, Schema};
use tokio::task::{JoinHandle, spawn_blocking};

use super::buffer::{StoredPart, decode_all};
use super::fault::Trouble;
use super::fields;
use super::inspection::{Inspection, inspect};
use super::rows::{self, BATCH_BYTES_MAX, Rows};
use crate::Halt;

/// The definitions of one member's copies, by table.
pub(super) type Schemas = Arc<BTreeMap<String, Schema>>;

/// The rows of some consecutive parts.
pub(super) enum Prepared {
    /// The changes must be processed one by one, for the history or because a row is not ordinary.
    Changes(Vec<Change>),
    Merged {
        /// The rows of each table, with their inspection if it is known.
        tables: Vec<(String, Rows, Option<Inspection>)>,
        changes_count: u64,
        /// The sum of [`Change::bytes`].
        bytes: usize,
    },
}

/// Parts that are being prepared.
pub(super) struct Preparation(JoinHandle<Result<Prepared, Trouble>>);

impl Preparation {
    pub(super) fn start(parts: Vec<StoredPart>, schemas: Schemas, has_history: bool) -> Self {
        Self(spawn_blocking(move || {
            Ok(prepare(decode_all(&parts)?, &schemas, has_history))
        }))
    }

    pub(super) async fn finish(self) -> Result<Prepared, Trouble> {
        let failed = |error| Halt::passing(format!("preparing buffered rows failed: {error}"));
        self.0.await.map_err(failed)?
    }
}

fn prepare(changes: Vec<Change>, schemas: &Schemas, has_history: bool) -> Prepared {
    let mut values = changes.iter().filter_map(|change| change.row.as_deref());
    if has_history || !values.all(fields::is_ordinary) {
        return Prepared::Changes(changes);
    }

    // The text for `COPY` can be many times as long as its rows. To bound memory, the remaining
    // tables are inspected only when they are written.
    let mut text_bytes = 0;
    let inspected = |(name, rows): (String, Rows)| {
        let inspection = match schemas.get(&name) {
            Some(schema) if text_bytes < BATCH_BYTES_MAX => inspect(schema, &rows).ok(),
            _ => None,
        };
        let text = inspection
            .as_ref()
            .and_then(|found| found.copy_text.as_ref());
        text_bytes += text.map_or(0, Vec::capacity);
        (name, rows, inspection)
    };

    Prepared::Merged {
        changes_count: changes.len() as u64,
        bytes: changes.iter().map(Change::bytes).sum(),
        tables: rows::merge(changes).into_iter().map(inspected).collect(),
    }
}
