//! Finds the key that made the ledger reject a transaction.
//!
//! The text of a result is frozen, and names at most a space or the number of a condition. That
//! often leaves only one key. If it leaves several, a dry run of the same bytes decides between
//! them. Those bytes are already in a block, so the dry run reveals nothing.
//!
//! A dry run gives a key by its position among the conditions followed by the changes, because
//! encryption keeps the positions but can change the keys.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{DryRun, Outcome, Submitted};
use consortium_blocks::proof::Proof;
use consortium_records::unstable::{Cause, Rejection};
use consortium_records::{Code, Operation, Transaction};

use crate::Client;

/// The longest time by which the search may delay the report of a rejection.
const SEARCH_LIMIT: Duration = Duration::from_secs(10);

impl Client {
    /// Returns the key that made the ledger reject `operation`, which is a `transact`, a proposal
    /// or an acceptance. The rejection of an update names its key itself, so it gives `None`.
    /// Give the operation in its plain form, which is not sent anywhere.
    ///
    /// If the certified result fits several keys, a dry run chooses one of them, so the answer is
    /// advice without a proof. Returns `None` if no single key is at fault, or if the dry run does
    /// not reproduce the result.
    pub async fn failed_key(&self, operation: &[u8], submitted: &Submitted) -> Option<Bytes> {
        let operation = Operation::from_bytes(operation).ok()?;
        let result = &submitted.result;
        let suspects = suspects(operation.transaction()?, result.as_ref()?);

        let mut tried = None;
        if suspects.len() > 1 && matches!(operation, Operation::Transact(_)) {
            let again = tokio::time::timeout(SEARCH_LIMIT, Box::pin(self.try_again(submitted)));
            tried = again
                .await
                .ok()?
                .filter(|tried| Some(&tried.result) == result.as_ref());
        }

        choose(operation.transaction()?, &suspects, tried.as_ref())
    }

    async fn try_again(&self, submitted: &Submitted) -> Option<DryRun> {
        let proof = self
            .shared
            .short_proof(submitted, &*self.checks, SEARCH_LIMIT);
        let Proof::Transaction(proof) = proof.await.ok()? else {
            return None;
        };

        let group = proof.group.transactions(&self.shared.bounds).ok()?;
        let sent = group
            .iter()
            .find(|sent| sent.sequence == submitted.sequence)?;
        self.shared.dry_run_unchecked(&sent.operation).await.ok()
    }
}

/// Like [`Client::failed_key`], for the dry run `tried` of the plain `operation`. Unlike
/// [`DryRun::failed`], it gives a hidden name in its plain form, and it never returns a key that
/// does not fit the result.
pub fn failed_key_of(operation: &[u8], tried: &DryRun) -> Option<Bytes> {
    let operation = Operation::from_bytes(operation).ok()?;
    let mut transaction = operation.transaction()?.clone();
    if matches!(operation, Operation::Propose(_)) {
        transaction = transaction.without_title();
    }

    let transaction = &transaction;
    choose(
        transaction,
        &suspects(transaction, &tried.result),
        Some(tried),
    )
}

/// Returns the only suspect, or else the one that the dry run names.
fn choose(transaction: &Transaction, suspects: &[&Bytes], tried: Option<&DryRun>) -> Option<Bytes> {
    if let [only] = suspects {
        return Some(Bytes::clone(only));
    }

    let named = transaction.keys().nth(tried?.failed.as_ref()?.index);
    named.filter(|key| suspects.contains(key)).cloned()
}

/// Returns the keys that can have caused `result`.
fn suspects<'a>(transaction: &'a Transaction, result: &Outcome) -> Vec<&'a Bytes> {
    let changes = transaction.changed_keys();
    let rejection = rejection_of(result, &Vec::from_iter(changes.clone().cloned()));
    if let Cause::Condition(index) = rejection.cause {
        return Vec::from_iter(transaction.conditions.get(index).map(|(key, _)| key));
    }

    let code = Code::try_from(result.code).ok();
    let Some(prefix) = rejection.space else {
        let is_about_a_key = matches!(
            code,
            Some(Code::Reserved | Code::NoSpace | Code::Confidential | Code::Undeclared)
        );
        if is_about_a_key {
            return changes.collect();
        }
        return Vec::new();
    };

    // A signer that may not write in a space fails at its first key there.
    let mut inside = Vec::from_iter(changes.filter(|key| key.starts_with(&prefix)));
    if code == Some(Code::Denied) {
        inside.truncate(1);
    }
    inside
}

/// Decodes the `result` of an operation that changes these `keys`.
pub fn rejection_of(result: &Outcome, keys: &[Bytes]) -> Rejection {
    let text = result.encoding.read(&result.value).unwrap_or_default();
    Rejection::decode(result.code, &text, keys)
}
