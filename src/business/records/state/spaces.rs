//! The index of all spaces, which is kept in memory and changed together with their rows.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::read::ReadError;
use consortium_blocks::{Feature, LedgerRules};
use consortium_confidential::PRIVATE;

use super::closing_requests::ClosingRequests;
use super::closings::Closings;
use super::counters::Tally;
use super::draft::Draft;
use super::eras::Eras;
use super::readers::ConfidentialSpaces;
use super::rule_sets::RuleSets;
use super::totals::Totals;
use crate::encoding::declarations::Declarations;
use crate::encoding::form::FormError;
use crate::encoding::paid::{Paid, Stamp};
use crate::encoding::rows::{self, APPROVALS, CONFIDENTIAL, Head, PAYER, RULE_SET, SPACE, Version};
use crate::encoding::space::Space;
use crate::merkle::tree::Tree;

/// The limit on the number of spaces in a ledger. Below format 3, creating another fails with
/// `Full`. From format 3, it is divided between the members.
pub const SPACES_MAX: usize = 16_384;

/// All spaces, and the accounts to which they are charged. Cloning it takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spaces {
    by_prefix: Arc<BTreeMap<Bytes, Arc<Space>>>,
    /// The accounts that continue to pay for spaces that they handed over, until the new owners
    /// accept them. Otherwise a member could use up another member's share with unwanted spaces.
    payers: Arc<BTreeMap<Bytes, Arc<str>>>,
    /// How many of the spaces have private fields.
    with_private_fields: usize,
    /// How many of the spaces are confidential, forgettable or have private fields.
    protected: usize,
    pub(crate) counts: Tally,
    pub(crate) closings: Closings,
    pub(crate) requests: ClosingRequests,
    pub(crate) ruled: RuleSets,
    pub(crate) confidential: ConfidentialSpaces,
    /// The declarations of the rulebook in effect, if it has edition 2.
    pub(crate) declarations: Option<Declarations>,
    pub(crate) eras: Eras,
    pub(crate) totals: Totals,
}

impl Draft {
    /// Like [`Draft::write`], for a key that has its space's retention and counts in its totals.
    pub(crate) fn change(
        &mut self,
        key: &[u8],
        spaces: &Spaces,
        head: Option<Head>,
        next: Version,
        value: Option<&[u8]>,
    ) {
        let old = head.as_ref().and_then(|head| head.version.value.as_deref());
        self.count_change(&spaces.totals, key, old, value, &next);
        self.write(key, spaces.of(key), head, next, value);
    }
}

fn is_protected(space: &Space) -> bool {
    space.rules.restricts_plain_text() || space.prefix.starts_with(PRIVATE.as_bytes())
}

impl Spaces {
    pub(crate) fn len(&self) -> usize {
        self.by_prefix.len()
    }

    /// Returns whether any space has private fields.
    pub(crate) fn have_private_fields(&self) -> bool {
        self.with_private_fields > 0
    }

    /// Returns whether a value needs a space. A secret with a mistyped key would otherwise be
    /// public, so even a scratch pad requires one as soon as it has anything to protect.
    pub(crate) fn are_required(&self, rules: LedgerRules, is_scratch_pad: bool) -> bool {
        self.declarations.is_some()
            || rules.has(Feature::RequiredSpaces) && (!is_scratch_pad || self.protected > 0)
    }

    /// Returns the space that contains `key`.
    pub(crate) fn of(&self, key: &[u8]) -> Option<&Space> {
        let space = self.last_up_to(key)?;
        key.starts_with(&space.prefix).then_some(space)
    }

    /// Returns the last space whose prefix is not above `key`.
    pub(crate) fn last_up_to(&self, key: &[u8]) -> Option<&Space> {
        let mut below = self.by_prefix.range::<[u8], _>((Unbounded, Included(key)));
        below.next_back().map(|(_, space)| &**space)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Space> {
        self.by_prefix.values().map(Arc::as_ref)
    }

    /// Returns the space with exactly this prefix.
    pub(crate) fn at(&self, prefix: &[u8]) -> Option<&Space> {
        self.by_prefix.get(prefix).map(Arc::as_ref)
    }

    /// Returns the first space whose prefix is not below `from`.
    pub(crate) fn first_from(&self, from: &[u8]) -> Option<&Space> {
        let mut above = self.by_prefix.range::<[u8], _>((Included(from), Unbounded));
        above.next().map(|(_, space)| &**space)
    }

    /// Returns a space that overlaps `prefix`.
    pub(crate) fn overlapping(&self, prefix: &[u8]) -> Option<&Space> {
        let within = self
            .first_from(prefix)
            .filter(|space| space.prefix.starts_with(prefix));
        self.of(prefix).or(within)
    }

    /// Returns the account that pays for the space at `prefix` although it has handed it over.
    pub(crate) fn unaccepted_payer(&self, prefix: &[u8]) -> Option<&str> {
        self.payers.get(prefix).map(Arc::as_ref)
    }

    /// Returns the account to which `space` is charged.
    pub(crate) fn payer<'a>(&'a self, space: &'a Space) -> &'a str {
        self.unaccepted_payer(&space.prefix)
            .unwrap_or(space.first_account())
    }

    /// Adds a space without changing any row. `payer` is its [`Spaces::unaccepted_payer`].
    pub(crate) fn insert(&mut self, space: Space, payer: Option<String>) {
        self.counts
            .add(payer.as_deref().unwrap_or(space.first_account()), 1);
        if let Some(payer) = payer {
            Arc::make_mut(&mut self.payers).insert(space.prefix.clone(), payer.into());
        }
        self.with_private_fields += usize::from(space.rules.has_private_fields());
        self.protected += usize::from(is_protected(&space));
        Arc::make_mut(&mut self.by_prefix).insert(space.prefix.clone(), Arc::new(space));
    }

    /// Adds or replaces a space and its rows.
    pub(crate) fn store(&mut self, draft: &mut Draft, space: Space, payer: Option<String>) {
        let before = self.at(&space.prefix);
        if before.is_none() && draft.has(Feature::SpaceSerials) {
            draft.add_serial(&space.prefix);
            draft.mark_intact(&space.prefix);
        }
        if before.is_some_and(|before| before.owner.is_joint() && before.owner != space.owner) {
            self.ruled.on_new_owner(draft, &space);
        }
        if before.is_some_and(|before| before.owner != space.owner) {
            self.requests.remove_overlapping(draft, &space.prefix);
        }

        self.take_out(draft, &space.prefix);
        draft.set(rows::row(SPACE, &space.prefix), Some(space.to_body()));
        if let Some(payer) = &payer {
            draft.set(rows::row(PAYER, &space.prefix), Some(payer.clone().into()));
        }
        self.insert(space, payer);
    }

    /// Reads the declarations of all rulebooks, and the progress of the totals in effect.
    pub(crate) fn load_declarations(&mut self, tree: &Tree) -> Result<(), ReadError> {
        self.eras = Eras::load(tree)?;
        self.declarations = self.eras.newest().cloned();
        if let Some(declarations) = &self.declarations {
            self.totals = Totals::load(declarations.totals(), tree)?;
        }
        Ok(())
    }

    /// Takes note of a paid row that was loaded or written.
    pub(crate) fn load_paid(&mut self, paid: &Paid) -> Result<(), FormError> {
        match paid.row.first() {
            Some(&RULE_SET) => self.ruled.load(paid),
            Some(&CONFIDENTIAL) => self.confidential.load(paid),
            _ => Ok(()),
        }
    }

    /// Removes a space and its rows. Its entries stay. `by` says who removes it.
    pub(crate) fn remove(&mut self, draft: &mut Draft, prefix: &[u8], by: &Stamp) {
        if let Some(space) = self.by_prefix.get(prefix) {
            self.ruled.on_remove(draft, space, by);
            self.confidential.on_remove(draft, space);
            if draft.has(Feature::SpaceSerials) {
                draft.remove_serial(prefix);
                draft.end_intact(prefix);
            }
        }

        self.requests.remove_overlapping(draft, prefix);
        self.take_out(draft, prefix);
        draft.set(rows::row(SPACE, prefix), None);
        if draft.has(Feature::ExpiringMarkers) {
            // The space's region joins those on both sides of it.
            draft.merge_ranges(prefix, self);
        }
    }

    /// Forgets the space at `prefix`, its payer, and the changes that its owners have asked for.
    fn take_out(&mut self, draft: &mut Draft, prefix: &[u8]) {
        let Some(space) = Arc::make_mut(&mut self.by_prefix).remove(prefix) else {
            return;
        };

        self.with_private_fields -= usize::from(space.rules.has_private_fields());
        self.protected -= usize::from(is_protected(&space));
        let payer = Arc::make_mut(&mut self.payers).remove(prefix);
        self.counts
            .subtract(payer.as_deref().unwrap_or(space.first_account()), 1);

        if payer.is_some() {
            draft.set(rows::row(PAYER, prefix), None);
        }
        if space.owner.is_joint() {
            draft.set(rows::row(APPROVALS, prefix), None);
        }
    }
}
