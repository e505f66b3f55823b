//! Uploads erasable values to the members, in requests that concurrent writes share.
//!
//! A write adds its values to a queue. Whenever a request may start, it takes all values that wait,
//! so a single write is sent at once and no timer is involved. Every listed member gets the
//! request, and the writes continue as soon as enough members have stored it.
//!
//! Invariants:
//! - A value that the members refuse fails only its own write. Enforced by `send_waiting`.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Problem, ProblemCode, Upload};
use consortium_engine_client::unstable::{invalid, lock};
use consortium_util::Backoff;
use futures_util::StreamExt;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::salting::Salted;
use crate::{Api, AskError, Client, ClientError};

/// How many uploads of one client are in flight. The second one keeps the members' disks busy while
/// the response to the first travels.
const IN_FLIGHT_MAX: usize = 2;
/// The pauses between the attempts to upload to one member.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// How long an upload still waits for other members once it has enough answers. A member that
/// misses a value gets it from the others.
const GRACE: Duration = Duration::from_millis(500);

/// The uploads that wait for their request.
pub(crate) struct Queue {
    waiting: Mutex<VecDeque<Waiting>>,
    turns: Semaphore,
}

struct Waiting {
    encoded: Vec<u8>,
    reply: oneshot::Sender<Result<(), ClientError>>,
}

impl Queue {
    pub(super) fn new() -> Self {
        Self {
            waiting: Mutex::default(),
            turns: Semaphore::new(IN_FLIGHT_MAX),
        }
    }

    /// Takes the oldest values that fit into one request, and whose writes still wait.
    fn take_request(&self) -> Vec<Waiting> {
        let mut waiting = lock(&self.waiting);
        let mut taken = Vec::new();
        let mut bytes = 0;
        while taken.len() < Upload::COUNT_MAX
            && let Some(next) =
                waiting.pop_front_if(|next| bytes + next.encoded.len() <= Upload::BODY_BYTES_MAX)
        {
            if !next.reply.is_closed() {
                bytes += next.encoded.len();
                taken.push(next);
            }
        }
        taken
    }
}

/// Uploads `values` to enough members.
pub(super) async fn upload(client: &Client, values: &[Salted]) -> Result<(), ClientError> {
    let mut all = Vec::new();
    let mut replies = Vec::new();
    for salted in values {
        let (reply, receiver) = oneshot::channel();
        let encoded = encode(salted)?;
        all.push(Waiting { encoded, reply });
        replies.push(async { receiver.await.unwrap_or(Err(ClientError::Closed)) });
    }
    lock(&client.shared.uploads.waiting).extend(all);

    // The requests run in tasks of their own, because any of their writes may be cancelled.
    for _ in 0..values.len().min(IN_FLIGHT_MAX) {
        tokio::spawn(send_waiting(client.clone()));
    }

    let limit = client.shared.options.limit;
    match timeout(limit + GRACE, try_join_all(replies)).await {
        Ok(stored) => stored.map(drop),
        Err(_) => Err(client.failed(AskError::Silent)),
    }
}

/// Returns what `salted` adds to a request's body, or fails if no member would store it.
pub(crate) fn encode(salted: &Salted) -> Result<Vec<u8>, ClientError> {
    match Upload::new(salted.key.clone(), salted.salt, salted.value.clone()) {
        Some(upload) => Ok(upload.to_bytes()),
        None => Err(invalid(format!(
            "an erasable value can have {} bytes, and its key {}, so nothing was sent",
            Upload::VALUE_BYTES_MAX,
            Upload::KEY_BYTES_MAX
        ))),
    }
}

/// Sends requests until no value waits.
async fn send_waiting(client: Client) {
    let queue = &client.shared.uploads;
    let _turn = queue.turns.acquire().await;
    loop {
        let taken = queue.take_request();
        if taken.is_empty() {
            return;
        }

        let body = Vec::from_iter(taken.iter().map(|waiting| &waiting.encoded[..])).concat();
        let together = store(&client, body.into()).await;

        // The members' refusal may be about one value, or a proxy's about their total size.
        let may_differ = taken.len() > 1
            && matches!(&together, Err(AskError::Problem(problem)) if !problem.passes());
        let reply = async |Waiting { encoded, reply }| {
            let mut result = together.clone();
            if may_differ {
                result = store(&client, encoded.into()).await;
            }
            reply
                .send(result.map_err(|error| client.failed(error)))
                .ok();
        };
        join_all(taken.into_iter().map(reply)).await;
    }
}

/// Sends `body` to all listed members, until f + 1 of them have stored it, or all if fewer are
/// listed.
async fn store(client: &Client, body: Bytes) -> Result<(), AskError> {
    let apis = client.shared.known_members().transport.doors().to_vec();
    if apis.is_empty() {
        let reason = "erasable values need a transport with the HTTP addresses of the members";
        return Err(AskError::Broken(reason.into()));
    }

    let mut missing = apis.len().min(client.shared.rules.faults() + 1);
    let path = format!("/v1/forgettable?signer={}", client.public());
    let deadline = Instant::now() + client.shared.options.limit;
    let attempt = move |api, pause, backoff| {
        let path = path.clone();
        post_after(pause, api, backoff, path, body.clone(), deadline)
    };
    let first = |api| attempt(api, Duration::ZERO, BACKOFF);
    let mut attempts = FuturesUnordered::from_iter(apis.into_iter().map(first));

    let mut last = AskError::Silent;
    while (1..=attempts.len()).contains(&missing)
        && let Ok(Some((api, mut backoff, result))) = timeout_at(deadline, attempts.next()).await
    {
        match result {
            Ok(()) => missing -= 1,
            Err(error) if error.has_code(ProblemCode::UnknownMethod) => last = needs_upgrade(),
            Err(error) => {
                if !error.is_rejection() && !error.is_access_denied() {
                    attempts.push(attempt(api, backoff.next_delay(), backoff));
                }
                last = error;
            }
        }
    }

    if missing > 0 {
        return Err(last);
    }
    // Cancelling the other requests would close their connections.
    tokio::spawn(timeout(GRACE, attempts.count()));
    Ok(())
}

/// Returns the error for members that take a value only after its transaction, so that a crash of
/// the writer would lose it.
fn needs_upgrade() -> AskError {
    let message = "too few members can store an erasable value before its transaction, so nothing \
                   was signed";
    let help = "Upgrade the members that still run release 0.6.0.";
    AskError::Problem(Problem::new(422, ProblemCode::NeedsUpgrade, message, help))
}

/// Makes one attempt after `pause`, and hands back what the next one needs.
async fn post_after(
    pause: Duration,
    api: Api,
    backoff: Backoff,
    path: String,
    body: Bytes,
    deadline: Instant,
) -> (Api, Backoff, Result<(), AskError>) {
    if !pause.is_zero() {
        sleep(pause).await;
    }

    let limit = deadline.saturating_duration_since(Instant::now());
    let result = api.post(&path, body, limit).await;
    (api, backoff, result)
}
