//! The oracle of valid writes, which keeps the product from passing all others by refusing work.
//!
//! It does not repeat the product's reasons for a refusal. It describes writes against which a
//! user could think of no reason at all: a permitted company gives valid values to a declared
//! record, and nothing conflicts with that. Any other write may succeed or fail.

use super::rulebook::{Audience, Protection};
use super::{Content, Model, Operation, Parties, Write};
use crate::findings::Fact;
use crate::plan::{Company, Field, Readers, Slip, Space, Via};

impl Model {
    /// Returns whether `write` must succeed on a healthy ledger. Until the companies have accepted
    /// all new keys, a client may rightly refuse to encrypt.
    pub(crate) fn is_valid(&self, write: &Write, are_keys_settled: bool) -> bool {
        let space = write.record.space;
        let is_as_meant = write.slip.is_none() && !write.origin.facts.contains(&Fact::Repeated);
        if !is_as_meant || write.via.needs_real_processes() || !self.is_open(write) {
            return false;
        }

        // A vote removes keys and encrypted values, and the model does not follow which.
        let is_encrypted = space == Space::Claims
            || (space == Space::Packs && !self.rulebook.has_no_private_fields(space));
        let has_lost_data = self.has_happened(&write.key, Fact::DataRemoved);
        if is_encrypted && (!are_keys_settled || has_lost_data) {
            return false;
        }

        if write.operation == Operation::Forget {
            return write.via == Via::Command && self.eraser(&write.key) == Some(write.company);
        }
        if !self.has_declared_fields(write) || !self.respects_erasures(write) {
            return false;
        }

        let is_reader = |company| matches!(company, Company::Alice | Company::Bob);
        match space {
            Space::Stock => true,
            Space::People => write.partner.is_none(),
            Space::Claims => is_reader(write.company) && write.partner.is_none_or(is_reader),
            Space::Packs => self.is_valid_pack(write),
        }
    }

    /// Returns whether the record is declared, not closed, and in the state that `write` needs.
    fn is_open(&self, write: &Write) -> bool {
        let is_closed = self.has_happened(&write.key, Fact::Closing);

        let exists = self.content(&write.key).is_some();
        let is_mistyped = self.has_happened(&write.key, Fact::Slip(Slip::FieldName));
        let has_its_object = match write.operation {
            Operation::Put | Operation::Forget => true,
            Operation::Set => exists && !is_mistyped,
            Operation::Delete => exists,
        };

        // The ledger may have dropped a deletion, and its number with it.
        let version = self.version(&write.key);
        let trimming = [Fact::HistoryLimited, Fact::DataRemoved];
        let is_trimmed = trimming
            .iter()
            .any(|fact| self.has_happened(&write.key, *fact));
        let is_version_known = exists || !is_trimmed || !self.records.contains_key(&write.key);
        let has_its_version = write
            .version
            .is_none_or(|named| named == version && is_version_known);

        self.is_in_rulebook(&write.key) && !is_closed && has_its_object && has_its_version
    }

    fn has_declared_fields(&self, write: &Write) -> bool {
        // Only an attachment gives a document a valid value.
        let mut declared = self.rulebook.fields(write.record.space);
        if !write.origin.facts.contains(&Fact::Attachment) {
            declared.retain(|field| *field != Field::Scan);
        }
        named_fields(write).all(|field| declared.contains(&field))
    }

    /// Returns whether `write` says that it follows an erasure, exactly if it does.
    fn respects_erasures(&self, write: &Write) -> bool {
        let is_rewrite = write.origin.facts.contains(&Fact::Rewrite);
        let erasures = [Fact::Erased, Fact::DataRemoved];
        if !erasures
            .iter()
            .any(|fact| self.has_happened(&write.key, *fact))
        {
            return !is_rewrite || write.via != Via::Desk;
        }

        let is_plain_set = write.operation == Operation::Set
            && !write.fields.contains_key("holder")
            && named_fields(write).all(|field| field == Field::Note);

        // A desk needs the number of erasures, and an import cannot say that it follows one.
        let can_say_so = matches!(write.via, Via::Library | Via::Command);
        match write.record.space {
            Space::Stock => true,
            Space::Packs if is_plain_set => can_say_so || !is_rewrite,
            Space::Packs | Space::People | Space::Claims => {
                is_rewrite && can_say_so && write.operation == Operation::Put
            }
        }
    }

    fn is_valid_pack(&self, write: &Write) -> bool {
        let private = &self.rulebook.private;
        let stated = Content::of(&write.fields).parties;
        let named = Vec::from_iter(named_fields(write).filter_map(|field| private.get(&field)));
        let is_read = |protection: &Protection, parties: Parties| {
            let readers = protection.readers(parties);
            readers.contains(&write.company)
                && write
                    .partner
                    .is_none_or(|partner| readers.contains(&partner))
        };

        // What earlier rulebooks have stored may need a certain writer, or a whole record.
        let is_redeclared = self
            .records
            .get(&write.key)
            .is_some_and(|history| history.is_redeclared);
        let Some(old) = self.content(&write.key) else {
            return !is_redeclared && named.iter().all(|protection| is_read(protection, stated));
        };
        let is_hand_over = stated
            .holder
            .is_some_and(|holder| Some(holder) != old.parties.holder);
        if write.operation == Operation::Set && named.is_empty() && !is_hand_over {
            return !is_redeclared || old.parties.holder == Some(write.company);
        }

        // A put or a deletion also changes the fields that it does not name.
        let mut changed = named.clone();
        if write.operation != Operation::Set {
            changed.extend(old.fields.keys().filter_map(|field| private.get(field)));
        }
        if is_redeclared || changed.iter().any(|protection| protection.is_fixed) {
            return false;
        }

        // Without naming the holder, a set could give a value to a company that has just got it.
        let knows_readers = write.operation != Operation::Set
            || write.expected_holder.is_some()
            || named
                .iter()
                .all(|protection| protection.audience == Audience::Parties(Readers::Seller));
        if !knows_readers {
            return false;
        }

        if is_hand_over || write.operation == Operation::Delete {
            let states_all = write.operation != Operation::Set
                || old
                    .fields
                    .keys()
                    .all(|field| write.fields.contains_key(field.word()));
            return states_all
                && private
                    .values()
                    .all(|protection| is_read(protection, old.parties));
        }
        named
            .iter()
            .all(|protection| is_read(protection, old.parties))
    }
}

fn named_fields(write: &Write) -> impl Iterator<Item = Field> {
    write.fields.keys().filter_map(|name| name.parse().ok())
}
