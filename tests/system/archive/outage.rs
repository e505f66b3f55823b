//! Follows an archive through an outage: the member's warnings, the gap, thinning and the repair.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Output};
use std::thread;

use serde_json::{Value, json};

use super::number;
use crate::stores::{Settings, Store};
use crate::support::{Place, Running, assert_error, code, err};

/// Alice keeps 2 MiB of recent blocks, and Bob has the default settings.
struct Ledger {
    _members: [Running; 2],
    place: Place,
}

/// One archive of that ledger.
struct Archive<'a> {
    place: &'a Place,
    url: &'a str,
    settings: &'a Settings,
}

impl Ledger {
    fn start() -> Self {
        let place = Place::new();
        place.done(
            "dev --no-start --names alice,bob --dir ledger --checkpoint-blocks 8 \
             --rotation-blocks 40",
        );
        let members = [("ledger/alice", "2"), ("ledger/bob", "")].map(|(dir, mib)| {
            let mut start = place.program(&format!("start --dir {dir}"));
            start
                .env_remove("CONSORTIUM_KEEP_HOURS")
                .env("CONSORTIUM_KEEP_LOG_MIB", mib);
            start.stderr(fs::File::create(place.log_file(dir)).expect("a log file"));
            Running(start.spawn().expect("the program starts"))
        });
        place.until("a ledger that orders", || {
            let output = place.run("--dir ledger/alice submit put first one");
            output.status.success().then_some(())
        });
        Self {
            _members: members,
            place,
        }
    }

    fn json(&self, member: &str, line: &str) -> Value {
        self.place.json(&format!("--dir ledger/{member} {line}"))
    }

    fn status(&self, member: &str) -> Value {
        self.json(member, "status")["members"][0].take()
    }

    fn put(&self, value: &str) -> u64 {
        number(
            &self.json("alice", &format!("submit put open/scan {value}")),
            "height",
        )
    }

    /// Writes large values until Alice's status satisfies `is_done`, and returns that status.
    fn fill(&self, what: &str, is_done: impl Fn(&Value) -> bool) -> Value {
        self.place.until(what, || {
            self.put(&"x".repeat(60_000));
            Some(self.status("alice")).filter(&is_done)
        })
    }

    fn checkpoint(&self) {
        let height = self.put("small");
        self.place.until("a new checkpoint", || {
            self.put("small");
            (number(&self.status("alice"), "checkpoint_height") > height).then_some(())
        });
    }
}

impl Archive<'_> {
    fn run(&self, line: &str) -> Output {
        let mut program = self.place.program(&format!("{line} {} -o json", self.url));
        program
            .envs(self.settings.iter().cloned())
            .output()
            .expect("the program starts")
    }

    fn json(&self, line: &str) -> Value {
        let output = self.run(line);
        assert_eq!(code(&output), 0, "{}: {line}: {output:?}", self.url);
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    fn read(&self, line: &str) -> Value {
        self.json(&format!("{line} --genesis ledger/genesis.json --archive"))
    }

    fn write(&self, member: &str) -> Value {
        self.json(&format!("archive --dir ledger/{member}"))
    }

    /// Checks that `verify` agrees with the archiver's result `done`.
    fn verify(&self, done: &Value) {
        let verdict = self.read("verify");
        assert_eq!(verdict["height"], done["height"], "{verdict} {done}");
        assert_eq!(verdict.get("gaps").unwrap_or(&json!([])), &done["gaps"]);
    }

    /// Resumes an archive that ended at `end`, and returns the checkpoint after the gap.
    fn resume(&self, end: u64) -> Value {
        let done = self.write("alice");
        let base = &done["gaps"][0]["last"];
        assert_eq!(done["gaps"], json!([{"first": end + 1, "last": base}]));
        assert!(
            done["checkpoints"]
                .as_array()
                .expect("a list")
                .contains(base)
        );
        self.verify(&done);
        assert_eq!(self.read("get first")["value"], "one");
        base.clone()
    }

    fn thin(&self) -> Vec<Value> {
        let done = self.json("archive --dir ledger/alice --keep-checkpoints 1");
        self.verify(&done);
        done["checkpoints"].as_array().expect("a list").clone()
    }
}

/// Returns the files in the directory `kept` whose paths contain `part`.
fn files(place: &Place, part: &str) -> Vec<String> {
    let found = Command::new("find")
        .arg(place.path("kept"))
        .args(["-type", "f"])
        .output();
    let found = String::from_utf8(found.expect("file names").stdout).expect("file names");
    found
        .lines()
        .filter(|it| it.contains(part))
        .map(Into::into)
        .collect()
}

fn has_personal_data(place: &Place) -> bool {
    let has = |path: &String| {
        String::from_utf8_lossy(&fs::read(path).expect("a readable file")).contains("Lovelace")
    };
    files(place, "").iter().any(has)
}

fn warns(status: &Value, text: &str) -> bool {
    status["warnings"].to_string().contains(text)
}

fn survive_an_outage(stores: &[Store]) {
    let ledger = Ledger::start();
    let place = &ledger.place;
    let local = |url| Archive {
        place,
        url,
        settings: &[],
    };
    let mut archives = vec![local("kept")];
    archives.extend(stores.iter().map(|it| Archive {
        settings: &it.settings,
        ..local(it.url)
    }));
    ledger.json("alice", "space create open/ --writers everybody --as alice");
    ledger.json(
        "alice",
        "space create people/ --writers everybody --forgettable --as alice",
    );
    ledger.json("alice", "submit put people/17 Lovelace");
    let height = ledger.put(&"x".repeat(60_000));

    // A checkpoint that came between the two runs would count among the bytes of the second.
    place.until("the checkpoints so far", || {
        let checkpoint = number(&ledger.status("alice"), "checkpoint_height");
        (checkpoint == height - height % 8).then_some(())
    });
    for archive in &archives {
        assert!(number(&archive.write("alice"), "bytes") > 60_000);
    }
    ledger.put("small");
    let ends = Vec::from_iter(archives.iter().map(|archive| {
        let done = archive.write("alice");
        assert!((1..2_000).contains(&number(&done, "bytes")), "{done}");
        archive.verify(&done);
        number(&done, "height")
    }));
    assert!(has_personal_data(place));
    ledger.json("alice", "forget people/17 --as alice");

    let status = ledger.fill("a warning", |it| warns(it, "will soon prune"));
    let needs = "this test needs 2 GiB of free disk space, or the members keep too few blocks";
    assert_eq!(status["first_block"], 1, "{needs}");
    let log = place.path("ledger/alice/data/log/00000001.log");
    let status = ledger.fill("pruning", |it| warns(it, "has pruned") && !log.exists());
    let bob = ledger.status("bob");
    assert_eq!(bob["first_block"], 1, "{needs}");
    assert!(
        bob["first_block_time"].as_str().expect("a time")
            < status["first_block_time"].as_str().expect("a time")
    );

    let bases = Vec::from_iter(archives.iter().zip(ends).map(|(it, end)| it.resume(end)));
    assert!(!has_personal_data(place));
    assert!(!warns(&ledger.status("alice"), "archive"));
    local("new").resume(0);
    local("new").read("restore --dir successor");

    ledger.checkpoint();
    for (archive, base) in archives.iter().zip(bases) {
        let kept = archive.thin();
        assert_eq!((kept.len(), &kept[0]), (2, &base));
        let filled = archive.write("bob");
        assert_eq!(filled["gaps"], json!([]));
        archive.verify(&filled);
        assert_eq!(archive.thin().len(), 1);
    }
    every_remaining_segment_is_needed_and_can_be_repaired(&archives[0]);
    a_new_checkpoint_inherits_no_damage(&ledger, &archives[0]);
    the_log_and_agreements_are_read(&ledger, &archives[0]);
}

fn every_remaining_segment_is_needed_and_can_be_repaired(archive: &Archive<'_>) {
    let segments = files(archive.place, "/segments/");
    for segment in &segments {
        fs::remove_file(segment).expect("the segment exists");
    }
    assert_eq!(
        code(&archive.run("verify --genesis ledger/genesis.json --archive")),
        4
    );
    let (done, height) = (
        archive.write("alice"),
        archive.thin().pop().expect("a checkpoint"),
    );
    // The members may have certified another checkpoint meanwhile.
    if done["checkpoints"] == json!([height]) {
        assert_eq!(files(archive.place, "/segments/").len(), segments.len());
    }
}

fn a_new_checkpoint_inherits_no_damage(ledger: &Ledger, archive: &Archive<'_>) {
    for part in ["/segments/", "/views/"] {
        let shared = files(archive.place, part);
        assert!(!shared.is_empty(), "{part}");
        for path in shared {
            let mut bytes = fs::read(&path).expect("a readable file");
            bytes[0] ^= 1;
            fs::write(path, bytes).expect("a writable file");
        }
    }
    ledger.checkpoint();
    // Thinning removes the damaged segments that only the old checkpoint uses.
    let output = archive.run("archive --dir ledger/alice --keep-checkpoints 1");
    assert!(err(&output).contains("have been replaced"), "{output:?}");
    let done = serde_json::from_slice(&output.stdout).expect("JSON");
    assert!(number(&done, "repaired") > 0, "{done}");
    archive.verify(&done);
    assert_eq!(archive.write("alice")["repaired"], 0);
}

fn the_log_and_agreements_are_read(ledger: &Ledger, archive: &Archive<'_>) {
    ledger.json("alice", "client add till");
    let proposed = ledger.json(
        "alice",
        "agreement propose --with bob --as alice put open/deal done",
    );
    let id = proposed["id"].as_str().expect("an id");
    ledger.json("bob", &format!("agreement accept {id} --as bob"));
    let (show, log) = (
        format!("agreement show {id}"),
        ledger.json("bob", "member log"),
    );
    archive.write("bob");
    let shown = archive.read(&format!("{show} --proof deal.proof"));
    assert_eq!(shown, ledger.json("bob", &show));
    archive
        .place
        .done("verify --genesis ledger/genesis.json --proof deal.proof");
    let archived = archive.read("member log");
    for part in ["history", "clients"] {
        let entries = log[part].as_array().expect("a list");
        assert!(!entries.is_empty(), "{log}");
        assert_eq!(
            archived[part].as_array().expect("a list")[..entries.len()],
            *entries
        );
    }
    let unknown = archive.run(&format!(
        "agreement show {:064} --genesis ledger/genesis.json --archive",
        0
    ));
    assert_error(&err(&unknown), "no_agreement");
}

#[test]
#[ignore = "long: writes until the members have pruned their logs"]
fn a_directory_survives_an_outage() {
    survive_an_outage(&[]);
}

#[test]
#[ignore = "long: makes thousands of requests to the emulators"]
fn every_kind_of_store_survives_an_outage() {
    let stores = [
        Store::s3_without_versions(),
        Store::azure(),
        Some(Store::google()),
    ];
    survive_an_outage(&stores.map(|store| store.expect("the emulators must be installed")));
}

#[test]
fn https_proxy_is_used_unless_no_proxy_exempts_the_store() {
    let place = Place::new();
    place.found("--members 1");
    for no_proxy in ["", "127.0.0.1"] {
        let [proxy, store] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [proxy_at, store_at] = [&proxy, &store].map(|it| it.local_addr().unwrap());
        // The store does not speak TLS, so the program gives up as soon as it reaches it.
        let server = thread::spawn(move || {
            let listener = if no_proxy.is_empty() { proxy } else { store };
            let mut socket = BufReader::new(listener.accept().unwrap().0);
            if no_proxy.is_empty() {
                let lines = (&mut socket).lines().map(Result::unwrap);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                assert_eq!(head[0], format!("CONNECT {store_at} HTTP/1.1"));
                assert!(head.iter().any(|line| line.ends_with("Basic bWU6aHVzaA==")));
                socket
                    .get_mut()
                    .write_all(b"HTTP/1.1 200 OK\r\n\r\n")
                    .unwrap();
            }
            assert_eq!(socket.fill_buf().unwrap()[0], 22, "a TLS handshake");
            socket.get_mut().write_all(b"plain text").unwrap();
            socket
        });
        let settings = &[
            ("AWS_ACCESS_KEY_ID", "key".into()),
            ("AWS_SECRET_ACCESS_KEY", "secret".into()),
            ("AWS_EC2_METADATA_DISABLED", "true".into()),
            ("AWS_ENDPOINT_URL", format!("https://{store_at}")),
            ("HTTPS_PROXY", format!("http://me:hush@{proxy_at}")),
            ("NO_PROXY", no_proxy.into()),
        ];
        let archive = Archive {
            place: &place,
            url: "s3://kept/ledger",
            settings,
        };
        let message = err(&archive.run("verify --genesis ledger/genesis.json --archive"));
        assert!(message.contains("must support TLS"), "{message}");
        server.join().unwrap();
    }
}
