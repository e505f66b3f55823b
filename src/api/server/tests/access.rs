//! The rules for credentials that are hard to reach on a real member.

use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::fake::Fake;
use super::startup::Waiting;
use super::*;
use crate::access::{Credential, Gate, Identity, token_digest};

fn credential(scopes: &str) -> Credential {
    let identity = Identity::Token(token_digest(scopes.as_bytes()));
    Credential::new("test".into(), identity, scopes.parse().expect("scopes"))
}

/// Starts a server that accepts one token for each of `scopes`, with the same text as its secret.
async fn guarded(scopes: &[&str]) -> (std::net::SocketAddr, Arc<Gate>, Arc<Fake>) {
    let gate = Arc::<Gate>::default();
    gate.require(scopes.iter().copied().map(credential).collect());
    let hosts = AllowedHosts::default();
    let switch = HostSwitch::new(Arc::new(Waiting), hosts, Arc::clone(&gate));
    let host = Fake::new(Script::default());
    switch.open(host.clone());
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("an address");
    let forever = std::future::pending();
    tokio::spawn(serve_from_start(
        listener,
        Arc::new(switch),
        Limits::default(),
        forever,
    ));
    (address, gate, host)
}

#[tokio::test]
async fn a_body_that_arrives_after_a_revocation_is_not_submitted() {
    let (address, gate, host) = guarded(&["submit"]).await;
    let body = codec::encode(&group(&[1], 10));
    let head = format!(
        "POST /v1/transactions HTTP/1.1\r\nauthorization: Bearer submit\r\n\
         content-type: {OCTETS}\r\ncontent-length: {}\r\nexpect: 100-continue\r\n\r\n",
        body.len()
    );
    let mut stream = TcpStream::connect(address).await.expect("connected");
    stream.write_all(head.as_bytes()).await.expect("sent");
    let mut line = [0; 25];
    stream.read_exact(&mut line).await.expect("received");
    assert_eq!(&line, b"HTTP/1.1 100 Continue\r\n\r\n");
    gate.require(Vec::new());
    stream.write_all(&body).await.expect("sent");
    stream.read_exact(&mut line).await.expect("received");
    assert_eq!(&line, b"HTTP/1.1 401 Unauthorized");
    assert!(host.asked().groups.is_empty());
}

#[tokio::test]
async fn an_unknown_application_needs_the_scope_read_for_results_events_and_proofs() {
    let (limited, full) = ("read:a,submit", "read,submit");
    let (address, _, host) = guarded(&[limited, full]).await;
    let base = format!("http://{address}");
    let client = consortium_testing::http();
    for (path, code) in [
        ("/v1/transactions", "forbidden"),
        ("/v1/events", "forbidden"),
        ("/v1/kv/a?certified=true", "proof_withheld"),
        ("/v1/proofs?keys=61", "proof_withheld"),
    ] {
        let send = async |secret| {
            let url = format!("{base}{path}");
            let request = if path == "/v1/transactions" {
                let request = client.post(url).header("content-type", OCTETS);
                request.body(codec::encode(&group(&[1], 10)))
            } else {
                client.get(url)
            };
            let sent = request.bearer_auth(secret).send().await;
            sent.expect("the server responds")
        };
        problem(send(limited).await, 403, code).await;
        assert_eq!(send(full).await.status(), 200, "{path}");
    }
    assert_eq!(host.asked().groups.len(), 1, "only one was submitted");
}
