//! Executes the operations that propose, approve and reject a rulebook.
//!
//! Each member can have one open proposal. The last approval that it needs changes the
//! spaces (`rulebook_changes`) and stores the text. The texts of the results must not change.
//!
//! Invariants:
//! - A rulebook takes effect completely or not at all. Tested by
//!   `a_rulebook_that_fails_at_its_last_space_changes_nothing`.
//! - A proposal takes effect only in the state from which it was planned. Enforced by
//!   `check_current`.
//! - No operation writes to a declared space after a rulebook has taken effect in the same block. A
//!   version was therefore governed by the newest rulebook of an earlier block. Tested by
//!   `writes_after_a_new_rulebook_wait_for_the_next_block`.
//! - A space that the rulebook declares as forgettable or with private fields stays so. Tested by
//!   `a_vote_cannot_make_clients_publish_what_the_rulebook_protects`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::map::VALUE_BYTES_MAX;
use consortium_application::{Outcome, Signer, Signers};
use consortium_blocks::Feature;
use consortium_crypto::Digest;

use super::budget::LaterWrites;
use super::rulebook_changes::Approvals;
use super::step::{Growth, Step};
use crate::encoding::code::{Code, refused};
use crate::encoding::declarations::DECLARATIONS;
use crate::encoding::rows::{self, Head, Version};
use crate::encoding::rulebook::{
    OpenRulebook, RULEBOOK, RULEBOOK_LIFETIME_US, RULEBOOK_PARTIES, RULEBOOK_PROPOSALS,
    RulebookAnswer, RulebookParties, RulebookProposal, is_rulebook_history,
};
use crate::encoding::rulebook_approvals::{MissingApprovals, NeededApprovals, SpaceTransition};
use crate::encoding::space::{Keep, Rules, Space, Who};
use crate::encoding::space_terms::SpaceTerms;

/// A proposal compared with the present state.
struct Plan {
    /// The number of the rulebook in effect, or 0.
    number: u64,
    basis: Digest,
    transitions: Vec<SpaceTransition>,
    needed: NeededApprovals,
}

impl Step<'_, '_> {
    /// Stores a proposal in place of the member's earlier one, and returns its id in hex.
    pub(crate) fn propose_rulebook(
        &mut self,
        proposal: RulebookProposal,
    ) -> Result<Bytes, Outcome> {
        let member = self.answering_company()?;
        if !self.signers.is_member(&member) {
            return Err(not_a_voter());
        }

        let plan = self.plan(&member, &proposal)?;
        if plan.basis != proposal.basis {
            return Err(outdated());
        }

        // The proposer should learn of a fault now, and not the last of the approvers.
        self.rehearse(&plan.transitions, &Approvals::assumed(self.signer, &member))?;

        let key = proposal_key(&member);
        let open = OpenRulebook {
            id: Digest::ZERO,
            proposer: member,
            deadline_us: self.block.timestamp_us.saturating_add(RULEBOOK_LIFETIME_US),
            replaces: plan.number,
            needed: plan.needed,
            proposal,
        };
        let value = open.to_value();
        let reserved = self.reserved_by(&open.proposer)?;
        self.store_charged(&key, &value)?;

        // The reservation is far smaller than the proposal, so it needs no room of its own.
        self.reserve(&open.proposer, reserved, self.reservation(&open));

        Ok(OpenRulebook::id_of(&value).to_string().into())
    }

    /// Records a member's answer, and puts the rulebook into effect if no approval is missing.
    pub(crate) fn answer_rulebook(&mut self, answer: &RulebookAnswer) -> Result<Bytes, Outcome> {
        let member = self.answering_company()?;
        let open = self.open_rulebook(answer)?;
        if !self.signers.is_member(&member) && !open.needed.names(&member) {
            let why = "this rulebook changes no space that names the signer, which has no vote";
            return Err(refused(Code::Denied, why));
        }

        if !answer.is_approval {
            if member == open.proposer {
                let key = proposal_key(&member);
                let head = self.entry_to_write(&key)?;
                let reserved = self.reserved_by(&member)?;
                self.write_entry(&key, head, self.signer, None);
                self.reserve(&member, reserved, None);
            } else {
                self.store_answer(&member, answer)?;
            }
            return Ok(Bytes::new());
        }

        let plan = self.check_current(&open)?;
        check_secrets(&member, answer, &plan.transitions)?;

        let mut approvals = self.stored_approvals(&open, &member)?;
        approvals.insert(member.clone(), (self.signer.clone(), answer.clone()));
        let approved = BTreeSet::from_iter(approvals.keys().cloned());

        let missing = open.needed.missing(&approved, &voters(self.signers));
        if missing.count() > 0 {
            let mut assumed = Approvals::assumed(self.signer, &open.proposer);
            assumed.secrets.clone_from(&answer.secrets);
            self.rehearse(&plan.transitions, &assumed)?;
            self.store_answer(&member, answer)?;
            return Ok(waiting_text(&missing).into());
        }

        let approvals = Approvals::complete(&open.proposer, approvals);
        self.take_effect(&open, &plan.transitions, &approvals, approved)
    }

    fn take_effect(
        &mut self,
        open: &OpenRulebook,
        transitions: &[SpaceTransition],
        approvals: &Approvals,
        approved: BTreeSet<String>,
    ) -> Result<Bytes, Outcome> {
        let key = proposal_key(&open.proposer);
        let proposal_head = self.entry_to_write(&key)?;
        let parties_head = self.entry_to_write(RULEBOOK_PARTIES)?;
        let text_head = self.entry_to_write(RULEBOOK)?;
        let reserved = self.reserved_by(&open.proposer)?;
        let declarations = match &open.proposal.declarations {
            Some(declarations) => Some((declarations, self.entry_to_write(DECLARATIONS)?)),
            None => None,
        };

        let spaces = &open.proposal.spaces;
        let named = spaces.iter().flat_map(SpaceTerms::named_members);
        let bound = named.filter(|member| self.signers.is_member(member));
        // Confidential spaces are left out, because clients refuse plain text under `_private/`.
        let protected = spaces
            .iter()
            .filter(|space| space.readers.is_none() && space.settings.restricts_plain_text());
        let parties = RulebookParties {
            approved,
            bound: bound.map(str::to_owned).collect(),
            protected: protected.map(|space| hex::encode(&space.prefix)).collect(),
        };
        let parties = parties.to_value();
        check_fits(parties.as_bytes())?;
        self.rehearse(transitions, approvals)?;

        // Nothing can fail from here on.
        self.repeat_rehearsal(transitions, approvals);
        if let Some(budget) = &mut self.meter.budget {
            for space in spaces {
                let later = budget.checks.changed.entry(space.prefix.clone());
                later.or_insert(LaterWrites::Postponed);
            }
        }

        // The text takes the place of the proposal, for which the proposer has already paid.
        let proposer = approvals.proposer();
        let text = open.proposal.text.as_bytes();
        self.write_entry(&key, proposal_head, proposer, None);
        self.write_entry(RULEBOOK, text_head, proposer, Some(text));
        self.write_entry(
            RULEBOOK_PARTIES,
            parties_head,
            proposer,
            Some(parties.as_bytes()),
        );

        self.reserve(&open.proposer, reserved, None);
        if let Some((declarations, head)) = declarations {
            let value = declarations.to_value(u64::MAX);
            self.write_entry(DECLARATIONS, head, proposer, Some(&value));
            self.declare_totals(declarations.totals());
            self.spaces.declarations = Some(declarations.clone());
            let adopted = (self.block.timestamp_us, self.block.height);
            self.spaces.eras.push(adopted, declarations.clone());
            self.end_examined_requests();
        }

        let stored = self.draft.head(RULEBOOK.as_bytes());
        let number = stored.expect("the text was just stored").version.number;
        Ok(format!("in effect as version {number}").into())
    }

    /// Returns the entry with the prefixes that the proposal of `proposer` reserves.
    fn reserved_by(&mut self, proposer: &str) -> Result<Option<Head>, Outcome> {
        if !self.has(Feature::Editions) {
            return Ok(None);
        }
        self.entry_to_write(&reservation_key(proposer))
    }

    /// Replaces or deletes that entry.
    fn reserve(&mut self, proposer: &str, head: Option<Head>, value: Option<Vec<u8>>) {
        let had_value = head
            .as_ref()
            .is_some_and(|head| head.version.value.is_some());
        if had_value || value.is_some() {
            self.write_entry(
                &reservation_key(proposer),
                head,
                self.signer,
                value.as_deref(),
            );
        }
    }

    /// Checks that the rulebook lets the space at `prefix` be removed, or lose its private fields.
    pub(crate) fn check_not_protected(&mut self, prefix: &[u8]) -> Result<(), Outcome> {
        let Some(space) = self.spaces.at(prefix) else {
            return Ok(());
        };
        if !self.has(Feature::Rulebooks) || !space.rules.restricts_plain_text() {
            return Ok(());
        }

        let why = "the rulebook declares it as forgettable or with private fields, and clients \
                   would otherwise publish its values";
        let refusal = space.refused(Code::Fixed, why);
        if RulebookParties::protects(self.entry(RULEBOOK_PARTIES)?, prefix) {
            return Err(refusal);
        }
        Ok(())
    }

    /// Returns the signer's name, if it is a company's identity key.
    fn answering_company(&self) -> Result<String, Outcome> {
        self.check_not_removed(None)?;

        if let Signer::Member { member, .. } = self.signer
            && self.signers.is_company(member)
        {
            return Ok(member.to_string());
        }
        Err(not_a_voter())
    }

    fn open_rulebook(&mut self, answer: &RulebookAnswer) -> Result<OpenRulebook, Outcome> {
        let open = match self.entry(&proposal_key(&answer.proposer))? {
            Some(version) => OpenRulebook::from_version(&version),
            None => Ok(None),
        };

        match open.expect("a stored proposal must decode") {
            Some(open) if open.id == answer.id => Ok(open),
            _ => Err(refused(Code::Agreement, "no open rulebook has this id")),
        }
    }

    /// Checks that `open` has not expired, and that its plan and its needed approvals are still the
    /// same.
    fn check_current(&mut self, open: &OpenRulebook) -> Result<Plan, Outcome> {
        if self.block.timestamp_us >= open.deadline_us {
            return Err(refused(Code::Agreement, "the proposal has expired"));
        }

        let plan = self.plan(&open.proposer, &open.proposal)?;
        let is_same = plan.basis == open.proposal.basis && plan.needed == open.needed;
        if !is_same {
            return Err(outdated());
        }
        Ok(plan)
    }

    fn plan(&mut self, proposer: &str, proposal: &RulebookProposal) -> Result<Plan, Outcome> {
        let number = self.entry(RULEBOOK)?.map_or(0, |version| version.number);
        let parties = self.entry(RULEBOOK_PARTIES)?;
        let bound = match parties.and_then(|version| version.value) {
            Some(value) => RulebookParties::from_value(&value),
            None => Some(RulebookParties::default()),
        };
        let bound = bound.expect("the stored parties must decode").bound;

        let mut transitions = Vec::new();
        for declared in &proposal.spaces {
            let transition = self.transition(declared)?;
            self.check_not_over_erased(&transition)?;
            transitions.push(transition);
        }

        if let Some(declarations) = &proposal.declarations {
            self.check_totals(declarations.totals())?;
        }

        let existing = transitions.iter();
        let existing = existing.filter_map(|transition| transition.current.as_ref());
        let voters = voters(self.signers);
        let is_company = |name: &str| self.signers.is_company(name);

        // Edition 2 also stops the writes of members that the rulebook does not name.
        let mut needed = NeededApprovals::of(proposer, &transitions, &bound, &voters, &is_company);
        needed.needs_vote |= self.check_edition(proposal)?;
        Ok(Plan {
            number,
            basis: RulebookProposal::basis_of(number, existing),
            needed,
            transitions,
        })
    }

    fn transition(&mut self, declared: &SpaceTerms) -> Result<SpaceTransition, Outcome> {
        let prefix = &declared.prefix;
        let mut transition = SpaceTransition::new(declared.clone(), self.terms_at(prefix));
        self.meter.keys(1)?;

        let Some(current) = &transition.current else {
            return Ok(transition);
        };
        self.meter.long(current.rule_set.len() as u64)?;
        if current == declared {
            return Ok(transition);
        }

        transition.is_unused = self.is_unused(prefix)?;
        transition.may_owners_weaken = !self.spaces.ruled.needs_vote(self.draft, prefix);
        Ok(transition)
    }

    /// Returns the other members' approvals of `open`. An approval lapses if its key has lost its
    /// name, so that replacing a stolen key cancels what it has signed.
    fn stored_approvals(
        &mut self,
        open: &OpenRulebook,
        own_name: &str,
    ) -> Result<BTreeMap<String, (Signer, RulebookAnswer)>, Outcome> {
        let mut approvals = BTreeMap::new();
        let mut companies = voters(self.signers);
        let named = open.needed.required.iter().chain(&open.needed.affected);
        companies.extend(named.map(String::as_str));

        for member in companies {
            if member == own_name {
                continue;
            }
            let Some(version) = self.entry(&answer_key(&open.proposer, member))? else {
                continue;
            };
            let Some(value) = &version.value else {
                continue;
            };

            let answer = RulebookAnswer::from_value(value).expect("a stored answer must decode");
            let signer = self.signers.name_of(&version.client);
            let is_named = signer.name().as_deref() == Some(member);
            if answer.id == open.id && answer.is_approval && is_named {
                approvals.insert(member.to_owned(), (signer, answer));
            }
        }
        Ok(approvals)
    }

    fn store_answer(&mut self, member: &str, answer: &RulebookAnswer) -> Result<(), Outcome> {
        let mut value = Vec::new();
        let written = answer.write(&mut value);
        written.expect("a decoded answer must encode");
        self.store_charged(&answer_key(&answer.proposer, member), &value)
    }

    /// Stores an entry at the signer's expense. This must be the last check of an operation.
    fn store_charged(&mut self, key: &str, value: &[u8]) -> Result<(), Outcome> {
        check_fits(value)?;
        let head = self.entry_to_write(key)?;

        let mut growth = Growth::default();
        let account = self.signer.account();
        growth.add(self.draft, account, key.as_bytes(), &head, Some(value));
        self.take_room(growth)?;

        self.write_entry(key, head, self.signer, Some(value));
        Ok(())
    }

    pub(super) fn entry(&mut self, key: &str) -> Result<Option<Version>, Outcome> {
        self.meter.keys(1)?;
        Ok(self.head(key.as_bytes(), false)?.map(|head| head.version))
    }

    /// Returns the newest version of `key`, after counting the work of replacing it.
    fn entry_to_write(&mut self, key: &str) -> Result<Option<Head>, Outcome> {
        self.meter.keys(1)?;
        let head = self.head(key.as_bytes(), true)?;
        if let Some(head) = &head {
            let replaced = rows::earlier(key.as_bytes(), head.version.number);
            self.touch(&replaced, true)?;
        }
        Ok(head)
    }

    fn write_entry(&mut self, key: &str, head: Option<Head>, by: &Signer, value: Option<&[u8]>) {
        let key = key.as_bytes();
        self.returned.remove(key);

        // These keys lie in no space, so a stand-in says how much of their history is retained.
        let versions = if is_rulebook_history(key) { 0 } else { 1 };
        let retention = Space {
            prefix: Bytes::new(),
            owner: Who::Everybody,
            rules: Rules {
                keep: Keep {
                    versions,
                    seconds: 0,
                },
                ..Rules::default()
            },
        };

        let next = Version {
            number: 0,
            height: self.block.height,
            time_us: self.block.timestamp_us,
            client: *by.key().expect("a member must have a key"),
            signer: by.name(),
            value: value.map(|_| Bytes::new()),
            is_forgotten: false,
        };
        self.draft.write(key, Some(&retention), head, next, value);
    }
}

/// Checks that `value` fits into an entry, because a longer one could not be decoded again.
fn check_fits(value: &[u8]) -> Result<(), Outcome> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(refused(Code::BadRules, "the rulebook is too large"));
    }
    Ok(())
}

/// Checks that an approval has secrets for exactly the spaces whose key holder `member` is.
fn check_secrets(
    member: &str,
    answer: &RulebookAnswer,
    transitions: &[SpaceTransition],
) -> Result<(), Outcome> {
    let held = transitions.iter().filter(|transition| {
        transition.declared.key_holder(transition.current.as_ref()) == Some(member)
    });
    let prefixes = held.map(|transition| &transition.declared.prefix);
    if prefixes.eq(answer.secrets.keys()) {
        return Ok(());
    }

    let why = "an approval must have the secrets of exactly those confidential spaces that the \
               member creates or whose readers it changes";
    Err(refused(Code::Confidential, why))
}

fn proposal_key(proposer: &str) -> String {
    format!("{RULEBOOK_PROPOSALS}{proposer}")
}

fn reservation_key(proposer: &str) -> String {
    format!("{DECLARATIONS},{proposer}")
}

fn answer_key(proposer: &str, member: &str) -> String {
    RulebookAnswer::prefix_for(proposer) + member
}

fn voters(signers: &Signers) -> BTreeSet<&str> {
    signers.members().iter().map(|name| &**name).collect()
}

fn not_a_voter() -> Outcome {
    let why = "only the identity key of a voting member can propose or answer a rulebook";
    refused(Code::Denied, why)
}

fn outdated() -> Outcome {
    let why = "the plan is outdated, because the rulebook, a space or the members have changed";
    refused(Code::Unmet, why)
}

fn waiting_text(missing: &MissingApprovals) -> String {
    let members = Vec::from_iter(missing.members.iter().map(String::as_str)).join(",");
    match missing.others {
        0 => format!("waiting for {members}"),
        others if members.is_empty() => format!("waiting for {others} more"),
        others => format!("waiting for {members} and {others} more"),
    }
}
