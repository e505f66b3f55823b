//! Scans the log at startup for everything that the local database does not contain.
//!
//! The database records the log file at which the scan starts. Earlier files can be skipped,
//! because the records that are still needed were copied from them to newer files. Those records
//! are our votes, proposals, decisions, faults, and the certificates that establish the current
//! view.
//!
//! The scan skips blocks and batches that the database has already indexed. If any other record
//! cannot be decoded, the start fails.

use std::collections::BTreeSet;

use consortium_blocks::BatchRef;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_replica::Record;
use consortium_replica::log_records::{self, Name};
use consortium_replica::log_replay::LogReplay;
use consortium_storage::{LogError, Position, Record as LogRecord};

use super::{Opening, Start};
use crate::error::{NodeError, ReplayError, Unusable};
use crate::progress::Progress;
use crate::store::index::Index;
use crate::store::snapshot_store::SnapshotStore;
use crate::store::table_writer::Files;

/// The records that the scan has found.
pub(crate) struct LogScan {
    from: Position,
    chain: Digest,
    pub(crate) log_replay: LogReplay,
    pub(crate) names: Vec<(Name, Position)>,
    pub(crate) top: Height,
    failure: Option<ScanFailure>,
}

enum ScanFailure {
    Record(String),
    Chain(Digest),
}

impl LogScan {
    pub(crate) fn new(
        opening: &Opening<'_>,
        start: &Start,
        snapshot_store: &SnapshotStore,
    ) -> Result<Self, NodeError> {
        let top = start.ledger.height();
        let mut scan = Self {
            from: start.saved,
            chain: *opening.view.chain(),
            log_replay: LogReplay::default(),
            names: Vec::new(),
            top,
            failure: None,
        };
        scan.feed((snapshot_store, opening.progress), Height(0), top)?;
        Ok(scan)
    }

    /// Replays the stored certificates of the view changes whose heights are in the range
    /// `(above, upto]`. These certificates are needed for views whose blocks are not in the log.
    pub(crate) fn feed(
        &mut self,
        (snapshot_store, progress): (&SnapshotStore, &Progress),
        above: Height,
        upto: Height,
    ) -> Result<(), NodeError> {
        let steps = snapshot_store.steps().into_iter();
        for (height, _) in steps.filter(|(at, _)| (above.next()..=upto).contains(at)) {
            progress.go_on()?;
            if let Some(step) = snapshot_store.step(height)? {
                self.log_replay.take(&Record::Certificate(step.certificate));
            }
        }
        Ok(())
    }

    /// Returns the log records that are still needed after restoring the snapshot at height `base`.
    ///
    /// A batch no longer counts as waiting to be ordered if the only blocks that use it are at or
    /// below `base`. The log files with those blocks stay marked as needed until they are pruned,
    /// because a member may be configured to keep all blocks.
    pub(crate) fn above(
        &mut self,
        base: Height,
        (index, progress): (&Index, &Progress),
        files: &mut Files,
    ) -> Result<Vec<(Name, Position)>, NodeError> {
        let named_by = |is_wanted: &dyn Fn(Height) -> bool| -> Result<BTreeSet<Digest>, NodeError> {
            let mut named = BTreeSet::new();
            for (name, position) in &self.names {
                let Name::Block(height) = name else { continue };
                progress.go_on()?;
                if is_wanted(*height)
                    && let Record::Block(block) =
                        index.record(*position).map_err(ReplayError::from)?
                {
                    named.extend(block.body.batches().map(BatchRef::digest));
                }
            }
            Ok(named)
        };
        let mut named = named_by(&|height| height <= base)?;
        if !named.is_empty() {
            // A faulty leader may have referred to the same batch again in a later block.
            let above = named_by(&|height| height > base)?;
            named.retain(|digest| !above.contains(digest));
        }
        files.open.retain(|digest, _| !named.contains(digest));
        for (name, position) in &self.names {
            if let Name::Block(height) = name
                && *height <= base
            {
                let needed = files.needed.entry(position.file).or_default();
                *needed = (*needed).max(*height);
            }
        }
        let names = std::mem::take(&mut self.names).into_iter();
        let counts = |(name, _): &(Name, Position)| match name {
            Name::Block(height) | Name::Certificate(height) => *height > base,
            Name::Batch(digest) => !named.contains(digest),
            Name::Nameless => true,
        };
        Ok(names.filter(counts).collect())
    }

    /// Returns whether the scan has found every block from height 1 to the top of the log.
    pub(crate) fn has_every_block(&self) -> bool {
        let mut next = Height(1);
        for (name, _) in &self.names {
            if *name == Name::Block(next) {
                next = next.next();
            }
        }
        next > self.top
    }

    pub(crate) fn visit(&mut self, record: LogRecord<'_>) {
        let is_known = record.position <= self.from;
        if is_known && log_records::is_indexed(record.kind) || self.failure.is_some() {
            return;
        }
        match log_records::decode(record.kind, record.payload) {
            Ok(decoded) => self.take(&decoded, record.position, is_known),
            Err(error) => {
                let what = format!("the record at {}: {error}", record.position);
                self.failure = Some(ScanFailure::Record(what));
            }
        }
    }

    fn take(&mut self, record: &Record, position: Position, is_known: bool) {
        self.log_replay.take(record);
        if let Record::Block(block) = record {
            if block.header.chain != self.chain {
                self.failure = Some(ScanFailure::Chain(block.header.chain));
            }
            self.top = self.top.max(block.header.height);
        }
        let name = log_records::name(record);
        if !is_known && name != Name::Nameless {
            self.names.push((name, position));
        }
    }

    pub(crate) fn check(&mut self, opening: &Opening<'_>, end: Position) -> Result<(), NodeError> {
        let dir = opening.store.dir();
        if self.from >= end {
            // The database is ahead of the log. It only ever includes log records that were
            // durable, so the log must have lost records.
            return Err(Unusable::Wiped { dir: dir.into() }.into());
        }
        match self.failure.take() {
            None => Ok(()),
            Some(ScanFailure::Record(reason)) => Err(ReplayError::Record { reason }.into()),
            Some(ScanFailure::Chain(found)) => Err(Unusable::OtherChain {
                dir: dir.into(),
                found,
                expected: self.chain,
            }
            .into()),
        }
    }
}

/// Checks that every log file that startup needs still exists. `first` is the lowest file number on
/// disk. Pruning never deletes a needed file, so a missing file means lost data. If the member
/// started anyway, it would forget votes that it has cast.
pub(crate) fn reaches_back(files: &Files, first: u64) -> Result<(), LogError> {
    // A database that was just restored from a snapshot does not yet record which log file startup
    // must read first.
    let is_unnamed = files.settled == 0 && files.base.0 > Height(0);
    let file = files.settled.max(1);
    if first > file && !is_unnamed {
        Err(LogError::Missing { file })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use consortium_blocks::Body;
    use consortium_committee::ViewId;
    use consortium_replica::{Decided, Execution, Ledger};

    use super::*;
    use crate::testing::World;

    #[test]
    fn a_batch_that_a_block_above_the_snapshot_names_again_counts_still() {
        let world = World::new();
        let mut ledger = Ledger::genesis(&world.genesis);
        let (once, twice) = (Digest([1; 32]), Digest([2; 32]));
        let blocks = [(1, vec![once, twice]), (2, vec![twice])].map(|(height, named)| {
            let height = Height(height);
            ledger.begin(Decided {
                height,
                view: ViewId(0),
                proposed_us: 5,
                is_sealed: true,
                body: Body::Transactions(named.into_iter().map(BatchRef::Named).collect()),
                groups: Vec::new(),
            });
            let (outcomes, state) = (Vec::new(), None);
            let executed = ledger.finish(Execution {
                height,
                outcomes,
                state,
            });
            Record::Block(executed.expect("no operation").block)
        });
        let (index, positions) = world.indexed(&blocks);
        let start = Position { file: 0, offset: 0 };
        let batches = [once, twice].map(|digest| (Name::Batch(digest), start));
        let heights = [1, 2].map(|height| Name::Block(Height(height)));
        let mut scan = LogScan {
            from: start,
            chain: *world
                .genesis
                .view()
                .expect("one founder makes a view")
                .chain(),
            log_replay: LogReplay::default(),
            names: { batches.into_iter() }
                .chain(heights.into_iter().zip(positions.iter().copied()))
                .collect(),
            top: Height(2),
            failure: None,
        };
        let mut files = Files {
            open: BTreeMap::from([(once, start), (twice, start)]),
            ..Files::default()
        };
        let names = scan.above(Height(1), (&index, &Progress::default()), &mut files);
        let expected = [batches[1], (heights[1], positions[1])];
        assert_eq!(names.expect("they can be read"), expected);
        assert_eq!(files.open, BTreeMap::from([(twice, start)]));
        // A member that keeps its blocks has that of the block below still.
        let below = BTreeMap::from([(positions[0].file, Height(1))]);
        assert_eq!(files.needed, below);
    }

    #[test]
    fn the_first_log_file_that_is_missing_is_named_but_for_those_that_were_pruned() {
        for (settled, base, first, missing) in [
            (5, 0, 1, None),
            (5, 0, 5, None),
            (5, 0, 6, Some(5)),
            (5, 9, 6, Some(5)),
            (0, 0, 1, None),
            (0, 0, 2, Some(1)),
            (0, 9, 7, None),
        ] {
            let files = Files {
                settled,
                base: (Height(base), 0),
                ..Files::default()
            };
            let found = reaches_back(&files, first).err();
            let said = missing.map(|file| LogError::Missing { file }.to_string());
            let found = found.map(|error| error.to_string());
            assert_eq!(found, said, "{settled} {base} {first}");
        }
    }
}
