//! Combines the members' responses into one report on the progress of an upgrade.

use consortium_api::{UpgradeStatus, UpgradeStep};
use consortium_blocks::{GENESIS_VERSION, LedgerRules};
use consortium_committee::{Height, MemberId};
use serde::Serialize;

/// The rules in effect, and the progress of the next upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    pub rules: LedgerRules,
    pub since: Height,
    /// The next step, if a member supports it or has consented to it.
    pub next: Option<LedgerRules>,
    /// Whether the consents suffice for that step.
    pub enough: bool,
    /// The number of consents that fit in one transaction.
    pub consents_max: u64,
    pub members: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Entry {
    pub id: MemberId,
    pub name: String,
    pub status: String,
    /// The newest rules that the member's running program supports, if it responded.
    pub supported: Option<LedgerRules>,
    pub consents: bool,
}

impl Entry {
    pub fn is_departing(&self) -> bool {
        matches!(&*self.status, "leaving" | "excluded")
    }
}

/// Orders responses by how far their members have followed an upgrade.
fn progress(status: &UpgradeStatus) -> impl Ord + use<> {
    let consents = status.steps.iter().map(|step| step.consents.len()).max();
    (
        status.rules.format(),
        status.rules.revision(),
        consents,
        status.height,
    )
}

impl Report {
    /// Builds the report from the response that shows the most progress. `found` must not be empty.
    pub(super) fn of(found: &[UpgradeStatus]) -> Self {
        let newest = found.iter().max_by_key(|status| progress(status));
        Self::based_on(
            newest.expect("at least one member must have responded"),
            found,
        )
    }

    /// Builds the report from the responses of the members `own`, or returns `None` if there are
    /// none. It uses the response with the least progress, because a faulty member can put one of
    /// their ids into its own response.
    pub(super) fn of_own(found: &[UpgradeStatus], own: &[MemberId]) -> Option<Self> {
        let responses = found.iter().filter(|status| own.contains(&status.member));
        Some(Self::based_on(
            responses.min_by_key(|status| progress(status))?,
            found,
        ))
    }

    /// Builds the report from `source`, and takes only the members' programs from `found`.
    fn based_on(source: &UpgradeStatus, found: &[UpgradeStatus]) -> Self {
        let is_possible = |step: &&UpgradeStep| {
            !step.consents.is_empty()
                || found.iter().any(|status| status.supported.covers(step.to))
                || LedgerRules::new(GENESIS_VERSION, 0).covers(step.to)
        };
        // The format comes first in the list, and wins a tie because the list is reversed.
        let possible = source.steps.iter().filter(is_possible).rev();
        let step = possible.max_by_key(|step| step.consents.len());

        let consents = step.map_or(&[][..], |step| &step.consents);
        let members = source.members.iter().map(|member| Entry {
            id: member.id,
            name: member.name.clone(),
            status: member.status.clone(),
            supported: found
                .iter()
                .find(|status| status.member == member.id)
                .map(|status| status.supported),
            consents: consents.iter().any(|consent| consent.member == member.id),
        });
        let mut members: Vec<Entry> = members.collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));

        Self {
            rules: source.rules,
            since: source.since,
            next: step.map(|step| step.to),
            enough: step.is_some_and(|step| step.enough),
            consents_max: source.consents_max,
            members,
        }
    }

    /// Returns whether the consent of the member `id` counts.
    pub(super) fn counts(&self, id: &MemberId) -> bool {
        self.members.iter().any(|member| member.id == *id)
    }

    pub(super) fn has_consent_of(&self, id: &MemberId) -> bool {
        self.members
            .iter()
            .any(|member| member.id == *id && member.consents)
    }

    /// Returns whether the members will submit the switch by themselves.
    pub fn is_about_to_switch(&self) -> bool {
        self.fits() && self.missing().next().is_none()
    }

    /// Returns whether the consents of all members fit in one transaction.
    pub fn fits(&self) -> bool {
        self.members.len() as u64 <= self.consents_max
    }

    /// Returns the members whose consent is missing.
    pub fn missing(&self) -> impl Iterator<Item = &Entry> {
        self.members.iter().filter(|member| !member.consents)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consortium_crypto::Digest;

    #[test]
    fn another_member_cannot_claim_that_our_consent_is_not_needed() {
        let [own, other] = [1, 2].map(|byte| MemberId(Digest([byte; 32])));
        let [second, third] = [2, 3].map(|format| LedgerRules::new(format, 0));
        for claimed in [own, other] {
            let lie = UpgradeStatus::new(claimed, third, third);
            let found = [lie, UpgradeStatus::new(own, second, third)];
            let report = Report::of_own(&found, &[own]).expect("our member responded");
            assert_eq!(report.rules, second);
        }
        let found = [UpgradeStatus::new(other, third, third)];
        assert!(Report::of_own(&found, &[own]).is_none());
    }
}
