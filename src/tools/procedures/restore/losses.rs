//! Finds out what a successor's founders could no longer read, change or finish.
//!
//! Spaces belong to names, but confidential values are encrypted to keys, and an agreement holds
//! only while its signers' keys keep their names. A founder therefore needs both its old name and
//! its old identity key. A named client counts as present if its member is a founder, because that
//! member can name it again.

use std::collections::{BTreeMap, BTreeSet};

use consortium_application::Reader;
use consortium_crypto::{Digest, PublicKey};
use consortium_membership::register::Register;
use consortium_records::{
    Agreement, Closing, ConfidentialSpace, FieldSpace, Phase, Space, Who, catalog, closed,
    digest_in, is_for_fields, without_epoch,
};
use serde::Serialize;

/// Something that does not continue on the successor.
#[derive(Clone, Debug, Serialize)]
pub struct Loss {
    kind: Kind,
    /// A prefix, the id of an agreement, the name of a member, or a damaged file.
    subject: String,
    pub what: String,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Unreadable,
    Reader,
    Owner,
    Agreement,
    Name,
    Share,
    Rule,
    Book,
    Value,
}

impl Loss {
    /// Describes the loss of the forgettable value in the damaged `file`.
    pub(super) fn of_value(file: &str) -> Self {
        let what = format!(
            "{file} is damaged, so the successor lacks this one forgettable value. To keep it, \
             restore from another archive or from a member's directory"
        );
        Kind::Value.of(file, what)
    }

    /// Returns whether other founders would avoid this loss.
    pub fn depends_on_founders(&self) -> bool {
        !matches!(self.kind, Kind::Share | Kind::Rule | Kind::Value)
    }
}

impl Kind {
    fn of(self, subject: impl Into<String>, what: String) -> Loss {
        Loss {
            kind: self,
            subject: subject.into(),
            what,
        }
    }
}

/// The names and keys of the old ledger and of its successor.
pub(super) struct Succession<'a> {
    register: &'a Register,
    old: BTreeMap<String, PublicKey>,
    /// A founder has no identity here if its keys will be new.
    founders: BTreeMap<String, Option<PublicKey>>,
    show: fn(&[u8]) -> String,
}

impl<'a> Succession<'a> {
    pub(super) fn new(
        register: &'a Register,
        founders: BTreeMap<String, Option<PublicKey>>,
        show: fn(&[u8]) -> String,
    ) -> Self {
        let named = register.named().into_iter();
        let old = named.filter_map(|named| Some((named.signer.name()?, *named.signer.key()?)));
        Self {
            register,
            old: old.collect(),
            founders,
            show,
        }
    }

    /// Lists the losses in the membership list.
    pub(super) fn of_members(&self) -> Vec<Loss> {
        let founders = self.founders.iter();
        let mut all =
            Vec::from_iter(founders.filter_map(|(name, key)| self.of_founder(name, *key)));

        for (resource, account, share) in self.register.shares().iter() {
            let resource = resource.name();
            let who = if account.is_empty() {
                "unnamed keys"
            } else {
                account
            };
            let what = format!(
                "the share of {resource} for {who} returns from {share} to its default, until the \
                 members vote for it again"
            );
            all.push(Kind::Share.of(account, what));
        }
        all
    }

    /// Lists the losses in the `state` of `records`. `missing` has the salted digests of the
    /// proposed values that the source lacks.
    pub(super) fn of_records(&self, state: &dyn Reader, missing: &BTreeSet<Digest>) -> Vec<Loss> {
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

    /// Returns whether `key` has `name` on the successor, or can get it from a founder.
    fn keeps(&self, name: &str, key: &PublicKey) -> bool {
        match name.split_once('/') {
            Some((member, _)) => {
                self.founders.contains_key(member) && self.old.get(name) == Some(key)
            }
            None => self.founders.get(name) == Some(&Some(*key)),
        }
    }

    fn of_founder(&self, name: &str, key: Option<PublicKey>) -> Option<Loss> {
        let what = match self.old.iter().find(|(_, old)| Some(**old) == key) {
            Some((old, _)) if old == name => return None,
            Some((old, _)) => format!(
                "the founder {name} has the identity of {old}, and keeps its rights only under \
                 that name"
            ),
            None if self.old.contains_key(name) => format!(
                "the founder {name} gets the rights of that name, but has another identity key \
                 than on the old ledger"
            ),
            None => return None,
        };
        Some(Kind::Name.of(name, what))
    }

    fn of_owner(&self, space: &Space) -> Option<Loss> {
        space.owner.member()?;
        if is_for_fields(&space.prefix) {
            return None;
        }

        let absent = space
            .owner
            .accounts()
            .filter(|account| !self.founders.contains_key(*account));
        let prefix = (self.show)(&space.prefix);
        let absent = joined(absent)?;

        let what = format!(
            "the space {prefix} loses its owner {absent}, until a member of that name joins or the \
             members vote for another owner"
        );
        Some(Kind::Owner.of(prefix, what))
    }

    fn of_readers(&self, space: &ConfidentialSpace) -> Option<Loss> {
        let readers = space
            .readers
            .iter()
            .map(|(key, reader)| (reader.who.to_string(), key));
        let (kept, lost): (Vec<_>, Vec<_>) = readers.partition(|(name, key)| self.keeps(name, key));
        let prefix = (self.show)(&space.prefix);
        let lost = joined(lost.iter().map(|(name, _)| name.as_str()))?;

        let is_company_list =
            is_for_fields(&space.prefix) && FieldSpace::of(&space.prefix).is_none();
        if kept.is_empty() && !is_company_list {
            let what = format!(
                "the confidential space {prefix} loses its last reader: only the old keys of \
                 {lost} can decrypt it"
            );
            return Some(Kind::Unreadable.of(prefix, what));
        }

        // The writers of private fields correct their readers by themselves.
        if space.is_removed || is_for_fields(&space.prefix) {
            return None;
        }

        let what = format!(
            "the confidential space {prefix} accepts no writes until {lost} is back with its old \
             key, or an owner that still has its own key runs `consortium space repair`"
        );
        Some(Kind::Reader.of(prefix, what))
    }

    fn of_rules(&self, state: &dyn Reader, space: &Space) -> Option<Loss> {
        let set = catalog::rules(state, &space.prefix)?.compile()?;
        let affected = set.rules().iter().filter(|rule| rule.uses_height());
        let messages = Vec::from_iter(affected.map(|rule| format!("{:?}", rule.message())));
        let messages = joined(messages.iter().map(String::as_str))?;

        let prefix = (self.show)(&space.prefix);
        let what = format!(
            "the space {prefix} has rules that use `height`, which starts at 0 again, so they can \
             decide differently: {messages}"
        );
        Some(Kind::Rule.of(prefix, what))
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
            if self.founders.contains_key(&confirmation.member) {
                return None;
            }
            copies.push(format!("{} at {location:?}", confirmation.member));
        }

        let prefix = (self.show)(&closing.prefix);
        let known = match joined(copies.iter().map(String::as_str)) {
            Some(copies) => format!("Get a copy from {copies}"),
            None => "The ledger knows of no copy".to_owned(),
        };
        let what = format!("no founder keeps the book of the closed prefix {prefix}. {known}");
        Some(Kind::Book.of(prefix, what))
    }

    fn of_agreement(&self, agreement: &Agreement) -> Option<Loss> {
        let proposer = agreement.proposer.signer.as_deref();
        let proposer = proposer.filter(|name| !self.keeps(name, &agreement.proposer.client));
        let parties = agreement
            .parties
            .iter()
            .map(|party| &party.who)
            .filter_map(Who::member);
        let parties = parties.filter(|name| !self.founders.contains_key(*name));

        let id = agreement.id;
        let absent = joined(proposer.into_iter().chain(parties))?;
        let what = format!("the open agreement {id} cannot execute, because it loses {absent}");
        Some(Kind::Agreement.of(id.to_string(), what))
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
    Some(Kind::Agreement.of(id.to_string(), what))
}

/// Lists `names` with commas, or returns `None` if there are none.
fn joined<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    Some(Vec::from_iter(names).join(", ")).filter(|text| !text.is_empty())
}
