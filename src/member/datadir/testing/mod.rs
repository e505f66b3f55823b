//! Builds a member's directory record by record, for tests.
//!
//! A *story* is the list of records that a lone member would write for a number of blocks. A test
//! may alter the story before it is written to the log and the tables.

#![allow(missing_docs, reason = "the fixtures are not part of the API")]

mod tables;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Application, kv};
use consortium_blocks::body::NextSeat;
use consortium_blocks::{
    Batch, BatchRef, Body, CheckedBatch, FORMAT_VERSION, Genesis, Group, Parameters, Proposal,
    SignedGroup, Transaction, ViewRules, codec,
};
use consortium_committee::{
    Certificate, Height, KeyProof, Opening, Regency, View, ViewId, Voter, VoterRecord,
};
use consortium_crypto::{Digest, SecretKey};
use consortium_fsm::Payload;
use consortium_host::execute;
use consortium_replica::ledger::Due;
use consortium_replica::{Block, Decided, Ledger, Record, log_records};
use consortium_storage::{Log, Options, Position, Store, Tables};
use tempfile::TempDir;

pub use self::tables::{edit_tables, open_redb};
use crate::init::{self, Cluster};
use crate::store::index::{Index, kept};
use crate::store::snapshot_store::SnapshotStore;
use crate::store::table_writer::{Files, TableWriter};
use crate::{Config, keys};

/// Bytes of a log file: small, so that there are several.
const LOG_FILE_BYTES: u32 = 32 << 10;
/// Records between two syncs.
const RECORDS_PER_SYNC: usize = 5;
/// Every so many blocks the tables are committed.
const BLOCKS_PER_COMMIT: u64 = 9;

/// A member alone in its ledger.
pub struct World {
    pub folder: TempDir,
    pub genesis: Genesis,
    pub view: View,
}

impl World {
    #[expect(clippy::new_without_default, reason = "it creates a directory")]
    pub fn new() -> Self {
        Self::with(ViewRules::default())
    }

    /// A ledger whose views last eight blocks.
    pub fn rotating() -> Self {
        Self::with(ViewRules {
            rotation_blocks: 8,
            assemble_blocks: 6,
            ..ViewRules::default()
        })
    }

    fn with(views: ViewRules) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let cluster = Cluster {
            name: "test".into(),
            addresses: vec![(address, address)],
            observers: vec![(address, SocketAddr::from(([127, 0, 0, 1], 0)))],
            parameters: Parameters {
                seal_every: 4,
                expiry_blocks_max: 16,
                views,
                ..Parameters::default()
            },
            config: Config::default(),
        };
        let genesis = init::found(folder.path(), &cluster, &Default::default())
            .expect("directories are made");
        let view = genesis.view().expect("one founder makes a view");
        Self {
            folder,
            genesis,
            view,
        }
    }

    pub fn member(&self) -> PathBuf {
        init::member_dir(self.folder.path(), 0)
    }

    pub fn data(&self) -> PathBuf {
        self.member().join("data")
    }

    /// The records of `blocks` blocks, and the header digest of the last.
    pub fn story(&self, blocks: u64) -> Vec<Record> {
        let secret = keys::consensus(&self.member()).expect("its key").secret;
        let mut builder = ChainBuilder {
            world: self,
            view: self.view.clone(),
            voter: Voter::new(&self.view, secret).expect("it has a seat"),
            ledger: Ledger::genesis(&self.genesis),
            application: Box::new(kv::Kv::new()),
            certificate: None,
            records: Vec::new(),
        };
        (1..=blocks).for_each(|height| builder.block(Height(height)));
        builder.records
    }

    /// Writes the records as a log; gives their positions.
    pub fn write_log(&self, records: &[Record]) -> Vec<Position> {
        self.open_log(records).1
    }

    /// Writes what an observer keeps of the records as its log; gives its directory.
    pub fn observe(&self, records: &[Record]) -> PathBuf {
        let is_kept = |record: &&Record| {
            matches!(
                record,
                Record::Batch(_) | Record::Block(_) | Record::Certificate(_)
            )
        };
        let kept: Vec<Record> = records.iter().filter(is_kept).cloned().collect();
        let dir = init::observer_dir(self.folder.path(), 0);
        Self::open_log_in(&dir, &kept);
        dir
    }

    fn open_log(&self, records: &[Record]) -> (Log, Vec<Position>) {
        Self::open_log_in(&self.member(), records)
    }

    fn open_log_in(member: &Path, records: &[Record]) -> (Log, Vec<Position>) {
        let bound = keys::consensus(member).expect("its key").store;
        let store = Store::open(&member.join("data"), bound).expect("nobody has it open");
        let options = Options {
            file_bytes: LOG_FILE_BYTES,
            ..Options::default()
        };
        let reading = consortium_storage::Reading::ALL;
        let opened = Log::open(&store.log_dir(), store.id(), options, reading, |_| {});
        let (mut log, _) = opened.expect("an empty log opens");
        let mut positions = Vec::new();
        for (index, record) in records.iter().enumerate() {
            let (kind, bytes) = log_records::encode(record.clone());
            positions.push(log.append(kind, &bytes).expect("it is appended"));
            if index % RECORDS_PER_SYNC == 0 {
                log.sync().expect("it is synced");
            }
        }
        log.sync().expect("it is synced");
        log.pool().prepare().expect("a spare is made");
        (log, positions)
    }

    /// Writes the records as a log, and the tables that follow from them.
    pub fn write(&self, records: &[Record]) {
        let (log, positions) = self.open_log(records);
        let index = self.index(&log);
        let mut ledger = Ledger::genesis(&self.genesis);
        let mut application: Box<dyn Application> = Box::new(kv::Kv::new());
        let start = Position { file: 0, offset: 0 };
        let parts = ledger.parts().clone();
        let files = Files {
            expiry: Some(Height(0)),
            ..Files::default()
        };
        let table_writer = TableWriter::new(index, 100_000, parts, start, files);
        let mut table_writer = table_writer.expect("readable");
        let mut batches: BTreeMap<Digest, Bytes> = BTreeMap::new();
        for (record, position) in records.iter().zip(positions) {
            let name = log_records::name(record);
            table_writer.saved(name, position);
            if let (Record::Batch(bytes), log_records::Name::Batch(digest)) = (record, name) {
                batches.insert(digest, bytes.clone());
            }
            let Record::Block(block) = record else {
                continue;
            };
            let groups = self.groups(&block.body, &batches);
            let work = ledger.begin(Decided::replay(block.clone(), groups));
            let done = ledger.finish(execute(&mut *application, &work));
            let applied = done.expect("as many results as operations");
            table_writer.applied(&applied, Arc::new(kept(&applied)));
            if work.is_sealed {
                table_writer.changed(work.height, application.drain_changes());
            }
            if work.height.0.is_multiple_of(BLOCKS_PER_COMMIT) {
                table_writer.commit().expect("the tables take it");
            }
        }
        table_writer.commit().expect("the tables take it");
        table_writer.flush().expect("the tables flush");
    }

    fn index(&self, log: &Log) -> Arc<Index> {
        let tables = Arc::from(open_redb(&self.data().join("tables")));
        self.index_over(log, tables)
    }

    fn index_over(&self, log: &Log, tables: Arc<dyn Tables>) -> Arc<Index> {
        let snapshot_store =
            SnapshotStore::open(&self.data(), &|| true).expect("an empty snapshot store opens");
        Arc::new(Index::new(
            tables,
            log.reader(),
            LOG_FILE_BYTES,
            Arc::new(snapshot_store),
        ))
    }

    /// An index over these tables and an empty log.
    pub fn indexing(&self, tables: Arc<dyn Tables>) -> Arc<Index> {
        self.index_over(&self.open_log(&[]).0, tables)
    }

    /// Writes the records as a log; gives an index that holds them in memory, and their positions.
    pub fn indexed(&self, records: &[Record]) -> (Arc<Index>, Vec<Position>) {
        let (log, positions) = self.open_log(records);
        let index = self.index(&log);
        for (record, position) in records.iter().zip(&positions) {
            index.saved(log_records::name(record), *position);
        }
        (index, positions)
    }

    fn groups(&self, body: &Body, batches: &BTreeMap<Digest, Bytes>) -> Vec<Group> {
        let (chain, bounds) = (self.view.chain(), self.genesis.parameters.bounds());
        let of = |batch: &BatchRef| {
            let bytes = match batch {
                BatchRef::Inline(bytes) => bytes.clone(),
                BatchRef::Named(digest) => batches[digest].clone(),
            };
            let decoded = CheckedBatch::decode(bytes, chain, &bounds);
            decoded.expect("a batch of the story").0.groups
        };
        body.batches().flat_map(of).collect()
    }
}

/// Makes the story of one chain.
struct ChainBuilder<'a> {
    world: &'a World,
    view: View,
    voter: Voter,
    ledger: Ledger,
    application: Box<dyn Application>,
    certificate: Option<Certificate>,
    records: Vec<Record>,
}

impl ChainBuilder<'_> {
    fn block(&mut self, height: Height) {
        let (body, groups) = match self.control() {
            Some(body) => (body, Vec::new()),
            None => self.transactions(height),
        };
        self.order(height, body, groups);
    }

    /// The body that the ledger is due, if any: a committee, or the view with its fresh key.
    fn control(&self) -> Option<Body> {
        if let Some(Due::Body(body)) = self.ledger.due() {
            return Some(body.clone());
        }
        let announced = self.ledger.views().announced.as_ref()?;
        let identity = keys::identity(&self.world.member()).expect("its key");
        let (next, assemble) = (self.view.id().next(), announced.at.digest);
        let chain = self.view.chain();
        let fresh = KeyProof::make(chain, next, &assemble, &identity, &key(next));
        let body = self.ledger.reconfiguration(vec![NextSeat {
            member: announced.committee[0],
            fresh: Some(fresh),
        }]);
        body.map(Body::Reconfiguration)
    }

    fn transactions(&mut self, height: Height) -> (Body, Vec<Group>) {
        let (bytes, groups) = self.batch(height);
        let digest = Digest::of(consortium_crypto::Domain::Batch, &bytes);
        let batch = match height.0 % 5 {
            0 => BatchRef::Inline(bytes),
            _ => {
                self.records.push(Record::Batch(bytes));
                BatchRef::Named(digest)
            }
        };
        (Body::Transactions(vec![batch]), groups)
    }

    fn order(&mut self, height: Height, body: Body, groups: Vec<Group>) {
        let proposal = Proposal {
            version: FORMAT_VERSION,
            chain: *self.view.chain(),
            view: self.view.id(),
            height,
            timestamp_us: self.ledger.tip().timestamp_us + 1_000,
            is_sealed: false,
            body,
            carried: self.certificate.clone(),
        };
        self.decide(&proposal);
        let work = self.ledger.begin(Decided {
            height,
            view: self.view.id(),
            proposed_us: proposal.timestamp_us,
            is_sealed: false,
            body: proposal.body,
            groups,
        });
        let done = self.ledger.finish(execute(&mut *self.application, &work));
        let applied = done.expect("as many results as operations");
        let body = applied.block.body.clone();
        self.records.push(Record::Block(applied.block));
        if work.is_sealed {
            let (promises, vote) = self.voter.persist(height, applied.digest).expect("once");
            self.promised(promises);
            let certificate = Certificate::assemble(&self.view, [&vote]);
            let certificate = certificate.expect("one seat is a quorum").into_inner();
            self.certificate = Some(certificate.clone());
            self.records.push(Record::Certificate(certificate));
            self.voter.forget_below(height);
        }
        if let Body::Reconfiguration(body) = body {
            let digest = applied.digest;
            let view = body.view(self.view.chain(), Opening { height, digest });
            self.view = view.expect("one seat makes a view");
            let voter = Voter::new(&self.view, key(self.view.id()));
            self.voter = voter.expect("it has a seat");
        }
    }

    fn decide(&mut self, proposal: &Proposal) {
        let (height, digest) = (proposal.height, proposal.digest());
        let view = &self.view;
        let (proposed, _) = self
            .voter
            .propose(Regency(0), height, digest)
            .expect("once");
        let (written, write) = self.voter.write(Regency(0), height, digest).expect("once");
        let writes = Certificate::assemble(view, [&write]).expect("one seat is a quorum");
        let (locked, accept) = self.voter.accept(&writes).expect("once");
        let decision = Certificate::assemble(view, [&accept]).expect("one seat is a quorum");
        self.promised(proposed);
        let bytes = proposal.to_bytes();
        self.records
            .push(Record::Payload(height, Payload { digest, bytes }));
        self.promised(written);
        self.promised(locked);
        self.records.push(Record::Decision(decision.into_inner()));
    }

    fn promised(&mut self, promises: Vec<VoterRecord>) {
        let (records, view) = (promises.into_iter(), self.view.id());
        self.records
            .extend(records.map(|promise| Record::Voter(view, promise)));
    }

    /// Two clients, four transactions each; the last one of a client repeats its first.
    fn batch(&self, height: Height) -> (Bytes, Vec<Group>) {
        let chain = self.world.view.chain();
        let group = |seed: u8| {
            let transactions: Vec<Transaction> = (0..4)
                .map(|number| {
                    let sequence = match number {
                        3 if height.0 > 1 => (height.0 - 2) * 4,
                        _ => (height.0 - 1) * 4 + number,
                    };
                    self.transaction(seed, sequence, height)
                })
                .collect();
            SignedGroup::sign(chain, &SecretKey::from_seed([seed; 32]), &transactions)
        };
        let batch = Batch {
            groups: vec![group(1), group(2)],
        };
        let bytes = Bytes::from(codec::encode(&batch));
        let bounds = self.world.genesis.parameters.bounds();
        let decoded = CheckedBatch::decode(bytes.clone(), chain, &bounds);
        (bytes, decoded.expect("a good batch").0.groups)
    }

    fn transaction(&self, seed: u8, sequence: u64, height: Height) -> Transaction {
        let key = format!("key {}", sequence % 50);
        let value = format!("value {sequence} of {seed}");
        let operation = match sequence % 7 {
            6 => kv::Operation::Delete {
                key: key.as_bytes(),
            },
            _ => kv::Operation::Put {
                key: key.as_bytes(),
                value: value.as_bytes(),
            },
        };
        Transaction {
            sequence,
            expiry: height.plus(12),
            operation: operation.to_bytes().expect("a small operation").into(),
        }
    }
}

/// The member's key in a view after view 0.
pub fn key(view: ViewId) -> SecretKey {
    SecretKey::from_seed(Digest::of(consortium_crypto::Domain::Audit, &view.0.to_le_bytes()).0)
}

/// The place of the block at `height` among `records`.
pub fn block_at(records: &[Record], height: u64) -> usize {
    let is_it = |record: &Record| matches!(record, Record::Block(b) if b.header.height.0 == height);
    records.iter().position(is_it).expect("it is in the story")
}

/// The block at `index` of `records`.
pub fn block_mut(records: &mut [Record], index: usize) -> &mut Block {
    let record = &mut records[index];
    let Record::Block(block) = record else {
        panic!("not a block: {record:?}");
    };
    block
}
