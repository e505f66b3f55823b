//! A token with `read:PREFIX` cannot use business rules to read other keys.

use super::*;

const SALARY: &str = "salary-in-words";

fn rules(expression: &str) -> Value {
    json!([{"message": "check", "expression": expression}])
}

fn create(prefix: &str, expression: &str) -> Value {
    let rules = rules(expression);
    json!({"create_space": {"prefix": prefix, "writers": ["everybody"], "rules": rules}})
}

fn put_json(key: &str) -> Value {
    json!({"put": {"key": key, "value": "1"}})
}

#[track_caller]
fn succeeds(caller: &mut Caller, operation: Value) {
    let result = &caller.operate(operation).ok()["result"];
    assert_eq!(result["code"], 0, "{result}");
}

#[test]
fn a_token_reads_no_other_keys_through_rules() {
    let place = Place::new();
    found_alice(&place);
    let _member = start(&place);
    run(&place, "client add shop");
    run(&place, &format!("submit put hr/1 \"{SALARY}\""));
    let shop = &mut holder(&place, "shop", "read:shop/,submit,sign-as:shop");
    its_own_rules_stay_within_its_prefixes(shop);
    the_rules_of_others_quote_nothing_to_it(&place, shop);
}

fn its_own_rules_stay_within_its_prefixes(shop: &mut Caller) {
    succeeds(shop, create("shop/own/", "get('shop/' + key) == get(key)"));
    succeeds(shop, put_json("shop/own/1"));
    for expression in [
        "get('hr/1') > new",
        "after('hr/1') != null",
        "{}[get(new.key)]",
        "get('shop' + new) != null",
        "get(get('shop/pointer')) != null",
        "get(new ? 'shop/1' : 'hr/1') != null",
    ] {
        let set = json!({"prefix": "shop/own/", "replaces": 1, "rules": rules(expression)});
        for operation in [create("shop/new/", expression), json!({ "set_rules": set })] {
            shop.operate(operation)
                .is(403, "forbidden", "with get or after");
        }
    }
}

fn the_rules_of_others_quote_nothing_to_it(place: &Place, shop: &mut Caller) {
    let owner = &mut holder(place, "owner", "read,submit,sign-as:shop");
    succeeds(owner, create("shop/quoting/", "{}[get('hr/1')]"));
    succeeds(owner, create("shop/ordinary/", "get('hr/1') != ''"));
    let group = signed(place, 1, &[put("shop/quoting/1", "1")]);
    assert!(owner.submit(&group).ok().to_string().contains(SALARY));

    shop.submit(&group).is(403, "forbidden", "rules can reveal");
    let write = put_json("shop/quoting/1");
    let transact = json!({"do": [put_json("shop/1"), write]});
    for operation in [
        write.clone(),
        json!({"del": {"key": "shop/quoting/1"}}),
        json!({ "transact": transact }),
        json!({"accept": {"id": "00".repeat(32), "transact": transact}}),
    ] {
        shop.operate(operation)
            .is(403, "forbidden", "rules can reveal");
    }
    let body = json!({"signer": "alice", "operation": write}).to_string();
    let tried = shop.try_send("POST", "/v1/dry-run", "application/json", body.as_bytes());
    tried
        .expect("a response")
        .is(403, "forbidden", "their rules read");
    let lookup = shop.get(&format!("/v1/transactions/{}/1", key().public()));
    lookup.is(403, "forbidden", "read:PREFIX");

    // A rule that only accepts or rejects does not keep the token from writing.
    succeeds(shop, put_json("shop/ordinary/last"));
    shop.get("/v1/events").ok();
    let events = shop.stream_until("shop/ordinary/last");
    assert!(
        events.contains("shop/ordinary/last") && !events.contains(SALARY),
        "{events}"
    );
}
