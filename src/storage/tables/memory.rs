//! An in-memory engine for tests. Its contents are lost when it is dropped.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use super::checked::{Edit, Engine};
use super::{Direction, Row, TableError};

/// The name of this engine.
pub(super) const ENGINE: &str = "memory";

#[derive(Default)]
pub(super) struct Memory {
    map: RwLock<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl Engine for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        let map = self.map.read().unwrap_or_else(PoisonError::into_inner);
        Ok(map.get(key).cloned())
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<Row>, TableError> {
        let map = self.map.read().unwrap_or_else(PoisonError::into_inner);
        let rows = map.range(from.to_vec()..to.to_vec());
        let owned = |(key, value): (&Vec<u8>, &Vec<u8>)| (key.clone(), value.clone());
        Ok(match direction {
            Direction::Forward => rows.take(limit).map(owned).collect(),
            Direction::Reverse => rows.rev().take(limit).map(owned).collect(),
        })
    }

    fn apply(&self, edits: Vec<Edit>) -> Result<(), TableError> {
        let mut map = self.map.write().unwrap_or_else(PoisonError::into_inner);
        for edit in edits {
            match edit {
                Edit::Put(key, value) => {
                    map.insert(key, value);
                }
                Edit::Delete(key) => {
                    map.remove(&key);
                }
                Edit::DeleteRange(from, to) if from < to => {
                    let tail = map.split_off(&from);
                    map.extend(tail.into_iter().filter(|(key, _)| *key >= to));
                }
                Edit::DeleteRange(..) => {}
            }
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), TableError> {
        Ok(())
    }

    fn id(&self) -> &'static str {
        ENGINE
    }

    fn close(self: Box<Self>) -> bool {
        false // There are no files to checksum.
    }
}
