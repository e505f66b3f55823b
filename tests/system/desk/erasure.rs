//! Erasing through the desk. These steps share the ledger of a test in `records`.

use serde_json::{Value, json};

use super::world::{Caller, Desk, World, problem, put, set, text};

pub(super) const SPACES: &str = "
    [spaces.calls]
    owner = 'bob'
    writers = ['alice', 'bob']
    fields.host = 'member'
    fields.guest = { type = 'text', optional = true, erasable = true, readers = ['host'] }
    rules.held = 'onForget(key != \"calls/held\")'

    [spaces.passports]
    owner = 'alice/desk'
    fields.scan = { type = 'document', erasable = true }

    [spaces.patients]
    owner = 'alice/desk'
    forgettable = true
    fields.name = 'text'

    [spaces.tenants]
    owner = 'bob'
    writers = ['alice']
    forgettable = true
    fields.name = 'text'";

async fn erase(caller: &Caller, space: &str, key: &str, version: u64) -> Result<Value, Value> {
    let request = json!({"key": key, "version": version});
    let path = format!("/v1/spaces/{space}/erasures");
    caller.post(&path, &request).await
}

async fn history(caller: &Caller, space: &str, key: &str) -> Value {
    let path = format!("/v1/spaces/{space}/history?key={key}");
    caller.get(&path).await.unwrap()
}

fn complete() -> Value {
    json!({"approvals_missing": 0, "other_companies": [], "notes": []})
}

pub(super) async fn callers_erase_what_their_company_may(world: &World, desk: &Desk<'_>) {
    let officer = desk.program("officer --write * --approve *");
    a_party_erases_the_fields_of_a_deleted_record(&officer).await;
    a_party_learns_what_it_cannot_erase(world, &officer).await;
    the_owner_erases_the_documents_of_all_versions(&officer).await;
    two_people_erase_a_whole_record(desk, &officer).await;
}

async fn a_party_erases_the_fields_of_a_deleted_record(officer: &Caller) {
    let call = put("calls", "1", 0, json!({"host": "alice", "guest": "Grace"}));
    let deletion = json!({"action": "delete", "space": "calls", "key": "1", "version": 1});
    for change in [call, deletion] {
        officer.write(&[change]).await.unwrap();
    }

    assert_eq!(problem(erase(officer, "calls", "1", 1).await), "changed");
    let before = history(officer, "calls", "1").await;
    assert_eq!(before["versions"][1]["fields"]["guest"], "Grace");

    for _ in 0..2 {
        assert_eq!(erase(officer, "calls", "1", 2).await.unwrap(), complete());
    }
    let after = history(officer, "calls", "1").await;
    assert_eq!(after["versions"][1]["fields"], json!({"host": "alice"}));
}

async fn a_party_learns_what_it_cannot_erase(world: &World, officer: &Caller) {
    let fields = json!({"host": "alice", "guest": "Grace"});
    let records = [
        put("calls", "held", 0, fields.clone()),
        put("calls", "2", 0, fields),
        put("calls", "empty", 0, json!({"host": "alice"})),
        put("tenants", "1", 0, json!({"name": "Grace"})),
        put("people", "2", 0, json!({"name": "Grace"})),
    ];
    officer.write(&records).await.unwrap();
    let call = r#"submit put calls/bob {"host":"bob","guest":"Grace"} --as bob"#;
    world.run("bob", call);

    for (space, key, code) in [
        ("calls", "held", "rule"),
        ("calls", "bob", "forbidden"),
        ("calls", "empty", "not_found"),
        ("calls", "never", "not_found"),
        ("tenants", "1", "forbidden"),
        // Its owner is the member, whose key the desk lacks.
        ("people", "2", "forbidden"),
    ] {
        assert_eq!(problem(erase(officer, space, key, 1).await), code, "{key}");
    }

    let mut hand_over = set("calls", &["2"], json!({"host": "bob", "guest": "Grace"}));
    hand_over["version"] = 1.into();
    officer.write(&[hand_over]).await.unwrap();
    let erased = erase(officer, "calls", "2", 2).await.unwrap();
    assert_eq!(erased["other_companies"], json!(["bob"]));
}

async fn the_owner_erases_the_documents_of_all_versions(officer: &Caller) {
    // The last one is a copy of another record's document, which must survive.
    let mut scans = Vec::new();
    for (version, key) in [(0, "1"), (1, "1"), (2, "2")] {
        let upload = format!("/v1/spaces/passports/documents?name=scan.jpg&key={key}");
        let content = format!("scan {version}");
        let scan = officer.upload(&upload, &content).await.unwrap();
        let change = put("passports", "1", version, json!({"scan": scan}));
        officer.write(&[change]).await.unwrap();
        scans.push(scan);
    }

    let erased = erase(officer, "passports", "1", 3).await.unwrap();
    assert_eq!(erased["notes"].as_array().unwrap().len(), 1, "{erased}");
    let versions = &history(officer, "passports", "1").await["versions"];
    assert_eq!(versions[0]["erased_documents"], Value::Null);
    assert_eq!(versions[1]["erased_documents"], json!([scans[1]["at"]]));
    assert_eq!(versions[2]["erased_documents"], json!([scans[0]["at"]]));

    let sha256 = text(&scans[0]["sha256"]);
    let download = format!("/v1/spaces/passports/document?key=1&version=1&sha256={sha256}");
    assert_eq!(problem(officer.get(&download).await), "not_found");
}

async fn two_people_erase_a_whole_record(desk: &Desk<'_>, officer: &Caller) {
    let person = put("patients", "2", 0, json!({"name": "Grace"}));
    officer.write(&[person]).await.unwrap();
    assert_eq!(
        problem(erase(officer, "patients", "2", 1).await),
        "forbidden"
    );

    for (name, missing, state) in [("First", 1, "present"), ("Second", 0, "forgotten")] {
        let approver = desk.person(&format!("{name} --group approvers")).await;
        for _ in 0..2 {
            let erased = erase(&approver, "patients", "2", 1).await.unwrap();
            assert_eq!(erased["approvals_missing"], missing);
        }
        let versions = &history(officer, "patients", "2").await["versions"];
        assert_eq!(versions[0]["state"], state);
    }
}
