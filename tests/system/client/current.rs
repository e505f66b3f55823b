//! Tries every kind of read in every interface against one member that lacks the newest write.
//!
//! Each read must show that write or fail with `not_current`, whether the member has no quorum, has
//! just started or is behind. The tests of `postgres` do the same for SQL.

use std::fs::{self, File};
use std::thread;

use serde_json::{Value, json};

use super::liar::fetch;
use super::{calls, drivers};
use crate::support::{Dev, Frozen, Place, Running, code, err, signal};

const RULEBOOK: &str = r#"
edition = 2

[spaces.orders]
owner = "alice"
fields = { state = "text" }
totals = { billed = { sum = "bills.cents", by = "order" } }

[spaces.bills]
owner = "alice"
fields = { order = { refers_to = "orders" }, cents = "integer" }
"#;

/// The member that all readers ask.
const DAVE: &str = "ledger/dave";
const KEY: &str = "bills/1";

/// One way to read the amount of the bill.
#[derive(Clone, Copy, Debug)]
enum Read {
    Http(&'static str),
    /// A call of the client with this name.
    Library(&'static str, &'static str),
    Command(&'static str),
    Desk(&'static str),
}

const HTTP: [&str; 7] = [
    "/v1/kv/bills/1",
    "/v1/kv/bills/1?certified=true",
    "/v1/record?key=bills/1",
    "/v1/list?prefix=bills/",
    "/v1/history?key=bills/1",
    "/v1/histories?prefix=bills/",
    "/v1/diff?prefix=bills/&since=0",
];
const LIBRARIES: [&str; 3] = ["rust", "python", "javascript"];
const CALLS: [&str; 5] = [
    "get",
    "history",
    "entries.read",
    "entries.list",
    "entries.history",
];
const COMMANDS: [&str; 11] = [
    "get bills/1",
    "get bills/1 --at 2999-01-01",
    "get orders/1 --totals",
    "list bills/",
    "list bills/ -o csv --fields",
    "history bills/1 -o csv",
    "history --prefix bills/ -o json",
    "diff 0 --prefix bills/",
    "tail --prefix bills/",
    "tail --from 0 -o csv",
    "tail --changes --prefix bills/",
];
const DESK: [&str; 4] = [
    "/v1/spaces/bills/record?key=1",
    "/v1/spaces/bills/records",
    "/v1/spaces/bills/history?key=1",
    "/v1/spaces/orders/record?key=1",
];

fn all_reads(place: &Place) -> Vec<Read> {
    let mut reads = Vec::from(HTTP.map(Read::Http));
    for library in LIBRARIES {
        if drivers::start(place, library).is_some() {
            reads.extend(CALLS.map(|call| Read::Library(library, call)));
        }
    }
    reads.extend(COMMANDS.map(Read::Command));
    reads.extend(DESK.map(Read::Desk));
    reads
}

struct Readers<'a> {
    place: &'a Place,
    member_url: String,
    desk_url: String,
    desk_token: String,
}

impl Readers<'_> {
    /// Returns the answer to `read`, or `None` if it has failed with `not_current`.
    fn answer(&self, read: Read) -> Option<String> {
        let (is_refused, text) = match read {
            Read::Http(path) => {
                let body = fetch(&self.member_url, path);
                (body["code"] == "not_current", body.to_string())
            }
            Read::Library(name, call) => {
                let reply = self.call(name, call);
                (reply["code"] == "not_current", reply.to_string())
            }
            Read::Command(line) => {
                let output = self.place.run(&format!("{line} --dir {DAVE}"));
                let is_refused = err(&output).contains(r#""name":"not_current""#);
                let printed = String::from_utf8_lossy(&output.stdout).into_owned();
                assert_eq!(code(&output), if is_refused { 3 } else { 0 }, "{output:?}");
                assert!(!is_refused || printed.is_empty(), "{output:?}");
                (is_refused, printed)
            }
            Read::Desk(path) => {
                let body = self.ask_desk(path);
                (body["code"] == "not_current", body.to_string())
            }
        };
        (!is_refused).then_some(text)
    }

    /// Makes `call` with a new client.
    fn call(&self, name: &str, call: &str) -> Value {
        let mut driver = drivers::start(self.place, name).expect("it is installed");
        let connected = driver.call(&json!({
            "call": "connect",
            "members": [self.member_url],
            "seconds": 60,
            "home": self.place.path("home"),
            "signer": "desk",
        }));
        assert_eq!(connected.get("message"), None);
        driver.call(&calls::read(call, KEY))
    }

    fn ask_desk(&self, path: &str) -> Value {
        let http = consortium_testing::http();
        let request = http.get(format!("{}{path}", self.desk_url));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async {
            let response = request.bearer_auth(&self.desk_token).send().await;
            response.unwrap().json().await.unwrap()
        })
    }

    /// Makes all `reads` at once, and returns the refused ones. The others must show `cents`.
    fn refused(&self, reads: &[Read], cents: u64) -> Vec<Read> {
        thread::scope(|scope| {
            let start = |read: &Read| {
                let read = *read;
                (read, scope.spawn(move || self.answer(read)))
            };

            let mut refused = Vec::new();
            for (read, thread) in Vec::from_iter(reads.iter().map(start)) {
                match thread.join().expect("the read ends") {
                    Some(text) => assert!(text.contains(&cents.to_string()), "{read:?}: {text}"),
                    None => refused.push(read),
                }
            }
            refused
        })
    }

    /// Repeats each of `reads` until it is no longer refused.
    fn expect(&self, mut reads: Vec<Read>, cents: u64) {
        self.place.until("reads that succeed again", || {
            reads = self.refused(&reads, cents);
            reads.is_empty().then_some(())
        });
    }
}

/// Sets the amount of the bill through another member than Dave's, and returns the block's height.
fn bill(place: &Place, cents: u64) -> u64 {
    let record = json!({"order": "1", "cents": cents});
    let line = format!("submit put {KEY} {record} --as alice --dir ledger/alice");
    place.json(&line)["height"].as_u64().unwrap()
}

/// Starts a desk that knows only Dave's member, and returns it with its address.
fn start_desk(place: &Place) -> (Running, String) {
    fs::create_dir(place.path("desk")).unwrap();
    place.write("desk/desk.toml", "listen = '127.0.0.1:0'");

    let log = place.path("desk.log");
    let line = format!("desk start --key desk --desk-dir desk --dir {DAVE}");
    let mut command = place.program(&line);
    let desk = Running(command.stderr(File::create(&log).unwrap()).spawn().unwrap());
    let url = place.until("the desk's address", || {
        let text = fs::read_to_string(&log).ok()?;
        Some(text.split_once(" is at ")?.1.split_once('\n')?.0.to_owned())
    });
    (desk, url)
}

#[test]
fn every_read_is_current_or_refused() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice,bob,carol,dave");
    let run = |line: &str| place.done(line);
    place.write("rulebook.toml", RULEBOOK);
    run("desk setup --as dave --dir ledger");
    for company in ["alice", "bob", "carol"] {
        run(&format!(
            "rulebook propose rulebook.toml --as {company} --dir ledger"
        ));
    }
    run(r#"submit put orders/1 {"state":"open"} --as alice --dir ledger"#);

    // The amounts are so long that no digest or time contains them by accident.
    let [first, second, third] = [111_222_333_444, 555_666_777_888, 999_888_777_666];
    let first_height = bill(&place, first);
    let (_desk, desk_url) = start_desk(&place);
    let readers = Readers {
        place: &place,
        member_url: place.url(DAVE),
        desk_url,
        desk_token: run("desk token add erp --read * --desk-dir desk")
            .trim()
            .into(),
    };
    let reads = all_reads(&place);
    readers.expect(vec![Read::Desk(DESK[1])], first);

    // Dave misses a write, and starts again while the others are out of reach.
    let members = Dev::members(&place);
    signal("KILL", members[3]);
    bill(&place, second);
    let others = Vec::from_iter(members[..3].iter().copied().map(Frozen::new));
    let dave = place.start(DAVE);
    assert_eq!(readers.refused(&reads, second).len(), reads.len());

    // A caller can still ask for an old answer.
    for command in ["get bills/1", "list bills/ -o csv"] {
        let old = run(&format!("{command} --at {first_height} --dir {DAVE}"));
        assert!(old.contains(&first.to_string()), "{old}");
    }
    let old = run(&format!("tail --partial --dir {DAVE}"));
    assert!(old.contains(&first.to_string()), "{old}");

    // The member is asked while it finds the others and fetches the block.
    drop(others);
    readers.expect(reads.clone(), second);

    // The member keeps its connections, but has not yet processed a write.
    let paused = Frozen::new(dave.0.id());
    bill(&place, third);
    drop(paused);
    readers.expect(reads, third);
}
