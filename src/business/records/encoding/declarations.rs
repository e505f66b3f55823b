//! The spaces and fields that a rulebook of edition 2 declares, and the check of a value against
//! them. Clients run that check before they sign, and members before they order.
//!
//! A rejected write stays in its block, so a mistyped key or field must be stopped before it is
//! sent. Instead of guessing what the writer meant, the check refuses whatever is not declared.
//! `docs/reference/records.md` specifies the encoding.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::read::{Cursor, check_end, cursor_over};
use consortium_blocks::quota::UNNAMED;
use consortium_confidential::PRIVATE;

use super::declared_fields::{DeclaredFields, count};
use super::forgettable::digest_in;
use super::form::{FormError, copy, require};
use super::private_fields::{PARTS_FIELD, is_for_fields};
use super::protections::Protection;
use super::space::{PREFIX, Space, Who};
use super::table_keys::{is_private_table, is_reserved};
use super::totals::{Measure, TOTALS_MAX, Total};

/// The key of the [`Declarations`] in effect. Until there are any, the same key followed by a comma
/// and a member's name has the prefixes that its proposal reserves.
pub const DECLARATIONS: &str = "_tables/rulebook,terms";

/// A name among the declared fields of a space, which tells clients to fill in its derived fields.
/// No field can have it, so the space's rules reject a value that does.
pub const DERIVED_MARK: &str = "_derived";

/// The tag of the section with the protections. Sections follow the totals, in ascending order.
const PROTECTIONS: u8 = 2;

/// The spaces of a rulebook of edition 2, each with the fields that members may see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declarations {
    spaces: Arc<[Declaration]>,
    /// The totals that members keep, in ascending order.
    totals: Arc<[Total]>,
    /// The protection of each of `spaces`. It is empty if the rulebook was made before format 7.
    protections: Arc<[Protection]>,
}

#[derive(Debug, PartialEq, Eq)]
struct Declaration {
    prefix: Bytes,
    /// If there are none, the space takes values of any form.
    fields: DeclaredFields,
}

impl Declaration {
    fn has_private_fields(&self) -> bool {
        self.fields.names().iter().any(|name| name == PARTS_FIELD)
    }
}

/// Returns whether `key` belongs to a shared table or to the parts of records. Programs create the
/// spaces for those, and no rulebook lists them.
pub fn is_for_programs(key: &[u8]) -> bool {
    is_reserved(key) || is_private_table(key) || is_for_fields(key)
}

/// Returns whether `key` lies under `OWNER/_documents/`. The spaces there have no fields, because
/// they hold the encrypted pieces of documents.
pub(crate) fn is_for_documents(key: &[u8]) -> bool {
    key.split(|byte| *byte == b'/').nth(1) == Some(b"_documents")
}

/// Returns whether a vote on the data of `account` must leave a `space` that no rulebook has
/// declared, from format 7. Its settings are then the only sign that other companies hold its
/// records. Unnamed keys belong to no company, so their records are always removed.
pub fn is_held_by_others(space: &Space, account: &str) -> bool {
    let is_account = |who: &Who| who.member() == Some(account);
    let is_own = is_account(&space.owner) && space.rules.writers.iter().all(is_account);

    // Confidential records have readers, and documents belong to the records of another space.
    let may_serve_others =
        space.prefix.starts_with(PRIVATE.as_bytes()) || is_for_documents(&space.prefix);
    account != UNNAMED && (!is_own || may_serve_others)
}

/// Why a value must not be sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Undeclared {
    /// The ledger has no rulebook, and the key lies in none of its spaces.
    #[error("it lies in no space")]
    NoSpace,
    /// The space would take a record of another space with its private fields as plain text.
    #[error("its space declares no fields, although the rulebook has private ones")]
    NoFields,
    /// The prefix is mistyped, or its space is retired or has been removed.
    #[error("it lies in no space of the rulebook in effect")]
    Space,
    /// The value has an undeclared field at some level, or is not a JSON object.
    #[error("its value is not a JSON object with only the fields that its space declares")]
    Field,
    /// Like `Field`, in a space whose private fields must be encrypted first.
    #[error("its value is not a JSON object with only the public fields of its space")]
    PrivateField,
    /// The first rulebook of edition 2 declares the space, but still needs approvals.
    #[error("its space is in a rulebook that {proposer} has proposed, and is not in effect yet")]
    Proposed {
        /// The member that can withdraw the proposal.
        proposer: String,
    },
}

/// Where a key lies among the spaces that the ledger has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// It lies in a space.
    InSpace,
    /// It lies in no space, on a ledger that takes such keys.
    OnScratchPad,
    /// It lies in no space, on any other ledger.
    Outside,
}

impl Declarations {
    /// Declares the spaces at these prefixes with their public fields, which must
    /// include [`PARTS_FIELD`] if there are private ones.
    pub fn new(spaces: impl IntoIterator<Item = (Bytes, impl Into<DeclaredFields>)>) -> Self {
        let mut all = Vec::new();
        for (prefix, fields) in spaces {
            let fields = fields.into();
            all.push(Declaration { prefix, fields });
        }
        all.sort_by(|one, other| one.prefix.cmp(&other.prefix));
        Self {
            spaces: all.into(),
            ..Self::default()
        }
    }

    /// Declares the `totals` that members keep, in any order. A proposal can have at most 64, each
    /// over one of its spaces.
    pub fn with_totals(mut self, mut totals: Vec<Total>) -> Self {
        totals.sort();
        totals.dedup();
        self.totals = totals.into();
        self
    }

    /// Gives each space the protection that has its prefix, or else the default one.
    pub fn with_protections(mut self, all: impl IntoIterator<Item = (Bytes, Protection)>) -> Self {
        let mut all = BTreeMap::from_iter(all);
        let each = self.prefixes().map(|prefix| all.remove(prefix));
        let protections = each.map(Option::unwrap_or_default).collect();
        self.protections = protections;
        self
    }

    /// Returns whether the spaces have the protections of format 7.
    pub fn has_protections(&self) -> bool {
        !self.protections.is_empty()
    }

    pub(crate) fn protection_of(&self, key: &[u8]) -> Option<&Protection> {
        self.protections.get(self.index_of(key)?)
    }

    /// Returns the totals that members keep.
    pub fn totals(&self) -> &[Total] {
        &self.totals
    }

    /// Returns the first format whose members can decode the declarations.
    pub fn first_format(&self) -> u8 {
        let mut totals = self.totals.iter();
        let has_new_total =
            totals.any(|total| matches!(total.measure, Measure::Cells(_) | Measure::References(_)));
        if has_new_total || self.has_protections() {
            7
        } else {
            6
        }
    }

    fn check_totals(&self) -> Result<(), FormError> {
        let is_stated = |total: &&Total| !matches!(total.measure, Measure::References(_));
        let is_few = self.totals.iter().filter(is_stated).count() <= TOTALS_MAX;
        require(is_few, "a rulebook can have at most 64 totals")?;

        let ascend = self.totals.is_sorted_by(|one, next| one < next);
        require(ascend, "totals must be sorted")?;

        for total in self.totals.iter() {
            let is_declared = self.prefixes().any(|prefix| *prefix == total.source);
            require(is_declared, "a total must be over a space of its rulebook")?;
        }
        Ok(())
    }

    /// Returns the prefixes of the spaces in ascending order.
    pub fn prefixes(&self) -> impl Iterator<Item = &Bytes> {
        self.spaces.iter().map(|space| &space.prefix)
    }

    /// Returns the public fields of the space of `key`, or `None` if that is not declared.
    pub fn fields_of(&self, key: &[u8]) -> Option<&[String]> {
        self.space_of(key).map(|space| space.fields.names())
    }

    fn space_of(&self, key: &[u8]) -> Option<&Declaration> {
        Some(&self.spaces[self.index_of(key)?])
    }

    fn index_of(&self, key: &[u8]) -> Option<usize> {
        let after = self
            .spaces
            .partition_point(|space| space.prefix[..] <= *key);
        let index = after.checked_sub(1)?;
        key.starts_with(&self.spaces[index].prefix).then_some(index)
    }

    /// Returns whether `key` may get a value.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.space_of(key).is_some() || is_for_programs(key)
    }

    /// Returns whether the space of `key` would show all members a private record that gets this
    /// key by mistake. A forgettable space does so too, until the value is erased.
    pub(crate) fn would_publish_records(&self, key: &[u8]) -> bool {
        self.fields_of(key).is_some_and(<[String]>::is_empty)
            && !key.starts_with(PRIVATE.as_bytes())
            && !is_for_documents(key)
            && self.spaces.iter().any(Declaration::has_private_fields)
    }

    fn check_fields(&self, key: &[u8], value: &[u8]) -> Result<(), Undeclared> {
        let Some(space) = self.space_of(key) else {
            return Ok(());
        };
        let fields = space.fields.names();
        let is_hidden = key.starts_with(PRIVATE.as_bytes()) || digest_in(value).is_some();
        if fields.is_empty() || is_hidden || space.fields.admits(value) {
            return Ok(());
        }

        if space.has_private_fields() {
            return Err(Undeclared::PrivateField);
        }
        Err(Undeclared::Field)
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        self.check_totals()?;

        out.push(count(self.spaces.len())?);
        for space in self.spaces.iter() {
            PREFIX.write(&space.prefix, out)?;
            space.fields.write(out)?;
        }

        if !self.totals.is_empty() || self.has_protections() {
            out.push(count(self.totals.len())?);
        }
        for total in self.totals.iter() {
            total.write(out)?;
        }

        if self.has_protections() {
            out.push(PROTECTIONS);
        }
        for protection in self.protections.iter() {
            protection.write(out)?;
        }
        Ok(())
    }

    /// Reads declarations, which must be the last thing in the input.
    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let mut all = Vec::new();
        for _ in 0..cursor.u8()? {
            let prefix = copy(cursor, PREFIX)?;
            let fields = DeclaredFields::read(cursor, 1)?;
            all.push(Declaration { prefix, fields });
        }

        let ascend = all.is_sorted_by(|one, next| one.prefix < next.prefix);
        require(ascend, "declarations must be sorted")?;

        let has_totals = !cursor.rest().is_empty();
        let mut totals = Vec::new();
        if has_totals {
            for _ in 0..cursor.u8()? {
                totals.push(Total::read(cursor)?);
            }
        }

        let mut protections = Vec::new();
        if !all.is_empty() && cursor.rest().first() == Some(&PROTECTIONS) {
            cursor.u8()?;
            for _ in &all {
                protections.push(Protection::read(cursor)?);
            }
        }

        let declarations = Self {
            spaces: all.into(),
            totals: totals.into(),
            protections: protections.into(),
        };
        require(
            !has_totals || !declarations.totals.is_empty() || declarations.has_protections(),
            "an empty list of totals must be left out",
        )?;
        declarations.check_totals()?;
        Ok(declarations)
    }

    /// Returns the value of an entry under [`DECLARATIONS`] that holds until `deadline_us`.
    pub(crate) fn to_value(&self, deadline_us: u64) -> Vec<u8> {
        let mut value = deadline_us.to_le_bytes().to_vec();
        let written = self.write(&mut value);
        written.expect("decoded declarations must encode");
        value
    }

    /// Reverses [`Declarations::to_value`].
    pub(crate) fn from_value(value: &[u8]) -> Result<(Self, u64), FormError> {
        let cursor = &mut cursor_over(value);
        let deadline_us = cursor.u64()?;
        let declarations = Self::read(cursor)?;
        check_end(cursor.rest())?;
        Ok((declarations, deadline_us))
    }
}

/// The values that the entries under [`DECLARATIONS`] allow a writer to send.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    pub(crate) in_effect: Option<Declarations>,
    reservations: Vec<Reservation>,
}

#[derive(Clone, Debug)]
struct Reservation {
    proposer: String,
    deadline_us: u64,
    spaces: Declarations,
}

impl Admission {
    /// Takes note of an entry under [`DECLARATIONS`].
    ///
    /// # Errors
    /// Returns [`FormError`] if the value is invalid, which a correct ledger prevents.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), FormError> {
        let (spaces, deadline_us) = Declarations::from_value(value)?;
        match key.get(DECLARATIONS.len() + 1..) {
            Some(proposer) => self.reservations.push(Reservation {
                proposer: String::from_utf8_lossy(proposer).into_owned(),
                deadline_us,
                spaces,
            }),
            None => self.in_effect = Some(spaces),
        }
        Ok(())
    }

    /// Returns the declarations of the rulebook in effect, if that has edition 2.
    pub fn in_effect(&self) -> Option<&Declarations> {
        self.in_effect.as_ref()
    }

    /// Returns whether no rulebook is in effect or reserves a prefix.
    pub fn is_open(&self) -> bool {
        self.in_effect.is_none() && self.reservations.is_empty()
    }

    /// Returns the declared or reserved prefix of `key`.
    pub(crate) fn prefix_of(&self, key: &[u8]) -> Option<&Bytes> {
        let reserved = self.reservations.iter().map(|each| &each.spaces);
        let mut all = self.in_effect.iter().chain(reserved);
        all.find_map(|spaces| Some(&spaces.space_of(key)?.prefix))
    }

    /// Checks a `value` that is written to `key` or compared with it.
    ///
    /// # Errors
    /// Returns why the value must not be sent.
    pub fn check(
        &self,
        key: &[u8],
        value: &[u8],
        placement: Placement,
        now_us: u64,
    ) -> Result<(), Undeclared> {
        let has_space = placement == Placement::InSpace;

        if let Some(declarations) = &self.in_effect {
            // A dry run has placeholders for parts whose space may not exist yet.
            let is_placed = has_space || is_for_fields(key);
            if !is_placed || !declarations.covers(key) {
                return Err(Undeclared::Space);
            }
            if declarations.would_publish_records(key) {
                return Err(Undeclared::NoFields);
            }
            return declarations.check_fields(key, value);
        }

        // A proposal must not block a space that has been created since.
        if has_space {
            return Ok(());
        }
        for reservation in &self.reservations {
            if now_us < reservation.deadline_us && reservation.spaces.space_of(key).is_some() {
                let proposer = reservation.proposer.clone();
                return Err(Undeclared::Proposed { proposer });
            }
        }

        if placement == Placement::Outside {
            return Err(Undeclared::NoSpace);
        }
        Ok(())
    }
}
