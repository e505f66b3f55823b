//! Everything that a rulebook declares about one space, with its canonical encoding.
//!
//! The same type describes a space that exists, so a plan is a comparison of two such values. The
//! ledger and the clients that show a plan share that comparison.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::read::{Cursor, ReadError, cursor_over};
use consortium_confidential::{Names, PRIVATE};
use consortium_rules::RuleSet;

use super::form::{FormError, copy, read_flag, read_some};
use super::reader_rows::ConfidentialSpace;
use super::rows::first_segment;
use super::rule_rows::STORED_RULE_SET;
use super::space::{PREFIX, Rules, Space, Who};

/// The owner, settings, business rules and readers of a space.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceTerms {
    /// The prefix, of 1 to 1024 bytes.
    pub prefix: Bytes,
    /// The owner.
    pub owner: Who,
    /// Who may write, and how entries change and are retained.
    pub settings: Rules,
    /// The business rules, in the form of [`RuleSet::to_bytes`].
    pub rule_set: Bytes,
    /// The readers, if the space is confidential.
    pub readers: Option<BTreeSet<Who>>,
    /// Whether a confidential space hides the names of its keys.
    pub hides_keys: bool,
}

impl SpaceTerms {
    /// Describes a space that has neither business rules nor readers.
    pub fn new(prefix: Bytes, owner: Who, settings: Rules) -> Self {
        Self {
            prefix,
            owner,
            settings,
            rule_set: RuleSet::default().to_bytes().into(),
            readers: None,
            hides_keys: false,
        }
    }

    /// Describes a space that exists.
    pub fn of(
        space: &Space,
        rule_set: Option<Bytes>,
        confidential: Option<&ConfidentialSpace>,
    ) -> Self {
        let prefix = space.prefix.clone();
        let mut terms = Self::new(prefix, space.owner.clone(), space.rules.clone());
        if let Some(rule_set) = rule_set {
            terms.rule_set = rule_set;
        }

        if let Some(confidential) = confidential {
            let readers = confidential.readers.values();
            terms.readers = Some(readers.map(|reader| reader.who.clone()).collect());
            terms.hides_keys = confidential.names == Names::Hidden;
        }
        terms
    }

    /// Returns the space without its business rules and readers.
    pub fn space(&self) -> Space {
        Space {
            prefix: self.prefix.clone(),
            owner: self.owner.clone(),
            rules: self.settings.clone(),
        }
    }

    /// Returns the members that own the space, or whose client does.
    pub fn owning_members(&self) -> impl Iterator<Item = &str> {
        let owner = self.owner.member().into_iter();
        owner.flat_map(|names| names.split(','))
    }

    /// Returns the members that own, write or read the space, themselves or through a client.
    pub fn named_members(&self) -> BTreeSet<&str> {
        let readers = self.readers.iter().flatten();
        let users = self.settings.actual_writers().chain(readers);
        let users = users.filter_map(Who::member);
        self.owning_members().chain(users).collect()
    }

    /// Returns whether the space has any business rule.
    pub fn has_rules(&self) -> bool {
        self.rule_set != RuleSet::default().to_bytes()
    }

    /// Returns whether the terms differ from `current` in a setting that a space keeps for life.
    /// The space must then be removed and created again.
    pub fn replaces(&self, current: &Self) -> bool {
        self.settings.is_forgettable != current.settings.is_forgettable
            || self.hides_keys != current.hides_keys
            || self.readers.is_some() != current.readers.is_some()
    }

    /// Returns whether entries could change in more ways, or would keep less history, than under
    /// `current`.
    pub fn loosens(&self, current: &Self) -> bool {
        self.settings.is_looser_than(&current.settings)
    }

    /// Returns whether a business rule of `current` would be removed or changed.
    pub fn weakens(&self, current: &Self) -> bool {
        match (
            stored_rules(&self.rule_set),
            stored_rules(&current.rule_set),
        ) {
            (Ok(new), Ok(old)) => !new.is_superset(&old),
            _ => true,
        }
    }

    /// Returns whether reaching these terms from `current` needs new secrets, because it creates a
    /// confidential space or changes its readers.
    pub fn needs_secrets(&self, current: Option<&Self>) -> bool {
        let is_unchanged = current
            .is_some_and(|current| current.readers == self.readers && !self.replaces(current));
        self.readers.is_some() && !is_unchanged
    }

    /// Returns the member whose approval must carry the new secrets, if any are needed and an
    /// owner's identity key can make them.
    pub fn key_holder<'a>(&'a self, current: Option<&'a Self>) -> Option<&'a str> {
        if !self.needs_secrets(current) {
            return None;
        }

        let reads = |terms: &Self, member: &str| {
            let identity = Who::Member(member.to_owned());
            terms.readers.iter().flatten().any(|who| *who == identity)
        };
        match current {
            Some(current) if !self.replaces(current) => {
                let mut owners = current.owning_members();
                owners.find(|member| reads(current, member) && reads(self, member))
            }
            _ => self.creator().filter(|member| reads(self, member)),
        }
    }

    /// Returns the owner that creates the space. A prefix can be reserved for one of the joint
    /// owners, and only that one can then create it.
    pub(crate) fn creator(&self) -> Option<&str> {
        let prefix = &self.prefix[..];
        let reserved_for = first_segment(prefix.strip_prefix(PRIVATE.as_bytes()).unwrap_or(prefix));

        let mut owners = self.owning_members();
        let reserving = owners.find(|member| Some(*member) == reserved_for);
        reserving.or_else(|| self.owning_members().next())
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        PREFIX.write(&self.prefix, out)?;
        self.owner.write(out)?;
        self.settings.write(out)?;
        STORED_RULE_SET.write(&self.rule_set, out)?;

        out.push(self.readers.is_some().into());
        if let Some(readers) = &self.readers {
            Who::write_all(readers, out)?;
            out.push(self.hides_keys.into());
        }
        Ok(())
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let prefix = copy(cursor, PREFIX)?;
        let owner = Who::read(cursor)?;
        let settings = Rules::read(cursor)?;
        let rule_set = copy(cursor, STORED_RULE_SET)?;
        let readers = read_some(cursor, Who::read_all)?;
        let hides_keys = readers.is_some() && read_flag(cursor)?;

        Ok(Self {
            prefix,
            owner,
            settings,
            rule_set,
            readers,
            hides_keys,
        })
    }
}

/// Returns the message and the expression of each rule in a stored set. Unlike compiling the set,
/// this is cheap enough to need no metering.
fn stored_rules(rule_set: &[u8]) -> Result<BTreeSet<[&[u8]; 2]>, ReadError> {
    let mut cursor = cursor_over(rule_set);
    let [_language, count] = cursor.array()?;

    let mut rules = BTreeSet::new();
    for _ in 0..count {
        let length = cursor.u8()?;
        let message = cursor.take(length.into())?;
        let length = cursor.u16()?;
        rules.insert([message, cursor.take(length.into())?]);
    }
    Ok(rules)
}
