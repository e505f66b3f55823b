//! Runs a user's state machine or handler outside any member, one operation at a time.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::typed::RESULT_BYTES_MAX;
use consortium_application::{Application, Context, LedgerRules, Outcome, StateMachine};
use consortium_committee::Height;
use consortium_replica::Execute;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The size of the pieces of a handler's snapshot, which are joined again at once.
const PIECE_BYTES: usize = 64 << 10;

/// A result as text, or the reason why no client could receive it.
pub(super) type Delivered = Result<String, String>;

/// One copy of the user's state.
pub(super) trait Instance {
    /// Executes the only operation of `block`, and returns its result as text. Returns `None` if
    /// the ledger would not pass it to the application.
    fn apply(&mut self, block: &Execute) -> Option<Delivered>;

    /// Returns the answer as JSON, or `None` if `query` is not a query.
    fn query(&self, query: &[u8], rules: LedgerRules) -> Option<Delivered>;

    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the whole instance, as the restart of a process does.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String>;

    fn check_invariant(&self) -> Result<(), String>;
}

/// Calls `M` directly. `Replicated` would restore an older snapshot and a journal, which hides
/// the operation after which a snapshot first goes wrong.
pub(super) struct MachineInstance<M: StateMachine> {
    machine: M,
    invariant: fn(&M) -> Result<(), String>,
}

impl<M: StateMachine> MachineInstance<M> {
    pub(super) fn boxed(invariant: fn(&M) -> Result<(), String>) -> Box<dyn Instance> {
        Box::new(Self {
            machine: M::default(),
            invariant,
        })
    }
}

impl<M: StateMachine> Instance for MachineInstance<M> {
    fn apply(&mut self, block: &Execute) -> Option<Delivered> {
        let rules = block.signers.rules();
        let operation = serde_json::from_slice(&block.operations[0]).ok()?;
        M::check(&operation, rules).ok()?;

        let context = Context::new(block.timestamp_us, block.signers.of(0), rules);
        Some(match self.machine.apply(operation, &context) {
            Ok(reply) => json(&reply),
            Err(error) => json(&error).map(|text| format!("the error {text}")),
        })
    }

    fn query(&self, query: &[u8], rules: LedgerRules) -> Option<Delivered> {
        let query = serde_json::from_slice(query).ok()?;
        M::check_query(&query, rules).ok()?;
        Some(json(&self.machine.query(query)))
    }

    fn snapshot(&self) -> Vec<u8> {
        self.machine.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        self.machine = M::restore(snapshot).map_err(|error| error.to_string())?;
        Ok(())
    }

    fn check_invariant(&self) -> Result<(), String> {
        (self.invariant)(&self.machine)
    }
}

/// Encodes `value` as a member does, and checks that a client could decode it.
fn json<T: Serialize + DeserializeOwned>(value: &T) -> Delivered {
    let text = serde_json::to_string(value);
    let text = text.map_err(|error| format!("it cannot be written as JSON ({error})"))?;
    let bytes = text.len();
    if bytes > RESULT_BYTES_MAX {
        return Err(format!(
            "its JSON has {bytes} bytes, and may have {RESULT_BYTES_MAX}"
        ));
    }

    match serde_json::from_str::<T>(&text) {
        Ok(_) => Ok(text),
        Err(error) => Err(format!("its JSON cannot be decoded again ({error})")),
    }
}

pub(super) struct HandlerInstance {
    application: Box<dyn Application>,
    make: fn() -> Box<dyn Application>,
    invariant: fn(&BTreeMap<Bytes, Bytes>) -> Result<(), String>,
}

impl HandlerInstance {
    pub(super) fn boxed(
        make: fn() -> Box<dyn Application>,
        invariant: fn(&BTreeMap<Bytes, Bytes>) -> Result<(), String>,
    ) -> Box<dyn Instance> {
        Box::new(Self {
            application: make(),
            make,
            invariant,
        })
    }
}

impl Instance for HandlerInstance {
    fn apply(&mut self, block: &Execute) -> Option<Delivered> {
        // Heights must increase, and a handler cannot see them.
        let block = Execute {
            height: Height(self.application.height() + 1),
            ..block.clone()
        };
        let execution = consortium_host::execute(&mut *self.application, &block);
        Some(Ok(describe(execution.outcomes.first()?)))
    }

    fn query(&self, _: &[u8], _: LedgerRules) -> Option<Delivered> {
        None
    }

    fn snapshot(&self) -> Vec<u8> {
        self.application
            .snapshot(PIECE_BYTES)
            .chunks
            .flatten()
            .collect()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        self.application = (self.make)();
        let mut chunks = std::iter::once(Ok(Bytes::copy_from_slice(snapshot)));
        let restored = self.application.restore(&mut chunks);
        restored.map_err(|error| error.to_string())
    }

    fn check_invariant(&self) -> Result<(), String> {
        (self.invariant)(&self.application.entries().collect())
    }
}

/// Returns `outcome` as text. Different outcomes give different texts.
pub(super) fn describe(outcome: &Outcome) -> String {
    let code = outcome.code;
    match str::from_utf8(&outcome.bytes) {
        Ok(text) => format!("code {code} with '{text}'"),
        Err(_) => format!("code {code} with {:?}", outcome.bytes),
    }
}
