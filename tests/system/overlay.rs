//! Overlays in real members: datagrams, tags, events, the keyring, and who has left or died.
//!
//! Source: `docs/operate/overlay.md`. In: verbs. Out: what members say of each other.
//! Elsewhere: datagrams in detail (`net`), each protocol (`membership`).

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use crate::support::{Place, want_checkpoint};
use consortium::api::{OverlayMember, UserEventOrder};
use consortium::client::{Api, AskError};
use consortium_testing::until_async;
use serde_json::json;

/// The timeout of a request, which is far above what a busy machine needs.
const LIMIT: Duration = Duration::from_secs(90);

/// Puts `settings` in the place of the line that names the overlay of `member`.
fn settle(place: &Place, member: &str, settings: &str) {
    let path = place.path(&format!("l/{member}/member.toml"));
    let text = fs::read_to_string(&path).expect("is there");
    let others = text.lines().filter(|line| !line.starts_with("overlay ="));
    let others: Vec<&str> = others.collect();
    fs::write(path, format!("{settings}\n{}\n", others.join("\n"))).expect("written");
}

fn setting(place: &Place, member: &str, key: &str) -> String {
    let settings = place.json(&format!("config print --dir l/{member}"));
    settings[key].as_str().expect("text").into()
}

/// Waits until `api` knows the member `name` so.
async fn knows(api: &Api, name: &str, what: &str, is_so: impl Fn(&OverlayMember) -> bool) {
    let look = async || {
        let mut members = api.overlay(LIMIT).await.ok()?.members.into_iter();
        members.find(|member| member.name == name && is_so(member))
    };
    until_async(what, look).await;
}

/// Waits until the series that begins with `name` is above zero.
async fn counts(api: &Api, name: &str) {
    let look = async || {
        let metrics = api.metrics(LIMIT).await.ok()?;
        let line = metrics.lines().find(|line| line.starts_with(name))?;
        (!line.ends_with(" 0")).then_some(())
    };
    until_async(name, look).await;
}

#[tokio::test]
async fn members_on_swim_know_each_other_and_order_with_one_on_full_gossip() {
    let place = Place::new();
    let names = ["alice", "bob", "carol", "dave"];
    place.done("dev --no-start --names alice,bob,carol,dave --dir l");
    let swim = "overlay = \"swim:period_ms=200\"";
    settle(&place, "alice", &format!("{swim}\nstatistics_seconds = 1"));
    settle(
        &place,
        "bob",
        &format!("{swim}\ndatagram_loss_percent = 10"),
    );
    settle(&place, "carol", &format!("{swim}\ndatagrams = false"));
    place.done("tags zone=north --dir l/bob");
    let start = |name: &str| place.launch(&format!("l/{name}"), &[]);
    let [_alice, bob, carol, _dave] = names.map(start);
    let api = |name| Api::new(&format!("http://{}", setting(&place, name, "listen_api")));
    let apis = names.map(|name| api(name).expect("an address"));
    let alice = &apis[0];

    for (name, state, route) in [
        ("bob", "alive", "datagrams"),
        ("carol", "alive", "link"),
        ("dave", "unknown", "other_overlay"),
    ] {
        knows(alice, name, route, |one| {
            one.state == state && one.route == route
        })
        .await;
    }
    counts(&apis[1], "consortium_datagrams_total{what=\"lost\"}").await;
    let free = UdpSocket::bind(setting(&place, "dave", "listen_p2p"));
    free.expect("a member on full-gossip has no socket for datagrams");
    place.done("submit --dir l/dave put greeting hello");

    tags(&place, alice).await;
    events(&place, &apis).await;
    keyring(&place, alice).await;
    for api in &apis {
        let metrics = api.metrics(LIMIT).await.expect("it runs");
        let mut faults = metrics
            .lines()
            .filter(|line| line.starts_with("consortium_faults"));
        assert!(faults.all(|line| line.ends_with(" 0")), "{metrics}");
    }

    assert_eq!(bob.end("TERM"), Some(0));
    knows(alice, "bob", "it has left", |bob| bob.state == "left").await;
    let _bob = start("bob");
    knows(alice, "bob", "it is back", |bob| bob.state == "alive").await;
    carol.kill();
    knows(alice, "carol", "it is dead", |carol| carol.state == "dead").await;
    let said = fs::read_to_string(place.log_file("l/alice")).expect("is there");
    assert!(said.contains("overlay swim; members alive="), "{said}");
}

async fn tags(place: &Place, alice: &Api) {
    let has = |one: &OverlayMember, tags| json!(one.tags) == tags;
    knows(alice, "bob", "tags", |bob| {
        has(bob, json!({"zone": "north"}))
    })
    .await;
    place.done("tags rack=7 --delete zone --dir l/bob");
    knows(alice, "bob", "new tags", |bob| {
        has(bob, json!({"rack": "7"}))
    })
    .await;
    let list = place.done("member list --dir l/alice");
    assert!(
        list.contains("over swim:") && list.contains("rack=7"),
        "{list}"
    );
    let list = place.json("member list --dir l/dave");
    assert!(list.get("overlay").is_none(), "{list}");
}

async fn events(place: &Place, apis: &[Api; 4]) {
    place.refuses(
        "event send deploy --dir l/dave",
        "invalid: does not support user events",
    );
    let order = place.json("event send deploy v2 --dir l/alice");
    let order: UserEventOrder = serde_json::from_value(order).expect("an order");
    apis[0]
        .send_user_event(&order, LIMIT)
        .await
        .expect("taken, and not sent again");
    let forged = UserEventOrder {
        text: "v3".into(),
        ..order.clone()
    };
    for (api, order) in [(&apis[0], &forged), (&apis[1], &order)] {
        let answer = api.send_user_event(order, LIMIT).await;
        assert!(matches!(answer, Err(AskError::Problem(problem)) if problem.status == 401));
    }
    place.done("event send done --dir l/alice");
    for api in &apis[..3] {
        let look = async || {
            api.user_events(0, LIMIT)
                .await
                .ok()
                .filter(|heard| heard.next > 1)
        };
        let heard = until_async("both events", look).await.events.into_iter();
        let mut heard: Vec<_> = heard
            .map(|one| [one.member_name, one.name, one.text])
            .collect();
        heard.sort();
        assert_eq!(heard, [["alice", "deploy", "v2"], ["alice", "done", ""]]);
    }
    let list = place.done("event list --dir l/carol");
    assert!(list.contains("alice  deploy  v2"), "{list}");
}

/// A fresh key and its id.
fn generate(place: &Place) -> [String; 2] {
    let key = place.json("keyring generate");
    ["key", "id"].map(|name| key[name].as_str().expect("text").into())
}

async fn keyring(place: &Place, alice: &Api) {
    let ([old, old_id], [new, new_id]) = (generate(place), generate(place));
    let keyring = |line: String| place.done(&format!("keyring {line}"));
    keyring(format!("install {old} --dir l/alice"));
    keyring(format!("install {old} --dir l/bob"));
    keyring(format!("install {new} --dir l/alice"));
    knows(alice, "bob", "its keys", |bob| bob.keys.is_some()).await;
    let early = format!("keyring use {new_id} --dir l/alice");
    place.refuses(&early, "keyring_unsafe: is not installed on bob");
    keyring(format!("install {new} --dir l/bob"));
    let ids = Some(vec![old_id.clone(), new_id.clone()]);
    knows(alice, "bob", "its keys", |bob| bob.keys == ids).await;
    keyring(format!("use {new_id} --dir l/alice"));
    let early = format!("keyring remove {old_id} --dir l/alice");
    place.refuses(&early, "keyring_unsafe: still used for encryption by bob");
    keyring(format!("use {new_id} --dir l/bob --force"));
    let decrypted = format!("consortium_keyring_operations_total{{key=\"{new_id}\",what=\"dec");
    counts(alice, &decrypted).await;
    let ids = Some(vec![new_id.clone(), old_id.clone()]);
    knows(alice, "bob", "its keys", |bob| bob.keys == ids).await;
    let list = keyring(format!("remove {old_id} --dir l/alice"));
    assert!(list.contains(&new_id) && !list.contains(&old_id), "{list}");
}

#[tokio::test]
async fn what_an_overlay_keeps_is_written_at_the_end_and_damage_to_it_stops_no_start() {
    let place = Place::new();
    let init = "dev --no-start --names alice,bob --overlay brahms:period_ms=100 --dir l";
    place.done(init);
    let start = |name: &str| place.launch(&format!("l/{name}"), &[]);
    let [alice, _bob] = ["alice", "bob"].map(start);
    let api = format!("http://{}", setting(&place, "alice", "listen_api"));
    let api = Api::new(&api).expect("an address");
    let is_sampled = |bob: &OverlayMember| bob.neighbour && bob.route == "datagrams";
    knows(&api, "bob", "a sample", is_sampled).await;
    assert_eq!(alice.end("TERM"), Some(0));
    let path = place.path("l/alice/overlay.kept");
    let kept = fs::read(&path).expect("it is written");
    fs::write(&path, &kept[..kept.len() / 2]).expect("written");
    let _alice = start("alice");
    knows(&api, "bob", "a sample again", is_sampled).await;
}

#[tokio::test]
async fn a_member_that_fetches_a_checkpoint_is_on_the_overlay_meanwhile() {
    let place = Place::new();
    let init = "dev --no-start --names alice,bob,carol,dave --overlay swim:period_ms=200 --dir l";
    place.done(init);
    place.done("tags zone=north --dir l/dave");
    want_checkpoint(&place, "l/dave", 0);
    let start = |name: &str| place.launch(&format!("l/{name}"), &[]);
    // One seat is too few to say where the chain stands, so dave stays a newcomer.
    let _running = ["alice", "dave"].map(start);
    let api = |name| Api::new(&format!("http://{}", setting(&place, name, "listen_api")));
    let [alice, dave] = ["alice", "dave"].map(|name| api(name).expect("an address"));
    knows(&alice, "bob", "silence is noticed", |bob| {
        bob.state == "dead"
    })
    .await;
    let is_in = |dave: &OverlayMember, zone| json!(dave.tags) == json!({ "zone": zone });
    knows(&alice, "dave", "it answers", |dave| {
        dave.state == "alive" && dave.route == "datagrams" && is_in(dave, "north")
    })
    .await;
    counts(&dave, "consortium_bootstrapping").await;

    let _others = ["bob", "carol"].map(start);
    until_async("it serves", async || {
        dave.is_ready(LIMIT).await.then_some(())
    })
    .await;
    place.done("tags zone=south --dir l/dave");
    knows(&alice, "dave", "its replica has taken over", |dave| {
        dave.state == "alive" && dave.route == "datagrams" && is_in(dave, "south")
    })
    .await;
}

#[test]
fn what_cannot_work_is_refused_with_what_can() {
    let place = Place::new();
    place.done("dev --no-start --names alice --dir l");
    for (overlay, says) in [
        ("swam", "invalid_plugin: full-gossip"),
        ("swim:perod_ms=1", "invalid_plugin: known: period_ms"),
        ("swim:period_ms=0", "invalid_plugin: period_ms must be from"),
        ("swim:period_ms", "invalid_plugin: NAME=VALUE"),
        ("full-gossip:a=1", "invalid_plugin: it has no parameters"),
    ] {
        settle(&place, "alice", &format!("overlay = \"{overlay}\""));
        place.refuses("config check --dir l/alice", says);
    }
    place.refuses(
        "start --dir l/alice",
        "invalid_plugin: it has no parameters",
    );
    settle(&place, "alice", "overlay = \"swim\"");

    let ([key, id], [_, absent]) = (generate(&place), generate(&place));
    place.refuses(
        "keyring install c2hvcnQ= --dir l/alice",
        "invalid_gossip_key",
    );
    place.refuses(
        &format!("keyring install {key} --dir nowhere"),
        "not_a_member_dir",
    );
    let said = place.feed("keyring install - --dir l/alice", &format!("{key}\n"));
    assert!(said.contains(&id) && !said.contains(&key), "{said}");
    let forced = "--dir l/alice --force";
    place.refuses(
        &format!("keyring remove {id} {forced}"),
        "gossip_key_in_use",
    );
    place.refuses(
        &format!("keyring use {absent} {forced}"),
        "gossip_key_not_installed",
    );
    let path = place.path("l/alice/keyring.key");
    let mode = fs::metadata(&path).expect("is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    fs::write(&path, "\n").expect("written");
    place.refuses("start --dir l/alice", "key_damaged: it has no key");

    place.refuses("tags zone --dir l/alice", "invalid_value: NAME=VALUE");
    place.refuses("tags a/b=c --dir l/alice", "invalid_tag");
    place.refuses(
        "event send a,b --dir l/alice",
        "invalid_value: 1 to 64 letters",
    );
}
