//! From format 4, an agreement executes only while its keys lie in the spaces that its parties saw.
//!
//! A proposal records the serial number of the newest space, and how many of its keys lie in
//! spaces. If none of its keys later lies in a space with a higher number, then no space was
//! created or replaced, and a lower count shows that one was removed. The texts are part of
//! certified results, so they must not change.

use bytes::Bytes;
use consortium_application::Outcome;
use consortium_application::read::cursor_over;
use consortium_blocks::Feature;
use consortium_crypto::Digest;

use super::agreements::rejection;
use super::step::Step;
use crate::encoding::agreement::Agreement;
use crate::encoding::code::Code;
use crate::encoding::person::person_in;
use crate::encoding::rows::{AGREED_SPACES, FORMER_SPACE, SERIAL, row_under};
use crate::encoding::transaction::Condition;
use crate::encoding::update::Update;
use crate::state::draft::Draft;

const CREATED: &str = "it was created after the proposal, so the agreement cannot execute: reject \
                       it, and propose it again";
const REMOVED: &str = "a space was removed after the proposal, so the agreement cannot execute: \
                       reject it, and propose it again";
const REWRITTEN: &str = "a version in a condition was written after the proposal, which predates \
                         format 4, so the agreement cannot execute: reject it, and propose \
                         it again";

impl Draft {
    /// Returns the key of the row that an open agreement has from format 4.
    pub(super) fn agreed_spaces_row(&self, id: &Digest) -> Option<Bytes> {
        self.has(Feature::SpaceSerials)
            .then(|| row_under(AGREED_SPACES, id.as_bytes()))
    }
}

impl Step<'_, '_> {
    /// Records the spaces of a new agreement.
    pub(super) fn note_spaces(&mut self, agreement: &Agreement) {
        if let Some(row) = self.draft.agreed_spaces_row(&agreement.id) {
            let numbers = [self.draft.last_serial(), self.keys_in_spaces(agreement)];
            let body = numbers.map(u64::to_le_bytes).concat();
            self.draft.set(row, Some(body.into()));
        }
    }

    /// Checks that no space of the agreement has been created or removed since its proposal.
    pub(super) fn check_same_spaces(&mut self, agreement: &Agreement) -> Result<(), Outcome> {
        let Some(row) = self.draft.agreed_spaces_row(&agreement.id) else {
            return Ok(());
        };

        self.touch(&row, false)?;
        let Some(body) = self.draft.row(&row) else {
            return self.check_older_agreement(agreement);
        };

        let mut cursor = cursor_over(&body);
        let mut number = || cursor.u64().expect("an agreement's row must decode");
        let last_serial = number();
        let keys_in_spaces = number();

        self.check_serials(agreement, last_serial)?;
        if self.keys_in_spaces(agreement) < keys_in_spaces {
            return Err(rejection(REMOVED));
        }

        Ok(())
    }

    /// Checks an agreement that was open at the upgrade to format 4. Changes since the upgrade are
    /// known exactly. Earlier ones are rejected where they could alter what the terms mean.
    fn check_older_agreement(&mut self, agreement: &Agreement) -> Result<(), Outcome> {
        self.check_serials(agreement, 0)?;

        let proposed_us = agreement.proposer.time_us;
        for key in self.agreed_keys(agreement) {
            if let Some(space) = self.spaces.of(key) {
                let confidential = self.spaces.confidential.at(&space.prefix);
                if confidential.is_some_and(|confidential| confidential.created_us > proposed_us) {
                    return Err(space.refused(Code::Agreement, CREATED));
                }
                continue;
            }

            let row = row_under(FORMER_SPACE, key);
            self.touch(&row, false)?;
            if self.draft.was_in_former_space(key) {
                return Err(rejection(REMOVED));
            }
        }

        for (key, condition) in &agreement.transaction.conditions {
            if let Condition::Version(number) = condition
                && let Some(head) = self.head(key, false)?
                && head.version.number == *number
                && head.version.time_us > proposed_us
            {
                return Err(rejection(REWRITTEN));
            }
        }

        Ok(())
    }

    fn check_serials(&mut self, agreement: &Agreement, last_serial: u64) -> Result<(), Outcome> {
        let keys = self.agreed_keys(agreement);
        for space in keys.filter_map(|key| self.spaces.of(key)) {
            let row = row_under(SERIAL, &space.prefix);
            self.meter.touch(self.draft, &row, false)?;
            if self.draft.serial_of(&space.prefix) > last_serial {
                return Err(space.refused(Code::Agreement, CREATED));
            }
        }
        Ok(())
    }

    fn keys_in_spaces(&self, agreement: &Agreement) -> u64 {
        let keys = self.agreed_keys(agreement);
        let in_spaces = keys.filter(|key| self.spaces.of(key).is_some());
        in_spaces.count() as u64
    }

    /// Returns the keys of the agreement's conditions and changes. A title or a person is not a
    /// key, so nobody can block an agreement with a space that contains it.
    fn agreed_keys<'k>(
        &self,
        agreement: &'k Agreement,
    ) -> impl Iterator<Item = &'k Bytes> + use<'k> {
        let all = agreement.ordinary_terms();
        let has_title = self.has(Feature::Updates) && all.title().is_some();
        let conditions = &all.conditions[..all.conditions.len() - usize::from(has_title)];

        let has_people = self.has(Feature::Updates);
        let conditions = conditions
            .iter()
            .filter(move |condition| !has_people || person_in(condition).is_none())
            .map(|(key, _)| key);
        let changes = all.changed_keys();
        let records = agreement.update.iter().flat_map(Update::records);
        conditions.chain(changes).chain(records)
    }
}
