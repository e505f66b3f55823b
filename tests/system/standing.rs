//! Members that are behind, damaged or signalled: each says so, and misleads no caller.
//!
//! Source: `docs/operate/monitor.md`. In: members as processes, their folders.
//! Out: what callers are told from the first moment on.
//! Holds: an answer is the ledger's present state or a refusal, never an old one.
//! Elsewhere: the rule itself (`node::current`), tables (`storage`), crashes (`chaos.rs`).

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::support::{Place, Running, signal};

const MEMBERS: [&str; 4] = [
    "ledger/member-0",
    "ledger/member-1",
    "ledger/member-2",
    "ledger/member-3",
];
/// Writes of each round.
const WRITES: usize = 60;

/// A ledger of four of which the first three run.
fn three_of_four() -> (Place, Vec<Running>) {
    let place = Place::new();
    place.found("--members 4");
    let running = MEMBERS[..3].iter().map(|dir| place.launch(dir, &[]));
    let running = running.collect();
    place.until("a quorum", || {
        (asked(&place, MEMBERS[0], "/readyz").0 == 200).then_some(())
    });
    (place, running)
}

/// The status and the whole text of an answer; 0 where there is none.
fn asked(place: &Place, dir: &str, path: &str) -> (u16, String) {
    let answer = || {
        let mut socket = TcpStream::connect(place.api_address(dir))?;
        socket.set_read_timeout(Some(Duration::from_secs(10)))?;
        let head = format!("GET {path} HTTP/1.1\r\nhost: member\r\nconnection: close\r\n\r\n");
        socket.write_all(head.as_bytes())?;
        let mut text = String::new();
        socket.read_to_string(&mut text)?;
        Ok::<_, std::io::Error>(text)
    };
    let text = answer().unwrap_or_default();
    let status = text
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok());
    (status.unwrap_or(0), text)
}

/// Writes `round` under one key, as the last of many writes.
fn write(place: &Place, round: &str) {
    let lines = (0..WRITES).map(|n| format!("put key-{n} {round}\n"));
    let text: String = lines.chain([format!("put last {round}\n")]).collect();
    place.feed(&["submit", "--dir", MEMBERS[0], "-"], &text);
}

/// Asks `dir` from now on until it answers with `round`; whatever it says before is a refusal.
fn gives_no_old_answer(place: &Place, dir: &str, round: &str) {
    let mut refusals = Vec::new();
    place.until("the newest value", || {
        let (ready, _) = asked(place, dir, "/readyz");
        let (status, text) = asked(place, dir, "/v1/kv/last");
        match status {
            200 => {
                assert!(text.contains(&format!("\"value\":\"{round}\"")), "{text}");
                Some(())
            }
            0 | 503 => {
                assert_ne!(ready, 200, "ready, and no answer: {text}");
                let is_told = status == 0 || text.to_lowercase().contains("retry-after: ");
                assert!(is_told, "{text}");
                refusals.push(text);
                None
            }
            _ => panic!("neither the value nor a refusal after {refusals:?}: {text}"),
        }
    });
    let ready = || (asked(place, dir, "/readyz").0 == 200).then_some(());
    place.until("it is ready", ready);
}

#[test]
fn who_is_behind_is_not_ready_and_gives_no_old_answer() {
    let (place, running) = three_of_four();
    write(&place, "one");
    // A newcomer has nothing, and must not call it absent.
    let newcomer = place.launch(MEMBERS[3], &[]);
    gives_no_old_answer(&place, MEMBERS[3], "one");
    // One that was killed has what was true then.
    newcomer.kill();
    write(&place, "two");
    let back = place.launch(MEMBERS[3], &[]);
    gives_no_old_answer(&place, MEMBERS[3], "two");
    // One that was frozen does not know that it was.
    signal("STOP", back.0.id());
    write(&place, "three");
    signal("CONT", back.0.id());
    gives_no_old_answer(&place, MEMBERS[3], "three");
    // Without a quorum it gives an old answer only on request, and still shows its status.
    for member in running {
        member.kill();
    }
    for (path, expected, part) in [
        ("/v1/kv/last", 503, "not_current"),
        ("/v1/kv/last?certified=true", 503, "not_current"),
        ("/v1/membership", 503, "not_current"),
        ("/v1/blocks/1000000", 503, "not_current"),
        ("/readyz", 503, "not_ready"),
        (
            "/v1/kv/last?stale=true",
            203,
            r#"{"stale":{"key":"last","value":"three""#,
        ),
        ("/v1/blocks/1", 200, "height"),
        ("/v1/status", 200, "height"),
        ("/v1/health", 200, "findings"),
    ] {
        let (status, text) = asked(&place, MEMBERS[3], path);
        assert!(status == expected && text.contains(part), "{path}: {text}");
    }
}

#[test]
fn a_hangup_ends_no_member() {
    let place = Place::new();
    place.found("--members 1");
    let member = place.start(MEMBERS[0]);
    for _ in 0..2 {
        signal("HUP", member.0.id());
        place.done(&["submit", "--dir", MEMBERS[0], "put", "key", "value"]);
    }
    place.until("it says why it goes on", || {
        let said = fs::read_to_string(place.log_file(MEMBERS[0])).expect("its talk");
        said.contains("restart the member to reload its settings")
            .then_some(())
    });
    assert_eq!(member.end("TERM"), Some(0));
}

#[test]
fn a_changed_byte_in_the_tables_is_named_once_and_costs_no_event() {
    let place = Place::new();
    place.found("--members 1");
    let settings = place.path("ledger/member-0/member.toml");
    let text = fs::read_to_string(&settings).expect("its settings");
    fs::write(&settings, text.replace("\"sled\"", "\"redb\"")).expect("written");
    let member = place.start(MEMBERS[0]);
    write(&place, "one");
    assert_eq!(member.end("TERM"), Some(0));
    let tables = place.path("ledger/member-0/data/tables/tables.redb");
    let mut bytes = fs::read(&tables).expect("they can be read");
    let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    bytes[used[used.len() / 2]] ^= 1;
    fs::write(&tables, bytes).expect("written");
    let member = place.start(MEMBERS[0]);
    let events = place.done(&["tail", "--from", "0", "-o", "json", "--dir", MEMBERS[0]]);
    assert_eq!(events.lines().count(), WRITES + 1);
    let said = fs::read_to_string(place.log_file(MEMBERS[0])).expect("its talk");
    assert_eq!(
        said.matches("local database is damaged").count(),
        1,
        "{said}"
    );
    assert!(said.contains("tables.redb, byte "), "{said}");
    assert_eq!(member.end("TERM"), Some(0));
}
