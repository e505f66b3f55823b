//! The rules for credentials that are hard to reach on a real member.

use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::access::{Credential, Gate, Identity, token_digest};

fn credential(scopes: &str) -> Credential {
    let identity = Identity::Token(token_digest(scopes.as_bytes()));
    Credential::new("test".into(), identity, scopes.parse().expect("scopes"))
}

/// Starts a server that accepts one token for each of `scopes`, with the same text as its secret.
async fn guarded(scopes: &[&str]) -> (Running, Arc<Gate>) {
    let gate = Arc::<Gate>::default();
    gate.require(scopes.iter().copied().map(credential).collect());
    let (server, switch) = Running::starting(AllowedHosts::default(), Arc::clone(&gate)).await;
    switch.open(server.host.clone());
    (server, gate)
}

#[tokio::test]
async fn a_body_that_arrives_after_a_revocation_is_not_submitted() {
    let (server, gate) = guarded(&["submit"]).await;
    let body = codec::encode(&group(&[1], 10));
    let head = format!(
        "POST /v1/transactions HTTP/1.1\r\nauthorization: Bearer submit\r\n\
         content-type: {OCTETS}\r\ncontent-length: {}\r\nexpect: 100-continue\r\n\r\n",
        body.len()
    );
    let mut stream = sockets::begin(server.address, head.as_bytes()).await;
    let mut line = [0; 25];
    stream.read_exact(&mut line).await.expect("received");
    assert_eq!(&line, b"HTTP/1.1 100 Continue\r\n\r\n");
    gate.require(Vec::new());
    stream.write_all(&body).await.expect("sent");
    stream.read_exact(&mut line).await.expect("received");
    assert_eq!(&line, b"HTTP/1.1 401 Unauthorized");
    assert!(server.host.asked().groups.is_empty());
}

#[tokio::test]
async fn an_unknown_application_needs_the_scope_read_for_results_events_and_proofs() {
    let (limited, full) = ("read:a,submit", "read,submit");
    let (server, _) = guarded(&[limited, full]).await;
    for (path, code) in [
        ("/v1/transactions", "forbidden"),
        ("/v1/events", "forbidden"),
        ("/v1/kv/a?certified=true", "proof_withheld"),
        ("/v1/proofs?keys=61", "proof_withheld"),
    ] {
        let ask = async |secret| {
            let url = server.url(path);
            let request = if path == "/v1/transactions" {
                let request = server.client.post(url).header("content-type", OCTETS);
                request.body(codec::encode(&group(&[1], 10)))
            } else {
                server.client.get(url)
            };
            send(request.bearer_auth(secret)).await
        };
        problem(ask(limited).await, 403, code).await;
        assert_eq!(ask(full).await.status(), 200, "{path}");
    }
    assert_eq!(
        server.host.asked().groups.len(),
        1,
        "only one was submitted"
    );
}
