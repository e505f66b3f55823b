//! Compares the offline verifier's groups and verdicts with those of the rulebook's own compiler
//! and evaluator. `tests/browser/rules.mjs` has the table of cases, and adds random ones.

use std::collections::BTreeMap;
use std::process::Command;

use consortium_rulebook::{PrivateRule, PrivateWrite, Rulebook, Verdict, View};
use serde_json::{Value, json};

use crate::node::{has, has_node};

#[test]
fn the_page_finds_every_private_rule_and_never_contradicts_the_program() {
    let what = "the verifier's rules";
    let root = env!("CARGO_MANIFEST_DIR");
    let parser = format!("{root}/target/servers/lint/node_modules/smol-toml");
    if !has_node(what)
        || !has(
            &["test", "-d", &parser],
            what,
            "smol-toml, which ./test installs",
        )
    {
        return;
    }

    let script = format!("{root}/tests/browser/rules.mjs");
    let output = Command::new("node")
        .arg(script)
        .output()
        .expect("node starts");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let cases: Vec<Value> = serde_json::from_slice(&output.stdout).expect("JSON");

    let mut compared = 0;
    for case in &cases {
        match Rulebook::parse(text(&case["rulebook"])) {
            Ok(rulebook) => {
                compare(&rulebook, case);
                compared += 1;
            }
            Err(error) => assert_eq!(case["isRandom"], true, "{error}: {case:#}"),
        }
    }
    assert!(compared > cases.len() / 2, "only {compared} cases compile");
}

fn compare(rulebook: &Rulebook, case: &Value) {
    let space = rulebook
        .space_of(text(&case["key"]).as_bytes())
        .expect("a space");
    let mut groups = BTreeMap::new();
    for group in &space.groups {
        groups.extend(group.fields.iter().map(|field| (field, &group.name)));
    }
    assert_eq!(case["groups"], json!(groups), "{case:#}");

    let results = case["results"].as_object().expect("an object");
    assert_eq!(results.len(), space.private_rules.len(), "{case:#}");
    for rule in &space.private_rules {
        let message = &rule.message;
        assert!(results.contains_key(message), "{message}: {case:#}");
        if let Some(is_met) = results[message].as_bool() {
            assert_eq!(
                decide(rulebook, rule, case),
                Some(is_met),
                "{message}: {case:#}"
            );
        }
    }
}

fn decide(rulebook: &Rulebook, rule: &PrivateRule, case: &Value) -> Option<bool> {
    let written = case["written"].as_i64().expect("a time");
    let mut write = PrivateWrite::default();
    write.key = text(&case["key"]).to_owned().into();
    write.old = view(&case["old"]);
    write.new = view(&case["new"]);
    write.signers = serde_json::from_value(case["signers"].clone()).expect("names");
    write.now = case["now"].as_i64().expect("a time");
    write.written.insert(write.key.clone(), written);

    loop {
        let verdict = rule.decide(&write)?;
        let Verdict::Needs(key) = verdict else {
            return Some(verdict == Verdict::Met);
        };

        let views = if let Some(total) = rulebook.private_total(&key) {
            let values = &case["totals"][&total.declared.name];
            (view(&values[0]), view(&values[1]))
        } else {
            let value = &case["others"][&*String::from_utf8_lossy(&key)];
            (view(value), view(value))
        };
        write.written.insert(key.clone(), written);
        write.others.insert(key, views);
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn view(json: &Value) -> View {
    json.as_str().map_or(View::Absent, |json| View::Value {
        json: json.to_owned().into(),
        hidden: [].into(),
    })
}
