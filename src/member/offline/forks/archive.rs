//! Compares the block of a proof with an archive, without executing any block.
//!
//! Apart from the listing and the tail, this normally reads one extent (range of blocks) and its
//! certificate. If the archive has another view at that height, it also follows the archive's view
//! chain backwards until it meets that of the proof.

use bytes::Bytes;
use consortium_blocks::{Body, Genesis, Header, Step};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_storage::Objects;

use super::history::{Branch, Comparison, History, Relation, Unknown, relate};
use crate::archive::{self, Extent, Kind, Listing, PROOF_BYTES_MAX, ReadError, extent_bytes_max};
use crate::verify::{invalid, unfetched};
use crate::{ReadArchiveError, VerifyError};

type Result<T> = std::result::Result<T, ReadArchiveError>;

/// Compares `history` with the archive in `objects`. The result is [`Comparison::SameHistory`] only
/// if the archive has the same header under a valid certificate, and no other one at that height.
///
/// # Errors
///
/// Fails if the archive cannot be read, or if an object that is needed is invalid. That includes an
/// object which differs from the proof, but has no evidence of a fork.
pub fn compare_with_archive(
    history: &History<'_>,
    objects: &Objects,
    genesis: &Genesis,
) -> Result<Comparison> {
    let archive = Archive::open(objects, genesis)?;
    let committees = &history.committees;
    let height = history.header().height;

    let mut is_archived = false;
    for piece in archive.pieces_around(height) {
        let branch = archive.read(piece)?;
        let archived = branch.headers().find(|header| header.height == height);
        let has_height = archived.is_some();

        if archived == Some(history.header()) && committees.has_view_of(&branch.header) {
            let checked = committees.check_certificate(branch.header.view, &branch.certificate);
            checked.map_err(|error| invalid(&piece.name, error))?;
            is_archived = true;
            continue;
        }

        if let Some(theirs) = archive.last_in_common_view(history, branch)?
            && let ours = history.last_in(theirs.header.view)
            && let Relation::Conflict(evidence) = relate(committees, &ours, &theirs)
        {
            let fork = evidence.check_with(committees);
            let fork = fork.map_err(|error| invalid(&piece.name, error))?;
            return Ok(Comparison::Fork(Box::new(fork)));
        }

        if has_height {
            let what = format!(
                "it has another history at height {height} than the proof, but the archive lacks \
                 the committee changes that would show who signed both"
            );
            return Err(invalid(&piece.name, what));
        }
    }

    let end = archive.end();
    Ok(if is_archived {
        Comparison::SameHistory
    } else if height > end {
        Comparison::Unknown(Unknown::AboveArchive { end })
    } else {
        Comparison::Unknown(Unknown::NotArchived)
    })
}

/// An extent or a piece of the tail, with the heights that it claims to have.
struct Piece {
    name: String,
    first: Height,
    last: Height,
    /// The contents, if it is a piece of the tail.
    tail: Option<Bytes>,
}

struct Archive<'a> {
    objects: &'a Objects,
    chain: Digest,
    extent_bytes_max: u64,
    pieces: Vec<Piece>,
}

impl<'a> Archive<'a> {
    fn open(objects: &'a Objects, genesis: &Genesis) -> std::result::Result<Self, VerifyError> {
        let chain = genesis.chain();
        let extent_bytes_max = extent_bytes_max(&genesis.parameters.bounds());

        // The tail comes first, for the reason that `read_tails` gives.
        let tails = archive::read_tails(objects, &chain, extent_bytes_max)?;
        let listing = Listing::read(objects, &chain)?;
        if listing.extents.is_empty() && tails.is_empty() && listing.checkpoints.is_empty() {
            return Err(VerifyError::NothingArchived { chain });
        }

        let extents = listing.ranges().map(|(first, last)| Piece {
            name: archive::name(&chain, Kind::Extent, first, last),
            first,
            last,
            tail: None,
        });
        let tails = tails.into_iter().filter_map(|(name, bytes)| {
            let opening = archive::tail_opening(&bytes)?;
            Some(Piece {
                name,
                first: opening.first,
                last: opening.last,
                tail: Some(bytes),
            })
        });
        Ok(Self {
            objects,
            chain,
            extent_bytes_max,
            pieces: extents.chain(tails).collect(),
        })
    }

    fn end(&self) -> Height {
        let ends = self.pieces.iter().map(|piece| piece.last);
        ends.max().unwrap_or_default()
    }

    /// Returns all pieces that have `height`, because a forger may have added one beside the true
    /// one. If there is none, returns the nearest on each side, which may still contradict a proof.
    fn pieces_around(&self, height: Height) -> Vec<&Piece> {
        let pieces = || self.pieces.iter();
        let holding = pieces().filter(|piece| (piece.first..=piece.last).contains(&height));
        let holding: Vec<&Piece> = holding.collect();
        if !holding.is_empty() {
            return holding;
        }

        let below = pieces().filter(|piece| piece.last < height);
        let above = pieces().filter(|piece| piece.first > height);
        let nearest = [
            below.max_by_key(|piece| piece.last),
            above.min_by_key(|piece| piece.first),
        ];
        nearest.into_iter().flatten().collect()
    }

    /// Returns the headers of `piece` and their certificate, whose signatures are not verified.
    fn read(&self, piece: &Piece) -> Result<Branch> {
        let name = &piece.name;
        let (extent, proof) = match &piece.tail {
            Some(bytes) => archive::decode_tail(bytes).map_err(|error| invalid(name, error))?,
            None => {
                let extent = Extent::decode(&self.get(name, self.extent_bytes_max)?);
                let extent = extent.map_err(|error| invalid(name, error))?;
                let proof_name = archive::name(&self.chain, Kind::Proof, piece.first, piece.last);
                let proof = archive::Proof::decode(&self.get(&proof_name, PROOF_BYTES_MAX)?);
                (extent, proof.map_err(|what| invalid(&proof_name, what))?)
            }
        };

        let opening = &extent.opening;
        if (opening.chain, opening.first, opening.last) != (self.chain, piece.first, piece.last) {
            return Err(invalid(name, "its blocks do not match its name"));
        }
        let (last, digest) = extent.last();
        let covered = proof.covers(last, digest);
        covered.map_err(|what| invalid(name, format!("its certificate: {what}")))?;

        let mut end = None;
        if let Some((block, _)) = extent.blocks.last()
            && let Body::Reconfiguration(body) = &block.body
            && proof.headers.is_empty()
        {
            end = Some(Step {
                header: block.header.clone(),
                body: body.clone(),
                certificate: proof.certificate.clone(),
            });
        }

        let headers = extent.blocks.into_iter().map(|(block, _)| block.header);
        let mut ancestors: Vec<Header> = headers.chain(proof.headers).collect();
        let header = ancestors.pop().expect("an extent must have a block");
        Ok(Branch {
            ancestors,
            header,
            certificate: proof.certificate,
            end,
        })
    }

    fn get(&self, name: &str, bytes_max: u64) -> Result<Bytes> {
        let bytes = self.objects.get(name, bytes_max);
        bytes.map_err(|error| unfetched(name, error))
    }

    /// Goes back from `branch` to its last block in a view that `history` has too. Returns `None`
    /// if the archive lacks a step on the way.
    fn last_in_common_view(
        &self,
        history: &History<'_>,
        mut branch: Branch,
    ) -> Result<Option<Branch>> {
        while !history.committees.has_view_of(&branch.header) {
            let Some(step) = self.step_before(&branch.header)? else {
                return Ok(None);
            };
            branch = Branch::ending_with(step);
        }
        Ok(Some(branch))
    }

    /// Returns the step that has started the view of `header`.
    fn step_before(&self, header: &Header) -> Result<Option<Step>> {
        let block_ref = header.reconfiguration;
        let is_wanted = |step: &Step| {
            step.header.digest() == block_ref.digest && step.header.view < header.view
        };

        // A step is much smaller than its extent, but is stored separately only with a checkpoint.
        match archive::read_step(self.objects, &self.chain, header.view) {
            Ok(step) if is_wanted(&step) => return Ok(Some(step)),
            Ok(_) | Err(ReadError::Invalid { .. }) => {}
            Err(ReadError::Store(error)) => return Err(VerifyError::from(error).into()),
        }

        for piece in self
            .pieces
            .iter()
            .filter(|piece| piece.last == block_ref.height)
        {
            if let Some(step) = self.read(piece)?.end.filter(is_wanted) {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }
}
