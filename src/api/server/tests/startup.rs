//! A starting member reports its progress and rejects other requests until it runs.

use std::sync::Arc;

use consortium_committee::{MemberId, ViewId};

use super::fake::chain;
use super::*;

pub(super) struct Waiting;

impl StartupHost for Waiting {
    fn starting(&self) -> Starting {
        Starting {
            member: MemberName {
                id: MemberId::default(),
                name: "delta".into(),
                chain: chain(),
            },
            state: BOOTSTRAPPING.into(),
            bootstrap: Bootstrap {
                stage: BootstrapStage::Gather,
                view: Some(ViewId(2)),
                height: Some(Height(0)),
                target_height: Some(Height(160)),
                segments_held: 77,
                segments: 190,
                bytes_held: 410,
                bytes: 1_000,
                bytes_per_second: Some(59),
                seconds_left: Some(10),
            },
            version: "1".into(),
        }
    }

    fn metrics(&self) -> String {
        "consortium_bootstrapping 1\n# EOF\n".into()
    }
}

async fn starting_server() -> (Running, Arc<HostSwitch>) {
    Running::starting(AllowedHosts::new(Some(Vec::new())), Arc::default()).await
}

#[tokio::test]
async fn a_starting_member_reports_its_progress_and_rejects_other_requests() {
    let (server, _switch) = starting_server().await;
    let (status, body) = server.json("/v1/status").await;
    let starting: Starting = serde_json::from_value(body).expect("it reads back");
    assert_eq!((status, starting), (200, Waiting.starting()));
    for path in ["/livez", "/", "/page/app.js"] {
        let answer = server.get(path).await;
        assert_eq!(answer.status(), 200, "{path}");
    }
    let metrics = server.get("/metrics").await;
    let metrics = metrics.text().await.expect("text");
    assert!(metrics.contains("consortium_bootstrapping 1"));
    problem(server.get("/readyz").await, 503, "not_ready").await;
    let (status, body) = server.json("/readyz?verbose").await;
    assert_eq!((status, &body["ready"]), (503, &false.into()));
    assert_eq!(body["checks"][0]["name"], "bootstrap");
    assert_eq!(body["checks"][0]["detail"], "gather 41%");
    for path in ["/v1/kv/a", "/v1/blocks/1", "/v1/events", "/v1/nothing"] {
        let refused = server.get(path).await;
        let problem = problem(refused, 503, "bootstrapping").await;
        assert_eq!(problem.message, "this member is bootstrapping: gather 41%");
    }
    let large = vec![0; 1 << 20];
    problem(server.submit(large).await, 503, "bootstrapping").await;
    for path in ["/v1/status", "/livez", "/metrics"] {
        problem(server.post(path, OCTETS, "x").await, 503, "bootstrapping").await;
    }
    problem(server.get("/v1/status?x=1").await, 400, "malformed").await;
}

#[tokio::test]
async fn a_browser_waits_for_the_events_of_a_member_that_starts() {
    let (server, switch) = starting_server().await;
    let ask = || events::ask_as_browser(&server, "/v1/events");
    let response = ask().await;
    assert_eq!(response.status(), 200);
    let text = response.text().await.expect("it ends");
    assert_eq!(
        events::comes_again(&text, 2_000).code.to_string(),
        "bootstrapping"
    );
    switch.open(server.host.clone());
    let mut response = ask().await;
    let first = response.chunk().await.expect("it is open").expect("bytes");
    assert_eq!(&first[..], b"retry: 1000\n\n");
}

#[tokio::test]
async fn a_connection_opened_during_startup_reaches_the_running_member() {
    let (server, switch) = starting_server().await;
    let refused = server.get("/v1/kv/a").await;
    problem(refused, 503, "bootstrapping").await;
    switch.open(server.host.clone());
    let found = server.get("/v1/kv/a").await;
    assert_eq!(found.status(), 200);
    assert_eq!(server.host.asked().keys.len(), 1);
    let (_, body) = server.json("/v1/status").await;
    serde_json::from_value::<Status>(body).expect("the member itself");
}

#[test]
fn a_start_is_as_the_document_describes() {
    let document: Json = serde_json::from_str(include_str!("../../openapi.json")).expect("JSON");
    let starting = serde_json::to_value(Waiting.starting()).expect("it has a form");
    let schema = &document["components"]["schemas"]["Starting"];
    document::fits(&document, schema, &starting, "a start");
    let stages = BootstrapStage::ALL.map(BootstrapStage::name);
    let described = &document["components"]["schemas"]["Bootstrap"]["properties"]["stage"]["enum"];
    assert_eq!(described, &json!(stages));
    for stage in BootstrapStage::ALL {
        assert_eq!(json!(stage), json!(stage.name()));
    }
}

#[tokio::test]
async fn a_foreign_page_is_rejected_on_every_route_before_and_after_the_start() {
    let (server, switch) = starting_server().await;
    let client = &server.client;
    for is_running in [false, true] {
        if is_running {
            switch.open(server.host.clone());
        }
        for route in crate::server::routes::ROUTES {
            let url = server.url(route.path);
            for request in [
                client.get(&url).header("host", "page.example"),
                client.post(&url).header("origin", "http://page.example"),
                client.put(&url).header("origin", "http://page.example"),
            ] {
                let rejected = problem(send(request).await, 403, "not_allowed").await;
                assert!(rejected.message.contains("page.example"), "{rejected}");
            }
        }
        assert_eq!(server.get("/livez").await.status(), 200);
    }
}
