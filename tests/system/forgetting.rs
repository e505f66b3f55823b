//! Forgettable values with real processes, as `docs/use/forgetting.md` describes them.
//!
//! Erasure is judged by searching every file for the value and its salt.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::client::liar::Liar;
use crate::rotating::Ledger;
use crate::stores::Store;
use crate::support::{Dev, Place, apis, code, connect, err, with_changed};
use consortium::api::{ProblemCode, Wait};
use consortium::application::kv::Operation;
use consortium::application::records::{stand_in, with_size_class};
use consortium::client::{Api, AskError, Client, ClientError};
use serde_json::json;

const SECRET: &str = "Ada Lovelace, 12 St James's Square";
const OWNER: &str = "--dir ledger/member-0 --as member-0";

/// The files below `path` that hold `bytes`.
pub(crate) fn holding(path: &Path, bytes: &[u8]) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => {
            let below = entries.flatten().map(|entry| holding(&entry.path(), bytes));
            below.flatten().collect()
        }
        Err(_) => {
            let found = memchr::memmem::find(&fs::read(path).unwrap_or_default(), bytes);
            found.map(|_| path.to_owned()).into_iter().collect()
        }
    }
}

/// Waits until `count` members below `ledger` have stored the value with `bytes`, and removes it.
pub(crate) fn lose(ledger: &Path, bytes: &[u8], count: usize) {
    let is_stored = |file: &PathBuf| file.to_string_lossy().contains("data/forgettable/");
    let files = consortium_testing::until("the value at every member", || {
        let files = holding(ledger, bytes);
        let is_complete = |file: &PathBuf| is_stored(file) && !file.ends_with("work.tmp");
        (files.len() == count && files.iter().all(is_complete)).then_some(files)
    });
    for file in files {
        fs::remove_file(file).expect("a value's file");
    }
}

fn create(place: &Place, prefix: &str, more: &str) {
    place.done(&format!(
        "space create {prefix} --writers everybody --forgettable {more} {OWNER}"
    ));
}

/// Waits until the member in `dir` gives `value` for `key`.
fn gives(place: &Place, dir: &str, key: &str, value: &str) {
    place.until(&format!("{key} at {dir}"), || {
        let got = place.run(&format!("get {key} --dir {dir}"));
        (got.stdout == format!("{value}\n").as_bytes()).then_some(())
    });
}

/// Starts `count` members with frequent checkpoints and the forgettable space `people/`.
fn start(count: usize) -> Ledger {
    let place = Place::new();
    place.found(&["--members", &count.to_string(), "--checkpoint-blocks", "8"]);
    let names = (0..count).map(|number| format!("ledger/member-{number}"));
    let running = names.map(|name| (name.clone(), place.start(&name)));
    let running = running.collect();
    create(&place, "people/", "");
    Ledger {
        place,
        running,
        written: 0,
    }
}

#[test]
fn a_value_reaches_every_member_and_the_archive_and_is_erased_from_all() {
    let (mut ledger, away) = (start(4), "ledger/member-3");
    ledger.stop(away).kill();
    ledger.done(&["submit", "put", "people/17", SECRET]);
    let found = |place: &Place, below: &str| holding(&place.path(below), SECRET.as_bytes());
    assert!(found(&ledger.place, "ledger").len() >= 2, "f + 1 hold it");
    ledger.done("submit put people/18 stays");
    let back = ledger.place.start(away);
    ledger.running.push((away.into(), back));
    for (name, _) in &ledger.running {
        gives(&ledger.place, name, "people/17", SECRET);
    }
    let get = "get people/17 --dir ledger/member-0";
    let proved = ledger.place.done(&format!("{get} --proof 17"));
    assert_eq!(proved, format!("{SECRET}\n"));
    ledger
        .place
        .done(&format!("space create k --writers everybody {OWNER}"));
    ledger.write(8);
    ledger.place.until("a checkpoint", || {
        let snapshots = ledger.place.path("ledger/member-0/data/snapshots");
        holding(&snapshots, b"people/17").pop()
    });

    let archive = "archive archive --dir ledger/member-0";
    let verify = ["verify", "--genesis", "ledger/genesis.json"];
    let verify = |more: [&'static str; 2]| [&verify[..], &more].concat();
    ledger.place.done(archive);
    assert_eq!(found(&ledger.place, "").len(), 5, "a file at each place");
    let file = found(&ledger.place, "archive").remove(0);
    let salt = fs::read(&file).expect("an object")[2 + "people/17".len()..][..32].to_vec();
    for (below, flag) in [("archive", "--archive"), ("ledger/member-1", "--dir")] {
        let (file, words) = (found(&ledger.place, below).remove(0), verify([flag, below]));
        ledger.place.done(&words);
        let flip = |bytes: &mut Vec<u8>| bytes[20] ^= 1;
        let output = with_changed(&file, flip, || ledger.place.run(&words));
        let said = String::from_utf8_lossy(&output.stdout).into_owned() + &err(&output);
        assert_eq!(code(&output), 4, "{said}");
        assert!(said.contains("forgettable/"), "{said}");
    }

    // One member is away while it is forgotten, too.
    ledger.stop(away).kill();

    ledger
        .place
        .refuses("forget people/17 --dir ledger/member-0", "denied: owner");
    ledger.place.done(&format!("forget people/17 {OWNER}"));
    let back = ledger.place.start(away);
    ledger.running.push((away.into(), back));
    let place = &ledger.place;
    place.until("erasure", || {
        found(place, "ledger").is_empty().then_some(())
    });
    place.refuses(get, "forgotten");
    place.done(archive);
    for (_, member) in std::mem::take(&mut ledger.running) {
        assert_eq!(member.end("TERM"), Some(0));
    }
    let place = &ledger.place;
    for bytes in [SECRET.as_bytes(), &salt, hex::encode(&salt).as_bytes()] {
        assert_eq!(holding(&place.path(""), bytes), [] as [PathBuf; 0]);
    }
    place.done(&verify(["--proof", "17"]));
    place.done(&verify(["--archive", "archive"]));
    for member in ["ledger/member-0", away] {
        place.done(&verify(["--dir", member]));
    }

    // What is not forgotten goes on to a successor, from the archive as from a member.
    let restore = "restore --genesis ledger/genesis.json";
    place.done(&format!("{restore} --archive archive --dir new"));
    let _successor = place.start("new");
    gives(place, "new", "people/18", "stays");
    place.refuses("get people/17 --dir new", "forgotten");
    let carried = place.path("new/genesis.forgettable");
    place.until("no copy", || (!carried.exists()).then_some(()));
    let founder = place.done("key generate --dir other");
    place.write("other.json", founder);
    let from = "--dir ledger/member-0 --founder other.json";
    place.done(&format!("{restore} {from} --out next.json"));
    assert_eq!(holding(&place.path("next.forgettable"), b"stays").len(), 1);
}

#[test]
#[ignore = "long: repeats the erasure from an archive for each kind of store"]
fn every_kind_of_store_keeps_a_value_until_it_is_forgotten() {
    let installed = [Store::s3(), Store::azure(), Some(Store::google())];
    let (ledger, member) = (start(consortium_testing::members()), "ledger/member-0");
    let place = &ledger.place;
    for key in ["people/17", "people/18"] {
        place.done(&["submit", "--dir", member, "put", key, SECRET]);
    }
    // `archive` fails where an object that it removed is still there.
    let restored = |round: &str| {
        let stores = installed.iter().flatten().enumerate();
        let counts = stores.map(|(number, store)| {
            let dir = format!("{round}-{number}");
            let restore = ["restore", "--genesis", "ledger/genesis.json", "--dir", &dir];
            let restore = [&restore[..], &["--archive", store.url]].concat();
            for words in [&["archive", store.url, "--dir", member][..], &restore] {
                let output = place.program(words).envs(store.settings.clone()).output();
                let output = output.expect("the program runs");
                assert_eq!(code(&output), 0, "{words:?}: {}", err(&output));
            }
            holding(&place.path(&dir), SECRET.as_bytes()).len()
        });
        counts.collect::<BTreeSet<usize>>()
    };
    assert_eq!(restored("before"), [2].into());
    place.done(&format!("forget people/17 {OWNER}"));
    let left = || holding(&place.path(member), SECRET.as_bytes()).len();
    place.until("erasure", || (left() == 1).then_some(()));
    assert_eq!(restored("after"), [1].into());
}

#[test]
fn submit_signs_no_value_of_a_forgettable_space_in_any_form() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--application records");
    let run = |words: &[&str]| place.run(&[&["submit", "--dir", "ledger"], words].concat());
    assert_eq!(code(&run(&["put", "a", "b"])), 0);
    let block = place.json("block 1 --dir ledger").to_string();
    assert!(
        block.contains("\"put\""),
        "no block is made to look: {block}"
    );
    create(&place, "people/", "--keep-versions 2");
    place.done(&format!("space create open/ --writers everybody {OWNER}"));
    let cas = ["--id", "x", "cas", "people/1", "hush-1", "hush-2"];
    for (words, exit) in [
        (&["cas", "--absent", "people/1", "hush-1"][..], 0),
        (&["cas", "people/1", "hush-0", "hush-9"], 1),
        (&cas, 0),
        (&cas, 0),
        (&[r#"{"put": {"key": "people/2", "value": "hush-3"}}"#], 0),
    ] {
        let output = run(words);
        assert_eq!(code(&output), exit, "{words:?}: {}", err(&output));
    }
    gives(&place, "ledger", "people/1", "hush-2");
    let lines = "put people/3 hush-4\nput people/3 hush-5\nput people/3 hush-6\n\
                 cas people/3 hush-6 hush-7\nput people/4 hush-8\n\
                 put people/6 hush-9\ndel people/6\nput open/1 plain\n";
    place.feed("submit --dir ledger -", lines);
    for (key, value) in [("people/3", "hush-7"), ("open/1", "plain")] {
        gives(&place, "ledger", key, value);
    }
    let height = place
        .agree("--dir ledger", consortium_testing::members())
        .0
        .to_string();
    let then = format!("get people/4 --at {height} --dir ledger");
    assert_eq!(place.done(&then), "hush-8\n");

    let put = json!({"operation": {"put": {"key": "people/5", "value": "hush-10"}}});
    let (status, answer) = place.post("ledger/member-0", &put);
    assert_eq!(status, 422, "{answer}");
    let is_a_value = |file: &PathBuf| {
        let path = file.to_string_lossy();
        path.contains("data/forgettable/") || path.contains("data/uploads/")
    };
    for below in ["ledger", "home"] {
        let files = holding(&place.path(below), b"hush-");
        assert!(files.iter().all(is_a_value), "{files:?}");
    }
    place.until("what history dropped is erased", || {
        let files = holding(&place.path("ledger"), b"hush-4");
        files.is_empty().then_some(())
    });
}

/// A program in another language, which salts and uploads its values itself.
struct ByHand {
    runtime: tokio::runtime::Runtime,
    urls: Vec<String>,
    /// It reaches only the first member.
    client: Client,
}

const SALT: [u8; 32] = [7; 32];

impl ByHand {
    fn of(ledger: &Ledger) -> Self {
        let place = &ledger.place;

        let urls: Vec<String> = ledger.apis().split(',').map(str::to_owned).collect();

        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let inside = runtime.enter();
        let client = connect(
            &place.genesis(),
            apis(&urls[..1]),
            place.identity("member-0"),
        );
        drop(inside);
        Self {
            runtime,
            urls,
            client,
        }
    }

    fn upload(&self, member: usize, key: &str, value: &str) -> Result<(), AskError> {
        let path = format!("/v1/forgettable?key={key}&signer={}", self.client.public());
        let body = [&SALT[..], value.as_bytes()].concat().into();
        self.runtime.block_on(async {
            let api = Api::new(&self.urls[member]).expect("an address");
            api.put(&path, body, Duration::from_secs(30)).await
        })
    }

    /// Puts the stand-in of `value` with the size class for `declared_bytes`, and returns the code.
    fn write(&self, key: &str, value: &str, declared_bytes: usize) -> Result<u16, ClientError> {
        let key = key.as_bytes();
        let value = &stand_in(key, &SALT, value.as_bytes());
        let put = Operation::Put { key, value }.to_bytes().expect("short");
        let put = with_size_class(&put, declared_bytes).expect("a class");

        let submitted = self.client.submit(put.into(), Wait::Durable);
        let submitted = self.runtime.block_on(submitted)?;
        Ok(submitted.result.expect("it has executed").code)
    }
}

#[test]
fn members_admit_a_write_only_when_enough_of_them_hold_its_value() {
    let mut ledger = start(4);
    create(&ledger.place, "deeds/", "--once");
    let program = ByHand::of(&ledger);
    let copies = |ledger: &Ledger, value: &str| {
        holding(&ledger.place.path("ledger"), value.as_bytes()).len()
    };
    let is_refused = |key, value, code| {
        let outcome = program.write(key, value, 1);
        outcome.is_err_and(|error| error.has_code(code))
    };

    // Nobody has the value, and then one member's word is not enough.
    assert!(is_refused("deeds/1", "hush-a", ProblemCode::ValueMissing));
    program.upload(3, "deeds/1", "hush-a").expect("an upload");
    assert!(is_refused("deeds/1", "hush-a", ProblemCode::ValueMissing));
    ledger
        .place
        .refuses("get deeds/1 --dir ledger/member-0", "absent");

    let long = "x".repeat(5000);
    program.upload(0, "deeds/2", &long).expect("an upload");
    assert!(is_refused("deeds/2", &long, ProblemCode::Invalid));

    // An upload outlasts a restart, and its member passes it on although another one is down.
    program.upload(0, "people/1", "hush-b").expect("an upload");
    ledger.stop("ledger/member-0").kill();
    let restarted = ledger.place.start("ledger/member-0");
    ledger.running.push(("ledger/member-0".into(), restarted));
    create(&ledger.place, "notes/", "");
    ledger.stop("ledger/member-2").kill();
    assert_eq!(program.write("people/1", "hush-b", 1), Ok(0));
    let restarted = ledger.place.start("ledger/member-2");
    ledger.running.push(("ledger/member-2".into(), restarted));
    gives(&ledger.place, "ledger/member-2", "people/1", "hush-b");

    // The value of a rejected write does not stay.
    program.upload(0, "deeds/1", "hush-a").expect("an upload");
    assert_eq!(program.write("deeds/1", "hush-a", 1), Ok(0));
    for member in 0..4 {
        program
            .upload(member, "deeds/1", "hush-c")
            .expect("an upload");
    }
    assert_eq!(copies(&ledger, "hush-c"), 4);
    assert!(
        program
            .write("deeds/1", "hush-c", 1)
            .is_ok_and(|code| code != 0)
    );
    let place = &ledger.place;
    place.until("no rejected value", || {
        (copies(&ledger, "hush-c") == 0).then_some(())
    });

    // An erasure reaches an abandoned upload, and an erased value is not stored again.
    program.upload(0, "people/1", "hush-d").expect("an upload");
    place.done(&format!("forget people/1 {OWNER}"));
    place.until("erasure", || {
        (copies(&ledger, "hush-b") + copies(&ledger, "hush-d") == 0).then_some(())
    });
    let again = program.upload(0, "people/1", "hush-b");
    assert!(again.is_err_and(|error| error.has_code(ProblemCode::Forgotten)));
    assert_eq!(copies(&ledger, "hush-b"), 0);
}

#[test]
fn nothing_is_signed_for_members_that_cannot_store_the_value_first() {
    let place = &Place::new();
    let _dev = Dev::with_members(place, 1, "--format 6");
    let rulebook = "edition = 2\n[spaces.people]\nowner = \"member-0\"\nforgettable = true\n";
    place.write("rulebook.toml", rulebook);
    place.done(&format!("rulebook propose rulebook.toml {OWNER}"));

    // Like release 0.6.0, this route answers a POST with `unknown_method`.
    let member = place.url("ledger/member-0");
    let older = Liar::asking(&member, "/v1/forgettable?signer", "/v1/status?signer");
    let url = older.url();
    let through = format!("--genesis ledger/genesis.json --api {url} --no-discovery");
    let put = format!("submit put people/1 Ada {through} {OWNER}");
    place.refuses(&put, "needs_upgrade");
    let events = place.done("tail --from 0 --dir ledger");
    assert!(!events.contains("people/1"), "{events}");
}

#[test]
fn a_lost_value_fails_its_reads_and_the_members_check() {
    let ledger = start(2);
    let place = &ledger.place;
    ledger.done(&["submit", "put", "people/1", SECRET]);
    lose(&place.path("ledger"), SECRET.as_bytes(), 2);

    let get = "get people/1 --dir ledger/member-0";
    place.refuses(get, "value_unavailable");
    let warns = || {
        let output = place.run("status --check --dir ledger/member-0");
        let said = String::from_utf8_lossy(&output.stdout).into_owned() + &err(&output);
        code(&output) != 0 && said.contains("forgettable values that it should hold")
    };
    place.until("a warning", || warns().then_some(()));

    place.done(&format!("forget people/1 {OWNER}"));
    place.until("no warning", || (!warns()).then_some(()));
}
