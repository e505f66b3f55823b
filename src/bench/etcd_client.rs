//! A minimal gRPC client for etcd's `KV.Put` (see `rpc.proto` in etcd).
//!
//! Like etcd's own client, it uses persistent HTTP/2 connections. A write has succeeded if the
//! response has `grpc-status: 0`.

use std::net::SocketAddr;

use bytes::{BufMut, Bytes, BytesMut};
use h2::client::{Builder, SendRequest};
use h2::{RecvStream, SendStream};
use hyper::header::{CONTENT_TYPE, HeaderMap, TE};
use hyper::{Request, StatusCode};
use tokio::net::TcpStream;

const PUT: &str = "/etcdserverpb.KV/Put";
/// The protobuf tag of field 1 of `PutRequest`.
const KEY: u8 = 0x0a;
/// The protobuf tag of field 2 of `PutRequest`.
const VALUE: u8 = 0x12;

/// The memory budget for small HTTP/2 frames that have not been read yet. `h2` counts each one as
/// 256 bytes. Every etcd response is a small frame, so the default budget would close the
/// connection at 128 unread responses.
const SMALL_FRAMES_BYTES: usize = 16 << 20;

/// Why a write to etcd failed.
#[derive(Debug, thiserror::Error)]
pub enum EtcdError {
    #[error("etcd: {0}")]
    Connect(#[from] std::io::Error),
    #[error("etcd: {0}")]
    Http2(#[from] h2::Error),
    #[error("etcd: {0}")]
    Request(#[from] hyper::http::Error),
    /// The server does not speak gRPC.
    #[error("etcd answers with HTTP status {0}")]
    Status(StatusCode),
    #[error("etcd refuses with gRPC status {code}: {message}")]
    Refused {
        /// The gRPC status, or `none` if the response had none.
        code: String,
        message: String,
    },
}

/// A connection to one etcd member. Clones of this value share the connection.
#[derive(Clone)]
pub(crate) struct Connection {
    sender: SendRequest<Bytes>,
    url: String,
}

impl Connection {
    /// Connects to a member's client address. It must be called on a Tokio runtime.
    pub(crate) async fn open(address: SocketAddr) -> Result<Self, EtcdError> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = Builder::new()
            .data_frame_budget(SMALL_FRAMES_BYTES)
            .handshake(stream)
            .await?;
        // A connection error also reaches every pending request, so it can be ignored here.
        tokio::spawn(async move { connection.await.ok() });
        Ok(Self {
            sender,
            url: format!("http://{address}{PUT}"),
        })
    }

    /// Sets `key` to `value`. etcd responds once a quorum has written it to disk.
    pub(crate) async fn put(&self, key: &[u8], value: &[u8]) -> Result<(), EtcdError> {
        let request = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers")
            .body(())?;
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut body): (_, SendStream<Bytes>) = sender.send_request(request, false)?;
        body.send_data(put_frame(key, value), true)?;
        let (head, mut response) = response.await?.into_parts();
        if head.status != StatusCode::OK {
            return Err(EtcdError::Status(head.status));
        }
        let trailers = trailers(&mut response).await?;
        // An immediate rejection has no body, and its status is in the headers.
        check(&trailers.unwrap_or(head.headers))
    }
}

/// Discards the body and returns the trailers.
async fn trailers(response: &mut RecvStream) -> Result<Option<HeaderMap>, h2::Error> {
    while let Some(data) = response.data().await {
        let length = data?.len();
        response.flow_control().release_capacity(length)?;
    }
    response.trailers().await
}

fn check(headers: &HeaderMap) -> Result<(), EtcdError> {
    let header = |name: &str| {
        let value = headers.get(name)?;
        Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
    };
    match header("grpc-status") {
        Some(code) if code == "0" => Ok(()),
        code => Err(EtcdError::Refused {
            code: code.unwrap_or_else(|| "none".into()),
            message: header("grpc-message").unwrap_or_default(),
        }),
    }
}

/// Encodes a `PutRequest` as an uncompressed gRPC message.
fn put_frame(key: &[u8], value: &[u8]) -> Bytes {
    let mut message = BytesMut::with_capacity(key.len() + value.len() + 12);
    for (field, bytes) in [(KEY, key), (VALUE, value)] {
        message.put_u8(field);
        put_varint(&mut message, bytes.len());
        message.put_slice(bytes);
    }
    let mut frame = BytesMut::with_capacity(message.len() + 5);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.put_slice(&message);
    frame.freeze()
}

/// Writes a protobuf varint.
fn put_varint(out: &mut BytesMut, mut number: usize) {
    while number >= 0x80 {
        out.put_u8((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_is_framed_as_etcd_reads_it() {
        let short = b"\0\0\0\0\x0a\x0a\x03key\x12\x03val";
        assert_eq!(put_frame(b"key", b"val")[..], short[..]);
        let long = put_frame(b"k", &[b'v'; 300]);
        // 3 bytes of key, 3 of the value's head, 300 of it: 306 is 0x132; 300 is 0b10_0101100.
        assert_eq!(long[..11], *b"\0\0\0\x01\x32\x0a\x01k\x12\xac\x02");
        assert_eq!(long.len(), 5 + 306);
    }

    #[test]
    fn only_status_0_means_success() {
        let headers = |pairs: &[(&'static str, &'static str)]| {
            let pairs = pairs.iter().map(|(name, value)| {
                let value = hyper::header::HeaderValue::from_static(value);
                (hyper::header::HeaderName::from_static(name), value)
            });
            pairs.collect::<HeaderMap>()
        };
        assert!(check(&headers(&[("grpc-status", "0")])).is_ok());
        let full = [
            ("grpc-status", "8"),
            ("grpc-message", "database space exceeded"),
        ];
        let error = check(&headers(&full)).expect_err("it is a no");
        assert!(
            error
                .to_string()
                .ends_with("status 8: database space exceeded")
        );
        assert!(check(&headers(&[])).is_err());
    }
}
