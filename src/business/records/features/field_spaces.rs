//! Enforces the terms of the spaces that hold private fields, as
//! `docs/reference/private-fields.md` specifies.
//!
//! A field space is a confidential space that clients create when they need it, so nobody reviews
//! it. The ledger therefore fixes its terms, and lets its prefix say who may read it. The texts are
//! part of certified results, so they must not change.
//!
//! Invariants:
//! - A part never changes. Enforced by `check_part`.
//! - Only a declared key of the writer or of a party becomes a reader. Enforced by
//!   `check_field_reader`.

use consortium_application::{Outcome, Signer};
use consortium_blocks::Feature;
use consortium_crypto::PublicKey;

use super::confidential::is_named;
use super::step::Step;
use crate::encoding::closing::Phase;
use crate::encoding::code::{Code, refused};
use crate::encoding::operation::SpaceChange;
use crate::encoding::private_fields::{
    COMPANY_READERS_MAX, FieldSpace, company_readers_prefix, fields_prefix, is_for_fields,
    record_of_part, under_fields,
};
use crate::encoding::reader_operations::{Grant, NewSpace, ReaderChange};
use crate::encoding::reader_rows::{ConfidentialSpace, SpaceReader};
use crate::encoding::space::{Space, Who};

/// The number of field spaces that a company can create even if another has taken all the common
/// room for spaces. It is enough for 50 partners, with both kinds of part and an auditor.
const FREE_SPACES: usize = 256;

fn require(condition: bool, why: &str) -> Result<(), Outcome> {
    if !condition {
        return Err(refused(Code::Confidential, why.to_owned()));
    }
    Ok(())
}

impl Step<'_, '_> {
    /// Returns whether the checks of this module apply to `key`.
    pub(crate) fn is_for_fields(&self, key: &[u8]) -> bool {
        is_for_fields(key) && self.has(Feature::PrivateFields)
    }

    /// Returns the field space with exactly this prefix.
    fn field_space_at(&self, prefix: &[u8]) -> Option<FieldSpace> {
        let (space, rest) = FieldSpace::of(prefix)?;
        (rest.is_empty() && self.has(Feature::PrivateFields)).then_some(space)
    }

    /// Checks a space that is being created for private fields, and gives it to the company.
    pub(crate) fn check_new_field_space(
        &self,
        space: &mut Space,
        new: &NewSpace,
    ) -> Result<(), Outcome> {
        if !self.is_for_fields(&space.prefix) {
            return Ok(());
        }

        let company = self.signer.account();
        if space.prefix == company_readers_prefix(company) {
            let is_identity = matches!(self.signer, Signer::Member { .. });
            let why = "only a member's identity key can say which keys read for it";
            return require(is_identity, why);
        }

        let readers = new.confidential.iter().flat_map(|new| new.readers.values());
        let identity = Who::Member(company.to_owned());
        let has_terms = self
            .field_space_at(&space.prefix)
            .is_some_and(|fields| fields.settings() == space.rules)
            && new.rule_set.is_none()
            && readers.into_iter().any(|who| *who == identity);
        require(
            has_terms,
            "a space under _fields/ must have the fixed terms",
        )?;

        // The company's other keys must be able to use the space after this one is gone.
        space.owner = identity;
        Ok(())
    }

    /// Checks that `who`, which has just been added, may be a reader of `space`.
    pub(crate) fn check_field_reader(
        &self,
        space: &ConfidentialSpace,
        who: &Who,
    ) -> Result<(), Outcome> {
        let Some((owner, _)) = under_fields(&space.prefix) else {
            return Ok(());
        };
        if !self.has(Feature::PrivateFields) {
            return Ok(());
        }

        let company = who.member().unwrap_or_default();
        let is_allowed = match self.field_space_at(&space.prefix) {
            Some(fields) => fields.companies().contains(company) && self.is_declared(who),
            None => company == owner,
        };
        let why = format!("{who} is not a key that reads private fields for one of the parties");
        require(is_allowed, &why)?;

        let readers = space.readers.values();
        let of_company = readers.filter(|reader| reader.who.member() == Some(company));
        let why = format!("at most {COMPANY_READERS_MAX} keys can read for {company}");

        // While a company replaces its identity, the new key needs one more place.
        require(of_company.count() <= COMPANY_READERS_MAX + 1, &why)
    }

    pub(super) fn is_declared(&self, who: &Who) -> bool {
        let Who::Client(company, _) = who else {
            return matches!(who, Who::Member(_));
        };

        let prefix = company_readers_prefix(company);
        let is_owned = self
            .spaces
            .at(&prefix)
            .is_some_and(|space| space.owner == Who::Member(company.clone()));
        let list = self.spaces.confidential.at(&prefix);
        is_owned && list.is_some_and(|list| list.readers.values().any(|reader| reader.who == *who))
    }

    /// Returns the field space at `prefix` if the signer may make `change` without owning it. The
    /// caller must check that the signer is a reader.
    pub(crate) fn field_space_to_change(
        &self,
        prefix: &[u8],
        change: &ReaderChange,
    ) -> Option<&Space> {
        let fields = self.field_space_at(prefix)?;
        let space = self.spaces.at(prefix)?;
        let company = self.signer.member()?;
        if company == fields.writer {
            return Some(space);
        }

        // A party must not touch the other companies' valid keys. It can start an epoch, because
        // that is the only way to remove a key, but the writer's client then starts another. It can
        // also let in an identity key, whose company may have lost all the keys that could.
        let confidential = self.spaces.confidential.at(prefix)?;
        let readers = &confidential.readers;
        let may_admit = |key: &PublicKey| {
            let who = change.add.get(key);
            let who = who.or(readers.get(key).map(|reader| &reader.who));
            who.is_some_and(|who| who.member() == Some(company) || matches!(who, Who::Member(_)))
        };
        let may_remove = |key| {
            readers.get(key).is_some_and(|SpaceReader { who, .. }| {
                who.member() == Some(company) || !is_named(self.signers, key, who)
            })
        };
        let is_allowed =
            |grant: &Grant| may_admit(&grant.reader) || grant.epoch > confidential.epoch;

        let is_harmless = change.remove.iter().all(may_remove)
            && change.add.keys().all(may_admit)
            && change.grants.iter().all(is_allowed)
            && (change.check.is_none() || !change.remove.is_empty());
        is_harmless.then_some(space)
    }

    /// Returns whether the signer may replace a grant to `who`. A hostile writer could otherwise
    /// lock a partner's new key out of the past, by giving it grants that do not open.
    pub(crate) fn may_replace_grant(&self, space: &ConfidentialSpace, who: &Who) -> bool {
        matches!(self.signer, Signer::Member { .. })
            && self.signer.member() == who.member()
            && self.field_space_at(&space.prefix).is_some()
    }

    /// Returns whether a new space needs no room in the quota of spaces.
    pub(crate) fn is_free_field_space(&self, space: &Space) -> bool {
        let Some(fields) = self.field_space_at(&space.prefix) else {
            return false;
        };
        // A member could otherwise multiply its free spaces by admitting partners.
        if self.signers.is_partner(&fields.writer) {
            return false;
        }

        let of_company = fields_prefix(&fields.writer);
        let existing = self.spaces.confidential.under(&of_company);
        existing.take(FREE_SPACES).count() < FREE_SPACES
    }

    /// Checks that a value under `_fields/` is a part, in a space with the fixed terms.
    pub(crate) fn check_part(&self, key: &[u8], space: &Space) -> Result<(), Outcome> {
        if !self.is_for_fields(key) {
            return Ok(());
        }

        let Some(fields) = self.field_space_at(&space.prefix) else {
            return require(false, "a value under _fields/ must lie in a field space");
        };
        let companies = fields.companies();
        let confidential = self.spaces.confidential.at(&space.prefix);
        let readers = || confidential.iter().flat_map(|space| space.readers.values());

        // A space from before format 5 was created without any of these checks.
        let has_terms = fields.settings() == space.rules
            && self.spaces.ruled.of(key).is_none()
            && readers().all(|reader| companies.contains(reader.who.member().unwrap_or_default()));
        require(
            has_terms,
            "a space under _fields/ must have the fixed terms",
        )?;

        // Only an identity key can let its company's other keys in.
        for company in companies {
            let identity = Who::Member(company.to_owned());
            if !readers().any(|reader| reader.who == identity && reader.first_epoch > 0) {
                let why = format!("{company} is a party, but not one of its readers");
                return Err(space.refused(Code::StaleEpoch, &why));
            }
        }

        let why = "the key of a part must end with a record's key and an id";
        require(record_of_part(key).is_some(), why)
    }

    /// Returns whether a dry run assumes that `key` can be written, because it is a part.
    pub(crate) fn is_tried_part(&self, key: &[u8]) -> bool {
        let budget = self.meter.budget.as_ref();
        budget.is_some_and(|budget| budget.checks.is_dry_run())
            && self.is_for_fields(key)
            && record_of_part(key).is_some()
    }

    /// Returns whether the signer may erase the part at `key` as a reader or as a party.
    pub(crate) fn may_forget_part(&self, key: &[u8]) -> bool {
        let Some(space) = self.spaces.of(key) else {
            return false;
        };
        let Some(fields) = self.field_space_at(&space.prefix) else {
            return false;
        };
        let Some(company) = self.signer.member() else {
            return false;
        };

        // The writer could otherwise prevent an erasure by removing a party's keys.
        let is_party =
            matches!(self.signer, Signer::Member { .. }) && fields.parties.contains(company);
        let confidential = self.spaces.confidential.at(&space.prefix);
        let is_reader =
            |signer| confidential.is_some_and(|space| space.readers.contains_key(signer));
        space.rules.is_forgettable && (is_party || self.signer.key().is_some_and(is_reader))
    }

    /// Checks that an owner leaves the terms of a space under `_fields/` as they are. `change` is
    /// `None` if it sets the rules.
    pub(crate) fn check_field_terms_stay(
        &self,
        space: &Space,
        change: Option<&SpaceChange>,
    ) -> Result<(), Outcome> {
        let is_unchanged = change.is_some_and(|change| *change == SpaceChange::default());
        let is_allowed =
            !self.is_for_fields(&space.prefix) || is_unchanged || *self.signer == Signer::Vote;
        require(is_allowed, "only a vote can change a space under _fields/")
    }

    /// Checks that the parts under `prefix` are closed only after their records.
    pub(crate) fn check_parts_closable(&mut self, prefix: &[u8]) -> Result<(), Outcome> {
        if !self.is_for_fields(prefix) || *self.signer == Signer::Vote {
            return Ok(());
        }

        let why = "private fields can be closed only after the records that they belong to";
        let records = FieldSpace::of(prefix).map_or(&[][..], |(_, records)| records);
        require(self.is_dropped(records), why)?;

        // The prefix `invoices/17/` also covers the parts of the record `invoices/17`.
        if let Some(slash) = records.iter().rposition(|byte| *byte == b'/')
            && !self.is_dropped(&records[..slash])
            && slash > 0
        {
            require(self.head(&records[..slash], false)?.is_none(), why)?;
        }
        Ok(())
    }

    pub(super) fn is_dropped(&self, key: &[u8]) -> bool {
        let closing = self.spaces.closings.of(key);
        closing.is_some_and(|(_, phase)| phase >= Phase::Dropping)
    }
}
