//! Executed transactions in the order of the ledger, as a member streams them.
//!
//! Source: the EventSource section of the HTML standard. In: text. Out: [`Event`]s.
//! Holds: from the first asked for each sequence comes, or is passed over for a filter, or the
//! stream ends with the reason. Elsewhere: resuming at another member (`tail`).

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use tokio::time::Instant;

use super::AskError;
use crate::api::{Chosen, Event, Problem};

/// Bytes of one event, at most: the largest operation as hex and the rest.
const EVENT_BYTES_MAX: usize = 8 << 20;

/// One open stream of events.
pub struct EventStream {
    pieces: BoxStream<'static, Result<Bytes, AskError>>,
    text: Vec<u8>,
    next: u64,
    heard: Instant,
    received_bytes: u64,
    /// Whether a filter was asked for, so that events may be passed over.
    is_filtered: bool,
}

impl EventStream {
    pub(super) fn new(from: u64, pieces: BoxStream<'static, Result<Bytes, AskError>>) -> Self {
        Self {
            pieces,
            text: Vec::new(),
            next: from,
            heard: Instant::now(),
            received_bytes: 0,
            is_filtered: false,
        }
    }

    /// The same stream, in which the member may pass over events.
    pub(super) fn filtered(self) -> Self {
        Self {
            is_filtered: true,
            ..self
        }
    }

    /// When the last bytes came, signs of life among them.
    pub(super) fn heard(&self) -> Instant {
        self.heard
    }

    /// Returns the number of bytes that the member has sent.
    pub(super) fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// The sequence of the event that comes next.
    pub fn position(&self) -> u64 {
        self.next
    }

    /// The next event; waits for it. Afterwards an error the stream is of no more use.
    pub async fn next(&mut self) -> Result<Event, AskError> {
        loop {
            if let Chosen::Event(detailed) = self.step().await? {
                return Ok(detailed.event);
            }
        }
    }

    /// As [`EventStream::next`], with time and signer, or how far events were passed over.
    pub async fn step(&mut self) -> Result<Chosen, AskError> {
        loop {
            if let Some(message) = self.cut_message() {
                let Some(step) = read_message(&message)? else {
                    continue;
                };
                if let Some(reason) = step.misplaced(self.next) {
                    return Err(AskError::Malformed(reason));
                }
                if matches!(step, Chosen::Passed { .. }) && !self.is_filtered {
                    let reason = format!("event {} was passed over", self.next);
                    return Err(AskError::Malformed(reason));
                }
                self.next = step.last() + 1;
                return Ok(step);
            }
            if self.text.len() > EVENT_BYTES_MAX {
                return Err(AskError::Malformed("an event without end".into()));
            }
            match self.pieces.next().await {
                Some(Ok(piece)) => {
                    self.heard = Instant::now();
                    self.received_bytes += piece.len() as u64;
                    self.text.extend_from_slice(&piece);
                }
                Some(Err(error)) => return Err(error),
                None => return Err(AskError::Broken("the stream ended".into())),
            }
        }
    }

    /// Takes one message off the front: what ends with an empty line.
    fn cut_message(&mut self) -> Option<Vec<u8>> {
        let end = self.text.windows(2).position(|pair| pair == b"\n\n")?;
        let rest = self.text.split_off(end + 2);
        Some(std::mem::replace(&mut self.text, rest))
    }
}

/// The step of a message; nothing for comments and settings.
pub(super) fn read_message(message: &[u8]) -> Result<Option<Chosen>, AskError> {
    let malformed = |error: serde_json::Error| AskError::Malformed(error.to_string());
    let text = String::from_utf8_lossy(message);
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
