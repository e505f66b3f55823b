//! `deliver` with a webhook that uses the reference libraries, with commands, and with `kcat`.
//!
//! The rows of shared tables are tested in `tests/postgres/delivering.rs`.

mod private_fields;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::{Dev, Place, Running, assert_error, code, curl, err};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const BOB: &str = "ledger/bob";
const OLD_SECRET: &str = "whsec_AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB\n";
const NEW_SECRET: &str = "whsec_AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=\n";

/// Runs a command line for bob's member. Its words are separated by spaces.
fn bob(place: &Place, line: &str) -> String {
    place.done(&Vec::from_iter(
        ["--dir", BOB].into_iter().chain(line.split(' ')),
    ))
}

/// Starts the delivery `name`, whose log output goes to `NAME.log`.
fn deliver(place: &Place, name: &str, options: &[&str]) -> Running {
    let log = File::create(place.path(&format!("{name}.log"))).expect("a file");
    let mut command = place.program(&[&["deliver", name, "--dir", BOB], options].concat());
    command.env("PATH", std::env::var_os("PATH").expect("a PATH"));
    Running(
        command
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("it starts"),
    )
}

/// Returns the complete lines of JSON in `file`.
fn lines(place: &Place, file: &str) -> Vec<Value> {
    let text = fs::read_to_string(place.path(file)).unwrap_or_default();
    let whole = text.split_inclusive('\n').filter(|it| it.ends_with('\n'));
    whole
        .map(|it| serde_json::from_str(it).expect("JSON"))
        .collect()
}

/// Waits for a line of `file` that `is_wanted`, and returns it.
fn await_line(place: &Place, file: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    place.until(file, || lines(place, file).into_iter().find(&is_wanted))
}

/// Returns the first occurrence of each event, like a receiver that drops duplicates.
fn distinct(mut events: Vec<Value>) -> Vec<Value> {
    let mut seen = BTreeSet::new();
    events.retain(|event| seen.insert(event["id"].to_string()));
    events
}

fn is_in_strict_order(events: &[Value]) -> bool {
    let orders = events.iter().map(|it| it["order"].as_str());
    orders.is_sorted_by(|one, next| one.is_some() && one < next)
}

/// Waits until `status --check` warns of the delivery `name` because of `cause`.
fn warning(place: &Place, name: &str, cause: &str) -> String {
    place.until(cause, || {
        let output = place.run(&format!("status --check --dir {BOB} -o json"));
        let check: Value = serde_json::from_slice(&output.stdout).ok()?;
        let mut all = check["problems"].as_array()?.iter().map(Value::to_string);
        all.find(|it| it.contains(&format!("deliver {name} ")) && it.contains(cause))
    })
}

/// Waits until `status --check` names an id with which the delivery `name` can skip, and skips it.
fn skip_as_advised(place: &Place, name: &str, cause: &str) -> String {
    let warning = warning(place, name, cause);
    let (_, rest) = warning.split_once("--skip ").expect("advice");
    let id = rest
        .split([' ', ','])
        .next()
        .expect("an id")
        .trim_end_matches('.');
    bob(place, &format!("deliver {name} --skip {id}"));
    id.to_owned()
}

/// Starts `receiver.py`, and returns it with its URL.
fn webhook(place: &Place) -> Option<(Running, String)> {
    let python = crate::python::interpreter();
    if !python.exists() {
        consortium_testing::skip("Python with standardwebhooks and cloudevents is not installed");
        return None;
    }
    place.write("receiver.secret", OLD_SECRET);
    place.write("hook.secret", OLD_SECRET);
    let mut command = Command::new(python);
    command.arg(format!("{ROOT}/tests/system/deliver/receiver.py"));
    command.stderr(File::create(place.path("receiver.log")).expect("a file"));
    let started = command.current_dir(place.path("")).stdout(Stdio::piped());
    let mut receiver = Running(started.spawn().expect("it starts"));
    let port = BufReader::new(receiver.0.stdout.take().expect("piped"))
        .lines()
        .next();
    let port = port.expect("it prints its port").expect("text");
    Some((receiver, format!("http://127.0.0.1:{port}/hook?token=hush")))
}

#[test]
fn a_webhook_gets_every_change_in_order_through_failures_and_a_new_secret() {
    let place = &Place::new();
    let Some((_receiver, url)) = webhook(place) else {
        return;
    };
    let _dev = Dev::start(place, "--names bob --members 1");
    let options = [
        "--prefix",
        "a/",
        "--to",
        &url,
        "--secret-file",
        "hook.secret",
    ];
    let await_request = |key: &str, status: u16| {
        let is_wanted = |it: &Value| it["data"]["key"] == key && it["status"] == status;
        await_line(place, "requests.jsonl", is_wanted)
    };
    bob(place, "submit put a/early\nline 1");
    let first = deliver(place, "erp", &options);
    await_request("a/early\nline", 204);
    let (status, said) = place.ends(&[&["deliver", "erp", "--dir", BOB], &options[..]].concat());
    assert!(
        status == Some(1) && said.contains("another process"),
        "{said}"
    );

    // The receiver closes the connection, and then redirects, while the delivery is killed.
    place.write("status", "0");
    bob(place, "submit put a/1 one");
    bob(place, "submit put b/1 elsewhere");
    assert_eq!(
        code(&place.run(&format!("--dir {BOB} submit del a/absent"))),
        1
    );
    bob(place, "submit del a/1");
    let attempt = await_request("a/1", 0);
    first.kill();
    place.write("status", "307");
    let second = deliver(place, "erp", &options);
    assert_eq!(await_request("a/1", 307)["message"], attempt["message"]);
    fs::remove_file(place.path("status")).expect("it exists");

    bob(place, "submit put a/poison 2");
    bob(place, "submit put a/3 three");
    let wrong = place.run(&format!("deliver erp --dir {BOB} --skip 0.gap"));
    assert_error(&err(&wrong), "delivery_failed: only the event or gap");
    let metrics = format!("{}/metrics", place.url(BOB));
    place.until("the metric of the alert", || {
        let text = curl(&metrics);
        let series = "consortium_deliver_blocked_seconds{command=\"deliver\",id=\"deliver-erp\"} ";
        (!text.split_once(series)?.1.starts_with('0')).then_some(())
    });
    let id = skip_as_advised(place, "erp", "422");
    await_request("a/3", 204);
    let skipped = lines(place, "ledger/bob/deliveries/erp/skipped.jsonl");
    assert_eq!(
        Vec::from_iter(skipped.iter().map(|it| &it["id"])),
        [&json!(id)]
    );

    place.write("receiver.secret", NEW_SECRET);
    bob(place, "submit put a/4 four");
    await_request("a/4", 401);
    place.write("hook.secret", [OLD_SECRET, NEW_SECRET].concat());
    await_request("a/4", 204);
    place.until("a healthy job", || {
        (code(&place.run(&format!("status --check --dir {BOB}"))) == 0).then_some(())
    });
    assert_eq!(second.end("TERM"), Some(0));

    let mut requests = lines(place, "requests.jsonl");
    assert!(requests.iter().all(|it| it["path"] == "/hook?token=hush"));
    requests.retain(|it| it["status"] == 204);
    let summary = |it: &Value| json!([it["type"], it["subject"], it["data"]["value"]]);
    let expected = [
        json!(["consortium.key.put", null, "1"]),
        json!(["consortium.key.put", "a/1", "one"]),
        json!(["consortium.key.delete", "a/1", null]),
        json!(["consortium.key.put", "a/3", "three"]),
        json!(["consortium.key.put", "a/4", "four"]),
    ];
    assert_eq!(Vec::from_iter(requests.iter().map(summary)), expected);
    let log = place.read("erp.log");
    assert!(!log.contains("hush"), "{log}");
}

#[test]
fn a_webhook_in_binary_mode_gets_headers_and_json_and_can_pause_or_end_the_delivery() {
    let place = &Place::new();
    let Some((_receiver, url)) = webhook(place) else {
        return;
    };
    let _dev = Dev::start(place, "--names bob --members 1");
    let await_request = |key: &str| {
        let is_wanted = |it: &Value| it["data"]["key"] == key && it["status"] == 204;
        await_line(place, "requests.jsonl", is_wanted)
    };

    // Editors on Windows add a byte order mark.
    place.write("hook.secret", format!("\u{feff}{OLD_SECRET}"));
    place.write("headers", "\u{feff}Authorization: Bearer hush1\r\n");
    let options = format!(
        "--prefix a/ --to {url} --secret-file hook.secret --headers-file headers --binary-mode \
         --json-values"
    );
    let _erp = deliver(place, "erp", &Vec::from_iter(options.split(' ')));

    let odd_key = "a/ \"100%41\" ü";
    let puts = [(odd_key, "{\r\n \"n\": 1}"), ("b/1", "1"), ("a/2", "two")];
    let puts = puts.map(|(key, value)| json!({"put": {"key": key, "value": value}}));
    let transaction = json!({"transact": {"do": puts}}).to_string();
    place.done(&["submit", "--dir", BOB, &transaction]);
    let first = await_request(odd_key);
    assert_eq!(first["subject"], odd_key);
    assert_eq!(first["content_type"], "application/json");
    assert_eq!(first["authorization"], "Bearer hush1");
    assert_eq!(first["data"]["value"], json!({"n": 1}));
    assert_eq!(first["data"]["encoding"], "json");
    assert_eq!(await_request("a/2")["data"]["value"], "two");

    place.write("headers", "Authorization: Bearer hush2");
    for space in ["c/", "a/c/"] {
        bob(place, &format!("space create {space} --writers everybody"));
        bob(place, &format!("submit put {space}1 one"));
        bob(place, &format!("space remove {space} --entries --vote"));
    }
    assert_eq!(await_request("a/")["authorization"], "Bearer hush2");

    for (status, cause) in [("429", "Retry-After"), ("410", "Nothing more is sent")] {
        place.write("status", status);
        bob(place, &format!("submit put a/{status} one"));
        skip_as_advised(place, "erp", cause);
    }
    fs::remove_file(place.path("status")).expect("it exists");
    bob(place, "submit put a/last one");
    await_request("a/last");

    // The vote on `c/` has caused no reload, and no event was sent twice.
    let requests = lines(place, "requests.jsonl");
    let keys = Vec::from_iter(requests.iter().map(|it| &it["data"]["key"]));
    let expected = [odd_key, "a/2", "a/c/1", "a/", "a/429", "a/410", "a/last"];
    assert_eq!(keys, expected);
    assert!(is_in_strict_order(&requests), "{requests:?}");
    let log = place.read("erp.log");
    assert!(!log.contains("hush"), "{log}");
}

#[test]
fn a_command_gets_all_but_the_skipped_event_of_a_batch_and_a_party_its_agreements() {
    let place = &Place::new();
    let _dev = Dev::start(place, "--names alice,bob --members 2");
    let alice = |line: &str| {
        let words = line.split(' ').chain(["--dir", "ledger", "--as", "alice"]);
        place.done(&Vec::from_iter(words))
    };
    alice("space create _private/alice/s/ --writers alice --readers bob --hide-keys");
    alice("submit put _private/alice/s/price 300");
    alice("space create a/ --writers alice,bob");
    let puts = ["a/1", "a/2", "a/poison", "a/4", "a/5"]
        .map(|key| json!({"put": {"key": key, "value": "v"}}));
    alice(&format!("submit {}", json!({"transact": {"do": puts}})));
    let id = alice("agreement propose --with bob put a/deal yes");
    bob(place, &format!("agreement accept {} --as bob", id.trim()));

    let script = "cat >batch && ! grep -q poison batch && cat batch >>all.jsonl";
    let _all = deliver(place, "all", &["--as", "bob", "--", "sh", "-c", script]);
    let _own = deliver(
        place,
        "own",
        &["--party", "bob", "--", "tee", "-a", "own.jsonl"],
    );
    let _none = deliver(place, "none", &["--party", "carol", "--", "touch", "ran"]);
    skip_as_advised(place, "all", "exit status: 1");
    for file in ["all.jsonl", "own.jsonl"] {
        await_line(place, file, |it| {
            it["type"] == "consortium.agreement.executed"
        });
    }
    let all = lines(place, "all.jsonl");
    let subjects = Vec::from_iter(all.iter().filter_map(|it| it["subject"].as_str()));
    let (price, id) = ("_private/alice/s/price", id.trim());
    assert_eq!(
        subjects,
        [price, "a/1", "a/2", "a/4", "a/5", id, "a/deal", id]
    );
    assert_eq!(all[0]["data"]["value"], "300");
    assert_eq!(all[6]["signer"], "alice,bob");
    assert_eq!(distinct(all.clone()), all);
    assert!(is_in_strict_order(&all), "{all:?}");
    assert_eq!(lines(place, "own.jsonl"), [all[5].clone(), all[7].clone()]);
    assert!(!place.path("ran").exists());
}

#[test]
fn a_delivery_stops_at_pruned_transactions_until_the_operator_skips_them() {
    let place = &Place::new();
    let dev = "dev --dir ledger --names bob --members 1 --checkpoint-blocks 8";
    let mut dev = place.program(dev);
    dev.env("CONSORTIUM_KEEP_CHECKPOINTS", "1");
    let _dev = Dev::run(dev);
    place.until("pruned events", || {
        bob(place, "submit put tick tock");
        let held = place.json(&format!("checkpoint list --dir {BOB}"));
        (held["members"][0]["first_sequence"] != 0).then_some(())
    });
    for (start, reason) in [("--rows", "pruned"), ("--from=99999", "has only")] {
        let (status, said) = place.ends(&["deliver", "new", "--dir", BOB, start, "--", "cat"]);
        assert!(status == Some(2) && said.contains(reason), "{said}");
    }
    let _keys = deliver(place, "keys", &["--from=0", "--", "tee", "-a", "keys"]);
    let _rows = deliver(
        place,
        "rows",
        &["--from=0", "--rows", "--", "tee", "-a", "rows"],
    );
    for name in ["keys", "rows"] {
        assert!(!place.path(name).exists(), "nothing passes the gap");
        assert_eq!(skip_as_advised(place, name, "pruned"), "0.gap");
        let reload = await_line(place, name, |_| true);
        assert_eq!(reload["type"], "consortium.reload");
        assert_eq!(reload["data"]["cause"], "pruned");
    }
    bob(place, "submit put later 1");
    await_line(place, "keys", |it| it["subject"] == "later");
    assert!(is_in_strict_order(&lines(place, "keys")));
}

#[test]
#[ignore = "long: needs kcat"]
fn kcat_publishes_every_event_in_order_although_the_delivery_is_killed() {
    const COUNT: usize = 5000;
    let place = &Place::new();
    // With this setting, librdkafka serves a mock cluster on loopback, and ignores `-b`.
    let consume = "-C -u -b 127.0.0.1:1 -t ledger -p 0 -o beginning -X test.mock.num.brokers=1";
    let mut kcat = Command::new("kcat");
    kcat.args(consume.split(' ')).stdin(Stdio::null());
    kcat.stdout(File::create(place.path("topic")).expect("a file"));
    kcat.stderr(File::create(place.path("kcat.log")).expect("a file"));
    let Ok(_cluster) = kcat.spawn().map(Running) else {
        return consortium_testing::skip("kcat is not installed");
    };
    let broker = place.until("the mock cluster's address", || {
        let log = fs::read_to_string(place.path("kcat.log")).ok()?;
        let (address, _) = log.split_once("replaced with ")?.1.split_once('\n')?;
        Some(address.to_owned())
    });
    let _dev = Dev::start(place, "--names bob --members 1");
    let produce = format!("-- kcat -P -b {broker} -t ledger -p 0 -X acks=all -X max.in.flight=1");
    let produce = Vec::from_iter(produce.split(' '));
    let puts = (0..COUNT).map(|number| format!("put key/{number} {number}\n"));
    place.feed(&format!("submit --dir {BOB} -"), &String::from_iter(puts));

    for count in [COUNT / 5, COUNT / 2, COUNT] {
        let _killed = deliver(place, "bus", &produce);
        place.until("more events", || {
            (distinct(lines(place, "topic")).len() >= count).then_some(())
        });
    }
    let changes = bob(place, "tail --changes -o json");
    let changes = changes
        .lines()
        .map(|it| serde_json::from_str::<Value>(it).expect("JSON"));
    let published = distinct(lines(place, "topic")).into_iter();
    assert!(published.map(|mut it| it["data"].take()).eq(changes));
}
