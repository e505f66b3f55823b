//! Bytes on the wire: sizes, speeds, garbage, counts, and the end.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::net::TcpStream;

use super::super::signed_body::GROUP_FRAME_BYTES;
use super::*;
use crate::server::write_timeout::WriteTimeout;

/// The body limit that the fake's bounds lead to.
const BODY_MAX: usize = (16 << 10) - 128 + GROUP_FRAME_BYTES;

async fn connect(address: SocketAddr) -> TcpStream {
    TcpStream::connect(address)
        .await
        .expect("the server listens")
}

/// Opens a connection and sends `bytes` on it.
pub(super) async fn begin(address: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = connect(address).await;
    stream.write_all(bytes).await.expect("the server takes it");
    stream
}

/// Sends `bytes` and gives everything that comes back until the server closes the connection.
async fn talk(address: SocketAddr, bytes: &[u8]) -> String {
    rest(&mut begin(address, bytes).await).await
}

async fn rest(stream: &mut TcpStream) -> String {
    let mut answer = Vec::new();
    // A reset ends the answer as well as a close does.
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8_lossy(&answer).into_owned()
}

fn post_head(length: &str) -> String {
    format!(
        "POST /v1/transactions HTTP/1.1\r\nhost: x\r\ncontent-type: {OCTETS}\r\n{length}\r\n\
         connection: close\r\n\r\n"
    )
}

#[tokio::test]
async fn a_body_that_says_that_it_is_too_large_is_refused_unread() {
    let server = Running::plain().await;
    for length in [BODY_MAX + 1, 1 << 40] {
        let head = post_head(&format!("content-length: {length}"));
        let answer = talk(server.address, head.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
        assert!(answer.contains(r#""code":"too_large""#), "{answer}");
    }
}

#[tokio::test]
async fn a_chunked_body_is_refused_once_it_is_too_large() {
    let server = Running::plain().await;
    let chunks = |bytes: Vec<u8>| {
        let pieces: Vec<_> = bytes
            .chunks(1000)
            .map(|c| Ok::<_, Refusal>(c.to_vec()))
            .collect();
        reqwest::Body::wrap_stream(futures_util::stream::iter(pieces))
    };
    let large = chunks(vec![0; BODY_MAX + 1]);
    let answer = server.submit(large).await;
    problem(answer, 413, "too_large").await;
    let sent = group(&[1, 2], 4000);
    let answer = server.submit(chunks(codec::encode(&sent))).await;
    assert_eq!(answer.status(), 200);
    assert_eq!(server.host.asked().groups, [(sent, Wait::Durable)]);
}

#[tokio::test]
async fn a_body_of_the_largest_size_is_read() {
    let server = Running::plain().await;
    let body = vec![0; BODY_MAX];
    problem(server.submit(body).await, 400, "malformed").await;
}

#[tokio::test]
async fn a_body_that_does_not_come_is_not_waited_for() {
    let limits = Limits {
        body_read: Duration::from_millis(10),
        ..Limits::default()
    };
    let server = Running::start(Script::default(), limits).await;
    for length in ["content-length: 200", "transfer-encoding: chunked"] {
        let answer = talk(server.address, post_head(length).as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 408"), "{answer}");
        assert!(answer.contains(r#""code":"slow_body""#), "{answer}");
    }
}

#[tokio::test]
async fn a_body_that_ends_early_reaches_nobody() {
    let server = Running::plain().await;
    let head = post_head("content-length: 200");
    let mut stream = begin(server.address, head.as_bytes()).await;
    stream.shutdown().await.expect("half a close");
    rest(&mut stream).await;
    assert!(server.host.asked().groups.is_empty());
}

#[tokio::test]
async fn a_header_that_does_not_end_is_not_waited_for() {
    let limits = Limits {
        header_read: Duration::from_millis(10),
        ..Limits::default()
    };
    let server = Running::start(Script::default(), limits).await;
    let mut idle = connect(server.address).await;
    for _ in 0..2 {
        // The second time it was idle for longer than a header may take.
        let request = b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n";
        idle.write_all(request).await.expect("the server takes it");
        let mut answer = [0; 512];
        let count = idle.read(&mut answer).await.expect("it is still open");
        assert!(answer[..count].starts_with(b"HTTP/1.1 200"));
        // Ends, because the server closes.
        talk(server.address, b"GET /livez HTTP/1.1\r\nhost:").await;
    }
}

#[tokio::test]
async fn idle_connections_give_way_where_places_are_scarce() {
    let limits = Limits {
        header_read: Duration::from_millis(10),
        connections_max: 1,
        ..Limits::default()
    };
    let server = Running::start(Script::default(), limits).await;
    talk(server.address, b"").await; // ends, because the server closes
}

#[tokio::test]
async fn a_browser_without_a_place_comes_again() {
    let limits = Limits {
        connections_max: 0,
        ..Limits::default()
    };
    let server = Running::start(Script::default(), limits).await;
    let request = b"GET /v1/events HTTP/1.1\r\nhost: x\r\nAccept: text/event-stream\r\n\r\n";
    let answer = talk(server.address, request).await;
    let (head, body) = answer.split_once("\r\n\r\n").expect("a whole answer");
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    let told = events::comes_again(body, 1_000);
    assert_eq!(told.code.to_string(), "too_many_connections");
}

#[tokio::test]
async fn garbage_ends_its_own_connection_only() {
    let server = Running::plain().await;
    for bytes in [
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec(), // a TLS hello
        b"\r\n\r\n\r\nhello\r\n\r\n".to_vec(),
        vec![0xff; 1000],
        b"GET / HTTP/9.9\r\n\r\n".to_vec(),
        format!("GET / HTTP/1.1\r\nx: {}\r\n\r\n", "y".repeat(40_000)).into_bytes(),
        format!("GET / HTTP/1.1\r\n{}\r\n", "x: y\r\n".repeat(100)).into_bytes(),
    ] {
        let answer = talk(server.address, &bytes).await;
        assert!(!answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
    assert_eq!(server.get("/livez").await.status(), 200);
}

#[tokio::test]
async fn one_connection_serves_many_requests() {
    let limits = Limits {
        connections_max: 1,
        ..Limits::default()
    };
    let server = Running::start(Script::default(), limits).await;
    for sequence in 0..20 {
        let body = codec::encode(&group(&[sequence], 100));
        let answer = server.submit(body).await;
        assert_eq!(json(answer).await.0, 200, "the only place is kept");
    }
}

#[tokio::test]
async fn connections_are_counted_and_the_first_too_many_is_told() {
    let limits = Limits {
        connections_max: 1,
        ..Limits::default()
    };
    let server = Running::start(Script::default(), limits).await;
    let mut held = begin(server.address, b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await;
    let mut byte = [0];
    held.read_exact(&mut byte)
        .await
        .expect("it is being served");
    let refused = server.get("/livez").await;
    problem(refused, 503, "too_many_connections").await;
    drop(held);
    while server.get("/livez").await.status() != 200 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn closing_lets_an_open_request_finish_and_takes_no_new_one() {
    let server = Running::plain().await;
    let body = codec::encode(&group(&[1], 100));
    let head = post_head(&format!("content-length: {}", body.len()));
    let mut open = begin(server.address, head.as_bytes()).await;
    // Only a served connection answers this one, so the first is served by then too.
    assert_eq!(server.get("/livez").await.status(), 200);
    server.stop.send(()).expect("the server is open");
    open.write_all(&body).await.expect("the server takes it");
    let answer = rest(&mut open).await;
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    server.task.await.expect("the server closes cleanly");
    assert!(TcpStream::connect(server.address).await.is_err());
}

#[tokio::test]
async fn closing_cuts_what_does_not_finish() {
    let script = Script {
        hangs: true,
        ..Script::default()
    };
    let limits = Limits {
        drain: Duration::from_millis(10),
        ..Limits::default()
    };
    let server = Running::start(script, limits).await;
    let request = b"GET /v1/status HTTP/1.1\r\nhost: x\r\n\r\n";
    let mut open = begin(server.address, request).await;
    assert_eq!(server.get("/livez").await.status(), 200);
    server.stop.send(()).expect("the server is open");
    server.task.await.expect("the server closes cleanly");
    assert_eq!(rest(&mut open).await, "");
}

#[tokio::test]
async fn closing_tells_who_waits_that_it_may_still_commit() {
    let script = Script {
        hangs: true,
        ..Script::default()
    };
    let limits = Limits {
        drain: Duration::from_millis(200),
        ..Limits::default()
    };
    let server = Running::start(script, limits).await;
    let body = codec::encode(&group(&[1], 100));
    let request = server
        .client
        .post(server.url("/v1/transactions"))
        .body(body);
    let waits = tokio::spawn(request.header("content-type", OCTETS).send());
    while server.host.asked().groups.is_empty() {
        tokio::task::yield_now().await;
    }
    server.stop.send(()).expect("the server is open");
    let answer = waits
        .await
        .expect("the task ends")
        .expect("the server responds");
    let found = problem(answer, 503, "closing").await;
    assert!(found.message.contains("may still commit"));
    server.task.await.expect("the server closes cleanly");
}

#[tokio::test]
async fn a_write_that_nobody_takes_fails_and_one_that_is_taken_does_not() {
    let (near, mut far) = duplex(8);
    let mut near = WriteTimeout::new(near, Duration::from_millis(10));
    near.write_all(&[1; 8]).await.expect("it fits");
    let stuck = near.write_all(&[1; 8]).await;
    let stuck = stuck.map_err(|why| why.kind());
    assert_eq!(stuck, Err(std::io::ErrorKind::TimedOut));
    let mut taken = [0; 8];
    far.read_exact(&mut taken).await.expect("what was written");
    near.write_all(&[2; 8]).await.expect("it fits again");
}
