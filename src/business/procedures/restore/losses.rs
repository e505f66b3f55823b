//! Finds out what a successor's founders could no longer read, change or finish.
//!
//! Spaces belong to names, but confidential values are encrypted to keys, and an agreement holds
//! only while its signers' keys keep their names. A founder therefore needs both its old name and
//! its old identity key.

use std::collections::BTreeSet;

use consortium_application::Reader;
use consortium_crypto::Digest;
use consortium_procedures::restore::{Loss, Succession};
use consortium_records::{
    Agreement, Closing, ConfidentialSpace, FieldSpace, Phase, Space, Who, catalog, closed,
    digest_in, is_for_fields, without_epoch,
};

/// A change of the founders, as it affects the state of `records`.
pub(super) struct Records<'a>(pub(super) &'a Succession<'a>);

impl Records<'_> {
    /// Lists the losses in the `state` of `records`. `missing` has the salted digests of the
    /// proposed values that the source lacks.
    pub(super) fn losses(&self, state: &dyn Reader, missing: &BTreeSet<Digest>) -> Vec<Loss> {
        let mut all = Vec::new();
        for agreement in catalog::open_agreements(state) {
            let loss = self.of_agreement(&agreement);
            all.extend(loss.or_else(|| of_proposed_values(&agreement, missing)));
        }

        all.extend(catalog::spaces(state).filter_map(|space| self.of_owner(&space)));
        all.extend(catalog::confidential_spaces(state).filter_map(|space| self.of_readers(&space)));
        all.extend(catalog::spaces(state).filter_map(|space| self.of_rules(state, &space)));

        if let Some(source) = closed::Source::of(state) {
            let closings = source.closings();
            all.extend(closings.iter().filter_map(|closing| self.of_book(closing)));
        }
        all
    }

    fn of_owner(&self, space: &Space) -> Option<Loss> {
        space.owner.member()?;
        if is_for_fields(&space.prefix) {
            return None;
        }

        let absent = space
            .owner
            .accounts()
            .filter(|account| !self.0.is_founder(account));
        let prefix = (self.0.show)(&space.prefix);
        let absent = joined(absent)?;

        let what = format!(
            "the space {prefix} loses its owner {absent}, until a member of that name joins or the \
             members vote for another owner"
        );
        Some(Loss::of_founders("owner", prefix, what))
    }

    fn of_readers(&self, space: &ConfidentialSpace) -> Option<Loss> {
        let readers = space
            .readers
            .iter()
            .map(|(key, reader)| (reader.who.to_string(), key));
        let (kept, lost): (Vec<_>, Vec<_>) =
            readers.partition(|(name, key)| self.0.keeps(name, key));
        let prefix = (self.0.show)(&space.prefix);
        let lost = joined(lost.iter().map(|(name, _)| name.as_str()))?;

        let is_company_list =
            is_for_fields(&space.prefix) && FieldSpace::of(&space.prefix).is_none();
        if kept.is_empty() && !is_company_list {
            let what = format!(
                "the confidential space {prefix} loses its last reader: only the old keys of \
                 {lost} can decrypt it"
            );
            return Some(Loss::of_founders("unreadable", prefix, what));
        }

        // The writers of private fields correct their readers by themselves.
        if space.is_removed || is_for_fields(&space.prefix) {
            return None;
        }

        let what = format!(
            "the confidential space {prefix} accepts no writes until {lost} is back with its old \
             key, or an owner that still has its own key runs `consortium space repair`"
        );
        Some(Loss::of_founders("reader", prefix, what))
    }

    fn of_rules(&self, state: &dyn Reader, space: &Space) -> Option<Loss> {
        let set = catalog::rules(state, &space.prefix)?.compile()?;
        let affected = set.rules().iter().filter(|rule| rule.uses_height());
        let messages = Vec::from_iter(affected.map(|rule| format!("{:?}", rule.message())));
        let messages = joined(messages.iter().map(String::as_str))?;

        let prefix = (self.0.show)(&space.prefix);
        let what = format!(
            "the space {prefix} has rules that use `height`, which starts at 0 again, so they can \
             decide differently: {messages}"
        );
        Some(Loss::regardless("rule", prefix, what))
    }

    fn of_book(&self, closing: &Closing) -> Option<Loss> {
        // Until dropping begins, the state has the entries.
        if closing.phase < Phase::Dropping {
            return None;
        }

        let mut copies = Vec::new();
        for confirmation in &closing.confirmations {
            let Some(location) = &confirmation.location else {
                continue;
            };
            if self.0.is_founder(&confirmation.member) {
                return None;
            }
            copies.push(format!("{} at {location:?}", confirmation.member));
        }

        let prefix = (self.0.show)(&closing.prefix);
        let known = match joined(copies.iter().map(String::as_str)) {
            Some(copies) => format!("Get a copy from {copies}"),
            None => "The ledger knows of no copy".to_owned(),
        };
        let what = format!("no founder keeps the book of the closed prefix {prefix}. {known}");
        Some(Loss::of_founders("book", prefix, what))
    }

    fn of_agreement(&self, agreement: &Agreement) -> Option<Loss> {
        let proposer = agreement.proposer.signer.as_deref();
        let proposer = proposer.filter(|name| !self.0.keeps(name, &agreement.proposer.client));
        let parties = agreement
            .parties
            .iter()
            .map(|party| &party.who)
            .filter_map(Who::member);
        let parties = parties.filter(|name| !self.0.is_founder(name));

        let id = agreement.id;
        let absent = joined(proposer.into_iter().chain(parties))?;
        let what = format!("the open agreement {id} cannot execute, because it loses {absent}");
        Some(Loss::of_founders("agreement", id.to_string(), what))
    }
}

/// Returns a loss if `agreement` proposes one of the `missing` values.
fn of_proposed_values(agreement: &Agreement, missing: &BTreeSet<Digest>) -> Option<Loss> {
    let changes = agreement.ordinary_terms().changes.iter();
    let mut digests = changes.filter_map(|(_, value)| digest_in(without_epoch(value.as_deref()?)));
    if !digests.any(|digest| missing.contains(&digest)) {
        return None;
    }

    let id = agreement.id;
    let what = format!(
        "the open agreement {id} cannot be accepted, because a forgettable value that it proposes \
         is missing. Propose it again, or restore from another archive or a member's directory"
    );
    Some(Loss::of_founders("agreement", id.to_string(), what))
}

/// Lists `names` with commas, or returns `None` if there are none.
fn joined<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    Some(Vec::from_iter(names).join(", ")).filter(|text| !text.is_empty())
}
