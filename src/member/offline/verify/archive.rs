//! Verifies an archive, or computes its newest state. Nothing in the archive is changed.
//!
//! A verification reads every object and replays every block. The newest state needs only the
//! newest intact checkpoint and the blocks after it, so its cost does not grow with the history.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use bytes::Bytes;
use consortium_application::{Reader, forgettable};
use consortium_blocks::Genesis;
use consortium_committee::Height;
use consortium_storage::Objects;

use super::archive_walk::Walk;
use super::context::Context;
use super::findings::{Findings, Place};
use super::forgettable::count_missing;
use super::group::GroupSeen;
use super::meter::{Meter, OnBytes};
use super::signatures::{Checker, Subject};
use super::walk::Walked;
use super::{Legacy, Verdict, VerifyError, legacy, settle};
use crate::archive::{self, Cut, Listing, MissingBlocks, extent_bytes_max};

/// The part of an archive that is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Everything,
    NewestState,
}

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

/// Verifies an archive, and returns the final state, from which a new ledger (a successor) could
/// start.
///
/// # Errors
///
/// Fails for the same reasons as [`audit_archive`].
pub fn archive_legacy(options: VerifyArchive<'_>) -> Result<(Verdict, Legacy), VerifyError> {
    let genesis = options.genesis.clone();
    let (verdict, walked) = look(options, Cut::FORMAT)?;
    Ok((verdict, legacy(&genesis, walked)))
}

/// The result of [`audit_archive`].
pub struct ArchiveAudit {
    /// The verdict on the objects that the archive has.
    pub verdict: Verdict,
    /// The statistics of the group engine.
    pub group: GroupSeen,
    /// The recorded gaps.
    pub gaps: Vec<MissingBlocks>,
    /// The number of forgettable values of open keys that are neither there nor erased.
    pub missing_values: u64,
    /// The application's final state, unless a fault has stopped the replay.
    pub state: Option<Arc<dyn Reader>>,
    /// The names of the voting members after the last block that was replayed.
    pub voters: BTreeSet<Arc<str>>,
}

/// Verifies the archive of a chain, and finds out what it lacks.
///
/// # Errors
///
/// Fails if the archive cannot be read or contains nothing of this chain. Invalid data is not an
/// error, and is reported in the [`Verdict`].
pub fn audit_archive(options: VerifyArchive<'_>) -> Result<ArchiveAudit, VerifyError> {
    let objects = options.objects;
    let chain = options.genesis.chain();
    let (verdict, walked) = look(options, Cut::FORMAT)?;

    let mut audit = ArchiveAudit {
        verdict,
        group: walked.group,
        gaps: walked.gaps,
        missing_values: 0,
        state: None,
        voters: walked.replay.ledger().register().voters_names(),
    };
    if walked.replay.is_stopped() {
        return Ok(audit);
    }

    let application = walked.replay.application();
    let state = application.reader();
    match forgettable::of(application) {
        Ok(Some(values)) => audit.missing_values = count_missing(objects, &chain, values, &*state)?,
        Ok(None) => {}
        Err(error) => {
            let note = format!("missing erasable values were not counted: {error}");
            audit.verdict.notes.push(note);
        }
    }

    audit.state = Some(state);
    Ok(audit)
}

/// Like [`archive_legacy`], but starts at the newest intact checkpoint.
pub fn newest_legacy(options: VerifyArchive<'_>) -> Result<(Verdict, Legacy), VerifyError> {
    let genesis = options.genesis.clone();
    let (verdict, walked) = read(options, Cut::FORMAT, Scope::NewestState)?;
    Ok((verdict, legacy(&genesis, walked)))
}

/// Verifies an archive. `cut` limits how many blocks and bytes one object contains.
pub(super) fn look(options: VerifyArchive<'_>, cut: Cut) -> Result<(Verdict, Walked), VerifyError> {
    read(options, cut, Scope::Everything)
}

fn read(
    options: VerifyArchive<'_>,
    cut: Cut,
    scope: Scope,
) -> Result<(Verdict, Walked), VerifyError> {
    let started = Instant::now();
    let objects = options.objects;
    let context = &Context::new(options.genesis, options.document)?;
    let chain = context.genesis.chain();

    // A checkpoint is written after its blocks, so we must find the blocks of these ones.
    let earlier = Listing::of_checkpoints(objects, &chain)?.checkpoints;

    // Fetch the tails next. A writer replaces them only after writing the extents before them, so
    // the listing then has everything that precedes these copies.
    let tails = archive::read_tails(objects, &chain, extent_bytes_max(&context.bounds))?;
    let listing = Listing::read_with_values(objects, &chain)?;
    if listing.extents.is_empty() && tails.is_empty() && listing.checkpoints.is_empty() {
        return Err(VerifyError::NothingArchived { chain });
    }

    let source = OpenArchive {
        context,
        objects,
        listing,
        tails,
        checkpointed: earlier.last().copied().unwrap_or_default(),
        cut,
    };

    let meter = Meter::new(source.bytes(scope), options.progress);
    let mut findings = Findings::default();
    let walked = source.walk(scope, &mut findings, &|bytes| meter.add(bytes))?;
    walked.replay.check_supported(Path::new("the archive"))?;
    super::forgettable::objects(objects, &chain, &source.listing.forgettable, &mut findings)?;
    meter.finish();

    for name in source.listing.foreign {
        let what = "unexpected object in the archive. Remove it or move it elsewhere";
        match scope {
            Scope::Everything => findings.add(name, Place::Tip, what),
            // A stray file must not prevent a restore, because the archive may be read-only.
            Scope::NewestState => findings.note(format!(
                "warning: ignoring the unexpected object {}",
                name.escape_debug()
            )),
        }
    }

    let mut verdict = settle(context, &walked, findings, Path::new(""));
    verdict.seconds = started.elapsed().as_secs_f64();
    Ok((verdict, walked))
}

/// An archive as it was when reading began.
pub(super) struct OpenArchive<'a> {
    pub(super) context: &'a Context,
    pub(super) objects: &'a Objects,
    pub(super) listing: Listing,
    /// The names and contents of the objects with the newest blocks, in order.
    pub(super) tails: Vec<(String, Bytes)>,
    /// The height of the newest checkpoint that existed before the blocks were listed, or 0.
    pub(super) checkpointed: Height,
    pub(super) cut: Cut,
}

impl OpenArchive<'_> {
    /// Estimates how many bytes will be read.
    fn bytes(&self, scope: Scope) -> u64 {
        let newest = self.listing.checkpoints.last().copied();
        let start = match scope {
            Scope::Everything => Height(0),
            Scope::NewestState => newest.unwrap_or_default(),
        };

        let gaps = self.listing.missing().into_iter().map(|(_, last)| last);
        let loaded = gaps.filter(|last| *last > start).chain(newest);
        let chain = self.context.founders.chain();
        let snapshots =
            loaded.flat_map(|height| archive::read_checkpoint(self.objects, chain, height));

        let extents = self
            .listing
            .extents
            .values()
            .filter(|known| known.last > start);
        let sizes = extents.filter_map(|known| known.extent);
        let sizes = sizes.chain(self.tails.iter().map(|(_, bytes)| bytes.len() as u64));
        let sizes = sizes.chain(snapshots.map(|snapshot| snapshot.taken.bytes));
        sizes.fold(self.context.carried_bytes(start), u64::saturating_add)
    }

    fn walk(
        &self,
        scope: Scope,
        findings: &mut Findings,
        on_bytes: OnBytes<'_>,
    ) -> Result<Walked, VerifyError> {
        let (walked, names, wrong) = thread::scope(|threads| {
            let (checker, workers) = Checker::start(threads);
            let mut walk = Walk::new(self, findings, checker, on_bytes)?;
            match scope {
                Scope::Everything => walk.check_checkpoints()?,
                Scope::NewestState => walk.start_at_newest_checkpoint()?,
            }
            walk.all_blocks()?;
            walk.unused_tails(scope == Scope::Everything)?;
            walk.check_end();
            let (walked, names) = walk.finish();
            Ok::<_, VerifyError>((walked, names, workers.join()))
        })?;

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
}
