//! Turns a transaction that was recorded but rejected into an error.
//!
//! If a write is denied, the ledger's reason does not say who may write there, so this module asks
//! for the space. If that fails, the error only lacks the detail.

use bytes::Bytes;
use consortium_api::{Outcome, Submitted};
use consortium_application::{code_name, kv};
use consortium_client::Client;
use consortium_client::unstable::rejection_of;
use consortium_crypto::PublicKey;
use consortium_records::{Code, Operation, Query, Range, Space};

/// A transaction that executed without an effect.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the transaction was recorded but changed nothing: code {}", outcome.code)]
pub struct Rejection {
    pub operation: Bytes,
    pub outcome: Outcome,
    /// The key at which the transaction was rejected, if that is known.
    pub key: Option<Bytes>,
    /// The details, if `records` has denied the signer the right.
    pub denial: Option<Box<Denial>>,
}

/// What is known about an operation that the signer had no right to.
#[derive(Clone, Debug)]
pub enum Denial {
    /// The signer's key has lost its name.
    Revoked,
    /// The operation writes no key, so it probably needs a space's owner.
    NotOwner,
    /// The signer is not among the writers of `space`.
    NotWriter {
        signer: PublicKey,
        space: Option<Box<Space>>,
    },
}

/// Fails if the `operation` that `client` has `submitted` was rejected.
pub async fn judge(
    client: &Client,
    operation: &[u8],
    submitted: &Submitted,
) -> Result<(), Rejection> {
    let result = submitted.result.as_ref();
    let Some(outcome) = result.filter(|outcome| outcome.code != 0) else {
        return Ok(());
    };

    let mut rejection = Rejection::of(client, operation, outcome).await;
    rejection.key = client.failed_key(operation, submitted).await;
    Err(rejection)
}

impl Rejection {
    /// Describes the unsuccessful `outcome` of an `operation` that `client` submitted or tried.
    pub async fn of(client: &Client, operation: &[u8], outcome: &Outcome) -> Self {
        let mut rejection = Self {
            operation: Bytes::copy_from_slice(operation),
            outcome: outcome.clone(),
            key: None,
            denial: None,
        };

        if rejection.code() == Some(Code::Denied) {
            rejection.denial = Some(Box::new(denial(client, operation, outcome).await));
        }
        rejection
    }

    /// Returns the code of `records`. In a program with its own application, the same numbers mean
    /// something else, so it returns `None` there.
    pub fn code(&self) -> Option<Code> {
        code_name(self.outcome.code).and(Code::try_from(self.outcome.code).ok())
    }
}

async fn denial(client: &Client, operation: &[u8], outcome: &Outcome) -> Denial {
    if client.seems_revoked().await {
        return Denial::Revoked;
    }

    let keys = written_keys(operation);
    if keys.is_empty() {
        return Denial::NotOwner;
    }

    Denial::NotWriter {
        signer: client.public(),
        space: denying_space(client, keys, outcome).await.map(Box::new),
    }
}

fn written_keys(operation: &[u8]) -> Vec<Bytes> {
    let decoded = Operation::from_bytes(operation).ok();
    if let Some(decoded) = decoded.filter(|decoded| decoded.outline().is_some()) {
        return decoded.keys();
    }

    let key = kv::Operation::from_bytes(operation).ok();
    let key = key.and_then(|operation| operation.key());
    key.map(Bytes::copy_from_slice).into_iter().collect()
}

/// Looks up the space (a key prefix with access rules) whose rules denied a write to one of `keys`.
async fn denying_space(client: &Client, keys: Vec<Bytes>, outcome: &Outcome) -> Option<Space> {
    // The rest of a key may be a hidden name, so only the prefix is sent.
    let prefix = rejection_of(outcome, &keys).space?;
    let page = client
        .query(Query::Spaces(Range::of(prefix.clone())))
        .await
        .ok()?;
    let mut spaces = page.answer.spaces.into_iter();
    spaces.find(|space| space.prefix == prefix)
}
