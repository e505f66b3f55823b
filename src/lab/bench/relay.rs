//! Delays the traffic between members on this machine, as if they were in different data centres.
//!
//! Each member is dialled through a relay on the loopback interface, which holds every byte for
//! half of the round trip in each direction. The relays use threads, because Tokio's timers would
//! add up to a millisecond to every hop. Bandwidth is not limited and nothing is lost.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// The maximum number of bytes in one read.
const CHUNK_BYTES: usize = 64 << 10;
/// The number of chunks that one direction of a connection holds before the sender has to wait.
const CHUNKS_MAX: usize = 1_024;

/// A relay in front of one member. It stops accepting connections when it is dropped.
pub struct Relay {
    listener: TcpListener,
    address: SocketAddr,
    /// Members also try datagrams on this port. They are discarded, so members use the connection.
    _datagrams: UdpSocket,
    is_closed: Arc<AtomicBool>,
}

impl Relay {
    /// Reserves a loopback port. Connections to it wait until [`Relay::forward_to`] is called.
    pub fn bind() -> io::Result<Self> {
        let datagrams = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = datagrams.local_addr()?;
        match TcpListener::bind(address) {
            Ok(listener) => Ok(Self {
                listener,
                address,
                _datagrams: datagrams,
                is_closed: Arc::default(),
            }),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Self::bind(),
            Err(error) => Err(error),
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts to pass connections on to the address `member`.
    pub fn forward_to(&self, member: String, round_trip: Duration) -> io::Result<()> {
        let listener = self.listener.try_clone()?;
        let is_closed = Arc::clone(&self.is_closed);

        spawn(move || {
            let accepted = listener.incoming().map_while(Result::ok);
            for near in accepted.take_while(|_| !is_closed.load(Ordering::Relaxed)) {
                // If the member is not listening yet, its peer is disconnected and retries.
                let _closed = TcpStream::connect(&member).and_then(|far| {
                    delay(near.try_clone()?, far.try_clone()?, round_trip / 2)?;
                    delay(far, near, round_trip / 2)
                });
            }
        })
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Relaxed);
        // Wake the thread that waits for a connection.
        let _failed = TcpStream::connect(self.address);
    }
}

/// Copies what arrives on `from` to `to` after the time `by`, until either side closes.
#[expect(
    clippy::disallowed_methods,
    reason = "the delay is the relay's purpose, and shutdown does not wait for the thread"
)]
fn delay(mut from: TcpStream, mut to: TcpStream, by: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = mpsc::sync_channel(CHUNKS_MAX);

    spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let due = Instant::now() + by;
            if sender.send((due, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    })?;

    spawn(move || {
        for (due, chunk) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        let _already_closed = to.shutdown(Shutdown::Both);
    })
}

fn spawn(run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let builder = thread::Builder::new().name("relay".into());
    builder.spawn(run).map(drop)
}
