//! An application that wraps `records` and adds one operation: `{"tick": KEY}` marks an open item
//! as done.
//!
//! It keeps lists, history, erasure and prefix tokens, because it offers the services of `records`
//! and declares the key of its own operation. To try it, run
//! `cargo run --example checklist -- dev --application checklist`.

use std::borrow::Cow;
use std::process::ExitCode;
use std::sync::Arc;

use bytes::Bytes;
use consortium::application::records::Records;
use consortium::application::{
    Application, Block, Change, CheckError, Chunks, Executed, KeyAccess, LedgerRules, Outcome,
    Plugin, Reach, Reader, Registration, RestoreError, Service, Signers, Snapshot, Store,
    TableEntries, VerifyError, kv,
};
use consortium::crypto::Digest;
use serde_json::{Value, json};

/// The first byte of `tick`, which `records` does not use. The key follows.
const TICK: u8 = 0xf0;

struct Checklist(Records);

fn ticked_key(operation: &[u8]) -> Option<&str> {
    str::from_utf8(operation.strip_prefix(&[TICK])?).ok()
}

/// Returns the operation of `records` that carries out `operation`.
fn translate(operation: &[u8]) -> Cow<'_, [u8]> {
    let translated = ticked_key(operation).and_then(|key| {
        let (key, old, new) = (key.as_bytes(), Some(&b"open"[..]), b"done");
        kv::Operation::CompareAndSet { key, old, new }
            .to_bytes()
            .ok()
    });
    translated.map_or(Cow::Borrowed(operation), Cow::Owned)
}

impl Application for Checklist {
    fn offers(&self, service: Service) -> bool {
        self.0.offers(service)
    }

    fn key_access(&self, operation: &[u8]) -> Option<KeyAccess> {
        self.0.key_access(&translate(operation))
    }

    fn reach(&self, operation: &[u8]) -> Reach {
        self.0.reach(&translate(operation))
    }

    fn keys(&self, operation: &[u8]) -> Vec<Bytes> {
        self.0.keys(&translate(operation))
    }

    fn check(&self, operation: &[u8]) -> Result<(), CheckError> {
        self.0.check(&translate(operation))
    }

    fn check_under(&self, rules: LedgerRules, operation: &[u8]) -> Result<(), CheckError> {
        self.0.check_under(rules, &translate(operation))
    }

    fn execute(&mut self, block: &Block<'_>) -> Executed {
        self.execute_signed(block, &Signers::default())
    }

    fn execute_signed(&mut self, block: &Block<'_>, signers: &Signers) -> Executed {
        let translated = Vec::from_iter(block.operations.iter().copied().map(translate));
        let operations = &Vec::from_iter(translated.iter().map(AsRef::as_ref));
        let block = Block {
            operations,
            ..*block
        };
        self.0.execute_signed(&block, signers)
    }

    fn operation_from_json(&self, operation: &Value) -> Result<Vec<u8>, CheckError> {
        let Some(key) = operation["tick"].as_str() else {
            return self.0.operation_from_json(operation);
        };
        let bytes = [&[TICK], key.as_bytes()].concat();
        self.check(&bytes).map(|()| bytes)
    }

    fn operation_to_json(&self, operation: &[u8]) -> Value {
        match ticked_key(operation) {
            Some(key) => json!({ "tick": key }),
            None => self.0.operation_to_json(operation),
        }
    }

    fn outcome_to_json(&self, operation: &[u8], outcome: &Outcome) -> Value {
        self.0.outcome_to_json(&translate(operation), outcome)
    }

    // The remaining methods leave the state to `records`.

    fn use_store(&mut self, store: Arc<dyn Store>) {
        self.0.use_store(store);
    }

    fn height(&self) -> u64 {
        self.0.height()
    }

    fn state_digest(&self) -> Digest {
        self.0.state_digest()
    }

    fn reader(&self) -> Arc<dyn Reader> {
        self.0.reader()
    }

    fn verify(
        &self,
        root: &Digest,
        key: &[u8],
        proof: &[u8],
    ) -> Result<Option<Bytes>, VerifyError> {
        self.0.verify(root, key, proof)
    }

    fn retain(&mut self, height: u64, root: &Digest) -> bool {
        self.0.retain(height, root)
    }

    fn release(&mut self, below: u64) {
        self.0.release(below);
    }

    fn snapshot(&self, piece_bytes: usize) -> Snapshot {
        self.0.snapshot(piece_bytes)
    }

    fn restore(&mut self, chunks: Chunks<'_>) -> Result<(), RestoreError> {
        self.0.restore(chunks)
    }

    fn drain_changes(&mut self) -> Vec<Change> {
        self.0.drain_changes()
    }

    fn entries(&self) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + Send> {
        self.0.entries()
    }

    fn load(&mut self, entries: TableEntries<'_>, height: u64) -> Result<(), RestoreError> {
        self.0.load(entries, height)
    }
}

static PLUGIN: Plugin = Plugin {
    name: "checklist",
    about: "records, with an operation that marks an item as done",
    make: || Box::new(Checklist(Records::new())),
};
inventory::submit!(Registration(&PLUGIN));

fn main() -> ExitCode {
    consortium::cli::main(std::env::args_os())
}
