//! Reads a checkpoint from an archive.
//!
//! A checkpoint consists of its manifest, its segments, and the *steps* (certified changes of the
//! committee) that lead to it from genesis. Segments are checked against the manifest here, and the
//! caller verifies the signatures.

use std::cell::RefCell;
use std::collections::VecDeque;

use bytes::Bytes;
use consortium_blocks::Step;
use consortium_blocks::codec::ENCODED_BYTES_MAX;
use consortium_checkpoint::Leaf;
use consortium_committee::{Height, ViewId};
use consortium_crypto::Digest;
use consortium_host::snapshots::StoredSnapshot;
use consortium_storage::{Objects, ObjectsError, PARALLEL_REQUESTS, in_parallel};

use super::extent::sealed;
use super::manifest::{self, MANIFEST_BYTES_MAX};
use super::names::{manifest_name, segment_name, step_name};

/// The size of the segments that are fetched together.
const READ_AHEAD_BYTES: u64 = 4 << 20;

/// The reason why a checkpoint cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// The store is inaccessible.
    #[error(transparent)]
    Store(ObjectsError),
    /// An object is missing or damaged.
    #[error("{object}: {what}")]
    Invalid { object: String, what: String },
}

fn read<T>(
    objects: &Objects,
    object: String,
    bytes_max: u64,
    decode: impl FnOnce(Bytes) -> Result<T, String>,
) -> Result<T, ReadError> {
    let decoded = match objects.get(&object, bytes_max) {
        Ok(bytes) => decode(bytes),
        Err(ObjectsError::Missing { .. }) => Err("it does not exist".into()),
        Err(ObjectsError::TooLong { .. }) => Err("it is too long".into()),
        Err(error) => return Err(ReadError::Store(error)),
    };
    decoded.map_err(|what| ReadError::Invalid { object, what })
}

/// Returns the manifest and the proof of the state after the block at `height`.
pub(crate) fn read_checkpoint(
    objects: &Objects,
    chain: &Digest,
    height: Height,
) -> Result<StoredSnapshot, ReadError> {
    let name = manifest_name(chain, height);
    read(objects, name, MANIFEST_BYTES_MAX, |bytes| {
        let snapshot = manifest::decode(&bytes)?;
        if snapshot.taken.height != height {
            return Err("its height does not match its name".into());
        }
        Ok(snapshot)
    })
}

/// Returns the views whose steps are needed to verify the proof of `snapshot`.
pub(super) fn views_of(snapshot: &StoredSnapshot) -> impl Iterator<Item = ViewId> + use<> {
    let proof = snapshot.proof.as_ref();
    (1..=proof.map_or(0, |proof| proof.certificate.ballot.view.0)).map(ViewId)
}

pub(super) fn decode_step(bytes: &Bytes) -> Result<Step, String> {
    match sealed(bytes) {
        Some((content, true)) => Step::from_bytes(&content).map_err(|error| error.to_string()),
        Some((_, false)) | None => Err("its contents do not match its checksum".into()),
    }
}

/// Returns the step that starts `view`.
pub(crate) fn read_step(
    objects: &Objects,
    chain: &Digest,
    view: ViewId,
) -> Result<Step, ReadError> {
    let name = step_name(chain, view);
    read(objects, name, ENCODED_BYTES_MAX as u64, |bytes| {
        decode_step(&bytes)
    })
}

/// Returns the steps from genesis to the view that certified `snapshot`.
pub(crate) fn read_steps(
    objects: &Objects,
    chain: &Digest,
    snapshot: &StoredSnapshot,
) -> Result<Vec<Step>, ReadError> {
    let mut views = views_of(snapshot).peekable();
    let mut steps = Vec::new();

    // The number of views has not been verified yet, so it must not determine an allocation.
    while views.peek().is_some() {
        let next_views: Vec<ViewId> = views.by_ref().take(PARALLEL_REQUESTS).collect();
        let next_steps = in_parallel(&next_views, |view| read_step(objects, chain, *view))?;
        steps.extend(next_steps);
    }
    Ok(steps)
}

/// Returns the number of leading segments that it takes to reach `bytes`.
pub(super) fn count_within(leaves: &[Leaf], bytes: u64) -> usize {
    let mut total = 0;
    for (index, leaf) in leaves.iter().enumerate() {
        total += u64::from(leaf.bytes);
        if total >= bytes {
            return index + 1;
        }
    }
    leaves.len()
}

type Fetched = Result<Bytes, ReadError>;

/// Fetches the segments of one checkpoint. It reads ahead while they are requested in order.
pub(crate) struct Segments<'a> {
    objects: &'a Objects,
    chain: Digest,
    /// The segments that have not been requested yet, and the contents of the first few.
    ahead: RefCell<(&'a [Leaf], VecDeque<Fetched>)>,
    failure: RefCell<Option<ReadError>>,
}

impl<'a> Segments<'a> {
    /// Prepares to read `leaves`, which are all or some of a checkpoint's segments.
    pub(crate) fn new(objects: &'a Objects, chain: &Digest, leaves: &'a [Leaf]) -> Self {
        Self {
            objects,
            chain: *chain,
            ahead: RefCell::new((leaves, VecDeque::new())),
            failure: RefCell::default(),
        }
    }

    /// Returns a segment, in the form that [`StoredSnapshot::restore`] expects.
    pub(crate) fn get(&self, leaf: &Leaf) -> Result<Bytes, String> {
        self.fetch(leaf)
            .map_err(|error| self.failure.borrow_mut().insert(error).to_string())
    }

    /// Takes the reason why [`Segments::get`] has failed.
    pub(crate) fn failure(&self) -> Option<ReadError> {
        self.failure.take()
    }

    /// Returns a segment, if it matches `leaf`.
    pub(crate) fn fetch(&self, leaf: &Leaf) -> Fetched {
        let objects = self.objects;
        let chain = &self.chain;
        let fetch_one = |leaf: &Leaf| {
            let name = segment_name(chain, &leaf.digest);
            read(objects, name, leaf.bytes.into(), |bytes| {
                if !leaf.is_of(&bytes) {
                    return Err("its contents do not match the digest in its name".into());
                }
                Ok(bytes)
            })
        };

        let (leaves, fetched) = &mut *self.ahead.borrow_mut();
        if leaves.first() != Some(leaf) {
            return fetch_one(leaf);
        }

        if fetched.is_empty() {
            let next = &leaves[..count_within(leaves, READ_AHEAD_BYTES)];
            // An invalid segment fails only its own request.
            fetched.extend(in_parallel(next, |leaf| match fetch_one(leaf) {
                Err(error @ ReadError::Store(_)) => Err(error),
                other => Ok(other),
            })?);
        }

        *leaves = &leaves[1..];
        fetched
            .pop_front()
            .expect("a segment must have been fetched")
    }
}
