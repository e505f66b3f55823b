//! Runs the real recovery from `host` on a simulated disk.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::Application;
use consortium_blocks::LedgerRules;
use consortium_committee::{Certificate, Height, View};
use consortium_crypto::{Digest, SecretKey};
use consortium_host::recovery::{self, Database, LogScan, Replay, ReplayError, Storage};
use consortium_host::snapshots::UnreadableError;
use consortium_replica::ledger::IdScope;
use consortium_replica::{Applied, Ledger, Record, Restored};

use super::log::Disk;
use crate::actors::upgrades::Revised;
use crate::world::Ground;

/// The state that a real member stores in its local database, so that it need not replay the whole
/// log when it starts. The simulator saves this state each time the member starts.
pub(super) struct Tables {
    pub(super) ledger: Ledger,
    rows: Vec<(Bytes, Bytes)>,
    /// The number of log records that this state already includes.
    saved: usize,
    /// The stored batches that no block has included yet.
    open: BTreeSet<Digest>,
}

/// The result of recovering from a disk.
pub(crate) struct Recovered {
    pub(crate) restored: Restored,
    pub(crate) app: Box<dyn Application>,
    /// The blocks that were replayed from the log.
    pub(crate) replayed: Vec<Applied>,
}

/// The reason why a member cannot start.
#[derive(Debug)]
pub(crate) enum BootError {
    /// The disk needs a newer program.
    Unsupported,
    /// Something that recovery needs is missing from the disk, which is a bug.
    Broken(String),
}

fn broken(why: impl ToString) -> BootError {
    BootError::Broken(why.to_string())
}

/// A disk whose database has been loaded. The position of a record is its index plus one.
struct Opened<'a> {
    disk: &'a mut Disk,
    ground: &'a Ground,
    supported: LedgerRules,
    database: Database<usize>,
    ledger: Ledger,
    app: Box<dyn Application>,
    open: BTreeSet<Digest>,
}

impl<'a> Opened<'a> {
    fn new(disk: &'a mut Disk, ground: &'a Ground, supported: LedgerRules) -> Self {
        let tables = disk.tables.take();
        let mut opened = Self {
            disk,
            ground,
            supported,
            database: Database {
                height: None,
                saved: 0,
            },
            ledger: Ledger::genesis(&ground.genesis).with_verifier(ground.verifier),
            app: empty_application(ground),
            open: BTreeSet::new(),
        };

        if let Some(tables) = tables {
            let height = tables.ledger.height();
            if height > Height(0) {
                let loaded = opened
                    .app
                    .load(&mut tables.rows.into_iter().map(Ok), height.0);
                loaded.expect("an application must be able to load its own stored entries");
            }
            opened.open = tables.open;
            opened.begin_at(tables.ledger, tables.saved);
        }
        opened
    }

    /// Starts recovery from this ledger state. The application must already be at the same height.
    fn begin_at(&mut self, ledger: Ledger, saved: usize) {
        let height = ledger.height();
        if height > Height(0)
            && let Some(root) = ledger.tip().state
        {
            assert!(
                self.app.retain(height.0, &root),
                "the loaded state must match the state root in its header"
            );
        }

        self.ledger = ledger;
        self.database = Database {
            height: Some(height),
            saved,
        };
    }
}

impl Storage for Opened<'_> {
    type Position = usize;
    type Error = BootError;

    fn database(&self) -> Database<usize> {
        self.database
    }

    fn clear_database(&mut self) -> Result<(), BootError> {
        Ok(())
    }

    fn newest_snapshot(&self) -> Option<Height> {
        self.disk.snapshot_store.newest_certified()
    }

    fn restore_snapshot(&mut self, _: Height) -> Result<(), BootError> {
        // Simulated snapshots are never damaged, so the newest one must be readable.
        let store = &self.disk.snapshot_store;
        let genesis = &self.ground.genesis;
        let snapshot = store.catalog().certified().next();
        let snapshot = snapshot.ok_or_else(|| broken("it has no certified snapshot"))?;

        self.app = empty_application(self.ground);
        let segment = |leaf: &_| store.segment(leaf).ok_or_else(|| "it is missing".into());
        let content = snapshot.restore(
            &genesis.chain(),
            self.supported,
            &mut *self.app,
            None,
            segment,
        );
        let content = content.map_err(|error| {
            if matches!(error, UnreadableError::Unsupported(_)) {
                BootError::Unsupported
            } else {
                broken(error)
            }
        })?;

        let ledger = Ledger::restore(
            genesis,
            content.parts,
            Some(content.register),
            content.memory,
        );
        let ledger = ledger.and_then(|ledger| ledger.with_ids(IdScope::Agreed, content.ids));
        let ledger = ledger.map_err(broken)?;

        self.disk.skip_to(ledger.height());
        self.begin_at(ledger.with_verifier(self.ground.verifier), 0);
        Ok(())
    }

    fn view_changes(&self, above: Height, upto: Height) -> Result<Vec<Certificate>, BootError> {
        let steps = self.disk.snapshot_store.steps();
        let steps = steps.filter(|step| (above.next()..=upto).contains(&step.header.height));
        Ok(steps.map(|step| step.certificate.clone()).collect())
    }

    fn read_log(&mut self, scan: &mut LogScan<usize>) -> Result<bool, BootError> {
        for (position, record) in (1..).zip(self.disk.records()) {
            let is_batch_or_block = matches!(record, Record::Batch(_) | Record::Block(_));
            if scan.needs(position, is_batch_or_block) {
                scan.take(record, position);
            }
        }
        Ok(self.disk.floor() == Height(0))
    }
}

impl Disk {
    /// Recovers a replica's state and its application. `secret` returns the member's consensus key
    /// for a view, and `supported` gives the newest rules that its program can execute.
    ///
    /// # Errors
    ///
    /// Fails if the disk needs a newer program, or lacks something that recovery needs.
    pub(crate) fn recover(
        &mut self,
        ground: &Ground,
        supported: LedgerRules,
        secret: &dyn Fn(&View) -> Option<SecretKey>,
    ) -> Result<Recovered, BootError> {
        let keeps_history = self.retention().blocks.is_none();
        let mut opened = Opened::new(self, ground, supported);
        let mut scan = recovery::prepare(&mut opened, keeps_history)?;
        let Opened {
            database,
            ledger,
            mut app,
            mut open,
            ..
        } = opened;

        if database.saved == 0 {
            let read = |position: usize| Ok::<_, !>(self.records()[position - 1].clone());
            let Ok(finished) = scan.discard_up_to(ledger.height(), read);
            open.retain(|digest| !finished.contains(digest));
        }

        let snapshot = self.snapshot_store.newest_certified();
        let ledger = ledger.supporting(supported);
        let mut replay = Replay::new(&*self, &ground.view, ledger, scan, open, snapshot);
        let describe = |error| {
            if matches!(error, ReplayError::Unsupported(_)) {
                BootError::Unsupported
            } else {
                broken(format!("{error:?}"))
            }
        };

        let mut replayed = Vec::new();
        while let Some(block) = replay.next_block(&mut *app).map_err(describe)? {
            replayed.push(block.applied);
        }
        let restored = replay.finish(secret).map_err(describe)?;

        self.tables = Some(Tables {
            ledger: restored.ledger.clone(),
            rows: app.entries().collect(),
            saved: self.written(),
            open: restored.batches.iter().map(|batch| batch.digest).collect(),
        });
        Ok(Recovered {
            restored,
            app,
            replayed,
        })
    }
}

fn empty_application(ground: &Ground) -> Box<dyn Application> {
    let application = ground.empty_application();
    if ground.options.upgrade {
        Box::new(Revised(application))
    } else {
        application
    }
}
