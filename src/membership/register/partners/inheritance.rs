//! Carries the partners over to a successor ledger.
//!
//! Rights belong to names, and one member can admit a partner. If a restore forgot the partners,
//! any member could therefore admit a key of its own under one of their names. The successor's
//! state file has them, together with the other names that were ever given, and the genesis file
//! has a digest of that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consortium_blocks::Feature;
use consortium_crypto::PublicKey;
use consortium_util::{Malformed, Reader};

use super::act::{read_name, read_sponsor};
use crate::register::Register;
use crate::register::names::Moment;
use crate::register::operation::{Writer, read_bool, read_public};

/// The partners and the former names that a successor ledger starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inheritance {
    partners: BTreeMap<String, InheritedPartner>,
    /// The names that all companies have had, in ASCII lower case.
    names: BTreeSet<String>,
    /// Whether `names` also covers every earlier ledger.
    is_complete: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct InheritedPartner {
    key: PublicKey,
    sponsor: String,
    is_suspended: bool,
}

impl Inheritance {
    /// Returns the canonical encoding, which `src/consortium/FORMATS.md` specifies.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Writer(vec![self.is_complete.into()]);
        out.u32(self.names.len() as u32);
        for name in &self.names {
            out.bytes(name.as_bytes());
        }

        out.u32(self.partners.len() as u32);
        for (name, partner) in &self.partners {
            out.bytes(name.as_bytes()).digest(&partner.key.0);
            out.bytes(partner.sponsor.as_bytes())
                .u8(partner.is_suspended.into());
        }
        out.0
    }

    /// Decodes the output of [`Inheritance::to_bytes`], and returns `None` for any other input.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let inheritance = Self::read(&mut Reader::new(bytes)).ok()?;
        (inheritance.to_bytes() == bytes).then_some(inheritance)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let is_complete = read_bool(reader)?;
        let mut names = BTreeSet::new();
        for _ in 0..reader.u32()? {
            names.insert(read_sponsor(reader)?);
        }

        let mut partners = BTreeMap::new();
        for _ in 0..reader.u32()? {
            let name = read_name(reader)?;
            let partner = InheritedPartner {
                key: read_public(reader)?,
                sponsor: read_sponsor(reader)?,
                is_suspended: read_bool(reader)?,
            };
            partners.insert(name, partner);
        }

        Ok(Self {
            partners,
            names,
            is_complete,
        })
    }
}

impl Register {
    /// Returns what a successor of this ledger inherits, or `None` below format 7.
    pub fn inheritance(&self) -> Option<Inheritance> {
        if !self.rules_in_effect.has(Feature::Partners) {
            return None;
        }
        let names = &self.roster.as_ref()?.names;
        let own = &names.partners;

        let partners = own.sponsors.iter().filter_map(|(name, sponsor)| {
            let partner = InheritedPartner {
                key: *names.present.partner(name)?.0,
                sponsor: sponsor.to_owned(),
                is_suspended: own.sponsors.is_suspended(name),
            };
            Some((name.to_owned(), partner))
        });
        let given = names.taken.iter().chain(&own.used).chain(&own.former);

        Some(Inheritance {
            partners: partners.collect(),
            names: given.cloned().collect(),
            is_complete: own.knows_former || !self.founders.have_predecessor,
        })
    }

    /// Returns whether [`Register::inherit`] has been applied to this register.
    pub fn has_inherited(&self) -> bool {
        let roster = self.roster.as_ref();
        roster.is_some_and(|roster| roster.names.partners.has_inherited)
    }

    /// Adds a predecessor's partners to the register of the genesis. A partner is left out if a
    /// founder has its name or its key. Like the rest of that register, the result is not stored
    /// until it changes.
    pub fn inherit(&mut self, inheritance: &Inheritance) {
        let partners = inheritance.partners.iter();
        let partners = Vec::from_iter(partners.filter(|(_, partner)| !self.uses(&partner.key)));
        let Some(roster) = &mut self.roster else {
            return;
        };

        let names = Arc::make_mut(roster).names_mut();
        for (name, partner) in partners {
            if names.is_taken(name) || names.present.contains_key(&partner.key) {
                continue;
            }
            names.add_partner(name, partner.key, &partner.sponsor, Moment::default());
            if partner.is_suspended {
                Arc::make_mut(&mut names.partners.sponsors).suspend(name);
            }
        }

        let former = inheritance
            .names
            .iter()
            .filter(|name| !names.is_taken(name));
        names.partners.former = former.cloned().collect();
        names.partners.knows_former = inheritance.is_complete;
        names.partners.has_inherited = true;
    }
}
