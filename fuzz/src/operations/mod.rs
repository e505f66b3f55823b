//! Fuzzes the decoding and execution of operations. It covers the `kv` and `records` applications
//! and the ledger's own operations, such as membership changes.
//!
//! The first byte selects the application and the ledger's format. Each following item is an
//! operation or a query. Operations go into blocks without the usual admission checks, because a
//! Byzantine leader could skip those checks too. The real [`Ledger`] then executes the blocks. The
//! target asserts that an operation has exactly one encoding, that every proof verifies, and that
//! the final state can be stored and loaded.

use bytes::Bytes;
use consortium::application::records::{self, Query};
use consortium::application::{Application, kv};
use consortium::blocks::body::NextSeat;
use consortium::blocks::{Body, Genesis, Group, Transaction};
use consortium::committee::{KeyProof, MemberId};
use consortium::crypto::{Digest, PublicKey, Signature, sha256};
use consortium::membership::List;
use consortium::membership::register::{self, Act, Register};
use consortium_replica::ledger::Due;
use consortium_replica::{Decided, Executed, Ledger};

use crate::budget::{Allowance, Budget, Cost};
use crate::fixture::{self, GENESIS, KEYS};
use crate::{Run, Target, input};

mod seeds;

/// The fuzz target that decodes and executes application and membership operations.
pub const OPERATIONS: Target = Target {
    name: "operations",
    budget: Budget {
        fixed: Cost {
            peak_bytes: 1 << 20,
            allocated_bytes: 2 << 20,
            time_ns: 200_000_000,
        },
        per_byte: Cost {
            peak_bytes: 96,
            allocated_bytes: 2048,
            time_ns: 50_000,
        },
    },
    seeds: seeds::all,
    body,
};

// Flags in the input's first byte, which select the application and the ledger's format.
const USES_KV: u8 = 1;
const USES_FORMAT_1: u8 = 2;

// Fields of the tag byte that precedes each operation or query in the input.
/// These bits hold the signer's index in [`KEYS`]. If the index is out of range, the item is a
/// query instead of an operation.
const SIGNER: u8 = 0b111;
const ENDS_BLOCK: u8 = 1 << 3;
/// Advances the clock by 40 days, so that old versions of keys pass their default retention time.
const WAITS: u8 = 1 << 4;
/// If all of these bits are set, the operation is ordered [`REPEATS`] times. Some excessive costs
/// appear only after many operations. The fuzzer would not build such an input by itself, because
/// repeating an operation gives it no new coverage.
const IS_REPEATED: u8 = 0b111 << 5;

const REPEATS: usize = 64;
const WAIT_US: u64 = 40 * 86_400 * 1_000_000;
/// Once an input has submitted this many operations, the rest are ignored to keep the run short.
const OPERATIONS_MAX: u64 = 512;
/// The size of an encoded transaction's sequence number, expiry height and length prefix.
const TRANSACTION_BYTES: u64 = 24;
/// Each block or query earns the same budget as this many input bytes, because a real sender would
/// have to transmit at least a signature or an HTTP request for it.
const REQUEST_BYTES: u64 = 100;

fn genesis(flags: u8) -> Genesis {
    let mut genesis = GENESIS.clone();
    if flags & USES_KV == 0 {
        genesis.parameters.application = "records".into();
    }
    if flags & USES_FORMAT_1 != 0 {
        genesis.version = 1;
    }
    genesis
}

fn body(input: &[u8]) -> Run {
    let Some((&flags, items)) = input.split_first() else {
        return Run::default();
    };
    let mut member = Member::new(flags);
    for item in input::items(items) {
        if let Some(keys) = KEYS.get(usize::from(item.tag & SIGNER)) {
            let is_repeated = item.tag & IS_REPEATED == IS_REPEATED;
            let count = if is_repeated { REPEATS } else { 1 };
            member.submit(keys.identity.public(), item.payload, count);
        } else {
            member.query(item.payload);
        }
        if item.tag & ENDS_BLOCK != 0 {
            member.end_block();
        }
        if item.tag & WAITS != 0 {
            member.now_us += WAIT_US;
        }
    }
    member.end_block();
    member.check_storage();
    Run {
        is_accepted: member.operations > 0 && member.rejected == 0,
        allowance: member.allowance,
    }
}

struct Member {
    ledger: Ledger,
    make: fn() -> Box<dyn Application>,
    application: Box<dyn Application>,
    pending: Vec<Group>,
    now_us: u64,
    operations: u64,
    rejected: usize,
    /// The sum of the lengths of all operations, which bounds the size of the stored data.
    stored_bytes_max: u64,
    /// The length of the longest operation, which bounds the size of one stored value.
    value_bytes_max: u64,
    allowance: Allowance,
}

impl Member {
    fn new(flags: u8) -> Self {
        let is_kv = flags & USES_KV != 0;
        let plugin = if is_kv { &kv::PLUGIN } else { &records::PLUGIN };
        Self {
            ledger: Ledger::genesis(&genesis(flags)),
            make: plugin.make,
            application: (plugin.make)(),
            pending: Vec::new(),
            now_us: 0,
            operations: 0,
            rejected: 0,
            stored_bytes_max: 0,
            value_bytes_max: 0,
            allowance: Allowance::default(),
        }
    }

    fn submit(&mut self, client: PublicKey, operation: &[u8], count: usize) {
        if operation.is_empty() || self.operations >= OPERATIONS_MAX {
            return;
        }
        check_encoding(&*self.application, operation);
        let operation = Bytes::copy_from_slice(operation);
        let transaction = |sequence| Transaction {
            sequence,
            expiry: self.ledger.height().plus(10),
            operation: operation.clone(),
        };
        self.pending.push(Group {
            client,
            digest: Digest::ZERO,
            transactions: (self.operations..).take(count).map(transaction).collect(),
        });
        let (count, length) = (count as u64, operation.len() as u64);
        self.operations += count;
        self.stored_bytes_max += count * (length + TRANSACTION_BYTES);
        self.value_bytes_max = self.value_bytes_max.max(length);
        self.allowance.generated_bytes += count * (length + TRANSACTION_BYTES) - length;
        // A short operation may copy or hash the whole stored value of each key that it names.
        // Examples are a `get`, a failed compare-and-set and a transaction's condition. The budget
        // allows for this, because limiting that work would change the ledger's execution rules.
        self.allowance.reread_bytes += count * keys_named(&operation) * self.value_bytes_max;
    }

    /// Answers a query from the current state, and verifies the answer as a client does.
    fn query(&mut self, request: &[u8]) {
        self.end_block();
        self.allowance.generated_bytes += REQUEST_BYTES;
        // A short query may return up to 1 MiB of stored data, so the budget must allow for that.
        self.allowance.reread_bytes += 8 * self.stored_bytes_max.min(1 << 20);
        let Ok(answer) = self.application.query(request) else {
            return;
        };
        // Before its first write, `records` has no Merkle tree, so there is no proof to verify.
        let is_written = self.application.entries().next().is_some();
        let (Some(root), true) = (self.ledger.tip().state, is_written) else {
            return;
        };
        if let Ok(query) = Query::from_bytes(request) {
            let proved = records::check_answer(&root, &answer.into());
            assert_eq!(proved.expect("an honest proof verifies").0, query);
        } else if let Ok(kv::Operation::Get { key }) = kv::Operation::from_bytes(request) {
            let proof = self.application.prove(key, &root);
            let proof = proof.expect("the newest root is retained");
            let value = self.application.verify(&root, key, &proof);
            let value = value.expect("an honest proof verifies");
            assert_eq!(value.as_deref(), (answer[0] == 1).then(|| &answer[1..]));
        }
    }

    /// Executes the pending operations as one block. If they trigger a committee change, this also
    /// executes the blocks that carry out the change.
    fn end_block(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let groups = std::mem::take(&mut self.pending);
        self.order(Body::Transactions(Vec::new()), groups);
        let Some(Due::Body(Body::Assemble(assemble))) = self.ledger.due().cloned() else {
            return;
        };
        let seats = assemble.committee.iter().map(|id| self.fresh_seat(*id));
        let seats = seats.collect();
        self.order(Body::Assemble(assemble), Vec::new());
        if let Some(body) = self.ledger.reconfiguration(seats) {
            let body = Body::Reconfiguration(body);
            body.check().expect("members can vote for the next view");
            self.order(body, Vec::new());
        }
    }

    /// Returns the entry for `member` in the next committee, with a new consensus key. The key's
    /// signatures are all zeros, which works because only the ordering protocol verifies them.
    fn fresh_seat(&self, member: MemberId) -> NextSeat {
        let key = sha256(&[member.0.as_bytes(), self.ledger.tip_digest().as_bytes()]);
        let fresh = Some(KeyProof {
            key: PublicKey(key),
            possession: Signature([0; 64]),
            certified: Signature([0; 64]),
        });
        NextSeat { member, fresh }
    }

    fn order(&mut self, body: Body, groups: Vec<Group>) {
        let block = self.ledger.begin(Decided {
            height: self.ledger.height().next(),
            view: self.ledger.views().present,
            proposed_us: self.now_us,
            is_sealed: true,
            body,
            groups,
        });
        let execution = fixture::execute(&mut *self.application, &block);
        for (operation, outcome) in block.operations.iter().zip(&execution.outcomes) {
            self.application.outcome_to_json(operation, outcome);
        }
        self.allowance.generated_bytes += REQUEST_BYTES;
        let applied = self.ledger.finish(execution);
        let applied = applied.expect("every operation has a result");
        let is_rejected = |(_, executed): &(_, Executed)| executed.outcome.code != 0;
        self.rejected += applied.entries().filter(is_rejected).count();
        self.application.drain_changes();
        self.application.release(block.height.0);
        if let Some(register) = applied.register {
            List::of(&register, block.height).expect("a replica can list the members");
        }
    }

    /// Asserts that the state is unchanged after it is restored from a snapshot, and after it is
    /// loaded from its stored entries as in a restart.
    fn check_storage(&self) {
        let (application, register) = (&self.application, self.ledger.register());
        let mut restored = (self.make)();
        let mut chunks = application.snapshot(4 << 10).chunks.map(Ok);
        restored.restore(&mut chunks).expect("a snapshot restores");
        assert_eq!(restored.state_digest(), application.state_digest());

        let mut loaded = (self.make)();
        let mut entries = application.entries().map(Ok);
        let result = loaded.load(&mut entries, application.height());
        result.expect("stored entries load");
        assert_eq!(loaded.state_digest(), application.state_digest());

        let rows = register.to_rows();
        let again = Register::from_rows(register.chain(), rows.each_ref().map(Vec::as_slice));
        assert_eq!(again.expect("a stored register loads").to_rows(), rows);
    }
}

fn keys_named(operation: &[u8]) -> u64 {
    let operation = records::Operation::from_bytes(operation).ok();
    let all = operation.as_ref().and_then(records::Operation::transaction);
    all.map_or(1, |all| (all.conditions.len() + all.changes.len()) as u64)
}

/// Asserts that a valid operation has exactly one encoding, and survives a round trip through JSON.
fn check_encoding(application: &dyn Application, bytes: &[u8]) {
    if let Ok(operation) = register::Operation::from_bytes(bytes) {
        assert_eq!(operation.to_bytes(), bytes);
    }
    if let Ok(act) = Act::from_bytes(bytes) {
        assert_eq!(act.to_bytes(), bytes);
    }
    if let Ok(operation) = records::Operation::from_bytes(bytes) {
        let parsed = records::Records::new().operation_from_json(&operation.to_json());
        assert_eq!(parsed.as_deref(), Ok(bytes));
    }
    application.keys(bytes);
    let json = application.operation_to_json(bytes);
    if application.check(bytes).is_ok() {
        let parsed = application.operation_from_json(&json);
        assert_eq!(parsed.as_deref(), Ok(bytes), "{json}");
    }
}
