//! Signs a transaction and sends it in separate calls, for a program that passes the bytes on.

use consortium_client::api::{Settled, Submitted, Wait};
use consortium_client::blocks::{SignedGroup, Transaction, codec};
use consortium_client::crypto::SecretKey;
use consortium_client::{Api, AskError, Bytes, EXPIRY_BLOCKS};
use consortium_engine_client::unstable::{malformed, random_bytes};

use crate::client::Connection;
use crate::error::Error;

/// Signs `operation` as it is, unless one of its values would need protection.
pub(super) async fn sign(
    connection: &Connection,
    key: &SecretKey,
    operation: Bytes,
) -> Result<Bytes, Error> {
    connection.client.expire_spaces();
    let checked = connection.entries.check(operation.clone()).await?;
    if checked.needs_plan()
        || !checked.forgettable_spaces().is_empty()
        || !checked.confidential_keys().is_empty()
    {
        return Err(Error::invalid(
            "the operation has secret or computed values, so write it through entries instead",
        ));
    }

    let members = &connection.members;
    let statuses = members.ask_most(|api, limit| async move { api.status(limit).await });
    let statuses = statuses.await;
    let heights = statuses.iter().flatten().map(|status| status.tip.height);
    let Some(height) = members.newest(heights, |height| *height) else {
        return Err(AskError::of_all(statuses.into_iter().filter_map(Result::err)).into());
    };

    // The expiry is odd, because a round number would mark the transaction as having an id.
    let ahead_max = u64::from(connection.genesis.parameters.expiry_blocks_max);
    let mut expiry = height.plus(EXPIRY_BLOCKS.min(ahead_max / 2));
    expiry.0 |= 1;

    let transaction = Transaction {
        sequence: u64::from_le_bytes(random_bytes()?),
        expiry,
        operation,
    };
    let group = SignedGroup::sign(connection.client.trust().chain(), key, &[transaction]);
    Ok(codec::encode(&group).into())
}

/// Sends one signed transaction, and returns a member's report, which has not been verified.
pub(super) async fn send(connection: &Connection, signed: Bytes) -> Result<Submitted, Error> {
    let bounds = connection.genesis.parameters.bounds();
    let group: SignedGroup = codec::decode(&signed, signed.len()).map_err(Error::invalid)?;
    let transactions = group.transactions(&bounds).map_err(Error::invalid)?;
    let [transaction] = &transactions[..] else {
        return Err(Error::invalid("expected exactly one signed transaction"));
    };
    let name = (group.client, transaction.sequence);

    let signed = &signed;
    let submit = |api: Api, limit| async move {
        let answers = api.submit(signed.clone(), Wait::Durable, limit).await?;
        match answers.transactions.into_iter().next() {
            Some(Settled::Done(done)) if (done.client, done.sequence) == name => Ok(*done),
            Some(Settled::Refused(refused)) => Err(AskError::Problem(refused.error)),
            Some(Settled::Done(_)) | None => Err(malformed("the transaction is missing")),
        }
    };
    Ok(connection.members.ask(submit).await?)
}
