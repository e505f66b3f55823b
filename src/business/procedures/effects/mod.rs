//! Works out what a closing, or a vote that removes data, would do before anybody agrees to it.
//!
//! The examination has three stages. It reads the spaces and closings, counts the entries, and
//! then looks for rules and open agreements that depend on those entries. Each page is verified,
//! but the pages can come from different states, and the ledger can change before the step is
//! taken. The result is therefore advice for a person, and not a promise.
//!
//! A member whose data is to be removed controls how much there is to read. It must not be able to
//! delay the vote in that way, so whatever cannot be read in time becomes a [`Gap`].
//!
//! Invariants:
//! - Each stage ends after a third of the ledger's timeout, and keeps what it has found so far.
//!   Tested by `a_part_that_fails_or_never_ends_is_a_gap_and_keeps_its_findings`.
//! - No list grows beyond [`ITEMS_MAX`]. Enforced by `check_room`.

mod catalog;
mod dependents;
mod entries;
mod findings;
mod prefixes;

use std::time::Duration;

use bytes::Bytes;
use consortium_api::BallotEntry;
use consortium_application::Application;
use consortium_blocks::Feature;
use consortium_membership::register::Act;
use consortium_records::{Operation, Records};
use tokio::time::timeout;

use self::catalog::Catalog;
pub use self::dependents::is_part_lookup;
pub(crate) use self::findings::account_of;
pub use self::findings::{
    AffectedAgreement, Effect, ErasedBook, Gap, Part, Reason, Subject, Tally, Writer,
};
use self::prefixes::Prefixes;
use crate::ledger::{Ledger, RequestError, Scan};
use crate::upgrade::{require_format, rules_as_to};

/// The most closings, prefixes or agreements that one examination remembers of each.
pub const ITEMS_MAX: usize = 65_536;
/// The number of stages, which share the ledger's timeout equally.
const STAGES: u32 = 3;

/// The reason why the effect of a ballot is unknown.
#[derive(Debug, thiserror::Error)]
pub enum BallotError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the members' description of the ballot does not match its id")]
    Misdescribed,
}

/// Returns the effect of closing `prefix`. It fails only if no member responds.
pub async fn of_closing(ledger: &Ledger, prefix: &Bytes) -> Result<Effect, RequestError> {
    let effect = of_operation(ledger, &Operation::Close(prefix.clone())).await?;
    Ok(effect.expect("a closing always has a subject"))
}

/// Returns the effect of a vote on `act`, or `None` if it removes and freezes nothing.
pub async fn of_act(ledger: &Ledger, act: &Act) -> Result<Option<Effect>, RequestError> {
    let Act::MoveApplication(bytes) = act else {
        return Ok(None);
    };
    let Ok(operation) = Operation::from_bytes(bytes) else {
        return Ok(None);
    };
    of_operation(ledger, &operation).await
}

/// Like [`of_act`], for an open ballot. The members describe its operation without a proof, but its
/// id is the digest of that operation.
pub async fn of_ballot(
    ledger: &Ledger,
    ballot: &BallotEntry,
) -> Result<Option<Effect>, BallotError> {
    let Some(act) = described_act(&ballot.what) else {
        return Ok(None);
    };
    if act.ballot() != Some(ballot.id) {
        return Err(BallotError::Misdescribed);
    }
    Ok(of_act(ledger, &act).await?)
}

/// Returns the proposal that `what` describes, if it is an operation of `records`.
fn described_act(what: &str) -> Option<Act> {
    let json = serde_json::from_str(what.strip_prefix("application ")?).ok()?;
    let bytes = Records::new().operation_from_json(&json).ok()?;
    Operation::from_bytes(&bytes).ok()?;
    Some(Act::MoveApplication(bytes.into()))
}

async fn of_operation(
    ledger: &Ledger,
    operation: &Operation,
) -> Result<Option<Effect>, RequestError> {
    let Some(scope) = catalog::scope_of(operation) else {
        return Ok(None);
    };
    let scan = Scan::start(ledger).await?;
    let patience = ledger.limit / STAGES;

    // If the format is unknown, no record counts as spared, which is the worse case.
    let mut catalog = Catalog::default();
    if matches!(operation, Operation::RemoveAccount(_)) {
        let rules = rules_as_to(ledger, Feature::ProtectedRecords).await;
        catalog.has_protections = rules.is_ok_and(|rules| rules.has(Feature::ProtectedRecords));
    }
    let gap = attempt(Part::Spaces, patience, catalog.read(&scan, &scope)).await;
    catalog.is_complete = gap.is_none();
    let Some(subject) = catalog.subject_of(operation) else {
        return Ok(None);
    };
    let mut effect = catalog.outline(subject);
    effect.gaps.extend(gap);

    let mut changed = Prefixes::default();
    let counting = entries::count(&scan, &catalog, &mut effect, &mut changed);
    let gap = attempt(Part::Entries, patience, counting).await;
    effect.gaps.extend(gap);
    catalog.apply_rulebook(&mut effect);

    // If the format is unknown, such a space counts as removed, which is the worse case.
    let may_stay = |prefix: &Bytes| catalog.has_closed_parts(prefix);
    let format = Feature::LastingFieldSpaces.first_format();
    if matches!(operation, Operation::RemoveAccount(_))
        && effect.spaces.iter().any(may_stay)
        && require_format(ledger, format).await.is_ok()
    {
        effect.spaces.retain(|prefix| !may_stay(prefix));
    }

    // Rules and agreements see neither earlier versions nor the values that can be erased.
    if matches!(effect.subject, Subject::History(_) | Subject::Values(_)) {
        return Ok(Some(effect));
    }

    let rules = dependents::rules(&scan, &changed, &effect.spaces, &mut effect.reading_spaces);
    let agreements = dependents::agreements(
        ledger,
        &scan,
        &changed,
        &effect.subject,
        &mut effect.agreements,
    );
    let (of_rules, of_agreements) = tokio::join!(
        attempt(Part::Rules, patience, rules),
        attempt(Part::Agreements, patience, agreements),
    );
    effect.gaps.extend(of_rules);
    effect.gaps.extend(of_agreements);
    Ok(Some(effect))
}

/// Runs the `work` on one `part` of an effect, and returns the gap that it leaves, if any.
async fn attempt(
    part: Part,
    patience: Duration,
    work: impl Future<Output = Result<(), Reason>>,
) -> Option<Gap> {
    let reason = match timeout(patience, Box::pin(work)).await {
        Ok(Ok(())) => return None,
        Ok(Err(reason)) => reason,
        Err(_) => Reason::TimedOut,
    };
    Some(Gap { part, reason })
}

/// Fails if a list that has `length` items must not get another one.
fn check_room(length: usize) -> Result<(), Reason> {
    if length >= ITEMS_MAX {
        return Err(Reason::TooMany);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
