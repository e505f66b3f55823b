//! Passes a member's grants, confidential spaces and agreements on to its new identity key.

use std::path::Path;

use consortium_procedures::Ledger;
use consortium_procedures::handover::Handover;

use super::scopes;
use crate::cli::agreements::prospects::withdraw_orphans;
use crate::cli::confidential::handover;
use crate::cli::failure::Failure;
use crate::cli::target::Targets;
use crate::crypto::{PublicKey, SecretKey};

pub(super) struct Holdings;

impl Handover for Holdings {
    type Error = Failure;

    async fn save_grants(
        &self,
        ledger: &Ledger,
        old: &SecretKey,
        dir: &Path,
    ) -> Result<(), Failure> {
        scopes::hand_over(&Targets::from(ledger), old, dir).await
    }

    async fn share_spaces(
        &self,
        ledger: &Ledger,
        old: &SecretKey,
        new: &SecretKey,
    ) -> Result<(), Failure> {
        handover::prepare(&Targets::from(ledger), old, old, new).await
    }

    async fn withdraw_proposals(
        &self,
        ledger: &Ledger,
        old: &PublicKey,
        new: &SecretKey,
    ) -> Result<(), Failure> {
        withdraw_orphans(&Targets::from(ledger), new, old).await
    }

    async fn move_spaces(
        &self,
        ledger: &Ledger,
        old: &PublicKey,
        new: &SecretKey,
    ) -> Result<Vec<String>, Failure> {
        handover::finish(&Targets::from(ledger), new, old, Some(new)).await
    }
}
