//! If the server does not know the application, it assumes that operations and proofs show any key.

use std::sync::Arc;

use tokio::net::TcpListener;

use super::fake::Fake;
use super::startup::Waiting;
use super::*;
use crate::access::{Credential, Gate, Identity, token_digest};

#[tokio::test]
async fn an_unknown_application_needs_the_scope_read_for_results_events_and_proofs() {
    let credential = |scopes: &str| {
        let identity = Identity::Token(token_digest(scopes.as_bytes()));
        Credential::new("test".into(), identity, scopes.parse().expect("scopes"))
    };
    let (limited, full) = ("read:a,submit", "read,submit");
    let gate = Arc::<Gate>::default();
    gate.require(vec![credential(limited), credential(full)]);
    let switch = HostSwitch::guarded(Arc::new(Waiting), AllowedHosts::default(), gate);
    let host = Fake::new(Script::default());
    switch.open(host.clone());
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let base = format!("http://{}", listener.local_addr().expect("an address"));
    let forever = std::future::pending();
    tokio::spawn(serve_from_start(listener, Arc::new(switch), forever));

    let client = reqwest::Client::new();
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
