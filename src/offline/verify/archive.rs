//! Verifies an archive by replaying it from genesis.
//!
//! It reads every object of the chain, one at a time, and writes nothing. Each fault names an
//! object and a height. After a fault, execution stops, but the later objects are still checked as
//! far as possible.

use std::collections::BTreeSet;
use std::path::Path;
use std::thread;
use std::time::Instant;

use bytes::Bytes;
use consortium_application::Registry;
use consortium_blocks::{BatchRef, Body, CheckedBatch, Genesis, Group};
use consortium_committee::{Ballot, Height, Opening, View};
use consortium_crypto::Digest;
use consortium_node::Tip;
use consortium_replica::Block;
use consortium_storage::{Objects, ObjectsError, Position};

use super::findings::{Findings, Place};
use super::group::GroupSeen;
use super::replay::Replay;
use super::signatures::{Checker, Subject};
use super::views::Views;
use super::walk::{Context, Walked};
use super::{Legacy, PredecessorState, Verdict, VerifyError, legacy, settle};
use crate::archive::{
    self, Cut, Extent, ExtentError, Kind, Listing, PROOF_BYTES_MAX, Proof, extent_bytes_max,
};

/// The options for verifying an archive.
pub struct VerifyArchive<'a> {
    /// The directory or object store that contains the archive.
    pub objects: &'a Objects,
    /// The genesis file of the chain.
    pub genesis: Genesis,
    /// The path of the genesis file. If the ledger continues another ledger, the file with its
    /// initial state is in the same directory.
    pub document: &'a Path,
    /// Receives the number of bytes processed and the total.
    pub progress: &'a mut dyn FnMut(u64, u64),
}

/// Verifies the archive of a chain.
///
/// # Errors
///
/// Fails if the archive cannot be read or contains nothing of this chain. Invalid data is not an
/// error, and is reported in the [`Verdict`].
pub fn verify_archive(options: VerifyArchive<'_>) -> Result<Verdict, VerifyError> {
    look(options, Cut::FORMAT).map(|(verdict, _)| verdict)
}

/// Like [`verify_archive`], but also returns the statistics of the group engine, the protocol by
/// which all members agree that a block is final.
#[doc(hidden)]
pub fn archive_group(options: VerifyArchive<'_>) -> Result<(Verdict, GroupSeen), VerifyError> {
    look(options, Cut::FORMAT).map(|(verdict, walked)| (verdict, walked.group))
}

/// Like [`verify_archive`], but also returns the final state, from which a new ledger (a successor)
/// could start.
///
/// # Errors
///
/// Fails for the same reasons as [`verify_archive`].
pub fn archive_legacy(options: VerifyArchive<'_>) -> Result<(Verdict, Legacy), VerifyError> {
    let genesis = options.genesis.clone();
    let (verdict, walked) = look(options, Cut::FORMAT)?;
    Ok((verdict, legacy(&genesis, &walked)))
}

/// Like [`verify_archive`], but with different limits on how many blocks and bytes one object
/// contains.
pub(super) fn look(options: VerifyArchive<'_>, cut: Cut) -> Result<(Verdict, Walked), VerifyError> {
    let started = Instant::now();
    let VerifyArchive {
        objects,
        genesis,
        document,
        progress,
    } = options;
    let chain = genesis.chain();
    let listing = Listing::of(&chain, &objects.list(&archive::folder(&chain))?);
    if listing.extents.is_empty() && listing.tail.is_none() {
        return Err(VerifyError::NothingArchived { chain });
    }
    let registry = Registry::standard()?;
    let make = registry.get(genesis.parameters.application_name())?.make;
    let context = Context {
        founders: genesis.view()?,
        bounds: genesis.parameters.bounds(),
        make,
        carried: PredecessorState::load(&genesis, document, make)?,
        genesis,
    };
    let mut findings = Findings::default();
    let walked = walk(&context, objects, listing, cut, &mut findings, progress)?;
    walked.replay.check_supported(Path::new("the archive"))?;
    let mut verdict = settle(&context, &walked, findings, Path::new(""));
    verdict.seconds = started.elapsed().as_secs_f64();
    Ok((verdict, walked))
}

fn walk(
    context: &Context,
    objects: &Objects,
    mut listing: Listing,
    cut: Cut,
    findings: &mut Findings,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Walked, ObjectsError> {
    let chain = *context.founders.chain();
    let (mut done, mut total) = (0, listing.bytes());
    let most = extent_bytes_max(&context.bounds);
    let (walked, names, wrong) = thread::scope(|scope| {
        let (checker, workers) = Checker::start(scope);
        let mut walk = Walk::new(context, objects, cut, findings, checker);
        let mut read = || {
            let mut seen = BTreeSet::new();
            let tail = loop {
                for (&(first, last), known) in &listing.extents {
                    if let Some(bytes) = known.extent.filter(|_| seen.insert((first, last))) {
                        walk.object(first, last)?;
                        done += bytes;
                        progress(done, total);
                    }
                }
                let tail = objects.get(&archive::tail(&chain), most);
                if !walk.is_ahead(&tail) {
                    break tail;
                }
                // A concurrent archiver may have written more ranges of blocks since we listed
                // them.
                let again = Listing::of(&chain, &objects.list(&archive::folder(&chain))?);
                if again.extents == listing.extents {
                    break tail;
                }
                total = total.max(again.bytes());
                listing = again;
            };
            let lone = listing
                .extents
                .iter()
                .filter(|(_, known)| known.extent.is_none());
            lone.for_each(|(&(first, last), _)| walk.proof_without_extent(first, last));
            walk.tail(tail, listing.tail.is_some())
        };
        let read = read();
        let (walked, names) = walk.finish();
        read.map(|()| (walked, names, workers.join()))
    })?;
    progress(total, total);
    super::forgettable::objects(objects, &chain, &listing.forgettable, findings)?;
    for name in &listing.foreign {
        let what = "unexpected object in the archive. Remove it or move it elsewhere";
        findings.add(name.clone(), Place::Tip, what);
    }
    for subject in wrong {
        let place = match subject {
            Subject::Batch(..) => Place::Tip,
            Subject::Inline(height, _) | Subject::Votes(height, _) => Place::Height(height),
        };
        let name = &names[subject.position().file as usize];
        findings.add(name.clone(), place, subject.fault());
    }
    Ok(walked)
}

/// The state of one pass over an archive.
struct Walk<'a> {
    context: &'a Context,
    objects: &'a Objects,
    cut: Cut,
    findings: &'a mut Findings,
    checker: Checker,
    views: Views,
    replay: Replay,
    /// The last block read.
    last: Tip,
    /// A block that we have not reached yet, but whose certificate we have already seen in a proof.
    /// The pair contains the block's height and digest, and the name of that proof.
    ahead: Option<(Ballot, String)>,
    /// The names of the objects read so far. Each queued signature refers to its object by an index
    /// into this list.
    names: Vec<String>,
    blocks: u64,
    checkpoints: u64,
    certified: Option<Height>,
    /// Whether something that later blocks depend on is missing or invalid.
    is_broken: bool,
}

impl<'a> Walk<'a> {
    fn new(
        context: &'a Context,
        objects: &'a Objects,
        cut: Cut,
        findings: &'a mut Findings,
        checker: Checker,
    ) -> Self {
        let header = context.genesis.header();
        let digest = header.digest();
        Self {
            context,
            objects,
            cut,
            findings,
            checker,
            views: Views::of(context),
            replay: Replay::new(context),
            last: Tip { header, digest },
            ahead: None,
            names: Vec::new(),
            blocks: 0,
            checkpoints: 0,
            certified: None,
            is_broken: false,
        }
    }

    fn chain(&self) -> &'a Digest {
        self.context.founders.chain()
    }

    fn wrong(&mut self, name: &str, height: Height, what: impl Into<String>) {
        self.findings.add(name, Place::Height(height), what);
    }

    /// Reports a fault that makes it impossible to execute later blocks, and stops executing.
    fn breaks(&mut self, name: &str, height: Height, what: impl Into<String>) {
        self.wrong(name, height, what);
        self.stop();
    }

    fn stop(&mut self) {
        self.is_broken = true;
        self.replay.stop();
    }

    /// Reads an object. If it is missing or too large, reports a fault and returns `None`.
    fn read(
        &mut self,
        name: &str,
        height: Height,
        most: u64,
    ) -> Result<Option<Bytes>, ObjectsError> {
        let got = self.objects.get(name, most);
        self.got(name, height, got)
    }

    /// Like [`Walk::read`], for an object that has already been fetched.
    fn got(
        &mut self,
        name: &str,
        height: Height,
        got: Result<Bytes, ObjectsError>,
    ) -> Result<Option<Bytes>, ObjectsError> {
        match got {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error @ (ObjectsError::Missing { .. } | ObjectsError::TooLong { .. })) => {
                self.wrong(name, height, error.to_string());
                Ok(None)
            }
            Err(
                error @ (ObjectsError::Address { .. }
                | ObjectsError::Folder { .. }
                | ObjectsError::Failed { .. }
                | ObjectsError::Refused { .. }),
            ) => Err(error),
        }
    }

    fn object(&mut self, first: Height, last: Height) -> Result<(), ObjectsError> {
        let of_object = |kind| archive::name(self.chain(), kind, first, last);
        let (name, proof_name) = (of_object(Kind::Extent), of_object(Kind::Proof));
        self.follows(&name, first);
        let Some(bytes) = self.read(&name, first, extent_bytes_max(&self.context.bounds))? else {
            self.stop();
            self.skip(last);
            return Ok(());
        };
        let extent = match Extent::decode(&bytes) {
            Ok(extent) => extent,
            Err(ExtentError { height, what }) => {
                let height = height.filter(|height| (first..=last).contains(height));
                self.breaks(&name, height.unwrap_or(first), what);
                self.skip(last);
                return Ok(());
            }
        };
        let opening = extent.opening;
        if (opening.first, opening.last) != (first, last) {
            let (first, last) = (opening.first, opening.last);
            let what = format!(
                "it contains the blocks from {first} to {last}, which does not match its name"
            );
            self.breaks(&name, first, what);
            self.skip(last);
            return Ok(());
        }
        self.ends(&name, &extent);
        self.take(&name, &extent);
        // Without the proof, these blocks are unproved, but we can still follow the chain.
        let Some(bytes) = self.read(&proof_name, last, PROOF_BYTES_MAX)? else {
            return Ok(());
        };
        match Proof::decode(&bytes) {
            Err(what) => self.wrong(&proof_name, last, what),
            Ok(proof) => self.proof(&proof_name, &extent, &proof),
        }
        Ok(())
    }

    /// Handles a proof whose blocks are not in the archive. Either its writer was interrupted, or
    /// the object with the blocks has been lost.
    fn proof_without_extent(&mut self, first: Height, last: Height) {
        let proof_name = &archive::name(self.chain(), Kind::Proof, first, last);
        if first == self.last.header.height.next() {
            let what = format!(
                "{proof_name}: this proof exists, but the archive object with blocks {first} to \
                 {last} has not been written yet"
            );
            self.findings.note(what);
        } else {
            self.wrong(
                proof_name,
                first,
                "the extent (file of blocks) that it proves is missing",
            );
        }
    }

    /// Returns whether there is a gap between the last block that we read and the first block of
    /// the tail object. The tail object holds the archive's newest blocks.
    fn is_ahead(&self, tail: &Result<Bytes, ObjectsError>) -> bool {
        let opening = tail.as_ref().ok().and_then(archive::tail_opening);
        opening.is_some_and(|opening| opening.first > self.last.header.height.next())
    }

    /// Verifies the tail object, which holds the newest blocks. Its absence is a fault only if the
    /// archive's listing included it.
    fn tail(
        &mut self,
        got: Result<Bytes, ObjectsError>,
        is_listed: bool,
    ) -> Result<(), ObjectsError> {
        if !is_listed && matches!(got, Err(ObjectsError::Missing { .. })) {
            return Ok(());
        }
        let name = archive::tail(self.chain());
        let end = self.last.header.height;
        let Some(bytes) = self.got(&name, end.next(), got)? else {
            return Ok(());
        };
        match archive::decode_tail(&bytes) {
            Err(ExtentError { height, what }) => {
                self.breaks(&name, height.unwrap_or(end.next()), what);
            }
            Ok((extent, _)) if extent.opening.last <= end => {
                let last = extent.opening.last;
                let what = format!(
                    "{name}: it is redundant, because it ends at height {last} and the \
                         archive already has that block"
                );
                self.findings.note(what);
            }
            Ok((extent, proof)) => {
                self.follows(&name, extent.opening.first);
                self.take(&name, &extent);
                self.proof(&name, &extent, &proof);
            }
        }
        Ok(())
    }

    /// Checks that an object starts directly after the last block.
    fn follows(&mut self, name: &str, first: Height) {
        let want = self.last.header.height.next();
        if first > want {
            let to = first.minus(1);
            let what =
                format!("heights {want} to {to} are missing: no earlier object contains them");
            self.breaks(name, want, what);
        } else if first < want {
            let what = format!(
                "it starts at height {first}, but the next height after the previous object is \
                 {want}"
            );
            self.breaks(name, first, what);
        }
    }

    /// Continues after an object that could not be read.
    fn skip(&mut self, last: Height) {
        self.last.header.height = self.last.header.height.max(last);
    }

    /// Checks that an archive object ends at the right block. The archive format fixes where each
    /// object ends, so that all members write identical objects.
    fn ends(&mut self, name: &str, extent: &Extent) {
        let blocks = extent.blocks.iter().zip(&extent.sizes).enumerate();
        let is_end = |(index, ((block, _), bytes)): (usize, (&(Block, Digest), &u64))| {
            self.cut.ends(&block.body, index + 1, *bytes)
        };
        let first = { blocks }.position(is_end);
        if first != Some(extent.blocks.len() - 1) {
            let what = "this archive object ends at the wrong block: it does not end at an \
             extent boundary (a height at which every member starts a new object)";
            self.breaks(name, extent.opening.last, what);
        }
    }

    /// Verifies and executes the blocks in one archive object.
    fn take(&mut self, name: &str, extent: &Extent) {
        let object = self.names.len() as u64;
        self.names.push(name.to_owned());
        let position = Position {
            file: object,
            offset: 0,
        };
        let (chain, bounds) = (*self.chain(), self.context.bounds);
        let mut unchecked: BTreeSet<Digest> = extent.batches.keys().copied().collect();
        for (block, digest) in &extent.blocks {
            let height = block.header.height;
            self.blocks += 1;
            self.checkpoints += u64::from(matches!(block.body, Body::Checkpoint(_)));
            let linked = self.links(block);
            // Record the committee change even if this block does not link to the previous one,
            // because later blocks are signed by the new committee.
            let handed = self.hand_over(block, *digest, position);
            if let Err(what) = linked.and(handed)
                && !self.is_broken
            {
                self.breaks(name, height, what);
            }
            self.last = Tip {
                header: block.header.clone(),
                digest: *digest,
            };
            self.awaited(name, height, *digest);
            let mut groups: Vec<Group> = Vec::new();
            for batch in block.body.batches().map(BatchRef::digest) {
                let bytes = extent.batches[&batch].clone();
                match CheckedBatch::decode(bytes, &chain, &bounds) {
                    Err(error) => self.breaks(name, height, format!("batch {batch}: {error}")),
                    Ok((decoded, checks)) => {
                        if unchecked.remove(&batch) {
                            self.checker.add(Subject::Inline(height, position), checks);
                        }
                        groups.extend(decoded.groups);
                    }
                }
            }
            if !self.replay.is_stopped()
                && let Err(what) = self.replay.apply(block.clone(), groups)
            {
                self.breaks(name, height, what);
            }
        }
    }

    fn links(&self, block: &Block) -> Result<(), String> {
        let Tip {
            header: tip,
            digest: tip_digest,
        } = &self.last;
        let linked = block.header.follows(tip, tip_digest);
        linked.map_err(|error| error.to_string())?;
        let (got, present) = (block.header.view, self.views.present().id());
        if got != present {
            return Err(format!(
                "it belongs to view {got}, but the previous blocks lead to view {present}"
            ));
        }
        let checked = block.body.check();
        checked.map_err(|error| format!("its body: {error}"))
    }

    /// Queues the signatures of a checkpoint or reconfiguration block, and records the new view.
    fn hand_over(&mut self, block: &Block, digest: Digest, at: Position) -> Result<(), String> {
        let height = block.header.height;
        if let Body::Checkpoint(body) = &block.body {
            let checks = body.checks(self.views.present());
            let checks = checks.map_err(|error| format!("its votes: {error}"))?;
            self.checker.add(Subject::Votes(height, at), checks);
        }
        let Body::Reconfiguration(body) = &block.body else {
            return Ok(());
        };
        let made = self.views.make(body, Opening { height, digest });
        let checks = made.map_err(|what| format!("it does not define a valid view: {what}"))?;
        self.checker.add(Subject::Votes(height, at), checks);
        Ok(())
    }

    /// Compares a block with the digest that an earlier proof certified for its height.
    fn awaited(&mut self, name: &str, height: Height, digest: Digest) {
        if self
            .ahead
            .as_ref()
            .is_some_and(|(ballot, _)| ballot.height == height)
            && let Some((ballot, proof_name)) = self.ahead.take()
            && ballot.digest != digest
        {
            let what = format!("block {height} is not the one that {proof_name} certifies");
            self.breaks(name, height, what);
        }
    }

    /// Verifies the proof of an archived range of blocks.
    fn proof(&mut self, name: &str, extent: &Extent, proof: &Proof) {
        let (last, digest) = extent.last();
        let ballot = &proof.certificate.ballot;
        if let Err(what) = proof.covers(last, digest) {
            return self.wrong(name, last.height, what);
        }
        let of_view = |view: &View| {
            let checks = proof.certificate.checks(view);
            checks.map_err(|error| error.to_string())
        };
        let checks = match self.views.certifier(ballot) {
            // The reconfiguration block that defines this proof's signers is missing. That fault
            // has already been reported.
            Err(_) if self.is_broken => return,
            other => other.and_then(of_view),
        };
        match checks {
            Err(what) => self.wrong(name, last.height, what),
            Ok(checks) => {
                let position = Position {
                    file: self.names.len() as u64,
                    offset: 0,
                };
                self.names.push(name.to_owned());
                self.checker
                    .add(Subject::Votes(last.height, position), checks);
                self.views.certified(ballot);
                self.certified = self.certified.max(Some(last.height));
                if ballot.height > last.height {
                    self.ahead = Some((*ballot, name.to_owned()));
                }
            }
        }
    }

    fn finish(self) -> (Walked, Vec<String>) {
        let (height, digest) = self.replay.good();
        let walked = Walked {
            height,
            digest,
            state_digest: self.replay.state_digest(),
            blocks: self.blocks,
            views: self.views.count(),
            checkpoints: self.checkpoints,
            signatures: self.checker.finish(),
            group: GroupSeen::new(&self.views, 0),
            certified: self.certified,
            is_running: false,
            replay: self.replay,
        };
        (walked, self.names)
    }
}
