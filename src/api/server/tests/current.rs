//! Tests of the parameters `current`, `nonce` and `relay`.

use super::*;

fn nonce() -> Digest {
    Digest([0xab; 32])
}

#[tokio::test]
async fn a_read_has_attestations_only_if_it_has_a_nonce() {
    let server = Running::plain().await;
    for (path, status) in [
        ("/v1/kv/a?certified=true", 200),
        ("/v1/kv?key=absent&certified=true", 404),
        ("/v1/proofs?keys=61", 200),
        ("/v1/list?certified=true", 200),
    ] {
        let plain = server.json(path).await;
        assert_eq!(plain.0, status, "{path}");
        assert_eq!(server.host.asked().current, []);

        let current = format!("{path}&current=true");
        assert_eq!(server.json(&current).await, plain, "{path}");

        let mut expected = plain;
        expected.1["attestations"] = json!(["an attestation"]);
        let relayed = format!("{current}&nonce={}&relay=true", hex::encode(nonce().0));
        assert_eq!(server.json(&relayed).await, expected, "{path}");

        let read = CurrentRead {
            nonce: nonce(),
            is_relayed: true,
            may_wait: true,
        };
        let asked = std::mem::take(&mut *server.host.asked());
        assert_eq!(asked.current, [read], "{path}");
        assert_eq!(asked.confirmations, 2, "{path}");
    }
}

#[tokio::test]
async fn parameters_that_contradict_each_other_are_rejected() {
    let server = Running::plain().await;
    let nonce = hex::encode(nonce().0);
    for (query, why) in [
        (format!("nonce={nonce}"), "needs current=true"),
        ("current=true&relay=true".into(), "needs a nonce"),
        ("current=true&nonce=abcd".into(), "nonce"),
        ("current=true&state=8".into(), "newest state"),
    ] {
        let response = server.get(&format!("/v1/list?{query}")).await;
        let message = problem(response, 400, "malformed").await.message;
        assert!(message.contains(why), "{query}: {message}");
    }
    assert_eq!(server.host.asked().current, []);
}

#[tokio::test]
async fn a_read_beyond_the_limit_is_served_without_waiting() {
    let script = Script {
        lacks_certificate: true,
        ..Script::default()
    };
    let limits = Limits {
        connections_max: 4,
        read: std::time::Duration::from_secs(600),
        ..Limits::default()
    };
    let server = Running::start(script, limits).await;

    // Three of the four reads may wait, and they never finish.
    let nonce = hex::encode(nonce().0);
    let path = format!("/v1/proofs?keys=61&current=true&nonce={nonce}");
    let reads = (0..4).map(|_| Box::pin(server.get(&path)));
    let (response, ..) = futures_util::future::select_all(reads).await;

    let (status, body) = json(response).await;
    assert_eq!((status, &body["attestations"]), (200, &json!([])));
    let asked = server.host.asked();
    let waits = Vec::from_iter(asked.current.iter().map(|read| read.may_wait));
    assert_eq!(waits, [true, true, true, false]);
}
