//! Changes the spaces to the terms that a rulebook declares.
//!
//! A rulebook has no rights of its own. It is translated into the ordinary operations on spaces,
//! each signed by the owners that have approved or by a vote, so all their checks apply. The state
//! cannot be rolled back, so the operations are first rehearsed on a copy of it.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::{Outcome, Signer};

use super::budget::Meter;
use super::step::Step;
use crate::encoding::code::{Code, refused};
use crate::encoding::operation::SpaceChange;
use crate::encoding::reader_operations::{NewSpace, ReaderChange};
use crate::encoding::rulebook::{ReaderSecrets, RulebookAnswer};
use crate::encoding::rulebook_approvals::SpaceTransition;
use crate::encoding::space::Who;
use crate::encoding::space_terms::SpaceTerms;
use crate::state::rule_sets::newest;

/// The work of copying the state for a rehearsal, as a number of keys. The buffered rows must be
/// applied for it, which rewrites the upper levels of both trees.
const REHEARSAL_KEYS: usize = 64;

/// The approvals with which the changes are made.
pub(crate) struct Approvals {
    proposer: Signer,
    /// The approvers by name. If it is `None`, every member is assumed to approve.
    approvers: Option<BTreeMap<String, Signer>>,
    pub(crate) secrets: BTreeMap<Bytes, ReaderSecrets>,
}

/// One ordinary operation on a space.
enum Action {
    Remove,
    Create(Box<NewSpace>),
    /// Only checks that a confidential space could be created, because its secrets are missing.
    CheckCreation,
    ChangeReaders(ReaderChange),
    Change(SpaceChange),
    SetRules,
    /// Checks that the space now has the declared terms, which a wrong list of readers prevents.
    Compare,
}

struct SignedAction<'a> {
    declared: &'a SpaceTerms,
    /// The signer, followed by the other joint owners.
    signers: Vec<Signer>,
    action: Action,
}

impl Approvals {
    /// Assumes that every member approves, to try a proposal that still lacks approvals.
    ///
    /// They all get the key of `signer`. Only the holder of secrets needs its real key, and no
    /// secrets but those of `signer` are tried.
    pub(crate) fn assumed(signer: &Signer, proposer: &str) -> Self {
        Self {
            proposer: Signer::Member {
                key: *signer.key().expect("a member must have a key"),
                member: proposer.into(),
            },
            approvers: None,
            secrets: BTreeMap::new(),
        }
    }

    pub(crate) fn complete(
        proposer: &str,
        answers: BTreeMap<String, (Signer, RulebookAnswer)>,
    ) -> Self {
        let mut approvers = BTreeMap::new();
        let mut secrets = BTreeMap::new();
        for (member, (signer, answer)) in answers {
            approvers.insert(member, signer);
            secrets.extend(answer.secrets);
        }

        let proposer = approvers.get(proposer).cloned();
        Self {
            proposer: proposer.expect("the proposer's approval is required"),
            approvers: Some(approvers),
            secrets,
        }
    }

    pub(crate) fn proposer(&self) -> &Signer {
        &self.proposer
    }

    fn signer(&self, member: &str) -> Option<Signer> {
        match &self.approvers {
            Some(approvers) => approvers.get(member).cloned(),
            None => Some(Signer::Member {
                key: *self.proposer.key()?,
                member: member.into(),
            }),
        }
    }

    /// Returns the signers of all owners, unless one has not approved or the owner is a bare key.
    fn owners(&self, terms: &SpaceTerms) -> Option<Vec<Signer>> {
        terms.owner.member()?;
        let owners = terms.owning_members();
        owners.map(|member| self.signer(member)).collect()
    }
}

impl Step<'_, '_> {
    /// Returns the terms of the space with exactly this prefix.
    pub(crate) fn terms_at(&self, prefix: &[u8]) -> Option<SpaceTerms> {
        let space = self.spaces.at(prefix)?;
        let rules = self.spaces.ruled.of(prefix);
        let rule_set = rules.map(|rules| rules.to_bytes().into());
        let confidential = self.spaces.confidential.at(prefix);
        Some(SpaceTerms::of(space, rule_set, confidential))
    }

    /// Makes the changes on a copy of the state. The work is charged, but no room is taken.
    pub(crate) fn rehearse(
        &mut self,
        transitions: &[SpaceTransition],
        approvals: &Approvals,
    ) -> Result<(), Outcome> {
        let actions = self.actions(transitions, approvals)?;
        self.meter.keys(REHEARSAL_KEYS)?;

        let savepoint = self
            .meter
            .budget
            .as_deref()
            .map(|budget| budget.savepoint());
        let rehearsal = Step {
            draft: &mut self.draft.trial_copy(self.signers),
            spaces: &mut self.spaces.clone(),
            removals: &mut self.removals.clone(),
            meter: self.meter.rest(),
            block: self.block,
            signer: self.signer,
            cosigners: &[],
            signers: self.signers,
            returned: &mut BTreeMap::new(),
            failed_key: &mut None,
        };
        let result = run_changes(rehearsal, &actions);

        if let Some((budget, savepoint)) = self.meter.budget.as_mut().zip(savepoint) {
            budget.restore(savepoint);
        }
        result
    }

    /// Makes the changes whose rehearsal has just succeeded.
    pub(crate) fn repeat_rehearsal(
        &mut self,
        transitions: &[SpaceTransition],
        approvals: &Approvals,
    ) {
        let actions = self.actions(transitions, approvals);
        let actions = actions.expect("the rehearsal must have had the same actions");

        // The rehearsal has paid for the work. That of a vote is never postponed.
        let operation_bytes = self.meter.operation_bytes;
        let mut meter = Meter::new(
            self.meter.budget.as_deref_mut(),
            &Signer::Vote,
            operation_bytes,
        );
        meter.allow_update();

        // The checks count the sizes of pages, so they must see the pages that the rehearsal saw.
        self.draft.is_holding_rows = true;
        let step = Step {
            draft: self.draft,
            spaces: self.spaces,
            removals: self.removals,
            meter,
            block: self.block,
            signer: self.signer,
            cosigners: &[],
            signers: self.signers,
            returned: self.returned,
            failed_key: self.failed_key,
        };
        let result = run_changes(step, &actions);
        result.expect("changes that passed their rehearsal must pass again");
        self.draft.is_holding_rows = false;
    }

    fn actions<'a>(
        &self,
        transitions: &'a [SpaceTransition],
        approvals: &Approvals,
    ) -> Result<Vec<SignedAction<'a>>, Outcome> {
        let is_company = |name: &str| self.signers.is_company(name);
        let mut actions = Vec::new();

        for transition in transitions.iter().filter(|each| each.is_change()) {
            let declared = &transition.declared;
            let mut translation = Translation {
                declared,
                approvals,
                actions: &mut actions,
            };
            let needs_vote = transition.needs_vote(&is_company);
            translation
                .add_all(transition, needs_vote)
                .map_err(|why| in_space(declared, refused(Code::BadRules, why)))?;
        }
        Ok(actions)
    }

    fn run_action(&mut self, declared: &SpaceTerms, action: &Action) -> Result<(), Outcome> {
        let prefix = &declared.prefix;
        self.meter.keys(1)?;

        // Joint owners sign together here, so there is no request for them to compare.
        let request = &[];
        let result = match action {
            Action::Remove => self.remove_space(prefix, request)?,
            Action::Create(new) => return self.create_space_with((**new).clone()),
            Action::CheckCreation => return self.check_confidential_creation(declared),
            Action::ChangeReaders(change) => self.change_readers(prefix, change)?,
            Action::Change(change) => self.change_space(prefix, change, request)?,
            Action::SetRules => {
                let replaces = newest(self.draft, prefix).map_or(0, |version| version.number);
                self.set_rules(prefix, replaces, &declared.rule_set, request)?
            }
            Action::Compare if self.terms_at(prefix).as_ref() == Some(declared) => Bytes::new(),
            Action::Compare => {
                let why = "its owner's secrets are not for the declared readers";
                return Err(refused(Code::Confidential, why));
            }
        };

        if !result.is_empty() {
            return Err(refused(Code::Denied, "all its owners must approve"));
        }
        Ok(())
    }
}

fn run_changes<'a>(mut step: Step<'a, '_>, actions: &'a [SignedAction<'_>]) -> Result<(), Outcome> {
    for signed in actions {
        let (signer, cosigners) = signed.signers.split_first().expect("someone must sign");
        step.signer = signer;
        step.cosigners = cosigners;

        let result = step.run_action(signed.declared, &signed.action);
        result.map_err(|refusal| in_space(signed.declared, refusal))?;
    }
    Ok(())
}

/// Names the declared space in a rejection.
fn in_space(declared: &SpaceTerms, mut refusal: Outcome) -> Outcome {
    if !refusal.is_postponed() {
        let parts: [&[u8]; 4] = [b"at ", &declared.prefix, b": ", &refusal.bytes];
        refusal.bytes = parts.concat().into();
    }
    refusal
}

/// Lists the operations that give one space its declared terms.
struct Translation<'a, 't> {
    declared: &'a SpaceTerms,
    approvals: &'t Approvals,
    actions: &'t mut Vec<SignedAction<'a>>,
}

impl Translation<'_, '_> {
    fn add(&mut self, signers: &[Signer], action: Action) {
        self.actions.push(SignedAction {
            declared: self.declared,
            signers: signers.to_vec(),
            action,
        });
    }

    /// Adds all operations, or returns why there are none that would work.
    fn add_all(
        &mut self,
        transition: &SpaceTransition,
        needs_vote: bool,
    ) -> Result<(), &'static str> {
        let declared = self.declared;
        let current = transition.current.as_ref();
        if declared.needs_secrets(current) && declared.key_holder(current).is_none() {
            return Err(
                "the identity key of an owner must be a reader before and after the change",
            );
        }

        let Some(current) = current else {
            return self.create();
        };

        // The approvals are complete, so if an owner has not approved, n − f members have.
        let signers = match self.approvals.owners(current) {
            Some(owners) if !needs_vote => owners,
            _ => vec![Signer::Vote],
        };
        if !declared.replaces(current) {
            return self.change(current, &signers);
        }

        if !transition.is_unused {
            return Err("a space that has had entries cannot change how it stores them");
        }
        self.add(&signers, Action::Remove);
        self.create()
    }

    fn create(&mut self) -> Result<(), &'static str> {
        let declared = self.declared;
        let creator = match declared.creator() {
            Some(member) => self.approvals.signer(member),
            None => Some(self.approvals.proposer.clone()),
        };
        let creator = creator.ok_or("its owner is not a voting member")?;
        let first_owner = Who::Member(creator.account().to_owned());
        let creator = [creator];

        let mut new = NewSpace::new(declared.prefix.clone(), declared.settings.clone());
        if declared.readers.is_some() {
            match self.approvals.secrets.get(&declared.prefix) {
                Some(ReaderSecrets::New(secrets)) => new.confidential = Some(secrets.clone()),
                None if self.approvals.approvers.is_none() => {
                    self.add(&creator, Action::CheckCreation);
                    return Ok(());
                }
                _ => return Err("its owner has not given the secrets of a new space"),
            }
        }
        self.add(&creator, Action::Create(Box::new(new)));

        let mut created = SpaceTerms::new(
            declared.prefix.clone(),
            first_owner,
            declared.settings.clone(),
        );
        created.readers.clone_from(&declared.readers);
        created.hides_keys = declared.hides_keys;
        self.change(&created, &creator)
    }

    /// Changes a space that has the `current` terms. `signers` can act as its owner.
    fn change(&mut self, current: &SpaceTerms, signers: &[Signer]) -> Result<(), &'static str> {
        let declared = self.declared;
        let has_readers = current.readers == declared.readers || self.change_readers(current)?;

        // An owner can shorten the history only after a rule about erasure has been removed.
        let are_rules_new = current.rule_set != declared.rule_set;
        let is_history_shorter = !declared.settings.keep.covers(current.settings.keep);
        let are_rules_first = is_history_shorter && current.has_rules();
        if are_rules_new && are_rules_first {
            self.add(signers, Action::SetRules);
        }

        if current.settings != declared.settings {
            self.add(signers, Action::Change(settings_change(current, declared)));
        }

        // Joint owners gain the right to weaken rules only if they set a space's first rules, and
        // they lose it when one of them leaves. The order keeps that right wherever it can.
        let is_handed_over = current.owner != declared.owner && has_readers;
        let new_owners = self.approvals.owners(declared);
        let are_rules_last = is_handed_over && !current.has_rules() && new_owners.is_some();
        if are_rules_new && !are_rules_first && !are_rules_last {
            self.add(signers, Action::SetRules);
        }

        if is_handed_over {
            let handover = SpaceChange {
                owner: Some(declared.owner.clone()),
                ..SpaceChange::default()
            };
            self.add(signers, Action::Change(handover));
        }

        if is_handed_over && let Some(new_owners) = new_owners {
            // With this change, the new owners accept the space and begin to pay for it.
            self.add(&new_owners, Action::Change(SpaceChange::default()));
            if are_rules_new && are_rules_last {
                self.add(&new_owners, Action::SetRules);
            }
        }

        if has_readers {
            self.add(signers, Action::Compare);
        }
        Ok(())
    }

    /// Changes the readers. Returns false if that is skipped, because the secrets are missing.
    fn change_readers(&mut self, current: &SpaceTerms) -> Result<bool, &'static str> {
        let change = match self.approvals.secrets.get(&self.declared.prefix) {
            Some(ReaderSecrets::Change(change)) => change.clone(),
            None if self.approvals.approvers.is_none() => return Ok(false),
            _ => return Err("its owner has not given the secrets for the new readers"),
        };

        let holder = self.declared.key_holder(Some(current));
        let owners = self.approvals.owners(current);
        let mut owners = owners.ok_or("only all its owners together can change the readers")?;
        owners.sort_by_key(|owner| owner.member() != holder);

        self.add(&owners, Action::ChangeReaders(change));
        Ok(true)
    }
}

fn settings_change(current: &SpaceTerms, declared: &SpaceTerms) -> SpaceChange {
    let old = &current.settings;
    let new = &declared.settings;
    SpaceChange {
        owner: None,
        add_writers: &new.writers - &old.writers,
        remove_writers: &old.writers - &new.writers,
        mode: Some(new.mode),
        keep_versions: Some(new.keep.versions),
        keep_seconds: Some(new.keep.seconds),
    }
}
