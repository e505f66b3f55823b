//! Finds the proposed rulebooks that concern one member, for the warnings in its status.

use crate::encoding::rows::{self, ENTRY, Head, Version};
use crate::encoding::rulebook::{OpenRulebook, RULEBOOK, RULEBOOK_PROPOSALS, RulebookAnswer};
use crate::state::trees::State;

/// The deadlines of proposals, including those that have passed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RulebookDeadlines {
    /// Of the proposals that bind the member, and that it has neither approved nor rejected.
    pub unanswered_us: Vec<u64>,
    /// Of the member's own proposal.
    pub own_us: Option<u64>,
}

/// Looks at the proposal of each of the `voters`, unless a later rulebook has made it outdated.
pub(crate) fn deadlines(state: &State, member: &str, voters: &[String]) -> RulebookDeadlines {
    let number = newest(state, RULEBOOK).map_or(0, |version| version.number);
    let proposals = voters.iter().filter_map(|proposer| {
        let version = newest(state, &format!("{RULEBOOK_PROPOSALS}{proposer}"))?;
        OpenRulebook::from_version(&version).ok()?
    });

    let mut deadlines = RulebookDeadlines::default();
    for open in proposals.filter(|open| open.replaces == number) {
        if open.needed.names(member) && !has_answered(state, &open, member) {
            deadlines.unanswered_us.push(open.deadline_us);
        }
        if open.proposer == member {
            deadlines.own_us = Some(open.deadline_us);
        }
    }
    deadlines
}

fn has_answered(state: &State, open: &OpenRulebook, member: &str) -> bool {
    stored_answer(state, &open.proposer, member).is_some_and(|answer| answer.id == open.id)
}

/// Returns the last answer of `member` to any proposal of `proposer`.
pub(super) fn stored_answer(state: &State, proposer: &str, member: &str) -> Option<RulebookAnswer> {
    let key = RulebookAnswer::prefix_for(proposer) + member;
    RulebookAnswer::from_value(&newest(state, &key)?.value?).ok()
}

pub(super) fn newest(state: &State, key: &str) -> Option<Version> {
    let body = state.tree.get(&rows::row(ENTRY, key.as_bytes()))?;
    Some(Head::from_body(&body).ok()?.version)
}
