//! The [`Application`] that runs a [`StateMachine`].

use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;
use serde::Deserialize;
use serde_json::Value;

use super::journal::Record;
use super::saved::Saved;
use super::{Context, StateMachine};
use crate::kv::check_error;
use crate::kv::{FULL, Kv, UNFIT};
use crate::read::cursor_over;
use crate::typed::{self, REJECTED, ResultBudget};
use crate::{
    Application, Block, Change, CheckError, Chunks, Executed, LedgerRules, Outcome, Plugin,
    QueryError, Reach, Reader, RestoreError, Signers, Snapshot, TableEntries, VerifyError,
    newest_rules,
};

const OTHER_OUTCOME: &str = "an operation since the last snapshot now has another result. Either \
    `apply` has changed without a revision or is not deterministic, or the snapshot lacks a part \
    of the state";

/// The [`Application`] that replicates the state machine `M`.
#[derive(Debug)]
pub struct Replicated<M> {
    machine: M,
    saved: Saved,
}

enum Request<M: StateMachine> {
    Operation(M::Operation),
    Query(M::Query),
}

impl<M: StateMachine> Request<M> {
    fn read(bytes: &[u8], rules: LedgerRules) -> Result<Self, CheckError> {
        if let Some(query) = typed::as_query(bytes) {
            let query = typed::parse(query)?;
            M::check_query(&query, rules)?;
            return Ok(Self::Query(query));
        }

        let operation = typed::parse(bytes)?;
        M::check(&operation, rules)?;
        Ok(Self::Operation(operation))
    }
}

impl<M: StateMachine> Default for Replicated<M> {
    fn default() -> Self {
        Self {
            machine: M::default(),
            saved: Saved::new(),
        }
    }
}

impl<M: StateMachine> Replicated<M> {
    /// The plug-in that a genesis file selects with [`StateMachine::NAME`].
    pub const PLUGIN: Plugin = Plugin {
        name: M::NAME,
        about: "a state machine of this program",
        make: || Box::new(Self::default()),
    };

    /// Returns the state machine as of the last block.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// Rebuilds the state machine from the entries of `kv`.
    fn open(kv: Kv) -> Result<Self, RestoreError> {
        let (saved, contents) = Saved::open(kv)?;
        let mut machine = match contents.snapshot {
            Some(snapshot) => M::restore(&snapshot).map_err(RestoreError::Machine)?,
            None => M::default(),
        };

        let mut journal = cursor_over(&contents.journal);
        while !journal.is_empty() {
            let record = Record::read(&mut journal)?;
            let operation = serde_json::from_slice(record.operation)
                .map_err(|error| RestoreError::Machine(error.into()))?;
            // The recorded outcome may be certified, so a program that differs must not run.
            if apply(&mut machine, operation, &record.context()).digest() != record.outcome {
                return Err(RestoreError::Machine(OTHER_OUTCOME.into()));
            }
        }

        Ok(Self { machine, saved })
    }

    /// Executes an operation or a query, and notes in `journal` what may have changed the state.
    fn respond(&mut self, bytes: &[u8], context: &Context<'_>, journal: &mut Vec<u8>) -> Outcome {
        let operation = match Request::<M>::read(bytes, context.rules) {
            Ok(Request::Operation(operation)) => operation,
            Ok(Request::Query(query)) => return typed::answer(&self.machine.query(query)),
            Err(_) => {
                let bytes = "the operation is invalid".into();
                return Outcome { code: UNFIT, bytes };
            }
        };

        let bytes_max = M::snapshot_bytes_max(context.rules);
        if self.saved.snapshot_bytes() > bytes_max {
            let reason = format!(
                "the state exceeds its limit of {bytes_max} bytes; raise `snapshot_bytes_max` in a \
                 new revision of the application"
            );
            let bytes = reason.into();
            return Outcome { code: FULL, bytes };
        }

        // A rejected operation is recorded too. If it has changed the struct by mistake, a member
        // that restarts then still agrees with the others.
        let outcome = apply(&mut self.machine, operation, context);
        Record::write(bytes, context, &outcome, journal);
        outcome
    }
}

fn apply<M: StateMachine>(
    machine: &mut M,
    operation: M::Operation,
    context: &Context<'_>,
) -> Outcome {
    match machine.apply(operation, context) {
        Ok(reply) => typed::outcome(0, &reply),
        Err(error) => typed::outcome(REJECTED, &error),
    }
}

impl<M: StateMachine> Application for Replicated<M> {
    fn check(&self, operation: &[u8]) -> Result<(), CheckError> {
        self.check_under(LedgerRules::default(), operation)
    }

    fn check_under(&self, rules: LedgerRules, operation: &[u8]) -> Result<(), CheckError> {
        Request::<M>::read(operation, rules).map(drop)
    }

    fn revision(&self) -> u32 {
        M::REVISION
    }

    fn execute(&mut self, block: &Block<'_>) -> Executed {
        self.execute_signed(block, &Signers::default())
    }

    fn execute_signed(&mut self, block: &Block<'_>, signers: &Signers) -> Executed {
        let mut budget = ResultBudget::default();
        let mut journal = Vec::new();
        let mut results = Vec::with_capacity(block.operations.len());
        for (index, bytes) in block.operations.iter().enumerate() {
            let context = Context::new(block.timestamp_us, signers.of(index), signers.rules());
            let respond = || self.respond(bytes, &context, &mut journal);
            results.push(budget.spend(signers, context.signer, respond));
        }

        self.saved.save(&journal, || self.machine.snapshot());
        self.saved.kv.finish_block(block, results)
    }

    fn operation_to_json(&self, operation: &[u8]) -> Value {
        typed::request_to_json(operation)
    }

    fn operation_from_json(&self, operation: &Value) -> Result<Vec<u8>, CheckError> {
        let bytes = match typed::query_from_json(operation) {
            Some(query) => {
                M::Query::deserialize(query).and_then(|query| typed::encode_query(&query))
            }
            None => M::Operation::deserialize(operation)
                .and_then(|operation| typed::encode_operation(&operation)),
        };

        let bytes = bytes.map_err(check_error)?;
        self.check_under(newest_rules(self), &bytes)?;
        Ok(bytes)
    }

    fn reach(&self, operation: &[u8]) -> Reach {
        typed::reach(operation)
    }

    fn first_operation(&self) -> Option<Value> {
        serde_json::to_value(M::first_operation()?).ok()
    }

    fn height(&self) -> u64 {
        self.saved.kv.height()
    }

    fn state_digest(&self) -> Digest {
        self.saved.kv.state_digest()
    }

    fn reader(&self) -> Arc<dyn Reader> {
        Arc::new(NoKeys {
            height: self.height(),
            snapshot_bytes: self.saved.snapshot_bytes(),
            snapshot_bytes_max: M::snapshot_bytes_max,
        })
    }

    fn verify(&self, _: &Digest, _: &[u8], _: &[u8]) -> Result<Option<Bytes>, VerifyError> {
        let reason = NO_KEYS.to_owned();
        Err(VerifyError { reason })
    }

    fn retain(&mut self, height: u64, root: &Digest) -> bool {
        self.saved.kv.retain(height, root)
    }

    fn release(&mut self, below: u64) {
        self.saved.kv.release(below);
    }

    fn snapshot(&self, piece_bytes: usize) -> Snapshot {
        self.saved.kv.snapshot(piece_bytes)
    }

    fn restore(&mut self, chunks: Chunks<'_>) -> Result<(), RestoreError> {
        let mut kv = Kv::unlimited();
        kv.restore(chunks)?;
        *self = Self::open(kv)?;
        Ok(())
    }

    fn drain_changes(&mut self) -> Vec<Change> {
        self.saved.kv.drain_changes()
    }

    fn entries(&self) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + Send> {
        self.saved.kv.entries()
    }

    fn load(&mut self, entries: TableEntries<'_>, height: u64) -> Result<(), RestoreError> {
        let mut kv = Kv::unlimited();
        kv.load(entries, height)?;
        *self = Self::open(kv)?;
        Ok(())
    }
}

const NO_KEYS: &str = "this application has no keys, so read its state with a query";

/// The reader of a state machine, whose struct only the executing thread can read.
struct NoKeys {
    height: u64,
    snapshot_bytes: u64,
    snapshot_bytes_max: fn(LedgerRules) -> u64,
}

impl Reader for NoKeys {
    fn height(&self) -> u64 {
        self.height
    }

    fn query(&self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
        let reason = NO_KEYS.to_owned();
        Err(QueryError::Malformed { reason })
    }

    fn prove(&self, _: &[u8], _: &Digest) -> Result<Vec<u8>, QueryError> {
        Err(QueryError::Uncertified)
    }

    fn limit_warning(&self, rules: LedgerRules) -> Option<String> {
        // The state can double between two snapshots, so the warning begins at half of the limit.
        let bytes = self.snapshot_bytes;
        let bytes_max = (self.snapshot_bytes_max)(rules);
        (bytes > bytes_max / 2).then(|| {
            format!(
                "the application's snapshot has {bytes} bytes, and all operations are rejected \
                 above {bytes_max}. Raise `snapshot_bytes_max` in a new revision"
            )
        })
    }
}
