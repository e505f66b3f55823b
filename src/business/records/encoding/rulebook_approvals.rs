//! Decides whose approvals a rulebook needs. The ledger and the clients that show a plan share it.
//!
//! Invariants:
//! - A change has at least the approvals that the operations on spaces would need for it. Enforced
//!   by `run_changes`, which executes those operations.
//! - Every version is approved by f + 1 members, so a correct one has compared its text with the
//!   spaces that it declares. Tested by `one_member_of_four_cannot_put_a_rulebook_into_effect`.
//! - n − f members can always replace a rulebook, by leaving the others out of the spaces that
//!   change. Tested by `a_quorum_replaces_a_rulebook_without_a_member_that_it_leaves_out`.
//! - A company without a vote is asked only about a change of a space that names it, and its
//!   approval counts towards no quorum. Tested by `a_partner_is_asked_only_about_its_own_spaces`.

use std::collections::BTreeSet;

use consortium_application::read::Cursor;

use super::form::{FormError, read_flag, read_name, require, write_name};
use super::space_terms::SpaceTerms;

/// The change that a proposal would make to one space.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceTransition {
    /// The terms that the rulebook declares.
    pub declared: SpaceTerms,
    /// The terms that the space has now, if it exists.
    pub current: Option<SpaceTerms>,
    /// Whether the space has never had an entry, so that its owner can correct it freely.
    pub is_unused: bool,
    /// Whether its joint owners may weaken its rules without a vote.
    pub may_owners_weaken: bool,
}

/// The approvals that a proposal needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NeededApprovals {
    /// The companies that must approve in any case.
    pub required: BTreeSet<String>,
    /// The further companies that must approve, unless n − f members do.
    pub affected: BTreeSet<String>,
    /// Whether n − f members must approve in any case.
    pub needs_vote: bool,
}

/// The fewest further approvals with which a proposal takes effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingApprovals {
    /// The companies that are named.
    pub members: BTreeSet<String>,
    /// How many of the other voting members must approve as well.
    pub others: usize,
}

impl SpaceTransition {
    /// Describes the step from `current` to `declared`, in a space that has had entries and whose
    /// rules only a vote can weaken.
    pub fn new(declared: SpaceTerms, current: Option<SpaceTerms>) -> Self {
        Self {
            declared,
            current,
            is_unused: false,
            may_owners_weaken: false,
        }
    }

    /// Returns whether the space is created or changed.
    pub fn is_change(&self) -> bool {
        self.current.as_ref() != Some(&self.declared)
    }

    /// Returns whether only a vote can make this change. `is_company` tells which names the ledger
    /// has.
    pub fn needs_vote(&self, is_company: &dyn Fn(&str) -> bool) -> bool {
        let Some(current) = &self.current else {
            return false;
        };
        if !self.is_change() {
            return false;
        }

        // An owner that is a bare key, or that has left, cannot approve.
        if current.owner.member().is_none() || !current.owning_members().all(is_company) {
            return true;
        }
        if self.is_unused {
            return false;
        }

        self.declared.loosens(current) || !self.may_owners_weaken && self.declared.weakens(current)
    }
}

impl NeededApprovals {
    /// Works out whose approvals a proposal needs. `bound` has the members that the rulebook in
    /// effect names. `is_company` holds for the `voters`, and for the companies without a vote.
    pub fn of(
        proposer: &str,
        transitions: &[SpaceTransition],
        bound: &BTreeSet<String>,
        voters: &BTreeSet<&str>,
        is_company: &dyn Fn(&str) -> bool,
    ) -> Self {
        let mut required = BTreeSet::from([proposer]);
        let mut affected = BTreeSet::from_iter(bound.iter().map(String::as_str));
        let mut in_changed_spaces = BTreeSet::new();
        let mut needs_vote = false;

        for transition in transitions {
            let declared = &transition.declared;
            if !transition.is_change() {
                affected.extend(declared.named_members());
                continue;
            }

            required.extend(declared.named_members());
            needs_vote |= transition.needs_vote(is_company);

            let Some(current) = &transition.current else {
                continue;
            };
            in_changed_spaces.extend(current.named_members());

            // A vote can overrule an owner, but it cannot change the readers.
            if declared.needs_secrets(Some(current)) {
                required.extend(current.owning_members());
            } else {
                affected.extend(current.owning_members());
            }
        }

        affected.retain(|name| voters.contains(name));
        affected.extend(&in_changed_spaces - voters);

        let existing = |names: BTreeSet<&str>| {
            let companies = names.into_iter().filter(|name| is_company(name));
            companies.map(str::to_owned).collect()
        };
        Self {
            affected: existing(&affected - &required),
            required: existing(required),
            needs_vote,
        }
    }

    /// Returns whether the proposal asks for the approval of `company` by its name.
    pub fn names(&self, company: &str) -> bool {
        self.required.contains(company) || self.affected.contains(company)
    }

    /// Returns the approvals that are missing on a ledger with these `voters`, after the companies
    /// in `approved` have approved.
    pub fn missing(
        &self,
        approved: &BTreeSet<String>,
        voters: &BTreeSet<&str>,
    ) -> MissingApprovals {
        let voter_count = voters.len();
        let faulty = voter_count.saturating_sub(1) / 3;
        let to_reach = |count: usize, members: BTreeSet<String>| {
            let all = approved.iter().chain(&members);
            let votes = all.filter(|name| voters.contains(name.as_str())).count();
            let others = count.saturating_sub(votes);
            MissingApprovals { members, others }
        };

        let by_vote = to_reach(voter_count - faulty, &self.required - approved);
        if self.needs_vote {
            return by_vote;
        }

        let everyone = &self.required | &self.affected;
        let by_everyone = to_reach(faulty + 1, &everyone - approved);
        if by_everyone.count() <= by_vote.count() {
            by_everyone
        } else {
            by_vote
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        for members in [&self.required, &self.affected] {
            let count = u16::try_from(members.len()).expect("the members must be countable");
            out.extend_from_slice(&count.to_le_bytes());
            for member in members {
                write_name(member, out);
            }
        }
        out.push(self.needs_vote.into());
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        Ok(Self {
            required: read_members(cursor)?,
            affected: read_members(cursor)?,
            needs_vote: read_flag(cursor)?,
        })
    }
}

impl MissingApprovals {
    /// Returns the number of approvals that are missing.
    pub fn count(&self) -> usize {
        self.members.len() + self.others
    }
}

fn read_members(cursor: &mut Cursor<'_>) -> Result<BTreeSet<String>, FormError> {
    let mut members = Vec::new();
    for _ in 0..cursor.u16()? {
        members.push(read_name(cursor)?.to_owned());
    }

    let ascend = members.is_sorted_by(|one, next| one < next);
    require(ascend, "members must be sorted and must not be repeated")?;
    Ok(members.into_iter().collect())
}
