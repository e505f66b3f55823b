//! The `forget` command, and the handling of forgettable spaces in `submit` and `get`.
//!
//! A forgettable space is a key prefix whose values can be erased. The chain stores only a salted
//! digest of each value (called its stand-in), and members store the value separately. A value that
//! is written into a block can never be erased. Before signing a write, the command therefore
//! checks whether the key is in such a space. See `docs/use/forgetting.md`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;

use super::args::Common;
use super::error_probability;
use super::failure::Failure;
use super::next_step::{next, on_ledger};
use super::outcome::Kind;
use super::output::say;
use super::records::{key_of, show};
use super::rejection::judge;
use super::signing::Signing;
use super::submit::table;
use super::target::Targets;
use crate::api::{Encoding, Value};
use crate::application::kv;
use crate::application::records::wanted::plain_keys;
use crate::application::records::{Condition, Operation, digest_in};
use crate::client::confidential::public_part;
use crate::client::{AskError, Client, ForgettableSpace, Options, needs_salt};
use crate::committee::Height;

/// How long `submit -` caches the list of key prefixes with erasable values (forgettable spaces),
/// as long as input keeps arriving. A lookup for every line would limit the throughput to one line
/// per round trip.
const SPACES_AGE: Duration = Duration::from_secs(1);
/// If the input pauses for this long, the key prefixes with erasable values are looked up again.
/// The program that writes the input may have been waiting for such a prefix to be created.
const INPUT_PAUSE: Duration = Duration::from_millis(20);
/// How long to keep retrying if the cached list of key prefixes with erasable values cannot be
/// refreshed. Retrying keeps a brief outage from aborting a long input.
const REFRESH_LIMIT: Duration = Duration::from_secs(10);
const REFRESH_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct ForgetArgs {
    /// A key in a forgettable space.
    #[arg(id = "entry", value_name = "KEY")]
    key: String,
    /// Read KEY as hexadecimal.
    #[arg(long)]
    hex: bool,
    #[command(flatten)]
    signing: Signing,
}

pub(crate) async fn forget(common: &Common, args: &ForgetArgs) -> Result<(), Failure> {
    let (key, targets) = (key_of(&args.key, args.hex)?, Targets::find(common)?);
    let options = Options {
        limit: targets.limit,
        ..Options::default()
    };
    let secret = args.signing.secret(common)?;
    let client = targets.client_of(secret, options).await?;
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

/// Fetches the forgettable spaces (key prefixes with erasable values) that may apply to the values
/// in `operation`.
pub(super) async fn spaces_of(
    client: &Client,
    operation: &[u8],
) -> Result<Vec<ForgettableSpace>, Failure> {
    let shared = |one: Bytes, other: Bytes| {
        one.slice(..one.iter().zip(&other).take_while(|(a, b)| a == b).count())
    };
    match plain_keys(operation).into_iter().reduce(shared) {
        Some(prefix) => Ok(client.forgettable_spaces(public_part(prefix)).await?),
        None => Ok(Vec::new()),
    }
}

/// The cache in which `submit -` keeps the key prefixes with erasable values (forgettable spaces).
#[derive(Default)]
pub(super) struct KnownSpaces {
    cached: Option<Cached>,
}

struct Cached {
    spaces: Arc<[ForgettableSpace]>,
    fetched: Instant,
    used: Instant,
}

impl KnownSpaces {
    /// Returns the key prefixes with erasable values (forgettable spaces) for the next input line,
    /// and whether that line must be sent alone. A line that creates a space is sent alone. So is a
    /// line with a condition on an erasable value, because the client must first read the current
    /// value.
    pub(super) async fn for_line(
        &mut self,
        client: &Client,
        operation: &[u8],
    ) -> Result<(Arc<[ForgettableSpace]>, bool), Failure> {
        if matches!(
            Operation::from_bytes(operation),
            Ok(Operation::CreateSpace(..))
        ) {
            self.cached = None;
            return Ok((Arc::default(), true));
        }
        if plain_keys(operation).is_empty() {
            return Ok((Arc::default(), false));
        }
        let is_fresh =
            |it: &Cached| it.fetched.elapsed() < SPACES_AGE && it.used.elapsed() < INPUT_PAUSE;
        let cached = match self.cached.take() {
            Some(cached) if is_fresh(&cached) => cached,
            outdated => Cached::fetch(client, outdated.is_some()).await?,
        };
        let Cached { spaces, used, .. } = self.cached.insert(cached);
        *used = Instant::now();
        let is_alone = needs_salt(spaces, operation) && expects_value(operation);
        Ok((Arc::clone(spaces), is_alone))
    }
}

impl Cached {
    /// Fetches the key prefixes with erasable values (forgettable spaces). It never falls back to
    /// the cached list. That list may lack a new prefix, and values under it would then be written
    /// to a block, where they can never be erased.
    async fn fetch(client: &Client, is_refresh: bool) -> Result<Self, Failure> {
        let start = Instant::now();
        loop {
            match client.forgettable_spaces(Bytes::new()).await {
                Ok(spaces) => {
                    return Ok(Self {
                        spaces: spaces.into(),
                        fetched: Instant::now(),
                        used: Instant::now(),
                    });
                }
                Err(error)
                    if is_refresh
                        && !error.is_access_denied()
                        && start.elapsed() < REFRESH_LIMIT =>
                {
                    tokio::time::sleep(REFRESH_PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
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
    let (members, rules) = (targets.asks(), targets.rules().await?);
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
