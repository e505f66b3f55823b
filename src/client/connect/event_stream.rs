//! Parses one member's stream of server-sent events.
//!
//! The parser checks that no sequence is missing or repeated, but it does not verify the events.
//! `tail` adds verification and failover to other members.

use bytes::{Bytes, BytesMut};
use consortium_api::{Chosen, Event, Problem};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use tokio::time::Instant;

use super::denial;
use crate::AskError;
use crate::error::malformed;

/// The maximum size of one stream message. It leaves room for the largest operation in hex and for
/// the event's other fields.
const EVENT_BYTES_MAX: usize = 8 << 20;

/// An open event stream from one member. Its events are not verified.
///
/// To verify events and survive the failure of a member, use
/// [`Members::events`](crate::Members::events) with [`Tail::verified`](crate::Tail::verified).
pub struct EventStream {
    chunks: BoxStream<'static, Result<Bytes, AskError>>,
    text: BytesMut,
    /// No message ends within this many bytes at the start of `text`.
    searched_bytes: usize,
    next: u64,
    last_input_at: Instant,
    received_bytes: u64,
    /// Whether we asked the member to filter the stream. It may skip events only if we did.
    is_filtered: bool,
    /// The member's address, if the request had credentials whose scopes may hide events.
    scoped_by: Option<String>,
}

impl EventStream {
    pub(crate) fn new(from: u64, chunks: BoxStream<'static, Result<Bytes, AskError>>) -> Self {
        Self {
            chunks,
            text: BytesMut::new(),
            searched_bytes: 0,
            next: from,
            last_input_at: Instant::now(),
            received_bytes: 0,
            is_filtered: false,
            scoped_by: None,
        }
    }

    /// Allows the member to skip events in this stream.
    pub(crate) fn filtered(self) -> Self {
        Self {
            is_filtered: true,
            ..self
        }
    }

    /// Reports a skipped event as a denial by the member at `base`, instead of as a fault.
    pub(crate) fn scoped_by(self, base: &str) -> Self {
        Self {
            scoped_by: Some(base.to_owned()),
            ..self
        }
    }

    /// Returns when bytes last arrived, including keep-alives.
    pub(crate) fn last_input_at(&self) -> Instant {
        self.last_input_at
    }

    /// Returns the number of bytes that the member has sent.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Returns the sequence number of the next event.
    pub fn position(&self) -> u64 {
        self.next
    }

    /// Waits for the next event. After an error, the stream must not be used again.
    pub async fn next(&mut self) -> Result<Event, AskError> {
        loop {
            if let Chosen::Event(event) = self.step().await? {
                return Ok(*event);
            }
        }
    }

    /// Waits for the next event, or for the report that the filter has skipped some.
    pub async fn step(&mut self) -> Result<Chosen, AskError> {
        loop {
            if let Some(message) = self.take_message() {
                let Some(step) = read_message(&message)? else {
                    continue;
                };

                if let Some(reason) = step.misplaced(self.next) {
                    return Err(AskError::Malformed(reason));
                }
                if matches!(step, Chosen::Passed { .. }) && !self.is_filtered {
                    if let Some(base) = &self.scoped_by {
                        return Err(AskError::Problem(denial::skipped(base, self.next)));
                    }
                    let reason = format!("the member skipped event {}", self.next);
                    return Err(AskError::Malformed(reason));
                }

                self.next = step.last() + 1;
                return Ok(step);
            }

            if self.text.len() > EVENT_BYTES_MAX {
                return Err(malformed("an event exceeds the size limit"));
            }
            match self.chunks.next().await {
                Some(Ok(chunk)) => {
                    self.last_input_at = Instant::now();
                    self.received_bytes += chunk.len() as u64;
                    self.text.extend_from_slice(&chunk);
                }
                Some(Err(error)) => return Err(error),
                None => return Err(AskError::Broken("the stream ended".into())),
            }
        }
    }

    /// Removes the first complete message, which ends with an empty line, from the buffer.
    fn take_message(&mut self) -> Option<BytesMut> {
        let from = self.searched_bytes.saturating_sub(1);
        self.searched_bytes = self.text.len();
        let end = from + memchr::memmem::find(&self.text[from..], b"\n\n")?;
        self.searched_bytes = 0;
        Some(self.text.split_to(end + 2))
    }
}

/// Parses a message. Returns `None` if it has only comments or a `retry` field.
pub(crate) fn read_message(message: &[u8]) -> Result<Option<Chosen>, AskError> {
    // The lossy conversion is several times slower, even for valid text.
    let text =
        str::from_utf8(message).map_or_else(|_| String::from_utf8_lossy(message), Into::into);
    let field = |name: &str| {
        let mut lines = text.lines();
        lines.find_map(|line| line.strip_prefix(name).map(str::trim_start))
    };

    let Some(data) = field("data:") else {
        let last = field("id:").map(serde_json::from_str).transpose();
        return Ok(last.map_err(malformed)?.map(|last| Chosen::Passed { last }));
    };
    if field("event:") == Some("error") {
        let problem: Problem = serde_json::from_str(data).map_err(malformed)?;
        return Err(AskError::Problem(problem));
    }

    let event = serde_json::from_str(data).map_err(malformed)?;
    Ok(Some(Chosen::Event(event)))
}
