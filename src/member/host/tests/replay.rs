//! A replay hands the replica every batch that it needs in order to continue.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::kv::Kv;
use consortium_blocks::{
    Batch, BatchRef, Body, CheckedBatch, FORMAT_VERSION, Genesis, Proposal, SignedGroup,
    Transaction, codec,
};
use consortium_committee::{Certificate, Height, ViewId};
use consortium_crypto::{Digest, SecretKey};
use consortium_replica::{Block, Decided, Ledger, Record};

use crate::recovery::{Database, LogScan, Replay};
use crate::{StoredChain, execute};

/// A chain of one block, which names one batch.
struct Stored {
    block: Block,
    batch: CheckedBatch,
}

impl StoredChain for Stored {
    type Error = !;

    fn block_at(&self, height: Height) -> Result<Option<Block>, !> {
        Ok((height == Height(1)).then(|| self.block.clone()))
    }

    fn certificate_from(&self, _: Height) -> Result<Option<Certificate>, !> {
        Ok(None)
    }

    fn batch_of(&self, digest: &Digest) -> Result<Option<Bytes>, !> {
        Ok((*digest == self.batch.digest).then(|| self.batch.bytes.clone()))
    }

    fn first_block(&self) -> Result<Option<Height>, !> {
        Ok(Some(Height(1)))
    }
}

fn one_transaction(genesis: &Genesis) -> CheckedBatch {
    let transaction = Transaction {
        sequence: 1,
        expiry: Height(10),
        operation: Bytes::from_static(b"x"),
    };
    let (chain, client) = (genesis.chain(), SecretKey::from_seed([1; 32]));
    let groups = vec![SignedGroup::sign(&chain, &client, &[transaction])];
    let bytes = codec::encode(&Batch { groups }).into();
    let decoded = CheckedBatch::decode(bytes, &chain, &genesis.parameters.bounds());
    decoded.expect("a valid batch").0
}

#[test]
fn a_batch_of_an_applied_block_is_restored_only_if_a_later_proposal_names_it() {
    let genesis = Genesis::from_json(include_str!("../../../../tests/golden/genesis.json"));
    let genesis = genesis.expect("a valid genesis file");
    let (view, batch) = (genesis.view().expect("a view"), one_transaction(&genesis));
    let body = Body::Transactions(vec![BatchRef::Named(batch.digest)]);
    let application = Kv::new;
    let mut after = Ledger::genesis(&genesis);
    let work = after.begin(Decided {
        height: Height(1),
        view: ViewId(0),
        proposed_us: 0,
        is_sealed: true,
        body: body.clone(),
        groups: batch.groups.clone(),
    });
    let applied = after.finish(execute(&mut application(), &work));
    let block = applied.expect("one result").block;
    let stored = Stored { block, batch };
    let proposed = |height| {
        let proposal = Proposal {
            version: FORMAT_VERSION,
            chain: genesis.chain(),
            view: ViewId(0),
            height,
            timestamp_us: 0,
            is_sealed: true,
            body: body.clone(),
            carried: None,
        };
        let (digest, bytes) = (proposal.digest(), proposal.to_bytes());
        Record::Payload(height, consortium_fsm::Payload { digest, bytes })
    };
    let log = [
        Record::Batch(stored.batch.bytes.clone()),
        proposed(Height(1)),
        Record::Block(stored.block.clone()),
        Record::Batch(stored.batch.bytes.clone()),
        proposed(Height(2)),
    ];
    // The database is either empty, or has processed the block and every batch in the log.
    for (records, saved, expected) in [(3, 0, 0), (3, 3, 0), (5, 0, 1), (5, 4, 1)] {
        let height = (saved > 0).then_some(Height(1));
        let ledger = height.map_or_else(|| Ledger::genesis(&genesis), |_| after.clone());
        let mut scan = LogScan::new(Database { height, saved });
        for (record, position) in log[..records].iter().zip(1..) {
            scan.take(record, position);
        }
        let mut replay = Replay::new(&stored, &view, ledger, scan, BTreeSet::new(), None);
        let replayed = replay.next_block(&mut application()).expect("it replays");
        assert_eq!(replayed.is_some(), height.is_none());
        let restored = replay.finish(&|_| None).expect("nothing is missing");
        let digests = Vec::from_iter(restored.batches.iter().map(|batch| batch.digest));
        let expected = vec![stored.batch.digest; expected];
        assert_eq!(digests, expected, "{records} records, {saved} saved");
    }
}
