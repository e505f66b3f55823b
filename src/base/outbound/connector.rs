//! Holds the TLS settings for a kind of server, and opens the sockets of protocols other than HTTP.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use consortium_keyfiles::renewed::Renewed;
use consortium_keyfiles::trust::{ServerCheck, Trust, client_config};
use consortium_tls::KEY_EXCHANGE_VARIABLE;
use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use rustls::sign::CertifiedKey;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use crate::errors::cause;

/// This is shorter than the callers' limits for a request, whose errors cannot name the cause.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) const DIRECT: &str = "without a proxy";

/// The TLS settings for the connections to one kind of server.
#[derive(Clone, Debug)]
pub struct Connector {
    roots: String,
    pub(crate) tls: Arc<ClientConfig>,
}

impl Connector {
    /// Applies `check` to servers, and presents `identity` on request.
    pub fn new(check: impl ServerCheck, identity: Option<Arc<Renewed<CertifiedKey>>>) -> Self {
        Self {
            roots: check.describe(),
            tls: Arc::new(client_config(check, identity)),
        }
    }

    /// Trusts the system's roots.
    pub fn system() -> Self {
        Self::new(Trust::system(), None)
    }

    /// Opens a socket to the host and port of `to`, without a proxy.
    ///
    /// # Errors
    ///
    /// Fails if the server cannot be reached.
    pub async fn open(&self, to: &Uri) -> io::Result<TcpStream> {
        let mut sockets = HttpConnector::new();
        sockets.enforce_http(false);
        sockets.set_nodelay(true);
        sockets.set_connect_timeout(Some(CONNECT_TIMEOUT));

        let socket = sockets.call(to.clone()).await.map_err(io::Error::other)?;
        Ok(socket.into_inner())
    }

    /// Starts TLS on a socket that leads to `to`.
    ///
    /// # Errors
    ///
    /// Fails if the server is not trusted, or the handshake does not finish.
    pub async fn secure(&self, to: &Uri, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let host = to.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;

        let handshake = TlsConnector::from(Arc::clone(&self.tls)).connect(name, socket);
        let error = match timeout(CONNECT_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) if cause::<rustls::Error>(&error).is_some() => return Err(error),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
        let message = format!("TLS did not start: {error}{}", firewall_advice());
        Err(io::Error::other(message))
    }

    /// Names the settings that matter for an `error` on a socket from [`Connector::open`].
    pub fn describe(&self, error: &(dyn Error + 'static)) -> String {
        format!("{DIRECT}{}", self.tls_advice(error))
    }

    pub(crate) fn tls_advice(&self, error: &(dyn Error + 'static)) -> String {
        match cause::<rustls::Error>(error) {
            Some(rustls::Error::InvalidMessage(_)) => {
                "; this port seems to expect plain text or STARTTLS, not TLS".to_owned()
            }
            Some(_) => format!(", trusting {}", self.roots),
            None => String::new(),
        }
    }
}

/// Returns the advice for a handshake that got no response. An automatic second attempt would let
/// an eavesdropper choose the weaker key exchange.
pub(crate) fn firewall_advice() -> String {
    if consortium_tls::is_hybrid() == Ok(false) {
        return String::new();
    }
    format!(
        "; if a firewall drops the long message of the post-quantum key exchange, set \
         {KEY_EXCHANGE_VARIABLE}=classical"
    )
}
