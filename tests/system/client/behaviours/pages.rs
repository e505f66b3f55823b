//! Verifying proof files with several pages, such as the history of a prefix.

use consortium::blocks::proof::{Proof, StateProof};
use serde_json::{Value, json};

use crate::client::liar::fetch;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

#[test]
fn all_clients_behave_alike() {
    Topic::new("--members 1")
        .quick_with(&["cli"])
        .prepare(write_histories)
        .check(rows![
            pages_of_any_size_give_the_whole_history,
            a_file_that_lacks_a_page_is_rejected,
            a_closed_prefix_is_named_and_hides_nothing_else,
        ]);
}

fn write_histories(scene: &mut Scene<'_>) {
    scene.run("space create k/ --writers everybody --keep-versions 2 --as member-0");
    scene.run("space create c/ --writers everybody --as member-0");
    for key in [
        "k/a", "k/a", "k/a", "k/b", "k/b", "k/c", "c/1", "c/2/x", "c/3",
    ] {
        scene.run(&format!("submit put {key} v"));
    }
    scene.run("space close c/2/ --archive books");
    scene.place.forget_archives();
    scene.run("history --prefix c/ --proof closed.proof --partial");
}

fn proof_of(scene: &Scene<'_>, path: &str) -> (StateProof, Value) {
    let mut page = fetch(&scene.members[0], &format!("/v1/{path}&certified=true"));
    let proof = serde_json::from_value(page["proof"].take());
    (proof.expect("the proof of a state"), page)
}

/// Returns the proofs of the history of `k/`, with `limit` versions on each page.
fn history_pages(scene: &Scene<'_>, limit: u16) -> Vec<StateProof> {
    let mut pages = Vec::new();
    let mut start = String::new();
    loop {
        let (proof, page) = proof_of(scene, &format!("histories?prefix=k/&limit={limit}{start}"));
        pages.push(proof);

        let Some(key) = page["next"].as_str() else {
            return pages;
        };
        start = format!("&from={key}");
        if let Some(version) = page["next_version"].as_u64() {
            start += &format!("&version={version}");
        }
    }
}

/// Returns the call that verifies a file with `pages` (see docs/reference/records-queries.md).
fn check(pages: &[StateProof]) -> Value {
    #[derive(serde::Serialize)]
    struct File {
        proof: &'static str,
        state: Proof,
        pages: Vec<String>,
    }

    let file = File {
        proof: "consortium pages 1",
        state: Proof::State(pages[0].clone()),
        pages: Vec::from_iter(pages[1..].iter().map(|page| hex::encode(&page.map))),
    };
    let text = serde_json::to_string_pretty(&file).expect("JSON") + "\n";
    json!({ "call": "check", "file": text })
}

fn pages_of_any_size_give_the_whole_history(scene: &mut Scene<'_>) {
    let history = json!({
        "entries": [["k/a", 3], ["k/a", 2], ["k/a", null], ["k/b", 2], ["k/b", 1], ["k/c", 1]],
        "closed": [],
    });
    for limit in [1, 2, 3, 1000] {
        let pages = history_pages(scene, limit);
        assert_eq!(scene.ok(&check(&pages)), json!([history]), "{limit}");
    }

    let mut pages = history_pages(scene, 2);
    pages.push(proof_of(scene, "record?key=c/1").0);
    let record = json!({ "entries": [["c/1", 1]], "closed": [] });
    assert_eq!(scene.ok(&check(&pages)), json!([history, record]));
}

fn a_file_that_lacks_a_page_is_rejected(scene: &mut Scene<'_>) {
    let pages = history_pages(scene, 1);
    assert_eq!(pages.len(), 5);

    for (index, problem) in [
        (0, "first page"),
        (1, "out of order"),
        (2, "out of order"),
        (4, "last page"),
    ] {
        let mut others = pages.clone();
        others.remove(index);
        let message = scene.fails(&check(&others), "unproved");
        assert!(message.contains(problem), "{index}: {message}");
    }

    // Neither a page of a narrower query nor an unrelated closing can take the place of the last.
    for path in ["histories?prefix=k/c&from=k/c", "closings?prefix=c/2/"] {
        let mut others = pages.clone();
        others[4] = proof_of(scene, path).0;
        let message = scene.fails(&check(&others), "unproved");
        assert!(message.contains("out of order"), "{path}: {message}");
    }
}

fn a_closed_prefix_is_named_and_hides_nothing_else(scene: &mut Scene<'_>) {
    let file = scene.place.read("closed.proof");
    let answer = json!({ "entries": [["c/1", 1], ["c/3", 1]], "closed": ["c/2/"] });
    assert_eq!(
        scene.ok(&json!({ "call": "check", "file": file })),
        json!([answer])
    );

    let last_page = file.rfind(",\n    \"").expect("two further pages");
    let shortened = format!("{}\n  ]\n}}\n", &file[..last_page]);
    let message = scene.fails(&json!({ "call": "check", "file": shortened }), "unproved");
    assert!(message.contains("last page"), "{message}");
}
