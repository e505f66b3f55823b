//! Turns an accepted socket into the stream that carries HTTP, with a TLS handshake if the member
//! has a certificate.
//!
//! This runs in the connection's own task and under its timeout, so a slow client delays nobody
//! else and occupies a connection slot like any other.

use std::io;
use std::net::IpAddr;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::access::{ClientCertificate, Gate, Peer};
use super::write_timeout::WriteTimeout;
use crate::Problem;

/// A plain or encrypted connection.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Completes the TLS handshake if there is one. Returns `None` if the connection is unusable.
pub(super) async fn open(
    mut socket: WriteTimeout<TcpStream>,
    address: IpAddr,
    gate: &Gate,
) -> Option<(Box<dyn Stream>, Peer)> {
    let mut peer = Peer {
        address,
        certificate: None,
    };
    let Some(tls) = gate.tls() else {
        return Some((Box::new(socket), peer));
    };

    let mut first = [0];
    if socket.inner().peek(&mut first).await.ok()? == 0 {
        return None;
    }

    // An HTTP request starts with the name of a method, and a TLS record never does.
    if first[0].is_ascii_uppercase() {
        let problem = Problem::tls_required();
        gate.log_rejection(None, address, "a connection", &problem.message);
        let response = |_: &[u8]| raw_response("400 Bad Request", "", &problem);
        respond_once(&mut socket, response).await.ok();
        return None;
    }

    match tls.acceptor().accept(socket).await {
        Ok(stream) => {
            let chain = stream.get_ref().1.peer_certificates();
            peer.certificate = chain.and_then(ClientCertificate::new);
            Some((Box::new(stream), peer))
        }
        Err(error) => {
            // Other kinds of error only mean that the client went away.
            if error.kind() == io::ErrorKind::InvalidData {
                gate.log_rejection(None, address, "a TLS handshake", &error.to_string());
            }
            None
        }
    }
}

/// Sends one response and closes the connection. `response` gets the first bytes of the request.
pub(super) async fn respond_once(
    stream: &mut (impl Stream + ?Sized),
    response: impl FnOnce(&[u8]) -> String,
) -> io::Result<()> {
    // Read and discard the request before responding, for two reasons. A client ignores a response
    // that arrives before it has sent its request. Also, closing a socket with unread data resets
    // the connection, so the client might never see the response.
    let mut dropped = [0; 4096];
    let count = stream.read(&mut dropped).await?;
    if count == 0 {
        return Ok(());
    }

    let text = response(&dropped[..count]);
    stream.write_all(text.as_bytes()).await?;
    stream.shutdown().await?;

    while stream.read(&mut dropped).await? > 0 {}
    Ok(())
}

/// Returns an HTTP response with `problem` as its body. Each line in `headers` ends with CRLF.
pub(super) fn raw_response(status: &str, headers: &str, problem: &Problem) -> String {
    let body = serde_json::to_string(problem).expect("an error response should serialize to JSON");
    raw_response_of(status, headers, "application/json", &body)
}

/// Like [`raw_response`], for any body.
pub(super) fn raw_response_of(status: &str, headers: &str, media: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\ncontent-type: {media}\r\ncache-control: no-store\r\n{headers}\
         connection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}
