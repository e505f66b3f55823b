//! Writes and erases forgettable values (see `docs/use/forgetting.md`).
//!
//! The ledger stores only a salted digest of such a value, which the code calls its *stand-in*. A
//! write first commits the digest, and then uploads the value to the members.
//!
//! Invariants:
//! - A write succeeds only after f + 1 members have stored the value. If the client knows fewer
//!   members, all of them must store it. The exception is a value that the ledger no longer needs,
//!   for example because it was erased or its prefix is closed. Enforced by `upload`.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{ProblemCode, Submitted, Wait};
use consortium_committee::Height;
use consortium_engine_client::unstable::{
    Execution, Next, Patience, Plan, Response, gather, invalid, timed_out,
};
use consortium_records::{Operation, digest_in, without_epoch};
use consortium_util::Backoff;
use futures_util::future::try_join_all;
use serde::de::IgnoredAny;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::salting::Salted;
use crate::read::forgettable::{History, path};
use crate::{Api, AskError, Client, ClientError, Keystore};

/// The maximum number of values that one client uploads at once. Further uploads wait.
pub(crate) const UPLOADS_MAX: usize = 8;
/// The pauses between the attempts to upload a value to one member.
const UPLOAD_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// How long the remaining uploads may continue once enough members have the value. Members that
/// miss it fetch it from the others later.
const GRACE: Duration = Duration::from_millis(200);

impl Client {
    /// Tells the members to erase all past and current values of `key`, and waits until that
    /// transaction is durable. The result code is 0 only if this client owns the space.
    ///
    /// # Errors
    ///
    /// Fails like [`submit`](consortium_engine_client::Client::submit).
    pub async fn forget(&self, key: &[u8]) -> Result<Submitted, ClientError> {
        let operation = Operation::Forget(Bytes::copy_from_slice(key)).to_bytes();
        let operation = operation.map_err(invalid)?;
        self.write(operation).await
    }

    /// Submits `operation`, waits until it is durable, and then uploads its erasable values.
    pub(crate) async fn submit_with(
        &self,
        named: Option<(&Keystore, &str)>,
        operation: Bytes,
        values: &[Salted],
    ) -> Result<Submitted, ClientError> {
        let outcome = self.submit_as(named, operation, Wait::Durable).await;
        self.upload_after(&outcome, values).await?;
        outcome
    }

    /// Uploads the erasable values of a write, if its `outcome` shows that the ledger needs them.
    pub(crate) async fn upload_after(
        &self,
        outcome: &Result<Submitted, ClientError>,
        values: &[Salted],
    ) -> Result<(), ClientError> {
        let Some(Execution { height, is_done }) = Execution::of(outcome) else {
            return Ok(());
        };

        let mut uploads = Vec::new();
        for salted in values {
            // A write to a write-once key is rejected if an earlier attempt already committed the
            // digest. That attempt may have stopped before its upload, so upload the value anyway.
            if is_done
                || salted.is_once
                    && self
                        .is_wanted(&salted.key, &salted.stand_in, height)
                        .await?
            {
                uploads.push(self.upload(salted, height, false));
            }
        }
        try_join_all(uploads).await.map(drop)
    }

    /// Uploads an erasable value whose salted digest was committed at `height`. Stops when enough
    /// members have the value or the ledger no longer needs it. The value of a proposal is in no
    /// version yet.
    #[crate::compiled_once]
    pub(crate) async fn upload(
        &self,
        salted: &Salted,
        height: Height,
        is_proposed: bool,
    ) -> Result<(), ClientError> {
        let shared = &self.shared;
        let limit = self.shared.options.limit;
        let _permit = shared.uploads.acquire().await;
        let link = shared.link();
        let apis = link.transport.doors();
        let needed = apis.len().min(shared.rules.faults() + 1);

        let is_enough = watch::Sender::new(false);
        let upload = |member: usize, _| {
            upload_until_stored(&apis[member], salted, limit, is_enough.subscribe())
        };

        let mut holders = 0;
        let mut last = AskError::Silent;
        let rule = |response: Response<()>| {
            match response.result {
                Ok(()) => holders += 1,
                Err(error) => last = error,
            }
            if holders < needed {
                return Next::AskAll(Patience::Full);
            }
            is_enough.send_replace(true);
            Next::AskAll(Patience::For(GRACE))
        };
        // Each upload ends by itself after `limit`, and then reports why it failed.
        let gathered = gather(Plan::all(0..apis.len(), limit + GRACE), upload, rule);

        // During the upload, a later write may push this version out of the key's history, or the
        // owner may erase the value. Members would then reject the upload forever, so stop trying.
        let unwanted = async {
            let mut backoff = Backoff::new(GRACE, Duration::MAX);
            loop {
                sleep(backoff.next_delay()).await;
                if !is_proposed
                    && self.is_wanted(&salted.key, &salted.stand_in, height).await == Ok(false)
                {
                    return;
                }
            }
        };

        tokio::select! {
            _pending = gathered => {}
            () = unwanted => return Ok(()),
        }

        if holders >= needed {
            return Ok(());
        }
        let last = format!(
            "the value's salted digest is in block {height}, but only {holders} of the required \
             {needed} members stored the value ({last}); write the value again"
        );
        Err(timed_out(limit, last))
    }

    /// Downloads the value behind `held`, which an operation has written at `height`, and uploads
    /// it to enough members. This completes a write whose salt is lost. Returns false if the ledger
    /// needs the value, but no member has it.
    pub async fn secure_value(
        &self,
        key: &Bytes,
        held: &[u8],
        height: Height,
        is_proposed: bool,
    ) -> Result<bool, ClientError> {
        let stand_in = Bytes::copy_from_slice(without_epoch(held));
        let members = self.members()?;
        let faults = self.shared.rules.faults();
        let found = members.confirmed_forgettable(key, &stand_in, faults).await;

        let (salt, value) = match found {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(true),
            Err(AskError::Problem(problem)) if problem.status == 404 => {
                let is_needed = is_proposed || self.is_wanted(key, &stand_in, height).await?;
                return Ok(!is_needed);
            }
            Err(error) => return Err(self.failed(error)),
        };

        // The only member that has the value may be faulty.
        let salted = Salted {
            key: key.clone(),
            salt,
            value,
            stand_in,
            is_once: false,
        };
        self.upload(&salted, height, is_proposed).await?;
        Ok(true)
    }

    /// Returns whether the value still has to be uploaded. That is the case if its salted digest is
    /// in the key's history and the owner has not erased the value. Also returns true if we could
    /// read only part of the history.
    async fn is_wanted(
        &self,
        key: &Bytes,
        stand_in: &Bytes,
        height: Height,
    ) -> Result<bool, ClientError> {
        let History { versions, is_whole } = self.stored_history(key, height).await?;
        let mut versions = versions.iter();
        let found = versions.find(|version| version.value.as_ref() == Some(stand_in));
        Ok(found.map_or(!is_whole, |version| !version.is_forgotten))
    }

    /// Returns the newest versions of `key` at the height `known` or later.
    pub(super) async fn stored_history(
        &self,
        key: &Bytes,
        known: Height,
    ) -> Result<History, ClientError> {
        let members = self.members()?;
        let history = members.stored_history(key, known, &self.shared.rules).await;
        history.map_err(|error| self.failed(error))
    }
}

/// Retries the upload to one member until it succeeds, the member denies access, `limit` has
/// passed, or enough other members have the value.
async fn upload_until_stored(
    api: &Api,
    salted: &Salted,
    limit: Duration,
    mut is_enough: watch::Receiver<bool>,
) -> Result<(), AskError> {
    let body = Bytes::from([&salted.salt[..], &salted.value].concat());
    let path = path(&salted.key);
    let mut backoff = UPLOAD_BACKOFF;
    let mut last = AskError::Silent;

    let uploads = async {
        while let Err(error) = api.put(&path, body.clone(), limit).await {
            last = error;
            if last.is_access_denied() {
                return false;
            }
            if last.has_code(ProblemCode::Absent) && is_closed_or_held(api, salted, limit).await {
                return true;
            }

            let pause = timeout(backoff.next_delay(), is_enough.changed());
            if pause.await.is_ok() {
                return false;
            }
        }
        true
    };

    if timeout(limit, uploads).await != Ok(true) {
        return Err(last);
    }
    Ok(())
}

/// Returns whether a member that lacks the digest of a value has dropped its key with a closed
/// prefix. It then says so, says that the value has been erased since, or serves it from its book.
async fn is_closed_or_held(api: &Api, salted: &Salted, limit: Duration) -> bool {
    let Some(digest) = digest_in(&salted.stand_in) else {
        return false;
    };

    let path = format!("{}&digest={digest}", path(&salted.key));
    match api.get(&path, limit).await {
        Ok(IgnoredAny) => true,
        Err(error) => error.has_code(ProblemCode::Closed) || error.has_code(ProblemCode::Forgotten),
    }
}
