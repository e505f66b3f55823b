//! Opens an unauthenticated connection to a database, with TLS if the address requests it.
//!
//! SQL sessions and replication connections both get their [`ServerStream`] here, so they trust the
//! same servers. See "SSL Session Encryption" in the PostgreSQL manual.

use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};
use tokio_rustls::TlsConnector;

use super::super::halt::Halt;
use super::address::{Address, Tls};
use super::tls;

/// The idle time before the first TCP keepalive probe, and the interval between probes.
const KEEPALIVE_SECONDS: u64 = 10;

pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// A byte stream to one server.
pub(crate) struct ServerStream {
    socket: Box<dyn Socket>,
    /// The `tls-server-end-point` data for SCRAM channel binding, or `None` without TLS.
    pub(crate) end_point: Option<Vec<u8>>,
    /// The number of completed reads and writes, which shows whether the stream makes progress.
    pub(super) transfers: Arc<AtomicU64>,
}

impl ServerStream {
    pub(crate) async fn open(address: &Address) -> Result<Self, Halt> {
        if let Some(path) = address.socket() {
            let socket = UnixStream::connect(&path).await;
            return Ok(Self::plain(socket.map_err(no_server(path.display()))?));
        }

        let mut socket = dial(address).await?;
        if address.tls == Tls::Disable {
            return Ok(Self::plain(socket));
        }

        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        socket.write_all(&request).await?;
        let refused = match socket.read_u8().await? {
            b'S' => match Self::secure(socket, address).await? {
                Ok(stream) => return Ok(stream),
                Err(why) => why,
            },
            b'N' if address.tls == Tls::Prefer => return Ok(Self::plain(socket)),
            b'N' => "the server does not support TLS".into(),
            _ => return Err(Halt::passing("the database is not accepting connections")),
        };

        // Unlike libpq, we do not try again without TLS, because we may have failed on a
        // certificate or an algorithm with which `psql` gets an encrypted connection.
        Err(Halt::stop(
            format!("{}: {refused}", address.host()),
            "check sslmode and sslrootcert. To be verified, the server's certificate must be X.509 \
             version 3, and for verify-full it must list the host as a subject alternative name",
        ))
    }

    fn count<T>(&self, transfer: Poll<T>) -> Poll<T> {
        let count = transfer.is_ready().into();
        self.transfers.fetch_add(count, Ordering::Relaxed);
        transfer
    }

    pub(super) fn plain(socket: impl Socket + 'static) -> Self {
        Self {
            socket: Box::new(socket),
            end_point: None,
            transfers: Arc::default(),
        }
    }

    /// Performs the TLS handshake. The inner error says why TLS could not be negotiated.
    async fn secure(socket: TcpStream, address: &Address) -> Result<Result<Self, String>, Halt> {
        // Only verify-full needs the name. An IP address in its place is not sent to the server.
        let unnamed = (address.tls < Tls::VerifyFull).then(|| Ipv4Addr::UNSPECIFIED.into());
        let name = ServerName::try_from(address.host().to_owned()).ok();
        let Some(name) = name.or(unnamed) else {
            return Ok(Err(
                "the host is not a valid name for a certificate; use a DNS name or an IP address"
                    .into(),
            ));
        };

        let mut config = tls::config(address)?;
        config.enable_sni = address
            .get("sslsni")
            .is_none_or(|value| value.starts_with('1'));
        let connector = TlsConnector::from(Arc::new(config));
        let stream = match connector.connect(name, socket).await {
            Ok(stream) => stream,
            Err(why) if why.kind() == io::ErrorKind::InvalidData => {
                return Ok(Err(
                    match why.get_ref().and_then(|cause| cause.downcast_ref()) {
                        // Our own checks report this way, and rustls would call it unexpected.
                        Some(rustls::Error::General(reason)) => reason.clone(),
                        Some(_) | None => why.to_string(),
                    },
                ));
            }
            Err(why) => return Err(why.into()),
        };

        let (_, connection) = stream.get_ref();
        let own = connection.peer_certificates().and_then(<[_]>::first);
        Ok(Ok(Self {
            end_point: own.and_then(|own| tls::end_point(own)),
            ..Self::plain(stream)
        }))
    }
}

async fn dial(address: &Address) -> Result<TcpStream, Halt> {
    use rustix::net::sockopt;
    let host = address.get("hostaddr").unwrap_or(address.host());
    let port = address.port;
    let socket = TcpStream::connect((host, port)).await;
    let socket = socket.map_err(no_server(format!("{host}:{port}")))?;
    socket.set_nodelay(true)?;

    let silence = std::time::Duration::from_secs(KEEPALIVE_SECONDS);
    let kept = sockopt::set_socket_keepalive(&socket, true)
        .and_then(|()| sockopt::set_tcp_keepidle(&socket, silence))
        .and_then(|()| sockopt::set_tcp_keepintvl(&socket, silence));
    kept.map_err(io::Error::from)?;
    Ok(socket)
}

fn no_server(place: impl std::fmt::Display) -> impl FnOnce(io::Error) -> Halt {
    move |error| {
        Halt::passing(format!(
            "cannot connect to the database at {place}: {error}"
        ))
    }
}

/// A TLS connector for `tokio-postgres` that returns the stream unchanged, because we have already
/// negotiated TLS.
pub(super) struct Opened;

impl TlsConnect<ServerStream> for Opened {
    type Stream = ServerStream;
    type Error = io::Error;
    type Future = std::future::Ready<io::Result<ServerStream>>;

    fn connect(self, stream: ServerStream) -> Self::Future {
        std::future::ready(Ok(stream))
    }
}

impl TlsStream for ServerStream {
    fn channel_binding(&self) -> ChannelBinding {
        let end_point = self.end_point.clone();
        end_point.map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

impl AsyncRead for ServerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let transfer = Pin::new(&mut self.socket).poll_read(context, into);
        self.count(transfer)
    }
}

impl AsyncWrite for ServerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let transfer = Pin::new(&mut self.socket).poll_write(context, bytes);
        self.count(transfer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
