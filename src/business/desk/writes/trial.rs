//! Completes and tries changes without signing them, and finds the partners whose signatures would
//! help.

use std::collections::BTreeSet;
use std::mem;

use consortium_client::failed_key_of;
use consortium_client::unstable::erasure_condition;
use consortium_records::{Condition, FieldSet, Operation, Proposal, Update, Who};
use consortium_rulebook::Space;
use consortium_sheets::Json;

use super::plan::{Plan, check_types, encode};
use super::rejection;
use crate::access::caller::Caller;
use crate::api::Change;
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::{ActiveRulebook, text_of};

/// The lifetime of a proposal that is only tried.
pub(crate) const TRIAL_SECONDS: u32 = 3600;

impl Desk {
    /// Returns the terms for `changes`, if the caller may make them.
    pub(crate) async fn plan(
        &self,
        changes: &[Change],
        caller: &Caller,
        rulebook: &ActiveRulebook,
    ) -> Result<Plan, Problem> {
        let mut plan = Plan::of(changes, caller, rulebook)?;
        for (key, condition) in &plan.terms.transaction.conditions {
            let mut sets = plan.terms.sets.iter_mut();
            if let Condition::Version(number) = condition
                && let Some(set) = sets.find(|set| set.keys.len() == 1 && set.keys.contains(key))
                && let Some(space) = rulebook
                    .space_of(key)
                    .filter(|space| space.has_private_fields())
            {
                Box::pin(self.name_readers(set, key, *number, space, rulebook)).await?;
            }
        }

        for set in mem::take(&mut plan.terms.sets) {
            Box::pin(self.add_set(&mut plan.terms, set, rulebook)).await?;
        }

        // The counts come from the request, so no retry or draft can undo a later erasure.
        for (key, count) in &plan.erasures {
            let (count_key, _) = erasure_condition(&self.entries, key).await?;
            let condition = (count_key, Condition::Version(*count));
            plan.terms.transaction.conditions.push(condition);
        }
        Ok(plan)
    }

    /// Adds `set` to `terms`, as a put if it removes an undeclared field. The ledger's set would
    /// store the null, and the client removes such a field only in a space with private fields.
    async fn add_set(
        &self,
        terms: &mut Update,
        set: FieldSet,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        let given = Json::parse(set.fields.as_bytes()).unwrap_or_default();
        let first = set.keys.first().cloned().unwrap_or_default();
        let space = rulebook.space_of(&first).filter(|space| {
            let has_removal = given.unknown_field(&space.fields, false).is_some();
            has_removal && !space.fields.is_empty() && !space.has_private_fields()
        });
        let Some(space) = space else {
            terms.sets.push(set);
            return Ok(());
        };

        // The version also makes a repeated request sign the same bytes.
        let mut conditions = terms.transaction.conditions.iter();
        let number = match conditions.find(|(key, _)| *key == first) {
            Some((_, Condition::Version(number))) if set.keys.len() == 1 => *number,
            Some(_) | None => {
                let message = "a set that removes a field needs one key with its version";
                return Err(rulebook.locate(Code::Invalid.because(message), &first));
            }
        };

        let changed = || rulebook.locate(rejection::changed_meanwhile(), &first);
        let entry = self.version(&first, number).await?.ok_or_else(changed)?;
        let merged = set.apply(entry.value()?.map(|old| &old[..])).ok();
        let Some(Json::Object(mut fields)) = merged.and_then(|value| Json::parse(&value)) else {
            return Err(changed());
        };

        fields.retain(|(name, value)| *value != Json::Null || space.field(name).is_some());
        let value = Json::Object(fields).to_string();
        check_types(space, &first, value.as_bytes())
            .map_err(|problem| rulebook.locate(problem, &first))?;
        terms.transaction.changes.push((first, Some(value.into())));
        Ok(())
    }

    /// Makes `set` expect the readers that version `number` of its record has. A client encrypts
    /// only for readers that its caller has named, which this caller has done through the version.
    async fn name_readers(
        &self,
        set: &mut FieldSet,
        key: &[u8],
        number: u64,
        space: &Space,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        let Some(entry) = self.version(key, number).await? else {
            return Err(rulebook.locate(rejection::changed_meanwhile(), key));
        };
        let old = entry.value()?.and_then(|value| Json::parse(value));

        let given = Json::parse(set.expected.as_bytes()).unwrap_or_default();
        let mut expected = given.fields().to_vec();
        let names = space.groups.iter().flat_map(|group| &group.reader_fields);
        for name in BTreeSet::from_iter(names.filter(|name| given.get(name).is_none())) {
            let value = old.as_ref().and_then(|old| old.get(name));
            expected.push((name.as_str().into(), value.cloned().unwrap_or_default()));
        }
        set.expected = Json::Object(expected).to_string();
        Ok(())
    }

    /// Fails if `terms` would be rejected now, even if the `parties` accepted them.
    pub(crate) async fn try_terms(
        &self,
        terms: &Update,
        parties: &BTreeSet<Who>,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        // The client checks private rules before the members see the conditions, and would blame a
        // rule that the new record breaks only together with the existing one's totals.
        for (key, condition) in &terms.transaction.conditions {
            if *condition == Condition::Version(0) && self.mirror.last_known_row(key).is_some() {
                return Err(rulebook.locate(rejection::changed_meanwhile(), key));
            }
        }

        let operation = encode(&if parties.is_empty() {
            Operation::of_terms(terms.clone())
        } else {
            Operation::Propose(Proposal::of_terms(
                parties.clone(),
                TRIAL_SECONDS,
                terms.clone(),
            ))
        })?;
        let tried = Box::pin(self.entries.dry_run(operation.clone())).await;
        let tried = tried.map_err(|error| rejection::of_error(error, terms, rulebook))?;
        if tried.result.code == 0 {
            return Ok(());
        }

        let named = tried.failed.as_ref();
        let named = named.and_then(|failed| failed.encoding.read(&failed.key));
        let key = named.or_else(|| Some(failed_key_of(&operation, &tried)?.to_vec()));
        let mut problem = rejection::of_outcome(&tried.result, terms, key.as_deref(), rulebook);
        if problem.code == Code::Rule
            && let Some((key, name)) = self.leftover_field(terms, rulebook)
        {
            problem.message = format!(
                "{}. {} still has the field '{name}', which the rulebook no longer declares, so \
                 set it to null",
                problem.message,
                text_of(key)
            );
        }
        Err(problem)
    }

    /// Returns a record in which a set of `terms` would leave an undeclared field, and that field.
    fn leftover_field<'t>(
        &self,
        terms: &'t Update,
        rulebook: &ActiveRulebook,
    ) -> Option<(&'t [u8], String)> {
        for set in &terms.sets {
            let given = Json::parse(set.fields.as_bytes())?;
            for key in &set.keys {
                if let Some(space) = rulebook.space_of(key)
                    && let Some(row) = self.mirror.last_known_row(key)
                    && let Some(old) = row.fields()
                {
                    for (name, _) in old.fields() {
                        if space.field(name).is_none() && given.get(name).is_none() {
                            return Some((&key[..], name.to_string()));
                        }
                    }
                }
            }
        }
        None
    }

    /// Like [`Desk::try_terms`] for our signature alone, but names the partners that would help.
    pub(crate) async fn try_alone(
        &self,
        terms: &Update,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        let mut problem = match self.try_terms(terms, &BTreeSet::new(), rulebook).await {
            Err(problem) if problem.code == Code::Rule => problem,
            outcome => return outcome,
        };

        let mut partners = Box::pin(self.candidates(terms, rulebook)).await?;
        if partners.is_empty() {
            return Err(problem);
        }
        match self.try_terms(terms, &partners, rulebook).await {
            Ok(()) => {}
            // This rule is broken whoever signs, so it is the one to correct first.
            Err(other) if other.code == Code::Rule || other.code.is_inconclusive() => {
                return Err(other);
            }
            Err(other) if matches!(other.code, Code::Invalid | Code::TooLarge) => {
                return Err(Code::Rejected.because(format!(
                    "the changes break the rule '{}' without a partner, and cannot be proposed \
                     together: {}",
                    problem.message, other.message
                )));
            }
            Err(_) => return Err(problem),
        }

        // Any of a company's keys can accept for it, so a client is asked only if a rule needs it.
        let mut candidates = Vec::from_iter(partners.clone());
        candidates.sort_by_key(|who| matches!(who, Who::Member(_)));
        for candidate in candidates {
            partners.remove(&candidate);
            if partners.is_empty() || self.try_terms(terms, &partners, rulebook).await.is_err() {
                partners.insert(candidate);
            }
        }
        problem.place.partners = partners.iter().map(Who::to_string).collect();
        Err(problem)
    }
}
