//! Every route of `openapi.json` admits exactly the credentials that the document names.

use super::*;

/// The expected treatment of a caller.
enum Expected {
    /// It rejects the credential, and its message contains this text.
    Rejected(&'static str),
    /// It grants this scope, written as in the document.
    Scope(&'static str),
}

/// Returns a request for `path` that concerns only keys under `a/`.
fn example(path: &str, method: &str) -> String {
    let query = match (path, method) {
        ("/v1/blocks/{height}", _) => "?limit=0".into(),
        ("/v1/kv" | "/v1/record" | "/v1/history", _) | ("/v1/forgettable", "PUT") => {
            "?key=a/1".into()
        }
        ("/v1/forgettable", "POST") => String::new(),
        ("/v1/forgettable", _) => format!("?key=a/1&digest={}", "00".repeat(32)),
        ("/v1/proofs", _) => format!("?keys={}", hex::encode("a/1")),
        ("/v1/queries", _) => "?queries=00".into(),
        ("/v1/list" | "/v1/histories" | "/v1/rules", _) => "?prefix=a/".into(),
        ("/v1/provenance" | "/v1/confidential", _) => "?key=a/1".into(),
        ("/v1/reading-keys" | "/v1/signatures", _) => format!("?keys={}", "00".repeat(32)),
        ("/v1/agreement" | "/v1/agreement-terms", _) => format!("?id={}", "00".repeat(32)),
        ("/v1/agreements", _) => "?member=alice".into(),
        ("/v1/diff", _) => "?prefix=a/&since=0".into(),
        ("/v1/receipts", _) => "?sequences=999".into(),
        _ => String::new(),
    };
    let path = path.replace("{height}", "0").replace("{key}", "a/1");
    let path = path.replace("{client}", &key().public().to_string());
    path.replace("{sequence}", "999")
        .replace("{file}", "app.js")
        + &query
}

/// Returns the method, the request and the sufficient scopes of every route in the document, and of
/// some requests that it does not describe.
fn requests() -> Vec<(String, String, Value)> {
    let document = include_str!("../../../src/api/openapi.json");
    let document: Value = serde_json::from_str(document).expect("JSON");
    let mut requests = Vec::new();
    for (path, item) in document["paths"].as_object().expect("paths") {
        for (method, operation) in item.as_object().expect("methods") {
            let method = method.to_uppercase();
            let request = example(path, &method);
            requests.push((method, request, operation["x-scopes"].clone()));
        }
        requests.push(("DELETE".into(), example(path, "GET"), json!(["any"])));
    }
    for (method, request, scopes) in [
        ("GET", "/readyz?verbose", json!(["monitor", "read"])),
        ("GET", "/v1/unknown", json!(["any"])),
        ("GET", "//v1/faults", json!(["any"])),
        ("GET", "/livez/../v1/faults", json!(["any"])),
        ("HEAD", "/v1/faults", json!(["read"])),
    ] {
        requests.push((method.into(), request.into(), scopes));
    }
    requests
}

fn walk(caller: &mut Caller, expected: &Expected, is_starting: bool) {
    for (method, request, scopes) in requests() {
        let scopes = scopes.as_array().expect("every route has x-scopes");
        let media = match expected {
            Expected::Scope("sign-as:NAME") => "application/json",
            Expected::Scope(_) | Expected::Rejected(_) => "application/octet-stream",
        };
        let response = caller
            .try_send(&method, &request, media, &[])
            .expect(&request);
        let about = format!("{method} {request}, starting: {is_starting}: {response:?}");
        let (status, code, cause) = match expected {
            Expected::Rejected(cause) if !scopes.is_empty() => (401, "unauthenticated", *cause),
            Expected::Scope(own)
                if !scopes.is_empty() && !scopes.iter().any(|it| it == own || it == "any") =>
            {
                (403, "forbidden", "needs")
            }
            Expected::Rejected(_) | Expected::Scope(_) => {
                assert!(![401, 403, 500].contains(&response.status), "{about}");
                continue;
            }
        };
        assert_eq!(response.status, status, "{about}");
        let has_challenge = response.headers.contains("www-authenticate: bearer");
        assert_eq!(has_challenge, status == 401, "{about}");
        if method != "HEAD" {
            response.is(status, code, cause);
        }
    }
}

#[test]
fn every_route_admits_only_its_scopes_during_and_after_startup() {
    let place = Place::new();
    found_alice(&place);
    let member = place.start(DIR);
    run(&place, "client add shop");
    run(&place, "submit put a/1 one");
    assert_eq!(member.end("INT"), Some(0));
    run(&place, "certificate create");
    let authority = Authority::new("clients");
    authority.install(&place);
    run(
        &place,
        "token add audit --may read --client-certificate Audit.Example",
    );
    let certified = |name| stranger(&place).with_certificate(&place, &authority.issue(name, 4000));
    let token = |name, options| holder(&place, name, options);
    let mut callers = [
        (stranger(&place), Expected::Rejected("requires a token")),
        (
            stranger(&place).with_token("guess"),
            Expected::Rejected("unknown"),
        ),
        (
            token("old", "read --for 1ms"),
            Expected::Rejected("'old' expired at"),
        ),
        (
            token("gone", "read,submit"),
            Expected::Rejected("'gone' was revoked"),
        ),
        (
            certified("other.example"),
            Expected::Rejected("\"other.example\" is unknown"),
        ),
        (certified("audit.example"), Expected::Scope("read")),
        (token("monitor", "monitor"), Expected::Scope("monitor")),
        (token("reader", "read"), Expected::Scope("read")),
        (token("prefix", "read:a/"), Expected::Scope("read:PREFIX")),
        (token("writer", "submit"), Expected::Scope("submit")),
        (
            token("shop", "sign-as:shop"),
            Expected::Scope("sign-as:NAME"),
        ),
    ];
    run(&place, "token revoke gone");
    let has_expired = || run(&place, "token list").contains("expired").then_some(());
    place.until("an expired token", has_expired);

    let member = start(&place);
    for (caller, expected) in &mut callers {
        walk(caller, expected, false);
    }
    assert_eq!(member.end("INT"), Some(0));

    // A member that wants a checkpoint from peers that do not exist never finishes starting.
    crate::support::want_checkpoint(&place, DIR, 1);
    let _member = start_until(&place, &[], "/livez");
    for (old, expected) in &callers {
        let mut caller = Caller::new(&old.address, old.tls.clone());
        caller.secret.clone_from(&old.secret);
        walk(&mut caller, expected, true);
    }
    operator(&place)
        .get("/v1/genesis")
        .is(503, "bootstrapping", "");
}
