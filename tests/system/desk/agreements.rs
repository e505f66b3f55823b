//! Proposing and approving, and who the ledger says has done so.

use std::fs;
use std::path::Path;

use consortium_testing::until_async;
use reqwest::Method;
use serde_json::json;

use super::world::{World, pack, problem, put, set, text};

const PRICE: &str = "73195.46";
const LOG: &str = "<script>alert('4.1 degrees')</script>";

/// Asserts that no file under `dir` has one of the `secrets`, as it is or in hex.
fn assert_absent(dir: &Path, secrets: &[&str]) {
    for file in fs::read_dir(dir).unwrap() {
        let path = file.unwrap().path();
        if path.is_dir() {
            assert_absent(&path, secrets);
            continue;
        }

        let bytes = fs::read(&path).unwrap();
        for form in secrets
            .iter()
            .flat_map(|text| [text.to_string(), hex::encode(text)])
        {
            let found = memchr::memmem::find(&bytes, form.as_bytes());
            assert_eq!(found, None, "{} has {form}", path.display());
        }
    }
}

#[tokio::test]
async fn two_companies_hand_over_with_a_private_price_and_a_document() {
    let world = World::new();
    let desks = [world.desk("alice", ""), world.desk("bob", "")];
    let dispatcher = desks[0].person("Dispatcher --group approvers").await;
    let pharmacist = desks[1]
        .person("Pharmacist --group approvers --public-name staff-17")
        .await;

    let serials = Vec::from_iter((0..600).map(|number| format!("{number:03}")));
    let packs = Vec::from_iter(serials.iter().map(|serial| pack(serial)));
    dispatcher.write(&packs).await.unwrap();
    let salary = put("salaries", "night-porter", 0, json!({"cents": "98765432"}));
    dispatcher.write(&[salary]).await.unwrap();
    dispatcher
        .write(&[set(
            "salaries",
            &["night-porter"],
            json!({"cents": 98_765_433}),
        )])
        .await
        .unwrap();

    let upload = "/v1/spaces/deliveries/documents?key=17&name=log%22%E2%80%AE.html";
    let log = dispatcher.upload(upload, LOG).await.unwrap();
    let form = dispatcher.request(Method::POST, upload).body(LOG);
    let form = form.header("content-type", "multipart/form-data; boundary=x");
    assert_eq!(form.send().await.unwrap().status().as_u16(), 415);
    let compressed = dispatcher.request(Method::POST, upload).body(LOG);
    let compressed = compressed.header("content-encoding", "gzip");
    assert_eq!(compressed.send().await.unwrap().status().as_u16(), 415);

    let terms = |price| {
        let delivery = json!({"sender": "alice", "receiver": "bob", "price": price, "log": log});
        let mut hand_over = set("packs", &serials, json!({"holder": "bob"}));
        hand_over["expected"] = json!({"holder": "alice"});
        [put("deliveries", "17", 0, delivery), hand_over]
    };

    let free = dispatcher.try_out(&terms("0")).await.unwrap()["problem"].take();
    assert_eq!(free["field"], "price", "{free}");
    let alone = dispatcher.try_out(&terms(PRICE)).await.unwrap();
    assert_eq!(alone["problem"]["partners"], json!(["bob"]), "{alone}");

    // A document belongs to the space for which it was uploaded.
    let mut foreign = log.clone();
    foreign["at"] = text(&log["at"]).replace("/deliveries/", "/visits/").into();
    let mut misplaced = terms(PRICE);
    misplaced[0]["fields"]["log"] = foreign;
    for outcome in [
        dispatcher.write(&misplaced).await,
        dispatcher.propose("bob", &misplaced).await,
    ] {
        let refused = outcome.unwrap_err();
        assert_eq!([&refused["code"], &refused["field"]], ["rejected", "log"]);
    }

    // Bob could decrypt a price that nobody has approved if the desk sent this write.
    assert_eq!(problem(dispatcher.write(&terms("40404")).await), "rule");
    let changes = world.run("bob", "tail --from 0 --as bob");
    let has = |key: &str| changes.contains(key) || changes.contains(&hex::encode(key));
    assert!(has("packs/000") && !has("alice,bob/deliveries/17"));

    let id = dispatcher.propose("bob", &terms(PRICE)).await.unwrap()["id"].take();

    let inbox = pharmacist
        .until("/v1/inbox", "/agreements/0/id", id.clone())
        .await;
    let summary = json!(["deliveries: 17", "holder: alice → bob, 600 packs"]);
    assert_eq!(inbox["agreements"][0]["summary"], summary);
    let item = &inbox["items"][0];
    assert_eq!(
        json!([item["space"], item["key"], item["more_records"]]),
        json!(["deliveries", "17", 600])
    );
    let path = format!("/v1/agreements/{}", text(&id));
    pharmacist
        .until("/v1/spaces/packs/records", "/count", 600.into())
        .await;
    let shown = pharmacist.get(&path).await.unwrap();
    assert_eq!(shown["terms"][0]["fields"]["price"], PRICE, "{shown}");
    assert_eq!(shown["conditions"], json!(["deliveries/17 is new"]));

    // A partner's document is only ever saved.
    let request = pharmacist.request(Method::GET, &format!("{path}/documents/0"));
    let response = request.send().await.unwrap();
    let header = |name: &str| response.headers()[name].to_str().unwrap();
    assert!(header("content-disposition").starts_with("attachment; filename=\"log__.html\";"));
    assert_eq!(header("content-type"), "application/octet-stream");
    assert_eq!(header("x-content-type-options"), "nosniff");
    assert!(header("content-security-policy").ends_with("sandbox"));
    assert_eq!(response.text().await.unwrap(), LOG);

    for _ in 0..2 {
        assert_eq!(
            pharmacist.decide(&id, "accept").await.unwrap()["state"],
            "executed"
        );
    }
    let list = pharmacist
        .until(
            "/v1/spaces/deliveries/records",
            "/totals/price",
            PRICE.into(),
        )
        .await;
    let digest = text(&list["records"][0]["fields"]["log"]["sha256"]);
    let stored = format!("/v1/spaces/deliveries/document?key=17&sha256={digest}");
    let response = pharmacist
        .request(Method::GET, &stored)
        .send()
        .await
        .unwrap();
    assert_eq!(response.text().await.unwrap(), LOG);
    let other_name = pharmacist.get(&format!("{stored}&name=other")).await;
    assert_eq!(problem(other_name), "not_found");

    // Only a person's own company can resolve the pseudonym.
    let pseudonym = dispatcher.get("/v1/me").await.unwrap()["person"].take();
    let record = "/v1/spaces/deliveries/record?key=17";
    let signers = json!([
        {"name": "alice/desk", "person": pseudonym},
        {"name": "bob/desk", "person": "staff-17", "person_name": "Pharmacist"},
    ]);
    assert_eq!(pharmacist.get(record).await.unwrap()["signers"], signers);
    assert_eq!(
        dispatcher.get(record).await.unwrap()["signers"][0]["person_name"],
        "Dispatcher"
    );
    assert!(world.run("alice", "desk people").contains(text(&pseudonym)));

    let request = pharmacist.request(Method::GET, "/v1/spaces/deliveries/proof?key=17");
    let proof = request.send().await.unwrap().bytes().await.unwrap();
    world.place.write("17.proof", proof);
    let verify = "verify --genesis ledger/genesis.json --proof 17.proof";
    for report in [
        world.place.done(verify),
        world.run("bob", "history packs/599"),
    ] {
        assert!(
            report.contains(&format!("alice/desk/{}", text(&pseudonym))),
            "{report}"
        );
        assert!(report.contains("bob/desk/staff-17"), "{report}");
    }

    // A summary names a document, and a lot that is too large says so.
    let attach = [set(
        "deliveries",
        &["17"],
        json!({"log": log, "sender": "alice", "receiver": "bob"}),
    )];
    dispatcher.propose("bob", &attach).await.unwrap();
    let inbox = dispatcher.get("/v1/inbox").await.unwrap().to_string();
    assert!(!inbox.contains(text(&log["secret"])), "{inbox}");
    let lot = serials.iter().map(|serial| {
        put(
            "packs",
            serial,
            2,
            json!({"serial": serial, "holder": "alice"}),
        )
    });
    let tried = dispatcher.try_out(&Vec::from_iter(lot)).await.unwrap();
    assert!(
        text(&tried["problem"]["message"]).contains("256"),
        "{tried}"
    );

    let secrets = [
        PRICE,
        "4.1 degrees",
        "night-porter",
        "9876543",
        text(&log["secret"]),
    ];
    for company in ["alice", "bob"] {
        assert_absent(&world.place.path(company), &secrets);
    }
}

#[tokio::test]
async fn two_different_people_approve_what_they_saw() {
    let world = World::new();
    let alice = world.desk("alice", "");
    let mut bob = world.desk("bob", "two_people = ['packs']");
    let erp = alice.program("erp --write * --approve *");
    erp.write(&[pack("1"), pack("2")]).await.unwrap();
    let to = |holder| [set("packs", &["1"], json!({"holder": holder}))];

    // An expected value takes the place of the version, so this agreement outlasts other writes.
    let mut hand_over = to("bob");
    hand_over[0]["expected"] = json!({"serial": "1"});
    let id = erp.propose("bob", &hand_over).await.unwrap()["id"].take();

    let program = bob.program("erp --approve *");
    assert_eq!(problem(program.decide(&id, "accept").await), "forbidden");
    let clerk = bob.person("Clerk --group clerks").await;
    assert_eq!(problem(clerk.decide(&id, "accept").await), "forbidden");
    assert_eq!(problem(clerk.decide(&id, "reject").await), "forbidden");

    // A second session does not make a second person, and an approval outlives the desk.
    clerk
        .until("/v1/spaces/packs/records", "/count", 2.into())
        .await;
    for name in ["Pharmacist", "pharmacist", "Ｐharmacist"] {
        let pharmacist = bob.person(&format!("{name} --group approvers")).await;
        assert_eq!(
            pharmacist.decide(&id, "accept").await.unwrap()["approvals_missing"],
            1
        );
    }
    bob.restart();
    let pharmacist = bob.person("Pharmacist --group approvers").await;
    let director = bob.person("Director --group approvers").await;
    let path = format!("/v1/agreements/{}", text(&id));
    let shown = director
        .until(&path, "/approved_by", json!(["Pharmacist"]))
        .await;

    // If the record changes, nobody has approved what would now happen.
    let other = erp.propose("bob", &to("bob")).await.unwrap()["id"].take();
    world.run(
        "bob",
        &format!("agreement accept {} --as bob", text(&other)),
    );
    director
        .until(&path, "/terms/0/old/holder", "bob".into())
        .await;
    let decision = json!({"digest": shown["digest"]});
    assert_eq!(
        problem(director.post(&format!("{path}/accept"), &decision).await),
        "changed"
    );
    assert_eq!(
        director.decide(&id, "accept").await.unwrap()["approvals_missing"],
        1
    );
    let shown = pharmacist.get(&path).await.unwrap();
    assert_eq!(shown["lapsed_approvals"], json!(["Pharmacist"]));

    // Only a person's file has their name, so deleting that erases it here too.
    let person = pharmacist.get("/v1/me").await.unwrap()["person"].take();
    let file = format!("bob/desk/people/{}.json", text(&person));
    let file = world.place.path(&file);
    let saved = std::fs::read(&file).unwrap();
    std::fs::remove_file(&file).unwrap();
    let shown = director.get(&path).await.unwrap();
    assert_eq!(shown["lapsed_approvals"], json!([person]));
    std::fs::write(&file, saved).unwrap();

    assert_eq!(
        pharmacist.decide(&id, "accept").await.unwrap()["state"],
        "executed"
    );
    let record = pharmacist
        .get("/v1/spaces/packs/record?key=1")
        .await
        .unwrap();
    assert_eq!(
        record["signers"][1]["person_name"],
        "Director and Pharmacist"
    );

    // A proposal is a signature too, so it also waits for a second person.
    let draft = pharmacist.propose("alice", &to("alice")).await.unwrap();
    assert_eq!(
        json!([draft["state"], draft["approvals_missing"]]),
        json!(["draft", 1])
    );
    assert_eq!(
        pharmacist.decide(&draft["id"], "accept").await.unwrap()["state"],
        "draft"
    );
    assert_eq!(erp.get("/v1/inbox").await.unwrap()["agreements"], json!([]));
    assert_eq!(
        director.get("/v1/inbox").await.unwrap()["agreements"][0]["may_decide"],
        true
    );

    let sent = director.decide(&draft["id"], "accept").await.unwrap();
    assert_eq!(director.decide(&draft["id"], "accept").await.unwrap(), sent);
    let shown = director
        .get(&format!("/v1/agreements/{}", text(&sent["id"])))
        .await
        .unwrap();
    assert_eq!(shown["proposer"]["person_name"], "Pharmacist and Director");
    assert_eq!(shown["approved_by"], json!(["Pharmacist", "Director"]));
    assert_eq!(
        erp.decide(&sent["id"], "reject").await.unwrap()["state"],
        "rejected"
    );
    assert_eq!(problem(erp.decide(&sent["id"], "accept").await), "closed");

    // The author finds out how each proposal has ended, and only readers of the space see that.
    let writer = bob.program("writer --write packs");
    let refused = writer.propose("alice", &to("alice")).await.unwrap();
    director.decide(&refused["id"], "reject").await.unwrap();
    let withdrawn = erp.propose("bob", &to("bob")).await.unwrap();
    erp.decide(&withdrawn["id"], "reject").await.unwrap();
    let request = json!({"changes": to("alice"), "parties": ["alice"], "lifetime_s": 5});
    let expired = writer.post("/v1/proposals", &request).await.unwrap();
    let has_expired = async || {
        let shown = writer
            .get(&format!("/v1/agreements/{}", text(&expired["id"])))
            .await
            .ok()?;
        (shown["ending"] == "expired").then_some(())
    };
    until_async("the draft's expiry", has_expired).await;

    for (author, proposal, ending, closer) in [
        (&pharmacist, &sent, "rejected", json!("alice/desk")),
        (&writer, &refused, "rejected", json!("bob/desk")),
        (&writer, &expired, "expired", json!(null)),
        (&erp, &withdrawn, "withdrawn", json!("alice/desk")),
    ] {
        let inbox = author.get("/v1/inbox").await.unwrap();
        let mut all = inbox["ended"].as_array().unwrap().iter();
        let ended = all
            .find(|ended| ended["id"] == proposal["id"])
            .expect(ending);
        assert_eq!(
            json!([
                ended["ending"],
                ended["closed_by"]["name"],
                ended["key"],
                ended["is_own"]
            ]),
            json!([ending, closer, "1", true])
        );
    }
    let path = format!("/v1/agreements/{}", text(&withdrawn["id"]));
    assert_eq!(director.get(&path).await.unwrap()["ending"], "withdrawn");
    let outsider = bob.program("outsider --read notes");
    assert_eq!(outsider.get("/v1/inbox").await.unwrap()["ended"], json!([]));

    // The terms of a set of several records show no old values, but the digest covers them.
    let lot = [set("packs", &["1", "2"], json!({"holder": "bob"}))];
    let id = erp.propose("bob", &lot).await.unwrap()["id"].take();
    let path = format!("/v1/agreements/{}", text(&id));
    pharmacist.decide(&id, "accept").await.unwrap();
    let before = director.get(&path).await.unwrap();
    assert_eq!(before["records_changed"], 0);

    let same = [set("packs", &["2"], json!({"holder": "alice"}))];
    let overtaken = erp.propose("bob", &same).await.unwrap()["id"].take();
    erp.write(&same).await.unwrap();
    let after = director.until(&path, "/records_changed", 1.into()).await;
    assert_eq!(after["approved_by"], json!([]));
    assert_eq!(after["lapsed_approvals"], json!(["Pharmacist"]));
    let decision = json!({"digest": before["digest"]});
    let refused = director.post(&format!("{path}/accept"), &decision).await;
    assert_eq!(problem(refused), "changed");

    // An agreement without a condition requires the version that its proposer saw.
    let path = format!("/v1/agreements/{}", text(&overtaken));
    let shown = director.get(&path).await.unwrap();
    assert!(
        text(&shown["obstacle"]).contains("would fail now"),
        "{shown}"
    );
}

#[tokio::test]
#[ignore = "long: a variation of showing an agreement"]
async fn terms_that_a_form_would_not_produce_are_shown_as_they_are() {
    let world = World::scratch_pad();
    world.run("bob", "submit put elsewhere x --as bob");
    world.adopt(super::world::RULEBOOK);
    let desk = world.desk("alice", "");
    let dispatcher = desk.person("Dispatcher --group approvers").await;
    let packer = desk.program("packer --approve packs");

    // The string would look like a number, and the second key lies in no space.
    let terms = json!({"transact": {"do": [
        {"put": {"key": "notes/1", "value": r#"{"text":"","amount":"5"}"#}},
        {"del": {"key": "elsewhere"}},
    ]}});
    let id = world.run(
        "bob",
        &format!("agreement propose --as bob --with alice {terms}"),
    );
    let path = format!("/v1/agreements/{id}");
    let shown = dispatcher.get(&path).await.unwrap();
    assert_eq!(shown["terms"][0]["text"], r#"{"text":"","amount":"5"}"#);
    assert_eq!(shown["terms"][1]["keys"], json!(["elsewhere"]));
    assert_eq!(problem(packer.get(&path).await), "not_found");
    assert_eq!(
        problem(dispatcher.decide(&id.into(), "accept").await),
        "rule"
    );
}
