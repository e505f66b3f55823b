//! `forget`, and what `submit` and `get` do about forgettable spaces.
//!
//! Source: `docs/use/forgetting.md`. In: words, operations, stand-ins. Out: results, values.
//! Holds: the spaces are looked up before a value is signed; where that fails nothing is sent.
//! Elsewhere: salting, bringing and checking the bytes (`client`).

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;

use super::args::Common;
use super::chance;
use super::failure::Failure;
use super::next_step::{next, on_ledger};
use super::outcome::Kind;
use super::output::{Output, say};
use super::records::{key_of, show};
use super::rejection::judge;
use super::signing::Signing;
use super::submit::table;
use super::target::Targets;
use crate::api::{Encoding, Value};
use crate::application::kv;
use crate::application::records::wanted::plain_keys;
use crate::application::records::{Condition, Operation, Space, digest_in};
use crate::blocks::WithChance;
use crate::client::{AskError, Client, Options, needs_salt};
use crate::committee::Height;

/// After this `submit -` looks the spaces up again.
const SPACES_AGE: Duration = Duration::from_secs(10);

/// `forget`.
#[derive(Debug, Args)]
pub(crate) struct ForgetArgs {
    /// A key of a forgettable space.
    #[arg(id = "entry", value_name = "KEY")]
    key: String,
    /// The key is given in hex digits.
    #[arg(long)]
    hex: bool,
    #[command(flatten)]
    signing: Signing,
}

pub(crate) async fn forget(common: &Common, args: &ForgetArgs) -> Result<ExitCode, Failure> {
    let (key, targets) = (key_of(&args.key, args.hex)?, Targets::find(common)?);
    let options = Options {
        limit: targets.limit,
        ..Options::default()
    };
    let secret = args.signing.secret(common)?;
    let client = targets.client_of(secret, options).await?;
    let submitted = client.forget(&key).await?;
    let chance = chance::present(&targets).await;
    Output::new(common).document(&WithChance::new(&submitted, chance), |_| {
        chance::below(table(Kind::Other, &submitted), chance)
    })?;
    let operation = Operation::Forget(key).to_bytes().unwrap_or_default();
    judge(&client, &operation, &submitted).await?;
    say(
        "note: running members erase the values now, other members when they return, and an \
         archive at the next `consortium archive`",
    );
    Ok(ExitCode::SUCCESS)
}

/// The forgettable spaces that `operation` may have values for.
pub(super) async fn spaces_of(client: &Client, operation: &[u8]) -> Result<Vec<Space>, Failure> {
    let shared = |one: Bytes, other: Bytes| {
        one.slice(..one.iter().zip(&other).take_while(|(a, b)| a == b).count())
    };
    match plain_keys(operation).into_iter().reduce(shared) {
        Some(prefix) => Ok(client.forgettable_spaces(prefix).await?),
        None => Ok(Vec::new()),
    }
}

/// The forgettable spaces of a ledger, while lines are submitted.
#[derive(Default)]
pub(super) struct KnownSpaces(Option<(Arc<[Space]>, Instant)>);

impl KnownSpaces {
    /// Those for the next line, and whether no other line may be under way beside it: it makes a
    /// space, or what it expects has to be read first.
    pub(super) async fn for_line(
        &mut self,
        client: &Client,
        operation: &[u8],
    ) -> Result<(Arc<[Space]>, bool), Failure> {
        if matches!(
            Operation::from_bytes(operation),
            Ok(Operation::CreateSpace(..))
        ) {
            self.0 = None;
            return Ok((Arc::default(), true));
        }
        let spaces = match self.0.take() {
            Some((spaces, at)) if at.elapsed() < SPACES_AGE => (spaces, at),
            _ if plain_keys(operation).is_empty() => return Ok((Arc::default(), false)),
            // A ledger that is in trouble for a moment ends no long run.
            Some((known, _)) => {
                let found = client.forgettable_spaces(Bytes::new()).await;
                (found.map_or(known, Arc::from), Instant::now())
            }
            None => (
                client.forgettable_spaces(Bytes::new()).await?.into(),
                Instant::now(),
            ),
        };
        let (spaces, _) = self.0.insert(spaces);
        let is_alone = needs_salt(spaces, operation) && expects_value(operation);
        Ok((Arc::clone(spaces), is_alone))
    }
}

fn expects_value(operation: &[u8]) -> bool {
    if let Ok(Operation::Transact(transaction)) = Operation::from_bytes(operation) {
        let mut conditions = transaction.conditions.iter();
        return conditions.any(|(_, condition)| matches!(condition, Condition::Value(_)));
    }
    let read = kv::Operation::from_bytes(operation);
    matches!(read, Ok(kv::Operation::CompareAndSet { old: Some(_), .. }))
}

/// `value` with the bytes in the place of a stand-in.
pub(super) async fn reveal(targets: &Targets, key: &[u8], value: Value) -> Result<Value, Failure> {
    let held = value.value.as_ref();
    let Some(held) = held.filter(|text| digest_in(text.as_bytes()).is_some()) else {
        return Ok(value);
    };
    let bytes = bytes_of(targets, (key, value.height), held.clone().into()).await?;
    let (text, encoding) = Encoding::write(&bytes);
    Ok(Value {
        value: Some(text),
        encoding,
        ..value
    })
}

/// The value of `key`, which holds `held` at `height`: that, unless it is a stand-in.
pub(super) async fn bytes_of(
    targets: &Targets,
    (key, height): (&[u8], Height),
    held: Bytes,
) -> Result<Bytes, Failure> {
    if digest_in(&held).is_none() {
        return Ok(held);
    }
    let (members, rules) = (targets.asks(), targets.rules().await?);
    let spaces = members.forgettable_spaces((Bytes::copy_from_slice(key), height), &rules);
    let spaces = spaces.await.map_err(|heard| targets.in_vain(&heard))?;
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
        Err(heard) => Err(targets.in_vain(&heard)),
    }
}
