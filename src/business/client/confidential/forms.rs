//! Presents every operation on keys as a transaction, so that one routine seals or opens them all.

use bytes::Bytes;
use consortium_application::kv;
use consortium_crypto::Digest;
use consortium_records::{Condition, FieldSet, Operation, Proposal, Transaction, Update};

use super::{ConfidentialError, is_private};

/// What an operation is, apart from its keys and values.
#[derive(Clone)]
pub(crate) enum Form {
    Get,
    /// A put, a deletion or a compare-and-set.
    Write,
    Transact,
    Propose(Proposal),
    /// The sets of an update pass unchanged, and the client refuses those of confidential keys.
    Update(Vec<FieldSet>),
    /// An acceptance, with its sets if it has an update.
    Accept(Digest, Vec<FieldSet>),
}

impl Form {
    /// Returns the sets of an update, or of its proposal or acceptance.
    pub(crate) fn sets(&self) -> &[FieldSet] {
        match self {
            Self::Update(sets) | Self::Accept(_, sets) => sets,
            Self::Propose(proposal) => proposal.update.as_ref().map_or(&[], |update| &update.sets),
            Self::Get | Self::Write | Self::Transact => &[],
        }
    }

    /// Returns the keys that an operation of this form changes, first those of `transaction` and
    /// then those of the sets.
    pub(crate) fn changed_keys(&self, transaction: &Transaction) -> Vec<Bytes> {
        let set = self.sets().iter().flat_map(|set| &set.keys);
        transaction.changed_keys().chain(set).cloned().collect()
    }
}

/// Takes `operation` apart. Returns `None` if it has neither conditions nor changes.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only some operations have a short form"
)]
pub(crate) fn split(operation: &[u8]) -> Option<(Form, Transaction)> {
    let empty = Transaction::default();
    let copy = Bytes::copy_from_slice;

    if let Ok(read) = Operation::from_bytes(operation) {
        let transaction = match read.update() {
            Some(update) => update.transaction.clone(),
            None => read.transaction()?.clone(),
        };
        let form = match read {
            Operation::Propose(proposal) => Form::Propose(proposal),
            Operation::Accept(id, _) => Form::Accept(id, Vec::new()),
            Operation::AcceptUpdate(id, update) => Form::Accept(id, update.sets),
            Operation::Update(update) => Form::Update(update.sets),
            _ => Form::Transact,
        };
        return Some((form, transaction));
    }

    Some(match kv::Operation::from_bytes(operation).ok()? {
        kv::Operation::Get { key } => (Form::Get, empty.only_if(copy(key), Condition::Absent)),
        kv::Operation::Put { key, value } => (Form::Write, empty.put(copy(key), copy(value))),
        kv::Operation::Delete { key } => (Form::Write, empty.delete(copy(key))),
        kv::Operation::CompareAndSet { key, old, new } => {
            let condition = old.map_or(Condition::Absent, |old| Condition::Value(copy(old)));
            let guarded = empty.only_if(copy(key), condition);
            (Form::Write, guarded.put(copy(key), copy(new)))
        }
        kv::Operation::Raw { .. } => return None,
    })
}

/// Reverses [`split`]. A compare-and-set whose condition is now on a version becomes a transaction.
pub(crate) fn join<E>(form: Form, all: Transaction) -> Result<Bytes, ConfidentialError<E>> {
    let single = match (&form, &all.conditions[..], &all.changes[..]) {
        (Form::Get, [(key, _)], []) => Some(kv::Operation::Get { key }),
        (Form::Write, [], [(key, Some(value))]) => Some(kv::Operation::Put { key, value }),
        (Form::Write, [], [(key, None)]) => Some(kv::Operation::Delete { key }),
        (Form::Write, [(_, Condition::Absent)], [(key, Some(new))]) => {
            let old = None;
            Some(kv::Operation::CompareAndSet { key, old, new })
        }
        (Form::Write, [(_, Condition::Value(old))], [(key, Some(new))]) => {
            let old = Some(&old[..]);
            Some(kv::Operation::CompareAndSet { key, old, new })
        }
        _ => None,
    };
    if let Some(single) = single {
        let bytes = single.to_bytes().map_err(ConfidentialError::invalid)?;
        return Ok(bytes.into());
    }

    let operation = match form {
        Form::Get | Form::Write | Form::Transact => Operation::Transact(all),
        Form::Propose(mut proposal) => {
            match proposal.update.take() {
                // The placeholder depends on the update, so it must be made again.
                Some(update) => {
                    let update = Update::new(all, update.sets);
                    proposal = Proposal::of_update(proposal.parties, proposal.seconds, update);
                }
                None => proposal.transaction = all,
            }
            Operation::Propose(proposal)
        }
        Form::Update(sets) => Operation::Update(Update::new(all, sets)),
        Form::Accept(id, sets) if sets.is_empty() => Operation::Accept(id, all),
        Form::Accept(id, sets) => Operation::AcceptUpdate(id, Update::new(all, sets)),
    };
    let bytes = operation.to_bytes().map_err(ConfidentialError::invalid)?;
    Ok(bytes.into())
}

/// Returns the keys under `_private/` in the conditions and changes of `operation`.
pub fn private_keys(operation: &[u8]) -> Vec<Bytes> {
    if memchr::memmem::find(operation, super::PRIVATE.as_bytes()).is_none() {
        return Vec::new();
    }
    let Some((_, all)) = split(operation) else {
        return Vec::new();
    };

    all.keys().filter(|key| is_private(key)).cloned().collect()
}

/// Returns whether `operation` is a write, other than an agreement, with only confidential keys.
pub(crate) fn is_private_write(operation: &[u8]) -> bool {
    split(operation).is_some_and(|(form, all)| {
        matches!(form, Form::Write | Form::Transact) && all.keys().all(|key| is_private(key))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_that_is_taken_apart_is_put_together_unchanged() {
        let (key, value, new) = (&b"k"[..], &b"v"[..], &b"w"[..]);
        let cas = |old| kv::Operation::CompareAndSet { key, old, new };
        let singles = [
            kv::Operation::Get { key },
            kv::Operation::Put { key, value },
            kv::Operation::Delete { key },
            cas(None),
            cas(Some(value)),
        ];
        let all = Transaction::default().put("a", "1");
        let parties = ["bob".parse().unwrap()].into();
        let update = Update::new(all.clone(), vec![FieldSet::new(["b"], r#"{"n":1}"#)]);
        let others = [
            Operation::Update(update.clone()),
            Operation::Propose(Proposal::of_update(
                ["bob".parse().unwrap()].into(),
                60,
                update.clone(),
            )),
            Operation::AcceptUpdate(Digest::ZERO, update),
            Operation::Transact(all.clone()),
            Operation::Propose(Proposal::new(parties, 60, all.clone())),
            Operation::Accept(Digest::ZERO, all),
        ];
        let singles = singles.map(|it| it.to_bytes().unwrap()).into_iter();
        for bytes in singles.chain(others.map(|it| it.to_bytes().unwrap())) {
            let (form, transaction) = split(&bytes).unwrap();
            assert_eq!(join::<()>(form, transaction), Ok(bytes.into()));
        }
    }
}
