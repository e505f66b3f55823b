//! Warns if an agreement can execute on other terms than its parties see, which format 3 allows.

use consortium_application::records::{Condition, Operation, Query};
use consortium_blocks::Feature;

use super::checks::Checker;
use super::quoted;
use crate::AskError;
use crate::private_prefix::is_private;

impl Checker<'_> {
    pub(super) async fn agreement(&mut self, operation: &Operation) -> Result<(), AskError> {
        if matches!(operation, Operation::Transact(_)) {
            return Ok(());
        }
        let Some(all) = operation.transaction() else {
            return Ok(());
        };

        let is_proposal = matches!(operation, Operation::Propose(_));
        if is_proposal && all.title().is_some() && !self.has(Feature::Updates).await? {
            self.shared.warn(
                "below format 5, a title is a condition that a key under _title/ is absent, so \
                 anybody who writes that key can block the agreement",
            );
        }

        let read = all.conditions.iter().map(|(key, _)| key);
        let mut keys = read.chain(all.changes.iter().map(|(key, _)| key));
        let is_confidential = keys.any(|key| is_private(key));
        let mut conditions = all.conditions.iter();
        let has_version =
            conditions.any(|(_, condition)| matches!(condition, Condition::Version(1..)));
        if !(is_confidential || has_version) || self.has(Feature::SpaceSerials).await? {
            return Ok(());
        }

        if is_confidential {
            self.shared.warn(
                "an agreement can execute even if its confidential space is replaced while it is \
                 open, and its values are then unreadable. The owner can replace a space that has \
                 never had an entry, and a vote can replace any",
            );
        }

        let mut proposed_us = None;
        for (key, condition) in all.conditions.iter().filter(|(key, _)| !is_private(key)) {
            let Condition::Version(number @ 1..) = *condition else {
                continue;
            };

            let mut is_safe = self.spaces.covering(key).await?.is_some();
            if self.spaces.is_scoped() {
                is_safe = self.spaces.source.has_spaces(key).await?;
            } else if is_safe && let Operation::Accept(id, _) = operation {
                // Creating the space after the proposal has restarted the key's numbers.
                let ledger = &mut self.spaces.source;
                if proposed_us.is_none() {
                    let agreement = ledger.query(Query::Agreement(*id)).await?.agreements.pop();
                    proposed_us = agreement.map(|agreement| agreement.proposer.time_us);
                }
                let mut answer = ledger.query(Query::Get(key.clone(), None)).await?;
                let newest = answer.entries.pop().and_then(|entry| entry.version);
                is_safe = newest.is_some_and(|version| {
                    version.number > number || Some(version.time_us) <= proposed_us
                });
            }

            if !is_safe {
                self.shared.warn(&format!(
                    "version {number} of {} may not be the value that the proposer saw, because \
                     version numbers can start again outside a space. Use a condition on the \
                     value instead",
                    quoted(key)
                ));
            }
        }

        Ok(())
    }
}
