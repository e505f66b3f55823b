//! Reads the transactions and the state of a ledger from its archive, and builds proofs of them.
//!
//! An archive has no results, so the reader executes the blocks again, from genesis or from a
//! checkpoint. Unlike `verify`, it stops at the first fault, and it relies on the committee's
//! certificates instead of checking every client's signature, as a client of a running ledger does.
//!
//! Invariants:
//! - No block is executed before a certificate that covers it has been verified. Enforced by
//!   `accept`, which alone queues blocks.
//! - A block's transactions are returned only if executing it gave the certified header. Enforced
//!   by `advance`.
//! - Only one extent, those that are read ahead and the tail are in memory, besides the
//!   application's keys and the index of its pages. The pages and the remembered transactions are
//!   in temporary files. Enforced by `fetch`.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Application, Reader};
use consortium_blocks::proof::{Proof, StateProof, TransactionProof};
use consortium_blocks::receipts::{Frontier, MemoryNodes, Receipt, ReceiptTree};
use consortium_blocks::{
    Batch, Body, CheckedBatch, Genesis, Group, Header, Outcome, Step, ViewChain, codec,
};
use consortium_committee::{Certificate, Height};
use consortium_crypto::{Digest, Verifier};
use consortium_datadir::forgettable::files::{Name, Place, Salted};
use consortium_membership::register::Register;
use consortium_replica::{Applied, Block, Verdict};
use consortium_storage::{Objects, ObjectsError, ReadAhead};

use super::VerifyError;
use super::archived_checkpoints::{self, Checkpoints};
use super::context::Context;
use super::files::Scratch;
use super::meter::Meter;
use super::on_disk::DiskMemory;
use super::replay::Replay;
use crate::archive::{self, Extent, Kind, Listing, PROOF_BYTES_MAX, extent_bytes_max};

/// The reason why an archive cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadArchiveError {
    /// The archive is inaccessible, or this program cannot execute its blocks.
    #[error(transparent)]
    Unreadable(#[from] VerifyError),
    /// An object is missing, damaged or forged.
    #[error("{object}: {what}")]
    Invalid {
        /// The name of the object.
        object: String,
        /// What is wrong with it.
        what: String,
    },
}

type Result<T> = std::result::Result<T, ReadArchiveError>;

pub(crate) fn invalid(object: &str, what: impl ToString) -> ReadArchiveError {
    let object = object.to_owned();
    let what = what.to_string();
    ReadArchiveError::Invalid { object, what }
}

pub(crate) fn unfetched(object: &str, error: ObjectsError) -> ReadArchiveError {
    if matches!(
        error,
        ObjectsError::Missing { .. } | ObjectsError::TooLong { .. }
    ) {
        invalid(object, error)
    } else {
        VerifyError::from(error).into()
    }
}

fn temporary_failed(source: std::io::Error) -> VerifyError {
    let path = std::env::temp_dir();
    VerifyError::Io { path, source }
}

/// An executed transaction from an archive.
#[derive(Clone, Debug)]
pub struct ArchivedTransaction {
    /// Its position and its signer's key.
    pub receipt: Receipt,
    /// Its position among the executed transactions of its block.
    pub index: u32,
    /// The name that the signer had at that time.
    pub signer: Option<String>,
    /// The encoded operation.
    pub operation: Bytes,
    /// The result.
    pub outcome: Outcome,
}

/// The application's state after a block that has its own certificate.
#[derive(Clone)]
pub struct CertifiedState {
    /// The header of that block.
    pub header: Header,
    /// Reads the state.
    pub reader: Arc<dyn Reader>,
    certificate: Certificate,
}

/// The block that was executed last.
struct Current {
    applied: Applied,
    batches: Vec<Bytes>,
    /// The right edge of the tree of receipts before this block.
    frontier: Frontier,
}

/// Executes the blocks of an archive in order.
pub struct ArchiveReader {
    objects: Objects,
    context: Context,
    replay: Replay,
    /// It is `None` until the first block after genesis or after a checkpoint is executed.
    memory: Option<Arc<DiskMemory>>,
    views: ViewChain,
    steps: Vec<Step>,
    /// The first height, last height and size of each extent that has not been fetched yet.
    extents: VecDeque<(Height, Height, u64)>,
    tails: VecDeque<(String, Bytes)>,
    listing: Listing,
    read_ahead: ReadAhead,
    /// The first and last height of each run of blocks that the archive lacks.
    missing: Vec<(Height, Height)>,
    warnings: Vec<String>,
    /// The last height that the archive claims to have.
    end: Height,
    /// The name of the object that is being executed, and its remaining blocks.
    object: String,
    blocks: VecDeque<Block>,
    batches: BTreeMap<Digest, Bytes>,
    /// The verified certificates of blocks that have not been executed yet.
    certificates: BTreeMap<Height, Certificate>,
    current: Option<Current>,
    state: Option<CertifiedState>,
    done_bytes: u64,
    total_bytes: u64,
}

impl ArchiveReader {
    /// Starts at genesis. If the ledger continues another one, its initial state is read from next
    /// to `genesis_file`.
    ///
    /// # Errors
    ///
    /// Fails if the archive cannot be listed or contains nothing of this chain.
    pub fn open(
        objects: Objects,
        genesis: Genesis,
        genesis_file: &Path,
    ) -> std::result::Result<Self, VerifyError> {
        let chain = genesis.chain();
        let bounds = genesis.parameters.bounds();
        // Fetch the tails first. A writer replaces them only after writing the extents before
        // them, so the listing then has everything that precedes these copies.
        let tails = archive::read_tails(&objects, &chain, extent_bytes_max(&bounds))?;
        let listing = Listing::read(&objects, &chain)?;
        if listing.extents.is_empty() && tails.is_empty() {
            return Err(VerifyError::NothingArchived { chain });
        }

        let extents = listing.extents.iter();
        let extents =
            extents.filter_map(|((first, last), known)| Some((*first, *last, known.extent?)));
        let extents: VecDeque<_> = extents.collect();
        let openings = tails
            .iter()
            .filter_map(|(_, bytes)| archive::tail_opening(bytes));
        let ends = extents.iter().map(|(_, last, _)| *last);
        let end = ends.chain(openings.map(|opening| opening.last)).max();
        let sizes = tails.iter().map(|(_, bytes)| bytes.len() as u64);

        let context = Context::new(genesis, genesis_file)?;
        Ok(Self {
            replay: Replay::new(&context),
            memory: None,
            views: ViewChain::of(&context.genesis)?,
            steps: Vec::new(),
            total_bytes: sizes.chain(extents.iter().map(|(.., bytes)| *bytes)).sum(),
            extents,
            end: end.unwrap_or_default(),
            objects,
            context,
            tails: tails.into(),
            read_ahead: listing.read_ahead(&chain),
            missing: listing.missing(),
            listing,
            warnings: Vec::new(),
            object: String::new(),
            blocks: VecDeque::new(),
            batches: BTreeMap::new(),
            certificates: BTreeMap::new(),
            current: None,
            state: None,
            done_bytes: 0,
        })
    }

    /// Moves a new reader to the newest intact checkpoint before the transaction `sequence`, or to
    /// the archive's beginning. `progress` receives the loaded and the total number of bytes.
    ///
    /// # Errors
    ///
    /// Fails like [`ArchiveReader::advance`].
    pub fn seek(&mut self, sequence: u64, progress: &mut dyn FnMut(u64, u64)) -> Result<()> {
        // Proofs need a certified block after the checkpoint.
        let mut heights = Vec::from_iter(self.listing.checkpoints.range(..self.end).copied());
        if sequence < u64::MAX {
            heights.truncate(heights.partition_point(|height| self.is_before(*height, sequence)));
        }

        for height in heights.into_iter().rev() {
            match self.load(height, progress) {
                Err(error @ ReadArchiveError::Invalid { .. }) => {
                    self.warnings
                        .push(archived_checkpoints::skipped(height, &error));
                }
                Ok(()) if self.header().receipts.size > sequence => {
                    let name = archive::manifest_name(self.views.chain(), height);
                    return Err(invalid(
                        &name,
                        "it is out of order with the other checkpoints",
                    ));
                }
                loaded => return loaded,
            }
        }
        self.fetch(progress)
    }

    /// Returns whether the checkpoint at `height` claims to precede the transaction `sequence`.
    fn is_before(&self, height: Height, sequence: u64) -> bool {
        self.claimed_header(height)
            .is_some_and(|header| sequence > 0 && header.receipts.size <= sequence)
    }

    /// Returns the unverified header of the block that records the checkpoint at `height`.
    fn claimed_header(&self, height: Height) -> Option<Header> {
        let snapshot = archive::read_checkpoint(&self.objects, self.views.chain(), height).ok()?;
        snapshot.proof?.headers.into_iter().next()
    }

    /// Returns the heights at which a reader can start, beginning with 0 for genesis, and the index
    /// of the newest one that claims to be from before `time_us`.
    pub fn starts_around(&self, time_us: u64) -> (Vec<Height>, usize) {
        let mut starts = Vec::from_iter(self.listing.checkpoints.iter().copied());
        let index = starts.partition_point(|height| {
            let header = self.claimed_header(*height);
            header.is_some_and(|header| header.timestamp_us < time_us)
        });

        starts.insert(0, Height(0));
        (starts, index)
    }

    /// Gives a new reader the state of the checkpoint at `height`, or the initial state for 0.
    pub fn start_at(&mut self, height: Height, progress: &mut dyn FnMut(u64, u64)) -> Result<()> {
        if height > Height(0) {
            return self.load(height, progress);
        }

        let meter = Meter::new(self.context.carried_bytes(height), progress);
        let on_bytes = |bytes| meter.add(bytes);
        Ok(self.replay.inherit(&self.context, &on_bytes)?)
    }

    /// If the archive lacks the next block, returns the last height of that gap.
    pub fn next_gap(&self) -> Option<Height> {
        let next = self.header().height.next();
        let mut missing = self.missing.iter();
        let gap = missing.find(|(first, last)| (*first..=*last).contains(&next));
        gap.map(|(_, last)| *last)
    }

    /// Returns the archive.
    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    /// Continues from the checkpoint after block `height`.
    fn load(&mut self, height: Height, progress: &mut dyn FnMut(u64, u64)) -> Result<()> {
        let mut checkpoints = Checkpoints::new(&self.objects, &self.context)?;
        let snapshot = checkpoints.read(height)?;

        self.state = None;
        self.memory = None;
        self.certificates.clear();

        let meter = Meter::new(
            snapshot.taken.bytes + self.context.carried_bytes(height),
            progress,
        );
        checkpoints.load(&snapshot, &mut self.replay, &|bytes| meter.add(bytes))?;

        let steps = checkpoints.steps.into_iter().skip(self.steps.len());
        for step in steps.take_while(|step| step.header.height <= height) {
            self.add_step(step)?;
        }

        while let Some((.., bytes)) = self.extents.pop_front_if(|(_, last, _)| *last <= height) {
            self.total_bytes -= bytes;
        }
        Ok(())
    }

    fn add_step(&mut self, step: Step) -> Result<()> {
        let walked = self
            .views
            .walk(std::slice::from_ref(&step), &Verifier::ed25519());
        walked.map_err(|error| self.invalid(error))?;
        self.steps.push(step);
        Ok(())
    }

    /// Returns how many transactions the ledger has executed according to the archive's last
    /// tail. The number is not verified.
    pub fn claimed_transactions(&self) -> Option<u64> {
        let (extent, _) = archive::decode_tail(&self.tails.back()?.1).ok()?;
        Some(extent.last().0.receipts.size)
    }

    /// Returns the warnings about gaps and damaged checkpoints since the previous call.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Returns the membership list after the last block.
    pub fn register(&self) -> &Register {
        self.replay.ledger().register()
    }

    /// Executes the next block. Returns `false` at the end of the archive.
    ///
    /// # Errors
    ///
    /// Fails if an object cannot be read or is invalid. The reader must not be used after that.
    pub fn advance(&mut self) -> Result<bool> {
        self.current = None;
        self.fetch(&mut |_, _| ())?;
        let Some(block) = self.blocks.pop_front() else {
            return Ok(false);
        };

        // An old state retains everything that changes after it, so drop it if a newer one follows.
        if self.certificates.range(..=self.end).next().is_some() {
            self.state = None;
        }

        let height = block.header.height;
        let batches = block
            .body
            .batches()
            .map(|batch| self.batches[&batch.digest()].clone());
        let batches: Vec<Bytes> = batches.collect();
        let groups = self.groups(&batches)?;
        let frontier = self.replay.ledger().parts().frontier.clone();

        let applied = self.replay.apply(block, groups);
        if let Some(memory) = &self.memory {
            memory.check().map_err(temporary_failed)?;
        }
        self.replay.check_supported(Path::new("the archive"))?;
        let applied = applied.map_err(|what| self.invalid(format!("block {height}: {what}")))?;

        if let Some(certificate) = self.certificates.remove(&height) {
            if certificate.ballot.digest != applied.digest {
                return Err(self.invalid(format!("block {height} is not the certified one")));
            }
            self.state = Some(CertifiedState {
                header: applied.block.header.clone(),
                reader: self.replay.application().reader(),
                certificate,
            });
        }

        self.current = Some(Current {
            applied,
            batches,
            frontier,
        });
        Ok(true)
    }

    /// Returns the number of bytes of the archive that have been fetched, and the total.
    pub fn progress(&self) -> (u64, u64) {
        (self.done_bytes, self.total_bytes.max(self.done_bytes))
    }

    /// Returns the header of the block that was executed last.
    pub fn header(&self) -> &Header {
        self.replay.ledger().tip()
    }

    /// Returns the application, whose state is the one after the last block.
    pub fn application(&self) -> &dyn Application {
        self.replay.application()
    }

    /// Returns the number of members in the newest view that has been verified.
    pub fn members_count(&self) -> usize {
        self.views.members_count()
    }

    /// Returns the newest state whose block has its own certificate. Before the end of the archive,
    /// there may be none.
    pub fn state(&self) -> Option<&CertifiedState> {
        self.state.as_ref()
    }

    /// Returns the transactions that the last block executed, in order.
    ///
    /// # Errors
    ///
    /// Fails if the block's batches do not match its receipts.
    pub fn transactions(&self) -> Result<Vec<ArchivedTransaction>> {
        let Some(Current {
            applied, batches, ..
        }) = &self.current
        else {
            return Ok(Vec::new());
        };

        let groups = self.groups(batches)?;
        let groups: HashMap<Digest, &Group> =
            groups.iter().map(|group| (group.digest, group)).collect();
        let executed = applied.answers.iter().filter_map(|answer| {
            let Verdict::Executed(executed) = &answer.verdict else {
                return None;
            };
            Some(executed)
        });

        let register = self.replay.ledger().register();
        let transactions = applied
            .receipts
            .iter()
            .zip(executed)
            .map(|(receipt, executed)| {
                let signed = groups
                    .get(&receipt.group)?
                    .transactions
                    .get(receipt.index as usize)?;
                let signer = register.signer_at(&receipt.client, executed.height, executed.index);
                Some(ArchivedTransaction {
                    receipt: receipt.clone(),
                    index: executed.index,
                    signer: signer.name(),
                    operation: signed.operation.clone(),
                    outcome: executed.outcome.clone(),
                })
            });
        let transactions: Option<Vec<_>> = transactions.collect();
        transactions.ok_or_else(|| self.invalid("a receipt has no transaction"))
    }

    /// Builds the proof of `transaction`, which must be one of the last block's. This executes the
    /// following blocks up to the next certificate. Returns `None` if the archive ends before it.
    ///
    /// # Errors
    ///
    /// Fails like [`ArchiveReader::advance`].
    pub fn prove(&mut self, transaction: &ArchivedTransaction) -> Result<Option<Proof>> {
        let Some(current) = &self.current else {
            return Ok(None);
        };

        let receipt = &transaction.receipt;

        let decode = |bytes: &Bytes| codec::decode::<Batch>(bytes, codec::ENCODED_BYTES_MAX).ok();
        let mut groups = current
            .batches
            .iter()
            .filter_map(decode)
            .flat_map(|batch| batch.groups);
        // Groups of two clients can have the same digest, because the client is not hashed.
        let group =
            groups.find(|group| group.client == receipt.client && group.digest() == receipt.group);
        let group = group.ok_or_else(|| self.invalid("a receipt has no transaction"))?;

        let mut tree = ReceiptTree::resume(current.frontier.clone(), MemoryNodes::default());
        let state = loop {
            if let Some(current) = &self.current {
                tree.adopt(&current.applied.nodes);
            }
            if let Some(state) = &self.state
                && state.header.height.0 >= receipt.height
            {
                break state.clone();
            }
            if !self.advance()? {
                return Ok(None);
            }
        };

        let path = tree.inclusion_proof(receipt.sequence, state.header.receipts.size);
        Ok(Some(Proof::Transaction(TransactionProof {
            views: self.steps_to(&state.header),
            header: state.header,
            certificate: state.certificate,
            receipt: receipt.to_bytes().to_vec().into(),
            path: path.map_err(|error| self.invalid(error))?,
            group,
            outcome: transaction.outcome.clone(),
        })))
    }

    /// Completes the application's proof `map` about `key` in `state` to a proof file.
    pub fn state_proof(&self, state: &CertifiedState, key: &[u8], map: Vec<u8>) -> Proof {
        Proof::State(StateProof {
            header: state.header.clone(),
            certificate: state.certificate.clone(),
            views: self.steps_to(&state.header),
            key: Bytes::copy_from_slice(key),
            map: map.into(),
        })
    }

    /// Returns the forgettable value of `key` with the salted digest `digest`, if the archive has
    /// it.
    ///
    /// # Errors
    ///
    /// Fails if the value's object cannot be read or does not match the digest.
    pub fn forgettable(&self, key: &[u8], digest: Digest) -> Result<Option<Bytes>> {
        Ok(self.salted(key, digest)?.map(|salted| salted.value))
    }

    /// Like [`ArchiveReader::forgettable`], but also returns the salt.
    pub fn salted(&self, key: &[u8], digest: Digest) -> Result<Option<Salted>> {
        let chain = self.views.chain();
        let place = &Place::of(key);
        let number = archive::forgettable::number_of(&self.objects, chain, place, digest);
        let Some(number) = number.map_err(VerifyError::from)? else {
            return Ok(None);
        };

        let object = archive::forgettable::object(chain, place, Name::Value(number, digest));
        let found = archive::forgettable::fetch(&self.objects, chain, place, number, digest);
        let found = found.map_err(|error| unfetched(&object, error))?;
        found.map_err(|what| invalid(&object, what))
    }

    fn invalid(&self, what: impl ToString) -> ReadArchiveError {
        invalid(&self.object, what)
    }

    /// Returns the committee changes from genesis to the view of `header`.
    fn steps_to(&self, header: &Header) -> Vec<Step> {
        let earlier = self
            .steps
            .iter()
            .filter(|step| step.header.view < header.view);
        earlier.cloned().collect()
    }

    fn groups(&self, batches: &[Bytes]) -> Result<Vec<Group>> {
        let mut groups = Vec::new();
        for bytes in batches {
            let batch =
                CheckedBatch::decode(bytes.clone(), self.views.chain(), &self.context.bounds);
            let (batch, _) = batch.map_err(|error| self.invalid(error))?;
            groups.extend(batch.groups);
        }
        Ok(groups)
    }

    /// Makes sure that verified blocks are queued and can be executed, unless the archive has
    /// ended. `progress` reports on loading a state.
    fn fetch(&mut self, progress: &mut dyn FnMut(u64, u64)) -> Result<()> {
        while self.blocks.is_empty() {
            self.batches.clear();
            let Some((mut extent, proof, proof_name)) = self.next_object()? else {
                return Ok(());
            };

            let want = self.header().height.next();
            let before = extent.opening.first.minus(1);
            if before >= want {
                if !self.listing.is_gap(want, before) {
                    return Err(self.invalid(format!(
                        "the blocks {want} to {before} before it are missing"
                    )));
                }
                self.load(before, progress)?;
                self.warnings.push(archived_checkpoints::gap(want, before));
            }

            extent
                .blocks
                .retain(|(block, _)| block.header.height >= want);
            if !extent.blocks.is_empty() {
                self.accept(extent, proof, &proof_name)?;
            }
        }

        if self.memory.is_none() {
            self.start_at(Height(0), progress)?;

            // The file has no name, so the directory can be removed at once.
            let memory = DiskMemory::new(&Scratch::new()?.folder("")).map_err(temporary_failed)?;
            let memory = self.memory.insert(Arc::new(memory));
            self.replay.remember_in(memory.clone());
        }
        Ok(())
    }

    /// Decodes the next extent or tail, and returns it with its proof and the proof's name.
    fn next_object(&mut self) -> Result<Option<(Extent, archive::Proof, String)>> {
        let chain = *self.views.chain();
        if let Some((first, last, bytes)) = self.extents.pop_front() {
            let mut get = |name: &str, bytes_max| {
                self.read_ahead
                    .get(&self.objects, name, bytes_max)
                    .map_err(|error| unfetched(name, error))
            };
            let name = archive::name(&chain, Kind::Extent, first, last);
            let proof_name = archive::name(&chain, Kind::Proof, first, last);

            let extent = Extent::decode(&get(&name, extent_bytes_max(&self.context.bounds))?);
            let extent = extent.map_err(|error| invalid(&name, error))?;
            let proof = archive::Proof::decode(&get(&proof_name, PROOF_BYTES_MAX)?);
            let proof = proof.map_err(|what| invalid(&proof_name, what))?;

            self.object = name;
            self.done_bytes += bytes;
            return Ok(Some((extent, proof, proof_name)));
        }

        let Some((name, bytes)) = self.tails.pop_front() else {
            return Ok(None);
        };
        self.object = name.clone();
        self.done_bytes += bytes.len() as u64;

        let (extent, proof) = archive::decode_tail(&bytes).map_err(|error| self.invalid(error))?;
        Ok(Some((extent, proof, name)))
    }

    /// Queues the blocks of `extent` if they continue the chain and `proof` certifies them.
    fn accept(&mut self, extent: Extent, proof: archive::Proof, proof_name: &str) -> Result<()> {
        let (first, _) = &extent.blocks[0];
        let (_, tip_digest) = self.replay.good();
        let linked = first.header.follows(self.header(), &tip_digest);
        linked.map_err(|error| self.invalid(error))?;

        let (last, digest) = extent.last();
        proof
            .covers(last, digest)
            .map_err(|what| invalid(proof_name, what))?;

        let certificate = proof.certificate;
        let verifier = Verifier::ed25519();
        let checks = certificate.checks(&self.views.newest().view);
        let checks = checks.map_err(|error| invalid(proof_name, error))?;
        if !verifier.all_valid(&checks) {
            return Err(invalid(proof_name, "a member's signature is invalid"));
        }

        for (block, _) in &extent.blocks {
            block.body.check().map_err(|error| self.invalid(error))?;
            if let Body::Reconfiguration(body) = &block.body {
                let step = Step {
                    header: block.header.clone(),
                    body: body.clone(),
                    certificate: certificate.clone(),
                };
                self.add_step(step)?;
            }
        }

        self.certificates
            .insert(certificate.ballot.height, certificate);
        self.blocks = extent.blocks.into_iter().map(|(block, _)| block).collect();
        self.batches = extent.batches;
        Ok(())
    }
}
