//! Keeps one outgoing connection open for each peer and lane (class of traffic), and writes the
//! queued payloads to it.
//!
//! Failed attempts are repeated with exponential backoff and jitter. Every attempt resolves the
//! peer's name again (`name_lookup`) and races its addresses (`happy_eyeballs`). The time spent
//! resolving does not count against the handshake timeout. `dial_turns` limits how many attempts
//! run at once.
//!
//! Queued payloads are written immediately, without waiting for more. Pings detect a peer that has
//! stopped responding.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_crypto::{Digest, Domain, Hasher};
use consortium_util::Backoff;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::datagram::Secret;
use super::datagram_path::Path;
use super::frame::{HEADER_BYTES, Kind, header, number_frame, parse};
use super::happy_eyeballs::Race;
use super::link::{Direction, Link, Open};
use super::listener_notices::NoticeReader;
use super::name_lookup::Resolver;
use super::outgoing::Outgoing;
use super::presence::Moment;
use super::stats::add;
use super::tls::Negotiated;
use super::{Lane, Refusal, Shared, lock, stopped, tls};

/// The target size of one write to the socket. Small payloads are combined up to this size, and
/// large ones are split.
const GATHER_BYTES: usize = 64 << 10;
/// Payloads up to this size are copied into one buffer and written to the socket together. Larger
/// ones are written directly.
const COPY_BYTES_MAX: usize = 16 << 10;

/// The size of the buffer for reading pongs and notices.
const NOTICE_BUFFER_BYTES: usize = 128;

/// Keeps a connection to a peer open and sends the lane's queued payloads, whenever the link is
/// needed and until the network stops.
pub(super) async fn keep_open(shared: Arc<Shared>, link: Arc<Link>, lane: Lane) {
    let mut stop = shared.stop.subscribe();
    let mut backoff = JitteredBackoff::new(&shared, link.id, lane);
    let mut dialer = Dialer {
        connector: TlsConnector::from(shared.identity.client(link.key, lane)),
        resolver: Resolver::new(Arc::clone(&shared.system.look_up)),
        last: None,
        shared: &shared,
        link: &link,
        lane,
    };

    let link_lane = link.lane(lane);
    let mut is_slow = false;
    loop {
        if !link.demand.is_active() {
            tokio::select! {
                () = link.demand.until(true) => backoff.reset(),
                () = stopped(&mut stop) => return,
            }
        }

        let was_slow = is_slow;
        let opened = tokio::select! {
            opened = shared.dial_turns.run(&mut is_slow, dialer.open()) => opened,
            // The peer has connected to us or changed its address, so it is probably reachable.
            // Move it out of the queue for unresponsive peers.
            () = link_lane.retry.notified(), if was_slow => {
                is_slow = false;
                continue;
            }
            () = stopped(&mut stop) => return,
        };

        match opened {
            Ok((stream, negotiated)) => {
                if lane == Lane::Votes {
                    *lock(&link.path) = path(&stream, negotiated);
                    let mut reports = lock(&link.reports);
                    reports.keys = None;
                    reports.report = None;
                }

                backoff.reset();
                add(&link_lane.counters.connects, 1);
                let _open = Open::new(&shared, &link, negotiated, Direction::Out);
                Writer::new(stream, &shared, &link, lane)
                    .run(&mut stop)
                    .await;
            }
            Err(reason) => {
                add(&link_lane.counters.failures, 1);
                shared.failed.count(reason);
                shared.changed.send_replace(());
            }
        }

        if lane == Lane::Votes {
            link.demand.on_failure(shared.is_reading(&link));
            shared.changed.send_replace(());
        }

        tokio::select! {
            () = link.demand.until(false) => {}
            () = sleep(backoff.next()) => {}
            () = link_lane.retry.notified() => is_slow = false,
            () = stopped(&mut stop) => return,
        }
    }
}

/// Creates the UDP path for a new connection, if both ends support datagrams.
fn path(stream: &TlsStream<TcpStream>, negotiated: Negotiated) -> Option<Path> {
    if !negotiated.has_datagrams {
        return None;
    }

    let (socket, session) = stream.get_ref();
    Some(Path::new(Secret::of(session)?, socket.peer_addr().ok()?))
}

/// Connects to one peer and authenticates it.
struct Dialer<'a> {
    shared: &'a Shared,
    link: &'a Link,
    lane: Lane,
    connector: TlsConnector,
    resolver: Resolver,
    /// The address at which the last connection succeeded.
    last: Option<SocketAddr>,
}

impl Dialer<'_> {
    /// Tries the peer's addresses until one authenticates as the peer. Returns the connection and
    /// the negotiated features.
    async fn open(&mut self) -> Result<(TlsStream<TcpStream>, Negotiated), Refusal> {
        let address = self.link.address();
        let limit = self.shared.limits.handshake_timeout;
        let link = self.link;

        let looking = async {
            let found = self.resolver.find(&address).await;
            let error = found.as_ref().err().map(ToString::to_string);
            lock(&link.reports).unknown = error;
            found
        };
        let mut race = Race::new(self.last, looking, limit);

        let mut refusal = Refusal::Unreachable;
        while let Some((connected_to, socket)) = race.next().await {
            let attempt = handshake(self.shared, link, self.lane, &self.connector, socket);
            match timeout(limit, attempt).await {
                Ok(Ok(open)) => {
                    self.last = Some(connected_to);
                    return Ok(open);
                }
                // The DNS records may include stale addresses, so try the next address.
                Ok(Err(reason)) => refusal = reason,
                Err(_) => refusal = Refusal::Timeout,
            }
        }

        // No address worked. If the name lookup succeeded, forget the address that worked last
        // time. If the lookup failed, keep that address, because it is still our best guess.
        if lock(&link.reports).unknown.is_none() {
            self.last = None;
        }
        Err(refusal)
    }
}

/// Performs the handshake and waits for the peer's `Welcome` frame.
///
/// In TLS 1.3, the client finishes its handshake before the server has checked the client's key.
/// Only the welcome shows that we were accepted.
async fn handshake(
    shared: &Shared,
    link: &Link,
    lane: Lane,
    connector: &TlsConnector,
    socket: TcpStream,
) -> Result<(TlsStream<TcpStream>, Negotiated), Refusal> {
    let reason = |error| tls::reason(&error);
    // If this fails, the connection is slower but still works.
    let _slow = socket.set_nodelay(true);

    let mut stream = connector
        .connect(tls::any_name(), socket)
        .await
        .map_err(reason)?;

    let negotiated = shared
        .identity
        .negotiated(stream.get_ref().1.alpn_protocol());
    let negotiated = negotiated.filter(|negotiated| negotiated.lane == lane);
    let negotiated = negotiated.ok_or(Refusal::WrongChain)?;

    let process_id = number_frame(Kind::ProcessId, lane, shared.process_id);
    stream.write_all(&process_id).await.map_err(reason)?;
    stream.flush().await.map_err(reason)?;

    let mut bytes = [0; HEADER_BYTES];
    stream.read_exact(&mut bytes).await.map_err(reason)?;
    match parse(bytes, lane) {
        Ok((Kind::Welcome, _)) => Ok((stream, negotiated)),
        Ok((Kind::Twin, _)) => {
            lock(&link.reports).warn();
            Err(Refusal::Twin)
        }
        Ok(_) | Err(_) => Err(Refusal::Malformed),
    }
}

/// Writes the payloads that are queued for one peer and lane (class of traffic) to its connection.
struct Writer<'a> {
    stream: Arc<Outgoing>,
    shared: &'a Shared,
    link: &'a Link,
    lane: Lane,
    notices: NoticeReader,
    silence_max: Duration,
    /// When the outstanding ping was sent, if there is one.
    ping_sent_at: Option<Instant>,
    gathered: Vec<u8>,
}

/// The event that ended a writer's wait.
enum Woken {
    /// This many bytes were read. Zero means that the connection has ended.
    Read(usize),
    /// A ping is due.
    Tick,
    /// Payloads were queued.
    Filled,
    /// The network is shutting down, or the link is no longer needed.
    Stopped,
}

/// The connection failed or timed out.
struct Lost;

impl<'a> Writer<'a> {
    fn new(stream: TlsStream<TcpStream>, shared: &'a Shared, link: &'a Link, lane: Lane) -> Self {
        let stream = Outgoing::new(stream);
        *lock(&link.lane(lane).outgoing) = Arc::downgrade(&stream);

        Self {
            stream,
            shared,
            link,
            lane,
            notices: NoticeReader::new(lane),
            silence_max: shared.limits.silence_max,
            ping_sent_at: None,
            gathered: Vec::new(),
        }
    }

    async fn run(mut self, stop: &mut watch::Receiver<bool>) {
        if self.write_until_stopped(stop).await.is_ok() {
            // Tell the peer that we are closing deliberately. It does no harm if this fails.
            let _best_effort = timeout(self.silence_max, self.stream.shutdown()).await;
        }
    }

    /// Writes until the network shuts down or the link is no longer needed.
    async fn write_until_stopped(&mut self, stop: &mut watch::Receiver<bool>) -> Result<(), Lost> {
        // The first ping is sent immediately. Later pings of all connections are aligned, so that
        // an idle process wakes up only once per interval.
        let mut ticks = interval_at(self.shared.started, self.ping_interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

        let mut buffer = [0; NOTICE_BUFFER_BYTES];
        let link_lane = self.link.lane(self.lane);
        let mut unneeded = std::pin::pin!(self.link.demand.until(false));

        loop {
            self.write_until_empty().await?;
            if self.stream.has_unflushed() {
                self.flush().await?;
            }

            self.stream.set_idle(true);
            let woken = tokio::select! {
                biased;
                read = self.stream.read(&mut buffer) => Woken::Read(read.unwrap_or(0)),
                _ = ticks.tick() => Woken::Tick,
                () = link_lane.filled.notified() => Woken::Filled,
                () = stopped(stop) => Woken::Stopped,
                () = &mut unneeded => Woken::Stopped,
            };
            self.stream.set_idle(false);

            match woken {
                Woken::Read(0) => return Err(Lost),
                // Any byte shows that the peer is alive, whatever it contains.
                Woken::Read(count) => {
                    self.ping_sent_at = None;
                    self.on_notice_bytes(&buffer[..count]);
                }
                Woken::Tick => self.send_ping().await?,
                Woken::Filled => {}
                Woken::Stopped => return Ok(()),
            }
        }
    }

    /// Writes payloads until the queue is empty. That may never happen under load, so this also
    /// sends pings and reads the notices that follow the pongs, which would otherwise go stale.
    async fn write_until_empty(&mut self) -> Result<(), Lost> {
        let mut ping_due_at = Instant::now() + self.ping_interval();
        while self.write_waiting().await? > 0 {
            if self.lane != Lane::Votes {
                continue;
            }

            let mut buffer = [0; NOTICE_BUFFER_BYTES];
            match self.stream.read_if_ready(&mut buffer).await {
                None => {}
                Some(Ok(0) | Err(_)) => return Err(Lost),
                Some(Ok(count)) => {
                    self.ping_sent_at = None;
                    self.on_notice_bytes(&buffer[..count]);
                }
            }

            if Instant::now() >= ping_due_at {
                ping_due_at = Instant::now() + self.ping_interval();
                // A ping waits behind our payloads, so it must not time out while the peer reads.
                self.ping_sent_at = None;
                if self.notices.has_all_responses() {
                    self.send_ping().await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the time between pings. Pings are the main cost of an idle member, so the connection
    /// for bulk data is pinged half as often if the idle timeout (`silence_max`) allows it. That
    /// connection needs pings only to avoid being closed as idle.
    fn ping_interval(&self) -> Duration {
        let usual = self.shared.limits.ping_interval;
        match self.lane {
            Lane::Bulk if usual * 4 <= self.silence_max => usual * 2,
            Lane::Bulk | Lane::Votes => usual,
        }
    }

    fn on_notice_bytes(&mut self, read: &[u8]) {
        let now_us = (self.shared.system.wall_us)();
        let mut reports = lock(&self.link.reports);
        reports.contact.on_heard(Moment::now());
        let had_report = reports.report.is_some();
        self.notices.take(read, now_us, &mut reports);
        if !had_report && reports.report.is_some() {
            self.shared.presence_changed.send_replace(());
        }

        if let Some(taken) = reports.taken.take()
            && let Some(path) = &mut *lock(&self.link.path)
        {
            path.ponged(taken);
        }
        if let Some(is_unneeded) = reports.is_unneeded.take() {
            self.link.demand.on_pong(is_unneeded);
        }

        drop(reports);
        self.shared.changed.send_replace(());
    }

    /// Writes one batch of queued payloads, and returns how many it contained.
    async fn write_waiting(&mut self) -> Result<u64, Lost> {
        let mut count = 0;
        let mut bytes = 0;
        let mut large = None;
        let gathered = &mut self.gathered;
        let lane = self.lane;
        gathered.clear();

        let link_lane = self.link.lane(lane);
        link_lane.drain(|payload: Bytes| {
            count += 1;
            bytes += payload.len() as u64;

            gathered.extend_from_slice(&header(Kind::Payload, lane, payload.len()));
            if payload.len() > COPY_BYTES_MAX {
                large = Some(payload);
                return false;
            }
            gathered.extend_from_slice(&payload);
            gathered.len() < GATHER_BYTES
        });
        if count == 0 {
            return Ok(0);
        }

        let written = self.write_batch(large).await;
        let counters = &link_lane.counters;
        if written.is_err() {
            add(&counters.dropped, count);
            return Err(Lost);
        }

        add(&counters.sent, count);
        add(&counters.sent_bytes, bytes);
        Ok(count)
    }

    async fn write_batch(&mut self, large: Option<Bytes>) -> Result<(), Lost> {
        let gathered = std::mem::take(&mut self.gathered);
        self.write(&gathered).await?;
        self.gathered = gathered;

        if let Some(payload) = large {
            self.write(&payload).await?;
        }
        self.flush().await
    }

    /// Sends a ping unless one is outstanding. Fails if the outstanding ping has timed out.
    async fn send_ping(&mut self) -> Result<(), Lost> {
        if let Some(ping_sent_at) = self.ping_sent_at {
            if ping_sent_at.elapsed() > self.silence_max {
                return Err(Lost);
            }
            return Ok(());
        }

        self.ping_sent_at = Some(Instant::now());
        self.notices.pinged();
        if self.lane == Lane::Votes
            && let Some(datagrams) = &self.shared.datagrams
            && let Some(path) = &mut *lock(&self.link.path)
        {
            datagrams.before_ping(path);
        }

        self.write(&header(Kind::Ping, self.lane, 0)).await?;
        self.flush().await
    }

    /// Writes all of `bytes`. Fails if the peer neither reads nor sends within the idle timeout.
    async fn write(&mut self, bytes: &[u8]) -> Result<(), Lost> {
        for piece in bytes.chunks(GATHER_BYTES) {
            let mut rest = piece;
            while !rest.is_empty() {
                match timeout(self.silence_max, self.stream.write(rest)).await {
                    Ok(Ok(count)) if count > 0 => rest = &rest[count..],
                    Ok(_) => return Err(Lost),
                    Err(_) => self.check_alive().await?,
                }
            }
            // Yield so that encrypting a large payload does not delay votes on other connections.
            if piece.len() == GATHER_BYTES {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Flushes the TLS buffer. Fails if the peer neither reads nor sends within the idle timeout.
    async fn flush(&mut self) -> Result<(), Lost> {
        loop {
            match timeout(self.silence_max, self.stream.flush()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(_)) => return Err(Lost),
                Err(_) => self.check_alive().await?,
            }
        }
    }

    /// Succeeds if the peer has sent bytes that we have not read yet. Such bytes show that the peer
    /// is alive, even though it is not reading our data at the moment.
    async fn check_alive(&mut self) -> Result<(), Lost> {
        let mut buffer = [0; NOTICE_BUFFER_BYTES];
        match timeout(Duration::ZERO, self.stream.read(&mut buffer)).await {
            Ok(Ok(count)) if count > 0 => {
                self.on_notice_bytes(&buffer[..count]);
                Ok(())
            }
            Ok(_) | Err(_) => Err(Lost),
        }
    }
}

/// Exponential backoff with jitter, so that peers that lost a connection together do not all dial
/// again at the same moment.
pub(super) struct JitteredBackoff {
    seed: Digest,
    backoff: Backoff,
    /// The number of delays returned so far. It is an input to the jitter, so that each delay is
    /// different.
    waits: u64,
}

impl JitteredBackoff {
    pub(super) fn new(shared: &Shared, peer: Digest, lane: Lane) -> Self {
        let mut hasher = Hasher::new(Domain::Audit);
        hasher
            .update(&shared.seed.to_le_bytes())
            .update(shared.identity.public().as_bytes())
            .update(peer.as_bytes())
            .update(lane.name().as_bytes());

        Self {
            seed: hasher.finish(),
            backoff: Backoff::new(shared.limits.backoff_min, shared.limits.backoff_max),
            waits: 0,
        }
    }

    pub(super) fn reset(&mut self) {
        self.backoff.reset();
    }

    /// Returns the next delay, which is a pseudorandom value between half and all of the current
    /// backoff interval.
    pub(super) fn next(&mut self) -> Duration {
        let step = self.backoff.next_delay();
        self.waits += 1;

        let drawn = Digest::of(
            Domain::Audit,
            &[self.seed.as_bytes().as_slice(), &self.waits.to_le_bytes()].concat(),
        );
        let fraction = f64::from(drawn.0[0]) / 255.0;
        step / 2 + (step / 2).mul_f64(fraction)
    }
}
