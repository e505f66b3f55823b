//! Decodes an operation, and passes it to the feature that executes it.

use bytes::Bytes;
use consortium_application::Outcome;
use consortium_application::kv::{self, outcome};
use consortium_blocks::Feature;

use crate::encoding::operation::Operation;
use crate::encoding::space::Who;
use crate::encoding::transaction::{KEYS_MAX, Transaction};
use crate::encoding::update::Update;
use crate::features::budget::costly;
use crate::features::step::Step;
use crate::features::writes::bare_outcome;

impl Step<'_, '_> {
    pub(crate) fn run(mut self, bytes: &[u8]) -> Outcome {
        let done = if self.meter.must_wait() {
            Some(Err(Outcome::postponed()))
        } else if self.has(Feature::MeteredWork) && Transaction::count_keys(bytes) > Some(KEYS_MAX)
        {
            Some(Err(costly()))
        } else if Operation::missing_format(bytes, self.signers.rules()).is_some() {
            None
        } else if Operation::has_records_tag(bytes) {
            let operation = Operation::from_bytes(bytes).ok();
            operation.map(|operation| self.execute_records(operation, bytes))
        } else {
            let operation = kv::Operation::from_bytes(bytes).ok();
            operation.map(|operation| self.execute_kv(operation))
        };

        match done {
            Some(Ok(bytes)) => outcome(kv::Code::Done, bytes),
            Some(Err(refusal)) => {
                self.meter.note_refusal(&refusal);
                refusal
            }
            None => bare_outcome(kv::Code::Malformed),
        }
    }

    fn execute_records(&mut self, operation: Operation, bytes: &[u8]) -> Result<Bytes, Outcome> {
        // The check of each of a rulebook's 64 prefixes may have to read two long rows beside it.
        let is_rulebook = matches!(
            operation,
            Operation::ProposeRulebook(_) | Operation::AnswerRulebook(_)
        );
        if is_rulebook || operation.update().is_some() {
            self.meter.allow_update();
        }
        if !matches!(operation, Operation::Transact(_)) {
            self.meter.keys(1)?;
        }
        self.check_governed(&operation)?;

        match operation {
            Operation::Transact(transaction) => {
                return self.with_numbers(transaction, Self::transact);
            }
            Operation::CreateSpace(prefix, rules) => self.create_space(prefix, rules)?,
            Operation::ClaimSpace(prefix, rules) => self.claim_space(prefix, rules)?,
            Operation::ChangeSpace(prefix, change) => {
                let mut removed = change.remove_writers.iter();
                if removed.any(Who::is_private_fields_mark) {
                    self.check_not_protected(&prefix)?;
                }
                return self.change_space(&prefix, &change, bytes);
            }
            Operation::RemoveSpace(prefix) => {
                self.check_not_protected(&prefix)?;
                return self.remove_space(&prefix, bytes);
            }
            Operation::ClearSpace(prefix) => {
                self.check_not_protected(&prefix)?;
                self.clear_space(&prefix)?;
            }
            Operation::Close(prefix) => return self.close(prefix, bytes),
            Operation::ConfirmClosing {
                prefix,
                content,
                location,
            } => self.confirm_closing(&prefix, content, location)?,
            Operation::AgreeToClosing(prefix) => return self.agree_to_closing(&prefix),
            Operation::AdvanceClosing { prefix, consent } => {
                return self.advance_closing(&prefix, consent);
            }
            Operation::CancelClosing(prefix) => self.cancel_closing(&prefix)?,
            Operation::ProposeRulebook(proposal) => return self.propose_rulebook(*proposal),
            Operation::AnswerRulebook(answer) => return self.answer_rulebook(&answer),
            Operation::RemoveAccount(account) => self.remove_account(&account)?,
            Operation::CreateSpaceWith(space) => self.create_space_with(*space)?,
            Operation::SetRules {
                prefix,
                replaces,
                rule_set,
            } => {
                self.check_may_set_rules(&prefix)?;
                return self.set_rules(&prefix, replaces, &rule_set, bytes);
            }
            Operation::AnnounceReadingKey(key) => self.announce_reading_key(key, None)?,
            Operation::AnnounceSignedKey(key, signature) => {
                self.announce_reading_key(key, Some(signature))?;
            }
            Operation::ChangeReaders(prefix, change) => {
                return self.change_readers(&prefix, &change);
            }
            Operation::Propose(proposal) => return self.propose(proposal, bytes),
            Operation::Accept(id, transaction) => {
                return self.accept(&id, Update::from(transaction));
            }
            Operation::Update(Update { transaction, sets }) => {
                let update = |step: &mut Self, all| step.update(Update::new(all, sets));
                return self.with_numbers(transaction, update);
            }
            Operation::AcceptUpdate(id, update) => return self.accept(&id, update),
            Operation::Reject(id) => self.reject(&id)?,
            Operation::Forget(key) => self.forget(&key)?,
        }

        Ok(Bytes::new())
    }
}
