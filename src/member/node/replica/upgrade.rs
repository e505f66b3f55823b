//! Reads the operator's consent to an upgrade, and submits the transactions that `host::upgrade`
//! returns.

use std::path::PathBuf;

use consortium_blocks::LedgerRules;
use consortium_datadir::member_dir::upgrade_files::{CONSENT_FILE, Fence, read_consent};
use consortium_host::upgrade::Upgrader;
use consortium_machine::{Span, Time};
use consortium_replica::Ledger;
use consortium_storage::StoreError;

use super::own_transaction::OwnTransaction;
use crate::intake::submissions::SubmissionQueue;
use crate::threads::identity::MemberIdentity;

/// How often the member reads the operator's consent, and looks at the consents of the others.
const LOOK_EVERY: Span = Span::from_ms(400);

/// The state that this member keeps in order to take part in upgrades.
pub(crate) struct UpgradeReporter {
    upgrader: Upgrader,
    own_transaction: OwnTransaction,
    dir: PathBuf,
    fence: Fence,
    looked_at: Option<Time>,
    /// The last reading of the operator's consent, so that each change is logged once.
    wanted: Result<Option<LedgerRules>, String>,
}

impl UpgradeReporter {
    /// Creates the state for the member whose directory is `dir`.
    pub(crate) fn new(
        who: &MemberIdentity,
        dir: PathBuf,
        fence: Fence,
        queue: SubmissionQueue,
    ) -> Self {
        Self {
            upgrader: Upgrader::new(who.identity.clone()),
            own_transaction: OwnTransaction::new(who, queue, 0),
            dir,
            fence,
            looked_at: None,
            wanted: Ok(None),
        }
    }

    /// See [`Upgrader::on_connected`].
    pub(crate) fn on_connected(&mut self) {
        self.upgrader.on_connected();
    }

    /// Makes the data directory require the rules in effect, and submits our consent or the switch
    /// if one is due. Call this before a block under new rules is stored. The ledger must not be
    /// paused.
    pub(crate) fn tend(&mut self, now: Time, ledger: &Ledger) -> Result<(), StoreError> {
        self.fence.raise(ledger.rules_in_effect())?;

        if self.looked_at.is_some_and(|at| now - at < LOOK_EVERY) {
            return Ok(());
        }
        self.looked_at = Some(now);

        let wanted = self.wanted(ledger);
        let Some(upgrade) = wanted.and_then(|wanted| Upgrader::step(ledger, wanted)) else {
            return Ok(());
        };
        self.fence.raise(upgrade.to)?;

        if !self.own_transaction.attempts().must_wait(ledger.height())
            && let Some(operation) = self.upgrader.poll(now, ledger, upgrade)
        {
            self.own_transaction.submit(ledger.height(), &operation);
        }
        Ok(())
    }

    /// Returns the rules to which the operator has consented.
    fn wanted(&mut self, ledger: &Ledger) -> Option<LedgerRules> {
        let wanted = read_consent(&self.dir).map_err(|error| error.to_string());
        let supported = ledger.supported();
        match &wanted {
            _ if wanted == self.wanted => {}
            Err(error) => tracing::warn!(%error, "ignoring the consent to an upgrade"),
            Ok(Some(rules)) if !supported.covers(*rules) => tracing::warn!(
                "{CONSENT_FILE} consents to {rules}, but the running program supports only \
                 {supported}. Install a newer release and restart this member"
            ),
            Ok(Some(rules)) if !ledger.rules_in_effect().covers(*rules) => {
                tracing::info!("this member consents to upgrade the ledger to {rules}");
            }
            Ok(Some(_) | None) => {}
        }

        self.wanted = wanted;
        *self.wanted.as_ref().ok()?
    }
}
