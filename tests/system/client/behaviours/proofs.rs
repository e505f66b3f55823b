//! Verifying proof files offline.

use consortium::blocks::proof::Proof;
use consortium_testing::tiered;
use serde_json::json;

use crate::client::liar::fetch;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, change_view, rows};

#[test]
fn all_clients_behave_alike() {
    Topic::of_two_or_more()
        .quick_with(&["javascript"])
        .prepare(change_view)
        .check(rows![an_altered_proof_is_rejected,]);
}

/// Changes to the form of a proof file, as the text to find and its replacement.
const REFORMATTED: &[(&str, &str)] = &[
    ("\"version\": 1,", "\"version\": 1.0,"),
    ("\"version\": 1,", "\"version\": true,"),
    ("\"version\": 1,", "\"version\": \"1\","),
    ("\"version\": 1,", "\"version\": 2,\n    \"version\": 1,"),
    (
        "\"version\": 1,",
        "\"version\": 1,\n    \"note\": \"paid\",",
    ),
    ("\"regency\": 0,", "\"regency\": false,"),
    ("\"regency\": 0,", "\"regency\": -0,"),
    ("\",\n    \"signatures\"", "00\",\n    \"signatures\""),
    ("\"previous\": \"", "\"previous\": \" "),
    ("\"persist\"", "\"\\u0070ersist\""),
    ("{\n", "\u{feff}{\n"),
    ("\n}\n", "\n}"),
    ("\n}\n", "\n}\n{}\n"),
];

/// Returns copies of `file` that each differ in one line, or in their form.
fn alterations(file: &str) -> Vec<String> {
    let reformat = |(from, to): &(&str, &str)| {
        assert!(file.contains(from), "{from:?} is in {file}");
        file.replacen(from, to, 1)
    };
    let mut all: Vec<String> = REFORMATTED.iter().map(reformat).collect();
    for line in file.split_inclusive('\n') {
        let start = line.find(": ").unwrap_or(0);
        let (name, value) = line.split_at(start);
        let mut values = vec![value.to_uppercase()];
        if let Some(at) = value.rfind(|it: char| it.is_ascii_alphanumeric()) {
            let other = if value[at..].starts_with('1') { 2 } else { 1 };
            values.push(format!("{}{other}{}", &value[..at], &value[at + 1..]));
        }
        let lines = values.iter().map(|value| format!("{name}{value}"));
        let lines = lines.chain([String::new(), line.repeat(2)]);
        all.extend(lines.map(|other| file.replacen(line, &other, 1)));
    }
    all.retain(|altered| altered != file);
    all
}

fn an_altered_proof_is_rejected(scene: &mut Scene<'_>) {
    let key = scene.key("proved");
    scene.run(&format!("submit --proof put.proof put {key} paid"));
    let mut files = vec![scene.place.read("put.proof")];
    for path in [
        format!("/v1/kv?certified=true&key={key}"),
        format!("/v1/kv?certified=true&key={key}/absent"),
        format!("/v1/record?certified=true&key={key}/absent"),
        format!("/v1/history?certified=true&key={key}"),
    ] {
        let proof = fetch(&scene.members[0], &path)["proof"].take();
        let proof: Proof = serde_json::from_value(proof).expect("a proof");
        files.push(proof.to_json());
    }
    // The command line shares the Rust verifier, and needs a process for each file.
    let stride = if scene.is_command_line() {
        tiered(7, 1)
    } else {
        1
    };
    for file in files {
        scene.ok(&json!({ "call": "check", "file": file }));
        for altered in alterations(&file).into_iter().step_by(stride) {
            let reply = scene.call(&json!({ "call": "check", "file": altered }));
            assert_eq!(reply["error"], "unproved", "{altered}");
        }
    }
}
