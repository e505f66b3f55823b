//! Finds the record, the companies and the amount that stand for an agreement in a list.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_client::confidential::is_private;
use consortium_rulebook::Space;
use consortium_sheets::Json;

use super::case::Case;
use crate::api::Subject;
use crate::erasure::has_erasable_values;
use crate::inbox::amount_of;
use crate::mirror::Mirror;
use crate::spaces::{ActiveRulebook, is_keyless};

/// Takes the place of a number that a draft's key gets only when it is signed.
const UNASSIGNED: &str = "…";

/// The part of a [`Subject`] that follows from the terms, and therefore never changes.
#[derive(Default)]
pub(super) struct Topic {
    stated: Subject,
    /// The record whose present amount applies, because the terms leave that as it is.
    amount_key: Option<Bytes>,
    /// Whether only the readers of the record's space know its key.
    pub(super) is_key_private: bool,
    is_key_erasable: bool,
    is_amount_erasable: bool,
}

impl Topic {
    /// Chooses the only record that has an amount, or else the first one.
    pub(super) fn of(case: &Case, own_company: &str, rulebook: &ActiveRulebook) -> Self {
        let agreement = case.opened.as_ref().unwrap_or(&case.sealed);
        let names = agreement.parties.iter().map(|party| party.who.to_string());
        let names = names.chain(agreement.proposer.signer.clone());
        let mut parties =
            BTreeSet::from_iter(names.filter_map(|name| name.split('/').next().map(str::to_owned)));
        parties.remove(own_company);

        let mut changes = agreement.outline().into_owned().changes;
        if case.opened.is_err() {
            changes.retain(|(key, _)| {
                rulebook
                    .space_of(key)
                    .is_some_and(|space| !space.hides_keys)
            });
        }
        let mut priced = Vec::from_iter(&changes);
        priced.retain(|(key, _)| {
            rulebook
                .space_of(key)
                .is_some_and(|space| space.amount.is_some())
        });
        let has_amount = priced.len() == 1 && case.opened.is_ok();

        let mut topic = Self::default();
        topic.stated.parties = parties;
        let Some((key, value)) = priced.pop().or(changes.first()) else {
            return topic;
        };
        topic.stated.more_records = changes.len() - 1;

        let Some(space) = rulebook.space_of(key) else {
            topic.stated.key = Some(rulebook.short_key(key));
            topic.is_key_private = is_private(key);
            topic.is_key_erasable = topic.is_key_private;
            return topic;
        };
        let fields = value.as_deref().and_then(Json::parse).unwrap_or_default();
        topic.stated.space = Some(space.name.clone());
        // A draft that has lost its terms names only the space.
        let short_key = rulebook.short_key(&future_key(space, key, &fields));
        topic.stated.key = (!short_key.is_empty()).then_some(short_key);
        topic.is_key_private = space.hides_keys;
        topic.is_key_erasable = space.hides_keys && space.settings.is_forgettable;

        if has_amount && let Some(field) = space.amount.as_ref().and_then(|name| space.field(name))
        {
            topic.stated.amount = amount_of(space, |name| fields.get(name));
            topic.is_amount_erasable = field.is_erasable || space.settings.is_forgettable;

            // A partner's whole record could have an amount that the desk cannot read.
            let is_kept = agreement.ordinary_terms().changes.is_empty() || case.draft.is_some();
            if is_kept && fields.get(&field.name).is_none() {
                topic.amount_key = Some(key.clone());
            }
        }
        topic
    }

    pub(super) fn subject(&self, mirror: &Mirror, rulebook: &ActiveRulebook) -> Subject {
        let mut subject = self.stated.clone();
        if let Some(key) = &self.amount_key
            && let Some(row) = mirror.last_known_row(key)
            && let Some(space) = rulebook.space_of(key)
        {
            subject.amount = amount_of(space, |name| row.fields()?.get(name));
        }
        subject
    }

    /// Like [`Topic::subject`], but has nothing that can be erased.
    pub(super) fn lasting_subject(&self, mirror: &Mirror, rulebook: &ActiveRulebook) -> Subject {
        let mut subject = self.subject(mirror, rulebook);
        if self.is_key_erasable {
            subject.key = None;
        }
        if self.is_amount_erasable {
            subject.amount = None;
        }
        subject
    }
}

/// Returns the title, unless it is a draft's and could quote a value that can be erased. That of an
/// agreement stays on the ledger anyway.
pub(super) fn lasting_title(case: &Case, rulebook: &ActiveRulebook) -> Option<String> {
    let mut spaces = case.spaces.iter().map(|name| rulebook.named(name));
    if case.draft.is_some() && spaces.any(|space| space.is_none_or(has_erasable_values)) {
        return None;
    }
    case.sealed.title().map(str::to_owned)
}

/// Returns as much of a new record's key as is known.
fn future_key(space: &Space, key: &Bytes, fields: &Json) -> Bytes {
    let part = |name: &str| {
        let text = fields.get(name).and_then(Json::text);
        Some(text.unwrap_or(UNASSIGNED).to_owned())
    };
    match &space.key {
        Some(template) if is_keyless(space, key) => template.build(part).unwrap_or_default(),
        Some(_) | None => key.clone(),
    }
}
