//! `GET /v1/events`: streams executed transactions as server-sent events.
//!
//! The stream has the format that the HTML standard defines for `EventSource`. The ID of a message
//! is the event's sequence number, so a client can resume at any member with `Last-Event-ID`. When
//! a filter skips events, the stream sends a message that has only an ID. An `EventSource` then
//! updates its last event ID without firing an event. A rejected transaction has the event type
//! `rejected`, so a listener for ordinary messages does not receive it.
//!
//! Invariants:
//! - Events are delivered or reported as skipped in sequence order, without gaps. Tested by
//!   `a_gap_is_never_passed_on`.
//! - The server reads the next event from the member only after the client has accepted the
//!   previous chunk, so a slow client cannot make events pile up in memory. Tested by
//!   `a_reader_that_takes_nothing_is_cut_off_and_nothing_piles_up`.
//! - When the server ends a stream, it first sends an `error` event that says why, unless it closes
//!   the whole connection. Tested by `a_stream_that_the_host_ends_says_why_and_gives_no_new_id`.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderName};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use consortium_application::queries::language;
use consortium_blocks::{Chance, WithChance};
use consortium_crypto::Digest;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::access::{Pass, Rejection, is_rejection};
use super::extract::Ask;
use super::host::Events;
use super::slots::{Caller, Slot};
use super::state::{AppState, Member};
use crate::{Chosen, CloudEvent, Encoding, Event, EventFilter, Problem, Refusal, Whose};

/// If several events are ready at the same time, they are sent together in chunks of about this
/// size.
const CHUNK_BYTES: usize = 16 << 10;
/// The first chunk. It shows that the stream is open and sets a browser's reconnection delay.
const OPENING: &str = "retry: 1000\n\n";

/// The media type of an event stream, used in `Accept` and `Content-Type`.
pub(super) const MEDIA: &str = "text/event-stream";
/// Disables caching, and stops nginx from holding events back until its buffer is full.
const HEADERS: [(HeaderName, &str); 3] = [
    (CONTENT_TYPE, MEDIA),
    (CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("x-accel-buffering"), "no"),
];
/// The delay in milliseconds before a client reconnects, if the error does not specify a delay.
const RETRY_MS: u64 = 1_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsQuery {
    from: Option<u64>,
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    encoding: Encoding,
    signer: Option<Whose>,
    party: Option<String>,
    #[serde(default)]
    format: Format,
}

/// The JSON format of each event.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Format {
    #[default]
    Plain,
    /// Like `Plain`, but the application's operations are strings of hex digits.
    Hex,
    Cloudevents,
}

pub(super) async fn events(
    State(state): State<Arc<AppState>>,
    Extension(caller): Extension<Caller>,
    Extension(pass): Extension<Pass>,
    query: Result<Ask<EventsQuery>, Problem>,
    headers: HeaderMap,
) -> Response {
    let opened = async { open(state.member()?, caller, pass, &query?.0, &headers).await };
    opened
        .await
        .unwrap_or_else(|problem| refuse(&headers, problem))
}

async fn open(
    member: Member,
    caller: Caller,
    pass: Pass,
    query: &EventsQuery,
    headers: &HeaderMap,
) -> Result<Response, Problem> {
    let from = first_sequence(query, headers)?;

    let prefix = query.encoding.read(&query.prefix);
    let prefix = prefix.ok_or_else(|| Problem::malformed("the prefix is not valid hex"))?;
    let mut filter = EventFilter::new(prefix, query.signer.clone());
    if let Some(party) = &query.party
        && let Some(language) = language()
    {
        language.check_party(party).map_err(Refusal::from)?;
    }
    filter.party.clone_from(&query.party);
    filter.has_hex_operations = matches!(query.format, Format::Hex);

    if let Some(scopes) = pass.limited() {
        let needed = "the scope read, because the keys of this application's events are unknown";
        pass.require_that(member.serves_prefix_tokens(), needed)?;

        // A filter that nothing readable can match is a mistake, so do not stream nothing for it.
        let is_wider = |readable: &Vec<u8>| readable.starts_with(&filter.prefix);
        if !scopes.prefixes.iter().any(is_wider) {
            pass.require_key(&filter.prefix)?;
        }
        filter.scopes = Some(Arc::clone(scopes));
    }

    let slot = member.state.readers.take_for(caller, pass.company());
    let slot = slot.ok_or_else(|| Problem::too_many_readers(member.state.limits.readers_max))?;
    let events = member.state.read(member.host.events(from, filter)).await?;

    let gate = Arc::clone(&member.state.switch.gate);
    let reader = OpenStream {
        withdrawn: Box::pin(async move { gate.withdrawn(&pass).await }),
        chain: member.host.about().chain,
        member,
        events,
        format: query.format,
        next: from,
        sent_at: None,
        ended: false,
        slot,
    };
    let chunks = stream::unfold(reader, OpenStream::next_chunk).map(Ok::<_, !>);
    Ok((HEADERS, Body::from_stream(chunks)).into_response())
}

/// Returns the error response for a stream that cannot be opened.
///
/// A browser's `EventSource` reconnects when a 200 response ends, but gives up permanently after
/// any other status. To make such a client retry after a temporary error, the server responds with
/// status 200 and a short stream that contains the error.
pub(super) fn refuse(headers: &HeaderMap, problem: Problem) -> Response {
    if !wants_stream(headers) || !problem.passes() {
        return problem.into_response();
    }

    let rejection = is_rejection(&problem).then(|| Rejection(problem.message.clone()));
    (HEADERS, rejection.map(Extension), retry_stream(&problem)).into_response()
}

/// Returns whether the `Accept` header names event streams explicitly, as an `EventSource` does.
fn wants_stream(headers: &HeaderMap) -> bool {
    let named = headers.get_all(ACCEPT).iter();
    let mut named = named.filter_map(|value| value.to_str().ok());
    named.any(|value| value.to_ascii_lowercase().contains(MEDIA))
}

/// Returns a complete stream that contains only a reconnection delay and the error.
pub(super) fn retry_stream(problem: &Problem) -> String {
    let ms = problem.retry_after_ms.unwrap_or(RETRY_MS);
    format!("retry: {ms}\n{}", error_event(problem))
}

/// Formats an `error` event. The event has no ID, so a client that reconnects resumes after the
/// last ID that it received.
fn error_event(problem: &Problem) -> String {
    let json = serde_json::to_string(problem);
    let json = json.expect("an error response should serialize to JSON");
    format!("event: error\ndata: {json}\n\n")
}

/// Returns the sequence at which to start. `Last-Event-ID` takes precedence over `from`, because a
/// browser reconnects with the original URL.
fn first_sequence(query: &EventsQuery, headers: &HeaderMap) -> Result<u64, Problem> {
    // Some clients send an empty header before they have seen an event.
    let last = headers.get("last-event-id");
    let Some(last) = last.filter(|last| !last.is_empty()) else {
        return Ok(query.from.unwrap_or(0));
    };

    let last: Option<u64> = last.to_str().ok().and_then(|text| text.parse().ok());
    let next = last.and_then(|last| last.checked_add(1));
    next.ok_or_else(|| Problem::malformed("Last-Event-ID must be the sequence number of an event"))
}

/// The state of one open stream.
struct OpenStream {
    member: Member,
    events: Events,
    format: Format,
    chain: Digest,
    /// The sequence number that the next event must have.
    next: u64,
    /// When the previous chunk was handed to the connection, or `None` before the first.
    sent_at: Option<Instant>,
    ended: bool,
    slot: Slot,
    /// Completes when the caller's credential is revoked or expires.
    withdrawn: BoxFuture<'static, Problem>,
}

impl OpenStream {
    /// Returns the next chunk, or `None` after the stream has ended.
    ///
    /// The connection asks for a chunk only after it has written the previous one, so the time
    /// between two calls measures how slow the client is.
    async fn next_chunk(mut self) -> Option<(Bytes, Self)> {
        if self.ended {
            return None;
        }

        let text = match self.sent_at {
            None => OPENING.to_owned(),
            Some(sent_at) if sent_at.elapsed() > self.member.state.limits.reader_slow => {
                self.end(Problem::slow_reader())
            }
            Some(_) => self.wait().await,
        };

        self.sent_at = Some(Instant::now());
        Some((Bytes::from(text), self))
    }

    async fn wait(&mut self) -> String {
        let keep_alive = self.member.state.limits.keep_alive;
        let event = tokio::select! {
            biased;
            () = self.member.state.closed() => {
                return self.end(Problem::closing());
            }
            problem = &mut self.withdrawn => return self.end(problem),
            () = self.slot.revoked() => {
                return self.end(Problem::too_many_readers(self.member.state.limits.readers_max));
            }
            event = self.events.next() => event,
            () = sleep(keep_alive) => return ":\n\n".to_owned(),
        };

        let mut text = String::with_capacity(512);
        let chance = self.member.host.chance();
        text += &self.write(event, chance);
        while !self.ended
            && text.len() < CHUNK_BYTES
            && let Some(event) = self.events.next().now_or_never()
        {
            text += &self.write(event, chance);
        }
        text
    }

    fn write(&mut self, step: Option<Result<Chosen, Refusal>>, chance: Option<Chance>) -> String {
        let step = match step {
            Some(Ok(step)) => step,
            Some(Err(refusal)) => return self.end(refusal.into()),
            None => return self.end(Problem::closing()),
        };
        if let Some(reason) = step.misplaced(self.next) {
            return self.end(Refusal::Failed { reason }.into());
        }

        let id = step.last();
        self.next = id + 1;
        match step {
            Chosen::Event(event) => {
                let kind = match event.result.code {
                    0 => "",
                    _ => "event: rejected\n",
                };
                format!("id: {id}\n{kind}data: {}\n\n", self.json(&event, chance))
            }
            Chosen::Passed { .. } => format!("id: {id}\n\n"),
        }
    }

    fn json(&self, event: &Event, chance: Option<Chance>) -> String {
        let json = match self.format {
            Format::Plain | Format::Hex => serde_json::to_string(&WithChance::new(event, chance)),
            Format::Cloudevents => {
                serde_json::to_string(&CloudEvent::new(&self.chain, event, chance))
            }
        };
        json.expect("an event should serialize to JSON")
    }

    /// Marks the stream as ended and returns its last chunk.
    fn end(&mut self, problem: Problem) -> String {
        self.ended = true;
        error_event(&problem)
    }
}
