//! Event streams are gap-free, resume where they ended, and never pile up.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use futures_util::StreamExt;

use super::super::access::Peer;
use super::super::events::events;
use super::super::extract::Ask;
use super::super::state::AppState;
use super::fake::Fake;
use super::*;

/// Reads a stream until `is_enough` of its text.
async fn read(response: reqwest::Response, is_enough: impl Fn(&str) -> bool) -> String {
    let mut pieces = response.bytes_stream();
    let mut text = String::new();
    while !is_enough(&text) {
        match pieces.next().await {
            Some(Ok(piece)) => text += std::str::from_utf8(&piece).expect("events are text"),
            Some(Err(_)) | None => break,
        }
    }
    text
}

fn ids(text: &str) -> Vec<u64> {
    let ids = text.lines().filter_map(|line| line.strip_prefix("id: "));
    ids.map(|id| id.parse().expect("an id is a sequence"))
        .collect()
}

fn script(events: u64) -> Script {
    Script {
        events,
        ..Script::default()
    }
}

#[tokio::test]
async fn every_event_comes_once_in_order_with_its_sequence_as_id() {
    let server = Running::scripted(script(500)).await;
    let response = server.get("/v1/events?from=3").await;
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    let text = read(response, |text| {
        text.contains("id: 499\n") && text.ends_with("\n\n")
    })
    .await;
    assert_eq!(ids(&text), (3..500).collect::<Vec<_>>());
    let data: Vec<Event> = text
        .lines()
        .filter_map(|line| line.strip_prefix("data: "))
        .map(|data| serde_json::from_str(data).expect("an event in one line"))
        .collect();
    assert_eq!(data[0].sequence, 3);
    assert_eq!(data[0].client_sequence, 1003);
    assert_eq!(data[0].result.value, "line\nline");
}

#[tokio::test]
async fn a_reader_resumes_behind_the_last_event_it_saw() {
    let server = Running::scripted(script(10)).await;
    for (path, last, first) in [
        ("/v1/events", None, 0),
        ("/v1/events?from=4", None, 4),
        ("/v1/events?from=4", Some("6"), 7),
        ("/v1/events", Some("8"), 9),
        ("/v1/events?from=4", Some(""), 4),
    ] {
        let request = server.client.get(server.url(path));
        let request = match last {
            Some(last) => request.header("last-event-id", last),
            None => request,
        };
        let text = read(send(request).await, |text| text.contains("id: 9\n")).await;
        assert_eq!(ids(&text).first(), Some(&first));
        assert_eq!(server.host.asked().events.pop(), Some(first));
    }
    for last in ["x", "-1", "18446744073709551615"] {
        let request = server.client.get(server.url("/v1/events"));
        let response = send(request.header("last-event-id", last)).await;
        problem(response, 400, "malformed").await;
    }
}

#[tokio::test]
async fn a_stream_that_the_host_ends_says_why_and_gives_no_new_id() {
    for (end, code) in [
        (Refusal::Lagging, "slow_reader"),
        (
            Refusal::Pruned {
                what: "event 3".into(),
                lowest: "event 7".into(),
            },
            "pruned",
        ),
    ] {
        let script = Script {
            events_end: Some(end),
            ..script(3)
        };
        let server = Running::scripted(script).await;
        let text = read(server.get("/v1/events").await, |_| false).await;
        let (_, tail) = text.split_once("id: 2\n").expect("all three came");
        let (_, error) = tail.split_once("event: error\ndata: ").expect("an error");
        let error: Problem = serde_json::from_str(error.trim()).expect("a problem");
        assert_eq!(error.code.to_string(), code);
        assert!(!tail.contains("id:"));
    }
}

#[tokio::test]
async fn a_rejected_transaction_has_a_type_of_its_own() {
    for (code, start, cloud_type) in [
        (0, "id: 0\ndata: ", "consortium.transaction.executed"),
        (
            2,
            "id: 0\nevent: rejected\ndata: ",
            "consortium.transaction.rejected",
        ),
    ] {
        let server = Running::scripted(Script { code, ..script(1) }).await;
        let response = server.get("/v1/events?format=cloudevents").await;
        let text = read(response, |text| text.ends_with("}\n\n")).await;
        assert!(text.contains(start), "{text}");
        assert!(text.contains(cloud_type), "{text}");
    }
}

#[tokio::test]
async fn a_gap_is_never_passed_on() {
    let script = Script {
        gap: Some(5),
        ..script(10)
    };
    let server = Running::scripted(script).await;
    let text = read(server.get("/v1/events").await, |_| false).await;
    assert_eq!(ids(&text), [0, 1, 2, 3, 4]);
    assert!(text.contains("expected event 5, but received 6"), "{text}");
}

#[tokio::test]
async fn what_a_filter_passes_over_is_an_id_alone_and_the_stream_lives_on() {
    let limits = Limits {
        keep_alive: Duration::from_millis(1),
        ..Limits::default()
    };
    let server = Running::start(script(3), limits).await;
    let response = server.get("/v1/events?from=1&signer=alice").await;
    let text = read(response, |text| text.contains("id: 2\n\n:\n\n")).await;
    assert!(
        text.starts_with("retry: 1000\n\nid: 1\n\nid: 2\n\n:"),
        "{text}"
    );
    for query in [
        "signer=a%0Ab",
        "signer=",
        "prefix=x&encoding=hex",
        "format=xml",
    ] {
        let response = server.get(&format!("/v1/events?{query}")).await;
        problem(response, 400, "malformed").await;
    }
}

#[tokio::test]
async fn streams_are_counted_and_a_place_is_free_again_when_one_ends() {
    let limits = Limits {
        readers_max: 2,
        ..Limits::default()
    };
    let server = Running::start(script(1), limits).await;
    let first = server.get("/v1/events").await;
    let second = server.get("/v1/events").await;
    assert_eq!(
        (first.status().as_u16(), second.status().as_u16()),
        (200, 200)
    );
    problem(server.get("/v1/events").await, 429, "too_many_readers").await;
    drop(first);
    while server.get("/v1/events").await.status() != 200 {
        tokio::task::yield_now().await;
    }
}

/// Opens a stream as the caller with the given number, without a socket.
async fn open_from(server: &Arc<AppState>, caller: u8) -> axum::response::Response {
    let peer = Peer {
        address: IpAddr::from([192, 0, 2, caller]),
        certificate: None,
    };
    let pass = server.switch.gate.identify(&HeaderMap::new(), &peer);
    let query = serde_json::from_str("{}").expect("an empty query");
    events(
        State(server.clone()),
        Extension(peer.address.into()),
        Extension(pass.expect("no credential is required")),
        Ok(Ask(query)),
        HeaderMap::new(),
    )
    .await
}

#[tokio::test]
async fn a_caller_that_holds_every_stream_loses_one_to_another_caller() {
    let limits = Limits {
        readers_max: 2,
        ..Limits::default()
    };
    let server = AppState::new(HostSwitch::running(Fake::new(script(u64::MAX))), limits);
    let (_older, newer) = (open_from(&server, 1).await, open_from(&server, 1).await);
    let other = open_from(&server, 2).await;
    assert_eq!(other.status(), 200);
    assert_eq!(open_from(&server, 1).await.status(), 429);
    let ended = axum::body::to_bytes(newer.into_body(), 1 << 10).await;
    let ended = String::from_utf8_lossy(&ended.expect("it ends")).into_owned();
    assert!(ended.contains(r#""code":"too_many_readers""#), "{ended}");
}

#[tokio::test]
async fn a_reader_that_takes_too_long_for_a_piece_is_told_to_resume() {
    let limits = Limits {
        reader_slow: Duration::ZERO,
        ..Limits::default()
    };
    let server = AppState::new(HostSwitch::running(Fake::new(script(u64::MAX))), limits);
    let response = open_from(&server, 1).await;
    let mut pieces = response.into_body().into_data_stream();
    let mut piece = async || pieces.next().await.map(|piece| piece.expect("no error"));
    assert_eq!(piece().await.as_deref(), Some(&b"retry: 1000\n\n"[..]));
    let error = piece().await.expect("it is told");
    assert!(error.starts_with(b"event: error\n"), "{error:?}");
    assert_eq!(piece().await, None);
    drop(pieces);
    assert_eq!(server.readers.free(), limits.readers_max);
}

#[tokio::test]
async fn a_reader_that_takes_nothing_is_cut_off_and_nothing_piles_up() {
    let limits = Limits {
        readers_max: 1,
        write_stall: Duration::from_millis(20),
        ..Limits::default()
    };
    let script = Script {
        event_bytes: 16 << 10,
        ..script(u64::MAX)
    };
    let server = Running::start(script, limits).await;
    let stuck = server.get("/v1/events").await;
    assert_eq!(stuck.status(), 200);
    while server.get("/v1/events").await.status() == 429 {
        tokio::task::yield_now().await;
    }
    let text = read(stuck, |_| false).await;
    let got = ids(&text);
    assert!(
        got.iter().copied().eq(0..got.len() as u64),
        "what came is gap-free"
    );
}

#[tokio::test]
async fn a_closing_door_ends_its_streams() {
    let server = Running::scripted(script(2)).await;
    let response = server.get("/v1/events").await;
    server.stop.send(()).expect("the server is open");
    let text = read(response, |_| false).await;
    assert!(text.contains(r#""code":"closing""#), "{text}");
    server.task.await.expect("the server closes cleanly");
}

/// Asks as an EventSource does.
pub(super) async fn ask_as_browser(server: &Running, path: &str) -> reqwest::Response {
    let request = server.client.get(server.url(path));
    send(request.header("accept", "text/event-stream")).await
}

/// Asserts that `text` is a whole stream that a browser comes back from, and gives its problem.
pub(super) fn comes_again(text: &str, ms: u64) -> Problem {
    let rest = text.strip_prefix(&format!("retry: {ms}\nevent: error\ndata: "));
    let rest = rest.unwrap_or_else(|| panic!("{text}"));
    serde_json::from_str(rest.trim_end()).expect("a problem")
}

#[tokio::test]
async fn a_browser_meets_no_status_that_ends_it_but_where_asking_again_is_no_use() {
    let busy = Refusal::Busy {
        retry_after_ms: 2_500,
    };
    let text = || "why".to_owned();
    for (refusal, ms) in [
        (busy, 2_500),
        (Refusal::NotReady { state: text() }, 1_000),
        (Refusal::Failed { reason: text() }, 1_000),
    ] {
        let script = Script {
            refusal: Some(refusal.clone()),
            ..Script::default()
        };
        let server = Running::scripted(script).await;
        let response = ask_as_browser(&server, "/v1/events").await;
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        let told = comes_again(&response.text().await.expect("it ends"), ms);
        let others = Problem::from(refusal);
        assert_eq!(told, others);
        problem(
            server.get("/v1/events").await,
            others.status,
            &others.code.to_string(),
        )
        .await;
    }
    let pruned = Refusal::Pruned {
        what: "event 3".into(),
        lowest: "event 7".into(),
    };
    let script = Script {
        refusal: Some(pruned),
        ..Script::default()
    };
    let server = Running::scripted(script).await;
    problem(
        ask_as_browser(&server, "/v1/events?from=3").await,
        410,
        "pruned",
    )
    .await;
    problem(
        ask_as_browser(&server, "/v1/events?from=x").await,
        400,
        "malformed",
    )
    .await;
}

#[tokio::test]
async fn proxies_neither_hold_events_back_nor_keep_them() {
    let server = Running::scripted(script(1)).await;
    let response = ask_as_browser(&server, "/v1/events").await;
    assert_eq!(response.headers()["x-accel-buffering"], "no");
    assert_eq!(response.headers()["cache-control"], "no-store");
    for path in ["/v1/kv/a", "/v1/status", "/v1/nothing"] {
        assert_eq!(
            server.get(path).await.headers()["cache-control"],
            "no-store",
            "{path}"
        );
    }
}
