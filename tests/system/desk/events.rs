//! What the desk's own state does when the world around it changes.

use std::fs;
use std::time::Duration;

use consortium_testing::until_async;
use reqwest::Method;
use serde_json::{Value, json};

use super::world::{Caller, World, pack, problem, put, set, text};
use crate::wrong_clock::WrongClock;

/// Waits until the health report mentions `check`.
pub(super) async fn await_failure(caller: &Caller, check: &str) {
    let poll = async || {
        let response = caller.request(Method::GET, "/health").send().await.ok()?;
        let report = response.text().await.ok()?;
        report.contains(&format!("\"{check}\"")).then_some(())
    };
    until_async(&format!("a failure of '{check}'"), poll).await;
}

fn path_of(agreement: &Value) -> String {
    format!("/v1/agreements/{}", text(&agreement["id"]))
}

#[tokio::test]
#[ignore = "long: a variation of repeating a request"]
async fn a_wrong_clock_does_not_make_the_desk_forget_a_write() {
    let Some((behind, ahead)) = WrongClock::new("-8d").zip(WrongClock::new("+40d")) else {
        return consortium_testing::skip("libfaketime is not installed");
    };
    let world = World::new();
    let mut desk = world.desk("alice", "");
    let mut erp = desk.program("erp --write *");
    erp.write(&[put("notes", "1", 0, json!({"text": "new"}))])
        .await
        .unwrap();

    desk.restart_with(Some(&behind));
    erp.url.clone_from(&desk.url);
    await_failure(&erp, "clock").await;
    let change = [set("notes", &["1"], json!({"text": "once"}))];
    let keyed = erp.with("idempotency-key", "17");
    let first = keyed.write(&change).await.unwrap();
    let offer = json!({"changes": [pack("1")], "parties": ["bob"], "lifetime_s": 9 * 86_400});
    let draft = erp.post("/v1/proposals", &offer).await.unwrap();

    for (key, clock) in [("2", None), ("3", Some(&ahead)), ("4", None)] {
        desk.restart_with(clock);
        erp.url.clone_from(&desk.url);

        // Any write makes the desk remove what has expired.
        erp.write(&[pack(key)]).await.unwrap();
        let keyed = erp.with("idempotency-key", "17");
        assert_eq!(keyed.write(&change).await.unwrap(), first);
    }
    let note = erp.get("/v1/spaces/notes/record?key=1").await.unwrap();
    assert_eq!(note["version"], 2);

    // A draft that has waited for eight days is signed with the rest of its time.
    let approver = desk.program("approver --approve *");
    let shown = approver.get(&path_of(&draft)).await.unwrap();
    let sent = approver.decide(&draft["id"], "accept").await.unwrap();
    let signed = approver.get(&path_of(&sent)).await.unwrap();
    let deadline =
        |agreement: &Value| humantime::parse_rfc3339(text(&agreement["deadline"])).unwrap();
    assert!(deadline(&signed) < deadline(&shown) + Duration::from_secs(3600));

    // A new block shows that the clock is ahead, and agreements then expire by the ledger's time.
    let hand_over = [set("packs", &["2"], json!({"holder": "bob"}))];
    let proposer = desk.program("office --write * --approve *");
    let proposed = proposer.propose("bob", &hand_over).await.unwrap();
    desk.restart_with(Some(&ahead));
    erp.url.clone_from(&desk.url);
    let mut serial = 100_u32;
    let is_open = async || {
        serial += 1;
        erp.write(&[pack(&serial.to_string())]).await.unwrap();
        let shown = erp.get(&path_of(&proposed)).await.unwrap();
        (shown["state"] == "open").then_some(())
    };
    until_async("an open agreement", is_open).await;
    await_failure(&erp, "clock").await;
}

#[tokio::test]
async fn a_draft_outlasts_a_refusal_but_not_an_erasure_or_a_sign_out() {
    let world = World::new();
    let desk = world.desk("alice", "two_people = ['packs', 'visits']\nmemory_mib = 1");
    let clerk = desk.person("Clerk --group approvers").await;
    let director = desk.person("Director --group approvers").await;
    let visit = |version, guest| {
        put(
            "visits",
            "1",
            version,
            json!({"host": "alice", "guest": guest}),
        )
    };
    clerk.write(&[pack("1"), visit(0, "first")]).await.unwrap();
    let records = "/v1/spaces/visits/records";
    clerk.until(records, "/count", 1.into()).await;

    let draft = clerk.propose("bob", &[visit(1, "erasable")]).await.unwrap();
    world.run("alice", "forget visits/1 --as alice");
    let shown = director.until(&path_of(&draft), "/terms", json!([])).await;
    assert!(!shown.to_string().contains("erasable"), "{shown}");
    assert_eq!(shown["may_decide"], false, "{shown}");

    // It is refused at once, and ends within seconds. Its title could quote the erased value.
    let refusal = problem(director.decide(&draft["id"], "accept").await);
    assert!(refusal == "rejected" || refusal == "closed", "{refusal}");
    let inbox = clerk
        .until("/v1/inbox", "/ended/0/ending", "erased".into())
        .await;
    assert_eq!(inbox["ended"][0]["key"], "1", "{inbox}");
    let shown = director.get(&path_of(&draft)).await.unwrap();
    assert!(!json!([inbox, shown]).to_string().contains("Pallet"));

    let refill = |guest: &str| {
        json!({
            "action": "set",
            "space": "visits",
            "key": "1",
            "version": 1,
            "fields": {"guest": guest},
            "erasures": 1,
        })
    };
    let later = clerk.propose("bob", &[refill("copied")]).await.unwrap();

    // A new value leaves no trace of the erasure in the record's present version.
    clerk.write(&[refill("second")]).await.unwrap();
    let guest = "/records/0/fields/guest";
    clerk.until(records, guest, "second".into()).await;
    director.until(&path_of(&draft), "/terms", json!([])).await;

    // A draft that was made after the first erasure is hidden only by the second one.
    let shown = director.get(&path_of(&later)).await.unwrap();
    assert!(shown.to_string().contains("copied"), "{shown}");
    world.run("alice", "forget visits/1 --as alice");
    director.until(&path_of(&later), "/terms", json!([])).await;

    // The first approver leaves the company.
    let hand_over = [set("packs", &["1"], json!({"holder": "bob"}))];
    let draft = clerk.propose("bob", &hand_over).await.unwrap();
    world.run("alice", "desk sign-out Clerk");
    let decided = director.decide(&draft["id"], "accept").await.unwrap();
    assert_eq!(decided["approvals_missing"], 1);

    let deputy = desk.person("Deputy --group approvers").await;
    world.run(
        "alice",
        "client allow desk --reads all --writes notes/ --as alice",
    );
    assert_eq!(
        problem(deputy.decide(&draft["id"], "accept").await),
        "rejected"
    );
    world.run(
        "alice",
        "client allow desk --reads all --writes all --as alice",
    );
    let decided = deputy.decide(&draft["id"], "accept").await.unwrap();
    assert_eq!(decided["state"], "open");

    // An erasure also reaches a draft whose record does not fit into the desk's memory.
    let large = |key, version| {
        let fields = json!({"host": "alice", "guest": "x".repeat(32_000)});
        put("visits", key, version, fields)
    };
    for key in ["2", "3", "4", "5", "6"] {
        deputy.write(&[large(key, 0)]).await.unwrap();
    }
    await_failure(&deputy, "memory").await;
    assert_eq!(problem(deputy.get(records).await), "incomplete");
    let draft = deputy.propose("bob", &[large("6", 1)]).await.unwrap();
    let path = path_of(&draft);
    director.until(&path, "/may_decide", true.into()).await;
    world.run("alice", "forget visits/6 --as alice");
    director.until(&path, "/terms", json!([])).await;
}

#[tokio::test]
#[ignore = "long: a variation of requiring two people"]
async fn a_renamed_space_still_needs_two_people() {
    let world = World::new();
    let mut desk = world.desk("alice", "two_people = ['packs']");
    let mut erp = desk.program("erp --write * --approve *");
    erp.write(&[pack("1")]).await.unwrap();
    let list = erp
        .until("/v1/spaces/packs/records", "/count", 1.into())
        .await;

    let path = world.place.path("rulebook.toml");
    let renamed = fs::read_to_string(&path)
        .unwrap()
        .replace("[spaces.packs]", "[spaces.boxes]\nprefix = 'packs/'")
        .replace("[spaces.packs.rules]", "[spaces.boxes.rules]")
        .replace("[spaces.replies]", "[spaces.packs]\nprefix = 'replies/'");
    world.revise(&renamed);

    // The feed tells of the new rulebook, also when the desk must ask the members for it.
    let feed = format!("/v1/changes?after={}&space=boxes", text(&list["cursor"]));
    let reload = json!({"kind": "reload", "space": "boxes"});
    erp.until(&feed, "/changes/0", reload.clone()).await;
    desk.restart();
    erp.url.clone_from(&desk.url);
    erp.until(&feed, "/changes/0", reload).await;

    let hand_over = [set("boxes", &["1"], json!({"holder": "bob"}))];
    let draft = erp.propose("bob", &hand_over).await.unwrap();
    assert_eq!(draft["approvals_missing"], 2, "{draft}");
}

#[tokio::test]
async fn a_list_that_would_lack_closed_records_is_refused() {
    let world = World::new();
    let mut desk = world.desk("alice", "");
    let mut erp = desk.program("erp --write *");
    let note = |key| put("notes", key, 0, json!({"text": key, "amount": "5"}));
    erp.write(&[note("2025/1"), note("2026/1")]).await.unwrap();
    let draft = a_running_desk_keeps_closed_records(&world, &erp).await;
    world.run(
        "alice",
        "space close notes/2025/ --archive books --as alice",
    );
    world.place.forget_archives();

    desk.restart();
    erp.url.clone_from(&desk.url);
    let records = "/v1/spaces/notes/records";
    for path in [
        records,
        &format!("{records}?search=zzz"),
        "/v1/spaces/notes/workbook",
    ] {
        assert_eq!(problem(erp.get(path).await), "incomplete", "{path}");
    }
    for query in ["only=open", "filter=_key:ge:2026/", "filter=_key:eq:2026/1"] {
        let list = erp.get(&format!("{records}?{query}")).await.unwrap();
        assert_eq!(
            [&list["count"], &list["totals"]["amount"]],
            [&json!(1), &json!("5")]
        );
    }
    let partial = erp.get("/v1/spaces/notes/partial-records").await.unwrap();
    assert_eq!(partial["gaps"][0]["prefix"], "2025/");
    assert_eq!(
        partial["known_totals"]["amount"],
        json!({"known": "5", "lacks": "closed"})
    );

    let preview = "/v1/spaces/notes/import-previews?name=a.csv&existing=stop";
    let shown = erp
        .upload(preview, "key,text,amount\n2025/2,late,5\n")
        .await;
    assert_eq!(shown.unwrap()["problems"][0]["line"], 2);

    let history = erp.get("/v1/spaces/notes/history?key=2025/1").await;
    assert_eq!(problem(history), "closed");
    let history = erp.get("/v1/spaces/notes/history?key=2026/1").await;
    assert_eq!(history.unwrap().get("is_closed"), None);

    // The restarted desk lacks the closed record, and with it any trace of the erasure.
    let shown = erp.get(&path_of(&draft)).await.unwrap();
    assert_eq!(shown["terms"], json!([]), "{shown}");
    assert!(!shown.to_string().contains("Ada"), "{shown}");
}

/// Also erases a closed record, and returns a draft that had a copy of the erased value.
async fn a_running_desk_keeps_closed_records(world: &World, erp: &Caller) -> Value {
    let visit = |key| put("visits", key, 0, json!({"host": "alice", "guest": "Ada"}));
    erp.write(&[visit("2025/1"), visit("2025/10")])
        .await
        .unwrap();
    let records = "/v1/spaces/visits/records";
    for pointer in ["/records/0/fields/guest", "/records/1/fields/guest"] {
        erp.until(records, pointer, "Ada".into()).await;
    }

    let mut copy = visit("2025/1");
    copy["version"] = 1.into();
    let draft = erp.propose("bob", &[copy]).await.unwrap();

    // Without an archive, the records are frozen, but the members still have their history.
    world.run("alice", "space close visits/2025/ --as alice");
    let history = "/v1/spaces/visits/history?key=2025/1";
    erp.until(history, "/is_closed", true.into()).await;

    let close = "space close visits/2025/ --archive books --as alice";
    world.run("alice", close);
    erp.until(records, "/count", 2.into()).await;

    let cursor = erp.get("/v1/changes").await.unwrap()["cursor"].take();
    world.run("alice", "forget visits/2025/1 --as alice");
    let feed = format!("/v1/changes?after={}&space=visits", text(&cursor));
    erp.until(&feed, "/changes/0/erased_key", "2025/1".into())
        .await;
    erp.until(&path_of(&draft), "/terms", json!([])).await;
    draft
}

#[tokio::test]
#[ignore = "long: it combines the desk with the replacement of a member"]
async fn a_partners_new_identity_key_fails_a_check_and_stops_private_writes() {
    // Only a reader can give a private field its first value.
    let shared = r#"readers = ["host", "alice"]"#;
    let rulebook = super::world::RULEBOOK.replace(r#"readers = ["host"]"#, shared);
    let world = World::with_rulebook(&rulebook);
    let place = &world.place;
    let mut desk = world.desk("alice", "");
    let mut erp = desk.program("erp --write visits");
    let visit = |key| put("visits", key, 0, json!({"host": "bob", "guest": "Ada"}));
    erp.write(&[visit("1")]).await.unwrap();

    let members = world.run("alice", "member list");
    let row = members.lines().find(|line| line.contains(" bob ")).unwrap();
    let (old_id, _) = row.split_once(' ').unwrap();

    let new = world.run("bob", "key generate --dir new --name bob -o json");
    place.write("new.json", new);
    world.run("alice", "member replace bob new.json");
    let api = place.url("ledger/alice");
    let join = format!("member join --dir new --genesis ledger/genesis.json --api {api}");
    world.run("bob", &join);
    let _running = place.start("new");
    place.until("the replacement of bob", || {
        let output = world.command("alice", "member list").output().unwrap();
        let members = String::from_utf8_lossy(&output.stdout);
        (output.status.success() && !members.contains(old_id)).then_some(())
    });

    // A desk reviews the keys when it starts, and then only every 30 seconds.
    desk.restart();
    erp.url.clone_from(&desk.url);
    await_failure(&erp, "partner").await;
    let refused = erp.write(&[visit("2")]).await.unwrap_err();
    assert!(
        text(&refused["message"]).contains("bob has a new key"),
        "{refused}"
    );

    let tried = erp.try_out(&[visit("2")]).await.unwrap();
    assert_eq!(tried["problem"]["message"], refused["message"], "{tried}");
}
