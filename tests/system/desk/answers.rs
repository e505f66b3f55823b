//! A desk's answer is current and complete, or else it is an error or has another form.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::world::{Caller, Desk, World, problem, put, set, text};
use crate::client::liar::Liar;

const RULEBOOK: &str = r#"
edition = 2

[spaces.bills]
owner = "alice"
writers = ["alice", "bob"]
fields.site = "text"
fields.status = { one_of = ["new", "approved", "paid"] }
fields.total = { type = "integer", readers = ["alice"] }
rules."only small bills are approved" = 'new.status != "approved" || new.total <= 1000'
actions.pay = { by = ["alice"], when = 'status == "approved"', sets.status = "paid" }

[spaces.offers]
owner = "alice"
writers = ["alice", "bob"]
fields.seller = "member"
fields.price = { type = "integer", readers = ["seller"] }

[spaces.visits]
owner = "alice"
fields = { host = "member", guest = { type = "text", erasable = true, readers = ["host"] } }

[spaces.notes]
owner = "alice"
fields.text = "text"
"#;

const VIEWS: &str = "/v1/spaces/visits/saved/views";
const BILL_VIEWS: &str = "/v1/spaces/bills/saved/views";
const BILL_LAYOUTS: &str = "/v1/spaces/bills/saved/layouts";

async fn save(caller: &Caller, path: &str, name: &str, text: &str) {
    let saving = caller.request(Method::PUT, &format!("{path}?name={name}"));
    let response = saving.json(&json!({"text": text})).send().await.unwrap();
    assert_eq!(response.status(), 204);
}

async fn saved_names(caller: &Caller, path: &str) -> Vec<String> {
    let saved = caller.get(path).await.unwrap();
    let items = saved["items"].as_array().unwrap().iter();
    items.map(|item| text(&item["name"]).to_owned()).collect()
}

async fn status_of(caller: &Caller, path: &str) -> u16 {
    let response = caller.request(Method::GET, path).send().await.unwrap();
    response.status().as_u16()
}

#[tokio::test]
async fn no_answer_passes_off_a_breach_a_gap_or_an_old_state_as_the_truth() {
    let world = &World::with_rulebook(RULEBOOK);
    let is_cut_off = Arc::new(AtomicBool::new(false));
    let events = Arc::new(Mutex::new(()));
    let fronts = world.member_urls().map(|url| {
        let is_cut_off = Arc::clone(&is_cut_off);
        let events = Arc::clone(&events);
        let tell = move |path: &str, line: &str| {
            if path.starts_with("/v1/events") {
                drop(events.lock());
            }
            if is_cut_off.load(Ordering::Relaxed) {
                return "{}".to_owned();
            }
            line.to_owned()
        };
        Liar::new(&url, str::to_owned, tell)
    });
    let mut desk = world.desk("alice", "");
    let leaver = desk.person("Leaver --group readers").await;
    save(&leaver, VIEWS, "own", "sort=host").await;
    let me = leaver.get("/v1/me").await.unwrap();
    let file = format!("alice/desk/people/{}.json", text(&me["person"]));
    fs::remove_file(world.place.path(&file)).unwrap();

    desk.restart_behind(&fronts);
    let erp = &desk.program("erp --write *");
    let site = &desk.program("site --read * --hide bills.total");

    a_breach_gives_no_value_until_it_is_corrected(world, erp, site).await;
    a_competitors_values_are_neither_zero_nor_empty(world, erp).await;
    an_erased_value_leaves_the_saved_views(world, erp).await;
    an_erased_value_leaves_what_was_typed_in_other_spaces(world, &desk, erp).await;
    a_moved_space_is_read_at_its_new_prefix(world, &events, erp).await;

    // The desk has looked for erased people when it started.
    let returner = desk.person("Leaver --group readers").await;
    assert_eq!(returner.get(VIEWS).await.unwrap()["items"], json!([]));

    is_cut_off.store(true, Ordering::Relaxed);
    let closing = format!("/v1/closings/{}", "0".repeat(64));
    let reads = [
        "/v1/spaces/bills/records",
        "/v1/spaces/bills/records?search=north&group_by=site",
        "/v1/spaces/bills/workbook",
        "/v1/spaces/bills/record?key=1",
        "/v1/spaces/bills/history?key=1",
        "/v1/spaces/bills/proof?key=1",
        &closing,
        VIEWS,
        "/v1/inbox",
        "/v1/changes",
        "/v1/rulebook",
    ];
    let answers = join_all(reads.map(|path| erp.get(path))).await;
    for (path, answer) in reads.iter().zip(answers) {
        assert_eq!(problem(answer), "not_current", "{path}");
    }

    let old = erp.get("/v1/spaces/bills/partial-records").await.unwrap();
    assert_eq!(old["gaps"][0]["reason"], "not_current");
    assert_eq!(old["known_count"], 2);
    assert_eq!(
        old["known_totals"]["total"],
        json!({"known": "1000", "lacks": "not_current"})
    );
}

/// The desk's copy gets no events while `events` is locked.
async fn a_moved_space_is_read_at_its_new_prefix(world: &World, events: &Mutex<()>, erp: &Caller) {
    let note = put("notes", "1", 0, json!({"text": "old"}));
    erp.write(&[note]).await.unwrap();

    let moved = RULEBOOK.replace("[spaces.notes]", "[spaces.memos]\nprefix = 'notes/'")
        + "[spaces.notes]\nprefix = 'new/'\nowner = 'alice'\nfields.text = 'text'\n";
    {
        let _lag = events.lock().unwrap();
        world.revise(&moved);
    }
    let record = erp.get("/v1/spaces/notes/record?key=1").await.unwrap();
    assert_eq!(record["state"], "absent", "{record}");
}

async fn a_breach_gives_no_value_until_it_is_corrected(world: &World, erp: &Caller, site: &Caller) {
    let bill = |site, status, total| json!({"site": site, "status": status, "total": total});
    let bills = [
        put("bills", "1", 0, bill("north", "approved", 100)),
        put("bills", "2", 0, bill("south", "new", 73_737)),
    ];
    erp.write(&bills).await.unwrap();
    let cursor = erp.get("/v1/changes").await.unwrap()["cursor"].take();

    // Bob cannot read the total. No read below waits for his write, because each must have it.
    world.run("bob", "submit set bills/2 status=approved --as bob");
    let inbox = erp.get("/v1/inbox").await.unwrap();
    let items = inbox["items"].as_array().unwrap();
    assert_eq!(Vec::from_iter(items.iter().map(|item| &item["key"])), ["1"]);

    let records = "/v1/spaces/bills/records";
    let feed = format!("/v1/changes?after={}", text(&cursor));
    for (path, pointer) in [(records, "/records/1"), (&feed, "/changes/0/record")] {
        let answer = erp.get(path).await.unwrap();
        let record = answer.pointer(pointer).unwrap();
        assert_eq!(record["state"], "unreadable", "{answer}");
        assert!(text(&record["breach"]).contains("only small bills"));
        assert!(!answer.to_string().contains("7373"), "{answer}");
    }

    for (query, count, sum, export) in [
        ("", json!(2), Value::Null, 409),
        ("filter=status:eq:approved", Value::Null, Value::Null, 409),
        ("filter=site:eq:north", json!(1), json!("100"), 200),
    ] {
        let list = erp.get(&format!("{records}?{query}")).await.unwrap();
        assert_eq!(
            [&list["count"], &list["totals"]["total"]],
            [&count, &sum],
            "{query}"
        );
        let workbook = format!("/v1/spaces/bills/workbook?{query}");
        assert_eq!(status_of(erp, &workbook).await, export, "{query}");
    }
    assert_eq!(
        status_of(erp, "/v1/spaces/bills/partial-workbook").await,
        200
    );

    let path = "/v1/spaces/bills/record?key=2";
    let record = erp.get(path).await.unwrap();
    assert_eq!(
        [&record["fields"], &record["actions"]],
        [&Value::Null, &json!([])]
    );
    assert_eq!(record["dispute"]["signers"][0]["name"], "bob");
    assert_eq!(record["dispute"]["fields"]["total"], "73737");
    let narrow = site.get(path).await.unwrap();
    assert_eq!([&narrow["fields"], &narrow["dispute"]], [&Value::Null; 2]);
    assert!(!text(&narrow["breach"]).contains("small"), "{narrow}");

    let mut payment = set("bills", &["2"], json!({"status": "paid"}));
    payment["version"] = 2.into();
    erp.write(&[payment]).await.unwrap_err();
    let correction = put("bills", "2", 2, bill("south", "approved", 900));
    erp.write(&[correction]).await.unwrap();
    assert_eq!(erp.get(records).await.unwrap()["totals"]["total"], "1000");
    assert_eq!(erp.get("/v1/inbox").await.unwrap()["items"][1]["key"], "2");
}

async fn a_competitors_values_are_neither_zero_nor_empty(world: &World, erp: &Caller) {
    let own = put("offers", "1", 0, json!({"seller": "alice", "price": 5}));
    erp.write(&[own]).await.unwrap();
    world.run(
        "bob",
        r#"submit put offers/2 {"seller":"bob","price":7} --as bob"#,
    );

    let records = "/v1/spaces/offers/records";
    let grouped = erp
        .get(&format!("{records}?group_by=seller"))
        .await
        .unwrap();
    let groups = json!([
        {"value": "alice", "count": 1, "totals": {"price": "5"}},
        {"value": "bob", "count": 1, "totals": {}},
    ]);
    assert_eq!(
        [&grouped["groups"], &grouped["totals"]],
        [&groups, &json!({})]
    );

    let empty = erp
        .get(&format!("{records}?filter=price:empty"))
        .await
        .unwrap();
    assert_eq!(
        [&empty["records"], &empty["count"]],
        [&json!([]), &Value::Null]
    );
    assert_eq!(
        problem(erp.get(&format!("{records}?group_by=price")).await),
        "incomplete"
    );
    assert_eq!(status_of(erp, "/v1/spaces/offers/workbook").await, 409);
    assert_eq!(
        status_of(erp, "/v1/spaces/offers/workbook?column=seller").await,
        200
    );
}

async fn an_erased_value_leaves_the_saved_views(world: &World, erp: &Caller) {
    let visit = |key, guest| put("visits", key, 0, json!({"host": "alice", "guest": guest}));
    erp.write(&[visit("1", "Ada Lovelace"), visit("2", "Grace")])
        .await
        .unwrap();

    for (name, options) in [
        ("a", "search=lovelace"),
        ("b", "sort=host&filter=guest%3Ane%3AAda+Lovelace"),
        ("c", "search=grace"),
        ("d", "filter=host%3Aeq%3Abob"),
        ("e%20for%20Lovelace", "sort=host"),
        ("f%20for%20Grace", "sort=host"),
        ("g%20with%20love", "sort=host"),
        ("h", r#"{"guest": "Ada Lovelace"}"#),
        ("i", "search=lovel"),
        ("j", "search=overdue"),
        ("k", "filter=guest%3Aeq%3ANobody"),
    ] {
        save(erp, VIEWS, name, options).await;
    }

    world.run("alice", "forget visits/1 --as alice");
    assert_eq!(
        saved_names(erp, VIEWS).await,
        ["c", "d", "f for Grace", "g with love", "j", "k"]
    );
}

async fn an_erased_value_leaves_what_was_typed_in_other_spaces(
    world: &World,
    desk: &Desk<'_>,
    erp: &Caller,
) {
    let visit = |guest| json!({"host": "alice", "guest": guest});
    let visits = [
        put("visits", "3", 0, visit("May Somerville")),
        put("visits", "4", 0, visit("Emmy Noether")),
        put("visits", "5", 0, visit("Emmy Noether")),
        put("visits", "6", 0, visit("Mary Anning")),
    ];
    erp.write(&visits).await.unwrap();

    for (name, options) in [
        ("Due%20in%20May", "search=may"),
        ("Somerville", "sort=site"),
        ("a", "search=somerville"),
        ("b", "filter=site%3Aeq%3AMay+Somerville"),
    ] {
        save(erp, BILL_VIEWS, name, options).await;
    }
    save(erp, BILL_LAYOUTS, "a", r#"{"skip": [["Somerville", "*"]]}"#).await;
    save(erp, BILL_LAYOUTS, "b", r#"{"skip": [["Sum", "*"]]}"#).await;

    // These two must not learn whether their guess was right.
    let guessers = [
        desk.program("narrow --read bills"),
        desk.program("blind --read * --hide visits.guest"),
    ];
    for guesser in &guessers {
        save(guesser, BILL_VIEWS, "guess", "search=somerville").await;
    }

    let mut drafts = Vec::new();
    for (key, title, site) in [
        ("3", "Refund for Somerville", "east"),
        ("4", "Bill for May", "east"),
        ("5", "Gift for Somerville", "at May Somerville's"),
        ("6", "Tea", "at May Somerville's"),
        ("7", "Coffee", "with Noether"),
    ] {
        let bill = json!({"site": site, "status": "new", "total": 1});
        let body = json!({"changes": [put("bills", key, 0, bill)], "parties": [], "title": title});
        drafts.push(erp.post("/v1/proposals", &body).await.unwrap());
    }
    erp.decide(&drafts[2]["id"], "reject").await.unwrap();

    world.run("alice", "forget visits/3 --as alice");
    let mut shown = vec![erp.get("/v1/inbox").await.unwrap()];
    for draft in &drafts {
        let path = format!("/v1/agreements/{}", text(&draft["id"]));
        shown.push(erp.get(&path).await.unwrap());
    }
    let shown = Value::from(shown);
    assert!(!shown.to_string().contains("Somerville"), "{shown}");
    assert_eq!(shown[1]["state"], "draft");
    assert_eq!(shown[2]["title"], "Bill for May");
    assert_eq!(shown[4]["ending"], "erased");

    assert_eq!(saved_names(erp, BILL_VIEWS).await, ["Due in May"]);
    assert_eq!(saved_names(erp, BILL_LAYOUTS).await, ["b"]);
    for guesser in &guessers {
        assert_eq!(saved_names(guesser, BILL_VIEWS).await, ["guess"]);
    }

    // A draft stays while another record has the name, even if only in its history.
    let coffee = format!("/v1/agreements/{}", text(&drafts[4]["id"]));
    world.run("alice", "forget visits/4 --as alice");
    assert_eq!(erp.get(&coffee).await.unwrap()["state"], "draft");
    let edit = put("visits", "5", 1, visit("Sophie Germain"));
    erp.write(&[edit]).await.unwrap();
    world.run("alice", "forget visits/6 --as alice");
    assert_eq!(erp.get(&coffee).await.unwrap()["state"], "draft");

    world.run("alice", "forget visits/5 --as alice");
    let ended = erp.get(&coffee).await.unwrap();
    assert_eq!(ended["ending"], "erased");
    assert!(!ended.to_string().contains("Noether"), "{ended}");
}
