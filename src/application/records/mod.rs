//! The `records` application, which extends `kv` with access control, history and provable range
//! queries.
//!
//! The state is two Merkle trees. The map, which `kv` also uses, proves the current value of a key
//! and provides the state root. The ordered tree contains the values, their history and the spaces,
//! and proves queries. An operation whose result code is not 0 changes nothing.
//!
//! ```text
//! map (in memory)                 key           -> digest of its value
//!                                 ""            -> root of the ordered tree
//! ordered tree (leaves on disk)   e key         -> newest version
//!                                 h key number  -> earlier version
//!                                 s prefix      -> space
//!                                 x time key    -> (check this key for expiry)
//! ```
//!
//! `docs/use/records.md` is the guide, and `docs/reference/records.md` specifies the rules and
//! encodings.

mod answer;
mod draft;
mod execute;
mod forgettable;
mod form;
mod json;
mod operation;
mod parameters;
mod proof;
mod query;
mod reserved;
mod rights;
mod rows;
mod space;
mod stored;
mod view;
#[doc(hidden)]
pub mod wanted;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::{Digest, Domain, Hasher};
use serde_json::Value;

pub use self::draft::ROWS_BYTES_MAX;
use self::draft::{Draft, State};
use self::execute::Step;
pub use self::forgettable::{digest_in, stand_in};
pub use self::form::FormError;
pub use self::operation::{Code, Condition, Operation, SpaceChange, Transaction, code_name};
pub use self::proof::check_answer;
pub use self::query::{
    Answer, Difference, Entry, LIMIT, LIMIT_MAX, Moment, MomentError, Next, Query, Range,
};
pub use self::reserved::{Effect, TABLES};
pub use self::rights::SPACES_MAX;
use self::rights::Spaces;
pub use self::rows::Version;
pub use self::space::{Keep, Mode, Rules, Space, WRITERS_MAX, Who, WhoError};
use self::view::{Sealed, View};
use super::kv::json::check_error;
use super::kv::{Kv, ROOTS_MAX};
use super::map::Map;
use super::tree::{Cache, Tree};
use super::{
    Application, Block, Change, CheckError, Chunks, Executed, Outcome, Plugin, Reader,
    Registration, RestoreError, Signers, Snapshot, Store, TableEntries, VerifyError,
};

/// The plug-in that a genesis file selects with the name `records`.
pub static PLUGIN: Plugin = Plugin {
    name: "records",
    about: "keys and values with owners, rights, history and lists, all of them provable",
    make: || Box::new(Records::new()),
};

inventory::submit!(Registration(&PLUGIN));

/// The `records` application.
#[derive(Debug)]
pub struct Records {
    height: u64,
    draft: Draft,
    spaces: Spaces,
    sealed: Sealed,
}

impl Default for Records {
    fn default() -> Self {
        Self::new()
    }
}

impl Records {
    /// Creates an empty state at height 0.
    pub fn new() -> Self {
        let state = State::new(Map::new(), Tree::default());
        Self {
            height: 0,
            draft: Draft::new(state, Cache::default()),
            spaces: Spaces::default(),
            sealed: Sealed::new(),
        }
    }

    /// Retains the current state for proofs, and returns its root.
    fn seal(&mut self) -> Digest {
        let state = &self.draft.state;
        let root = state.map.root();
        self.sealed.insert(self.height, (root, state.clone()));
        while self.sealed.len() > ROOTS_MAX {
            self.sealed.pop_first();
        }
        root
    }

    fn replace(&mut self, height: u64, state: State, spaces: Spaces) {
        let cache = std::mem::take(&mut self.draft.cache);
        *self = Self {
            height,
            draft: Draft::new(state, cache),
            spaces,
            sealed: Sealed::new(),
        };
    }
}

/// The stateless methods, such as `check`, decode the operations that `records` adds
/// ([`Operation`]). They delegate any other input to the `kv` application.
impl Application for Records {
    fn check(&self, operation: &[u8]) -> Result<(), CheckError> {
        if Operation::has_records_tag(operation) {
            Operation::from_bytes(operation)
                .map(drop)
                .map_err(check_error)
        } else {
            Kv::new().check(operation)
        }
    }

    fn execute(&mut self, block: &Block<'_>) -> Executed {
        self.execute_signed(block, &Signers::default())
    }

    fn execute_signed(&mut self, block: &Block<'_>, signers: &Signers) -> Executed {
        assert!(
            block.height > self.height,
            "blocks must be executed once each, in order of height"
        );
        let Self { draft, spaces, .. } = self;
        if self.height == 0 && draft.state.tree.bytes() > 0 {
            let time = Bytes::copy_from_slice(&block.timestamp_us.to_le_bytes());
            draft.set(rows::SUCCEEDED.into(), Some(time));
        }
        draft.expire(block.timestamp_us, block.operations.len(), |key| {
            spaces.of(key)
        });
        let mut returned = BTreeMap::new();
        let results = block.operations.iter().enumerate().map(|(index, bytes)| {
            let signer = signers.of(index);
            let step = Step {
                draft,
                spaces,
                block,
                signer,
                signers,
                returned: &mut returned,
            };
            step.run(bytes)
        });
        let results = results.collect();
        self.draft.apply();
        self.height = block.height;
        Executed {
            results,
            state_root: block.sealed.then(|| self.seal()),
        }
    }

    fn use_store(&mut self, store: Arc<dyn Store>) {
        self.draft.cache = Cache::new(store);
    }

    fn height(&self) -> u64 {
        self.height
    }

    fn state_digest(&self) -> Digest {
        let (mut hasher, root) = (Hasher::new(Domain::State), self.draft.state.map.root());
        hasher.update(b"records\0").update(root.as_bytes()).finish()
    }

    fn reader(&self) -> Arc<dyn Reader> {
        Arc::new(View {
            height: self.height,
            state: self.draft.state.clone(),
            sealed: self.sealed.clone(),
        })
    }

    /// Verifies a proof of a key's value. If `key` is empty, `proof` must instead be the proof of a
    /// query result. The method then returns the root hash of the B+ tree on which the query ran.
    fn verify(
        &self,
        root: &Digest,
        key: &[u8],
        proof: &[u8],
    ) -> Result<Option<Bytes>, VerifyError> {
        if !key.is_empty() {
            return Kv::new().verify(root, key, proof);
        }
        let (tree, ..) = proof::check(root, &Bytes::copy_from_slice(proof))?;
        Ok(Some(Bytes::copy_from_slice(&tree.0)))
    }

    fn operation_to_json(&self, operation: &[u8]) -> Value {
        match Operation::from_bytes(operation) {
            Ok(operation) => json::operation(&operation),
            Err(_) => Kv::new().operation_to_json(operation),
        }
    }

    fn operation_from_json(&self, operation: &Value) -> Result<Vec<u8>, CheckError> {
        json::parse(operation).unwrap_or_else(|| Kv::new().operation_from_json(operation))
    }

    fn keys(&self, operation: &[u8]) -> Vec<Bytes> {
        let read = Operation::from_bytes(operation);
        read.map_or_else(|_| Kv::new().keys(operation), |read| read.keys())
    }

    fn first_operation(&self) -> Option<Value> {
        Kv::new().first_operation()
    }

    fn outcome_to_json(&self, operation: &[u8], outcome: &Outcome) -> Value {
        match Code::try_from(outcome.code) {
            Ok(_) => json::refusal(outcome),
            Err(_) => Kv::new().outcome_to_json(operation, outcome),
        }
    }

    fn retain(&mut self, height: u64, root: &Digest) -> bool {
        if let Some((sealed, _)) = self.sealed.get(&height) {
            return sealed == root;
        }
        let is_here = height == self.height && self.draft.state.map.root() == *root;
        if is_here {
            self.seal();
        }
        is_here
    }

    fn release(&mut self, below: u64) {
        self.sealed = self.sealed.split_off(&below);
    }

    fn snapshot(&self, piece_bytes: usize) -> Snapshot {
        Snapshot {
            height: self.height,
            digest: self.state_digest(),
            chunks: Box::new(stored::write(&self.draft.state, self.height, piece_bytes)),
        }
    }

    fn restore(&mut self, chunks: Chunks<'_>) -> Result<(), RestoreError> {
        let (height, state, spaces) = stored::restore(chunks, &mut self.draft.cache)?;
        self.replace(height, state, spaces);
        Ok(())
    }

    fn drain_changes(&mut self) -> Vec<Change> {
        self.draft.drain_changes()
    }

    fn entries(&self) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + Send> {
        Box::new(self.draft.state.tree.entries())
    }

    fn load(&mut self, entries: TableEntries<'_>, height: u64) -> Result<(), RestoreError> {
        let (state, spaces) = stored::load(entries, &mut self.draft.cache)?;
        self.replace(height, state, spaces);
        Ok(())
    }
}
