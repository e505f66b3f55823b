//! Opens a socket, directly or through a proxy, and starts TLS on it.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use consortium_keyfiles::renewed::Renewed;
use consortium_keyfiles::trust::{ServerCheck, Trust, client_config};
use consortium_tls::KEY_EXCHANGE_VARIABLE;
use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Intercept;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use rustls::sign::CertifiedKey;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use crate::errors::cause;
use crate::proxy::{Proxies, Proxying, is_https};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// This is shorter than the callers' limits for a request, whose errors cannot name the cause.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(8);

/// The settings for the connections to one kind of server.
#[derive(Clone, Debug)]
pub struct Connector {
    /// The time limit for opening a socket.
    pub connect_timeout: Duration,
    proxying: Proxying,
    /// A program that uses our libraries may not have checked the settings at its start.
    proxies: Result<Arc<Proxies>, String>,
    roots: String,
    tls: Arc<ClientConfig>,
}

impl Connector {
    /// Applies `check` to servers, and presents `identity` on request.
    pub fn new(
        check: impl ServerCheck,
        identity: Option<Arc<Renewed<CertifiedKey>>>,
        proxying: Proxying,
    ) -> Self {
        Self {
            connect_timeout: CONNECT_TIMEOUT,
            proxying,
            proxies: Proxies::from_environment().map(Arc::new),
            roots: check.describe(),
            tls: Arc::new(client_config(check, identity)),
        }
    }

    /// Trusts the system's roots.
    pub fn system(proxying: Proxying) -> Self {
        Self::new(Trust::system(), None, proxying)
    }

    /// Opens a socket to the host and port of `to`.
    ///
    /// # Errors
    ///
    /// Fails if the server or the proxy cannot be reached.
    pub async fn open(&self, to: &Uri) -> io::Result<TcpStream> {
        if let Err(reason) = &self.proxies
            && self.proxying != Proxying::Never
        {
            return Err(io::Error::other(reason.clone()));
        }

        let mut sockets = HttpConnector::new();
        sockets.enforce_http(false);
        sockets.set_nodelay(true);
        sockets.set_connect_timeout(Some(self.connect_timeout));

        let socket = match self.proxy(to) {
            None => sockets.call(to.clone()).await.map_err(io::Error::other),
            Some(proxy) if proxy.uri().scheme_str() != Some("http") => {
                Err(io::Error::other("a proxy must have an http:// address"))
            }
            Some(proxy) if is_https(to) => {
                let mut tunnel = Tunnel::new(proxy.uri().clone(), sockets);
                if let Some(authorization) = proxy.basic_auth() {
                    tunnel = tunnel.with_auth(authorization.clone());
                }
                let opened = timeout(HANDSHAKE_TIMEOUT, tunnel.call(to.clone())).await?;
                opened.map_err(|error| match error.source() {
                    Some(_) => io::Error::other(error),
                    // The library does not reveal the proxy's response.
                    None => io::Error::other(
                        "the proxy has refused the connection, so check its user and password, \
                         and that it allows and can reach this host and port",
                    ),
                })
            }
            // Proxies usually refuse a tunnel to port 80, and forward the request instead.
            Some(proxy) => sockets
                .call(proxy.uri().clone())
                .await
                .map_err(io::Error::other),
        };
        Ok(socket?.into_inner())
    }

    /// Starts TLS on a socket that leads to `to`.
    ///
    /// # Errors
    ///
    /// Fails if the server is not trusted, or the handshake does not finish.
    pub async fn secure(&self, to: &Uri, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let is_hybrid = consortium_tls::is_hybrid().map_err(io::Error::other)?;
        let host = to.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;

        let handshake = TlsConnector::from(Arc::clone(&self.tls)).connect(name, socket);
        let error = match timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
        if !is_hybrid || cause::<rustls::Error>(&error).is_some() {
            return Err(error);
        }

        // An automatic second attempt would let an eavesdropper choose the weaker key exchange.
        Err(io::Error::other(format!(
            "TLS did not start: {error}. If a firewall drops the long message of the \
             post-quantum key exchange, set {KEY_EXCHANGE_VARIABLE}=classical"
        )))
    }

    /// Says whether `to` is reached through a proxy, whose password is left out.
    pub fn route(&self, to: &Uri) -> String {
        match self.proxy(to) {
            Some(proxy) => format!("through the proxy {}", proxy.uri()),
            None => "without a proxy".to_owned(),
        }
    }

    /// Names the route to `to`, and the trusted certificates if `error` comes from TLS.
    pub fn describe(&self, to: &Uri, error: &(dyn Error + 'static)) -> String {
        let route = self.route(to);
        match cause::<rustls::Error>(error) {
            Some(rustls::Error::InvalidMessage(_)) => {
                format!("{route}; this port seems to expect plain text or STARTTLS, not TLS")
            }
            Some(_) => format!("{route}, trusting {}", self.roots),
            None => route,
        }
    }

    pub(crate) fn proxy(&self, to: &Uri) -> Option<Intercept> {
        self.proxies.as_ref().ok()?.choose(to, self.proxying)
    }
}

#[cfg(test)]
mod tests {
    use hyper::Request;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::Client;

    #[tokio::test]
    async fn a_refused_tunnel_points_to_the_password() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = listener.local_addr().unwrap();
        let variable = |name: &str| (name == "HTTPS_PROXY").then(|| format!("me:hush@{proxy}"));
        let mut connector = Connector::new(Trust::default(), None, Proxying::Https);
        connector.proxies = Proxies::read(variable).map(Arc::new);

        let refuse = async {
            let mut socket = listener.accept().await.unwrap().0;
            socket.write_all(b"HTTP/1.0 401 No\r\n\r\n").await.unwrap();
            socket
        };
        let to = format!("https://{proxy}").parse().unwrap();
        let (_socket, opened) = tokio::join!(refuse, connector.open(&to));
        let message = crate::root_cause(&opened.unwrap_err());
        assert!(message.contains("password"), "{message}");
    }

    #[tokio::test]
    async fn a_proxy_gets_a_plain_request_with_its_password_and_is_named_in_the_failure() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = listener.local_addr().unwrap();
        let server = TcpListener::bind("127.0.0.2:0").await.unwrap();
        let url = format!("http://{}/secret", server.local_addr().unwrap());

        let variable = |name: &str| (name == "HTTP_PROXY").then(|| format!("me:hush@{proxy}"));
        let mut connector = Connector::new(Trust::default(), None, Proxying::All);
        connector.proxies = Proxies::read(variable).map(Arc::new);
        let client = Client::new(connector, Duration::ZERO);

        let read_head = async {
            let mut socket = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while socket.read_line(&mut head).await.unwrap() > "\r\n".len() {}
            head
        };
        let request = Request::post(&url).body(String::new()).unwrap();
        let (head, response) = tokio::join!(read_head, client.request(request));
        assert!(head.starts_with(&format!("POST {url} ")), "{head}");
        assert!(head.contains("proxy-authorization: Basic bWU6aHVzaA=="));

        let message = response.unwrap_err().to_string();
        assert!(message.contains(&format!("proxy http://{proxy}")));
        assert!(!message.contains("hush") && !message.contains("secret"));
    }
}
