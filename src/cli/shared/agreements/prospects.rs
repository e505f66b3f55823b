//! Works out whom an open agreement really waits for.
//!
//! The ledger checks names and epochs only when a party accepts. An agreement can therefore be open
//! although no acceptance can execute it, and can list an acceptance that no longer counts.

use bytes::Bytes;
use consortium_procedures::agreements::{self, is_void};
use consortium_procedures::ledger::Scan;
use consortium_procedures::survey;

use crate::api::Signers;
use crate::application::records::{Agreement, ConfidentialSpace, Who, sealed_epoch};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::output::say;
use crate::cli::shell::target::Targets;
use crate::cli::shell::terminal;
use crate::client::entries::StoredForm;
use crate::committee::Height;
use crate::crypto::{Digest, PublicKey, SecretKey};

/// The current names, and the confidential spaces that have been looked up so far.
pub(crate) struct Prospects {
    names: Signers,
    spaces: Vec<ConfidentialSpace>,
}

impl Prospects {
    pub(crate) fn new(names: Signers) -> Self {
        Self {
            names,
            spaces: Vec::new(),
        }
    }

    /// Returns the parties without an acceptance that still counts.
    pub(crate) fn missing<'a>(&self, agreement: &'a Agreement, read_at: Height) -> Vec<&'a Who> {
        let parties = agreement.parties.iter();
        let missing = parties.filter(|party| {
            party
                .acceptance
                .as_ref()
                .is_none_or(|stamp| is_void(stamp, &self.names, read_at))
        });
        missing.map(|party| &party.who).collect()
    }

    /// Returns why `agreement` cannot execute, if it cannot. `space_of` looks up the confidential
    /// space of a stored key.
    pub(crate) async fn obstacle<E>(
        &mut self,
        agreement: &Agreement,
        read_at: Height,
        space_of: impl AsyncFn(Bytes) -> Result<Option<ConfidentialSpace>, E>,
    ) -> Result<Option<String>, E> {
        if is_void(&agreement.proposer, &self.names, read_at) {
            return Ok(Some("the proposer's key has lost its name".into()));
        }

        let mut missing = self
            .missing(agreement, read_at)
            .into_iter()
            .map(Who::to_string);
        if let Some(name) = missing.find(|name| self.names.key_of(name).is_none()) {
            return Ok(Some(format!(
                "no key has the name of its party {}",
                terminal::line(&name)
            )));
        }

        for (key, value) in &agreement.transaction.changes {
            let value = value.as_deref().unwrap_or_default();
            if StoredForm::of(key, value) == StoredForm::Plain {
                continue;
            }
            let Some(sealed) = sealed_epoch(value) else {
                continue;
            };

            if self.epoch_of(key).is_none() {
                self.spaces.extend(space_of(key.clone()).await?);
            }
            if self.epoch_of(key).is_none_or(|epoch| epoch > sealed) {
                return Ok(Some(
                    "it is encrypted for an earlier epoch or a removed space".into(),
                ));
            }
        }

        Ok(None)
    }

    fn epoch_of(&self, key: &[u8]) -> Option<u32> {
        let space = self
            .spaces
            .iter()
            .find(|space| key.starts_with(&space.prefix));
        space.map(|space| space.epoch)
    }
}

/// Returns why the open `agreement` cannot execute, if it cannot.
pub(crate) async fn obstacle(
    targets: &Targets,
    agreement: &Agreement,
) -> Result<Option<String>, Failure> {
    let space_of = async |key| survey::containing(&Scan::start(targets).await?, key).await;
    // The names are read after the agreement, so they count as at least as new.
    let names = targets.signers().await?;
    let read_at = names.height;
    let mut prospects = Prospects::new(names);
    Ok(prospects.obstacle(agreement, read_at, space_of).await?)
}

/// Withdraws the open proposals of `old`, a former key of the member with `identity`.
pub(crate) async fn withdraw_orphans(
    targets: &Targets,
    identity: &SecretKey,
    old: &PublicKey,
) -> Result<(), Failure> {
    Ok(agreements::withdraw_orphans(targets, identity, old, note_withdrawal).await?)
}

pub(crate) fn note_withdrawal(id: Digest) {
    say(format!(
        "note: withdrew the agreement {id}, whose proposer's key has lost its name"
    ));
}
