//! A minimal gRPC client for etcd's `KV.Put` and `KV.Txn` (see `rpc.proto` in etcd).
//!
//! Like etcd's own client, it uses persistent HTTP/2 connections. A write has succeeded if the
//! response has `grpc-status: 0`.

use std::net::SocketAddr;

use bytes::{BufMut, Bytes, BytesMut};
use h2::client::{Builder, SendRequest};
use h2::{RecvStream, SendStream};
use hyper::header::{CONTENT_TYPE, HeaderMap, TE};
use hyper::{Request, StatusCode, Uri};
use tokio::net::TcpStream;

use crate::workload::Key;

const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";
/// The protobuf tag of field 1 of `PutRequest`.
const KEY: u8 = 0x0a;
/// The protobuf tag of field 2 of `PutRequest`.
const VALUE: u8 = 0x12;
/// The protobuf tag of field 2 of `TxnRequest`, which lists the operations to execute.
const SUCCESS: u8 = 0x12;
/// The protobuf tag of field 2 of `RequestOp`, which is a `PutRequest`.
const REQUEST_PUT: u8 = 0x12;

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
    put_url: Uri,
    txn_url: Uri,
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

        let url = |path| Uri::try_from(format!("http://{address}{path}"));
        Ok(Self {
            sender,
            put_url: url(PUT).map_err(hyper::http::Error::from)?,
            txn_url: url(TXN).map_err(hyper::http::Error::from)?,
        })
    }

    /// Sets `key` to `value`. etcd responds once a quorum has written it to disk.
    pub(crate) async fn put(&self, key: &[u8], value: &[u8]) -> Result<(), EtcdError> {
        self.call(&self.put_url, put_frame(key, value)).await
    }

    /// Sets all `keys` to `value` in one transaction.
    pub(crate) async fn put_all(&self, keys: &[Key], value: &[u8]) -> Result<(), EtcdError> {
        let mut transaction = BytesMut::new();
        for key in keys {
            let mut operation = BytesMut::new();
            put_field(&mut operation, REQUEST_PUT, &put_request(key, value));
            put_field(&mut transaction, SUCCESS, &operation);
        }

        self.call(&self.txn_url, frame(&transaction)).await
    }

    async fn call(&self, url: &Uri, frame: Bytes) -> Result<(), EtcdError> {
        let request = Request::post(url)
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers")
            .body(())?;
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut body): (_, SendStream<Bytes>) = sender.send_request(request, false)?;
        body.send_data(frame, true)?;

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
    frame(&put_request(key, value))
}

fn put_request(key: &[u8], value: &[u8]) -> BytesMut {
    let mut message = BytesMut::with_capacity(key.len() + value.len() + 12);
    put_field(&mut message, KEY, key);
    put_field(&mut message, VALUE, value);
    message
}

/// Writes a length-delimited protobuf field.
fn put_field(out: &mut BytesMut, tag: u8, bytes: &[u8]) {
    out.put_u8(tag);
    put_varint(out, bytes.len());
    out.put_slice(bytes);
}

/// Wraps `message` as an uncompressed gRPC message.
fn frame(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(message.len() + 5);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.put_slice(message);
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
