//! Writing, listing, importing and following records.

use consortium_testing::until_async;
use serde_json::{Value, json};

use super::erasure;
use super::world::{Caller, RULEBOOK, World, pack, problem, put, set, text};

fn keys(list: &Value) -> Vec<&str> {
    let records = list["records"].as_array().unwrap().iter();
    records.map(|record| text(&record["key"])).collect()
}

#[tokio::test]
async fn records_are_checked_listed_and_followed_with_exact_numbers() {
    let world = World::new();
    let mut desk = world.desk("alice", "");
    let mut erp = desk.program("erp --write *");
    let start = erp.get("/v1/changes").await.unwrap()["cursor"].take();

    let note = |key, text, amount| put("notes", key, 0, json!({"text": text, "amount": amount}));
    let notes = [
        note("a", "Rent", "9007199254740993.01"),
        note("b", "rent", "0.2"),
        note("c", "<b>Öl</b>", "10"),
        put("notes", "d", 0, json!({"text": "Rent"})),
    ];
    erp.write(&notes).await.unwrap();

    // A mistake is named with its record and its field, whether it is tried or written.
    let mistakes = [
        (note("e", "", "-1"), "amount", "an amount is not negative"),
        (note("e", "", "ten"), "amount", "amount must be a number"),
        (
            set("notes", &["a"], json!({"_private": 1})),
            "_private",
            "has no field",
        ),
        (
            put("replies", "e", 0, json!({"note": "z"})),
            "note",
            "must exist",
        ),
        (
            put("salaries", "e", 0, json!({"cents": "1.5"})),
            "cents",
            "whole number",
        ),
    ];
    for (change, field, words) in mistakes {
        let changes = [note("fine", "", "1"), change];
        let tried = erp.try_out(&changes).await.unwrap()["problem"].take();
        assert_eq!(tried["field"], field, "{tried}");
        assert!(text(&tried["message"]).contains(words), "{tried}");
        assert_eq!(erp.write(&changes).await.unwrap_err(), tried);
    }

    // A set can remove a field that only an earlier rulebook has declared.
    let mut removal = [set("notes", &["a"], json!({"remark": null}))];
    removal[0]["version"] = 1.into();
    assert_eq!(erp.try_out(&removal).await.unwrap()["is_accepted"], true);

    // A form that somebody else has overtaken changes nothing.
    assert_eq!(problem(erp.write(&notes[..1]).await), "changed");
    let mut overtaken = set("notes", &["a", "b"], json!({"text": "Lease"}));
    overtaken["expected"] = json!({"text": "Rent"});
    let refused = erp.write(&[overtaken]).await.unwrap_err();
    assert_eq!([&refused["code"], &refused["key"]], ["changed", "b"]);

    let lists = [
        ("", vec!["a", "b", "c", "d"]),
        ("sort=-amount&limit=2", vec!["a", "c"]),
        ("sort=amount&offset=1", vec!["b", "c", "a"]),
        ("filter=amount:gt:9007199254740993", vec!["a"]),
        ("filter=amount:lt:11&filter=text:ne:rent", vec!["c"]),
        ("filter=_key:gt:b&limit=1", vec!["c"]),
        // The last key of a page need not exist any more.
        ("filter=_key:gt:bb", vec!["c", "d"]),
        ("filter=_key:gt:d", vec![]),
        ("filter=amount:empty:", vec!["d"]),
        ("search=RENT", vec!["a", "b", "d"]),
        ("search=%C3%B6l", vec!["c"]),
    ];
    for (query, expected) in lists {
        let list = erp.get(&format!("/v1/spaces/notes/records?{query}")).await;
        assert_eq!(keys(&list.unwrap()), expected, "{query}");
    }
    for query in [
        "filter=amount:gt:x",
        "filter=amuont:eq:1",
        "fitler=a",
        "limit=1001",
    ] {
        let list = erp.get(&format!("/v1/spaces/notes/records?{query}")).await;
        assert_eq!(problem(list), "invalid", "{query}");
    }

    let grouped = erp
        .get("/v1/spaces/notes/records?group_by=text")
        .await
        .unwrap();
    assert_eq!(grouped["totals"]["amount"], "9007199254741003.21");
    let largest = json!({"value": "Rent", "count": 2, "totals": {"amount": "9007199254740993.01"}});
    assert_eq!(grouped["groups"][0], largest);
    assert!(
        world
            .run("bob", "get notes/a")
            .contains(":9007199254740993.01")
    );

    // A cursor outlives the desk's memory.
    let deletion = json!({"action": "delete", "space": "notes", "key": "d", "version": 1});
    erp.write(&[deletion]).await.unwrap();
    let feed = format!("/v1/changes?after={}&space=notes", text(&start));
    let recent = erp
        .until(&feed, "/changes/4/record/state", "absent".into())
        .await;
    desk.restart();
    erp.url.clone_from(&desk.url);
    assert_eq!(erp.get(&feed).await.unwrap()["changes"], recent["changes"]);
    erp.until("/v1/spaces/notes/records", "/count", 3.into())
        .await;

    let next = format!("/v1/changes?after={}&wait_s=30", text(&recent["cursor"]));
    let future = erp
        .get(&format!(
            "/v1/changes?after=9999{}",
            text(&recent["cursor"])
        ))
        .await;
    assert_eq!(problem(future), "invalid");
    let late = [pack("late")];
    let (waited, written) = tokio::join!(erp.get(&next), erp.write(&late));
    written.unwrap();
    assert_eq!(waited.unwrap()["changes"][0]["record"]["key"], "late");

    let metrics = erp.request(reqwest::Method::GET, "/metrics").send().await;
    let metrics = metrics.unwrap().text().await.unwrap();
    assert!(
        metrics.contains("consortium_desk_problem{check=\"key\"} 0\n"),
        "{metrics}"
    );

    // A desk whose key has been revoked is not healthy.
    assert_eq!(erp.get("/health").await.unwrap()["is_healthy"], true);
    world.run("alice", "client revoke desk --as alice");
    let failing = async || {
        let response = erp
            .request(reqwest::Method::GET, "/health")
            .send()
            .await
            .ok()?;
        (response.status() == 503).then_some(response)
    };
    let health: Value = until_async("a failing check", failing)
        .await
        .json()
        .await
        .unwrap();
    assert_eq!(health["problems"][0], "key");
    assert_eq!(problem(erp.write(&[pack("nameless")]).await), "unavailable");
}

#[tokio::test]
async fn an_import_writes_what_its_preview_has_shown() {
    let world = World::new();
    let desk = world.desk("alice", "");
    let erp = desk.program("erp --write notes");
    erp.write(&[put("notes", "n1", 0, json!({"text": "old"}))])
        .await
        .unwrap();

    let preview = "/v1/spaces/notes/import-previews?name=a.csv";
    let wrong = "key,text,amount\nn1,new,1\nn2,x,-1\nn2,y,2\n";
    let wrong = erp.upload(preview, wrong).await.unwrap();
    let problems = wrong["problems"].as_array().unwrap().iter();
    let lines = Vec::from_iter(problems.map(|problem| &problem["line"]));
    assert_eq!(lines, [4, 2, 3], "{wrong}");

    let rows = String::from_iter((0..150).map(|number| format!("n{number},new,{number}\n")));
    let file = format!("key,text,amount\n{rows}");
    let import_after_preview = async || {
        let shown = erp
            .upload(&format!("{preview}&existing=replace"), &file)
            .await
            .unwrap();
        assert_eq!([&shown["created"], &shown["replaced"]], [149, 1]);
        let digest = text(&shown["digest"]);
        format!("/v1/spaces/notes/imports?name=a.csv&existing=replace&digest={digest}")
    };

    let outdated = import_after_preview().await;
    erp.write(&[set("notes", &["n1"], json!({"text": "newer"}))])
        .await
        .unwrap();
    assert_eq!(problem(erp.upload(&outdated, &file).await), "changed");

    let import = import_after_preview().await;
    assert_eq!(
        erp.upload(&import, &file).await.unwrap()["is_written"],
        true
    );
    erp.until("/v1/spaces/notes/records", "/totals/amount", "11175".into())
        .await;
    assert_eq!(erp.upload(&import, &file).await.unwrap()["unchanged"], 150);

    // A replacement names what it removes, and a deleted record comes back only on request.
    world.run("alice", "submit del notes/n2 --as alice");
    let short = "key,text\nn1,new\nn2,new\n";
    let stopped = erp.upload(preview, short).await.unwrap();
    let message = text(&stopped["problems"][1]["message"]);
    assert!(message.contains("was deleted"), "{stopped}");
    let replacing = format!("{preview}&existing=replace");
    let shown = erp.upload(&replacing, short).await.unwrap();
    assert_eq!([&shown["created"], &shown["replaced"]], [1, 1]);
    assert_eq!(
        shown["removals"],
        json!([{"field": "amount", "records": 1}])
    );

    // An update needs no other columns, and has no limit of its own.
    let updating = format!("{preview}&existing=update");
    let rows = String::from_iter((3..150).map(|number| format!("n{number},0.5\n")));
    let amounts = format!("key,amount\n{rows}");
    let shown = erp.upload(&updating, &amounts).await.unwrap();
    assert_eq!(shown["replaced"], 147, "{shown}");
    assert_eq!(shown["removals"], json!([]));
    let digest = text(&shown["digest"]);
    let import = format!("/v1/spaces/notes/imports?name=a.csv&existing=update&digest={digest}");
    let export = world.run("alice", "list notes/n149 -o csv --fields");
    assert_eq!(
        erp.upload(&import, &amounts).await.unwrap()["is_written"],
        true
    );
    assert_eq!(
        erp.upload(&import, &amounts).await.unwrap()["unchanged"],
        147
    );
    let record = erp.get("/v1/spaces/notes/record?key=n149").await.unwrap();
    assert_eq!(record["fields"], json!({"text": "new", "amount": "0.5"}));

    for (address, file, words) in [
        (&updating, "key,amount\nother,1\n", "does not exist"),
        (&updating, "key,amount\nn2,1\n", "was deleted"),
        (&updating, export.as_str(), "since this was exported"),
        (&replacing, export.as_str(), "since this was exported"),
    ] {
        let refused = erp.upload(address, file).await.unwrap();
        let message = text(&refused["problems"][0]["message"]);
        assert!(message.contains(words), "{refused}");
    }

    let titled = erp.upload(preview, "Notes\n\nkey,text\nother,a\n").await;
    let notes = json!(["line 1 is skipped as a title: \"Notes\""]);
    assert_eq!(titled.unwrap()["notes"], notes);

    let foreign = erp.upload(preview, "key,text\npacks/1,a\n").await.unwrap();
    assert!(text(&foreign["notes"][0]).contains("'packs'"), "{foreign}");

    // A row finds a record whose key has its accent apart from the letter, as the file does.
    let apart = put("notes", "Ko\u{308}ln", 0, json!({"text": "İzmir"}));
    erp.write(&[apart]).await.unwrap();
    let search = "/v1/spaces/notes/records?search=izmir";
    erp.until(search, "/records/0/key", "Ko\u{308}ln".into())
        .await;
    let cities = "key,text\nKo\u{308}ln,a\nZu\u{308}rich,b\n";
    let shown = erp.upload(&replacing, cities).await.unwrap();
    assert_eq!([&shown["created"], &shown["replaced"]], [1, 1]);
    assert_eq!(shown["sample"][1]["key"], "Z\u{fc}rich");

    let extra = erp.upload(preview, "key,text,remark\nn1,a,b\n").await;
    let extra = extra.unwrap_err().to_string();
    assert!(extra.contains("leave it out"), "{extra}");
}

#[tokio::test]
async fn an_erased_field_leaves_the_lists_and_the_feed() {
    let world = World::with_rulebook(&format!("{RULEBOOK}{}", erasure::SPACES));
    let desk = world.desk("alice", "two_people = ['patients']");
    let erp = desk.program("erp --write visits");
    let start = erp.get("/v1/changes").await.unwrap()["cursor"].take();

    // The version says for whom a form's change is encrypted.
    let visit = put(
        "visits",
        "1",
        0,
        json!({"host": "alice", "guest": "Inspector 1"}),
    );
    erp.write(&[visit]).await.unwrap();
    let mut correction = set("visits", &["1"], json!({"guest": "Inspector 2"}));
    assert_eq!(
        erp.write(&[correction.clone()]).await.unwrap_err()["field"],
        "host"
    );
    correction["version"] = 1.into();
    erp.write(&[correction.clone()]).await.unwrap();
    assert_eq!(problem(erp.write(&[correction]).await), "changed");

    let list = "/v1/spaces/visits/records";
    erp.until(list, "/records/0/fields/guest", "Inspector 2".into())
        .await;
    world.run("alice", "forget visits/1 --as alice");
    erp.until(
        list,
        "/records/0/hidden_fields/0/reason",
        "forgotten".into(),
    )
    .await;
    let feed = erp
        .get(&format!("/v1/changes?after={}", text(&start)))
        .await;
    let feed = feed.unwrap().to_string();
    assert!(
        feed.contains("visits") && !feed.contains("Inspector"),
        "{feed}"
    );

    // An old file brings the value back neither before nor after the record is deleted.
    let preview = "/v1/spaces/visits/import-previews?name=a.csv&existing=replace";
    let file = "key,host,guest\n1,alice,Inspector 2\n";
    assert_eq!(erp.upload(preview, file).await.unwrap()["kept"], 1);

    // A row that changes another field too is not skipped as if nothing were lost.
    let moved = file.replace("alice", "bob");
    let blocked = erp.upload(preview, &moved).await.unwrap();
    assert_eq!(blocked["kept"], 0, "{blocked}");
    let message = text(&blocked["problems"][0]["message"]);
    assert!(message.contains("erased"), "{blocked}");

    // A program that has read the record before cannot restore it, unless it states the erasure.
    let fields = json!({"host": "alice", "guest": "Inspector 2"});
    let mut refill = set("visits", &["1"], fields.clone());
    refill["version"] = 2.into();
    for stale in [put("visits", "1", 2, fields), refill.clone()] {
        assert_eq!(problem(erp.write(&[stale]).await), "changed");
    }

    // A form that was open during the erasure cannot pass the value on to a new reader.
    let mut passed_on = refill.clone();
    passed_on["fields"]["host"] = "bob".into();
    let tried = erp.try_out(std::slice::from_ref(&passed_on)).await.unwrap();
    assert_eq!(tried["problem"]["code"], "changed", "{tried}");
    assert_eq!(tried["problem"]["field"], "guest", "{tried}");
    assert_eq!(problem(erp.write(&[passed_on]).await), "changed");

    let record = erp.get("/v1/spaces/visits/record?key=1").await;
    refill["erasures"] = record.unwrap()["erasures"].take();
    erp.write(&[refill]).await.unwrap();

    world.run("alice", "submit del visits/1 --as alice");
    erp.until(list, "/records", json!([])).await;
    let skipped = erp.upload(preview, file).await.unwrap();
    assert_eq!(skipped["kept"], 1);
    assert!(
        skipped["notes"].to_string().contains("skips 1 of 1 rows"),
        "{skipped}"
    );

    let shared = erp.upload(preview, "key,host,guest\n2,bob,Ada\n").await;
    let readers = json!([{"company": "bob", "fields": ["guest"], "records": 1}]);
    assert_eq!(shared.unwrap()["new_readers"], readers);

    // Nor does a file bring back a record that was forgotten as a whole.
    let office = desk.program("office --write people");
    world.run("alice", r#"submit put people/1 {"name":"Ada"} --as alice"#);
    let people = "/v1/spaces/people/records";
    let written = office
        .until(people, "/records/0/fields/name", "Ada".into())
        .await;
    world.run("alice", "forget people/1 --as alice");
    let erased = office
        .until(people, "/records/0/state", "forgotten".into())
        .await;
    for fact in ["height", "time", "signers"] {
        assert_eq!(erased["records"][0][fact], written["records"][0][fact]);
    }
    let stale = put("people", "1", 1, json!({"name": "Ada"}));
    assert_eq!(problem(office.write(&[stale]).await), "changed");
    for existing in ["replace", "update"] {
        let preview = format!("/v1/spaces/people/import-previews?name=a.csv&existing={existing}");
        let is_kept = async || {
            let shown = office.upload(&preview, "key,name\n1,Ada\n").await.unwrap();
            (shown["kept"] == 1).then_some(())
        };
        until_async("a skipped row", is_kept).await;
    }

    a_change_follows_only_the_erasures_that_its_caller_has_read(&world, &office).await;
    erasure::callers_erase_what_their_company_may(&world, &desk).await;
}

async fn a_change_follows_only_the_erasures_that_its_caller_has_read(
    world: &World,
    office: &Caller,
) {
    let path = "/v1/spaces/people/record?key=1";
    let mut rewrite = put("people", "1", 1, json!({"name": "Ada"}));
    rewrite["erasures"] = office.get(path).await.unwrap()["erasures"].take();
    assert_eq!(rewrite["erasures"], 1);
    office.write(&[rewrite.clone()]).await.unwrap();

    // This request is prepared before the second erasure, and arrives after it.
    rewrite["version"] = 2.into();
    world.run("alice", "forget people/1 --as alice");
    assert_eq!(problem(office.write(&[rewrite]).await), "changed");
    assert_eq!(office.get(path).await.unwrap()["state"], "forgotten");
}
