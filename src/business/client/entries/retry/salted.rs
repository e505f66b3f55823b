//! Compares the retry of a forgettable write with a first attempt that has other salted digests.
//!
//! A digest belongs to a value if this key derives its salt, on this chain or on one from which the
//! ledger was restored. The salts of a former key or an unknown chain cannot be derived, so those
//! values are downloaded instead. A value that the ledger no longer has counts as equal, because
//! the id, the keys and everything else are.

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_application::kv;
use consortium_crypto::Digest;
use consortium_engine_client::unstable::{Attempt, in_doubt};
use consortium_records::{Condition, FieldSet, Operation, Transaction, digest_in, with_size_class};

use super::compare::{GUESSES_MAX, Guesses};
use crate::write::salting::{Salted, Salting, space_of, unmatched_key};
use crate::{Client, ClientError, ForgettableSpace, Keystore};

/// The most chains whose salts are tried. A keystore can have one id for many unrelated ledgers.
const CHAINS_MAX: usize = 8;
/// The start of the key of the condition that declares a size class.
const SIZE_CLASS: &[u8] = b"_size/";

/// A value of the retry, and the salted digest that the first attempt has in its place.
struct Difference<'a> {
    space: &'a ForgettableSpace,
    key: Bytes,
    value: Bytes,
    stand_in: Bytes,
    is_condition: bool,
}

impl Client {
    /// Returns the forms that `operation`, whose values in `spaces` are not salted yet, may have
    /// had in an earlier attempt.
    pub(super) async fn salted_guesses(
        &self,
        spaces: &[ForgettableSpace],
        named: (&Keystore, &str),
        operation: &[u8],
    ) -> Result<Guesses, ClientError> {
        let chains = self.chains_of(named).await?;
        let salting = Salting::new(self, spaces, Some(named.1));
        let mut operations = Vec::new();
        for chain in &chains {
            // A condition may be on a value that cannot be read any more.
            let forms = salting.forms_on(*chain, operation).await;
            operations.extend(forms.unwrap_or_default());
        }
        operations.extend(self.puts_in_history(operation).await);

        // The genesis file names only the last of the ledgers from which this one descends.
        let has_other_salts = chains.len() > 1 || !self.shared.listed_keys().await?.is_empty();
        let is_on_value =
            |(_, condition): &(Bytes, Condition)| matches!(condition, Condition::Value(_));
        let reads_state = terms_of(operation)
            .is_none_or(|(transaction, _)| transaction.conditions.iter().any(is_on_value));
        Ok(Guesses {
            operations,
            are_complete: !has_other_salts && !reads_state,
        })
    }

    /// Fails with [`ClientError::Conflict`] unless the `first` attempt is `operation`, whose values
    /// in `spaces` are not salted yet.
    #[crate::compiled_once]
    pub(super) async fn require_salted_form(
        &self,
        spaces: &[ForgettableSpace],
        named: (&Keystore, &str),
        first: &Attempt,
        operation: &[u8],
    ) -> Result<(), ClientError> {
        let differences = differences(spaces, operation, &first.operation);
        let differences = differences.ok_or(ClientError::Conflict)?;
        if differences.is_empty() {
            return Ok(());
        }

        let chains = self.chains_of(named).await?;
        for difference in differences {
            let is_written = !difference.is_condition && first.outcome.is_some();
            match self.derived(&chains, named.1, &difference)? {
                Some(salted) if is_written && !first.has_failed() => {
                    self.store_if_lacking(salted).await?;
                }
                Some(_) => {}
                None => self.compare_stored(first, &difference).await?,
            }
        }
        Ok(())
    }

    /// Returns what the put `operation` would be with each of its key's newest salted digests.
    #[crate::compiled_once]
    async fn puts_in_history(&self, operation: &[u8]) -> Vec<Bytes> {
        let Ok(kv::Operation::Put { key, value }) = kv::Operation::from_bytes(operation) else {
            return Vec::new();
        };

        // The key may be closed, or the credentials may not read its history.
        let known = self.shared.known_height();
        let Ok(history) = self
            .stored_history(&Bytes::copy_from_slice(key), known)
            .await
        else {
            return Vec::new();
        };

        let stored = history.into_iter().flatten();
        let stand_ins = stored.filter(|stored| digest_in(stored).is_some());

        let mut puts = Vec::new();
        for stand_in in stand_ins.take(GUESSES_MAX) {
            let put = kv::Operation::Put {
                key,
                value: &stand_in,
            };
            if let Ok(put) = put.to_bytes() {
                puts.extend(with_size_class(&put, value.len()).map(Bytes::from));
                puts.push(put.into());
            }
        }
        puts
    }

    /// Returns the chains on which this key may have signed a write, beginning with its own.
    async fn chains_of(
        &self,
        (keystore, id): (&Keystore, &str),
    ) -> Result<Vec<Digest>, ClientError> {
        let mut chains = vec![*self.shared.rules.chain()];
        let Some(predecessor) = self.shared.predecessor().await? else {
            return Ok(chains);
        };

        chains.push(predecessor);
        for chain in keystore.chains_with(&self.public(), id) {
            if chains.len() < CHAINS_MAX && !chains.contains(&chain) {
                chains.push(chain);
            }
        }
        Ok(chains)
    }

    /// Returns the value with its salt, if this key derives the first attempt's digest on one of
    /// `chains`.
    fn derived(
        &self,
        chains: &[Digest],
        id: &str,
        difference: &Difference<'_>,
    ) -> Result<Option<Salted>, ClientError> {
        let key = if difference.is_condition {
            &unmatched_key(&difference.key)
        } else {
            &difference.key[..]
        };

        for chain in chains {
            let salted = self.salt_on(chain, difference.space, Some(id), key, &difference.value)?;
            if salted.stand_in == difference.stand_in {
                return Ok(Some(salted));
            }
        }
        Ok(None)
    }

    /// Fails unless the value behind the first attempt's digest can be the retry's value.
    async fn compare_stored(
        &self,
        first: &Attempt,
        difference: &Difference<'_>,
    ) -> Result<(), ClientError> {
        let Difference { key, stand_in, .. } = difference;
        let members = self.members()?;
        let found = members.confirmed_forgettable(key, stand_in, self.shared.rules.faults());
        let missing = match found.await {
            Ok(Some((_, value))) if value != difference.value => return Err(ClientError::Conflict),
            Ok(Some(_)) => return Ok(()),
            Ok(None) => None,
            Err(error)
                if error.has_code(ProblemCode::Absent) || error.has_code(ProblemCode::Closed) =>
            {
                None
            }
            Err(error) if error.is_rejection() || error.is_access_denied() => Some(error),
            Err(error) => return Err(self.failed(error)),
        };

        // This key would have derived the salt of the same value, or of the same false condition,
        // unless the write succeeded on a chain that the client does not know.
        let has_no_proof = matches!(
            &first.outcome,
            Some(Err(error)) if error.has_code(ProblemCode::AlreadyExecuted)
        );
        let is_derivable = first.signer == self.public() && !has_no_proof;
        if is_derivable && (!difference.is_condition || first.has_failed()) {
            return Err(ClientError::Conflict);
        }
        // The members do not serve the value, or the client may not read it.
        if missing.is_some() && !difference.is_condition && !first.has_failed() {
            return Err(in_doubt());
        }
        Ok(())
    }
}

/// Returns the forgettable values in which `retry` differs from the `first` attempt, or `None` if
/// the two differ in anything else.
fn differences<'a>(
    spaces: &'a [ForgettableSpace],
    retry: &[u8],
    first: &[u8],
) -> Option<Vec<Difference<'a>>> {
    if retry == first {
        return Some(Vec::new());
    }

    let (retry, retry_sets) = terms_of(retry)?;
    let (first, first_sets) = terms_of(first)?;
    if retry_sets != first_sets
        || retry.changes.len() != first.changes.len()
        || retry.conditions.len() != first.conditions.len()
    {
        return None;
    }

    let difference = |key: Bytes, value, stand_in: Bytes, is_condition| {
        digest_in(&stand_in)?;
        Some(Difference {
            space: space_of(spaces, &key)?,
            key,
            value,
            stand_in,
            is_condition,
        })
    };

    let mut found = Vec::new();
    for pair in retry.changes.into_iter().zip(first.changes) {
        match pair {
            (ours, theirs) if ours == theirs => {}
            ((key, Some(value)), (other, Some(stand_in))) if key == other => {
                found.push(difference(key, value, stand_in, false)?);
            }
            _ => return None,
        }
    }
    for pair in retry.conditions.into_iter().zip(first.conditions) {
        match pair {
            (ours, theirs) if ours == theirs => {}
            ((key, Condition::Value(value)), (other, Condition::Value(stand_in)))
                if key == other =>
            {
                found.push(difference(key, value, stand_in, true)?);
            }
            _ => return None,
        }
    }
    Some(found)
}

/// Returns a `put`, `cas`, `transact` or `update` as a transaction that declares no size class, and
/// the sets of an update.
fn terms_of(operation: &[u8]) -> Option<(Transaction, Vec<FieldSet>)> {
    let sized = with_size_class(operation, 0);
    let decoded = Operation::from_bytes(sized.as_deref().unwrap_or(operation));
    let (mut transaction, sets) = match decoded {
        Ok(Operation::Transact(transaction)) => (transaction, Vec::new()),
        Ok(Operation::Update(update)) => (update.transaction, update.sets),
        Ok(_) | Err(_) => return None,
    };

    let conditions = &mut transaction.conditions;
    conditions.retain(|(key, _)| !key.starts_with(SIZE_CLASS));
    Some((transaction, sets))
}

#[cfg(test)]
mod tests {
    use consortium_records::stand_in;

    use super::*;

    #[test]
    fn only_forgettable_values_and_size_classes_may_differ_from_the_first_attempt() {
        let spaces = [ForgettableSpace {
            prefix: "people/".into(),
            is_once: false,
        }];
        let digest = stand_in(b"people/1", &[1; 32], b"Ann");
        let put = |key: &str, value: &[u8]| {
            let key = key.as_bytes();
            kv::Operation::Put { key, value }.to_bytes().unwrap()
        };
        let both = |value: Bytes, note: &'static str| {
            let transaction = Transaction::default()
                .only_if("people/2", Condition::Value(value.clone()))
                .put("people/1", value)
                .put("note", note);
            Operation::Transact(transaction).to_bytes().unwrap()
        };

        let retry = put("people/1", b"Ann");
        let salted = put("people/1", &digest);
        for (retry, first, expected) in [
            (&retry, retry.clone(), Some(0)),
            (&retry, salted.clone(), Some(1)),
            (&retry, with_size_class(&salted, 5_000).unwrap(), Some(1)),
            (&retry, put("people/2", &digest), None),
            (&retry, put("people/1", b"Ben"), None),
            (&put("other", b"Ann"), put("other", &digest), None),
            (&retry, both(digest.clone(), "a"), None),
            (&both("Ann".into(), "a"), both(digest.clone(), "a"), Some(2)),
            (&both("Ann".into(), "a"), both(digest.clone(), "b"), None),
        ] {
            let found = differences(&spaces, retry, &first);
            assert_eq!(found.map(|found| found.len()), expected, "{first:?}");
        }
    }
}
