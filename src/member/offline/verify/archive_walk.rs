//! Verifies and executes the blocks of an archive, one object at a time.
//!
//! Each fault names an object and a height. After a fault, execution stops, but the later objects
//! are still checked as far as possible. If a writer has recorded a gap, the replay continues
//! from the checkpoint that ends the gap.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::{BatchRef, Body, CheckedBatch, Group};
use consortium_committee::{Ballot, Height, Opening, View};
use consortium_crypto::Digest;
use consortium_datadir::Tip;
use consortium_replica::Block;
use consortium_storage::{ObjectsError, Position, ReadAhead};

use super::archive::OpenArchive;
use super::archived_checkpoints::{self, Checkpoints};
use super::findings::{Findings, Place};
use super::group::GroupSeen;
use super::meter::OnBytes;
use super::replay::Replay;
use super::signatures::{Checker, Subject};
use super::views::Views;
use super::walk::Walked;
use super::{ReadArchiveError, VerifyError};
use crate::archive::{
    self, Extent, ExtentError, Kind, Listing, MissingBlocks, PROOF_BYTES_MAX, Proof,
    extent_bytes_max,
};

/// The state of one pass over an archive.
pub(super) struct Walk<'a> {
    source: &'a OpenArchive<'a>,
    on_bytes: OnBytes<'a>,
    read_ahead: ReadAhead,
    archived: Checkpoints<'a>,
    /// The digests of the blocks after which the archive's checkpoints were taken.
    taken: BTreeMap<Height, Digest>,
    /// The height of the checkpoint below which nothing is read, or 0.
    start: Height,
    gaps: Vec<MissingBlocks>,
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
    pub(super) fn new(
        source: &'a OpenArchive<'a>,
        findings: &'a mut Findings,
        checker: Checker,
        on_bytes: OnBytes<'a>,
    ) -> Result<Self, VerifyError> {
        let context = source.context;
        let header = context.genesis.header();
        let digest = header.digest();
        Ok(Self {
            source,
            on_bytes,
            read_ahead: source.listing.read_ahead(context.founders.chain()),
            archived: Checkpoints::new(source.objects, context)?,
            taken: BTreeMap::new(),
            start: Height(0),
            gaps: Vec::new(),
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
        })
    }

    /// Verifies the proof and the segments of every checkpoint.
    pub(super) fn check_checkpoints(&mut self) -> Result<(), VerifyError> {
        // The newest one needs all views, so they are read only once if it comes first.
        for &height in self.source.listing.checkpoints.iter().rev() {
            let mut faults = BTreeSet::new();
            let checked = self.archived.read(height).and_then(|snapshot| {
                self.taken.insert(height, snapshot.taken.header);
                let on_fault = |object, what| {
                    faults.insert((object, what));
                };
                self.archived
                    .check_segments(&snapshot, self.on_bytes, on_fault)
            });
            faults.extend(fault_of(checked)?);

            // A writer may have deleted this checkpoint since it was listed.
            let listed = || Listing::of_checkpoints(self.source.objects, self.chain());
            if !faults.is_empty() && listed()?.checkpoints.contains(&height) {
                for (object, what) in faults {
                    self.wrong(&object, height, what);
                }
            }
        }
        Ok(())
    }

    /// Skips the blocks up to the newest checkpoint that can be loaded, if there is one.
    pub(super) fn start_at_newest_checkpoint(&mut self) -> Result<(), VerifyError> {
        for &height in self.source.listing.checkpoints.iter().rev() {
            match self.load(height) {
                Ok(()) => {
                    self.start = height;
                    self.findings.note(format!(
                        "the replay starts from the checkpoint at height {height}"
                    ));
                    break;
                }
                Err(ReadArchiveError::Unreadable(error)) => return Err(error),
                Err(error @ ReadArchiveError::Invalid { .. }) => self
                    .findings
                    .note(archived_checkpoints::skipped(height, &error)),
            }
        }
        Ok(())
    }

    /// Continues from the checkpoint after block `height`.
    fn load(&mut self, height: Height) -> Result<(), ReadArchiveError> {
        let snapshot = self.archived.read(height)?;
        self.archived
            .load(&snapshot, &mut self.replay, self.on_bytes)?;

        self.views.proved(&self.archived.steps, height);
        self.last = Tip {
            header: self.replay.ledger().tip().clone(),
            digest: snapshot.taken.header,
        };
        self.certified = Some(height);
        self.ahead = None;
        self.is_broken = false;
        Ok(())
    }

    /// Crosses the missing blocks up to `last` if a writer has recorded them as a gap, and returns
    /// whether it has.
    fn cross_gap(&mut self, last: Height) -> Result<bool, VerifyError> {
        let first = self.last.header.height.next();
        if first > last || !self.source.listing.is_gap(first, last) {
            return Ok(false);
        }

        self.gaps.push(MissingBlocks { first, last });
        self.findings.note(archived_checkpoints::gap(first, last));
        if let Some((object, what)) = fault_of(self.load(last))? {
            self.breaks(
                &object,
                last,
                format!("the blocks after the gap need it: {what}"),
            );
            self.skip(last);
        }
        Ok(true)
    }

    /// Verifies the extents and then the tails.
    pub(super) fn all_blocks(&mut self) -> Result<(), VerifyError> {
        let OpenArchive { listing, tails, .. } = self.source;
        let start = self.start;

        let extents = listing
            .extents
            .iter()
            .filter(|(_, known)| known.last > start);
        for (&(first, last), known) in extents.clone() {
            if let Some(bytes) = known.extent {
                self.object(first, last)?;
                (self.on_bytes)(bytes);
            }
        }
        for (&(first, last), _) in extents.filter(|(_, known)| known.extent.is_none()) {
            self.proof_without_extent(first, last);
        }

        for (name, bytes) in tails {
            self.tail(name, bytes)?;
            (self.on_bytes)(bytes.len() as u64);
        }

        for &height in listing.checkpoints.iter().rev() {
            self.cross_gap(height)?;
        }
        self.replay.inherit(self.source.context, self.on_bytes)
    }

    /// Looks for newer blocks in the pieces that the tail does not lead to.
    ///
    /// A writer that knew no pieces may have made `tail` end in the middle of one. We then
    /// continue with that piece. Blocks that no piece leads to show that one has been lost.
    /// Obsolete pieces stay in the archive, and their damage is reported only if `checks_all` is
    /// set.
    pub(super) fn unused_tails(&mut self, checks_all: bool) -> Result<(), VerifyError> {
        let OpenArchive {
            objects,
            listing,
            tails,
            context,
            ..
        } = self.source;
        let used = BTreeSet::from_iter(tails.iter().map(|(name, _)| name));
        let bytes_max = extent_bytes_max(&context.bounds);
        let mut unused = Vec::from_iter(listing.tails.iter().filter(|name| !used.contains(name)));
        if !checks_all {
            unused = archive::pieces_after(objects, &unused, self.last.header.height)?;
        }
        if unused.len() > 1 {
            self.read_ahead = archive::read_pieces_ahead(objects, self.chain())?;
        }

        let mut beyond = BTreeMap::new();
        for name in unused {
            let want = self.last.header.height.next();
            let bytes = self.read(name, want, bytes_max)?;
            match bytes.as_ref().map(archive::decode_tail) {
                Some(Ok((extent, _))) if extent.opening.first > want => {
                    beyond.insert(extent.opening.first, name);
                }
                Some(Ok((extent, proof))) if extent.opening.last >= want && !self.is_broken => {
                    self.take(name, &extent);
                    self.proof(name, &extent, &proof);
                }
                Some(Err(error)) if checks_all => self.wrong(name, want, error.what),
                Some(_) | None => {}
            }
        }

        let want = self.last.header.height.next();
        if let Some((first, name)) = beyond.range(want.next()..).next()
            && !self.is_broken
        {
            // A running writer may have added it after we read the others.
            let again = archive::read_tails(objects, self.chain(), bytes_max)?;
            if again == *tails {
                self.wrong(name, want, missing(want, first.minus(1)));
            }
        }
        Ok(())
    }

    /// Checks that the blocks reach the newest verified checkpoint.
    pub(super) fn check_end(&mut self) {
        let want = self.last.header.height.next();
        let newest = self.taken.range(..=self.source.checkpointed).next_back();
        if let Some((&end, _)) = newest
            && want <= end
            && !self.is_broken
        {
            // The checkpoint is not named as faulty, because an operator would then remove it.
            let what =
                format!("heights {want} to {end} are missing, although a checkpoint follows them");
            self.wrong(&archive::tail(self.chain()), want, what);
        }
    }

    fn chain(&self) -> &'a Digest {
        self.source.context.founders.chain()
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
        bytes_max: u64,
    ) -> Result<Option<Bytes>, ObjectsError> {
        match self.read_ahead.get(self.source.objects, name, bytes_max) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error @ (ObjectsError::Missing { .. } | ObjectsError::TooLong { .. })) => {
                self.wrong(name, height, error.to_string());
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn object(&mut self, first: Height, last: Height) -> Result<(), VerifyError> {
        let of_object = |kind| archive::name(self.chain(), kind, first, last);
        let name = of_object(Kind::Extent);
        let proof_name = of_object(Kind::Proof);
        self.follows(&name, first)?;

        let bytes_max = extent_bytes_max(&self.source.context.bounds);
        let Some(bytes) = self.read(&name, first, bytes_max)? else {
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
            let what = format!(
                "it contains the blocks from {} to {}, which does not match its name",
                opening.first, opening.last
            );
            self.breaks(&name, opening.first, what);
            // The next object continues from this one's name, whatever blocks this one contains.
            self.skip(last);
            return Ok(());
        }

        if !self.source.listing.is_resumed() {
            self.ends(&name, &extent);
        }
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
        if first == self.last.header.height.next()
            || first <= self.start
            || self.source.listing.is_resumed()
        {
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

    /// Verifies one of the objects that hold the newest blocks.
    fn tail(&mut self, name: &str, bytes: &Bytes) -> Result<(), VerifyError> {
        let end = self.last.header.height;
        match archive::decode_tail(bytes) {
            Err(ExtentError { height, what }) => {
                self.breaks(name, height.unwrap_or(end.next()), what);
            }
            Ok((extent, _)) if extent.opening.last <= end => {
                let last = extent.opening.last;
                if last > self.start && name == archive::tail(self.chain()) {
                    self.findings.note(format!(
                        "{name}: it is redundant, because it ends at height {last} and the \
                         archive already has that block"
                    ));
                }
            }
            Ok((extent, proof)) => {
                self.follows(name, extent.opening.first)?;
                self.take(name, &extent);
                self.proof(name, &extent, &proof);
            }
        }
        Ok(())
    }

    /// Checks that an object continues the chain, and prepares the state for its first block.
    fn follows(&mut self, name: &str, first: Height) -> Result<(), VerifyError> {
        let want = self.last.header.height.next();
        // Writers that resume after a gap can end their objects at different heights.
        let may_overlap = first <= self.start || self.source.listing.is_resumed();
        if first > want && !self.cross_gap(first.minus(1))? {
            self.breaks(name, want, missing(want, first.minus(1)));
        } else if first < want && !may_overlap {
            let what = format!(
                "it starts at height {first}, but the next height after the previous object is \
                 {want}"
            );
            self.breaks(name, first, what);
        }

        self.replay.inherit(self.source.context, self.on_bytes)
    }

    /// Continues after an object that could not be read.
    fn skip(&mut self, last: Height) {
        self.last.header.height = self.last.header.height.max(last);
    }

    /// Checks that an archive object ends at the right block. The archive format fixes where each
    /// object ends, so that all members write identical objects.
    fn ends(&mut self, name: &str, extent: &Extent) {
        let mut blocks = extent.blocks.iter().zip(&extent.sizes).enumerate();
        let first_end = blocks.position(|(index, ((block, _), bytes))| {
            self.source.cut.ends(&block.body, index + 1, *bytes)
        });

        if first_end != Some(extent.blocks.len() - 1) {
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
        let chain = *self.chain();
        let bounds = self.source.context.bounds;

        let mut unchecked: BTreeSet<Digest> = extent.batches.keys().copied().collect();
        for (block, digest) in &extent.blocks {
            let height = block.header.height;
            if height <= self.last.header.height {
                continue;
            }

            self.blocks += 1;
            self.checkpoints += u64::from(matches!(block.body, Body::Checkpoint(_)));
            let linked = self.views.check_next(&self.last, block);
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

    /// Compares a block with the digest that a proof or a checkpoint certified for its height.
    fn awaited(&mut self, name: &str, height: Height, digest: Digest) {
        if let Some(taken) = self.taken.get(&height)
            && *taken != digest
        {
            let what = format!("it was taken after another block {height} than the one in {name}");
            self.wrong(&archive::manifest_name(self.chain(), height), height, what);
        }

        let awaited = self.ahead.take_if(|(ballot, _)| ballot.height == height);
        if let Some((ballot, proof_name)) = awaited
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

        let checks = match checks {
            Ok(checks) => checks,
            Err(what) => return self.wrong(name, last.height, what),
        };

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

    pub(super) fn finish(self) -> (Walked, Vec<String>) {
        let (height, digest) = self.replay.good();
        let walked = Walked {
            height,
            digest,
            gaps: self.gaps,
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

fn missing(first: Height, last: Height) -> String {
    format!("heights {first} to {last} are missing: no earlier object contains them")
}

/// Separates an invalid object and its fault from a failure to read the archive.
fn fault_of(read: Result<(), ReadArchiveError>) -> Result<Option<(String, String)>, VerifyError> {
    match read {
        Ok(()) => Ok(None),
        Err(ReadArchiveError::Invalid { object, what }) => Ok(Some((object, what))),
        Err(ReadArchiveError::Unreadable(error)) => Err(error),
    }
}
