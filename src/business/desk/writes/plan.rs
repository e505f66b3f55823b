//! Turns the changes of a request into the terms that the desk signs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_records::{Agreement, Condition, FieldSet, Operation, Proposal, Update};
use consortium_rulebook::Space;
use consortium_sheets::Json;
use serde_json::value::RawValue;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::access::view::View;
use crate::api::{Action, Change};
use crate::problem::{Code, Problem};
use crate::spaces::{ActiveRulebook, is_keyless, whole_key};

/// Changes that the caller may make, with plain keys and whole records.
#[derive(Default)]
pub(crate) struct Plan {
    /// It has no sets if it is an ordinary transaction.
    pub(crate) terms: Update,
    /// The first key of each change.
    pub(crate) keys: Vec<Bytes>,
    /// All keys of the changes, as the caller has given them.
    pub(crate) all_keys: BTreeSet<Bytes>,
    /// The numbers of erasures that the caller has stated, by key.
    pub(crate) erasures: BTreeMap<Bytes, u64>,
}

impl Plan {
    pub(crate) fn of(
        changes: &[Change],
        caller: &Caller,
        rulebook: &ActiveRulebook,
    ) -> Result<Self, Problem> {
        if changes.is_empty() {
            return Err(Code::Invalid.because("a write needs at least one change"));
        }

        let mut plan = Self::default();
        for change in changes {
            let right = match (change.action, change.version) {
                (Action::Set, _) | (Action::Put, Some(0)) => Right::Write,
                (Action::Put | Action::Delete, _) => Right::Replace,
            };
            let view = caller.view(right, rulebook, &change.space)?;
            plan.add(change, &view).map_err(|mut problem| {
                problem.place.space = Some(change.space.clone());
                problem.place.key = problem.place.key.or(change.key.clone());
                problem
            })?;
        }
        Ok(plan)
    }

    fn add(&mut self, change: &Change, view: &View<'_>) -> Result<(), Problem> {
        let space = view.space();
        let is_set = change.action == Action::Set;
        let fields = object(change.fields.as_deref(), space, is_set)?;
        let expected = object(change.expected.as_deref(), space, false)?;
        for (name, _) in fields.iter().chain(&expected).flat_map(Json::fields) {
            view.require_visible(name)?;
        }
        if is_set && let Some(fields) = &fields {
            view.require_same_readers(fields)?;
        }

        let named = change.key.iter().chain(change.keys.iter().flatten());
        let mut keys = Vec::from_iter(named.map(|key| whole_key(space, key)));
        if keys.is_empty() && change.action == Action::Put {
            keys.push(key_from_fields(space, fields.as_ref())?);
        }

        let Some(first) = keys.first().cloned() else {
            return Err(Code::Invalid.because("the change needs a key"));
        };
        let is_keyless = change.action == Action::Put && is_keyless(space, &first);
        if is_keyless && self.keys.contains(&first) {
            return Err(Code::Invalid.because(
                "a request can leave only one key of a space to the rulebook, so send these \
                 records separately",
            ));
        }
        self.keys.push(first.clone());
        self.all_keys.extend(keys.iter().cloned());
        if let Some(count) = change.erasures {
            self.erasures
                .extend(keys.iter().map(|key| (key.clone(), count)));
        }

        match change.version {
            // The client requires the key that it derives to be new.
            Some(0) if is_keyless && keys.len() == 1 => {}
            Some(number) if keys.len() == 1 && !is_keyless => {
                let condition = (first.clone(), Condition::Version(number));
                self.terms.transaction.conditions.push(condition);
            }
            None if is_set => {}
            Some(_) | None => {
                return Err(Code::Invalid.because(
                    "a put or a delete needs one key with its version, which is 0 for a new \
                     record, and a set of several keys cannot have a version",
                ));
            }
        }

        // An empty object is what generated clients send for a property that was not set.
        let expected = expected.filter(|expected| !expected.fields().is_empty());
        let fields = fields.filter(|fields| change.text.is_none() || !fields.fields().is_empty());
        let value = match (change.action, fields, &change.text, expected) {
            (Action::Set, Some(fields), None, expected) => {
                let expected = expected.unwrap_or(Json::Object(Vec::new()));
                let set = FieldSet::new(keys, fields.to_string()).only_if(expected.to_string());
                self.terms.sets.push(set);
                return Ok(());
            }
            (Action::Put, Some(fields), None, None) => Some(fields.to_string()),
            (Action::Put, None, Some(text), None) if space.fields.is_empty() => Some(text.clone()),
            (Action::Delete, fields, None, None)
                if fields.as_ref().is_none_or(|all| all.fields().is_empty()) =>
            {
                None
            }
            _ => {
                return Err(Code::Invalid.because(
                    "a put or a set needs `fields`, only a put in a space without fields can have \
                     `text` instead, and only a set can have `expected`",
                ));
            }
        };

        if let Some(value) = &value {
            check_types(space, &first, value.as_bytes())?;
        }
        let changes = &mut self.terms.transaction.changes;
        changes.push((first, value.map(Bytes::from)));
        Ok(())
    }
}

/// Fails unless `value` has the declared fields. The members cannot check that in every space.
pub(crate) fn check_types(space: &Space, key: &[u8], value: &[u8]) -> Result<(), Problem> {
    if space.fields.is_empty() {
        return Ok(());
    }

    let checked = space.check_input(key, value);
    checked.map_err(|mismatch| {
        Code::Rule
            .because(mismatch.message)
            .at_field(mismatch.field)
    })
}

/// Returns `terms` with the name of the `person` who acts.
pub(crate) fn signed_by(mut terms: Update, person: &str) -> Result<Update, Problem> {
    let named = terms.transaction.with_person(person);
    terms.transaction = named.map_err(Problem::internal)?;
    Ok(terms)
}

pub(crate) fn terms_of(agreement: &Agreement) -> Update {
    let update = agreement.update.clone();
    update.unwrap_or_else(|| agreement.transaction.clone().into())
}

/// Returns the terms of `proposal` without its title.
pub(crate) fn proposed_terms(proposal: &Proposal) -> Update {
    let update = proposal.update.clone();
    let mut terms = update.unwrap_or_else(|| proposal.transaction.clone().into());
    terms.transaction = terms.transaction.without_title();
    terms
}

pub(crate) fn encode(operation: &Operation) -> Result<Bytes, Problem> {
    match operation.to_bytes() {
        Ok(bytes) => Ok(bytes.into()),
        Err(error) => Err(Code::Invalid.because(error)),
    }
}

/// Parses the fields of a change. If it `may_remove`, it can set a former field to `null`.
fn object(
    raw: Option<&RawValue>,
    space: &Space,
    may_remove: bool,
) -> Result<Option<Json>, Problem> {
    let Some(raw) = raw else {
        return Ok(None);
    };
    let Some(mut object) = Json::parse_object(raw.get().as_bytes()) else {
        return Err(Code::Invalid.because("fields must be an object that names each of them once"));
    };

    if !space.fields.is_empty()
        && let Some(name) = object.unknown_field(&space.fields, may_remove)
    {
        let problem = Code::Rule.because(format!("'{}' has no field '{name}'", space.name));
        return Err(problem.at_field(Some(name.to_owned())));
    }

    object.restore_numbers(&space.fields);

    // A repetition may have the fields in another order, but must sign the same bytes.
    Ok(Some(object.into_sorted()))
}

/// Returns the key of a record, or only its prefix if the rulebook has yet to fill in a part.
fn key_from_fields(space: &Space, fields: Option<&Json>) -> Result<Bytes, Problem> {
    let Some(template) = &space.key else {
        return Err(Code::Invalid.because("the change needs a key"));
    };

    let text = |name: &str| Some(fields?.get(name)?.text()?.to_owned());
    let is_derived = |name: &str| {
        space
            .field(name)
            .is_some_and(|field| field.derivation.is_some())
    };
    if let Some(name) = template
        .fields()
        .find(|name| text(name).is_none() && !is_derived(name))
    {
        let problem = Code::Rule.because(format!("{name} must be given"));
        return Err(problem.at_field(Some(name.to_owned())));
    }
    Ok(template.build(text).unwrap_or_else(|| space.prefix.clone()))
}
