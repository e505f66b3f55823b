//! Lets the thread that sends a short payload write it to the socket itself.
//!
//! Normally a sender queues its payload and wakes the connection's task (`dial`). Waking that task
//! costs more than encrypting and writing a vote. While the task has nothing to write, it therefore
//! leaves the connection in an [`Outgoing`], where [`Net::flush`] can use it.
//!
//! Invariants:
//! - Frames are never interleaved, because a sender writes only while the task is between frames.
//!   Tested by `flushed_payloads_stay_in_order_with_those_that_the_connections_task_writes`.
//!   Asserted in `write`.
//! - A sender never blocks. Whatever the socket does not accept at once is left to the task.
//!   Enforced by `NonBlocking`.

use std::future::poll_fn;
use std::io::{self, IoSlice, Write};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::frame::{Kind, header};
use super::link::LinkLane;
use super::stats::add;
use super::{Lane, Net, PeerId, lock};

/// The maximum number of bytes that a sender writes itself. This is far below the size of the TLS
/// buffer, which therefore accepts them all.
const DIRECT_BYTES_MAX: usize = 24 << 10;

/// An open connection that we dialed.
pub(super) struct Outgoing(Mutex<State>);

struct State {
    stream: TlsStream<TcpStream>,
    /// Whether the connection's task is between frames, and has flushed everything that it wrote.
    is_idle: bool,
}

impl Outgoing {
    /// Wraps a connection, which only its task may use until [`Outgoing::set_idle`] is called.
    pub(super) fn new(stream: TlsStream<TcpStream>) -> Arc<Self> {
        let state = State {
            stream,
            is_idle: false,
        };
        Arc::new(Self(Mutex::new(state)))
    }

    /// Allows or forbids writes by other threads.
    pub(super) fn set_idle(&self, is_idle: bool) {
        lock(&self.0).is_idle = is_idle;
    }

    /// Returns whether a sender has left encrypted bytes that the socket did not accept.
    pub(super) fn has_unflushed(&self) -> bool {
        lock(&self.0).stream.get_ref().1.wants_write()
    }

    pub(super) async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(buffer);
        self.poll(|stream, task| stream.poll_read(task, &mut buffer))
            .await?;
        Ok(buffer.filled().len())
    }

    /// Like [`Outgoing::read`], but returns `None` instead of waiting.
    pub(super) async fn read_if_ready(&self, buffer: &mut [u8]) -> Option<io::Result<usize>> {
        let mut buffer = ReadBuf::new(buffer);
        let polled = self.poll(|stream, task| Poll::Ready(stream.poll_read(task, &mut buffer)));
        match polled.await {
            Poll::Ready(read) => Some(read.map(|()| buffer.filled().len())),
            Poll::Pending => None,
        }
    }

    pub(super) async fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        assert!(
            !lock(&self.0).is_idle,
            "the task must shut out senders before it writes"
        );

        self.poll(|stream, task| stream.poll_write(task, bytes))
            .await
    }

    pub(super) async fn flush(&self) -> io::Result<()> {
        self.poll(|stream, task| stream.poll_flush(task)).await
    }

    pub(super) async fn shutdown(&self) -> io::Result<()> {
        self.poll(|stream, task| stream.poll_shutdown(task)).await
    }

    /// Runs one operation on the stream, and holds the lock only while it is polled.
    async fn poll<T>(
        &self,
        mut step: impl FnMut(Pin<&mut TlsStream<TcpStream>>, &mut Context<'_>) -> Poll<T>,
    ) -> T {
        poll_fn(|task| step(Pin::new(&mut lock(&self.0).stream), task)).await
    }

    /// Writes everything that is queued in `link_lane`. Returns false if the task has work left.
    fn write_queued(&self, link_lane: &LinkLane, lane: Lane) -> bool {
        let Ok(mut state) = self.0.try_lock() else {
            return false;
        };
        if !state.is_idle || state.stream.get_ref().1.wants_write() {
            return false;
        }
        let Some(payloads) = link_lane.take_all(DIRECT_BYTES_MAX) else {
            return false;
        };

        let mut frames = Vec::new();
        for payload in &payloads {
            frames.extend_from_slice(&header(Kind::Payload, lane, payload.len()));
            frames.extend_from_slice(payload);
        }

        let (socket, session) = state.stream.get_mut();
        if session.writer().write_all(&frames).is_err() {
            add(&link_lane.counters.dropped, payloads.len() as u64);
            return false;
        }

        let bytes: usize = payloads.iter().map(Bytes::len).sum();
        add(&link_lane.counters.sent, payloads.len() as u64);
        add(&link_lane.counters.sent_bytes, bytes as u64);

        // If the connection has failed, the task gets the same error when it flushes the rest.
        while session.wants_write() {
            if !matches!(session.write_tls(&mut NonBlocking(socket)), Ok(1..)) {
                return false;
            }
        }
        true
    }
}

/// Writes to a socket, and fails if that would block.
struct NonBlocking<'a>(&'a TcpStream);

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        match pieces {
            [only] => self.0.try_write(only),
            _ => self.0.try_write_vectored(pieces),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Net {
    /// Queues `payload` like [`Net::send`], but does not start to write it. The caller must call
    /// [`Net::flush`] afterwards, so that several payloads can share one write.
    pub fn enqueue(&self, to: PeerId, lane: Lane, payload: Bytes) {
        let peer_list = self.shared.peer_list();
        if let Some(link) = peer_list.get(&to)
            && payload.len() <= lane.frame_bytes_max()
            && link.demand.is_active()
        {
            link.lane(lane).enqueue(lane, payload);
        }
    }

    /// Writes the payloads that are queued for the peer `to`, on the calling thread if they are
    /// short and the connection is idle. This never blocks.
    pub fn flush(&self, to: PeerId, lane: Lane) {
        let peer_list = self.shared.peer_list();
        let Some(link) = peer_list.links.get(&to) else {
            return;
        };

        let link_lane = link.lane(lane);
        let outgoing = lock(&link_lane.outgoing).upgrade();
        let is_written = outgoing.is_some_and(|outgoing| outgoing.write_queued(link_lane, lane));
        if !is_written {
            link_lane.filled.notify_one();
        }
    }
}
