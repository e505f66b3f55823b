//! Closes the first year of the building project, with one step at each company that has written.

use std::fs;

use consortium::api::Wait;
use consortium::application::records::Operation;
use serde_json::{Value, json};

use super::world::{World, problem, set, text};
use crate::support::{Dev, Place, assert_error, code, err};

const RULEBOOK: &str = include_str!("../../../examples/construction/rulebook.toml");
const COMPANIES: [&str; 4] = ["mason", "sparks", "harbour", "volt"];
const CLOSE: &str = "space close defects/2026/";

/// Runs a command with only the member's own directory, and returns all that it has printed.
fn operate(world: &World, company: &str, line: &str) -> String {
    let line = format!("{line} --dir ledger/{company}");
    let output = world.command(company, &line).output().unwrap();
    let printed = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        err(&output)
    );
    assert_eq!(code(&output), 0, "{line}: {printed}");
    for internal in ["_fields/", "_documents/"] {
        assert!(!printed.contains(internal), "{line}: {printed}");
    }
    printed
}

fn run_job(world: &World, company: &str) -> String {
    operate(world, company, &format!("archive {company}-archive"))
}

fn closings(world: &World) -> Vec<Value> {
    let shown: Value = world.run("mason", "space show -o json").parse().unwrap();
    shown["closings"].as_array().cloned().unwrap_or_default()
}

fn set_status(world: &World, company: &str, number: u8, status: &str) {
    let line = format!("submit set defects/2026/{number} status={status} --as {company}");
    world.run(company, &line);
}

/// Mason has raised two defects. Sparks has fixed them.
fn first_year() -> World {
    let place = Place::new();
    let dev = Dev::start(&place, &["--names", &COMPANIES.join(",")]);
    let world = World { place, dev };
    world.place.write("rulebook.toml", RULEBOOK);
    for company in COMPANIES {
        world.run(
            company,
            &format!("rulebook propose rulebook.toml --as {company}"),
        );
    }

    let item = json!({"ref": "1", "description": "Cable", "quantity": 4, "unit": "m", "rate": 9});
    let order = json!({
        "number": "E1", "title": "Wiring", "payer": "mason", "payee": "sparks", "items": [item],
    });
    let propose = format!("agreement propose --as mason --with sparks put orders/ {order}");
    let id = world.run("mason", &propose);
    world.run("sparks", &format!("agreement accept {id} --as sparks"));

    let defect = json!({
        "order": "E1", "raised": "2026-06-14", "location": "Hall", "description": "Loose",
        "fix_by": "2026-06-21", "operative": "Ada", "photos": [],
    });
    for number in [1, 2] {
        world.run("mason", &format!("submit put defects/ {defect} --as mason"));
        set_status(&world, "sparks", number, "fixed");
    }
    world
}

#[tokio::test]
#[ignore = "long: a second closing, with four companies"]
async fn a_year_closes_with_one_step_at_each_company_that_has_written() {
    let world = &first_year();
    let desk = world.desk("sparks", "two_people = ['defects']");
    let clerk = desk.person("Clerk --group clerks").await;
    let manager = desk.person("Manager --group approvers").await;
    let director = desk.person("Director --group approvers").await;

    let upload = "/v1/spaces/defects/documents?name=hall.jpg&key=2026/1";
    let photo = clerk.upload(upload, "a photo").await.unwrap();
    let change = set(
        "defects",
        &["2026/1"],
        json!({"photos": [{"photo": photo}]}),
    );
    clerk.write(&[change]).await.unwrap();

    // Only private totals and their limits read the variations.
    let preview = "space close variations/ --dry-run --force --as mason -o json";
    let effect = world.run("mason", preview).replace([' ', '\n'], "");
    let (_, reading) = effect.split_once("\"reading_spaces\"").unwrap();
    assert!(
        reading.contains("certificates/") && reading.contains("orders/"),
        "{effect}"
    );

    let mistyped = world.command("mason", "space close defects/2062/").output();
    assert_error(&err(&mistyped.unwrap()), "closing_unsafe");

    set_status(world, "mason", 1, "closed");
    let early = world.command("mason", CLOSE).output().unwrap();
    assert_error(&err(&early), "not_finished: defects/2026/2");
    set_status(world, "mason", 2, "closed");

    // The owner asks. Only Sparks has something to decide, which its job leaves to its people.
    operate(world, "mason", CLOSE);
    assert!(!operate(world, "volt", "member pending").contains("defects/"));
    run_job(world, "sparks");
    let inbox = manager
        .until("/v1/inbox", "/closings/0/prefix", "2026/".into())
        .await;
    let path = format!("/v1/closings/{}", text(&inbox["closings"][0]["id"]));
    assert_eq!(manager.get(&path).await.unwrap()["records"], 2);

    let items = inbox["items"].as_array().unwrap();
    let item = items.iter().find(|item| item["kind"] == "closing").unwrap();
    assert_eq!(item["id"], inbox["closings"][0]["id"]);
    assert_eq!(item["parties"], json!(["mason"]));
    assert!(text(&item["due"]) > text(&item["since"]));

    let consent = format!("{path}/consent");
    let nothing = json!({});
    assert_eq!(problem(clerk.post(&consent, &nothing).await), "not_found");
    for (person, missing) in [(&manager, 1), (&manager, 1), (&director, 0)] {
        let decided = person.post(&consent, &nothing).await.unwrap();
        assert_eq!(decided["approvals_missing"], missing);
    }

    // The records, the photo, and the private fields of each of the two writers
    world.place.until("four closed books", || {
        for company in COMPANIES {
            run_job(world, company);
        }
        operate(world, "mason", "member pending");
        let all = closings(world);
        (all.len() == 4 && all.iter().all(|it| it["phase"] == "closed")).then_some(())
    });

    run_job(world, "sparks");
    world.run(
        "sparks",
        "file get defects/2026/1 --archive sparks-archive --out copy --as sparks",
    );
    assert_eq!(fs::read(world.place.path("copy")).unwrap(), b"a photo");
    world.run("sparks", "forget defects/2026/2 --as sparks");
}

#[tokio::test]
async fn a_closing_waits_for_an_unfinished_record_and_for_the_consent_of_a_desk() {
    let world = &World::with_rulebook(
        "edition = 2
        [spaces.bills]
        owner = 'alice'
        writers = ['alice', 'bob']
        fields.paid = 'boolean'
        finished.paid = true
        fields.order = { refers_to = 'orders', optional = true }
        actions.pay = { by = ['bob'], when = '!paid', sets = { paid = true } }
        [spaces.orders]
        owner = 'alice'
        fields.title = 'text'",
    );
    for (key, is_paid, company) in [
        ("a", true, "bob"),
        ("b", false, "alice"),
        ("c", true, "bob"),
    ] {
        let bill = json!({"paid": is_paid});
        world.run(
            company,
            &format!("submit put bills/{key}/1 {bill} --as {company}"),
        );
    }

    world.run(
        "alice",
        r#"submit put orders/1 {"title":"Pipes"} --as alice"#,
    );
    world.run("alice", "submit set bills/b/1 order=1 --as alice");
    let mut early = world.command("alice", "space close orders/");
    assert_error(&err(&early.output().unwrap()), "not_finished: bills/b/1");

    // A client that is no reader of private fields cannot answer for its company, but a desk can.
    operate(world, "alice", "space close bills/a/");
    world.run("bob", "client add shop --as bob");
    let mut decline = world.command("bob", "space close bills/a/ --cancel --key shop");
    assert_error(&err(&decline.output().unwrap()), "denied");
    let desk = world.desk("bob", "");
    let erp = desk.program("erp --approve bills");
    let inbox = erp
        .until("/v1/inbox", "/closings/0/may_decline", true.into())
        .await;
    let decline = format!("/v1/closings/{}/decline", text(&inbox["closings"][0]["id"]));
    erp.post(&decline, &json!({})).await.unwrap();
    assert_eq!(erp.get("/v1/inbox").await.unwrap()["closings"], json!([]));

    let unpaid = "/v1/spaces/bills/record?key=b/1";
    erp.until(unpaid, "/actions/0/name", "pay".into()).await;

    // The members refuse an unfinished record, whichever program asks.
    let client = world.place.client_of("alice");
    let close = Operation::Close("bills/b/".into()).to_bytes().unwrap();
    let submitted = client
        .submit(bytes::Bytes::from(close), Wait::Durable)
        .await;
    let result = submitted.unwrap().result.unwrap();
    assert_eq!(result.value, "record bills/b/1 is not finished");

    // A finished record no longer needs the one that it refers to.
    world.run("bob", "submit set bills/b/1 paid:=true --as bob");
    operate(world, "alice", "space close orders/");
    operate(world, "alice", "space close orders/ --cancel");

    // The job leaves the consent to the company, and the records stay until each has its copy.
    operate(world, "alice", "space close bills/c/");
    let inbox = erp
        .until("/v1/inbox", "/closings/0/prefix", "c/".into())
        .await;
    run_job(world, "bob");
    assert!(closings(world).is_empty());

    let consent = format!("/v1/closings/{}/consent", text(&inbox["closings"][0]["id"]));
    erp.post(&consent, &json!({})).await.unwrap();
    assert_eq!(erp.get("/v1/inbox").await.unwrap()["closings"], json!([]));
    run_job(world, "bob");
    assert_eq!(closings(world)[0]["phase"], "copying");
    world.place.until("a closed prefix", || {
        for company in ["alice", "bob"] {
            run_job(world, company);
        }
        (closings(world)[0]["phase"] == "closed").then_some(())
    });

    let bills = erp.get("/v1/spaces/bills/records").await.unwrap();
    assert_eq!(bills["count"], 3);
}
