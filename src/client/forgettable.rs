//! Forgettable values, for programs: put, read, and have them erased.
//!
//! Source: `docs/use/forgetting.md`. In: keys and values. Out: results; values that were checked.
//! Holds: a put succeeds only once f + 1 members, or all that were named, hold the bytes; nothing
//! is read that is not what the ledger's stand-in names. Elsewhere: what is signed (`salting`).

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::salting::{Salted, needs_salt};
use super::{Api, AskError, Client, ClientError, Keystore, Members, Rules};
use crate::api::{ForgettableValue, Problem, Refusal, Submitted, Wait};
use crate::application::kv;
use crate::application::records::wanted::plain_keys;
use crate::application::records::{
    self, LIMIT_MAX, Operation, Query, Range, Space, Version, digest_in, stand_in,
};
use crate::blocks::Genesis;
use crate::committee::Height;

/// Values of one client that are on their way to members; further ones wait.
pub(super) const DELIVERIES_MAX: usize = 8;
/// Before a member that did not take a value is asked again; it doubles up to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));
/// How long the others may take once enough members hold a value; later they fetch it.
const GRACE: Duration = Duration::from_millis(200);

/// What a key of a forgettable space holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Forgettable {
    /// This value, whose stand-in the ledger proves.
    Value(Bytes),
    /// A stand-in whose bytes the owner had erased.
    Forgotten,
    /// Nothing.
    Absent,
}

impl Members {
    /// The value for which `held` stands in under `key`, as a page or an event shows it; none where
    /// members say that it was forgotten.
    ///
    /// Errors: as [`Members::ask`]; [`AskError::Malformed`] where `held` is no stand-in, or members
    /// give other bytes.
    pub async fn forgettable(&self, key: &[u8], held: &[u8]) -> Result<Option<Bytes>, AskError> {
        let bad = |reason: &str| AskError::Malformed(reason.to_owned());
        let digest = digest_in(held).ok_or_else(|| bad("the value is no stand-in"))?;
        let path = &format!("{}&digest={digest}", path(key));
        let asked = self.ask(|api, limit| async move {
            let given: ForgettableValue = api.get(path, limit).await?;
            let salt = hex::decode(&given.salt).ok();
            let salt: Option<[u8; 32]> = salt.and_then(|salt| salt.try_into().ok());
            let both = salt.zip(given.encoding.read(&given.value));
            let both = both.filter(|(salt, value)| stand_in(key, salt, value) == held);
            both.ok_or_else(|| bad("its bytes are not those of the stand-in"))
        });
        match asked.await {
            Ok((_, value)) => Ok(Some(value.into())),
            Err(AskError::Problem(problem)) if problem.code == "forgotten" => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The forgettable spaces that have keys of `prefix`, at `known` or later; none on a ledger of
    /// another application.
    pub(crate) async fn forgettable_spaces(
        &self,
        (prefix, known): (Bytes, Height),
        rules: &Rules,
    ) -> Result<Vec<Space>, AskError> {
        let is_other = |genesis: &Genesis| genesis.parameters.application != records::PLUGIN.name;
        if rules.genesis().is_some_and(is_other) || known == Height(0) && self.is_bare(rules).await
        {
            return Ok(Vec::new());
        }
        let (limit, mut spaces) = (LIMIT_MAX, Vec::new());
        let query = Query::Spaces(Range {
            limit,
            ..Range::of(prefix)
        });
        let has_none = |said: &Problem| ["invalid", "unknown_path"].contains(&&*said.code);
        let mut next = match self.query_since(known, query, rules).await {
            // Without the document, members are believed in this as in everything.
            Err(AskError::Problem(said)) if rules.genesis().is_none() && has_none(&said) => None,
            first => Some(first?),
        };
        while let Some(page) = next {
            next = self.next_page(&page, rules).await?;
            let all = page.answer.spaces.into_iter();
            spaces.extend(all.filter(|space| space.rules.is_forgettable));
        }
        Ok(spaces)
    }

    /// Whether nothing was ever written. To prove that, a member would have a block made.
    async fn is_bare(&self, rules: &Rules) -> bool {
        let told = self.ask_all(|api, limit| async move { api.status(limit).await });
        let heights: Vec<_> = told.await.into_iter().flatten().collect();
        // One member's word is not enough, because the caller would then sign a plain value.
        let needed = self.doors.len().clamp(1, rules.faults() + 1);
        if heights.len() < needed || heights.iter().any(|told| told.tip.height > Height(0)) {
            return false;
        }
        if let Some(genesis) = rules.genesis() {
            return genesis.successor_of.is_none();
        }
        let asked = self.ask(|api, limit| async move {
            api.get::<serde_json::Value>("/v1/genesis", limit).await
        });
        let asked = asked.await;
        asked.is_ok_and(|document| document["successor_of"].is_null())
    }
}

impl Client {
    /// Puts the stand-in of `value` under `key` of a forgettable space, and brings the bytes to
    /// members. Where the code of the result is 0, f + 1 of them hold the bytes durably, or all
    /// that were named.
    ///
    /// A process that ends in between leaves a stand-in without bytes: put the value again. In a
    /// space whose entries never change that is refused, and brings the bytes all the same.
    ///
    /// Errors: as [`Client::submit`]; [`ClientError::Refused`], with nothing signed, where the key
    /// is in no forgettable space; [`ClientError::TimedOut`] also where too few took the bytes.
    pub async fn put_forgettable(
        &self,
        key: &[u8],
        value: &[u8],
    ) -> Result<Submitted, ClientError> {
        self.put_salted(None, key, value).await
    }

    /// As [`Client::put_forgettable`], under `id` as in [`Client::submit_named`]: asked again it
    /// executes nothing, and brings the same bytes again.
    ///
    /// Errors: those of both.
    pub async fn put_forgettable_named(
        &self,
        keystore: &Keystore,
        id: &str,
        key: &[u8],
        value: &[u8],
    ) -> Result<Submitted, ClientError> {
        self.put_salted(Some((keystore, id)), key, value).await
    }

    /// What `key` of a forgettable space holds; the stand-in is proved as by [`Client::get`], and
    /// the bytes are checked against it.
    ///
    /// Errors: as [`Client::get`]; [`ClientError::Refused`] where no member gives the bytes.
    pub async fn get_forgettable(&self, key: &[u8]) -> Result<Forgettable, ClientError> {
        let page = self.query(Query::Get(Bytes::copy_from_slice(key), None));
        let entry = page.await?.answer.entries.pop();
        let version = entry.and_then(|entry| entry.version);
        let held = match version.map(|it| (it.value, it.is_forgotten)) {
            Some((Some(_), true)) => return Ok(Forgettable::Forgotten),
            Some((Some(held), false)) if digest_in(&held).is_some() => held,
            Some((Some(_), false)) => return Err(invalid(NO_SPACE)),
            Some((None, _)) | None => return Ok(Forgettable::Absent),
        };
        let value = self.members()?.forgettable(key, &held).await;
        let value = value.map_err(|heard| self.failed(heard))?;
        Ok(value.map_or(Forgettable::Forgotten, Forgettable::Value))
    }

    /// Has every value erased that `key` has held so far, and waits until that order is durable;
    /// the code of the result is 0 where this client owns the space.
    ///
    /// Errors: as [`Client::submit`].
    pub async fn forget(&self, key: &[u8]) -> Result<Submitted, ClientError> {
        let operation = Operation::Forget(Bytes::copy_from_slice(key)).to_bytes();
        let operation = operation.map_err(invalid)?;
        self.submit(operation.into(), Wait::Durable).await
    }

    /// The forgettable spaces that have keys of `prefix`.
    pub(crate) async fn forgettable_spaces(
        &self,
        prefix: Bytes,
    ) -> Result<Vec<Space>, ClientError> {
        self.shared.refresh_height().await?;
        let (members, known) = (self.members()?, self.shared.present());
        let spaces = members.forgettable_spaces((prefix, known), &self.shared.rules);
        spaces.await.map_err(|heard| self.failed(heard))
    }

    /// Fails if `operation` contains a plain value for a forgettable space. The ledger would reject
    /// it too, but only after storing it in a block.
    pub(super) async fn keep_out_plain_values(&self, operation: &[u8]) -> Result<(), ClientError> {
        let keys = plain_keys(operation);
        let (Some(first), Some(last)) = (keys.iter().min(), keys.iter().max()) else {
            return Ok(());
        };
        // A custom transport without HTTP addresses cannot look up spaces.
        if self.shared.transport.doors().is_empty() {
            return Ok(());
        }
        let shared = first.iter().zip(last.iter()).take_while(|(a, b)| a == b);
        let prefix = first.slice(..shared.count());
        if needs_salt(&self.forgettable_spaces(prefix).await?, operation) {
            return Err(invalid(
                "the transaction has a plain value for a forgettable space, so nothing was sent; \
                 write the value with put_forgettable",
            ));
        }
        Ok(())
    }

    async fn put_salted(
        &self,
        named: Option<(&Keystore, &str)>,
        key: &[u8],
        value: &[u8],
    ) -> Result<Submitted, ClientError> {
        let put = |value| kv::Operation::Put { key, value }.to_bytes();
        put(value).map_err(invalid)?;
        let spaces = self.forgettable_spaces(Bytes::copy_from_slice(key)).await?;
        let space = spaces.iter().find(|space| key.starts_with(&space.prefix));
        let space = space.ok_or_else(|| invalid(NO_SPACE))?;
        let salted = self.salt((space, named.map(|(_, id)| id)), key, value)?;
        let held = salted.stand_in.clone();
        let operation = put(&held).map_err(invalid)?;
        self.submit_with(named, operation.into(), &[salted]).await
    }

    /// Submits `operation` until it is durable, and then brings members its `values`.
    pub(super) async fn submit_with(
        &self,
        named: Option<(&Keystore, &str)>,
        operation: Bytes,
        values: &[Salted],
    ) -> Result<Submitted, ClientError> {
        let submitted = self.submit_as(named, operation, Wait::Durable).await?;
        let is_done = submitted.result.as_ref().is_none_or(|it| it.code == 0);
        for salted in values {
            // Where it is refused as a second write, the first one may have been left half done.
            if is_done || salted.is_once && self.is_wanted(salted, submitted.height).await? {
                self.deliver(salted, submitted.height).await?;
            }
        }
        Ok(submitted)
    }

    /// Returns once enough members hold `salted`, which was put at `height`, or none needs to.
    async fn deliver(&self, salted: &Salted, height: Height) -> Result<(), ClientError> {
        let (shared, limit) = (&self.shared, self.shared.options.limit);
        let _place = shared.deliveries.acquire().await;
        let doors = shared.transport.doors();
        let needed = doors.len().min(shared.rules.faults() + 1);
        let is_enough = watch::Sender::new(false);
        let mut offers = FuturesUnordered::new();
        for api in doors {
            offers.push(offer(api, salted, (limit, is_enough.subscribe())));
        }
        let (mut holders, mut last) = (0, AskError::Silent);
        let gathered = async {
            while holders < needed {
                match offers.next().await {
                    Some(Ok(())) => holders += 1,
                    Some(Err(heard)) => last = heard,
                    None => break,
                }
            }
        };
        // A later write may have pushed it out of history, or the owner had it forgotten.
        let unwanted = async {
            let mut pause = GRACE;
            loop {
                sleep(pause).await;
                if self.is_wanted(salted, height).await == Ok(false) {
                    return;
                }
                pause *= 2;
            }
        };
        tokio::select! {
            () = gathered => {}
            () = unwanted => return Ok(()),
        }
        if holders >= needed {
            is_enough.send_replace(true);
            timeout(GRACE, offers.count()).await.ok();
            return Ok(());
        }
        Err(ClientError::TimedOut {
            after_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
            last: format!(
                "the stand-in is in block {height}, but {holders} of the {needed} members that \
                 must hold the value do ({last}): put it again"
            ),
        })
    }

    /// Whether a kept version that is not forgotten has the stand-in of `salted`, as far as a state
    /// of `height` or later shows.
    async fn is_wanted(&self, salted: &Salted, height: Height) -> Result<bool, ClientError> {
        let (versions, is_whole) = self.versions(&salted.key, height).await?;
        let mut versions = versions.iter();
        let found = versions.find(|it| it.value.as_ref() == Some(&salted.stand_in));
        Ok(found.map_or(!is_whole, |version| !version.is_forgotten))
    }

    /// The newest versions of `key`, and whether those are all in a state of `known` or later.
    pub(super) async fn versions(
        &self,
        key: &Bytes,
        known: Height,
    ) -> Result<(Vec<Version>, bool), ClientError> {
        let (key, from, limit) = (key.clone(), None, LIMIT_MAX);
        let (members, query) = (self.members()?, Query::History { key, from, limit });
        let page = members.query_since(known, query, &self.shared.rules).await;
        let page = page.map_err(|heard| self.failed(heard))?;
        let is_whole = page.answer.next.is_none() && page.height >= known;
        let entries = page.answer.entries.into_iter();
        Ok((entries.filter_map(|it| it.version).collect(), is_whole))
    }

    pub(super) fn members(&self) -> Result<Members, ClientError> {
        let doors = self.shared.transport.doors().to_vec();
        let reason = "this transport has no doors of members to carry forgettable values".into();
        match doors.is_empty() {
            true => Err(ClientError::Unreachable { reason }),
            false => Ok(Members::new(doors, self.shared.options.limit)),
        }
    }

    pub(super) fn failed(&self, heard: AskError) -> ClientError {
        let limit = self.shared.options.limit;
        let timed_out = |last| ClientError::TimedOut {
            after_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
            last,
        };
        match heard {
            AskError::Silent => timed_out("silence".into()),
            AskError::Broken(reason) => ClientError::Unreachable { reason },
            AskError::Malformed(reason) => ClientError::Unproved { reason },
            AskError::Problem(problem) => ClientError::Refused { problem },
        }
    }
}

const NO_SPACE: &str = "the key is in no forgettable space";

/// Offers `salted` to one member until it takes it, `limit` is over or others have been enough.
async fn offer(
    api: &Api,
    salted: &Salted,
    (limit, mut is_enough): (Duration, watch::Receiver<bool>),
) -> Result<(), AskError> {
    let body = Bytes::from([&salted.salt[..], &salted.value].concat());
    let (path, mut pause, mut last) = (path(&salted.key), PAUSES.0, AskError::Silent);
    let offers = async {
        while let Err(heard) = api.put(&path, body.clone(), limit).await {
            last = heard;
            if timeout(pause, is_enough.changed()).await.is_ok() {
                return false;
            }
            pause = PAUSES.1.min(pause * 2);
        }
        true
    };
    let is_taken = timeout(limit, offers).await == Ok(true);
    is_taken.then_some(()).ok_or(last)
}

fn path(key: &[u8]) -> String {
    format!("/v1/forgettable?key={}&encoding=hex", hex::encode(key))
}

pub(super) fn invalid(reason: impl ToString) -> ClientError {
    let reason = reason.to_string();
    let problem = Refusal::Invalid { reason }.into();
    ClientError::Refused { problem }
}
