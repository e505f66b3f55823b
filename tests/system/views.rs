//! Committees of real processes: they rotate, grow, lose members and take them back.
//!
//! Source: `docs/operate/members.md`, `docs/operate/recover.md`.
//! In: words, signals, a folder that is wiped. Out: the list of members, what is in their folders.
//! Holds: whatever was acknowledged is read back afterwards.
//! Elsewhere: hand-over under every fault (`simulate --rotation-blocks`).

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;

use crate::rotating::{Ledger, is_seated};
use crate::support::{Dev, Place, Running, assert_error, code, err};
use consortium::blocks::Step;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha512};

/// The secret in the key file of a member; none while a hand-over changes the file.
fn secret_now(path: &Path) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("secret "));
    line.map(str::to_owned)
}

/// As [`secret_now`], of a member that changes nothing.
pub(crate) fn secret(path: &Path) -> String {
    secret_now(path).expect("a key file")
}

/// Whether any file below `dir` holds the secret, as hex or as bytes. A member that runs may remove
/// files meanwhile.
pub(crate) fn holds(dir: &Path, secret: &str) -> bool {
    let raw = hex::decode(secret).expect("hex");
    let has = |bytes: &[u8], what: &[u8]| memchr::memmem::find(bytes, what).is_some();
    fs::read_dir(dir).expect("a folder").any(|entry| {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            return holds(&path, secret);
        }
        match fs::read(&path) {
            Ok(bytes) => has(&bytes, secret.as_bytes()) || has(&bytes, &raw),
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            Err(error) => panic!("{}: {error}", path.display()),
        }
    })
}

/// Whether the memory of a process holds the secret: its seed, as bytes or as hex, or what it is
/// expanded to. Nothing where the system does not let us look.
fn remembers(process: u32, secret: &str) -> Option<bool> {
    let seed = hex::decode(secret).expect("hex");
    let expanded = Sha512::digest(&seed);
    let parts = [secret.as_bytes(), &seed, &expanded[32..]];
    let maps = fs::read_to_string(format!("/proc/{process}/maps")).ok()?;
    let memory = File::open(format!("/proc/{process}/mem")).ok()?;
    let mut is_read = false;
    for line in maps.lines().filter(|line| !line.contains("[v")) {
        let (range, rights) = line.split_once(' ')?;
        let (from, to) = range.split_once('-')?;
        let from = u64::from_str_radix(from, 16).ok()?;
        let to = u64::from_str_radix(to, 16).ok()?;
        let mut bytes = vec![0; usize::try_from(to - from).ok()?];
        if !rights.starts_with('r') || memory.read_exact_at(&mut bytes, from).is_err() {
            continue;
        }
        is_read = true;
        if parts
            .iter()
            .any(|part| memchr::memmem::find(&bytes, part).is_some())
        {
            return Some(true);
        }
    }
    is_read.then_some(false)
}

#[test]
fn an_old_secret_is_in_no_memory_of_a_member_that_runs() {
    let mut ledger = Ledger::with_members(consortium_testing::members(), 16);
    let name = "ledger/member-0";
    let path = ledger.place.path(&format!("{name}/consensus.key"));
    let process = ledger.running[0].1.0.id();
    let mut old = vec![secret(&path)];
    match remembers(process, &old[0]) {
        None => {
            consortium_testing::skip("reading a child's memory needs root or ptrace_scope below 2");
            return;
        }
        Some(is_there) => assert!(is_there, "the scan finds what is there"),
    }
    for _ in 0..2 {
        let before = old.last().cloned();
        let fresh = (0..200).find_map(|_| {
            ledger.write(1);
            secret_now(&path).filter(|now| Some(now) != before.as_ref())
        });
        old.push(fresh.expect("a fresh key within 200 blocks"));
    }
    ledger
        .place
        .until("the present one alone is remembered", || {
            // A hand-over may still be under way.
            let present = secret_now(&path)?;
            let mut before = old.iter().filter(|old| **old != present);
            let is_old = before.any(|old| remembers(process, old) == Some(true));
            (remembers(process, &present)? && !is_old).then_some(())
        });
}

#[test]
fn a_route_with_a_proof_can_leave_out_the_views_and_nothing_else() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--members 1");
    place.done("key rotate --dir ledger/member-0");
    let settings = place.json("config print --dir ledger/member-0");
    let address = settings["listen_api"].as_str().expect("an address");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let http = consortium_testing::http();
    let get = |path: &str| {
        let request = http.get(format!("http://{address}/v1/{path}"));
        let body = runtime.block_on(async { request.send().await?.json::<Value>().await });
        body.expect("a JSON response")
    };
    let put = place.json("submit --dir ledger put order due");
    let client = put["client"].as_str().expect("a key");
    let sequence = put["sequence"].to_string().replace('"', "");
    for path in [
        "kv/order?certified",
        "kv?key=absent&certified",
        "proofs?keys=00,01",
        "list?certified",
        &format!("transactions/{client}/{sequence}?proof"),
    ] {
        // Two responses are equal only if no block is certified between them.
        place.until(path, || {
            place.done("submit --dir ledger put other 1");
            let mut expected = get(path);
            let steps = match expected.get_mut("proof") {
                Some(proof) => proof.as_object_mut()?.remove("views")?,
                None => std::mem::replace(expected.get_mut("views")?, Value::Array(vec![])),
            };
            (steps[0].is_string() && get(&format!("{path}&views=false")) == expected).then_some(())
        });
    }
}

#[test]
fn the_command_line_resumes_from_remembered_views_and_still_saves_complete_proofs() {
    let place = Place::new();
    // From format 4, one member cannot rotate its key this often.
    let options = "--members 1 --rotation-blocks 8 --format 3";
    let _dev = Dev::start(&place, options);
    let run = |line: &str| place.json(&line);
    let remembered = || {
        let file = fs::read_dir(place.path("home/views")).ok()?.next()?.ok()?;
        serde_json::from_slice::<Vec<Step>>(&fs::read(file.path()).ok()?).ok()
    };
    place.until("a file that no longer starts at view 1", || {
        run("key rotate --dir ledger/member-0");
        let put = json!({"operation": {"put": {"key": "order", "value": "due"}}});
        assert_eq!(place.post("ledger/member-0", &put).0, 200);
        run("get order --dir ledger");
        remembered().filter(|steps| steps[0].body.next.0 > 1)
    });
    assert_eq!(run("get order --dir ledger")["certified"], true);
    run("upgrade consent --dir ledger/member-0");
    for command in [
        "get order",
        "list order",
        "history order",
        "submit put order paid",
        "tail --from 0 --prefix order",
    ] {
        let line = format!("--dir ledger {command} --proof saved.proof");
        place.done(&line);
        let report = run("verify --genesis ledger/genesis.json --proof saved.proof");
        assert!(report["views"].as_u64() > Some(9), "{command}: {report}");
        fs::remove_file(place.path("saved.proof")).expect("it was written");
    }
}

#[test]
#[ignore = "long: combines steps that other tests take alone"]
fn a_ledger_rotates_grows_shrinks_and_takes_a_wiped_member_back() {
    let mut ledger = Ledger::start(16);
    let key = |name: &str| format!("{name}/consensus.key");
    let founder = secret(&ledger.place.path(&key("ledger/member-0")));
    assert!(holds(&ledger.place.path("ledger/member-0"), &founder));
    ledger.write(1);

    // Two commands and a start.
    let genesis = "--genesis ledger/genesis.json";
    ledger.done(&format!("member join --dir delta {genesis}"));
    let list = ledger.done("member list");
    let shown = list["ballots"][0]["description"].as_str().expect("words");
    assert!(shown.contains("at the address \"127.0.0.1:"), "{shown}");
    let ballot = list["ballots"][0]["id"].as_str().expect("a ballot");
    ledger.vote("approve", ballot);
    let members = ledger.members();
    assert!(
        !is_seated(&members, "delta"),
        "nobody is seated before it caught up"
    );
    let joined = secret(&ledger.place.path(&key("delta")));
    ledger.place.open_api("delta");
    ledger
        .running
        .push(("delta".into(), ledger.place.start("delta")));
    // The ledger has fewer than eight blocks, and nothing else happens in it.
    ledger.place.until("a newcomer that caught up", || {
        let members = ledger.members();
        let delta = members.iter().find(|member| member["name"] == "delta")?;
        (delta["status"] != "joining").then_some(())
    });
    ledger.write_until("the newcomer's seat", |members| is_seated(members, "delta"));

    // A member that has a seat goes.
    let delta = ledger.id("delta");
    let mut gone = ledger.stop("delta");
    for (name, _) in &ledger.running {
        if ledger.done(&format!("member remove {delta} --dir {name}"))["result"] == "done" {
            break;
        }
    }
    ledger.write_until("the end of its seat", |members| {
        !is_seated(members, "delta")
    });
    ledger.place.until("its keys are gone", || {
        (!ledger.place.path(&key("delta")).exists()).then_some(())
    });
    for (dir, old) in [("delta", &joined), ("ledger/member-0", &founder)] {
        assert!(
            !holds(&ledger.place.path(dir), old),
            "an old secret is left in {dir}"
        );
    }
    assert!(
        gone.0.try_wait().expect("asked").is_none(),
        "it keeps running, because it may be admitted again"
    );
    gone.kill();
    // Its note advises this, which must replace the key that it has erased.
    let member = ledger.api("ledger/member-0");
    let join = format!("member join --dir delta --api {member}");
    ledger.place.done(&join);
    assert_ne!(secret(&ledger.place.path(&key("delta"))), joined);

    wipe_and_take_back(&mut ledger, "ledger/member-3", "member-3");
    ledger.settle();
    let history = ledger.done("member list --history");
    assert!(!history["history"].as_array().expect("a trail").is_empty());
    for (_, member) in ledger.running {
        assert_eq!(member.end("TERM"), Some(0));
    }
}

/// The member in the folder `name` loses its disk.
fn wipe_and_take_back(ledger: &mut Ledger, name: &str, called: &str) {
    ledger.stop(name).kill();
    fs::remove_dir_all(ledger.place.path(&format!("{name}/data"))).expect("wiped");
    ledger
        .place
        .fails(&format!("start --dir {name}"), 1, "data_lost: rejoin");
    let pin = newest_pin(ledger);
    ledger.done(&format!("rejoin --dir {name} --pin {pin}"));
    let settings = fs::read_to_string(ledger.place.path(&format!("{name}/member.toml")));
    let line = format!("pin = \"{pin}\"");
    assert!(
        settings
            .expect("its settings")
            .lines()
            .any(|one| one == line)
    );
    ledger.write_until("a view without it", |members| !is_seated(members, called));
    ledger.running.push((name.into(), ledger.place.start(name)));
    ledger.write_until("its seat", |members| is_seated(members, called));
}

#[test]
fn a_member_whose_data_is_damaged_comes_back_with_one_command() {
    let mut ledger = Ledger::start(16);
    let name = "ledger/member-3";
    ledger.write(3);
    let others: Vec<String> = (0..3)
        .map(|number| ledger.api(&format!("ledger/member-{number}")))
        .collect();
    let others = others.join(",");
    let line = format!("rejoin --dir {name} --api {others} --replace-data --start");
    let refused = ledger.place.run(&line);
    let process = ledger.running[3].1.0.id();
    let said = format!("member_running: process {process} is using {name}/data");
    assert_eq!(code(&refused), 1);
    assert_error(&err(&refused), &said);

    // Its data has another name, and nobody knows any more whose it is.
    assert_eq!(ledger.stop(name).end("TERM"), Some(0));
    let path = |below: &str| ledger.place.path(&format!("{name}/{below}"));
    fs::rename(path("data"), path("disk")).expect("renamed");
    fs::write(path("disk/STORE"), "damaged").expect("written");
    let settings = fs::read_to_string(path("member.toml")).expect("settings");
    let settings = settings.replace("data = \"data\"", "data = \"disk\"");
    fs::write(path("member.toml"), settings).expect("written");
    let closed = format!("rejoin --dir {name} --replace-data --start");
    assert_ne!(code(&ledger.place.run(&closed)), 0, "no member answers");
    assert!(path("disk/log").is_dir(), "and nothing is moved");

    let talk = File::create(ledger.place.log_file(name)).expect("a file");
    let mut command = ledger.place.program(&line);
    let started = command.stdout(Stdio::null()).stderr(talk).spawn();
    let running = Running(started.expect("it starts"));
    serves(&ledger, name);
    let old = fs::read_to_string(path("disk.replaced-1/STORE")).expect("it stands beside");
    assert_eq!(old, "damaged");
    assert!(path("disk.replaced-1/log").is_dir() && path("disk/log").is_dir());
    let talk = fs::read_to_string(ledger.place.log_file(name)).expect("its talk");
    assert!(talk.contains("disk.replaced-1. Delete it"), "{talk}");
    ledger.running.push((name.into(), running));
    ledger.write_until("its seat with the fresh key", |members| {
        let member = members.iter().find(|member| member["name"] == "member-3");
        member.is_some_and(|member| member["status"] == "seated")
    });
    ledger.settle();
    assert_eq!(ledger.stop(name).end("TERM"), Some(0));
}

/// The newest view that members prove, as a pin.
fn newest_pin(ledger: &Ledger) -> String {
    let report = ledger.done("verify --views --genesis ledger/genesis.json");
    let digest = report["digest"].as_str().expect("a digest");
    format!("{}:{digest}", report["view"]["id"])
}

fn serves(ledger: &Ledger, name: &str) {
    ledger.place.until("a member that serves", || {
        let status = ledger.place.run(&format!("status --dir {name} -o json"));
        let status: Value = serde_json::from_slice(&status.stdout).ok()?;
        (status["members"][0]["reachable"] == true).then_some(())
    });
}

#[test]
fn what_is_no_pin_is_refused_with_the_form_of_one() {
    let place = Place::new();
    place.found("--members 1");
    place.fails(
        "start --dir ledger/member-0 --pin 7",
        2,
        "invalid_arguments: '7' is not a valid pin: use VIEW:DIGEST",
    );
    let path = place.path("ledger/member-0/member.toml");
    let text = fs::read_to_string(&path).expect("settings");
    fs::write(&path, text.replace("pin = \"\"", "pin = \"7:abc\"")).expect("written");
    let refused = place.run("start --dir ledger/member-0");
    assert_eq!(code(&refused), 1);
    for said in [
        "invalid_config: member.toml",
        "invalid_config: pin = '7:abc' is not a valid pin: use VIEW:DIGEST",
    ] {
        assert_error(&err(&refused), said);
    }
}
