//! Finds out what a successor's founders could no longer read, change or finish.
//!
//! Spaces belong to names, but confidential values are encrypted to keys, and an agreement holds
//! only while its signers' keys keep their names. A founder therefore needs both its old name and
//! its old identity key. A named client counts as present if its member is a founder, because that
//! member can name it again.

use std::collections::BTreeMap;

use consortium_application::Reader;
use consortium_application::records::{Agreement, ConfidentialSpace, Space, Who, catalog};
use consortium_crypto::PublicKey;
use consortium_membership::register::Register;
use serde::Serialize;

/// Something that does not continue on the successor.
#[derive(Clone, Debug, Serialize)]
pub struct Loss {
    kind: Kind,
    /// The prefix of a space, the id of an agreement, or the name of a member.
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

    /// Lists the losses. `state` is that of `records`, or `None` for another application.
    pub(super) fn losses(&self, state: Option<&dyn Reader>) -> Vec<Loss> {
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

        if let Some(state) = state {
            all.extend(
                catalog::open_agreements(state)
                    .filter_map(|agreement| self.of_agreement(&agreement)),
            );
            all.extend(catalog::spaces(state).filter_map(|space| self.of_owner(&space)));
            all.extend(
                catalog::confidential_spaces(state).filter_map(|space| self.of_readers(&space)),
            );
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

        if kept.is_empty() {
            let what = format!(
                "the confidential space {prefix} loses its last reader: only the old keys of \
                 {lost} can decrypt it"
            );
            return Some(Kind::Unreadable.of(prefix, what));
        }

        if space.is_removed {
            return None;
        }

        let what = format!(
            "the confidential space {prefix} accepts no writes until {lost} is back with its old \
             key, or an owner that still has its own key runs `consortium space repair`"
        );
        Some(Kind::Reader.of(prefix, what))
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

/// Lists `names` with commas, or returns `None` if there are none.
fn joined<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    Some(Vec::from_iter(names).join(", ")).filter(|text| !text.is_empty())
}
