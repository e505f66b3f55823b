//! `GET /v1/events`: executed transactions as server-sent events, gap-free and resumable.
//!
//! Source: the EventSource section of the HTML standard; `X-Accel-Buffering` in nginx's proxy
//! module. In: a sequence, a filter. Out: a stream of text. Holds: an event's id is one above the
//! id before it; an id that stands alone is the last of events that the reader does not want, and
//! moves an EventSource on unseen; the host is asked only once the reader has taken what came
//! before, so nothing piles up; a stream that ends early says how to resume; an EventSource never
//! comes back after a status other than 200, so it is told of a passing problem inside a stream.
//! Elsewhere: where events are read from (`node`), readers that take no byte (`write_timeout`).

use std::convert::Infallible;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderName};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::cloud_event::CloudEvent;
use super::data::Encoding;
use super::detailed::{Chosen, DetailedEvent, EventFilter, Whose};
use super::extract::Ask;
use super::host::ChosenEvents;
use super::problem::{Problem, Refusal};
use super::reads::within;
use super::routes::{Door, closed};
use super::slots::{Caller, Slot};
use crate::blocks::{Chance, WithChance};
use crate::crypto::Digest;

/// Bytes of events that leave as one piece where they are at hand.
const PIECE_BYTES: usize = 16 << 10;
/// What a browser waits before it reconnects, and the sign that the stream is open.
const OPENING: &str = "retry: 1000\n\n";

/// What event streams are called, in a request and in an answer.
pub(super) const MEDIA: &str = "text/event-stream";
/// Keeps caches out, and nginx from holding pieces back until a buffer is full.
const HEADERS: [(HeaderName, &str); 3] = [
    (CONTENT_TYPE, MEDIA),
    (CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("x-accel-buffering"), "no"),
];
/// What a browser waits where a refusal does not say how long, in milliseconds.
const AGAIN_MS: u64 = 1_000;

/// Where to begin, which events, and in which form.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsQuery {
    from: Option<u64>,
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    encoding: Encoding,
    signer: Option<Whose>,
    #[serde(default)]
    format: Format,
}

/// What the data of a message is.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Format {
    #[default]
    Plain,
    Cloudevents,
}

pub(super) async fn events(
    State(door): State<Door>,
    Extension(caller): Extension<Caller>,
    Ask(query): Ask<EventsQuery>,
    headers: HeaderMap,
) -> Response {
    let opened = open(door, caller, &query, &headers).await;
    opened.unwrap_or_else(|problem| refuse(&headers, problem))
}

async fn open(
    door: Door,
    caller: Caller,
    query: &EventsQuery,
    headers: &HeaderMap,
) -> Result<Response, Problem> {
    let from = first_sequence(query, headers)?;
    let prefix = query.encoding.read(&query.prefix);
    let prefix = prefix.ok_or_else(|| Problem::malformed("the prefix is not hex digits"))?;
    let filter = EventFilter::new(prefix, query.signer.clone());
    let slot = door.readers.take(caller);
    let slot = slot.ok_or_else(|| Problem::too_many_readers(door.limits.readers_max))?;
    let events = within(door.limits.read, door.host.chosen_events(from, filter)).await?;
    let reader = Reader {
        chain: door.host.about().chain,
        door,
        events,
        format: query.format,
        next: from,
        taken: None,
        ended: false,
        slot,
    };
    let pieces = stream::unfold(reader, Reader::piece).map(Ok::<_, Infallible>);
    Ok((HEADERS, Body::from_stream(pieces)).into_response())
}

/// The answer to who gets no events.
///
/// An EventSource reconnects after a 200 that ends and gives up after any other status: what passes
/// is told to it in a stream of its own.
pub(super) fn refuse(headers: &HeaderMap, problem: Problem) -> Response {
    match wants_stream(headers) && problem.passes() {
        true => (HEADERS, come_again(&problem)).into_response(),
        false => problem.into_response(),
    }
}

/// Whether the caller asks for an event stream by name, as an EventSource does.
fn wants_stream(headers: &HeaderMap) -> bool {
    let named = headers.get_all(ACCEPT).iter();
    let mut named = named.filter_map(|value| value.to_str().ok());
    named.any(|value| value.to_ascii_lowercase().contains(MEDIA))
}

/// A whole stream that says why there are no events, and when to come again.
pub(super) fn come_again(problem: &Problem) -> String {
    let ms = problem.retry_after_ms.unwrap_or(AGAIN_MS);
    format!("retry: {ms}\n{}", ending(problem))
}

/// An event of its own type, without an id: who reconnects resumes where it was.
fn ending(problem: &Problem) -> String {
    let json = serde_json::to_string(problem);
    let json = json.expect("a problem of strings and numbers has a JSON form");
    format!("event: error\ndata: {json}\n\n")
}

/// What follows the last event seen; a browser that reconnects repeats the old address beside it.
fn first_sequence(query: &EventsQuery, headers: &HeaderMap) -> Result<u64, Problem> {
    // Some send the header before they have seen an event, with nothing in it.
    let last = headers.get("last-event-id");
    let Some(last) = last.filter(|last| !last.is_empty()) else {
        return Ok(query.from.unwrap_or(0));
    };
    let last: Option<u64> = last.to_str().ok().and_then(|text| text.parse().ok());
    let next = last.and_then(|last| last.checked_add(1));
    next.ok_or_else(|| Problem::malformed("Last-Event-ID is not the sequence of an event"))
}

/// One open stream.
struct Reader {
    door: Door,
    events: ChosenEvents,
    format: Format,
    chain: Digest,
    /// The sequence that must come next.
    next: u64,
    /// When the last piece was handed over; none before the opening.
    taken: Option<Instant>,
    ended: bool,
    slot: Slot,
}

impl Reader {
    /// The next piece of text; nothing behind the end.
    ///
    /// It is asked for only when the one before has left for the socket, so the time since tells
    /// how slow the reader is.
    async fn piece(mut self) -> Option<(Bytes, Self)> {
        if self.ended {
            return None;
        }
        let text = match self.taken {
            None => OPENING.to_owned(),
            Some(taken) if taken.elapsed() > self.door.limits.reader_slow => {
                self.end(Problem::slow_reader())
            }
            Some(_) => self.wait().await,
        };
        self.taken = Some(Instant::now());
        Some((Bytes::from(text), self))
    }

    async fn wait(&mut self) -> String {
        let keep_alive = self.door.limits.keep_alive;
        let event = tokio::select! {
            biased;
            () = closed(&mut self.door.closing) => {
                return self.end(Problem::closing());
            }
            () = self.slot.revoked() => {
                return self.end(Problem::too_many_readers(self.door.limits.readers_max));
            }
            event = self.events.next() => event,
            () = sleep(keep_alive) => return ":\n\n".to_owned(),
        };
        let mut text = String::with_capacity(512);
        let chance = self.door.host.chance();
        let mut event = Some(event);
        while let Some(found) = event.take() {
            text += &self.write(found, chance);
            if !self.ended && text.len() < PIECE_BYTES {
                event = self.events.next().now_or_never();
            }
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
            Chosen::Event(event) => format!("id: {id}\ndata: {}\n\n", self.json(&event, chance)),
            Chosen::Passed { .. } => format!("id: {id}\n\n"),
        }
    }

    fn json(&self, event: &DetailedEvent, chance: Option<Chance>) -> String {
        let json = match self.format {
            Format::Plain => serde_json::to_string(&WithChance::new(event, chance)),
            Format::Cloudevents => {
                serde_json::to_string(&CloudEvent::new(&self.chain, event, chance))
            }
        };
        json.expect("an event of strings and numbers has a JSON form")
    }

    /// The last piece.
    fn end(&mut self, problem: Problem) -> String {
        self.ended = true;
        ending(&problem)
    }
}
