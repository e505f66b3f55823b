//! The keys and the genesis file of the test ledger that the fuzz targets run against.

use std::sync::LazyLock;

use bytes::Bytes;
use consortium::application::{self, Application};
use consortium::blocks::{
    Batch, Founder, GENESIS_VERSION, Genesis, Parameters, SignedGroup, Transaction, codec,
};
use consortium::committee::{Height, KeyProof, MemberId, ViewId};
use consortium::crypto::{Digest, SecretKey};
use consortium_replica::{Execute, Execution};

pub(crate) const FOUNDERS: usize = 4;
/// The index in [`KEYS`] of a party that may ask to join.
pub(crate) const NEWCOMER: usize = 4;
/// The index in [`KEYS`] of a client.
pub(crate) const CLIENT: usize = 5;

pub(crate) struct Keys {
    pub(crate) identity: SecretKey,
    pub(crate) consensus: SecretKey,
}

impl Keys {
    pub(crate) fn id(&self) -> MemberId {
        MemberId::of(&self.identity.public())
    }

    /// Returns the proof with which a party registers its first consensus key on `chain`.
    pub(crate) fn proof(&self, chain: &Digest) -> KeyProof {
        KeyProof::make(
            chain,
            ViewId(0),
            &Digest::ZERO,
            &self.identity,
            &self.consensus,
        )
    }
}

/// The keys of the four founding members, of a party that may ask to join, and of a client.
pub(crate) static KEYS: LazyLock<Vec<Keys>> = LazyLock::new(|| {
    let keys = |index: u8| Keys {
        identity: SecretKey::from_seed([0x10 + index; 32]),
        consensus: SecretKey::from_seed([0x20 + index; 32]),
    };
    (0..6).map(keys).collect()
});

/// The test ledger's genesis file. The founding members are named `a` to `d`, so that the fuzzer
/// can turn one valid name into another by changing a single byte.
pub(crate) static GENESIS: LazyLock<Genesis> = LazyLock::new(|| {
    let founder = |(name, keys): (char, &Keys)| Founder {
        name: name.into(),
        identity: keys.identity.public(),
        consensus: Some(keys.proof(&Digest::ZERO)),
        address: String::new(),
    };
    Genesis {
        version: GENESIS_VERSION,
        name: "fuzz".into(),
        founded_us: 1,
        parameters: Parameters::default(),
        founders: ('a'..).zip(&KEYS[..FOUNDERS]).map(founder).collect(),
        successor_of: None,
    }
});

/// Returns an encoded batch with one `put` that the client signed. With an odd `sequence`, it shares
/// its signature with a transaction that is not in the batch.
pub(crate) fn batch(chain: &Digest, sequence: u64) -> Bytes {
    let transaction = Transaction {
        sequence,
        expiry: Height(1_000),
        operation: put(b"key", b"value").into(),
    };
    let signer = &KEYS[CLIENT].identity;
    let group = if sequence.is_multiple_of(2) {
        SignedGroup::sign(chain, signer, &[transaction])
    } else {
        let both = [transaction.clone(), transaction];
        SignedGroup::sign_together(chain, signer, &both, &[0; 32]).remove(0)
    };
    let groups = vec![group];
    codec::encode(&Batch { groups }).into()
}

pub(crate) fn put(key: &[u8], value: &[u8]) -> Vec<u8> {
    let operation = application::kv::Operation::Put { key, value };
    operation.to_bytes().expect("a valid operation")
}

/// Runs the operations of `block` in `application`, as a real member does.
pub(crate) fn execute(application: &mut dyn Application, block: &Execute) -> Execution {
    let operations: Vec<&[u8]> = block.operations.iter().map(|bytes| &bytes[..]).collect();
    let input = application::Block {
        height: block.height.0,
        timestamp_us: block.timestamp_us,
        operations: &operations,
        sealed: block.is_sealed,
    };
    let executed = application.execute_signed(&input, &block.signers);
    Execution {
        height: block.height,
        outcomes: executed.results,
        state: executed.state_root,
    }
}
