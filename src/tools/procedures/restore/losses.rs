//! Finds out which rights a successor's founders would lose.
//!
//! A founder needs both its old name and its old identity key to keep everything. A named client
//! counts as present if its member is a founder, because that member can name it again.

use std::collections::BTreeMap;
use std::io;

use consortium_crypto::PublicKey;
use consortium_membership::register::Register;
use consortium_offline::Legacy;
use consortium_offline::forgettable_successor::Origin;
use serde::Serialize;

/// Lists the losses in the application's state. The origin has the values outside that state.
pub type FindLosses = fn(&Succession<'_>, &Legacy, &Origin<'_>) -> io::Result<Vec<Loss>>;

/// Something that does not continue on the successor.
#[derive(Clone, Debug, Serialize)]
pub struct Loss {
    /// A word by which scripts recognise the kind of loss.
    kind: &'static str,
    /// The affected item, such as the name of a member or a damaged file.
    subject: String,
    pub what: String,
    #[serde(skip)]
    depends_on_founders: bool,
}

impl Loss {
    /// Returns a loss that other founders would avoid.
    pub fn of_founders(kind: &'static str, subject: impl Into<String>, what: String) -> Self {
        Self {
            depends_on_founders: true,
            ..Self::regardless(kind, subject, what)
        }
    }

    /// Returns a loss that occurs regardless of who the founders are.
    pub fn regardless(kind: &'static str, subject: impl Into<String>, what: String) -> Self {
        Self {
            kind,
            subject: subject.into(),
            what,
            depends_on_founders: false,
        }
    }

    /// Describes the loss of the forgettable value in the damaged `file`.
    pub(super) fn of_value(file: &str) -> Self {
        let what = format!(
            "{file} is damaged, so the successor lacks this one forgettable value. To keep it, \
             restore from another archive or from a member's directory"
        );
        Self::regardless("value", file, what)
    }

    /// Returns whether other founders would avoid this loss.
    pub fn depends_on_founders(&self) -> bool {
        self.depends_on_founders
    }
}

/// The names and keys of the old ledger and of its successor.
pub struct Succession<'a> {
    register: &'a Register,
    old: BTreeMap<String, PublicKey>,
    /// A founder has no identity here if its keys will be new.
    founders: BTreeMap<String, Option<PublicKey>>,
    /// Formats a key prefix in the description of a [`Loss`].
    pub show: fn(&[u8]) -> String,
}

impl<'a> Succession<'a> {
    pub(super) fn new(
        register: &'a Register,
        mut founders: BTreeMap<String, Option<PublicKey>>,
        show: fn(&[u8]) -> String,
    ) -> Self {
        // The partners continue like founders, unless a founder has the same name or key.
        let taken = Vec::from_iter(founders.values().flatten().copied());
        for (name, _) in register.sponsors().iter() {
            if let Some(key) = register.key_named(name, None)
                && !taken.contains(&key)
            {
                founders.entry(name.to_owned()).or_insert(Some(key));
            }
        }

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
            all.push(Loss::regardless("share", account, what));
        }
        all
    }

    pub fn is_founder(&self, name: &str) -> bool {
        self.founders.contains_key(name)
    }

    /// Returns whether `key` has `name` on the successor, or can get it from a founder.
    pub fn keeps(&self, name: &str, key: &PublicKey) -> bool {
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
        Some(Loss::of_founders("name", name, what))
    }
}
