//! Accepts incoming connections, authenticates them, and reads their frames.
//!
//! Anyone can connect, so the number of concurrent handshakes and their duration are limited. Once
//! a peer has proved its key, its payloads are delivered to the owner of the network as [`Inbound`]
//! values.
//!
//! Invariants:
//! - A peer has at most one incoming connection per lane (class of traffic). A newer one replaces
//!   the older one. Tested by `the_newest_connection_of_a_peer_and_lane_wins`.
//! - A connection is read no faster than the owner consumes its payloads. Tested by
//!   `a_host_that_takes_nothing_holds_a_bounded_amount`.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::datagram::{Secret, Token};
use super::frame::{
    FRAME_CHARGE_BYTES, FrameError, FrameReader, HEADER_BYTES, Kind, NUMBER_BYTES, header,
    number_frame, parse,
};
use super::link::{Direction, Link, Open};
use super::stats::add;
use super::tls::Negotiated;
use super::{Inbound, Lane, Refusal, Shared, lock, stopped, tls};

/// The pause after `accept` fails, for example because the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

type Frames = FrameReader<TlsStream<TcpStream>>;

/// Accepts connections until the network stops.
pub(super) async fn accept(shared: Arc<Shared>, listener: TcpListener) {
    let mut stop = shared.stop.subscribe();

    let list = Arc::downgrade(&shared);
    // The reference is weak so that the TLS configuration does not keep the network alive.
    let allowed = move |key: &_| {
        list.upgrade()
            .is_some_and(|shared| shared.peer_list().by_key(key).is_some())
    };
    let acceptor = TlsAcceptor::from(shared.identity.server(allowed));

    let mut handshakes: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stopped(&mut stop) => return,
        };
        let Ok((socket, _)) = accepted else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };

        handshakes.retain(|handshake| !handshake.is_finished());
        // All peers may dial at once, for example when founders start together. If they displaced
        // each other, each retry would abort another handshake, and none might ever finish.
        let for_peers = Lane::ALL.len() * shared.peer_list().links.len();
        if handshakes.len() >= shared.limits.handshakes_max.saturating_add(for_peers)
            && let Some(oldest) = handshakes.pop_front()
        {
            oldest.abort();
            shared.refuse(Refusal::Crowded);
        }

        let handshake = tokio::spawn(run_handshake(shared.clone(), acceptor.clone(), socket));
        handshakes.push_back(handshake.abort_handle());
    }
}

async fn run_handshake(shared: Arc<Shared>, acceptor: TlsAcceptor, socket: TcpStream) {
    // If this fails, the connection is slower but still works.
    let _slow = socket.set_nodelay(true);

    let admitted = timeout(
        shared.limits.handshake_timeout,
        admit(&shared, &acceptor, socket),
    );
    if let Err(reason) = admitted.await.unwrap_or(Err(Refusal::Timeout)) {
        shared.refuse(reason);
    }
}

/// Performs the handshake, identifies the peer and the process that is using its key, and starts
/// reading the connection.
async fn admit(
    shared: &Arc<Shared>,
    acceptor: &TlsAcceptor,
    socket: TcpStream,
) -> Result<(), Refusal> {
    let reason = |error| tls::reason(&error);
    let mut stream = acceptor.accept(socket).await.map_err(reason)?;
    let session = stream.get_ref().1;

    // TLS accepts a client that offers no ALPN protocol, so we have to reject it here.
    let negotiated = shared.identity.negotiated(session.alpn_protocol());
    let negotiated = negotiated.ok_or(Refusal::WrongChain)?;
    let key = tls::presented_key(session.peer_certificates()).ok_or(Refusal::Malformed)?;

    let link = shared.peer_list().by_key(&key).cloned();
    let link = link.ok_or(Refusal::StrangerKey)?;

    let mut head = [0; HEADER_BYTES];
    stream.read_exact(&mut head).await.map_err(reason)?;
    let Ok((Kind::ProcessId, NUMBER_BYTES)) = parse(head, negotiated.lane) else {
        return Err(Refusal::Malformed);
    };

    let process_id = stream.read_u64_le().await.map_err(reason)?;
    if !lock(&link.processes).admit(process_id, shared.is_reading(&link)) {
        let refusal = header(Kind::Twin, negotiated.lane, 0);
        stream.write_all(&refusal).await.map_err(reason)?;
        stream.shutdown().await.map_err(reason)?;
        return Err(Refusal::Twin);
    }

    register(shared, stream, link, negotiated)
}

/// Starts reading a connection, and closes the peer's previous connection for the same lane (class
/// of traffic).
fn register(
    shared: &Arc<Shared>,
    stream: TlsStream<TcpStream>,
    link: Arc<Link>,
    negotiated: Negotiated,
) -> Result<(), Refusal> {
    let lane = negotiated.lane;

    // Report the new connection before taking the lock below. `Open::new` runs the caller's event
    // callback, which may change the peer list, and changing the list needs the same lock.
    let open = Open::new(shared, &link, negotiated, Direction::In);

    let mut inbound = lock(&shared.inbound);
    // Check that the peer was not removed from the peer list during the handshake. If it is removed
    // after this check, the removal waits for the lock that we hold, and then finds and aborts our
    // reader task.
    match shared.peer_list().by_key(&link.key) {
        Some(now) if Arc::ptr_eq(now, &link) => {}
        Some(_) | None => return Err(Refusal::StrangerKey),
    }

    if lane == Lane::Votes {
        link.demand.on_connection();
    }
    link.retry();

    let mut token = None;
    if lane == Lane::Votes
        && let Some(datagrams) = &shared.datagrams
    {
        let secret = if negotiated.has_datagrams {
            Secret::of(stream.get_ref().1)
        } else {
            None
        };
        token = secret.as_ref().map(|secret| secret.token);
        datagrams.admit(&link, secret);
    }

    let reader = Reader {
        shared: shared.clone(),
        link: link.clone(),
        lane,
        closes_unneeded: negotiated.closes_unneeded && lane == Lane::Votes,
        token,
        stop: shared.stop.subscribe(),
        _open: open,
    };

    let task = tokio::spawn(reader.run(stream)).abort_handle();
    if let Some(older) = inbound.insert((link.id, lane), task) {
        older.abort();
    }
    Ok(())
}

/// Reads one incoming connection.
struct Reader {
    shared: Arc<Shared>,
    link: Arc<Link>,
    lane: Lane,
    /// Whether our pongs tell the peer when we do not need the link.
    closes_unneeded: bool,
    /// The token that identifies this connection's datagrams, if it has any.
    token: Option<Token>,
    stop: watch::Receiver<bool>,
    _open: Open,
}

impl Reader {
    async fn run(self, stream: TlsStream<TcpStream>) {
        let mut stop = self.stop.clone();
        let ended = tokio::select! {
            ended = self.read(stream) => ended,
            () = stopped(&mut stop) => return,
        };

        if ended != Err(FrameError::Ended) {
            add(&self.link.lane(self.lane).counters.faults, 1);
            self.shared.changed.send_replace(());
        }
    }

    async fn read(&self, stream: TlsStream<TcpStream>) -> Result<Infallible, FrameError> {
        let mut frames = FrameReader::new(stream, self.lane, self.shared.limits.silence_max);
        self.send_empty(&mut frames, Kind::Welcome).await?;
        loop {
            self.next(&mut frames).await?;
        }
    }

    async fn next(&self, frames: &mut Frames) -> Result<(), FrameError> {
        let (kind, length) = frames.header().await?;
        if self.lane == Lane::Votes {
            self.link.demand.on_frame(matches!(kind, Kind::Payload));
        }

        match kind {
            Kind::Payload => {
                let counters = &self.link.lane(self.lane).counters;
                let credit = self.reserve_memory(frames, length).await?;
                let payload = frames.payload(length).await?;

                add(&counters.received, 1);
                add(&counters.received_bytes, length as u64);
                (self.shared.deliver)(Inbound {
                    from: self.link.id,
                    lane: self.lane,
                    payload,
                    _credit: credit,
                });
                Ok(())
            }
            Kind::Ping => self.pong(frames).await,
            // The connecting side must not send these frames here. It sends `ProcessId` only during
            // the handshake, and only the accepting side sends the others.
            Kind::Pong
            | Kind::Welcome
            | Kind::ProcessId
            | Kind::Clock
            | Kind::Twin
            | Kind::Receipt
            | Kind::Unneeded
            | Kind::Report => {
                let kind = header(kind, self.lane, 0)[4];
                Err(FrameError::Kind { kind })
            }
        }
    }

    /// Waits until we may buffer another payload of `length` bytes from this peer. Each peer may
    /// occupy only a limited amount of our memory.
    ///
    /// We wait before allocating the buffer, so the unread frame stays with its sender. Meanwhile
    /// we send pongs so that the sender does not time out.
    async fn reserve_memory(
        &self,
        frames: &mut Frames,
        length: usize,
    ) -> Result<OwnedSemaphorePermit, FrameError> {
        let charge = u32::try_from(length + FRAME_CHARGE_BYTES)
            .expect("a payload's length must fit into 32 bits after the size check");
        let credits = self.link.lane(self.lane).credits.clone();
        let mut acquire = std::pin::pin!(credits.acquire_many_owned(charge));

        loop {
            if let Ok(credit) = timeout(self.shared.limits.ping_interval, &mut acquire).await {
                return Ok(credit.expect("a peer's semaphore must never be closed"));
            }
            self.send_empty(frames, Kind::Pong).await?;
        }
    }

    /// Responds to a ping with a pong, our clock time and the number of the peer's datagrams that
    /// we have accepted. We also warn the peer if another process is using its identity key.
    async fn pong(&self, frames: &mut Frames) -> Result<(), FrameError> {
        let mut bytes = header(Kind::Pong, self.lane, 0).to_vec();

        if self.closes_unneeded && self.link.demand.tell() {
            bytes.extend(header(Kind::Unneeded, self.lane, 0));
        }
        let now_us = (self.shared.system.wall_us)();
        bytes.extend(number_frame(Kind::Clock, self.lane, now_us));
        if lock(&self.link.processes).has_duplicate() {
            bytes.extend(header(Kind::Twin, self.lane, 0));
        }

        if let Some(datagrams) = &self.shared.datagrams
            && let Some(token) = &self.token
        {
            let receipt = datagrams.receipt(token);
            bytes.extend(header(Kind::Receipt, self.lane, receipt.len()));
            bytes.extend(receipt);
        }

        if self.lane == Lane::Votes {
            let report = self.shared.own_report();
            bytes.extend(header(Kind::Report, self.lane, report.len()));
            bytes.extend(report);
        }

        self.write(frames, &bytes).await
    }

    async fn send_empty(&self, frames: &mut Frames, kind: Kind) -> Result<(), FrameError> {
        self.write(frames, &header(kind, self.lane, 0)).await
    }

    async fn write(&self, frames: &mut Frames, bytes: &[u8]) -> Result<(), FrameError> {
        let answer = async {
            frames.stream().write_all(bytes).await?;
            frames.stream().flush().await
        };

        match timeout(self.shared.limits.silence_max, answer).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(FrameError::Ended),
        }
    }
}
