//! Re-executes blocks, and compares the resulting headers with the stored ones.
//!
//! It starts at genesis or at a snapshot, and stops at the first invalid block.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Application, RestoreError, newest_rules};
use consortium_blocks::{Group, Header};
use consortium_checkpoint::Leaf;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::store::id_file;
use consortium_host::execute;
use consortium_host::snapshots::{StoredSnapshot, UnreadableError};
use consortium_replica::ledger::{ExternalMemory, IdScope, Unsupported};
use consortium_replica::{Applied, Block, Decided, Ledger};

use super::VerifyError;
use super::context::Context;
use super::meter::OnBytes;

/// The ledger and the application after the blocks replayed so far.
pub(super) struct Replay {
    ledger: Ledger,
    application: Box<dyn Application>,
    good: (Height, Digest),
    stopped: bool,
    /// Whether a successor's initial state still has to be loaded.
    must_inherit: bool,
    /// Whether the application no longer has the state after the last valid block, for example
    /// because it has executed an invalid one.
    is_ahead: bool,
    /// Set if the replay has met a block or snapshot that needs a newer program.
    unsupported: Option<Unsupported>,
    /// Whether the application has computed another header, or could not decode a snapshot.
    disagrees: bool,
}

impl Replay {
    /// Starts at genesis. Call [`Replay::inherit`] or [`Replay::rebase`] before using the state.
    pub(super) fn new(context: &Context) -> Self {
        Self {
            must_inherit: context.genesis.successor_of.is_some(),
            ..Self::at(
                context,
                Ledger::genesis(&context.genesis),
                context.application(),
            )
        }
    }

    fn at(context: &Context, mut ledger: Ledger, application: Box<dyn Application>) -> Self {
        ledger = ledger.with_id_file(id_file::scratch());
        if let Some(carried) = context.carried() {
            ledger = carried.pass_to(ledger);
        }

        Self {
            good: (ledger.height(), ledger.tip_digest()),
            ledger: ledger.supporting(newest_rules(&*application)),
            application,
            stopped: false,
            must_inherit: false,
            is_ahead: false,
            unsupported: None,
            disagrees: false,
        }
    }

    /// Loads a successor's initial state, unless that has happened or a snapshot has replaced it.
    /// After an error, the replay is stopped.
    pub(super) fn inherit(
        &mut self,
        context: &Context,
        on_bytes: OnBytes<'_>,
    ) -> Result<(), VerifyError> {
        if !self.must_inherit || self.stopped {
            return Ok(());
        }

        self.stopped = true;
        context.prepare(Height(0), on_bytes)?;
        let mut application = context.application();
        if let Some(carried) = context.carried() {
            carried.fill(&mut *application, &|bytes| {
                on_bytes(bytes);
                true
            })?;
        }

        *self = Self::at(context, Ledger::genesis(&context.genesis), application);
        Ok(())
    }

    /// Returns the ledger and the application.
    pub(super) fn into_parts(self) -> (Ledger, Box<dyn Application>) {
        (self.ledger, self.application)
    }

    /// Keeps the transactions that the ledger remembers in `table`.
    pub(super) fn remember_in(&mut self, table: Arc<dyn ExternalMemory>) {
        self.ledger.remember_in(table);
    }

    /// Replaces the replayed state with a stored snapshot, and returns the header of the snapshot's
    /// block. After an error, the replay is stopped unless it is still at genesis.
    pub(super) fn rebase(
        &mut self,
        context: &Context,
        held: &StoredSnapshot,
        segment: &dyn Fn(&Leaf) -> Result<Bytes, String>,
    ) -> Result<Header, String> {
        if self.good.0 > Height(0) {
            // Free the old state first, because both can be large.
            self.application = (context.make)();
            self.stopped = true;
            self.is_ahead = true;
        }

        let chain = context.genesis.chain();
        let mut application = context.application();
        let content = held.restore(
            &chain,
            newest_rules(&*application),
            &mut *application,
            Some(id_file::scratch()),
            segment,
        );
        if let Err(UnreadableError::Unsupported(why)) = content {
            self.unsupported = Some(why);
        }
        if let Err(UnreadableError::Application(RestoreError::Machine(_))) = content {
            self.disagrees = true;
        }
        let content = content.map_err(|error| error.to_string())?;

        let parts = content.parts;
        let register = Some(content.register);
        let ledger = Ledger::restore(&context.genesis, parts, register, content.memory);
        let ledger = ledger.and_then(|ledger| ledger.with_ids(IdScope::Agreed, content.ids));
        let ledger = ledger.map_err(|error| error.to_string())?;

        let tip = ledger.tip().clone();
        if let Some(root) = &tip.state {
            application.retain(tip.height.0, root);
        }
        *self = Self {
            disagrees: self.disagrees,
            ..Self::at(context, ledger, application)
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

    /// Returns whether the application has computed another header than a stored one, or could not
    /// decode an intact snapshot.
    pub(super) fn disagrees(&self) -> bool {
        self.disagrees
    }

    /// Fails if the data at `path` needs a newer program. The findings are then meaningless.
    pub(super) fn check_supported(&self, path: &Path) -> Result<(), VerifyError> {
        let Some(why) = self.unsupported else {
            return Ok(());
        };
        Err(VerifyError::Io {
            path: path.into(),
            source: io::Error::new(io::ErrorKind::Unsupported, why),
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

    /// Applies the next block, whose hash links have been checked. If the resulting header differs
    /// from the stored one, the replay stops and the error names the differing fields.
    pub(super) fn apply(&mut self, block: Block, groups: Vec<Group>) -> Result<Applied, String> {
        assert!(
            !self.stopped,
            "no block may be applied after the replay has stopped"
        );
        assert!(!self.must_inherit, "the initial state must be loaded first");

        if let Some(why) = self.ledger.unsupported() {
            self.stopped = true;
            self.unsupported = Some(why);
            return Err(why.to_string());
        }

        let stored = block.header.clone();
        let digest = stored.digest();
        let work = self.ledger.begin(Decided::replay(block, groups));
        let execution = execute(&mut *self.application, &work);
        let applied = self.ledger.finish(execution);
        let applied = applied.expect("the results must belong to the block being executed");

        if applied.digest != digest {
            self.stopped = true;
            self.is_ahead = true;
            self.disagrees = true;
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
