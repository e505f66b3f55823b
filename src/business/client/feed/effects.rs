//! Lists what a verified event has changed, with keys and values as the ledger stores them.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_api::Event;
use consortium_application::kv;
use consortium_crypto::PublicKey;
use consortium_membership::register::{self, Act, Done, is_own};
use consortium_records::{
    Condition, FieldSpace, Operation, RULEBOOK, Transaction, is_for_fields, record_of_part,
};

use super::change::Detail;
use super::{Cause, Change, Kind};
use crate::confidential::{PRIVATE, is_private};
use crate::read::replaced_key::operation_bytes;
use crate::{AgreementEvent, AgreementStep};

/// The length of the tag that the ledger stores in place of a hidden name.
const TAG_DIGITS: usize = 64;

/// The filter that selects the changes for a follower.
pub(super) struct Interest {
    pub(super) prefix: Bytes,
    pub(super) reader: Option<PublicKey>,
}

impl Interest {
    /// Returns whether `stored_key` is under the prefix, or may hide a name that is.
    pub(super) fn may_match(&self, stored_key: &[u8]) -> bool {
        stored_key.starts_with(&self.prefix)
            || before_tag(stored_key).is_some_and(|space| self.prefix.starts_with(space))
    }

    /// Returns the effects of `event` as variations of `base`. Positions count writes, so these
    /// come first, and include the ones outside the prefix.
    pub(super) fn effects(&self, event: &Event, base: &Change) -> Vec<Change> {
        if event.result.code != 0 {
            return Vec::new();
        }

        let known = self.known_effects(event, base);
        known.unwrap_or_else(|| self.reload(base, Cause::Unknown, &self.prefix))
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other operations change no value"
    )]
    fn known_effects(&self, event: &Event, base: &Change) -> Option<Vec<Change>> {
        let bytes = operation_bytes(event)?;
        let result = event.result.encoding.read(&event.result.value)?;

        if is_own(&bytes) {
            let reload = || base.reload(Cause::Vote, &self.prefix);
            return Some(Vec::from_iter(passes_ballot(&bytes, &result).then(reload)));
        }

        if let Ok(simple) = kv::Operation::from_bytes(&bytes) {
            let copy = Bytes::copy_from_slice;
            return Some(match simple {
                kv::Operation::Put { key, value: new }
                | kv::Operation::CompareAndSet { key, new, .. } => {
                    vec![write(base, copy(key), Some(copy(new)))]
                }
                kv::Operation::Delete { key } => vec![write(base, copy(key), None)],
                kv::Operation::Get { .. } | kv::Operation::Raw { .. } => Vec::new(),
            });
        }

        Some(match Operation::from_bytes(&bytes).ok()? {
            Operation::Transact(transaction) => writes(base, transaction.numbered(&result)?),
            Operation::Update(update) => writes(base, update.resolve(&result)?),
            Operation::Forget(key) => match record_of_part(&key) {
                Some(record) => {
                    let reload = base.reload(Cause::Erasure, &key.slice_ref(record));
                    let is_wanted = record.starts_with(&self.prefix);
                    Vec::from_iter(is_wanted.then(|| reload.with(Detail::ErasedFields)))
                }
                None => vec![Change {
                    kind: Kind::Forget,
                    ..write(base, key, None)
                }],
            },
            Operation::ProposeRulebook(_) | Operation::AnswerRulebook(_) => {
                self.rulebook_step(base, &result)
            }
            Operation::ClaimSpace(prefix, _) => self.reload(base, Cause::Eviction, &prefix),
            Operation::ChangeReaders(prefix, change) if !result.starts_with(b"waiting for ") => {
                let own = change
                    .grants
                    .iter()
                    .filter(|grant| Some(grant.reader) == self.reader);
                // The grant for an epoch that starts here opens no earlier value.
                if own.count() <= usize::from(change.check.is_some()) {
                    return Some(Vec::new());
                }
                if !is_for_fields(&prefix) {
                    return Some(self.reload(base, Cause::Grant, &prefix));
                }

                // A field space can have the private fields of any record that is not confidential.
                let has_parts = FieldSpace::of(&prefix).is_some() && !is_private(&self.prefix);
                let reload = base.reload(Cause::Grant, &self.prefix);
                Vec::from_iter(has_parts.then(|| reload.with(Detail::GrantedFields)))
            }
            step @ (Operation::Propose(_)
            | Operation::Accept(..)
            | Operation::AcceptUpdate(..)
            | Operation::Reject(_)) => {
                let matches = |transaction: &Transaction| {
                    transaction.changed_keys().any(|key| self.may_match(key))
                };
                if !step.outline().as_deref().is_none_or(matches) {
                    return Some(Vec::new());
                }
                agreement(base, AgreementEvent::of(event)?)
            }
            _ => Vec::new(),
        })
    }

    /// Returns the effects of a proposal or an answer. Its `result` is certified, so the text is
    /// the same in every release.
    pub(super) fn rulebook_step(&self, base: &Change, result: &[u8]) -> Vec<Change> {
        let stored = self.reload(base, Cause::Rulebook, &RULEBOOK.into()).pop();
        if !result.starts_with(b"in effect") {
            return Vec::from_iter(stored.map(|reload| reload.with(Detail::RulebookPending)));
        }

        // The grants for new readers were in earlier approvals, but take effect only now.
        let mut all = Vec::from_iter(stored.map(|reload| reload.with(Detail::RulebookInEffect)));
        if self.reader.is_some() {
            all.extend(self.reload(base, Cause::Grant, &PRIVATE.into()));
        }
        all
    }

    /// Returns a reload of the keys that are under both `prefix` and the follower's prefix, if any.
    fn reload(&self, base: &Change, cause: Cause, prefix: &Bytes) -> Vec<Change> {
        let outer = prefix.min(&self.prefix);
        let inner = prefix.max(&self.prefix);
        Vec::from_iter(inner.starts_with(outer).then(|| base.reload(cause, inner)))
    }
}

/// Returns what precedes the tag, if `stored_key` has the form of a hidden name.
pub(crate) fn before_tag(stored_key: &[u8]) -> Option<&[u8]> {
    let (space, tag) = stored_key.split_last_chunk::<TAG_DIGITS>()?;
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    (is_private(space) && tag.iter().all(is_digit)).then_some(space)
}

/// Returns whether a successful operation of the ledger may have executed a voted operation. An
/// approval has only the id of its ballot, and the result of a ballot on the membership is also
/// that of a put, so every deciding approval counts.
fn passes_ballot(operation: &[u8], result: &[u8]) -> bool {
    let own = register::Operation::from_bytes(operation);
    let is_vote = matches!(own, Ok(register::Operation::Approve(_)))
        || matches!(Act::from_bytes(operation), Ok(Act::MoveApplication(_)));
    is_vote && !matches!(Done::from_bytes(result), Some(Done::Open { .. }))
}

fn write(base: &Change, key: Bytes, value: Option<Bytes>) -> Change {
    Change {
        kind: if value.is_some() {
            Kind::Put
        } else {
            Kind::Delete
        },
        stored_key: key.clone(),
        key,
        value,
        ..base.clone()
    }
}

fn writes(base: &Change, transaction: Transaction) -> Vec<Change> {
    let mut parts: BTreeMap<Bytes, Vec<(Bytes, Bytes)>> = BTreeMap::new();
    for (key, value) in &transaction.changes {
        if let (Some(record), Some(value)) = (record_of_part(key), value) {
            let of_record = parts.entry(key.slice_ref(record)).or_default();
            of_record.push((key.clone(), value.clone()));
        }
    }

    let mut replaced_versions = BTreeMap::new();
    for (key, condition) in transaction.conditions {
        if let Condition::Version(number) = condition
            && parts.contains_key(&key)
        {
            replaced_versions.insert(key, number);
        }
    }

    let changes = transaction.changes.into_iter();
    Vec::from_iter(changes.map(|(key, value)| Change {
        replaced_version: replaced_versions.remove(&key),
        parts: parts.remove(&key).unwrap_or_default(),
        ..write(base, key, value)
    }))
}

fn agreement(base: &Change, event: AgreementEvent) -> Vec<Change> {
    let mut step = base.clone();
    let mut all = Vec::new();
    step.agreement = Some(event.id);
    step.kind = match event.step {
        AgreementStep::Proposed(proposal) => {
            step.waiting_for = proposal.parties.iter().map(ToString::to_string).collect();
            Kind::Proposed
        }
        AgreementStep::Accepted { waiting_for } => {
            step.waiting_for = waiting_for;
            Kind::Accepted
        }
        AgreementStep::Executed {
            proposer,
            signers,
            transaction,
        } => {
            step.client = Some(proposer);
            step.signers = signers;
            all = writes(&step, transaction);
            Kind::Executed
        }
        AgreementStep::Rejected => Kind::Rejected,
    };

    step.waiting_for.sort();
    step.title = event.title;
    all.push(step);
    all
}
