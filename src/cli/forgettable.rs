//! The `forget` command, and the handling of forgettable spaces in `submit` and `get`.
//!
//! A forgettable space is a key prefix whose values can be erased. The chain stores only a salted
//! digest of each value (called its stand-in), and members store the value separately. A value that
//! is written into a block can never be erased. Before signing a write, the command therefore
//! checks whether the key is in such a space. See `docs/use/forgetting.md`.

use bytes::Bytes;
use clap::Args;

use super::args::Common;
use super::error_probability;
use super::failure::Failure;
use super::member::move_application;
use super::next_step::{next, on_ledger};
use super::outcome::Kind;
use super::output::say;
use super::records::{key_of, show};
use super::rejection::judge;
use super::signing::{NearMiss, Signing};
use super::submit::table;
use super::target::Targets;
use crate::api::{Encoding, Value};
use crate::application::kv;
use crate::application::records::{Condition, Operation, digest_in};
use crate::client::{AskError, Options};
use crate::committee::Height;

#[derive(Debug, Args)]
pub(crate) struct ForgetArgs {
    /// A key in a forgettable space.
    #[arg(id = "entry", value_name = "KEY")]
    key: String,
    /// Read KEY as hexadecimal.
    #[arg(long)]
    hex: bool,
    /// Put the erasure to a vote of the members, which the space's rules cannot forbid.
    #[arg(long)]
    vote: bool,
    #[command(flatten)]
    signing: Signing,
    #[command(flatten)]
    near_miss: NearMiss,
}

pub(crate) async fn forget(common: &Common, args: &ForgetArgs) -> Result<(), Failure> {
    let key = key_of(&args.key, args.hex)?;
    let targets = Targets::find(common)?;
    let options = Options {
        limit: targets.limit,
        ..Options::default()
    };

    if args.vote {
        // The ballot publishes the key, so it must pass the checks of a direct erasure.
        let client = targets.client_of(args.signing.or_member(common, None)?, options);
        let client = args.near_miss.apply(client.await?);
        let key = super::confidential::key_to_forget(&targets, &client, key).await?;
        let operation = Operation::Forget(key).to_bytes();
        let operation = Bytes::from(operation.map_err(|why| Failure::usage(why, ""))?);
        client.inspect(&operation).await?;
        return move_application(&args.signing.of_member(common)?, operation).await;
    }

    let secret = args.signing.secret(common)?;
    let client = targets.client_of(secret, options).await?;
    let client = args.near_miss.apply(client);
    let key = super::confidential::key_to_forget(&targets, &client, key).await?;
    let submitted = client.forget(&key).await?;

    let chance = error_probability::current(&targets).await;
    error_probability::print(common, &submitted, chance, || {
        table(Kind::Other, &submitted)
    })?;

    let operation = Operation::Forget(key).to_bytes().unwrap_or_default();
    judge(&client, &operation, &submitted).await?;

    say(
        "note: running members erase the values now, and offline members erase them when they \
         return. Archived copies are erased by the next `consortium archive`",
    );
    Ok(())
}

pub(super) fn expects_value(operation: &[u8]) -> bool {
    let decoded = Operation::from_bytes(operation).ok();
    if let Some(transaction) = decoded.as_ref().and_then(Operation::transaction) {
        let mut conditions = transaction.conditions.iter();
        return conditions.any(|(_, condition)| matches!(condition, Condition::Value(_)));
    }

    let read = kv::Operation::from_bytes(operation);
    matches!(read, Ok(kv::Operation::CompareAndSet { old: Some(_), .. }))
}

/// If the member's response (`value`) contains the salted digest of a forgettable value, replaces
/// the digest with the actual value.
pub(super) async fn reveal(targets: &Targets, key: &[u8], value: Value) -> Result<Value, Failure> {
    let held = value.value.as_ref();
    let Some(held) = held.filter(|text| digest_in(text.as_bytes()).is_some()) else {
        return Ok(value);
    };

    let bytes = bytes_of(targets, key, value.height, held.clone().into()).await?;
    let (text, encoding) = Encoding::write(&bytes);
    Ok(Value {
        value: Some(text),
        encoding,
        ..value
    })
}

/// Returns the actual value of `key` at `height`, given the bytes `held` that the ledger stores.
/// The two differ only in a forgettable space, where the ledger stores a salted digest.
pub(super) async fn bytes_of(
    targets: &Targets,
    key: &[u8],
    height: Height,
    held: Bytes,
) -> Result<Bytes, Failure> {
    if digest_in(&held).is_none() {
        return Ok(held);
    }

    let members = targets.asks();
    let rules = targets.rules().await?;
    let spaces = members.forgettable_spaces(Bytes::copy_from_slice(key), height, &rules);
    let spaces = spaces
        .await
        .map_err(|error| targets.request_failed(&error))?;
    if !spaces.iter().any(|space| key.starts_with(&space.prefix)) {
        return Ok(held);
    }

    let shown = show::text(key);
    match members.forgettable(key, &held).await {
        Ok(Some(value)) => Ok(value),
        Ok(None) => Err(Failure::refused(
            format!("the value of {shown} was forgotten"),
            next![
                on_ledger("history KEY"),
                " still shows who wrote the key and when"
            ],
        )),
        Err(AskError::Problem(problem)) if problem.status == 404 => Err(Failure::refused(
            format!("none of the contacted members has the value of {shown} yet"),
            "try again, or list more members with --api. If the write was interrupted, its author \
             must repeat it",
        )),
        Err(error) => Err(super::reads::proved::failure(targets, &error)),
    }
}
