//! The definition of a ledger, against which its stored data is checked.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use consortium_application::{Application, Registry};
use consortium_blocks::{Bounds, Genesis};
use consortium_committee::{Height, View};
use consortium_datadir::PredecessorState;
use consortium_datadir::store::page_store;

use super::VerifyError;
use super::meter::OnBytes;

/// A genesis file, and everything that follows from it.
pub(super) struct Context {
    pub(super) genesis: Genesis,
    /// View 0. Later views come from the blocks.
    pub(super) founders: View,
    pub(super) bounds: Bounds,
    /// Creates an empty application that has no store.
    pub(super) make: fn() -> Box<dyn Application>,
    /// The path of the genesis file.
    document: PathBuf,
    carried: OnceLock<Option<PredecessorState>>,
}

impl Context {
    pub(super) fn new(genesis: Genesis, document: &Path) -> Result<Self, VerifyError> {
        // The secret only protects the speed of verification, so continue without it if necessary.
        if let Ok(secret) = consortium_datadir::keys::entropy() {
            consortium_replica::set_hash_secret(secret);
        }

        let plugin = Registry::standard()?.get(genesis.parameters.application_name())?;
        Ok(Self {
            founders: genesis.view()?,
            bounds: genesis.parameters.bounds(),
            make: plugin.make,
            document: document.into(),
            carried: OnceLock::new(),
            genesis,
        })
    }

    /// Creates an empty application that keeps its values in a temporary file. If no such file can
    /// be created, for example in a read-only container, they stay in memory.
    pub(super) fn application(&self) -> Box<dyn Application> {
        let mut application = (self.make)();
        if let Ok(store) = page_store::scratch() {
            application.use_store(store);
        }
        application
    }

    /// Returns whether a replay from `start` needs a successor's state file. It does not once all
    /// inherited transactions have expired.
    fn inherits_at(&self, start: Height) -> bool {
        let expiry_max = self.genesis.parameters.expiry_blocks_max;
        self.genesis.successor_of.is_some() && start.0 <= u64::from(expiry_max)
    }

    /// Returns how many bytes of the state file a replay from `start` reads. From genesis, the file
    /// is first verified and then loaded.
    pub(super) fn carried_bytes(&self, start: Height) -> u64 {
        let passes = if !self.inherits_at(start) {
            0
        } else if start == Height(0) {
            2
        } else {
            1
        };
        passes * PredecessorState::file_bytes(&self.document)
    }

    /// Verifies a successor's state file, if a replay from `start` needs it.
    pub(super) fn prepare(&self, start: Height, on_bytes: OnBytes<'_>) -> Result<(), VerifyError> {
        if !self.inherits_at(start) || self.carried.get().is_some() {
            return Ok(());
        }

        let application = self.application();
        let progress = &mut |bytes| on_bytes(bytes);
        let state = PredecessorState::verify(&self.genesis, &self.document, application, progress)?;
        self.carried.get_or_init(|| state);
        Ok(())
    }

    /// Returns the state that [`Context::prepare`] has verified.
    pub(super) fn carried(&self) -> Option<&PredecessorState> {
        self.carried.get()?.as_ref()
    }
}
