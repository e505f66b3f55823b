//! Changes above an amount need two people, whether or not they need a partner.

use serde_json::{Value, json};

use super::world::{Desk, RULEBOOK, World, pack, problem, put, set, text};

const SETTINGS: &str = "
    [two_people_for]
    people = {}
    bills = {}
    fines = {}
    salaries = { field = 'cents', above = 100 }
    deliveries = { field = 'price', above = '99.50' }";

const MORE_SPACES: &str = "
[spaces.bills]
owner = 'alice'
amount = 'sum'
fields = { sum = 'integer', paid = 'boolean' }
actions.pay = { by = ['alice'], when = '!paid', sets.paid = true }
[spaces.fines]
owner = 'alice'
forgettable = true
amount = 'sum'
fields = { sum = 'integer' }
";

fn salary(key: &str, version: u64, cents: i64) -> Value {
    put("salaries", key, version, json!({"cents": cents}))
}

#[tokio::test]
async fn a_change_above_the_limit_waits_for_two_people() {
    let world = World::with_rulebook(&format!("{RULEBOOK}{MORE_SPACES}"));
    let desk = world.desk("alice", SETTINGS);
    let erp = desk.program("erp --write * --approve *");
    erp.write(&[salary("a", 0, 50), pack("1")]).await.unwrap();
    erp.write(&[salary("a", 1, 100)]).await.unwrap();

    let person = put("people", "1", 0, json!({"name": "Ada"}));
    for changes in [
        vec![person.clone()],
        vec![salary("b", 0, 101)],
        vec![salary("b", 0, -1)],
        vec![salary("b", 0, 60), salary("c", 0, 60)],
        vec![salary("a", 2, 99)],
        vec![set("salaries", &["a"], json!({"cents": 1}))],
        vec![json!({"action": "delete", "space": "salaries", "key": "a", "version": 2})],
    ] {
        let tried = erp.try_out(&changes).await.unwrap();
        assert_eq!(tried["problem"]["code"], "needs_approval", "{changes:?}");
        assert_eq!(problem(erp.write(&changes).await), "needs_approval");
    }

    let sheet = "key,cents\nb,60\nc,70\n";
    let preview = erp
        .upload("/v1/spaces/salaries/import-previews", sheet)
        .await
        .unwrap();
    let import = format!(
        "/v1/spaces/salaries/imports?digest={}",
        text(&preview["digest"])
    );
    assert_eq!(
        erp.upload(&import, sheet).await.unwrap()["is_written"],
        false
    );

    let draft = erp
        .post("/v1/proposals", &preview["agreement"])
        .await
        .unwrap();
    assert_eq!(draft["state"], "draft");

    // The limit holds for a partner's proposal too.
    for (price, approvers) in [("99.5", 1), ("99.51", 2)] {
        let delivery = format!(r#"{{"sender":"bob","receiver":"alice","price":{price}}}"#);
        let line = format!("agreement propose --as bob --with alice put deliveries/1 {delivery}");
        let path = format!("/v1/agreements/{}", world.run("bob", &line));
        assert_eq!(erp.get(&path).await.unwrap()["approvers"], approvers);
    }

    let request = json!({"changes": [salary("a", 2, 500), person], "parties": []});
    let id = erp.post("/v1/proposals", &request).await.unwrap()["id"].take();
    assert_eq!(problem(erp.decide(&id, "accept").await), "forbidden");
    for (name, state) in [("First", "draft"), ("Second", "executed")] {
        let approver = desk.person(&format!("{name} --group approvers")).await;
        for _ in 0..2 {
            assert_eq!(
                approver.decide(&id, "accept").await.unwrap()["state"],
                state
            );
        }
    }

    let record = erp.get("/v1/spaces/salaries/record?key=a").await.unwrap();
    assert_eq!(record["version"], 3);
    assert_eq!(record["signers"][0]["person_name"], "First and Second");
    let kept = erp
        .get(&format!("/v1/agreements/{}", text(&id)))
        .await
        .unwrap();
    assert_eq!(kept["terms"], json!([]));

    let ended = erp.get("/v1/inbox").await.unwrap()["ended"][0].take();
    assert_eq!(
        json!([
            ended["id"],
            ended["ending"],
            ended["closed_by"]["person_name"]
        ]),
        json!([id, "executed", "First and Second"])
    );

    a_task_gets_one_draft_that_names_its_record(&world, &desk).await;
}

async fn a_task_gets_one_draft_that_names_its_record(world: &World, desk: &Desk<'_>) {
    world.run(
        "alice",
        r#"submit put bills/7 {"sum":120,"paid":false} --as alice"#,
    );
    let first = desk.person("First --group approvers").await;
    let second = desk.person("Second --group approvers").await;
    let path = "/v1/spaces/bills/actions/pay";
    let request = json!({"key": "7", "version": 1});
    let payment = first.post(path, &request).await.unwrap();
    assert_eq!(problem(second.post(path, &request).await), "changed");

    // What has ended keeps no amount that can be erased.
    let request = json!({"changes": [put("fines", "8", 0, json!({"sum": 35}))], "parties": []});
    let fine = first.post("/v1/proposals", &request).await.unwrap();
    for (draft, shown, kept) in [
        (payment, json!(["7", "120"]), json!(["7", "120"])),
        (fine, json!(["8", "35"]), json!(["8", null])),
    ] {
        let subject_in = async |list: &str| {
            let inbox = second.get("/v1/inbox").await.unwrap();
            let mut all = inbox[list].as_array().unwrap().iter();
            let entry = all.find(|entry| entry["id"] == draft["id"]).expect(list);
            json!([entry["key"], entry["amount"]["value"]])
        };
        assert_eq!(subject_in("items").await, shown);
        second.decide(&draft["id"], "reject").await.unwrap();
        assert_eq!(subject_in("ended").await, kept);
    }
}
