//! Each rule that the manual offers accepts and rejects what its message says.

use serde_json::{Value, json};

use super::*;

/// Returns the messages of the rules in the manual's `file` that `example` does not meet.
fn unmet(file: &str, example: &Example) -> String {
    let page = include_str!("../../../../docs/use/rules.md");
    let (_, rest) = page.split_once(&format!("```toml {file}\n")).unwrap();
    let rules = RuleSet::from_file(rest.split("```").next().unwrap(), Revision::Second).unwrap();
    let results = rules.rules().iter().zip(rules.try_example(example).results);
    let unmet = results.filter(|(_, result)| result.is_err());
    Vec::from_iter(unmet.map(|(rule, _)| rule.message())).join(", ")
}

fn lines(articles: impl IntoIterator<Item = u32>) -> Value {
    let line = |article| json!({"article": format!("A-{article}"), "cents": 10});
    articles.into_iter().map(line).collect()
}

/// Returns a new invoice with these `fields` changed. It is written on 2023-11-14, and its order
/// has 1,000 lines.
fn invoice(fields: &Value) -> Example {
    let mut new = json!({"order": "PO-2023-17", "status": "paid", "delivered": "2023-10-16",
        "due": "2023-11-15", "amount": 12.5, "net": 20, "lines": lines([1, 999])});
    let changed = fields.as_object().unwrap().clone();
    new.as_object_mut().unwrap().extend(changed);
    let mut example = write(None, Some(&new.to_string()), "alice");
    example.signers.push("carol/desk".to_owned());
    let order = format!("orders/{}", new["order"].as_str().unwrap());
    let ordered = json!({"lines": lines(0..1000)}).to_string();
    example.state.insert(order, ordered);
    example
}

#[test]
fn the_rules_about_invoices_do_what_they_say() {
    for (fields, expected) in [
        (json!({}), ""),
        (json!({"net": 20.0}), ""),
        (json!({"net": 300, "lines": lines(970..1000)}), ""),
        (json!({"net": 1000, "lines": lines(0..100)}), ""),
        (json!({"net": 21}), "the net is the sum of the lines"),
        (json!({"amount": -0.01}), "the amount is positive"),
        (
            json!({"due": "2023-11-14"}),
            "payment comes before the due date",
        ),
        (
            json!({"delivered": "2023-10-15"}),
            "it is issued within 30 days",
        ),
        (
            json!({"order": "PO-23-17"}),
            "the order number is well formed",
        ),
        (json!({"lines": lines([1, 1])}), "no article appears twice"),
        (
            json!({"lines": lines([1, 1000])}),
            "each article was ordered",
        ),
    ] {
        assert_eq!(
            unmet("billing.toml", &invoice(&fields)),
            expected,
            "{fields}"
        );
    }
    let mut alone = invoice(&json!({}));
    alone.signers = vec!["alice".to_owned(), "alice/desk".to_owned()];
    assert_eq!(unmet("billing.toml", &alone), "two approvers have signed");

    let changed = "only the status changes";
    for (before, after, expected) in [
        (json!({"status": "due"}), json!({}), ""),
        (json!({"amount": 12.51}), json!({}), changed),
        (json!({"note": 1}), json!({}), changed),
        (json!({}), json!({"note": 1}), changed),
    ] {
        let old = invoice(&before).new;
        let example = Example {
            old,
            ..invoice(&after)
        };
        assert_eq!(
            unmet("billing.toml", &example),
            expected,
            "{before} to {after}"
        );
    }
}

#[test]
fn the_rules_about_accounts_do_what_they_say() {
    let (foreign, sum) = (
        "members write only their own accounts",
        "a transfer preserves the sum",
    );
    for (signer, new, other, expected) in [
        ("bob", Some("0.1"), "0.2", ""),
        ("bob/shop", None, "0.30", ""),
        ("bo", Some("0.1"), "0.2", foreign),
        ("bob", Some("0.1"), "0.21", sum),
        ("bob", None, "0", sum),
    ] {
        let mut example = write(Some("0.3"), new, signer);
        example.key = "accounts/bob/1".to_owned();
        example.changes = [("accounts/bob/2".to_owned(), Some(other.to_owned()))].into();
        assert_eq!(
            unmet("accounts.toml", &example),
            expected,
            "{new:?} and {other}"
        );
    }
}

#[test]
fn the_rules_about_erasure_do_what_they_say() {
    let mut example = write(None, None, "alice");
    let start = example.now - 3653 * 86_400;
    example.forgetting = Some(start + 1);
    assert_eq!(
        unmet("retention.toml", &example),
        "claims are kept for ten years"
    );
    example.forgetting = Some(start);
    assert_eq!(unmet("retention.toml", &example), "");
    example.state.insert("holds/invoices/1".into(), "{}".into());
    assert_eq!(
        unmet("retention.toml", &example),
        "a legal hold prevents erasure"
    );
}
