//! Finds the rules and the open agreements that depend on the keys that a step changes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_records::{Agreement, AgreementState, LIMIT_MAX, Query, Range, RuleVersion};
use consortium_rulebook::is_generated_for_private_fields;
use consortium_rulebook::unstable::private_inputs;
use consortium_rules::{Read, RuleSet};
use futures_util::{StreamExt, stream};

use super::catalog::rulebook;
use super::findings::account_of;
use super::prefixes::Prefixes;
use super::{AffectedAgreement, Reason, Subject, check_room};
use crate::ledger::{Ledger, Scan};

/// The number of spaces whose rules are requested at the same time. Each needs its own query.
const PARALLEL_QUERIES: usize = 8;

/// Adds to `found` the spaces, other than the `removed` ones, whose rules may read a `changed` key.
pub(super) async fn rules(
    scan: &Scan<'_>,
    changed: &Prefixes,
    removed: &BTreeSet<Bytes>,
    found: &mut BTreeSet<Bytes>,
) -> Result<(), Reason> {
    let spaces = Query::Spaces(Range::of("")).limited(LIMIT_MAX);
    let mut next = scan.first(spaces).await?;

    while let Some(page) = next {
        let mut queries = Vec::new();
        for space in &page.answer.spaces {
            if !removed.contains(&space.prefix) {
                queries.push(scan.first(Query::Rules(space.prefix.clone(), None)));
            }
        }

        let mut responses = stream::iter(queries).buffer_unordered(PARALLEL_QUERIES);
        while let Some(response) = responses.next().await {
            if let Some(set) = response?.and_then(|page| page.answer.rules)
                && may_read(&set, changed)
            {
                found.insert(set.prefix);
            }
        }
        next = scan.next(&page).await?;
    }

    // The ledger does not have the rules and totals that only readers can work out.
    let Some(rulebook) = rulebook(scan).await? else {
        return Ok(());
    };
    for space in rulebook.spaces() {
        let inputs = private_inputs(&rulebook, space);
        if !removed.contains(&space.prefix) && inputs.iter().any(|input| changed.overlaps(input)) {
            found.insert(space.prefix.clone());
        }
    }
    Ok(())
}

fn may_read(set: &RuleVersion, changed: &Prefixes) -> bool {
    // Rules of a later release may not compile here, and could read anything.
    let Some(rules) = set.compile() else {
        return true;
    };

    rules.reads(&set.prefix).iter().any(|read| {
        if is_part_lookup(&rules, read) {
            false
        } else if read.is_exact {
            changed.around(&read.prefix).is_some()
        } else {
            changed.overlaps(&read.prefix)
        }
    })
}

/// Returns whether `read` belongs to a rule that a rulebook generates for private fields. Its key
/// seems unbounded, but is that of a part which the same transaction creates.
pub fn is_part_lookup(rules: &RuleSet, read: &Read) -> bool {
    read.prefix.is_empty() && is_generated_for_private_fields(rules, read.rule)
}

/// Adds to `found` the open agreements that name a `changed` key, or that `subject` removes.
pub(super) async fn agreements(
    ledger: &Ledger,
    scan: &Scan<'_>,
    changed: &Prefixes,
    subject: &Subject,
    found: &mut BTreeMap<Digest, AffectedAgreement>,
) -> Result<(), Reason> {
    let signers = ledger.signers().await?.signers;
    let members = BTreeSet::from_iter(signers.into_iter().map(|signer| signer.member));

    // The ledger lists the open agreements only by member, so most appear more than once.
    for member in members {
        let mut next = scan.first(crate::agreements::query(&member)).await?;
        while let Some(page) = next {
            for agreement in &page.answer.agreements {
                let agreement = &crate::agreements::with_update(scan, agreement).await?;
                if agreement.state_at(page.time_us) == AgreementState::Open
                    && let Some(affected) = affected(agreement, changed, subject)
                {
                    check_room(found.len())?;
                    found.insert(agreement.id, affected);
                }
            }
            next = scan.next(&page).await?;
        }
    }
    Ok(())
}

fn affected(
    agreement: &Agreement,
    changed: &Prefixes,
    subject: &Subject,
) -> Option<AffectedAgreement> {
    let transaction = agreement.outline().into_owned().without_title();
    let is_changed = |key: &Bytes| changed.around(key).is_some();
    let writes = transaction.changes.iter().any(|(key, _)| is_changed(key));
    let reads = transaction
        .conditions
        .iter()
        .any(|(key, _)| is_changed(key));

    let proposer = agreement.proposer.signer.clone();
    let account = proposer.as_deref().map_or("", account_of);
    let is_removed = matches!(subject, Subject::Account(removed) if removed == account);
    (writes || reads || is_removed).then_some(AffectedAgreement { proposer, writes })
}
