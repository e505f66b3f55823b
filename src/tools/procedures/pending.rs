//! Finds the ballots and upgrades that wait for the decision of some members.

use std::collections::BTreeSet;

use consortium_api::{Ballots, NamedMember, OpenBallot};
use consortium_blocks::LedgerRules;
use consortium_committee::MemberId;
use consortium_engine_client::Api;

use crate::ledger::{Ledger, RequestError};

/// A proposal of a member, or a company's application to join.
#[derive(Debug)]
pub struct AwaitedBallot {
    pub ballot: OpenBallot,
    /// Those of the selected members that have yet to vote. It is never empty.
    pub waiting_for: Vec<NamedMember>,
}

/// An upgrade to which other members have consented.
#[derive(Debug)]
pub struct AwaitedUpgrade {
    pub to: LedgerRules,
    pub consenting: Vec<NamedMember>,
    /// Those of the selected members that have yet to consent. It is never empty.
    pub waiting_for: Vec<NamedMember>,
}

/// Returns those of the open ballots in `list` that wait for any of the members `own`.
pub fn ballots(list: &Ballots, own: &BTreeSet<MemberId>) -> Vec<AwaitedBallot> {
    let mut found = Vec::new();
    for ballot in &list.ballots {
        let mut waiting_for = ballot.waiting_for.clone();
        waiting_for.retain(|member| own.contains(&member.id));
        if !waiting_for.is_empty() {
            let ballot = ballot.clone();
            found.push(AwaitedBallot {
                ballot,
                waiting_for,
            });
        }
    }
    found
}

/// Returns the upgrades that wait for any of the members `own`.
pub async fn upgrades(
    ledger: &Ledger,
    own: &BTreeSet<MemberId>,
) -> Result<Vec<AwaitedUpgrade>, RequestError> {
    let ask = async |api: Api, limit| api.upgrade(limit).await;
    let answers = ledger.every(ask).await;
    let statuses = ledger.responses(answers)?.into_iter();
    let best = statuses.max_by_key(|status| (own.contains(&status.member), status.height));
    let Some(status) = best else {
        return Ok(Vec::new());
    };

    let mut found = Vec::new();
    for step in status.steps.iter().filter(|step| !step.consents.is_empty()) {
        let members = status.members.iter();
        let members = members.map(|member| NamedMember::new(member.id, member.name.clone()));
        let has_consented =
            |member: &NamedMember| step.consents.iter().any(|by| by.member == member.id);
        let (consenting, mut waiting_for): (Vec<_>, Vec<_>) = members.partition(has_consented);

        waiting_for.retain(|member| own.contains(&member.id));
        if !waiting_for.is_empty() {
            found.push(AwaitedUpgrade {
                to: step.to,
                consenting,
                waiting_for,
            });
        }
    }
    Ok(found)
}
