//! Finds what a rulebook asks of some members, for their list of pending decisions.

use consortium_api::NamedMember;
use consortium_rulebook::Rulebook;

use super::{Item, Matter, awaited};
use crate::ledger::{Ledger, RequestError};
use crate::rulebook::{Depth, Error, Plan, Proposed, Records};

/// The number of proposals whose plan is worked out. Each can read many entries, and every member
/// can make one. The command that approves a proposal shows its plan in any case.
const PLANS_MAX: usize = 4;

pub(super) async fn pending(
    ledger: &Ledger,
    members: &[NamedMember],
) -> Result<Vec<Item>, RequestError> {
    match items(ledger, members).await {
        Ok(items) => Ok(items),
        Err(Error::Request(error)) => Err(error),
        Err(error) => Err(RequestError::Unverified {
            reason: error.to_string(),
        }),
    }
}

async fn items(ledger: &Ledger, members: &[NamedMember]) -> Result<Vec<Item>, Error> {
    let records = Records::open(ledger).await?;
    let voters = records.voters();
    let mut items = Vec::new();

    for proposed in records.proposals().await? {
        let waiting_for = awaited(members, |name| {
            proposed.waits_for(name, voters.contains(name))
        });
        if waiting_for.is_empty() {
            continue;
        }

        let plan = if items.len() < PLANS_MAX {
            let plan = Plan::of_proposal(&records, &proposed, Depth::Quick).await;
            Some(plan.map(Box::new))
        } else {
            None
        };
        let proposed = Box::new(proposed);
        items.push(Item::new(Matter::Rulebook { proposed, plan }, waiting_for));
    }

    let Some(current) = records.current().await? else {
        return Ok(items);
    };
    // A text from a later release must not hide the other items.
    let Ok(rulebook) = Rulebook::parse(&current.text) else {
        return Ok(items);
    };
    for member in members {
        for (prefix, readers) in records.ungranted(&rulebook, &member.name).await? {
            let matter = Matter::UngrantedReaders {
                prefix,
                readers,
                version: current.number,
            };
            items.push(Item::new(matter, vec![member.clone()]));
        }
    }
    Ok(items)
}

impl Proposed {
    /// Returns whether `member` has not answered, although its approval is missing or would count.
    fn waits_for(&self, member: &str, has_vote: bool) -> bool {
        let has_answered = self.approved.contains(member) || self.rejected.contains(member);
        let is_bound =
            self.missing.members.contains(member) || self.open.needed.affected.contains(member);
        !self.is_outdated && !has_answered && (is_bound || has_vote && self.missing.others > 0)
    }
}
