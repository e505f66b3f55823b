//! Remembers which rows of a section belong to the latest lists, and in which order.
//!
//! A list that filters or sorts must examine every row once. Its next page, and the same page a
//! moment later, then need only the sections that have changed since.
//!
//! Invariants:
//! - A table lets go of a section's rows and lists as soon as one of those rows changes, so they
//!   keep no erased value. Enforced by `change_section`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use consortium_client::unstable::lock;
use consortium_crypto::Digest;

use super::row::Row;
use crate::api::Lack;
use crate::sums::Sums;

/// The number of lists that a section remembers. Each takes two bytes for a matching row.
const LISTS_MAX: usize = 16;

/// The rows of a section, or of a part of one, as they were at one moment.
pub(crate) struct SectionRows {
    pub(crate) rows: Vec<Arc<Row>>,
    /// The list that was used last comes first.
    lists: Mutex<VecDeque<(Digest, Arc<Matches>)>>,
}

/// The rows of a section that meet the conditions of a list.
pub(crate) struct Matches {
    /// Their indexes, in the ascending order of the list.
    pub(crate) order: Box<[u16]>,
    /// The indexes of the rows that might match, if the desk had a value that it lacks.
    pub(crate) undecided: Box<[(u16, Lack)]>,
    pub(crate) sums: Sums,
}

impl SectionRows {
    pub(crate) fn new<'a>(rows: impl Iterator<Item = &'a Arc<Row>>) -> Arc<Self> {
        Arc::new(Self {
            rows: rows.cloned().collect(),
            lists: Mutex::default(),
        })
    }

    /// Returns the result of `scan`, which must be the same in all calls with this `list`.
    pub(crate) fn matches(
        &self,
        list: Digest,
        scan: impl FnOnce(&[Arc<Row>]) -> Matches,
    ) -> Arc<Matches> {
        let mut lists = lock(&self.lists);
        let index = lists.iter().position(|(known, _)| *known == list);
        let matches = match index.and_then(|index| lists.remove(index)) {
            Some((_, matches)) => matches,
            None => Arc::new(scan(&self.rows)),
        };

        lists.truncate(LISTS_MAX - 1);
        lists.push_front((list, Arc::clone(&matches)));
        matches
    }
}
