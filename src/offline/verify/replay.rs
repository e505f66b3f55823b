//! Re-executes blocks, and compares the resulting headers with the stored ones.
//!
//! It starts at genesis or at a snapshot, and stops at the first invalid block.

use std::io;
use std::path::Path;
use std::sync::Arc;

use consortium_application::{Application, newest_rules};
use consortium_blocks::{Group, Header};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_host::execute;
use consortium_host::snapshots::{StoredSnapshot, UnreadableError};
use consortium_node::store::snapshot_store::SnapshotStore;
use consortium_replica::ledger::{ExternalMemory, Unsupported};
use consortium_replica::{Applied, Block, Decided, Ledger};

use super::VerifyError;
use super::walk::Context;

/// The ledger and the application after the blocks replayed so far.
pub(super) struct Replay {
    ledger: Ledger,
    application: Box<dyn Application>,
    good: (Height, Digest),
    stopped: bool,
    /// Whether the application has executed a block whose computed header differed from the stored
    /// header. The application's state is then past the last valid block.
    is_ahead: bool,
    /// Set if the replay has met a block or snapshot that needs a newer program.
    unsupported: Option<Unsupported>,
}

impl Replay {
    /// Starts at genesis.
    pub(super) fn new(context: &Context) -> Self {
        Self::of(context, (context.make)())
    }

    /// Starts at genesis with `application`, which must be empty.
    pub(super) fn of(context: &Context, mut application: Box<dyn Application>) -> Self {
        let mut ledger = Ledger::genesis(&context.genesis);
        if let Some(carried) = &context.carried {
            let filled = carried.fill(&mut *application);
            filled.expect("the inherited state must load, because it was checked when it was read");
            ledger = ledger.inheriting(carried.names());
        }
        Self {
            good: (ledger.height(), ledger.tip_digest()),
            ledger: ledger.supporting(newest_rules(&*application)),
            application,
            stopped: false,
            is_ahead: false,
            unsupported: None,
        }
    }

    /// Keeps the transactions that the ledger remembers in `table`.
    pub(super) fn remember_in(&mut self, table: Arc<dyn ExternalMemory>) {
        self.ledger.remember_in(table);
    }

    /// Replaces the replayed state with a stored snapshot, and returns the header of the snapshot's
    /// block. After an error, the state is unchanged.
    pub(super) fn rebase(
        &mut self,
        context: &Context,
        snapshot_store: &SnapshotStore,
        held: &StoredSnapshot,
    ) -> Result<Header, String> {
        let mut application = (context.make)();
        let chain = context.genesis.chain();
        let content = snapshot_store.restore(held, &chain, &mut *application, &|_| true);
        if let Err(UnreadableError::Unsupported(why)) = content {
            self.unsupported = Some(why);
        }
        let content = content.map_err(|error| error.to_string())?;
        let (parts, register) = (content.parts, Some(content.register));
        let ledger = Ledger::restore(&context.genesis, parts, register, content.memory);
        let mut ledger = ledger.map_err(|error| error.to_string())?;
        if let Some(carried) = &context.carried {
            ledger = ledger.inheriting(carried.names());
        }
        let tip = ledger.tip().clone();
        *self = Self {
            good: (ledger.height(), ledger.tip_digest()),
            ledger: ledger.supporting(newest_rules(&*application)),
            application,
            stopped: false,
            is_ahead: false,
            unsupported: None,
        };
        Ok(tip)
    }

    /// Returns the height and header digest of the last valid block.
    pub(super) fn good(&self) -> (Height, Digest) {
        self.good
    }

    /// Returns whether the replay has stopped at an invalid block.
    pub(super) fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Fails if the data at `path` needs a newer program. The findings are then meaningless.
    pub(super) fn check_supported(&self, path: &Path) -> Result<(), VerifyError> {
        self.unsupported.map_or(Ok(()), |why| {
            let (path, source) = (path.into(), io::Error::new(io::ErrorKind::Unsupported, why));
            Err(VerifyError::Io { path, source })
        })
    }

    /// Stops the replay.
    pub(super) fn stop(&mut self) {
        self.stopped = true;
    }

    /// Returns the ledger.
    pub(super) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the application.
    pub(super) fn application(&self) -> &dyn Application {
        &*self.application
    }

    /// Returns the digest of the application's state after the last valid block. Returns zero if
    /// that state is gone, because the application has since executed an invalid block.
    pub(super) fn state_digest(&self) -> Digest {
        if self.is_ahead {
            Digest::ZERO
        } else {
            self.application.state_digest()
        }
    }

    /// Applies the next block, whose links have been checked. If the resulting header differs from
    /// the stored one, the replay stops and the error names the differing fields.
    pub(super) fn apply(&mut self, block: Block, groups: Vec<Group>) -> Result<Applied, String> {
        assert!(
            !self.stopped,
            "no block may be applied after the replay has stopped"
        );
        if let Some(why) = self.ledger.unsupported() {
            (self.stopped, self.unsupported) = (true, Some(why));
            return Err(why.to_string());
        }
        let stored = block.header.clone();
        let digest = stored.digest();
        let work = self.ledger.begin(Decided::replay(block, groups));
        let execution = execute(&mut *self.application, &work);
        let applied = self.ledger.finish(execution);
        let applied = applied.expect("the results must belong to the block being executed");
        if applied.digest != digest {
            (self.stopped, self.is_ahead) = (true, true);
            return Err(differs(&stored, &applied.block.header));
        }
        if work.is_sealed {
            self.application.drain_changes();
            self.application.release(stored.height.0);
        }
        self.good = (stored.height, digest);
        Ok(applied)
    }
}

fn differs(stored: &Header, ours: &Header) -> String {
    let fields = [
        ("view", stored.view == ours.view),
        ("parent", stored.previous == ours.previous),
        ("body root", stored.body == ours.body),
        (
            "number of receipts",
            stored.receipts.size == ours.receipts.size,
        ),
        ("receipts root", stored.receipts.root == ours.receipts.root),
        ("state root", stored.state == ours.state),
        ("timestamp", stored.timestamp_us == ours.timestamp_us),
        ("last checkpoint", stored.checkpoint == ours.checkpoint),
        (
            "last reconfiguration",
            stored.reconfiguration == ours.reconfiguration,
        ),
    ];
    let names: Vec<&str> = fields
        .iter()
        .filter(|(_, is_same)| !is_same)
        .map(|(name, _)| *name)
        .collect();
    format!("the replay gives a different {}", names.join(", "))
}
