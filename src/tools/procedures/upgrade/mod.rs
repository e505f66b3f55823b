//! Moves a running ledger to newer rules. See `docs/operate/upgrade.md`.
//!
//! Each operator runs [`consent`], and the ledger switches by itself after the last one. [`switch`]
//! does not wait for the missing members.

pub mod consent;
mod report;
pub mod switch;

use consortium_api::UpgradeStatus;
use consortium_blocks::{Feature, LedgerRules};
use consortium_engine_client::{Api, AskError};

pub use self::report::{Entry, Report};
use crate::ledger::{Ledger, RequestError};

/// The reason why the rules in effect are unknown or too old.
#[derive(Debug, thiserror::Error)]
pub enum StatusError {
    #[error("this ledger uses {rules}, but format {needed} is needed")]
    OldFormat { rules: LedgerRules, needed: u8 },
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// The ledger's format is too old for this program to change its spaces or records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this ledger must be upgraded to format 6 or later before it can be changed")]
pub struct NeedsUpgrade;

/// What the members report about their rules.
#[derive(Clone, Debug)]
struct Responses {
    /// There is at least one.
    statuses: Vec<UpgradeStatus>,
    /// Whether a member is missing only because it was much slower than the others.
    is_any_slow: bool,
}

impl Responses {
    async fn read(ledger: &Ledger) -> Result<Self, RequestError> {
        let answers = ledger.every(async |api, limit| api.upgrade(limit).await);
        let answers = answers.await;

        let is_any_slow = answers
            .iter()
            .any(|answer| matches!(answer, Err(AskError::Silent)));
        Ok(Self {
            statuses: ledger.responses(answers)?,
            is_any_slow,
        })
    }
}

/// Returns the rules in effect, and the progress of the next upgrade.
pub async fn status(ledger: &Ledger) -> Result<Report, RequestError> {
    Ok(Report::of(&Responses::read(ledger).await?.statuses))
}

/// Returns the rules in effect, or fails if their format is below `needed`.
pub async fn require_format(ledger: &Ledger, needed: u8) -> Result<LedgerRules, StatusError> {
    let rules = status(ledger).await?.rules;
    if rules.format() < needed {
        return Err(StatusError::OldFormat { rules, needed });
    }
    Ok(rules)
}

/// Returns rules that have `feature` exactly if the ledger has it now. They are those of the
/// genesis file if that suffices, which needs no request.
pub async fn rules_as_to(ledger: &Ledger, feature: Feature) -> Result<LedgerRules, RequestError> {
    let first = ledger.need_genesis()?.rules();
    if first.has(feature) {
        return Ok(first);
    }

    // The format has no proof, and one member must not be able to switch off our safeguards.
    let ask = async |api: Api, limit| api.upgrade(limit).await;
    let is_same = |a: &UpgradeStatus, b: &UpgradeStatus| a.rules == b.rules;
    let status = ledger.agreed(ask, |status| status.height, is_same).await?;
    Ok(status.rules)
}

/// Fails with [`NeedsUpgrade`] unless the ledger has a format on which this program writes.
pub async fn require_writable<E>(ledger: &Ledger) -> Result<(), E>
where
    E: From<RequestError> + From<NeedsUpgrade>,
{
    let feature = Feature::Editions;
    if !rules_as_to(ledger, feature).await?.has(feature) {
        return Err(NeedsUpgrade.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
