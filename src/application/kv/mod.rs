//! The `kv` application: put, get, delete and compare-and-set on an authenticated [`Map`].
//!
//! The whole state is kept in memory. A block's changes are collected and applied to the map
//! together. An operation changes the state only if its result code is `Done`.
//!
//! The result that this module returns for a given operation and state must be the same in every
//! release, because block certificates commit to results.

mod handler;
mod json;
mod operation;
mod scan;
mod snapshot;
mod view;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::{Digest, Domain, Hasher};
use serde_json::Value;

pub use self::handler::{FULL, Handled, Handler, QueryHandler, State, UNFIT};
pub use self::json::{Encoding, check_error};
pub use self::operation::{Code, Operation};
pub use self::snapshot::SNAPSHOT_VERSION;
use self::view::View;
pub use self::view::{Answer, malformed, requested_key};
use super::map::{Edit, KEY, Map, MapProof, VALUE, key_path, value_digest};
pub use super::map::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use super::{
    Application, Block, Change, CheckError, Chunks, Executed, KeyAccess, Outcome, Plugin,
    QueryError, Reach, Reader, Registration, RestoreError, Service, Snapshot, TableEntries,
    VerifyError,
};

/// The maximum size of the state. Each entry counts as its key and value plus [`ENTRY_BYTES`]. A
/// put that would exceed the limit fails with `Full`, so all members must use the same limit.
pub const STATE_BYTES_MAX: u64 = 4 << 30;

/// When the buffered changes exceed this size, they are applied to the map without waiting for the
/// end of the block.
const WAITING_BYTES_MAX: u64 = 4 << 20;

/// The number of bytes that is added to the size of each entry's key and value when the state is
/// measured against [`STATE_BYTES_MAX`]. It is more than the extra memory that any entry needs.
/// This number must not change, because it determines which puts fail with `Full`.
pub const ENTRY_BYTES: u64 = 320;

/// The number of operations whose keys are fetched together before they execute.
const PREFETCHED_OPERATIONS: usize = 64;

/// The maximum number of past states that are retained for proofs. The oldest is released first.
pub const ROOTS_MAX: usize = 256;

/// The plug-in that a genesis file selects with the name `kv`.
pub static PLUGIN: Plugin = Plugin {
    name: "kv",
    about: "keys and values with certified reads: put, get, delete, compare-and-set",
    make: || Box::new(Kv::new()),
};

inventory::submit!(Registration(&PLUGIN));

/// The key-value application.
#[derive(Clone, Debug)]
pub struct Kv {
    view: View,
    /// [`STATE_BYTES_MAX`], except in tests.
    state_bytes_max: u64,
    /// The latest value of each key that has changed since the last `drain_changes`.
    changes: BTreeMap<Bytes, Option<Bytes>>,
    /// The current block's changes that are not applied to the map yet, in order.
    edits: Vec<Change>,
    /// The total size of the buffered changes that have not been applied to the map yet.
    waiting: u64,
    /// The size of the state, including buffered changes, as counted towards its size limit.
    bytes: u64,
}

impl Default for Kv {
    fn default() -> Self {
        Self::new()
    }
}

impl Kv {
    /// Creates an empty state at height 0.
    pub fn new() -> Self {
        Self {
            view: View::default(),
            state_bytes_max: STATE_BYTES_MAX,
            changes: BTreeMap::new(),
            edits: Vec::new(),
            waiting: 0,
            bytes: 0,
        }
    }

    /// Creates an empty state whose size the caller limits.
    pub(crate) fn unlimited() -> Self {
        Self {
            state_bytes_max: u64::MAX,
            ..Self::new()
        }
    }

    /// Returns the authenticated map as of the last block.
    pub fn map(&self) -> &Map {
        &self.view.map
    }

    fn apply(&mut self, operation: &[u8]) -> Outcome {
        match Operation::from_bytes(operation) {
            Err(_) => outcome(Code::Malformed, Bytes::new()),
            Ok(Operation::Raw { .. }) => outcome(Code::Raw, Bytes::new()),
            Ok(Operation::Get { key }) => match self.value(key) {
                Some(value) => outcome(Code::Done, value),
                None => outcome(Code::Absent, Bytes::new()),
            },
            Ok(Operation::Delete { key }) => {
                let was_there = self.change(Bytes::copy_from_slice(key), None);
                let code = if was_there { Code::Done } else { Code::Absent };
                outcome(code, Bytes::new())
            }
            Ok(Operation::Put { key, value }) => match self.set(key, value) {
                Some(false) => outcome(Code::Done, Bytes::from_static(&[0])),
                Some(true) => outcome(Code::Done, Bytes::from_static(&[1])),
                None => outcome(Code::Full, Bytes::new()),
            },
            Ok(Operation::CompareAndSet { key, old, new }) => {
                let present = self.value(key);
                if present.as_deref() != old {
                    let digest = present.map(|value| value_digest(&value).0.to_vec());
                    return outcome(Code::Mismatch, digest.unwrap_or_default().into());
                }

                match self.set(key, new) {
                    Some(_) => outcome(Code::Done, Bytes::new()),
                    None => outcome(Code::Full, Bytes::new()),
                }
            }
        }
    }

    /// Executes `block`, calling `apply` for each operation.
    fn execute_by(
        &mut self,
        block: &Block<'_>,
        mut apply: impl FnMut(&mut Self, &[u8]) -> Outcome,
    ) -> Executed {
        let operations = block.operations.iter();
        let results = operations.map(|operation| apply(self, operation)).collect();
        self.finish_block(block, results)
    }

    /// Applies the changes that the operations of `block` have made, and seals it if necessary.
    pub(crate) fn finish_block(&mut self, block: &Block<'_>, results: Vec<Outcome>) -> Executed {
        assert!(
            block.height > self.view.height,
            "blocks must be executed once each, in order of height"
        );

        self.apply_edits();
        assert_eq!(
            self.bytes,
            state_bytes(&self.view.map),
            "the map's size must match the size that was tracked during execution"
        );

        self.view.height = block.height;
        let state_root = block.sealed.then(|| self.seal());
        Executed {
            results,
            state_root,
        }
    }

    /// Returns the latest value of `key`, including pending changes.
    pub(crate) fn value(&self, key: &[u8]) -> Option<Bytes> {
        // `changes` always has the latest value, whether or not it has been applied to the map.
        match self.changes.get(key) {
            Some(changed) => changed.clone(),
            None => self.view.map.read(key),
        }
    }

    /// Returns how much the latest entry for `key` counts towards the state's size limit, or `None`
    /// if there is none.
    fn counted_bytes(&self, key: &[u8]) -> Option<u64> {
        let value_bytes = match self.changes.get(key) {
            Some(changed) => changed.as_ref()?.len(),
            None => self.view.map.value_bytes_at(&key_path(key))?,
        };
        Some(entry_bytes(key, &[]) + value_bytes as u64)
    }

    /// Returns whether `key` exists, and how many bytes would count towards the state's size limit
    /// after setting `key` to `value`.
    fn counts_with(&self, key: &[u8], value: Option<&[u8]>) -> (bool, u64) {
        let before = self.counted_bytes(key);
        let after = value.map_or(0, |value| entry_bytes(key, value));
        let bytes = self.bytes - before.unwrap_or(0) + after;
        (before.is_some(), bytes)
    }

    /// Sets or removes `key`, and returns whether it existed. The caller must enforce the limits.
    pub(crate) fn change(&mut self, key: Bytes, value: Option<Bytes>) -> bool {
        let (was_there, bytes) = self.counts_with(&key, value.as_deref());
        if value.is_some() || was_there {
            self.edit(key, value, bytes);
        }
        was_there
    }

    /// Sets `key`, and returns whether it existed. Returns `None` if the state is full.
    fn set(&mut self, key: &[u8], value: &[u8]) -> Option<bool> {
        let (was_there, bytes) = self.counts_with(key, Some(value));
        if bytes > self.state_bytes_max {
            return None;
        }

        // The key and the value share one allocation.
        let mut value = Bytes::from([key, value].concat());
        self.edit(value.split_to(key.len()), Some(value), bytes);
        Some(was_there)
    }

    fn edit(&mut self, key: Bytes, value: Option<Bytes>, bytes: u64) {
        self.changes.insert(key.clone(), value.clone());
        self.waiting += entry_bytes(&key, value.as_deref().unwrap_or_default());
        self.edits.push((key, value));
        self.bytes = bytes;
        // Check the buffer's size after every change. A short operation can make a handler write a
        // long value, so even a small block can fill the buffer.
        if self.waiting > WAITING_BYTES_MAX {
            self.apply_edits();
        }
    }

    fn apply_edits(&mut self) {
        self.view.map.change_all(&mem::take(&mut self.edits));
        self.waiting = 0;
    }

    /// Retains the current state for proofs, and returns its root.
    fn seal(&mut self) -> Digest {
        let root = self.view.map.root();

        let sealed = &mut self.view.sealed;
        sealed.insert(self.view.height, (root, self.view.map.clone()));
        while sealed.len() > ROOTS_MAX {
            sealed.pop_first();
        }

        root
    }

    fn replace(&mut self, map: Map, height: u64) {
        self.bytes = state_bytes(&map);
        self.view = View {
            height,
            map,
            sealed: BTreeMap::new(),
        };
        self.changes.clear();
    }
}

/// Returns an outcome with one of the codes of `kv`.
#[inline]
pub fn outcome(code: Code, bytes: Bytes) -> Outcome {
    Outcome {
        code: code as u16,
        bytes,
    }
}

/// Returns how much an entry counts towards the state's size limit.
fn entry_bytes(key: &[u8], value: &[u8]) -> u64 {
    key.len() as u64 + value.len() as u64 + ENTRY_BYTES
}

fn state_bytes(map: &Map) -> u64 {
    map.bytes() + map.len() * ENTRY_BYTES
}

impl Application for Kv {
    fn check(&self, operation: &[u8]) -> Result<(), CheckError> {
        let checked = Operation::from_bytes(operation);
        checked.map(drop).map_err(json::check_error)
    }

    fn execute(&mut self, block: &Block<'_>) -> Executed {
        let mut groups = block.operations.chunks(PREFETCHED_OPERATIONS);
        let mut left = 0;
        self.execute_by(block, |kv, operation| {
            if left == 0 {
                let group = groups.next().unwrap_or_default();
                let keys = group
                    .iter()
                    .filter_map(|bytes| Operation::from_bytes(bytes).ok()?.key());
                kv.view.map.prefetch(keys);
                left = group.len();
            }

            left -= 1;
            kv.apply(operation)
        })
    }

    fn height(&self) -> u64 {
        self.view.height
    }

    /// The digest covers the application's name, the number of keys and the map's root.
    fn state_digest(&self) -> Digest {
        Hasher::new(Domain::State)
            .update(b"kv\0")
            .update(&self.view.map.len().to_le_bytes())
            .update(self.view.map.root().as_bytes())
            .finish()
    }

    fn reader(&self) -> Arc<dyn Reader> {
        Arc::new(self.view.clone())
    }

    fn query(&self, request: &[u8]) -> Result<Vec<u8>, QueryError> {
        self.view.query(request)
    }

    fn prove(&self, key: &[u8], root: &Digest) -> Result<Vec<u8>, QueryError> {
        self.view.prove(key, root)
    }

    fn verify(
        &self,
        root: &Digest,
        key: &[u8],
        proof: &[u8],
    ) -> Result<Option<Bytes>, VerifyError> {
        let proof = MapProof::from_bytes(proof);
        let shown = proof.and_then(|proof| Ok(proof.verify(root, key)?.cloned()));
        shown.map_err(|error| VerifyError {
            reason: error.to_string(),
        })
    }

    fn operation_to_json(&self, operation: &[u8]) -> Value {
        json::operation(operation)
    }

    fn operation_from_json(&self, operation: &Value) -> Result<Vec<u8>, CheckError> {
        json::parse(operation)
    }

    fn keys(&self, operation: &[u8]) -> Vec<Bytes> {
        let key = Operation::from_bytes(operation)
            .ok()
            .and_then(|read| read.key());
        key.map(Bytes::copy_from_slice).into_iter().collect()
    }

    fn key_access(&self, operation: &[u8]) -> Option<KeyAccess> {
        Some(Operation::from_bytes(operation).ok()?.into_key_access())
    }

    fn reach(&self, operation: &[u8]) -> Reach {
        match Operation::from_bytes(operation) {
            Ok(Operation::Get { .. }) => Reach::Nothing,
            Ok(
                Operation::Put { key, .. }
                | Operation::Delete { key }
                | Operation::CompareAndSet { key, .. },
            ) => Reach::Keys(vec![Bytes::copy_from_slice(key)]),
            Ok(Operation::Raw { .. }) | Err(_) => Reach::Unknown,
        }
    }

    fn offers(&self, service: Service) -> bool {
        service == Service::PrefixTokens
    }

    fn first_operation(&self) -> Option<Value> {
        Some(serde_json::json!({"put": {"key": "greeting", "value": "hello"}}))
    }

    fn outcome_to_json(&self, operation: &[u8], outcome: &Outcome) -> Value {
        json::outcome(operation, outcome)
    }

    fn retain(&mut self, height: u64, root: &Digest) -> bool {
        if let Some((sealed, _)) = self.view.sealed.get(&height) {
            return sealed == root;
        }

        let is_here = height == self.view.height && self.view.map.root() == *root;
        if is_here {
            self.seal();
        }
        is_here
    }

    fn release(&mut self, below: u64) {
        self.view.sealed = self.view.sealed.split_off(&below);
    }

    fn snapshot(&self, piece_bytes: usize) -> Snapshot {
        let View { height, map, .. } = &self.view;
        Snapshot {
            height: *height,
            digest: self.state_digest(),
            chunks: Box::new(snapshot::write(map, *height, piece_bytes)),
        }
    }

    fn restore(&mut self, chunks: Chunks<'_>) -> Result<(), RestoreError> {
        let (map, height) = snapshot::read(chunks, self.state_bytes_max)?;
        self.replace(map, height);
        Ok(())
    }

    fn drain_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes).into_iter().collect()
    }

    fn entries(&self) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + Send> {
        Box::new(self.view.map.entries())
    }

    fn load(&mut self, entries: TableEntries<'_>, height: u64) -> Result<(), RestoreError> {
        let mut builder = StateBuilder::new(self.state_bytes_max);
        for entry in entries {
            let (key, value) = entry?;
            builder.add(key, value)?;
        }

        self.replace(builder.finish()?, height);
        Ok(())
    }
}

/// How many entries are buffered before they are inserted into the map together. Tests use a small
/// number, so that their few entries fill the buffer.
const BUFFERED_ENTRIES_MAX: usize = if cfg!(test) { 100 } else { 1 << 16 };

/// The maximum total size of the buffered entries, including the overhead that is counted for each.
const BUFFERED_BYTES_MAX: u64 = 32 << 20;

/// Builds a map from stored entries, and rejects duplicates and entries that exceed a limit.
struct StateBuilder {
    map: Map,
    state_bytes_max: u64,
    /// The buffered entries, in input order.
    edits: Vec<Change>,
    /// The size of the state, including the buffered entries, as counted towards the state's size
    /// limit.
    bytes: u64,
}

impl StateBuilder {
    fn new(state_bytes_max: u64) -> Self {
        Self {
            map: Map::new(),
            state_bytes_max,
            edits: Vec::new(),
            bytes: 0,
        }
    }

    fn add(&mut self, key: Bytes, value: Bytes) -> Result<(), RestoreError> {
        KEY.check(key.len())?;
        VALUE.check(value.len())?;

        self.bytes += entry_bytes(&key, &value);
        self.edits.push((key, Some(value)));
        let waiting = self.bytes - state_bytes(&self.map);
        if self.edits.len() == BUFFERED_ENTRIES_MAX || waiting > BUFFERED_BYTES_MAX {
            self.apply()?;
        }

        let max = self.state_bytes_max;
        if self.bytes > max {
            return Err(RestoreError::Size { max });
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Map, RestoreError> {
        self.apply()?;
        Ok(self.map)
    }

    fn apply(&mut self) -> Result<(), RestoreError> {
        let before = self.map.clone();
        let edits = Edit::all(&self.edits);
        self.map.apply(&edits);

        if self.map.len() != before.len() + self.edits.len() as u64 {
            let mut seen = BTreeSet::new();
            let duplicate = edits.iter().position(|edit| {
                before.value_bytes_at(&edit.path).is_some() || !seen.insert(edit.path)
            });
            let duplicate =
                duplicate.expect("fewer keys were added than given, so one must be a duplicate");
            let index = before.len() + duplicate as u64;
            return Err(RestoreError::Order { index });
        }

        self.edits.clear();
        Ok(())
    }
}
