//! Uploads blocks from a member's log to an archive that does not have them yet.
//!
//! The archive stores full ranges of blocks (*extents*), a proof for each extent, and a *tail*
//! with the newest blocks. Several members may write to one archive concurrently. We
//! therefore create an object only if it does not exist, and otherwise check the existing object
//! against our data.
//!
//! If the member has pruned blocks that the archive lacks, we upload its oldest checkpoint, record
//! the gap, and continue from there. Other writers notice that record, fill the gap if they can,
//! and adopt the new boundaries of extents.
//!
//! Invariants:
//! - A proof is written before its extent, so every extent in the archive can be verified. Enforced
//!   by `upload_extent` and `preserve`.
//! - Extents and proofs are never overwritten. Enforced by `create`.
//! - A gap that skips blocks is recorded only after the checkpoint at its end is complete.
//!   Enforced by `resume`.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_blocks::{BlockRef, Header};
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain};
use consortium_datadir::forgettable::files::{FOLDER, Files};
use consortium_datadir::forgettable::{Journal, PROPOSED_FOLDER};
use consortium_datadir::{Config, read_genesis};
use consortium_replica::{Record as Logged, log_records};
use consortium_storage::{Follower, LogReader, Objects, ObjectsError, Record, Store, StoreId};
use serde::Serialize;

use super::ArchiveError;
use super::cut::{Cut, Cutter, Stretch};
use super::erasures::Erasures;
use super::extent::{Extent, extent_bytes_max};
use super::forgettable::Mirror;
use super::marks::{Mark, Marks};
use super::names::{self, Kind, Known, Listing};
use super::proof::{self, PROOF_BYTES_MAX, Proof};
use super::proposed::ProposedMirror;
use super::schedule::Schedule;
use super::tails::Tails;
use super::upload::Upload;
use crate::log_files;

/// The number of log bytes between two progress reports.
const PROGRESS_BYTES: u64 = 4 << 20;

/// A continuous archiver leaves the rest of a checkpoint to the next round after this time. A long
/// upload would otherwise delay the forgettable values, and the member would report that it lags.
const ROUND_MAX: Duration = Duration::from_secs(5);

/// The most attempts to create an object. A retry is needed if the store reports that the object
/// exists, but then cannot return it.
const TRIES: u32 = 5;

/// Archives one member's chain.
pub struct Archiver {
    objects: Objects,
    chain: Digest,
    listing: Listing,
    log_dir: PathBuf,
    /// The oldest file of the log when we started to read it.
    oldest_file: Option<u64>,
    store: StoreId,
    follower: Follower,
    log: LogReader,
    cutter: Cutter,
    genesis: Header,
    cut: Cut,
    extent_bytes_max: u64,
    /// The height after which the next extent starts.
    height: Height,
    /// The time of the newest archived block.
    time_us: Option<u64>,
    tails: Tails,
    marks: Marks,
    schedule: Schedule,
    mirror: Mirror,
    proposed: ProposedMirror,
    erasures: Erasures,
}

/// The contents of an archive, as of an archiver's last round.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Contents {
    /// The heights of the checkpoints.
    pub checkpoints: Vec<Height>,
    /// The blocks that the archive lacks.
    pub gaps: Vec<MissingBlocks>,
    /// The number of damaged objects that the archiver has replaced.
    pub repaired: u64,
    /// The time of the newest block, in microseconds since the Unix epoch.
    #[serde(skip)]
    pub time_us: Option<u64>,
}

/// A run of blocks that an archive lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MissingBlocks {
    /// The first height.
    pub first: Height,
    /// The last height.
    pub last: Height,
}

/// The result of one round of archiving.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Round {
    /// The number of extents (ranges of blocks) that were written.
    pub written: u64,
    /// The number of extents (ranges of blocks) that were not uploaded because the archive already
    /// had them.
    pub present: u64,
    /// The number of bytes written, including proofs and the object with the newest blocks.
    pub bytes: u64,
    /// The height after which the next extent (range of blocks) starts.
    pub extents_height: Height,
    /// The height of the newest archived block, including those in `tail`.
    pub height: Height,
    /// The height of the newest block in the member's log.
    pub member_height: Height,
    /// The newest blocks, which do not fill an extent (range of blocks) yet.
    pub tail: Option<Tail>,
}

/// The newest certified blocks, which do not fill an extent (range of blocks) yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Tail {
    /// The first height.
    pub first: Height,
    /// The last height.
    pub last: Height,
    /// Whether this round of archiving wrote these blocks.
    pub written: bool,
}

impl Archiver {
    /// Prepares to copy the log of the member in `dir` to an archive (a directory or object store).
    ///
    /// # Errors
    ///
    /// Fails if the member's files or the archive cannot be read, or if the archive's last extent
    /// is invalid.
    pub fn open(dir: &Path, objects: Objects) -> Result<Self, ArchiveError> {
        Self::with(dir, objects, Cut::FORMAT)
    }

    /// Like [`Archiver::open`], but with different limits on how many blocks and bytes go into one
    /// object.
    pub(crate) fn with(dir: &Path, objects: Objects, cut: Cut) -> Result<Self, ArchiveError> {
        let config = Config::load(dir)?;
        let genesis = read_genesis(dir, &config)?;
        let data = dir.join(&config.data);
        let store = Store::read_id(&data)?;
        let folder = data.join("log");
        let chain = genesis.chain();
        let header = genesis.header();
        let listing = Listing::default();
        let extent_bytes_max = extent_bytes_max(&genesis.parameters.bounds());

        let mut archiver = Self {
            objects,
            chain,
            follower: Follower::read_only(&folder, store),
            log: LogReader::read_only(&folder, store),
            log_dir: folder,
            oldest_file: None,
            store,
            cutter: Cutter::new(&header, cut, &listing, None),
            listing,
            genesis: header,
            cut,
            extent_bytes_max,
            height: Height(0),
            time_us: None,
            tails: Tails::new(chain, extent_bytes_max),
            marks: Marks::default(),
            mirror: Mirror::new(Files(data.join(FOLDER)), Journal::of(dir)),
            proposed: ProposedMirror::new(Files(data.join(PROPOSED_FOLDER))),
            erasures: Erasures::default(),
            schedule: Schedule::new(data),
        };
        archiver.restart()?;
        Ok(archiver)
    }

    /// Finds out where the archive ends, and goes back to the start of the log. Returns the number
    /// of bytes that it wrote to preserve the tail before a gap.
    fn restart(&mut self) -> Result<u64, ArchiveError> {
        let objects = &self.objects;
        let chain = &self.chain;
        let mut bytes = 0;

        self.tails = Tails::new(self.chain, self.extent_bytes_max);
        self.listing = Listing::read(objects, chain)?;
        if self.listing.is_resumed()
            && let Some(tail) = self.tails.refresh(objects)?
            && tail.first <= self.listing.head()
            && !self.listing.has_block(tail.last)
        {
            bytes = self.tails.preserve(objects)?;
            self.listing = Listing::read(objects, chain)?;
        }

        let read = |(first, last)| newest(objects, chain, first, last, self.extent_bytes_max);
        let header = self.listing.end().map(read).transpose()?;
        self.time_us = header.as_ref().map(|header| header.timestamp_us);
        let block_ref = header.map(|header| BlockRef {
            height: header.height,
            digest: header.digest(),
        });

        self.marks = Marks::default();
        if let Some((first, last)) = self.listing.end() {
            let name = names::name(chain, Kind::Extent, first, last);
            self.marks.add(Mark::Extent { name });
        }

        self.height = self.listing.head();
        self.schedule.reset();
        self.cutter = Cutter::new(&self.genesis, self.cut, &self.listing, block_ref);
        self.oldest_file = log_files::oldest(&self.log_dir);
        self.follower = Follower::read_only(&self.log_dir, self.store);
        self.log = LogReader::read_only(&self.log_dir, self.store);
        Ok(bytes)
    }

    /// Sets how checkpoints are archived. If `is_continuous`, costly ones are skipped, and a
    /// failure is only reported by [`Self::problem`]. With `keep`, older ones are deleted.
    pub fn schedule_checkpoints(&mut self, is_continuous: bool, keep: Option<NonZeroUsize>) {
        self.schedule.is_continuous = is_continuous;
        self.schedule.keep = keep;
    }

    /// Returns the archive's checkpoints and gaps.
    pub fn contents(&self) -> Contents {
        let gaps = self.listing.missing().into_iter();
        Contents {
            checkpoints: self.listing.checkpoints.iter().copied().collect(),
            gaps: gaps
                .map(|(first, last)| MissingBlocks { first, last })
                .collect(),
            repaired: self.schedule.read_back.repaired,
            time_us: self.time_us,
        }
    }

    /// Returns a problem that needs the operator, although new blocks are being archived.
    pub fn problem(&self) -> Option<String> {
        if let Some(error) = self.schedule.failure() {
            return Some(format!(
                "the archive's checkpoints cannot be updated: {error}"
            ));
        }

        let (first, last) = self.listing.missing().pop()?;
        if self.listing.checkpoints.last() >= Some(&last) {
            return None;
        }
        Some(format!(
            "the archive cannot be restored, because it lacks the blocks {first} to {last} \
             and has no later checkpoint"
        ))
    }

    /// Names blocks that the archive has lost and that this member could not replace. Unlike a gap
    /// that a writer has recorded, they make the archive fail its verification.
    pub fn loss_problem(&self) -> Option<String> {
        let mut missing = self.listing.missing().into_iter();
        let (first, last) = missing.find(|&(first, last)| !self.listing.is_gap(first, last))?;
        Some(format!(
            "the archive has lost the blocks {first} to {last}, and this member cannot replace \
             them. Put back their objects or run `archive` on a member that has them, and then \
             restart this job. Otherwise, begin a new archive"
        ))
    }

    /// Says why the archive still has forgotten values among its blocks, if it does.
    pub fn erasure_problem(&self) -> Option<String> {
        self.erasures.problem(&self.chain)
    }

    /// Returns the chain id.
    pub fn chain(&self) -> Digest {
        self.chain
    }

    /// Returns the member's newest certified block, as of the last round.
    pub(super) fn certified(&self) -> BlockRef {
        self.cutter.certified
    }

    /// Reads the new part of the log, and uploads what the archive lacks. `progress` receives the
    /// number of log bytes processed and the total.
    ///
    /// # Errors
    ///
    /// Fails if the log or the archive cannot be used, or if they conflict. After an error, open a
    /// new archiver to continue.
    pub fn round(&mut self, progress: &mut dyn FnMut(u64, u64)) -> Result<Round, ArchiveError> {
        let mut round = Round::default();
        // Mirror the forgettable (erasable) values now, but report a failure only after archiving
        // the blocks, so that neither task blocks the other. Erased values must be deleted even if
        // the chain has a gap. Blocks must be archived even if the store forbids deletions.
        let mirrored = self.mirror_values();

        let has_lost_objects = self.marks.has_lost_any(&self.objects)?;
        if has_lost_objects {
            // An older copy also lacks new values, and has those that were erased since.
            self.mirror.reset();
        }
        if has_lost_objects || self.listing.has_outdated_gaps(&self.objects, &self.chain)? {
            round.bytes += self.restart()?;
        }

        let started = Instant::now();
        loop {
            match self.blocks(&mut round, progress) {
                // The member has deleted or reused files while we were reading them. Real damage
                // is found again by the next pass.
                Err(ArchiveError::Log(_) | ArchiveError::Batch { .. })
                    if log_files::oldest(&self.log_dir) > self.oldest_file =>
                {
                    round.bytes += self.restart()?;
                    continue;
                }
                other => other?,
            }

            let has_more = self.schedule.advance(
                &self.objects,
                &self.chain,
                &mut self.listing,
                round.height,
                &mut round.bytes,
            )?;
            if !has_more || (self.schedule.is_continuous && started.elapsed() >= ROUND_MAX) {
                break;
            }
        }

        round.bytes += mirrored?;
        round.extents_height = self.height;
        round.member_height = self.cutter.height();
        Ok(round)
    }

    /// Mirrors the forgettable values of versions and of open agreements. Returns the number of
    /// bytes written.
    fn mirror_values(&mut self) -> Result<u64, ArchiveError> {
        if !self.erasures.is_due() {
            return Ok(0);
        }

        // In this order, the value of an agreement that has executed is archived as a version
        // before it is erased as a proposed value.
        let local = self.proposed.look();
        let of_versions = self.mirror.round(&self.objects, &self.chain);
        let of_agreements = self.proposed.round(&self.objects, &self.chain, local?);
        let mut mirrored = match (of_versions, of_agreements) {
            (Err(first), Err(second)) if first.is_failed_erasure() => Err(second),
            (Err(error), _) | (_, Err(error)) => Err(error),
            (Ok(first), Ok(second)) => Ok(first + second),
        };
        if self.schedule.is_continuous {
            mirrored = self.erasures.absorb(mirrored);
        }
        let bytes = mirrored?;

        if self.mirror.has_values() {
            self.erasures.check_versions(&self.objects, &self.chain)?;
        }
        Ok(bytes)
    }

    /// Uploads the log's new blocks, after recording a gap if the member has pruned some of them.
    fn blocks(
        &mut self,
        round: &mut Round,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), ArchiveError> {
        loop {
            match self.extents(round, progress) {
                Ok(()) => return self.tail(round),
                Err(ArchiveError::Gap { last, .. }) => self.resume(last, round, progress)?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Moves the end of the archive past `pruned`, the last block that the member cannot supply.
    fn resume(
        &mut self,
        pruned: Height,
        round: &mut Round,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), ArchiveError> {
        // A member that skipped ahead to a checkpoint can have blocks from before the gap.
        self.tail(round)?;
        let before = self.height;
        round.bytes += self.restart()?;
        if self.height > before {
            // Another writer has been working meanwhile.
            return Ok(());
        }

        self.tail(round)?;
        let end = round.height;
        let mut base = round.height;
        if end < pruned {
            let upload = Upload::open(&self.schedule.data, self.chain, |all| {
                all.certified()
                    .take_while(|snapshot| snapshot.taken.height >= pruned)
                    .last()
            })?;
            let mut upload = upload.ok_or(ArchiveError::Gap {
                first: end.next(),
                last: pruned,
            })?;

            let objects = &self.objects;
            let read_back = &mut self.schedule.read_back;
            read_back.begin(objects, &upload)?;
            while read_back.advance(objects, &upload, &mut round.bytes)?
                || upload.advance(objects, &mut round.bytes)?
            {
                progress(0, self.follower.progress()?.1);
            }
            base = upload.height();
        }

        // A writer that has resumed the archive during our upload may delete our checkpoint as an
        // old one, so no blocks may depend on it.
        if Listing::read(&self.objects, &self.chain)?.head() <= self.height {
            let gap = names::gap_name(&self.chain, end, base);
            self.objects.create(&gap, Bytes::new())?;
        }
        round.bytes += self.restart()?;
        Ok(())
    }

    /// Reads the log to its end, and uploads the extents that become complete.
    fn extents(
        &mut self,
        round: &mut Round,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), ArchiveError> {
        let mut ready = Vec::new();
        loop {
            let mut failed = None;
            let mut bytes = 0;
            self.follower.advance(&mut |record: Record<'_>| {
                bytes += record.payload.len() as u64;
                match take(&mut self.cutter, &self.log_dir, self.store, &record) {
                    Ok(given) => ready.extend(given),
                    Err(error) => failed = Some(error),
                }
                failed.is_none() && ready.is_empty() && bytes < PROGRESS_BYTES
            })?;
            if let Some(error) = failed {
                return Err(error);
            }

            let is_over = ready.is_empty() && bytes < PROGRESS_BYTES;
            for (stretch, proof) in ready.drain(..) {
                self.extent(&stretch, &proof, round)?;
            }

            let (done, total) = self.follower.progress()?;
            progress(if is_over { total } else { done }, total);
            if is_over {
                return Ok(());
            }
        }
    }

    fn extent(
        &mut self,
        stretch: &Stretch,
        proof: &Proof,
        round: &mut Round,
    ) -> Result<(), ArchiveError> {
        let (first, last) = stretch.heights();
        if self.listing.is_resumed() && self.listing.has_block(first) {
            round.present += 1;
        } else {
            let is_listed = self.listing.has_block(first);
            self.upload_extent(stretch, proof, round)?;
            if !is_listed {
                let name = names::name(&self.chain, Kind::Extent, first, last);
                self.marks.add(Mark::Extent { name });
            }

            let known = Known {
                last,
                extent: Some(stretch.bytes()),
                has_proof: true,
            };
            self.listing.extents.insert((first, last), known);
        }

        self.height = self.height.max(last);
        self.time_us = self.time_us.max(Some(stretch.last().timestamp_us));
        self.cutter.archived(stretch);
        Ok(())
    }

    fn upload_extent(
        &self,
        stretch: &Stretch,
        proof: &Proof,
        round: &mut Round,
    ) -> Result<(), ArchiveError> {
        let (first, last) = stretch.heights();
        let of_object = |kind| names::name(&self.chain, kind, first, last);
        let extent = of_object(Kind::Extent);
        let proof_name = of_object(Kind::Proof);
        let differs = |name: &str, what: String| ArchiveError::Object {
            name: name.into(),
            first,
            last,
            what,
        };

        let same_start = (first, Height(0))..=(first, Height(u64::MAX));
        let mut others = self.listing.extents.range(same_start);
        if let Some((_, other)) =
            others.find(|(_, known)| known.last != last && known.extent.is_some())
            && !self.listing.is_resumed()
        {
            let name = names::name(&self.chain, Kind::Extent, first, other.last);
            return Err(differs(
                &name,
                format!("this member's range of blocks ends at {last}"),
            ));
        }

        let known = self.listing.extents.get(&(first, last));
        let held = known.and_then(|known| known.extent);
        if let Some(held) = held
            && held != stretch.bytes()
        {
            let want = stretch.bytes();
            return Err(differs(&extent, format!("{held} bytes instead of {want}")));
        }

        if held.is_none() || !known.is_some_and(|known| known.has_proof) {
            let last = stretch.last();
            let check = |stored: &Bytes| Proof::decode(stored)?.covers(last, last.digest());
            let created =
                self.create(&proof_name, &proof.encode(), PROOF_BYTES_MAX, check, round)?;
            created.map_err(|what| differs(&proof_name, what))?;
        }
        if held.is_some() {
            round.present += 1;
            return Ok(());
        }

        let bytes = stretch.encode(first, last, &self.log)?;
        let check = |stored: &Bytes| {
            if *stored == bytes {
                return Ok(());
            }
            let length = stored.len();
            Err(format!(
                "the existing file ({length} bytes) has different contents"
            ))
        };
        let created = self.create(&extent, &bytes, bytes.len() as u64, check, round)?;
        if created.map_err(|what| differs(&extent, what))? {
            round.written += 1;
        } else {
            round.present += 1;
        }
        Ok(())
    }

    /// Creates an object, and returns whether it was new. An existing object may have at most
    /// `most` bytes and must pass `check`. Otherwise the inner error describes the difference.
    fn create(
        &self,
        name: &str,
        bytes: &Bytes,
        most: u64,
        check: impl Fn(&Bytes) -> Result<(), String>,
        round: &mut Round,
    ) -> Result<Result<bool, String>, ObjectsError> {
        let mut tries = 0;
        while !self.objects.create(name, bytes.clone())? {
            tries += 1;
            match self.objects.get(name, most) {
                Ok(stored) => return Ok(check(&stored).map(|()| false)),
                Err(error @ ObjectsError::TooLong { .. }) => return Ok(Err(error.to_string())),
                // We conflicted with another writer whose upload also failed, so try again.
                Err(ObjectsError::Missing { .. }) if tries < TRIES => {}
                Err(error) => return Err(error),
            }
        }

        round.bytes += bytes.len() as u64;
        Ok(Ok(true))
    }

    /// Adds the newest certified blocks to the tail, and notes where the archive now ends.
    fn tail(&mut self, round: &mut Round) -> Result<(), ArchiveError> {
        let next = self.height.next();
        let mut bytes = 0;
        if let Some((stretch, certificate)) = self.cutter.tail()
            && stretch.heights().0 == next
        {
            let last = certificate.ballot.height;
            let proof = Proof {
                certificate,
                headers: Vec::new(),
            };
            bytes = self.tails.extend(&self.objects, next, last, |from| {
                let extent = stretch.encode(from, last, &self.log)?;
                Ok(proof::encode_tail(&extent, &proof))
            })?;
        } else {
            self.tails.refresh(&self.objects)?;
        }

        let span = self
            .tails
            .span()
            .filter(|span| span.first <= next && next <= span.last);
        if let Some(span) = span {
            self.marks.add(span.mark(&self.chain));
        }

        round.tail = span.map(|span| {
            let was_written = round
                .tail
                .is_some_and(|tail| tail.written && tail.last == span.last);
            Tail {
                first: span.first,
                last: span.last,
                written: bytes > 0 || was_written,
            }
        });

        round.bytes += bytes;
        round.height = span.map_or(self.height, |span| span.last);
        self.time_us = self.time_us.max(span.map(|span| span.time_us));
        Ok(())
    }
}

fn take(
    cutter: &mut Cutter,
    log_dir: &Path,
    store: StoreId,
    record: &Record<'_>,
) -> Result<Vec<(Stretch, Proof)>, ArchiveError> {
    if !log_records::is_of_the_chain(record.kind) {
        return Ok(Vec::new());
    }

    let decoded = log_records::decode(record.kind, record.payload);
    let decoded = decoded.map_err(|error| {
        let file = record.position.file;
        let offset = record.position.offset;
        ArchiveError::Record {
            what: format!("file {file}, byte {offset}: {error}"),
        }
    })?;

    if let Logged::Block(block) = &decoded {
        for batch in cutter.lacking(block) {
            take_again(cutter, log_dir, store, batch)?;
        }
    }
    cutter.take(decoded, record.position)
}

/// Searches the whole log for a batch, and passes it to the cutter, which splits the chain into
/// archive objects. The cutter drops a batch once its block is archived, so this search is needed
/// in the rare case that a later block uses the same batch.
fn take_again(
    cutter: &mut Cutter,
    log_dir: &Path,
    store: StoreId,
    batch: Digest,
) -> Result<(), ArchiveError> {
    let mut found = None;
    Follower::read_only(log_dir, store).advance(&mut |record: Record<'_>| {
        if log_records::is_of_the_chain(record.kind)
            && let Ok(Logged::Batch(bytes)) = log_records::decode(record.kind, record.payload)
            && Digest::of(Domain::Batch, &bytes) == batch
        {
            found = Some((Logged::Batch(bytes), record.position));
        }
        found.is_none()
    })?;

    if let Some((held, position)) = found {
        cutter.take(held, position)?;
    }
    Ok(())
}

/// Returns the last header in the archived range of blocks with these heights.
fn newest(
    objects: &Objects,
    chain: &Digest,
    first: Height,
    last: Height,
    most: u64,
) -> Result<Header, ArchiveError> {
    let name = names::name(chain, Kind::Extent, first, last);
    let wrong = |what: String| ArchiveError::Object {
        name: name.clone(),
        first,
        last,
        what,
    };
    let extent = Extent::decode(&objects.get(&name, most)?);
    let extent = extent.map_err(|error| wrong(error.what))?;

    let opening = extent.opening;
    if (opening.chain, opening.first, opening.last) != (*chain, first, last) {
        return Err(wrong("its heights do not match its name".into()));
    }
    Ok(extent.last().0.clone())
}
