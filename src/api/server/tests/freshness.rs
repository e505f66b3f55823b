//! Tests that a read of the ledger's state is current, fails, or is marked as old.

use super::super::freshness::Reads;
use super::super::routes::ROUTES;
use super::document::{document, filled, required_parameters};
use super::*;

/// The routes that work without a quorum. Add one only if it says nothing about the newest state.
const WITHOUT_STATE: &[&str] = &[
    "/",
    "/livez",
    "/metrics",
    "/page/{file}",
    "/readyz",
    "/v1/access",
    "/v1/checkpoints",
    "/v1/checkpoints/{height}",
    "/v1/events",
    "/v1/faults",
    "/v1/forgettable",
    "/v1/genesis",
    "/v1/health",
    "/v1/identity",
    "/v1/jobs",
    "/v1/openapi.json",
    "/v1/overlay",
    "/v1/overlay/events",
    "/v1/replication",
    "/v1/status",
    "/v1/transactions",
    "/v1/views",
];

fn without_quorum() -> Script {
    Script {
        has_quorum: false,
        ..Script::default()
    }
}

#[tokio::test]
async fn every_route_that_reads_the_state_needs_a_quorum_or_a_request_for_an_old_answer() {
    let server = Running::scripted(without_quorum()).await;
    let document = document(&server).await;
    let nonce = "ab".repeat(32);

    for route in ROUTES {
        let name = route.path;
        if route.reads == Reads::NoState {
            assert!(WITHOUT_STATE.contains(&name), "{name}");
            continue;
        }

        let item = &document["paths"][name];
        // Only the download of a forgettable value reads the state.
        let is_post = item.get("post").is_some() && name != "/v1/forgettable";
        let operation = &item[if is_post { "post" } else { "get" }];
        let path = format!("{}?{}", filled(name), required_parameters(operation));
        let ask = async |more: &str| {
            let path = format!("{path}{more}");
            if is_post {
                server.post(&path, JSON, "[]").await
            } else {
                server.get(&path).await
            }
        };
        let takes = |parameter: &str| {
            let mut described = operation["parameters"].as_array().into_iter().flatten();
            described.any(|described| described["name"] == parameter)
        };

        let errors = operation["responses"]["503"].to_string();
        assert!(errors.contains("not_current"), "{name}");
        assert_eq!(takes("stale"), route.reads != Reads::OnlyNewest, "{name}");
        if route.reads == Reads::Past {
            assert_eq!(ask("").await.status(), 200, "{name}");
            continue;
        }

        for more in ["", "&certified=true", "&current=true", "&stale=false"] {
            problem(ask(more).await, 503, "not_current").await;
        }

        // A parameter that needs no quorum must not open a route that would ignore it.
        for (parameter, more) in [
            ("nonce", format!("&current=true&nonce={nonce}")),
            ("state", "&state=8".into()),
            ("stale", "&stale=true".into()),
        ] {
            let status = ask(&more).await.status().as_u16();
            match parameter {
                _ if !takes(parameter) || name == "/v1/dry-run" => {
                    assert!(matches!(status, 400 | 503), "{name}{more}: {status}");
                }
                "stale" => assert_eq!(status, 203, "{name}"),
                _ => assert_eq!(status, 200, "{name}{more}"),
            }
        }
    }
}

#[tokio::test]
async fn an_old_answer_has_another_status_and_another_body() {
    let server = Running::plain().await;
    for (path, stale) in [
        ("/v1/kv/a", "/v1/kv/a?stale"),
        ("/v1/kv?key=absent", "/v1/kv?stale=true&key=absent"),
        ("/v1/membership?history", "/v1/membership?history&stale=1"),
    ] {
        let (_, current) = server.json(path).await;
        let old = server.json(stale).await;
        assert_eq!(old, (203, json!({"stale": current})));
        assert_eq!(std::mem::take(&mut server.host.asked().confirmations), 1);
    }

    for path in ["/v1/kv/a?stale&current", "/v1/kv/a?stale=perhaps"] {
        problem(server.get(path).await, 400, "malformed").await;
    }
}

#[tokio::test]
async fn only_the_absence_of_a_past_item_needs_a_quorum() {
    let transaction = format!("/v1/transactions/{}/7", secret().public());
    for (has_item, has_quorum, status, confirmations) in [
        (true, false, 200, 0),
        (false, true, 404, 1),
        (false, false, 503, 1),
    ] {
        let script = Script {
            refusal: (!has_item).then(|| Refusal::NotFound { what: "it".into() }),
            has_quorum,
            ..Script::default()
        };
        let server = Running::scripted(script).await;
        for path in [
            &transaction,
            "/v1/blocks/7",
            "/v1/list?state=8",
            "/v1/list?at=8",
        ] {
            assert_eq!(server.get(path).await.status(), status, "{path}");
            let asked = std::mem::take(&mut server.host.asked().confirmations);
            assert_eq!(asked, confirmations, "{path}");
        }
    }

    let server = Running::scripted(without_quorum()).await;
    let at_date = server.get("/v1/list?at=2026-12-30").await;
    problem(at_date, 503, "not_current").await;
}
