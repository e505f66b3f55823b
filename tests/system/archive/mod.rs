//! Archives in the emulators of cloud stores (`support/stores.rs`), to which several members write
//! at once.
//!
//! The unit tests of `consortium-offline` check the objects' bytes, and `restore` starts
//! successors.

mod loss;
mod outage;
mod stamps;

use std::fs;
use std::net::TcpListener;
use std::process::{Output, Stdio};
use std::thread;

use crate::rotating::Ledger;
use crate::stores::{Settings, Store};
use crate::support::{Place, Running, assert_error, code, err, two_or_more};
use consortium_testing::tiered;
use serde_json::Value;

/// Returns a ledger whose views last sixteen blocks, with `count` values in it, and a height that
/// every member can archive.
fn written(members: usize, count: u32) -> (Ledger, u64) {
    let mut ledger = Ledger::with_members(members, 16);
    let height = write(&mut ledger, count);
    (ledger, height)
}

/// Writes values; gives a height up to which every member holds a certificate.
fn write(ledger: &mut Ledger, count: u32) -> u64 {
    ledger.write(count);
    ledger.settle();
    let told = ledger.done("submit put last one");
    let height = number(&told, "height");
    for number_of in 0..ledger.running.len() {
        let dir = format!("ledger/member-{number_of}");
        let probe = format!("probe-{number_of}");
        ledger.place.until("a member that can archive it", || {
            let done = ledger.place.json(&format!("archive {probe} --dir {dir}"));
            (number(&done, "height") >= height).then_some(())
        });
    }
    height
}

/// Archives from several members at once; what each of them did.
fn archive(ledger: &Ledger, url: &str, members: &[usize], settings: &Settings) -> Vec<Value> {
    let outputs: Vec<Output> = thread::scope(|scope| {
        let run = |number: &usize| {
            let dir = format!("ledger/member-{number}");
            scope.spawn(move || {
                let line = format!("archive {url} --dir {dir} -o json");
                let mut program = ledger.place.program(&line);
                let settings = settings.iter().cloned();
                program.envs(settings).output().expect("the program runs")
            })
        };
        let running: Vec<_> = members.iter().map(run).collect();
        running
            .into_iter()
            .map(|run| run.join().expect("no panic"))
            .collect()
    });
    let document = |output: &Output| {
        assert_eq!(code(output), 0, "{}", err(output));
        serde_json::from_slice(&output.stdout).expect("a document")
    };
    outputs.iter().map(document).collect()
}

fn number(document: &Value, name: &str) -> u64 {
    document[name]
        .as_u64()
        .unwrap_or_else(|| panic!("{name} of {document}"))
}

/// Every extent once, whoever wrote it, and everything up to `height`; how many extents there are,
/// the `before` that were there counted in.
fn assert_once(done: &[Value], height: u64, before: u64) -> u64 {
    let written: u64 = done.iter().map(|done| number(done, "written")).sum();
    let written = before + written;
    let seen = done
        .iter()
        .map(|done| number(done, "written") + number(done, "present"));
    assert_eq!(seen.max(), Some(written), "{done:?}");
    for done in done {
        let (archived, held) = (number(done, "height"), number(done, "member_height"));
        assert!(archived >= height && archived <= held, "{done}");
    }
    written
}

fn verify(ledger: &Ledger, url: &str, settings: &Settings) -> (i32, Value, String) {
    let line = format!("verify --genesis ledger/genesis.json --archive {url} -o json");
    let mut program = ledger.place.program(&line);
    let output = program.envs(settings.iter().cloned()).output();
    let output = output.expect("the program runs");
    let report = serde_json::from_slice(&output.stdout);
    let told = err(&output);
    (code(&output), report.unwrap_or_default(), told)
}

#[test]
fn every_kind_of_store_keeps_every_extent_once() {
    let installed = [Store::s3(), Store::azure(), Some(Store::google())];
    let stores: Vec<Store> = installed.into_iter().flatten().collect();
    let (mut ledger, height) = written(two_or_more(), tiered(20, 40));
    let all = Vec::from_iter(0..two_or_more());
    let first = |store: &Store| {
        let done = archive(&ledger, store.url, &all, &store.settings);
        let extents = assert_once(&done, height, 0);
        assert!(extents >= tiered(1, 2), "{done:?}");
        assert_whole(&ledger, store, &done);
        store.show_folder(done[0]["chain"].as_str().expect("a chain"));
        extents
    };
    let extents: Vec<u64> = stores.iter().map(first).collect();
    // They go on behind what is there, from logs that stand still.
    let height = write(&mut ledger, 20);
    for (_, member) in std::mem::take(&mut ledger.running) {
        member.kill();
    }
    let founders = founders(&ledger);
    // The rest differs little between the kinds, so only `--long` repeats it for each.
    for (store, before) in stores.iter().zip(extents).rev().take(tiered(1, 3)) {
        let done = archive(&ledger, store.url, &all, &store.settings);
        assert!(assert_once(&done, height, before) > before, "{done:?}");
        assert_whole(&ledger, store, &done);
        for again in archive(&ledger, store.url, &all, &store.settings) {
            assert_eq!((number(&again, "written"), number(&again, "bytes")), (0, 0));
        }
        assert_refused(&ledger, store);
        succeed(&ledger, store, &founders);
    }
}

/// The archive holds, and ends where the archiver did that got furthest.
fn assert_whole(ledger: &Ledger, store: &Store, done: &[Value]) {
    let (exit, report, told) = verify(ledger, store.url, &store.settings);
    assert_eq!((exit, &report["ok"]), (0, &Value::Bool(true)), "{told}");
    let highest = done.iter().map(|done| number(done, "height")).max();
    assert_eq!(Some(number(&report, "height")), highest, "{done:?}");
    assert!(!told.contains(store.secret));
    let (exit, again, told) = verify(ledger, store.url, &store.other_settings);
    assert_eq!((exit, &again["digest"]), (0, &report["digest"]), "{told}");
}

/// Without leave no request goes over plain HTTP, and errors name no secret.
fn assert_refused(ledger: &Ledger, store: &Store) {
    let ((permission, _), others) = store.settings.split_last().expect("several");
    let (exit, _, told) = verify(ledger, store.url, others);
    assert_eq!(exit, 1, "{told}");
    assert!(told.contains(permission), "{told}");
    assert!(!told.contains(store.secret), "{told}");
    let (place, what) = store.nowhere;
    let (exit, _, told) = verify(ledger, place, &store.settings);
    assert_eq!(exit, 1, "{told}");
    assert!(told.contains(what), "{told}");
    assert!(!told.contains(store.secret), "{told}");
}

/// The files of four who found a ledger.
fn founders(ledger: &Ledger) -> [String; 4] {
    ["new-0", "new-1", "new-2", "new-3"].map(|dir| {
        let file = ledger.place.done(&format!("key generate --dir {dir}"));
        ledger.place.write(&format!("{dir}.json"), file);
        format!("{dir}.json")
    })
}

/// A successor of four founders, out of the store.
fn succeed(ledger: &Ledger, store: &Store, founders: &[String; 4]) {
    let genesis = "ledger/genesis.json";
    let words = ["restore", "--archive", store.url, "--genesis", genesis];
    let files = founders.each_ref().map(String::as_str);
    let words = [&words[..], &["--founder"], &files].concat();
    let settings = store.settings.iter().cloned();
    let made = ledger.place.program(&words).envs(settings).output();
    let made = made.expect("the program runs");
    assert_eq!(code(&made), 0, "{}", err(&made));
    for file in ["genesis.json", "genesis.state"] {
        fs::remove_file(ledger.place.path(file)).expect("it was made");
    }
}

#[test]
fn where_a_cloud_gives_no_credentials_the_settings_are_named() {
    let place = crate::support::Place::new();
    place.found("--members 1");
    // Connections open, and nobody answers.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let service = silent.local_addr().expect("it is bound").to_string();
    let home = place.path("home").to_str().expect("text").to_owned();
    let cases = [
        (
            "gs://kept/ledger",
            vec![
                ("HOME", home),
                ("GCE_METADATA_HOST", service.clone()),
                ("GCE_METADATA_IP", service.clone()),
            ],
            "GOOGLE_SERVICE_ACCOUNT",
        ),
        (
            "az://kept/ledger",
            vec![
                ("AZURE_STORAGE_ACCOUNT_NAME", "me".to_owned()),
                ("IDENTITY_ENDPOINT", format!("http://{service}/token")),
            ],
            "AZURE_STORAGE_ACCOUNT_KEY",
        ),
    ];
    let genesis = "verify --genesis ledger/genesis.json --archive";
    let running = cases.map(|(url, settings, setting)| {
        let mut program = place.program(&format!("{genesis} {url}"));
        let program = program.envs(settings).stderr(Stdio::piped());
        (program.spawn().expect("the program runs"), setting)
    });
    // A profile is not supported, so a job that follows does not wait for one.
    let line = "archive s3://kept/ledger --follow --dir ledger/member-0";
    let mut program = place.program(line);
    let endpoints = ["AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT"];
    program.envs(endpoints.map(|name| (name, format!("https://{service}"))));
    let refused = program.env("AWS_PROFILE", "nobody").output();
    let refused = refused.expect("the program runs");
    assert_eq!(code(&refused), 1, "{}", err(&refused));
    assert_error(
        &err(&refused),
        "archive_unavailable: AWS_PROFILE is not supported",
    );
    for (program, setting) in running {
        let output = program.wait_with_output().expect("it ends");
        let told = err(&output);
        assert_eq!(code(&output), 1, "{told}");
        assert!(told.contains("no credentials were found"), "{told}");
        assert!(told.contains(setting), "{told}");
    }
}

#[test]
fn a_follower_waits_for_the_first_start_of_its_member() {
    let place = Place::new();
    place.found("--members 1");
    let (dir, log) = ("ledger/member-0", place.path("archive.log"));
    let mut program = place.program(&format!("archive kept --follow --dir {dir}"));
    let file = fs::File::create(&log).expect("a file");
    program.stdout(file.try_clone().expect("a file"));
    let _follower = Running(program.stderr(file).spawn().expect("it starts"));
    let says = |text: &str| {
        let is_said = || fs::read_to_string(&log).is_ok_and(|it| it.contains(text));
        place.until(text, || is_said().then_some(()));
    };
    says("the member has no blocks yet");
    let _member = place.start(dir);
    let written = place.json(&format!("submit put key value --dir {dir}"));
    says(&format!("height {} of", written["height"]));
}
