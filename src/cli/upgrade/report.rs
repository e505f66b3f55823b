//! Combines the members' responses into the output of the `upgrade` commands.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;

use super::super::output::{or_dash, pairs, table};
use crate::api::{UpgradeStatus, UpgradeStep};
use crate::blocks::{GENESIS_VERSION, LedgerRules};
use crate::committee::{Height, MemberId};

/// The rules in effect, and the progress of the next upgrade.
#[derive(Serialize)]
pub(super) struct Report {
    pub(super) rules: LedgerRules,
    since: Height,
    /// The next step, if a member supports it or has consented to it.
    next: Option<LedgerRules>,
    /// Whether the consents suffice for that step.
    enough: bool,
    /// The number of consents that fit in one transaction.
    consents_max: u64,
    members: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    id: MemberId,
    name: String,
    status: String,
    /// The newest rules that the member's running program supports, if it responded.
    supported: Option<LedgerRules>,
    consents: bool,
}

impl Entry {
    fn is_departing(&self) -> bool {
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

    /// Returns the names of the members that have a vote.
    pub(super) fn voters(&self) -> BTreeSet<Arc<str>> {
        let voters = self.members.iter().filter(|member| !member.is_departing());
        voters.map(|member| member.name.as_str().into()).collect()
    }

    pub(super) fn has_consent_of(&self, id: &MemberId) -> bool {
        self.members
            .iter()
            .any(|member| member.id == *id && member.consents)
    }

    /// Returns whether the members will submit the switch by themselves.
    pub(super) fn is_about_to_switch(&self) -> bool {
        self.fits() && self.missing().next().is_none()
    }

    fn fits(&self) -> bool {
        self.members.len() as u64 <= self.consents_max
    }

    fn missing(&self) -> impl Iterator<Item = &Entry> {
        self.members.iter().filter(|member| !member.consents)
    }

    /// Explains why no switch can be submitted.
    pub(super) fn why_not(&self) -> String {
        let Some(next) = self.next else {
            return format!(
                "the ledger uses {}, and no member has newer rules",
                self.rules
            );
        };

        let needed = match self.rules.format() {
            ..=2 => "every member",
            3.. => "n − f members",
        };
        let missing: Vec<&str> = self.missing().map(|member| member.name.as_str()).collect();
        let missing = missing.join(", ");
        format!("the upgrade to {next} needs the consent of {needed}. Missing: {missing}")
    }

    /// Returns the notes that follow the report.
    pub(super) fn advice(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.next.is_none() {
            return notes;
        }

        if !self.fits() {
            notes.push(format!(
                "warning: only {} consents fit in one transaction on this ledger. If the upgrade \
                 needs more, it is not possible",
                self.consents_max
            ));
        }
        if self.missing().any(Entry::is_departing) {
            notes.push(
                "note: a member that is leaving or excluded counts until the view ends. \
                 `consortium key rotate --dir MEMBER_DIR` ends it"
                    .into(),
            );
        }

        notes.push(if self.is_about_to_switch() {
            "note: all members have consented, so the ledger is about to switch".into()
        } else if self.enough {
            "next: wait for the missing members, or switch without them with `consortium upgrade \
             now --dir MEMBER_DIR`. A member that lacks the new rules then pauses"
                .into()
        } else {
            "next: each missing operator installs the release, restarts the member, and runs \
             `consortium upgrade consent --dir MEMBER_DIR`"
                .into()
        });
        notes
    }

    pub(super) fn table(&self) -> String {
        let head = pairs(&[
            ("rules", self.rules.to_string()),
            ("since", self.since.to_string()),
            ("next", or_dash(self.next)),
        ]);

        let rows = self.members.iter().map(|member| {
            let consent = match (self.next, member.consents) {
                (None, _) => "-",
                (Some(_), true) => "given",
                (Some(_), false) => "missing",
            };
            vec![
                member.name.clone(),
                member.status.clone(),
                or_dash(member.supported),
                consent.into(),
            ]
        });
        let heads = ["member", "status", "supports", "consent"];
        format!("{head}\n\n{}", table(&heads, &rows.collect::<Vec<_>>()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::Digest;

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
