//! Divides the byte stream of a connection into frames.
//!
//! A frame consists of the payload's length (u32, little-endian), a kind (one byte) and the
//! payload. Pings and pongs have no payload, and most notices consist of 8-byte words.
//! The length is checked against the limit for the kind and lane before any memory is allocated.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::Lane;
use super::keyring::KEYS_MAX;
use super::presence::REPORT_BYTES_MAX;

/// The maximum payload size on [`Lane::Votes`], which is 1 MiB.
pub const VOTES_FRAME_BYTES_MAX: usize = 1 << 20;
/// The maximum payload size on [`Lane::Bulk`], which is 4 MiB.
pub const BULK_FRAME_BYTES_MAX: usize = 4 << 20;

/// The size of the length and the kind.
pub(super) const HEADER_BYTES: usize = 5;
/// The payload size of a frame that contains one number.
pub(super) const NUMBER_BYTES: usize = 8;
/// The fixed overhead that is added to a frame's payload size when the frame is counted against its
/// sender's memory allowance. Without it, a peer could send unlimited empty frames.
pub(super) const FRAME_CHARGE_BYTES: usize = 256;

/// The size of each connection's read buffer.
const READ_BYTES: usize = 32 << 10;
/// Payloads up to this size are copied out of the read buffer. Larger ones are read directly into
/// their own allocation.
const GATHER_BYTES: usize = 16 << 10;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A payload for the code that uses the network.
    Payload,
    /// Requests a pong.
    Ping,
    /// Shows that the listener is alive.
    Pong,
    /// Tells the dialer that the listener has accepted it.
    Welcome,
    /// The connecting side's first frame, which contains a random number that identifies its
    /// process. This frame type and those below it are optional, and are sent only if both ends
    /// announced support in the handshake.
    ProcessId,
    /// Follows a pong, and contains the listener's wall clock in microseconds.
    Clock,
    /// Warns that another process is connecting to the listener with the dialer's identity.
    Twin,
    /// Follows a pong if both ends support datagrams. It contains the number of datagrams that the
    /// listener has accepted, and the ids of the listener's keys.
    Receipt,
    /// Comes just before the clock if the listener does not need the link (see `demand`).
    Unneeded,
    /// Follows a pong, and contains what the listener's host says about itself (see `presence`).
    Report,
}

impl Kind {
    const ALL: [Kind; 10] = [
        Kind::Payload,
        Kind::Ping,
        Kind::Pong,
        Kind::Welcome,
        Kind::ProcessId,
        Kind::Clock,
        Kind::Twin,
        Kind::Receipt,
        Kind::Unneeded,
        Kind::Report,
    ];

    fn payload_bytes_max(self, lane: Lane) -> usize {
        match self {
            Kind::Payload => lane.frame_bytes_max(),
            Kind::ProcessId | Kind::Clock => NUMBER_BYTES,
            Kind::Receipt => NUMBER_BYTES * (1 + KEYS_MAX),
            Kind::Report => REPORT_BYTES_MAX,
            Kind::Ping | Kind::Pong | Kind::Welcome | Kind::Twin | Kind::Unneeded => 0,
        }
    }

    fn byte(self, lane: Lane) -> u8 {
        match (self, lane) {
            (Kind::Payload, Lane::Votes) => 0,
            (Kind::Payload, Lane::Bulk) => 1,
            (Kind::Ping, _) => 2,
            (Kind::Pong, _) => 3,
            (Kind::Welcome, _) => 4,
            (Kind::ProcessId, _) => 5,
            (Kind::Clock, _) => 6,
            (Kind::Twin, _) => 7,
            (Kind::Receipt, _) => 8,
            (Kind::Unneeded, _) => 9,
            (Kind::Report, _) => 10,
        }
    }
}

/// The reason why no frame could be read. The first two variants are protocol violations by the
/// peer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FrameError {
    /// The frame is longer than its kind and lane allow.
    TooLong {
        /// The length in the header.
        length: usize,
        /// The maximum length.
        max: usize,
    },
    /// The kind is unknown, or is not allowed on this lane or in this direction.
    Kind {
        /// The kind in the header.
        kind: u8,
    },
    /// The connection closed or timed out.
    Ended,
}

/// Encodes the header of a frame with `length` bytes of payload.
pub(super) fn header(kind: Kind, lane: Lane, length: usize) -> [u8; HEADER_BYTES] {
    let length = u32::try_from(length)
        .expect("a payload's length must fit into 32 bits after the size check");

    let mut bytes = [0; HEADER_BYTES];
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    bytes[4] = kind.byte(lane);
    bytes
}

/// Encodes a frame whose payload is the single number `word`.
pub(super) fn number_frame(kind: Kind, lane: Lane, word: u64) -> [u8; HEADER_BYTES + NUMBER_BYTES] {
    let mut bytes = [0; HEADER_BYTES + NUMBER_BYTES];
    bytes[..HEADER_BYTES].copy_from_slice(&header(kind, lane, NUMBER_BYTES));
    bytes[HEADER_BYTES..].copy_from_slice(&word.to_le_bytes());
    bytes
}

/// Decodes a frame header, and returns the kind and the payload's length. Fails if the kind is
/// invalid on `lane` or the length exceeds its limit.
pub(super) fn parse(bytes: [u8; HEADER_BYTES], lane: Lane) -> Result<(Kind, usize), FrameError> {
    let [a, b, c, d, byte] = bytes;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    let kind = Kind::ALL
        .into_iter()
        .find(|kind| kind.byte(lane) == byte)
        .ok_or(FrameError::Kind { kind: byte })?;

    let max = kind.payload_bytes_max(lane);
    if length > max {
        return Err(FrameError::TooLong { length, max });
    }
    Ok((kind, length))
}

/// Reads frames from the stream of one connection.
pub(super) struct FrameReader<S> {
    stream: S,
    lane: Lane,
    ahead: BytesMut,
    silence_max: Duration,
}

impl<S: AsyncRead + Unpin> FrameReader<S> {
    /// Creates a reader that fails if no byte arrives for `silence_max`.
    pub(super) fn new(stream: S, lane: Lane, silence_max: Duration) -> Self {
        Self {
            stream,
            lane,
            ahead: BytesMut::new(),
            silence_max,
        }
    }

    /// Returns the stream, so that the caller can write to it.
    pub(super) fn stream(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Reads the next header, and returns the frame's kind and length.
    pub(super) async fn header(&mut self) -> Result<(Kind, usize), FrameError> {
        self.gather(HEADER_BYTES).await?;
        let mut bytes = [0; HEADER_BYTES];
        self.ahead.copy_to_slice(&mut bytes);
        parse(bytes, self.lane)
    }

    /// Reads the payload of `length` bytes that follows a header.
    pub(super) async fn payload(&mut self, length: usize) -> Result<Bytes, FrameError> {
        assert!(
            length <= self.lane.frame_bytes_max(),
            "the payload length must have been checked when the frame header was read"
        );

        if length <= GATHER_BYTES {
            self.gather(length).await?;
            // Copy, so that a small payload does not keep the whole read buffer allocated.
            let payload = Bytes::copy_from_slice(&self.ahead[..length]);
            self.ahead.advance(length);
            return Ok(payload);
        }

        let mut payload = BytesMut::with_capacity(length);
        let have = self.ahead.len().min(length);
        payload.extend_from_slice(&self.ahead[..have]);
        self.ahead.advance(have);

        while payload.len() < length {
            let missing = (length - payload.len()) as u64;
            let mut rest = (&mut self.stream).take(missing);
            progress(self.silence_max, rest.read_buf(&mut payload)).await?;
        }
        Ok(payload.freeze())
    }

    async fn gather(&mut self, need: usize) -> Result<(), FrameError> {
        while self.ahead.len() < need {
            self.ahead.reserve(READ_BYTES - self.ahead.len());
            progress(self.silence_max, self.stream.read_buf(&mut self.ahead)).await?;
        }
        Ok(())
    }
}

async fn progress(
    silence_max: Duration,
    read: impl Future<Output = std::io::Result<usize>>,
) -> Result<(), FrameError> {
    match tokio::time::timeout(silence_max, read).await {
        Ok(Ok(count)) if count > 0 => Ok(()),
        Ok(_) | Err(_) => Err(FrameError::Ended),
    }
}
