//! Every engine from outside: the first write and its proof, kills, bad choices, the comparison.
//!
//! Source: `docs/use/choose-an-engine.md`. In: words, signals. Out: answers, histories, files.
//! Holds: whatever the engine, what was acknowledged is in every member's history at its place.
//! Elsewhere: forks and liars (`consensus::conformance`, `sim`).

use std::fs;
use std::num::NonZeroU32;
use std::path::Path;

use consortium::api::Role;
use consortium_testing::tiered;

use crate::judge::judge;
use crate::load::{Load, Size};
use crate::members::Members;
use crate::support::{Dev, Place, code, err};
use serde_json::{Value, json};

const MEMBERS: usize = 4;
const SIZE: Size = Size {
    clients: 2,
    under_way: 2,
    per_second: NonZeroU32::new(40),
};
/// Acknowledgements that show that the ledger goes on: more than could be under way before.
const ENOUGH: usize = 3 * SIZE.clients * SIZE.under_way;
const VERIFY: &str = "verify --genesis ledger/genesis.json";

#[test]
#[ignore = "long: the test of finished rounds also runs this engine"]
fn quorum_broadcast_proves_and_survives() {
    proves_and_survives("--group-engine quorum-broadcast");
}

#[test]
fn snowball_proves_and_survives() {
    proves_and_survives("--group-engine snowball");
}

#[test]
#[cfg(feature = "hbbft")]
#[ignore = "long: a variation of a committee without a leader"]
fn honeybadger_proves_and_survives() {
    proves_and_survives("--group-engine honeybadger");
}

#[test]
#[cfg(feature = "hbbft")]
fn a_committee_without_a_leader_proves_and_survives() {
    proves_and_survives("--committee-engine honeybadger");
}

/// All that a ledger must do which `dev` and `init` found with `flags`.
fn proves_and_survives(flags: &str) {
    first_write_is_proved(flags);
    kills_lose_nothing(flags);
}

/// The walk of the README. Every answer names one chance, or none does.
fn first_write_is_proved(flags: &str) {
    let place = Place::new();
    let dev = Dev::with_members(&place, MEMBERS, flags);
    let put = json!({"id": "order-17", "operation": {"put": {"key": "greeting", "value": "hi"}}});
    let (status, posted) = place.post("ledger/member-0", &put);
    assert_eq!(status, 200, "{posted}");
    let submitted = place.json("--dir ledger submit --proof p put greeting again");
    let got = place.until("the new value", || {
        let got = place.json("--dir ledger get --certified greeting");
        (got["value"] == "again").then_some(got)
    });
    let status = place.until("the group lets the write through", || {
        let status = place.json("--dir ledger status");
        let passed = status["members"][0]["group_height"].as_u64();
        (passed >= submitted["height"].as_u64()).then_some(status)
    });
    let views = place.json(&format!("{VERIFY} --dir ledger --views"));
    assert_eq!(dev.0.end("INT"), Some(0));

    let verify = format!("{VERIFY} --proof p");
    let verified = place.json(&verify);
    let folder = place.json(&format!("{VERIFY} --dir ledger/member-0"));
    let text = place.read("p");
    let proof: Value = serde_json::from_str(&text).expect("JSON");
    let is_chance = flags.contains("snowball");
    for answer in [
        &posted, &submitted, &got, &status, &views, &proof, &verified, &folder,
    ] {
        assert_eq!(answer["finality"] == "probabilistic", is_chance, "{answer}");
        assert_eq!(answer.get("chance").is_some(), is_chance, "{answer}");
        assert_eq!(answer["chance"], verified["chance"], "{answer}");
    }
    assert_eq!(verified["assumes"].is_string(), is_chance, "{verified}");
    let field = if is_chance {
        "\"error_bits\": "
    } else {
        "\"height\": "
    };
    place.write("p", text.replace(field, &format!("{field}1")));
    assert_eq!(code(&place.run(&verify)), 4, "a changed proof");
}

/// Kills members one after another and then all at once, under load.
fn kills_lose_nothing(flags: &str) {
    let place = Place::new();
    let (mut members, load) = loaded(&place, flags);
    for number in tiered(follower_and_leader(&members), (0..MEMBERS).collect()) {
        members.kill(number);
        load.wait_for(ENOUGH);
        members.start(number);
        members.until("it is back", |all| {
            load.wait_for(1);
            all.is_ready(number).then_some(())
        });
    }
    (0..MEMBERS).for_each(|number| members.kill_without_waiting(number));
    for number in 0..MEMBERS {
        members.ended(number);
        members.start(number);
    }
    load.wait_for(ENOUGH);
    let verdict = judge(&mut members, &load.finish());
    assert!(verdict.violations.is_empty(), "{verdict:#?}");
}

/// Returns a follower and the leader, or any two members if the committee has no leader.
fn follower_and_leader(members: &Members) -> Vec<usize> {
    let is_leader = |number: &usize| {
        let status = members.until("a status", |all| all.status(*number));
        matches!(status.order.role, Role::Leader)
    };
    let leader = (0..MEMBERS).find(is_leader).unwrap_or(0);
    vec![(leader + 1) % MEMBERS, leader]
}

fn loaded(place: &Place, flags: &str) -> (Members, Load) {
    let program = Path::new(env!("CARGO_BIN_EXE_consortium"));
    let flags: Vec<_> = flags.split(' ').map(String::from).collect();
    let mut members = Members::make_with(program, &place.path("ledger"), MEMBERS, 8, &flags);
    members.start_all();
    let load = Load::start("run", &members.genesis(), &members.apis(), SIZE);
    load.wait_for(ENOUGH);
    (members, load)
}

#[test]
fn finished_rounds_of_several_views_are_checked_in_a_folder() {
    let place = Place::new();
    let (mut members, load) = loaded(
        &place,
        "--group-engine quorum-broadcast --rotation-blocks 8",
    );
    members.until("a third view", |all| {
        load.wait_for(1);
        all.status(0).filter(|status| status.order.view.0 >= 2)
    });
    let verdict = judge(&mut members, &load.finish());
    assert!(verdict.violations.is_empty(), "{verdict:#?}");
    let report = place.json(&format!("{VERIFY} --dir ledger/member-0"));
    assert!(report["finished_rounds"].as_u64() > Some(2), "{report}");
}

#[test]
fn a_bad_choice_is_refused_before_anything_is_made() {
    let place = Place::new();
    for (flags, said) in [
        ("--group-engine raft", "quorum-broadcast, snowball"),
        ("--group-engine mod-smart", "no group engine"),
        ("--committee-engine snowball", "mod-smart"),
        ("--committee-engine mod-smart:k=1", "no parameters"),
        ("--group-engine certified:k=1", "no parameters"),
        ("--group-engine snowball:beta", "NAME=VALUE"),
        ("--group-engine snowball:beta=0", "beta"),
        ("--group-engine snowball:k=20,alpha=3", "alpha"),
        #[cfg(not(feature = "hbbft"))]
        ("--group-engine honeybadger", "--features hbbft"),
    ] {
        for verb in [
            "dev --dir new",
            "init --members 4 --dir new",
            #[cfg(feature = "lab")]
            "bench",
        ] {
            let (ended, talk) = place.ends(&format!("{verb} {flags}"));
            assert_eq!(ended, Some(2), "{verb} {flags}: {talk}");
            assert!(talk.contains(said), "{verb} {flags}: {talk}");
            assert!(!place.path("new").exists());
        }
    }
}

#[test]
#[cfg(feature = "hbbft")]
fn an_engine_is_refused_for_more_founders_than_it_serves() {
    let founders = " f.json".repeat(129);
    let init = format!("init --group-engine honeybadger --founder{founders}");
    let (ended, talk) = Place::new().ends(&init);
    assert!(ended == Some(2) && talk.contains("128"), "{talk}");
}

#[test]
fn a_ledger_keeps_its_engine_and_does_not_start_without_it() {
    let place = Place::new();
    place.done("dev --no-start --members 4 --dir old --group-engine snowball");
    let (ended, talk) = place.ends("dev --dir old --group-engine certified");
    assert!(
        ended == Some(2) && talk.contains("created with snowball"),
        "{talk}"
    );

    let (lacking, said) = if cfg!(feature = "hbbft") {
        ("raft", "no engine is named 'raft'")
    } else {
        ("honeybadger", "--features hbbft")
    };
    let path = place.path("old/member-0/genesis.json");
    let text = fs::read_to_string(&path).expect("is there");
    fs::write(path, text.replace("snowball", lacking)).expect("written");
    let (ended, talk) = place.ends("start --dir old/member-0");
    assert!(ended == Some(1) && talk.contains(said), "{talk}");
}

#[test]
fn every_group_engine_says_what_it_needs_gives_and_costs() {
    let listed = Place::new().json("engines");
    let engines = listed["engines"].as_array().expect("a list").iter();
    for engine in engines.filter(|engine| engine["name"] != "mod-smart") {
        for field in ["needs", "gives", "costs", "consistency"] {
            assert!(engine[field].is_string(), "{field} of {engine}");
        }
    }
}

#[test]
fn the_lab_compares_as_json_csv_and_picture() {
    let place = Place::new();
    let report = place.json(
        "lab engines --members 4,7 --loss 0,20 --blocks 3 --csv c --svg s \
         --group-engine quorum-broadcast snowball:k=20,alpha=15",
    );
    let messages = |row: usize| report["engines"][row]["messages"].as_f64().expect("a mean");
    assert!(messages(2) > 2.0 * messages(0), "{report}");
    let read = |name| place.read(name);
    assert_eq!(read("c").lines().count(), 1 + 8);
    assert!(read("c").contains("\n\"snowball:k=20,alpha=15\",7,20,"));
    assert!(read("s").contains("quorum-broadcast") && !read("s").contains("NaN"));
    // One point, and most of its figures are zero.
    place.done("lab engines --members 1 --loss 0 --group-engine certified --svg s");

    let report = place.json("lab snowball --members 100 --decisions 100");
    let first = &report["experiments"][0];
    assert!(
        first["decisions"].as_u64() >= Some(100) && first["wrong"] == 0,
        "{first}"
    );
    let refused = place.run("lab snowball --parameters beta=0");
    assert_eq!(code(&refused), 2, "{}", err(&refused));
}
