//! Time and signer in events, blocks and proofs; events by prefix and signer, and as CloudEvents.

use std::time::{Duration, SystemTime};

use consortium::api::{Chosen, EventFilter};
use consortium::blocks::time;
use consortium::client::Api;
use serde_json::json;
use tokio::time::timeout;

use super::document::Contract;
use super::*;

const LIMIT: Duration = Duration::from_secs(60);

fn now_us() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970");
    since.as_micros() as u64
}

/// What `tail` prints with `options`, each line as JSON.
fn tail(place: &Place, options: &str) -> Vec<Value> {
    let text = place.done(&format!("tail --dir ledger -o json {options}"));
    let lines = text.lines().map(serde_json::from_str);
    lines.collect::<Result<_, _>>().expect("JSON")
}

fn subjects(place: &Place, options: &str) -> Vec<Value> {
    let events = tail(place, options).into_iter();
    events.map(|event| event["subject"].clone()).collect()
}

/// The stream at `url` up to the end of the message with the id `last`.
async fn stream(url: String, resume: &str, last: u64) -> String {
    let request = consortium_testing::http().get(url).timeout(LIMIT);
    let sent = request.header("last-event-id", resume).send().await;
    let (mut answer, mut text) = (sent.expect("it answers"), String::new());
    while !(text.contains(&format!("id: {last}\n")) && text.ends_with("\n\n")) {
        let piece = answer.chunk().await.expect("in time").expect("it goes on");
        text += str::from_utf8(&piece).expect("no letter is cut");
    }
    text
}

#[test]
fn events_say_when_and_who_and_are_chosen_by_prefix_and_signer() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, two_or_more(), "--application records");
    let submit = |line: &str| place.json(&format!("submit --dir ledger {line}"));
    let before = now_us();
    let first = submit("--as member-1 --proof p put a/1 x");
    let after = now_us();
    let unnamed = submit("--proof q put b/1 x");
    let both = json!({"operation": {"transact": {"encoding": "hex", "do": [
        {"put": {"key": "612f32", "value": ""}}, {"put": {"key": "ff00", "value": ""}}]}}});
    assert_eq!(place.post("ledger/member-0", &both).0, 200);
    for number in 0..12 {
        let put = json!({"operation": {"put": {"key": format!("c/{number}"), "value": ""}}});
        assert_eq!(place.post("ledger/member-0", &put).0, 200);
    }
    place.agree("--dir ledger", two_or_more());

    let named = tail(&place, "--from 0 --signer member-1");
    let [named] = &named[..] else {
        panic!("{named:?}");
    };
    assert_eq!(named["signer"], "member-1");
    let when = named["time"].as_str().expect("a time");
    assert!((before..after).contains(&time::read(when).expect("ISO 8601")));
    let row = place.done("tail --dir ledger --prefix a/1");
    assert!(row.contains(&format!("  {when}  member-1  ")), "{row}");

    let key = unnamed["client"].as_str().expect("a key");
    for (words, want) in [
        ("--prefix a/", json!(["a/1", null])),
        ("--prefix a/ --from 0", json!(["a/1", null])),
        ("--prefix ff --hex", json!([null])),
        (&format!("--signer {key}"), json!(["b/1"])),
        (&format!("--signer {key} --prefix a/"), json!([])),
        ("--signer member-1/billing --from 0", json!([])),
    ] {
        assert_eq!(json!(subjects(&place, words)), want, "{words:?}");
    }
    let last: Vec<Value> = (2..12).map(|number| json!(format!("c/{number}"))).collect();
    assert_eq!(subjects(&place, "--prefix c/"), last);
    assert_eq!(subjects(&place, ""), last);
    for words in [&["--signer", ""][..], &["--prefix", "x", "--hex"]] {
        let refused = place.run(&[&["tail", "--dir", "ledger"], words].concat());
        assert_eq!(code(&refused), 2, "{words:?}");
    }

    let height = first["height"].to_string();
    let block = place.json(&format!("block {height} --dir ledger"));
    assert_eq!(block["time"], when);
    assert_eq!(block["transactions"][0]["signer"], "member-1");
    let table = place.done(&format!("block {height} --dir ledger"));
    assert!(
        table.contains(when) && table.contains("member-1"),
        "{table}"
    );

    let verify = |file| {
        place.json(&format!(
            "verify --genesis ledger/genesis.json --proof {file}"
        ))
    };
    let (report, other) = (verify("p"), verify("q"));
    let shown = &report["proof"]["transaction"];
    assert_eq!(shown["signer"], "member-1");
    assert_eq!(other["proof"]["transaction"]["signer"], Value::Null);
    assert!(report["time"].as_str() >= Some(when), "{report}");
    let is_certified_itself = report["height"] == shown["height"];
    assert_eq!(shown["time"], json!(is_certified_itself.then_some(when)));

    streams(&place, named);
}

/// The same over HTTP and by the library; `named` is the first event about `a/`.
fn streams(place: &Place, named: &Value) {
    let (door, runtime) = (place.urls().pop().expect("a member"), runtime());
    let number = |event: &Value| event["sequence"].as_u64().expect("a sequence");
    let (first, last) = (number(named), number(&tail(place, "")[9]));
    let read = |query: &str, resume: &str| {
        let text = runtime.block_on(stream(format!("{door}/v1/events?{query}"), resume, last));
        let data = text.lines().filter_map(|line| line.strip_prefix("data: "));
        let data = data.map(|data| serde_json::from_str(data).expect("JSON"));
        data.collect::<Vec<Value>>()
    };
    assert_eq!(read("prefix=nothing", ""), [] as [Value; 0]);
    assert_eq!(read("signer=member-1", ""), std::slice::from_ref(named));
    let resumed = read("prefix=612f&encoding=hex", &first.to_string());
    assert_eq!(resumed.iter().map(number).collect::<Vec<_>>(), [first + 2]);

    let contract = Contract::of_source();
    let clouds = read("format=cloudevents&prefix=a/", "");
    let options = "--prefix a/ --format cloudevents";
    assert_eq!(clouds, tail(place, options), "the member's and the verb's");
    for cloud in &clouds {
        contract.check("/components/schemas/CloudEvent", cloud, "a CloudEvent");
        contract.check("/components/schemas/Event", &cloud["data"], "its data");
    }
    assert_eq!(clouds[0]["data"], *named);
    assert_eq!(clouds[0]["id"], first.to_string());
    assert_eq!(clouds[0]["subject"], "a/1");
    assert_eq!(clouds[1].get("subject"), None, "it is about two keys");

    runtime.block_on(async {
        let (api, filter) = (Api::new(&door), EventFilter::new("d/", None));
        let opened = api.expect("an address").chosen_events(0, &filter).await;
        let mut events = opened.expect("a stream");
        while events.position() <= last {
            let step = timeout(LIMIT, events.step()).await.expect("in time");
            assert!(matches!(step, Ok(Chosen::Passed { .. })), "{step:?}");
        }
        place.done("submit --dir ledger put d/1 x");
        let event = timeout(LIMIT, events.next()).await.expect("in time");
        assert_eq!(event.map(|event| event.sequence), Ok(last + 1));

        let mut filter = EventFilter::default();
        filter.has_hex_operations = true;
        let opened = Api::new(&door).expect("an address");
        let mut events = opened
            .chosen_events(last + 1, &filter)
            .await
            .expect("a stream");
        let event = timeout(LIMIT, events.next()).await.expect("in time");
        let put = "0103000000642f310100000078";
        assert_eq!(event.expect("an event").operation, put);
    });
}
