//! The options and limits of the network, and the errors that prevent it from starting.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use consortium_crypto::{Digest, SecretKey};

use super::Peer;
use super::frame::{BULK_FRAME_BYTES_MAX, FRAME_CHARGE_BYTES};

/// Room for two frames of the maximum size with their overhead, which is slightly more than 8 MiB.
const LANE_BYTES_MAX: usize = 2 * (BULK_FRAME_BYTES_MAX + FRAME_CHARGE_BYTES);

/// The network's limits and timeouts. The defaults are suitable for a committee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of concurrent incoming handshakes, in addition to two for each peer. When
    /// it is reached, the oldest is aborted, so that idle connections from strangers cannot lock
    /// members out.
    pub handshakes_max: usize,
    /// The timeout of an incoming or outgoing handshake.
    pub handshake_timeout: Duration,
    /// The maximum number of payloads that are queued for one peer on one lane (class of traffic).
    pub queue_messages_max: usize,
    /// The maximum number of bytes that are queued for one peer on one lane (class of traffic).
    pub queue_bytes_max: usize,
    /// The maximum number of received bytes per connection that the caller may hold as `Inbound`
    /// values. At this limit, we stop reading from the connection until the caller drops some of
    /// those values.
    pub inbound_bytes_max: usize,
    /// The initial delay between attempts to connect to a peer.
    pub backoff_min: Duration,
    /// The maximum delay between attempts to connect to a peer.
    pub backoff_max: Duration,
    /// The time between pings. Connections for bulk data use twice this interval if `silence_max`
    /// is at least four times `ping_interval`.
    pub ping_interval: Duration,
    /// A connection is closed if the peer has sent nothing and read nothing for this long.
    pub silence_max: Duration,
    /// The number of threads that serve all connections.
    pub threads: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            handshakes_max: 32,
            handshake_timeout: Duration::from_secs(3),
            queue_messages_max: 1_000,
            queue_bytes_max: LANE_BYTES_MAX,
            inbound_bytes_max: LANE_BYTES_MAX,
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(2),
            ping_interval: Duration::from_secs(2),
            silence_max: Duration::from_secs(10),
            threads: 2,
        }
    }
}

/// The socket on which to accept connections.
#[derive(Debug)]
pub enum Listen {
    /// Binds this address. Port 0 selects a free port.
    Address(SocketAddr),
    /// Uses a socket that is already bound.
    Bound(TcpListener),
}

/// The options for starting a `Net`.
pub struct Options {
    /// Our identity key, which signs the handshakes.
    pub identity: SecretKey,
    /// The chain id. Peers that belong to another chain are rejected.
    pub chain: Digest,
    /// The socket on which to accept connections.
    pub listen: Listen,
    /// The initial peer list. An entry with our own key is ignored.
    pub peers: Vec<Peer>,
    /// The limits and timeouts.
    pub limits: Limits,
    /// The seed for the jitter between connection attempts.
    pub seed: u64,
}

/// The reason why the network did not start. No thread or socket remains open.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// The address is in use, or we are not permitted to bind it.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address that could not be bound.
        address: String,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The identity key is not an Ed25519 key. The simulator's keys cannot be used for TLS.
    #[error("the identity key cannot be used for TLS: {reason}")]
    Identity {
        /// The TLS library's error.
        reason: String,
    },

    /// The network's threads could not be started.
    #[error("cannot start the network's threads: {source}")]
    Threads {
        /// The operating system's error.
        source: std::io::Error,
    },
}

/// Returns the non-blocking listening socket and its address, binding it first if necessary.
pub(super) fn listen(listen: Listen) -> Result<(TcpListener, SocketAddr), NetError> {
    let named = |address: String| move |source| NetError::Listen { address, source };
    let listener = match listen {
        Listen::Address(address) => {
            TcpListener::bind(address).map_err(named(address.to_string()))?
        }
        Listen::Bound(listener) => listener,
    };

    let local = listener
        .local_addr()
        .map_err(named("an unbound socket".into()))?;
    listener
        .set_nonblocking(true)
        .map_err(named(local.to_string()))?;
    Ok((listener, local))
}
