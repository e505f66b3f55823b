//! Checkpoints of the built program, with real processes: listed, asked for, pruned below, proved.
//!
//! Source: `docs/operate/checkpoints.md`. In: words, load. Out: what members list, refuse and find.
//! Holds: nothing sleeps; the log files are as small as they may be.
//! Elsewhere: the same inside one process (`node`), under faults (`sim`).

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::{
    Dev, Place, Running, code, err, exchange, signal, want_checkpoint, with_changed,
};
use serde_json::Value;

const MEMBERS: [&str; 4] = [
    "ledger/member-0",
    "ledger/member-1",
    "ledger/member-2",
    "ledger/member-3",
];
/// A value of this size fills log files soon, and is short enough for a line.
const VALUE: usize = 90 << 10;

/// A `dev` of four members with frequent checkpoints, small segments and small log files.
fn start(place: &Place) -> Dev {
    let line = "--members 4 --checkpoint-blocks 16 --segment-bytes 4096";
    place.found(line);
    let genesis = place.read("ledger/genesis.json");
    let genesis: Value = serde_json::from_str(&genesis).expect("JSON");
    let rules = &genesis["parameters"]["checkpoints"];
    assert_eq!(
        (&rules["every_blocks"], &rules["segment_bytes"]),
        (&16.into(), &4096.into())
    );
    set(place, "log_file_mib", 8);
    Dev::start(place, &[])
}

/// Gives one setting of every member another value.
fn set(place: &Place, key: &str, value: u32) {
    for member in MEMBERS {
        let path = place.path(member).join("member.toml");
        let text = fs::read_to_string(&path).expect("settings");
        let is_it = |line: &&str| line.split_once(" = ").is_some_and(|(name, _)| name == key);
        let line = text
            .lines()
            .find(is_it)
            .expect("every setting has its line");
        let other = text.replace(line, &format!("{key} = {value}"));
        fs::write(&path, other).expect("written");
    }
}

/// Puts `count` large values under eight keys.
fn load(place: &Place, name: &str, count: usize) {
    load_keys(place, &["--dir", "ledger"], name, (count, 8));
}

/// Puts `count` large values under so many keys, at the members that `at` names.
fn load_keys(place: &Place, at: &[&str], name: &str, (count, keys): (usize, usize)) {
    let lines = (0..count).map(|number| {
        let value = format!("{number:x}").repeat(VALUE);
        format!("put {name}-{} {}\n", number % keys, &value[..VALUE])
    });
    let command = [&["submit", "--key", name, "-"], at].concat();
    place.feed(&command, &String::from_iter(lines));
}

/// The lowest number of a log file of the member in `dir`.
fn first_file(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir.join("data/log")).expect("a log").flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let numbers = names.filter_map(|name| name.strip_suffix(".log")?.parse().ok());
    numbers.min().expect("a file")
}

fn du(dir: &Path) -> u64 {
    let mut command = Command::new("du");
    let said = command.args(["-s", "--block-size=1"]).arg(dir).output();
    let text = String::from_utf8(said.expect("du runs").stdout).expect("text");
    let number = text.split_whitespace().next().expect("a number");
    number.parse().expect("a number")
}

fn list(place: &Place) -> Value {
    place.json("checkpoint list --dir ledger")
}

/// What the document says of `field` for each member.
fn of_members(document: &Value, field: &str) -> Vec<u64> {
    let members = document["members"].as_array().expect("a list").iter();
    let values = members.map(|member| member[field].as_u64().expect("a number"));
    values.collect()
}

/// A certified snapshot that every member holds, above `height`; no two differ at one height.
fn held_by_all(place: &Place, height: u64) -> Value {
    place.until("a checkpoint that all hold", || {
        let list = list(place);
        let rows = list["checkpoints"].as_array().expect("a list").clone();
        let mut heights: Vec<u64> = { rows.iter() }
            .map(|row| row["height"].as_u64().expect("a height"))
            .collect();
        heights.dedup();
        assert_eq!(heights.len(), rows.len(), "one snapshot a height: {list:#}");
        let is_it = |row: &&Value| {
            row["certified"] == true
                && row["height"].as_u64() > Some(height)
                && row["members"].as_array().is_some_and(|all| all.len() == 4)
        };
        rows.iter().rev().find(is_it).cloned()
    })
}

/// Old log files went, the disk has what members say, and what went is refused by name.
fn pruned(place: &Place) {
    let folders = MEMBERS.map(|member| place.path(member));
    for round in 0.. {
        load(place, &format!("load-{round}"), 40);
        if folders.iter().all(|dir| first_file(dir) > 1) {
            break;
        }
        assert!(round < 20, "nothing is pruned");
    }
    held_by_all(place, 0);
    place.until("members that say what du says", || {
        let said = of_members(&list(place), "retained_bytes");
        let found = folders.iter().map(|dir| du(&dir.join("data")));
        let is_near = |(said, found): (&u64, u64)| said.abs_diff(found) <= found / 8;
        said.iter().zip(found).all(is_near).then_some(())
    });
    lowest_block_and_event_are_named(place, MEMBERS[0]);
    place.done("get load-0-1 --certified --dir ledger");
    let status = place.json("status --dir ledger");
    assert!(
        of_members(&status, "checkpoint_height")
            .iter()
            .all(|at| *at > 0)
    );
    assert!(of_members(&status, "first_block").iter().all(|at| *at > 1));
}

/// The member in `dir` serves its lowest block and event, and names them if it is asked for less.
fn lowest_block_and_event_are_named(place: &Place, dir: &str) {
    let lowest = || {
        let held = place.json(&format!("checkpoint list --dir {dir}"));
        ["first_block", "first_sequence"].map(|field| of_members(&held, field)[0])
    };
    let status = place.json(&format!("status --dir {dir}"));
    let api = status["members"][0]["api"].as_str().expect("an address");
    let proof_status = |sequence: u64| {
        let client = consortium_testing::http();
        let request = client.get(format!("{api}/v1/receipts?sequences={sequence}"));
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let response = runtime.block_on(async { request.send().await });
        response.expect("a response").status().as_u16()
    };

    // The member prunes in the background, and responses are comparable only between two prunings.
    let ([block, event], outputs, statuses) = place.until("the pruning to end", || {
        let [block, event] = lowest();
        let commands = [
            "block 1".to_owned(),
            "tail --from 0".to_owned(),
            format!("block {block}"),
            format!("tail --from {event} -o json"),
            "tail".to_owned(),
        ];
        let outputs = commands.map(|command| {
            let words = command.split(' ').chain(["--dir", dir]);
            place.run(&Vec::from_iter(words))
        });
        let statuses = [0, event].map(proof_status);
        (lowest() == [block, event]).then_some(([block, event], outputs, statuses))
    });

    assert!(block > 1 && event > 0, "block {block}, event {event}");
    let errors = outputs.each_ref().map(err);
    assert_eq!(outputs.each_ref().map(code), [1, 1, 0, 0, 0], "{errors:?}");
    let why = format!("block 1 was pruned: block {block} is the lowest that is kept");
    assert!(errors[0].contains(&why), "{why}: {errors:?}");
    let why = format!("event 0 was pruned: event {event} is the lowest that is kept");
    assert!(errors[1].contains(&why), "{why}: {errors:?}");

    let tail = String::from_utf8_lossy(&outputs[3].stdout);
    let first: Value = serde_json::from_str(tail.lines().next().expect("a line")).expect("JSON");
    assert_eq!(first["sequence"], event);
    assert_eq!(statuses, [410, 200]);
}

/// Returns whether the newest snapshot is certified and old enough for a request, while the next
/// one is not about to come by itself. That can take more than a period, because the interval grows
/// if a busy machine has left a snapshot uncertified.
fn is_between_snapshots(place: &Place) -> bool {
    let list = list(place);
    let rows = list["checkpoints"].as_array().into_iter().flatten();
    let newest = rows.filter_map(|row| row["height"].as_u64()).max();
    let status = place.json("status --dir ledger");
    let tip = of_members(&status, "height").into_iter().max().unwrap_or(0);

    let next = &list["members"][0]["next"];
    let is_far = next["height"].as_u64() >= Some(tip + 4);
    next["open"].is_null() && is_far && newest.is_some_and(|newest| newest + 8 <= tip)
}

/// One that is asked for comes at once where blocks lie between, and later where they do not.
fn asked_for(place: &Place) {
    let mut number = 0;
    place.until("a gap between two snapshots", || {
        // Further blocks could replace a slow snapshot before it is certified.
        if !list(place)["members"][0]["next"]["open"].is_null() {
            return None;
        }

        number += 1;
        let key = format!("small-{number}");
        place.done(&format!("submit --dir ledger put {key} value"));
        is_between_snapshots(place).then_some(())
    });
    let made = place.json("checkpoint now --dir ledger");
    let height = made["height"].as_u64().expect("a height");
    assert!(made["asked"].as_u64().is_some_and(|asked| asked <= height));
    let all = held_by_all(place, height - 1);
    assert_eq!(all["digest"], made["digest"], "{all:#}");
    let now = ["checkpoint", "now", "--dir", MEMBERS[1], "--timeout", "1"];
    place.fails(
        &now,
        3,
        "snapshot_not_certified: the previous snapshot is too recent",
    );
    for number in 0..9 {
        let key = format!("more-{number}");
        place.done(&format!("submit --dir ledger put {key} value"));
    }
    held_by_all(place, height);
}

/// A folder at rest is proved, and a flipped bit in a snapshot is named.
fn proved(place: &Place, member: &str) {
    let with = format!("--genesis ledger/genesis.json --dir {member}");
    let log = format!("verify {with}");
    let own = format!("checkpoint verify {with}");
    let verdict = place.json(&log);
    assert_eq!(verdict["ok"], true);
    let verdict = place.json(&own);
    let checked = verdict["checkpoints"].as_array().expect("a list");
    assert!(!checked.is_empty() && checked.iter().all(|one| one["ok"] == true));

    // Another ledger's genesis file is no reason to replace healthy snapshots.
    let other = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/genesis.json");
    let words = ["checkpoint", "verify", "--genesis", other, "--dir", member];
    place.fails(
        &words,
        4,
        "verification_failed: next: this member belongs to another",
    );

    // The node's tests damage every kind of file. This checks that both commands name it.
    let snapshots = fs::read_dir(place.path(member).join("data/snapshots"));
    let paths = snapshots
        .expect("a folder")
        .flatten()
        .map(|entry| entry.path());
    let manifests = paths.filter(|path| path.extension() == Some("snapshot".as_ref()));
    let path = manifests.min().expect("a snapshot");
    let expected = format!(
        "verification_failed: {}",
        path.file_name().expect("a name").display()
    );
    with_changed(
        &path,
        |bytes| bytes[40] ^= 8,
        || {
            place.fails(&log, 4, &expected);
            place.fails(&own, 4, &expected);
        },
    );
}

/// Stops the member, verifies its directory, and starts it again.
fn restarted(place: &Place, number: usize) {
    let member = MEMBERS[number];
    let ids = Dev::members(place);
    signal("TERM", ids[number]);
    place.until("its end", || {
        let process = format!("/proc/{}", ids[number]);
        (!Path::new(&process).exists()).then_some(())
    });
    place.until("that it is not compared", || {
        let compared = place.run("checkpoint verify --dir ledger");
        let said = err(&compared);
        (code(&compared) == 1 && said.contains("some members were not compared: member-3: "))
            .then_some(())
    });
    proved(place, member);

    // The ballot has ended and its blocks are pruned, so only the member's notes have this.
    let _running = place.start(member);
    place.agree("--dir ledger", 4);
    let first = &place.json(&format!("member log --dir {member}"))["history"][0];
    assert_eq!(
        first["description"],
        "proposed: set the weight of member-1 to 2"
    );
    assert!(first["time"].is_string(), "{first}");
}

#[test]
#[ignore = "long: the node's tests also prune and start from a checkpoint"]
fn members_checkpoint_prune_and_start_behind_it() {
    let place = Place::new();
    let _dev = start(&place);
    place.done(&["member", "weight", "member-1", "2", "--dir", MEMBERS[0]]);
    place.agree("--dir ledger", 4);
    place.done("ballot reject member-1 --dir ledger");
    pruned(&place);
    asked_for(&place);
    place.until("that all are equal", || {
        let compared = place.run("checkpoint verify --dir ledger");
        assert_ne!(code(&compared), 4, "{}", err(&compared));
        (code(&compared) == 0).then_some(())
    });
    let table = place.done("checkpoint list --dir ledger");
    assert!(table.starts_with("HEIGHT"), "{table}");
    restarted(&place, 3);
}

/// What the member's door answers to a request: the whole text.
fn ask(place: &Place, member: &str, request: &str) -> String {
    exchange(&place.api_address(member), request, "", &[])
}

/// A member that bootstraps, as its row says; nothing before it does.
fn bootstrapping(place: &Place, member: &str, stage: &str) -> Value {
    place.until("a member that bootstraps", || {
        let status = place.run(&format!("status --dir {member} -o json"));
        let status: Value = serde_json::from_slice(&status.stdout).ok()?;
        let row = status["members"][0].clone();
        assert_ne!(row["reachable"], true, "{row:#}");
        (row["bootstrap"]["stage"] == stage).then_some(row)
    })
}

/// What a member with nobody to ask answers.
fn door_of_a_start(place: &Place, member: &str) {
    let row = bootstrapping(place, member, "walk");
    assert_eq!(row["state"], "bootstrapping");
    assert_eq!((&row["height"], &row["view"]), (&0.into(), &0.into()));
    assert!(row["error"].is_null() && row["role"].is_null());
    let bootstrap = &row["bootstrap"];
    for field in ["segments", "segments_held", "bytes", "bytes_held"] {
        assert_eq!(bootstrap[field], 0, "{field}");
    }
    for field in ["bytes_per_second", "seconds_left", "target_height"] {
        assert!(bootstrap.get(field).is_some_and(Value::is_null), "{field}");
    }
    let table = place.done(&format!("status --dir {member}"));
    assert!(table.contains("bootstrapping walk"), "{table}");
    assert!(
        table.contains("member-3: bootstrapping, walk, view 0 proved"),
        "{table}"
    );

    let refused = ask(place, member, "GET /v1/kv/a");
    assert!(refused.starts_with("HTTP/1.1 503 "), "{refused}");
    for said in ["retry-after: 2", "\"code\":\"bootstrapping\"", "\"help\":"] {
        assert!(refused.contains(said), "'{said}' is not in: {refused}");
    }
    let refused = ask(place, member, "POST /v1/transactions");
    assert!(refused.starts_with("HTTP/1.1 503 "), "{refused}");
    let ready = ask(place, member, "GET /readyz?verbose");
    assert!(ready.starts_with("HTTP/1.1 503 ") && ready.contains("\"bootstrap\""));
    assert!(ask(place, member, "GET /livez").starts_with("HTTP/1.1 200 "));
    let metrics = ask(place, member, "GET /metrics");
    assert!(
        metrics.contains("consortium_bootstrap_stage{stage=\"walk\"} 1"),
        "{metrics}"
    );
    assert!(metrics.contains("consortium_bootstrapping 1"), "{metrics}");
    place.fails(
        &format!("get a --dir {member}"),
        1,
        "bootstrapping: this member is bootstrapping: walk",
    );
}

#[test]
fn a_member_that_bootstraps_says_how_far_it_is_and_ends_when_told() {
    let place = Place::new();
    place.found("--members 4");
    let member = MEMBERS[3];
    want_checkpoint(&place, member, 0);
    for name in ["TERM", "INT"] {
        let running = place.launch(member, &[]);
        door_of_a_start(&place, member);
        assert_eq!(running.end(name), Some(0));
        let talk = fs::read_to_string(place.log_file(member)).expect("its talk");
        assert!(!talk.contains("is still busy"), "{talk}");
        assert!(talk.contains("stopped while starting up"), "{talk}");
    }
    let killed = place.launch(member, &[]);
    bootstrapping(&place, member, "walk");
    killed.kill();

    // With the others there it learns that blocks are enough, and serves.
    let newcomer = place.launch(member, &[]);
    let others: Vec<_> = MEMBERS[..3]
        .iter()
        .map(|member| place.start(member))
        .collect();
    let doors = MEMBERS.map(|member| place.api_address(member)).join(",");
    place.agree(&format!("--api {doors}"), 4);
    let metrics = ask(&place, member, "GET /metrics");
    assert!(metrics.contains("consortium_bootstrapping 0"), "{metrics}");
    place.until("that there is nothing to compare", || {
        let compared = place.run(&format!("checkpoint verify --api {doors}"));
        let said = String::from_utf8_lossy(&compared.stdout);
        let is_said = said.contains("no member has a snapshot yet");
        (code(&compared) == 0 && is_said).then_some(())
    });
    for running in others.into_iter().chain([newcomer]) {
        assert_eq!(running.end("TERM"), Some(0));
    }
}

/// Where a member stands that fetches a snapshot.
enum Gathering {
    /// It has so many segments of so many.
    Has(u64, u64),
    Done,
}

impl Gathering {
    /// Nothing as long as it has no segment.
    fn of(place: &Place, member: &str) -> Option<Self> {
        let status = place.run(&format!("status --dir {member} -o json"));
        let status: Value = serde_json::from_slice(&status.stdout).ok()?;
        let member = &status["members"][0];
        let told = &member["bootstrap"];
        let stage = told["stage"].as_str().unwrap_or_default();
        // It takes part at first, until it hears that nobody has the blocks from the first on.
        if stage == "restore" || member["height"].as_u64() > Some(0) {
            return Some(Self::Done);
        }
        let held = told["segments_held"].as_u64().filter(|held| *held > 0)?;
        (stage == "gather").then_some(Self::Has(held, told["segments"].as_u64()?))
    }
}

/// A member that was wiped has some segments, and nobody gives it more; they are told too.
fn held_up(place: &Place, member: &str, doors: &str, servers: &[Running]) -> (Running, u64, u64) {
    let all = |name| {
        let ids = servers.iter().map(|server| server.0.id());
        ids.for_each(|id| signal(name, id));
    };
    for _ in 0..10 {
        let newcomer = place.launch(member, &[]);
        place.until("segments", || Gathering::of(place, member));
        all("STOP");
        let seen = place.until("what it has", || Gathering::of(place, member));
        if let Gathering::Has(held, segments) = seen
            && held < segments
        {
            return (newcomer, held, segments);
        }
        // It was done before we saw it.
        all("CONT");
        newcomer.kill();
        wipe(place, member, doors);
    }
    panic!("it is never seen while it gathers");
}

/// A checkpoint is taken of a ledger whose log is long: its files go from the disk, though a member
/// starts again meanwhile.
fn space_returns(place: &Place, members: &[&str], servers: &mut Vec<Running>) {
    let logs = || {
        members
            .iter()
            .map(|member| place.path(member).join("data/log"))
    };
    let before: Vec<u64> = logs().map(|log| du(&log)).collect();
    place.json(&["checkpoint", "now", "--dir", members[0]]);
    let last = servers.pop().expect("they run");
    assert_eq!(last.end("TERM"), Some(0));
    servers.push(place.start(members[members.len() - 1]));
    place.until("logs that take less of the disk", || {
        let mut pairs = logs().zip(&before);
        pairs.all(|(log, before)| du(&log) < *before).then_some(())
    });
}

/// The member loses its disk and gets a fresh key.
fn wipe(place: &Place, member: &str, doors: &str) {
    fs::remove_dir_all(place.path(member).join("data")).expect("wiped");
    place.done(&format!("rejoin --dir {member} --api {doors}"));
}

#[test]
#[ignore = "long: the bootstrap and the simulator also test a kill while gathering"]
fn a_wiped_member_that_is_killed_while_it_gathers_goes_on_with_what_it_has() {
    let place = Place::new();
    place.found("--members 4");
    set(&place, "keep_checkpoints", 1);
    set(&place, "log_file_mib", 8);
    // A few seconds for a state of some MiB.
    set(&place, "serve_mib_per_second", 1);
    let (member, others) = (MEMBERS[3], &MEMBERS[..3]);
    let mut servers: Vec<Running> = others.iter().map(|member| place.start(member)).collect();
    let doors: Vec<String> = others
        .iter()
        .map(|member| place.api_address(member))
        .collect();
    let doors = doors.join(",");
    place.start(member).kill();
    wipe(&place, member, &doors);
    load_keys(&place, &["--api", &doors], "state", (200, 100));
    space_returns(&place, others, &mut servers);

    let (newcomer, held, segments) = held_up(&place, member, &doors, &servers);
    newcomer.kill();
    let newcomer = place.launch(member, &[]);
    let found = place.until("what it has", || Gathering::of(&place, member));
    let Gathering::Has(found, of) = found else {
        panic!("nobody gave it the rest");
    };
    assert!(
        found >= held && of == segments,
        "{found} of {of}, had {held}"
    );
    servers
        .iter()
        .for_each(|server| signal("CONT", server.0.id()));

    let doors = format!("{doors},{}", place.api_address(member));
    place.agree(&format!("--api {doors}"), 4);
    place.done(&format!("submit --api {doors} put late value"));
    place.agree(&format!("--api {doors}"), 4);
    assert_eq!(newcomer.end("TERM"), Some(0));
    let genesis = "--genesis ledger/genesis.json";
    let verdict = place.json(&format!("verify --dir {member} {genesis}"));
    assert_eq!(verdict["ok"], true, "{verdict:#}");
}

#[test]
fn a_parent_that_goes_ends_a_member_that_bootstraps() {
    let place = Place::new();
    place.found("--members 4");
    want_checkpoint(&place, MEMBERS[3], 0);
    let words = ["start", "--dir", MEMBERS[3], "--until-input-ends"];
    let mut command = place.program(&words);
    let started = command.stdin(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut running = Running(started.expect("it starts"));
    bootstrapping(&place, MEMBERS[3], "walk");
    drop(running.0.stdin.take());
    assert_eq!(running.0.wait().expect("it ends").code(), Some(0));
}

#[test]
fn what_cannot_be_meant_is_refused() {
    let place = Place::new();
    let init = "init --members 1 --dir ledger";
    let few = format!("{init} --checkpoint-blocks 3");
    place.fails(
        &few,
        2,
        "out_of_range: checkpoints.every_blocks must be 0 or between 8",
    );
    let dev = "dev --dir ledger --checkpoint-bytes 3";
    place.fails(
        dev,
        2,
        "out_of_range: checkpoints.every_bytes must be 0 or at least 1024",
    );
    let large = format!("{init} --segment-bytes 9000000");
    place.fails(&large, 2, "out_of_range: between 1 KiB and 1 MiB");
    place.done(init);
    let printed = place.done(&["config", "print", "--dir", MEMBERS[0]]);
    for key in ["prune = true", "keep_checkpoints = 2", "keep_blocks = 0"] {
        let (meaning, _) = printed.split_once(key).expect("it is printed");
        let above = meaning.trim_end().lines().next_back();
        assert!(above.is_some_and(|line| line.starts_with("# ")), "{key}");
    }
    let path = place.path(MEMBERS[0]).join("member.toml");
    let text = fs::read_to_string(&path).expect("settings");
    fs::write(
        &path,
        text.replace("keep_checkpoints = 2", "keep_checkpoints = 0"),
    )
    .expect("written");
    let words = ["config", "check", "--dir", MEMBERS[0]];
    place.fails(
        &words,
        1,
        "invalid_config: keep_checkpoints must be at least 1",
    );
    let verify = ["checkpoint", "verify", "--dir", MEMBERS[0]];
    fs::write(&path, text).expect("written");
    place.fails(&verify, 2, "needs_genesis");
    place.fails(
        "checkpoint now --api http://127.0.0.1:1",
        2,
        "needs_member_dir: --dir MEMBER_DIR",
    );
}
