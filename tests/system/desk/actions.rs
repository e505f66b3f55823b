//! One month of the building project, in which every step after the order is an action.

use serde_json::{Value, json};

use super::world::{Caller, Desk, World, problem, put, text};

const INBOX: &str = "/v1/inbox";
const SETTINGS: &str = "two_people_for.certificates = { field = 'gross', above = 9000 }";

/// Returns the example's rulebook, with Alice as the payer and Bob as the payee.
fn rulebook() -> String {
    include_str!("../../../examples/construction/rulebook.toml")
        .replace(
            r#""harbour", "mason", "sparks", "volt""#,
            r#""mason", "sparks""#,
        )
        .replace("mason", "alice")
        .replace("sparks", "bob")
}

/// `action` has the form `SPACE.NAME`.
async fn act(caller: &Caller, action: &str, body: &Value) -> Result<Value, Value> {
    caller
        .post(
            &format!("/v1/spaces/{}", action.replace('.', "/actions/")),
            body,
        )
        .await
}

fn gross(key: &str, amount: &str) -> Value {
    json!({"key": key, "fields": {"gross": amount}})
}

fn each<'a>(list: &'a Value, property: &str) -> Vec<&'a str> {
    let items = list.as_array().unwrap().iter();
    items.map(|item| text(&item[property])).collect()
}

#[tokio::test]
#[ignore = "long: the month at the desks, in a browser, has actions too"]
async fn actions_lead_from_an_order_to_its_paid_certificate() {
    let world = World::with_rulebook(&rulebook());
    let mut desk = world.desk("alice", SETTINGS);
    let other = world.desk("bob", "");
    let mut payer = desk.program("erp --write * --approve *");
    let payee = other.program("erp --write * --approve *");

    let line =
        json!({"ref": "1", "description": "Wiring", "quantity": 1, "unit": "item", "rate": 10000});
    let order = json!({
        "number": "E1", "title": "Wiring", "payer": "alice", "payee": "bob", "items": [line],
    });
    let proposed = payer
        .propose("bob", &[put("orders", "E1", 0, order)])
        .await
        .unwrap();
    payee
        .until(INBOX, "/items/0/amount/value", "10000.00".into())
        .await;
    payee.decide(&proposed["id"], "accept").await.unwrap();

    an_application_is_a_task_for_the_payer(&payer, &payee).await;
    let omission = json!({"key": "E1", "fields": {"description": "Omit", "amount": "-3000"}});
    let repeating = payer.with("idempotency-key", "omit");
    let varied = act(&repeating, "orders.vary", &omission).await.unwrap();
    assert_eq!(varied["state"], "open");

    // The first attempt ends the task, and a desk without its journal still recognises it.
    let request = gross("E1/1", "7777.77");
    for attempt in 0..3 {
        if attempt == 2 {
            assert_eq!(
                act(&repeating, "orders.vary", &omission).await.unwrap(),
                varied
            );
            desk.kill();
            std::fs::remove_file(world.place.path("alice/desk/state.redb")).unwrap();
            desk.restart();
            payer.url.clone_from(&desk.url);
        }
        let repeating = payer.with("idempotency-key", "certify");
        let performed = act(&repeating, "applications.certify", &request)
            .await
            .unwrap();
        assert_eq!(performed["state"], "executed");
        assert_eq!(performed["keys"], json!(["E1/1"]));
    }
    assert_eq!(
        problem(act(&payer, "applications.certify", &request).await),
        "changed"
    );

    let reason = "no more is certified than was ordered";
    for (caller, list) in [(&payer, "sent"), (&payee, "items")] {
        let poll = async || {
            let inbox = caller.get(INBOX).await.ok()?;
            inbox[list][0]["obstacle"].as_str().map(str::to_owned)
        };
        let obstacle = consortium_testing::until_async("an obstacle", poll).await;
        assert!(obstacle.contains(reason), "{obstacle}");
    }

    let unversioned = json!({"key": "E1/1"});
    assert_eq!(
        problem(act(&payer, "certificates.mark_paid", &unversioned).await),
        "invalid"
    );
    payer
        .until(INBOX, "/items/0/action", "mark_paid".into())
        .await;
    act(
        &payer,
        "certificates.mark_paid",
        &json!({"key": "E1/1", "version": 1}),
    )
    .await
    .unwrap();
    payer.until(INBOX, "/items", json!([])).await;

    a_large_certificate_waits_for_colleagues(&payer, &payee).await;
    a_site_manager_raises_a_defect_without_prices(&desk, &payee).await;
}

async fn an_application_is_a_task_for_the_payer(payer: &Caller, payee: &Caller) {
    let order = payee.get("/v1/spaces/orders/record?key=E1").await.unwrap();
    assert_eq!(each(&order["actions"], "name"), ["apply", "vary"]);
    assert_eq!(
        problem(act(payer, "orders.apply", &gross("E1", "1")).await),
        "changed"
    );
    act(payee, "orders.apply", &gross("E1", "8000"))
        .await
        .unwrap();

    let inbox = payer.until(INBOX, "/items/0/key", "E1/1".into()).await;
    assert_eq!(each(&inbox["items"], "title"), ["Certify"]);
    let task = &inbox["items"][0];
    assert_eq!(task["parties"], json!(["bob"]));
    assert_eq!(
        task["amount"],
        json!({"value": "8000", "unit": "GBP", "is_private": true})
    );
    assert!(text(&task["due"]).starts_with(text(&task["due_date"])));
    assert_eq!(payee.get(INBOX).await.unwrap()["items"], json!([]));

    let mut request = gross("E1/1", "7777.77");
    let tried = act(payer, "applications.certify/dry-runs", &request)
        .await
        .unwrap();
    assert_eq!(tried["filled"][0]["net_due"], "7544.44");
    for (name, value, code) in [
        ("net_due", "7544.45", "rule"),
        ("application", "E1/2", "invalid"),
    ] {
        request["fields"][name] = value.into();
        assert_eq!(
            problem(act(payer, "applications.certify", &request).await),
            code
        );
    }
}

async fn a_large_certificate_waits_for_colleagues(payer: &Caller, payee: &Caller) {
    act(payee, "orders.apply", &gross("E1", "9500"))
        .await
        .unwrap();
    payer.until(INBOX, "/items/0/key", "E1/2".into()).await;
    let draft = act(payer, "applications.certify", &gross("E1/2", "9500"))
        .await
        .unwrap();
    assert_eq!(draft["state"], "draft");
    let again = act(payer, "applications.certify", &gross("E1/2", "9400")).await;
    assert_eq!(problem(again), "changed");

    let items = payer.get(INBOX).await.unwrap()["items"].take();
    let of_kind = |kind: &str| {
        items
            .as_array()
            .unwrap()
            .iter()
            .find(|item| item["kind"] == kind)
            .unwrap()
    };
    assert_eq!(of_kind("task")["proposal"], draft["id"], "{items}");
    assert_eq!(of_kind("task")["due"], of_kind("draft")["due"]);

    // The increase of 1,722.23, less a retention of 285.00 - 233.33.
    assert_eq!(of_kind("draft")["amount"]["value"], "1670.56");
}

async fn a_site_manager_raises_a_defect_without_prices(desk: &Desk<'_>, payee: &Caller) {
    let site = desk
        .program("site --read orders,applications --write defects --hide orders.sum,orders.items");
    let rulebook = site.get("/v1/rulebook").await.unwrap();
    let orders = &rulebook["spaces"][0];
    assert_eq!(rulebook["labels"]["alice"], "Mason Build Ltd");
    assert_eq!(orders["columns"], json!(["title", "payer", "payee"]));
    assert_eq!(each(&orders["totals"], "name"), ["open_defects"]);
    assert_eq!(
        each(&orders["related"], "space"),
        ["applications", "defects"]
    );
    assert!(text(&orders["write_obstacle"]).contains("right to write"));

    // A task would tell whether a certificate exists.
    assert_eq!(site.get(INBOX).await.unwrap()["items"], json!([]));
    let reader = desk.program("reader --read * --hide applications.gross,certificates.gross");
    let items = reader.get(INBOX).await.unwrap()["items"].take();
    assert_eq!(each(&items, "kind"), ["task"]);
    assert_eq!(items[0]["amount"], Value::Null);
    assert_eq!(items[0]["may_act"], false);
    for action in ["applications.certify", "applications.certify/dry-runs"] {
        assert_eq!(
            problem(act(&site, action, &gross("E1/2", "1")).await),
            "not_found"
        );
        assert_eq!(
            problem(act(&reader, action, &gross("E1/2", "1")).await),
            "forbidden"
        );
    }

    let fields = json!({
        "location": "Flat 3", "description": "No earth\nin the hall", "fix_by": "2020-06-21",
    });
    let raised = act(
        &site,
        "orders.raise_defect",
        &json!({"key": "E1", "fields": fields}),
    )
    .await
    .unwrap();
    let inbox = payee
        .until(INBOX, "/items/0/action", "mark_fixed".into())
        .await;
    assert_eq!(each(&inbox["items"], "kind"), ["task", "agreement"]);

    let key = &raised["keys"][0];
    let fixed = json!({"key": key, "version": 1, "fields": {"operative": "Fitter 7"}});
    act(payee, "defects.mark_fixed", &fixed).await.unwrap();
    site.until(INBOX, "/items/0/action", "close".into()).await;
    assert_eq!(
        problem(act(&site, "defects.close", &json!({"key": key, "version": 1})).await),
        "changed"
    );
    act(&site, "defects.close", &json!({"key": key, "version": 2}))
        .await
        .unwrap();
    site.until(INBOX, "/items", json!([])).await;
}

const QUESTIONS: &str = "
edition = 2
[spaces.questions]
owner = 'alice'
writers = ['alice', 'bob']
fields.fee = { type = 'integer', unit = 'GBP' }
totals.answers = { count = 'answers' }
actions.answer = { by = ['alice'], when = 'answers == 0', creates = 'answers', asks = ['year'] }
[spaces.answers]
owner = 'alice'
key = '{year}/{question}'
fields = { year = 'integer', question.refers_to = 'questions' }
";

#[tokio::test]
#[ignore = "long: it combines actions with other features"]
async fn tasks_outlast_a_closing_a_new_rulebook_and_a_flood() {
    let world = World::with_rulebook(QUESTIONS);
    let desk = world.desk("alice", "");
    let erp = desk.program("erp --write *");
    let question = |number: usize| put("questions", &number.to_string(), 0, json!({"fee": 1}));
    erp.write(&[question(1000), question(1001)]).await.unwrap();

    // The two answers would have different keys, so no rule keeps them apart.
    erp.write(&[question(1002)]).await.unwrap();
    let [one, other] = [2026, 2027].map(|year| json!({"key": "1002", "fields": {"year": year}}));
    let (first, second) = tokio::join!(
        act(&erp, "questions.answer", &one),
        act(&erp, "questions.answer", &other)
    );
    assert_ne!(first.is_ok(), second.is_ok(), "{first:?} {second:?}");

    // The answer is closed, but the question must not become a task again.
    let answer = json!({"key": "1000", "fields": {"year": 2025}});
    act(&erp, "questions.answer", &answer).await.unwrap();
    world.run(
        "alice",
        "space close answers/2025/ --archive books --as alice",
    );
    // Only the answer to the question 1002 stays open.
    let answers = "/v1/spaces/answers/records?only=open";
    erp.until(answers, "/count", json!(1)).await;
    let inbox = erp.get(INBOX).await.unwrap();
    assert_eq!(each(&inbox["items"], "key"), ["1001"]);

    let changed = QUESTIONS
        .replace("GBP", "EUR")
        .replace("answers == 0", "fee > 0");
    world.place.write("rulebook.toml", changed);
    let plan = world.run("bob", "rulebook plan rulebook.toml");
    for part in [r#"becomes "EUR". It was "GBP""#, "old figures", "`fee > 0`"] {
        assert!(plan.contains(part), "{plan}");
    }
    world.run("alice", "rulebook propose rulebook.toml --as alice");
    world.run("bob", "rulebook approve rulebook.toml --as bob");
    erp.until(INBOX, "/items/0/key", "1000".into()).await;

    for start in [0, 101] {
        erp.write(&Vec::from_iter((start..start + 101).map(question)))
            .await
            .unwrap();
    }
    world.run("bob", r#"submit --as bob put questions/late {"fee":1}"#);
    let inbox = erp.until(INBOX, "/items/200/key", "late".into()).await;
    assert_eq!(inbox["items_left_out"], 5);
}
