//! Uploads blocks from a member's log to an archive that does not have them yet.
//!
//! The archive stores full ranges of blocks (*extents*), a proof for each extent, and one *tail*
//! object with the newest blocks. Several members may write to one archive concurrently. We
//! therefore create an object only if it does not exist, and otherwise check the existing object
//! against our data.
//!
//! Invariants:
//! - A proof is written before its extent, so every extent in the archive can be verified.
//! - Extents and proofs are never overwritten.
//! - We replace the tail only if it is invalid or our tail has newer blocks. The replacement fails
//!   if another member has changed the tail since we read it.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use consortium_blocks::{Genesis, Link};
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain};
use consortium_node::forgettable::files::{FOLDER, Files};
use consortium_node::{Config, read_genesis};
use consortium_replica::{Record as Logged, log_records};
use consortium_storage::{Follower, LogReader, Objects, ObjectsError, Record, Store, StoreId};
use serde::Serialize;

use super::ArchiveError;
use super::cut::{Cut, Cutter, Stretch};
use super::extent::{Extent, Opening, extent_bytes_max};
use super::forgettable::Mirror;
use super::names::{self, Kind, Listing};
use super::proof::{self, PROOF_BYTES_MAX, Proof, TAIL_OPENING_BYTES};

/// The number of log bytes between two progress reports.
const PROGRESS_BYTES: u64 = 4 << 20;

/// The most attempts to create an object. A retry is needed if the store reports that the object
/// exists, but then cannot return it.
const TRIES: u32 = 5;

/// Archives one member's chain.
pub struct Archiver {
    objects: Objects,
    chain: Digest,
    listing: Listing,
    log_dir: PathBuf,
    store: StoreId,
    follower: Follower,
    log: LogReader,
    cutter: Cutter,
    /// The height up to which the archive has all blocks in complete ranges. The newest blocks,
    /// which do not fill a range yet, are not counted.
    height: Height,
    reading: TailReading,
    mirror: Mirror,
}

/// Reads the archive's tail object, which holds the blocks after the last full range.
struct TailReading {
    /// The maximum size of the tail object.
    bytes_max: u64,
    /// The first bytes of the tail object, which holds the archive's newest blocks. We saved them
    /// when we last checked the whole object, and we download it again only if they change.
    checked: Bytes,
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
    /// The height up to which the archive has all blocks in complete extents (ranges of blocks).
    pub extents_height: Height,
    /// The height up to which the archive has all blocks, including the newest ones in `tail`.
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
        let config = Config::load(dir)?;
        let genesis = read_genesis(dir, &config)?;
        Self::with(dir, &config, &genesis, objects, Cut::FORMAT)
    }

    /// Like [`Archiver::open`], but with different limits on how many blocks and bytes go into one
    /// object.
    pub(crate) fn with(
        dir: &Path,
        config: &Config,
        genesis: &Genesis,
        objects: Objects,
        cut: Cut,
    ) -> Result<Self, ArchiveError> {
        let data = dir.join(&config.data);
        let (store, folder) = (Store::read_id(&data)?, data.join("log"));
        let (chain, header) = (genesis.chain(), genesis.header());
        let listing = Listing::of(&chain, &objects.list(&names::folder(&chain))?);
        let most = extent_bytes_max(&genesis.parameters.bounds());
        let archived = match listing.end() {
            None => Link {
                height: Height(0),
                digest: header.digest(),
            },
            Some((first, last)) => Link {
                height: last,
                digest: newest(&objects, &chain, first, last, most)?,
            },
        };
        Ok(Self {
            objects,
            chain,
            listing,
            follower: Follower::read_only(&folder, store),
            log: LogReader::read_only(&folder, store),
            log_dir: folder,
            store,
            cutter: Cutter::new(&header, cut, archived),
            height: archived.height,
            mirror: Mirror::new(Files(data.join(FOLDER))),
            reading: TailReading {
                bytes_max: most,
                checked: Bytes::new(),
            },
        })
    }

    /// Returns the chain id.
    pub fn chain(&self) -> Digest {
        self.chain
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
        let mirrored = self.mirror.round(&self.objects, &self.chain);
        let mut ready = Vec::new();
        loop {
            let (mut failed, mut bytes) = (None, 0);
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
                self.extent(&stretch, &proof, &mut round)?;
            }
            let (done, total) = self.follower.progress()?;
            progress(if is_over { total } else { done }, total);
            if is_over {
                break;
            }
        }
        self.tail(&mut round)?;
        round.bytes += mirrored?;
        round.extents_height = self.height;
        round.height = self
            .height
            .max(round.tail.map_or(self.height, |tail| tail.last));
        round.member_height = self.cutter.height();
        Ok(round)
    }

    fn extent(
        &mut self,
        stretch: &Stretch,
        proof: &Proof,
        round: &mut Round,
    ) -> Result<(), ArchiveError> {
        let (first, last) = stretch.heights();
        let of_object = |kind| names::name(&self.chain, kind, first, last);
        let (extent, proof_name) = (of_object(Kind::Extent), of_object(Kind::Proof));
        let differs = |name: &str, what: String| ArchiveError::Object {
            name: name.into(),
            first,
            last,
            what,
        };
        let same_start = (first, Height(0))..=(first, Height(u64::MAX));
        let mut others = self.listing.extents.range(same_start);
        if let Some((_, other)) = others.find(|(_, it)| it.last != last && it.extent.is_some()) {
            let name = names::name(&self.chain, Kind::Extent, first, other.last);
            return Err(differs(
                &name,
                format!("this member's range of blocks ends at {last}"),
            ));
        }
        let known = self.listing.extents.get(&(first, last));
        let held = known.and_then(|known| known.extent);
        if let Some(held) = held.filter(|held| *held != stretch.bytes()) {
            let want = stretch.bytes();
            return Err(differs(&extent, format!("{held} bytes instead of {want}")));
        }
        if held.is_none() || !known.is_some_and(|known| known.has_proof) {
            self.write_proof(&proof_name, proof, stretch, round)
                .map_err(|error| error.unwrap_or_else(|what| differs(&proof_name, what)))?;
        }
        let is_new = match held {
            Some(_) => false,
            None => {
                let bytes = stretch.encode(self.chain, last, &self.log)?;
                self.write_extent(&extent, bytes, round)
                    .map_err(|error| error.unwrap_or_else(|what| differs(&extent, what)))?
            }
        };
        if is_new {
            round.written += 1
        } else {
            round.present += 1
        }
        if first == self.height.next() {
            self.height = last;
        }
        self.cutter.archived(stretch);
        Ok(())
    }

    /// Writes the object for a range of blocks, and returns whether it was new. If a different
    /// object already has this name, the inner error describes the difference.
    fn write_extent(
        &self,
        name: &str,
        bytes: Bytes,
        round: &mut Round,
    ) -> Result<bool, Result<ArchiveError, String>> {
        let most = bytes.len() as u64;
        match self.create(name, bytes.clone(), most, round)? {
            None => Ok(true),
            Some(held) if held == bytes => Ok(false),
            Some(held) => Err(Err(format!(
                "the existing file ({} bytes) has different contents",
                held.len()
            ))),
        }
    }

    /// Writes the proof for a range of blocks. If the archive already has a proof with this name,
    /// checks that the existing proof is for the same blocks.
    fn write_proof(
        &self,
        name: &str,
        proof: &Proof,
        stretch: &Stretch,
        round: &mut Round,
    ) -> Result<(), Result<ArchiveError, String>> {
        let Some(held) = self.create(name, proof.encode(), PROOF_BYTES_MAX, round)? else {
            return Ok(());
        };
        let held = Proof::decode(&held).map_err(Err)?;
        held.covers(stretch.last(), stretch.digest()).map_err(Err)
    }

    /// Creates an object. If it already exists, returns its contents, which may have at most `most`
    /// bytes.
    fn create(
        &self,
        name: &str,
        bytes: Bytes,
        most: u64,
        round: &mut Round,
    ) -> Result<Option<Bytes>, Result<ArchiveError, String>> {
        let outer = |error| Ok(ArchiveError::Objects(error));
        let mut tries = 0;
        loop {
            let length = bytes.len() as u64;
            if self.objects.create(name, bytes.clone()).map_err(outer)? {
                round.bytes += length;
                return Ok(None);
            }
            tries += 1;
            match self.objects.get(name, most) {
                Ok(held) => return Ok(Some(held)),
                Err(error @ ObjectsError::TooLong { .. }) => return Err(Err(error.to_string())),
                // We conflicted with another writer whose upload also failed, so try again.
                Err(ObjectsError::Missing { .. }) if tries < TRIES => {}
                Err(error) => return Err(outer(error)),
            }
        }
    }

    /// Writes the newest certified blocks to the tail object, unless it already has them.
    fn tail(&mut self, round: &mut Round) -> Result<(), ArchiveError> {
        let (objects, chain, next) = (&self.objects, &self.chain, self.height.next());
        let ours = self.cutter.tail();
        let ours = ours.filter(|(stretch, _)| stretch.heights().0 == next);
        let end = ours.as_ref().map(|(_, it)| it.ballot.height);
        let mut held = self.reading.heights(objects, chain, end)?;
        if let Some((stretch, certificate)) = ours
            && held.is_none_or(|(_, held)| held < certificate.ballot.height)
        {
            let last = certificate.ballot.height;
            let extent = stretch.encode(self.chain, last, &self.log)?;
            let headers = Vec::new();
            let proof = Proof {
                certificate,
                headers,
            };
            let bytes = proof::encode_tail(&extent, &proof);
            let reading = &mut self.reading;
            let is_written = objects.advance(&names::tail(chain), &bytes, || {
                held = reading.heights(objects, chain, end)?;
                Ok(held.is_none_or(|(_, held)| held < last))
            })?;
            if is_written {
                round.bytes += bytes.len() as u64;
                round.tail = Some(Tail {
                    first: next,
                    last,
                    written: true,
                });
                return Ok(());
            }
        }
        let kept = held.filter(|(first, last)| *first <= next && *last > self.height);
        round.tail = kept.map(|(first, last)| Tail {
            first,
            last,
            written: false,
        });
        Ok(())
    }
}

impl TailReading {
    /// Returns the first and last height of the archive's tail (the object with the newest blocks),
    /// or `None` if there is no valid one.
    ///
    /// `ours` is the last height that we would write. A tail that claims to end below it is not
    /// checked further, because we will replace it. Signatures are checked only by the `verify`
    /// command.
    fn heights(
        &mut self,
        objects: &Objects,
        chain: &Digest,
        ours: Option<Height>,
    ) -> Result<Option<(Height, Height)>, ObjectsError> {
        let name = names::tail(chain);
        let bytes = match objects.beginning(&name, TAIL_OPENING_BYTES) {
            Ok(bytes) => bytes,
            Err(ObjectsError::Missing { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let opening = proof::tail_opening(&bytes).filter(|opening| opening.chain == *chain);
        let Some(Opening { first, last, .. }) = opening else {
            return Ok(None);
        };
        if bytes == self.checked || ours.is_some_and(|ours| last < ours) {
            return Ok(Some((first, last)));
        }
        let whole = match objects.get(&name, self.bytes_max) {
            Ok(whole) => whole,
            Err(ObjectsError::Missing { .. } | ObjectsError::TooLong { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let Ok((extent, proof)) = proof::decode_tail(&whole) else {
            return Ok(None);
        };
        let Opening { first, last, .. } = extent.opening;
        let (header, digest) = extent.last();
        if extent.opening.chain != *chain || proof.covers(header, digest).is_err() {
            return Ok(None);
        }
        // Copy, because a slice would keep the whole tail in memory.
        self.checked = Bytes::copy_from_slice(&whole[..TAIL_OPENING_BYTES as usize]);
        Ok(Some((first, last)))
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
        let (file, offset) = (record.position.file, record.position.offset);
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

/// Returns the digest of the last header in the archived range of blocks with these heights.
fn newest(
    objects: &Objects,
    chain: &Digest,
    first: Height,
    last: Height,
    most: u64,
) -> Result<Digest, ArchiveError> {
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
    Ok(extent.last().1)
}
