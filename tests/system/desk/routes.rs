//! Calls every route as every kind of caller, and searches the responses for hidden values.

use std::collections::BTreeSet;

use serde_json::json;

use super::world::{Caller, World, problem, put, set, text};

const HIDDEN: &str = "deliveries.price,deliveries.log,notes.text,visits.guest";
/// Every hidden value contains this.
const SECRET: &str = "73737373";

/// The statuses are those of a stranger, a token without rights, a reader, a writer, an approver, a
/// token with all rights but hidden fields, a person with the same, and an administrator.
const STATUSES: &str = "
    200 200 200 200 200 200 200 200 GET /health
    401 200 200 200 200 200 200 200 GET /metrics
    404 404 404 404 404 404 404 404 GET /sign-in
    401 401 401 401 401 401 401 401 POST /v1/session
    401 200 200 200 200 200 200 200 GET /v1/sessions
    401 404 404 404 404 404 404 404 DELETE /v1/sessions/{id}
    401 200 200 200 200 200 200 200 GET /v1/me
    401 200 200 200 200 200 200 200 GET /v1/me/email
    401 403 403 403 403 403 403 403 PUT /v1/me/email
    401 200 200 200 200 200 200 200 GET /v1/rulebook
    401 200 200 200 200 200 200 200 GET /v1/genesis
    401 404 200 200 200 200 200 404 GET /v1/spaces/{space}/records
    401 404 200 200 200 400 400 404 GET /v1/spaces/{space}/records?filter=price:gt:1
    401 404 200 200 200 400 400 404 GET /v1/spaces/{space}/records?sort=-price
    401 404 200 200 200 400 400 404 GET /v1/spaces/{space}/records?group_by=log
    401 404 200 200 200 200 200 404 GET /v1/spaces/{space}/records?group_by=sender
    401 404 200 200 200 200 200 404 GET /v1/spaces/{space}/partial-records?group_by=sender
    401 404 200 200 200 400 400 404 GET /v1/spaces/{space}/partial-workbook?column=price
    401 404 200 200 200 200 200 404 GET /v1/spaces/{space}/workbook?locale=en-GB
    401 404 200 200 200 400 400 404 GET /v1/spaces/{space}/workbook?column=price
    401 404 200 200 200 200 200 404 GET /v1/spaces/{space}/saved/{kind}
    401 404 403 200 403 403 403 404 GET /v1/spaces/{space}/saved/layouts
    401 404 400 400 400 400 400 404 PUT /v1/spaces/{space}/saved/{kind}
    401 404 204 204 204 204 204 404 DELETE /v1/spaces/{space}/saved/{kind}?name=a
    401 404 200 200 200 200 200 404 GET /v1/spaces/{space}/record?key=1
    401 404 200 200 200 200 200 404 GET /v1/spaces/{space}/history?key=1
    401 404 200 200 200 403 403 404 GET /v1/spaces/{space}/proof?key=1
    401 404 200 200 200 403 403 404 GET /v1/spaces/replies/proof?key=1
    401 404 200 200 200 404 404 404 GET /v1/spaces/{space}/document?key=1&sha256={file}
    401 404 403 200 403 403 403 404 POST /v1/spaces/{space}/documents?name=a
    401 404 403 200 403 403 403 404 POST /v1/spaces/{space}/import-layouts
    401 404 403 200 403 403 403 404 POST /v1/spaces/{space}/import-previews
    401 404 403 409 403 403 403 404 POST /v1/spaces/{space}/imports?digest={id}
    401 404 403 404 403 403 403 404 GET /v1/spaces/{space}/imports?digest={id}
    401 404 403 404 403 403 403 404 DELETE /v1/spaces/{space}/imports?digest={id}
    401 404 403 200 403 200 200 404 POST /v1/dry-runs
    401 404 403 200 403 200 200 404 POST /v1/writes
    401 404 404 404 404 404 404 404 POST /v1/spaces/{space}/actions/{action}
    401 404 404 404 404 404 404 404 POST /v1/spaces/{space}/actions/{action}/dry-runs
    401 404 403 403 403 403 403 404 POST /v1/spaces/{space}/erasures
    401 404 403 200 403 200 200 404 POST /v1/proposals
    401 200 200 200 200 200 200 200 GET /v1/inbox
    401 404 200 200 200 404 404 404 GET /v1/agreements/{id}
    401 404 200 200 200 404 404 404 GET /v1/agreements/{id}/documents/{index}
    401 404 403 403 409 404 404 404 POST /v1/agreements/{id}/accept
    401 404 403 409 409 404 404 404 POST /v1/agreements/{id}/reject
    401 404 404 404 404 404 404 404 GET /v1/closings/{id}
    401 404 404 404 404 404 404 404 POST /v1/closings/{id}/consent
    401 404 404 404 404 404 404 404 POST /v1/closings/{id}/decline
    401 200 200 200 200 200 200 200 GET /v1/changes?after={cursor}
    401 204 204 204 204 204 204 204 DELETE /v1/session";

#[test]
fn the_table_has_every_route() {
    let tested = STATUSES
        .lines()
        .filter_map(|line| line.trim().splitn(9, ' ').last()?.split('?').next());
    let tested = BTreeSet::from_iter(tested);
    for (path, methods) in consortium_desk::openapi()["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            let route = format!("{} {path}", method.to_uppercase());
            assert!(tested.contains(route.as_str()), "{route}");
        }
    }
}

#[tokio::test]
async fn each_route_gives_each_caller_only_what_their_rights_allow() {
    let world = World::new();
    let hidden = Vec::from_iter(HIDDEN.split(','));
    let desk = world.desk("alice", &format!("[groups.site]\nhide = {hidden:?}"));
    let callers = [
        desk.stranger(),
        desk.program("nobody"),
        desk.program("reader --read *"),
        desk.program("writer --write *"),
        desk.program("approver --approve *"),
        desk.program(&format!("site --write * --approve * --hide {HIDDEN}")),
        desk.person("Manager --group approvers,site").await,
        desk.person("Operator --group administrators").await,
    ];
    let [_, _, _, writer, _, site, ..] = &callers;

    let cursor = writer.get("/v1/changes").await.unwrap()["cursor"].take();
    let upload = format!("/v1/spaces/deliveries/documents?name={SECRET}");
    let log = writer.upload(&upload, SECRET).await.unwrap();
    let delivery = json!({"sender": "alice", "receiver": "alice", "price": SECRET, "log": log});
    let records = [
        put("deliveries", "1", 0, delivery.clone()),
        put("notes", "1", 0, json!({"text": SECRET})),
        put("replies", "1", 0, json!({"note": "1"})),
        put("visits", "1", 0, json!({"host": "alice", "guest": SECRET})),
    ];
    writer.write(&records).await.unwrap();
    let terms = [
        put("deliveries", "2", 0, delivery),
        set("notes", &["1"], json!({"text": SECRET})),
    ];
    let draft = writer.propose("bob", &terms).await.unwrap();
    let id = text(&draft["id"]);

    let search = format!("/v1/spaces/deliveries/records?search={SECRET}");
    writer.until(&search, "/count", 1.into()).await;
    assert_eq!(site.get(&search).await.unwrap()["count"], 0);

    // A saved view can quote a hidden value, so only its owner may get it below.
    let views = "/v1/spaces/deliveries/saved/views";
    for name in ["a", "Large"] {
        let saving = writer.request(reqwest::Method::PUT, &format!("{views}?name={name}"));
        let response = saving.json(&json!({"text": SECRET})).send().await.unwrap();
        assert_eq!(response.status(), 204);
    }

    for line in STATUSES.trim().lines() {
        let words = Vec::from_iter(line.split_whitespace());
        let (statuses, [method, route]) = words.split_last_chunk().unwrap();
        let path = route
            .replace("{space}", "deliveries")
            .replace("{id}", id)
            .replace("{index}", "0")
            .replace("{kind}", "views")
            .replace("{file}", text(&log["sha256"]))
            .replace("{cursor}", text(&cursor));

        for (index, caller) in callers.iter().enumerate() {
            let mut request = caller.request(method.parse().unwrap(), &path);
            if matches!(*method, "POST" | "PUT") {
                request = request
                    .header("content-type", "application/json")
                    .header("idempotency-key", *route)
                    .body(body_for(route, id));
            }
            let response = request.send().await.unwrap();
            let status = response.status();
            let body = response.text().await.unwrap();
            assert_eq!(status.as_str(), statuses[index], "{line}, {index}: {body}");

            let has_secret = body.contains(SECRET) || body.contains(&hex::encode(SECRET));
            let may_see_all = (2..=4).contains(&index);
            assert!(may_see_all || !has_secret, "{line}, {index}: {body}");
        }
    }

    let kept = writer.get(views).await.unwrap();
    assert_eq!(kept["items"], json!([{"name": "Large", "text": SECRET}]));

    no_change_tests_or_drops_a_hidden_value(site).await;
    let note = writer.get("/v1/spaces/notes/record?key=1").await.unwrap();
    assert_eq!(note["fields"], json!({"text": SECRET, "amount": "5"}));
}

/// A decision has the wrong digest, so that the draft stays open for the next caller.
fn body_for(route: &str, id: &str) -> String {
    let changes = [set("notes", &["1"], json!({"amount": 5}))];
    let body = match route.rsplit('/').next().unwrap() {
        "email" => json!({}),
        _ if route.contains("/actions/") => json!({"key": "1"}),
        "erasures" => json!({"key": "1", "version": 1}),
        "session" => json!({"code": "unknown"}),
        "dry-runs" | "writes" => json!({"changes": changes}),
        "proposals" => json!({"changes": changes, "parties": ["bob"]}),
        "accept" | "reject" => json!({"digest": id}),
        _ => return "key,sender,receiver,price\n3,alice,alice,1\n".into(),
    };
    body.to_string()
}

async fn no_change_tests_or_drops_a_hidden_value(site: &Caller) {
    let mut guess = set("notes", &["1"], json!({"amount": 1}));
    guess["expected"] = json!({"text": SECRET});
    for change in [
        guess,
        set("notes", &["1"], json!({"text": null})),
        put("notes", "1", 4, json!({"amount": 1})),
        json!({"action": "delete", "space": "notes", "key": "1", "version": 4}),
        set("visits", &["1"], json!({"host": "bob"})),
    ] {
        let changes = [change];
        assert_eq!(problem(site.try_out(&changes).await), "forbidden");
        assert_eq!(problem(site.write(&changes).await), "forbidden");
        assert_eq!(problem(site.propose("bob", &changes).await), "forbidden");
    }
}
