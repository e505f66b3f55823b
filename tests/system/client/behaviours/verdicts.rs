//! A differential test of the verifiers, which must give the same verdict on every proof file.
//!
//! A file with a changed field must be rejected. The query in a proof is different, because nobody
//! signs it, and the same pages can answer a similar one. There the Rust verifier is the reference.

use bytes::Bytes;
use consortium::application::records::check_answer;
use consortium::blocks::proof::{Proof, StateProof};
use consortium::blocks::{Chance, Founder, Genesis};
use consortium::client::check_proof_file;
use consortium::committee::{KeyProof, ViewId};
use consortium::consensus::EngineChoice;
use consortium::crypto::{Digest, Domain, SecretKey};
use consortium_blocks::testing::{self, Builder, certify_by, full_genesis};
use consortium_testing::tiered;
use serde_json::{Value, json};

use crate::client::calls::{create_space, propose};
use crate::client::liar::fetch;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, change_view, rows};

/// The proofs that are not about a query. Each is saved under its name.
const FILES: [&str; 5] = ["transaction", "hidden", "present", "absent", "visible"];

#[test]
fn all_clients_behave_alike() {
    Topic::of_two_or_more()
        .quick_with(&[])
        .prepare(change_view)
        .prepare(save_proofs)
        .check(rows![
            a_change_to_any_field_of_any_kind_of_proof_is_rejected,
            a_changed_query_gets_the_same_verdict,
            only_the_error_probability_of_the_engine_is_accepted,
            a_block_can_have_any_time,
            a_proof_must_be_above_the_start_of_its_view,
            a_proof_of_a_custom_application_needs_its_code_only_in_rust,
            a_hidden_name_is_only_a_claim,
        ]);
}

fn save_proofs(scene: &mut Scene<'_>) {
    for (name, option) in [("hidden", " --hide-keys"), ("visible", "")] {
        let (space, who) = (format!("_private/member-0/{name}/"), "member-0");
        scene.run(&format!(
            "space create {space} --writers {who} --readers {who} --as {who}{option}"
        ));
        scene.run(&format!("submit --as {who} put {space}17 120"));
        scene.run(&format!("disclose {space}17 --proof {name} --as {who}"));
    }
    scene.sign_as_client_of("member-0", "owner");
    scene.ok(&create_space(
        "a/",
        &json!({ "rules": { "positive": "new > 0" } }),
    ));
    let id = scene.ok(&propose("member-1", &json!([["a/2", "1"]])));
    scene.run("submit put a/1 1");
    scene.run("submit --proof transaction put a/1 2");

    let (member, id) = (&scene.members[0], id.as_str().expect("an id"));
    let prove = |path: &str| fetch(member, &format!("/v1/{path}&certified=true"))["proof"].take();
    for (name, path) in [("present", "kv?key=a/1"), ("absent", "record?key=a/3")] {
        let proof: Proof = serde_json::from_value(prove(path)).expect("a proof");
        scene.place.write(name, proof.to_json());
    }
    let founders = scene.place.genesis().founders;
    let key = founders
        .iter()
        .find(|it| it.name == "member-0")
        .expect("a founder")
        .identity;
    let pages = [
        "record?key=a/1&at=2300-01-01",
        "list?prefix=a/",
        "history?key=a/1&from=18446744073709551615",
        "diff?prefix=a/&since=1",
        "spaces?prefix=a/",
        "rules?prefix=a/&at=9999-01-01",
        &format!("confidential?key=_private/member-0/hidden/&reader={key}"),
        &format!("reading-keys?keys={key}"),
        &format!("agreement?id={id}"),
        "agreements?member=member-1",
        "provenance?key=a/1&version=1",
    ];
    let pages = Value::from_iter(pages.map(prove));
    scene.place.write("pages", pages.to_string());
}

fn pages(scene: &Scene<'_>) -> Vec<StateProof> {
    serde_json::from_str(&scene.place.read("pages")).expect("proofs")
}

/// Returns the client's verdict. Any error other than a rejection of the proof fails the test.
fn accepts(scene: &mut Scene<'_>, file: &str, genesis: Option<&Genesis>) -> bool {
    let genesis = genesis.map(Genesis::to_json);
    let reply = scene.call(&json!({ "call": "check", "file": file, "genesis": genesis }));
    let is_accepted = reply.get("ok").is_some();
    assert!(
        is_accepted || reply["error"] == "unproved",
        "{reply}: {file}"
    );
    is_accepted
}

/// The command line shares the Rust verifier and needs a process for each file, so it gets fewer.
fn stride(scene: &Scene<'_>) -> usize {
    if scene.is_command_line() {
        tiered(29, 1)
    } else {
        1
    }
}

/// Returns values that differ from `value` slightly, in their type or in their range.
fn other_values(value: &Value) -> Vec<Value> {
    let mut others = vec![Value::Null];
    if let Some(number) = value.as_u64() {
        others.extend([1, 1 << 32, 1 << 53].map(|more| json!(number + more)));
        others.push(number.to_string().into());
    } else {
        let text = value.as_str().unwrap_or_default();
        let (start, last) = text.split_at(text.len().saturating_sub(1));
        let changed = format!("{start}{}", u8::from(last == "0"));
        others.extend([json!(changed), json!(format!("{text}00")), json!("")]);
    }
    others.retain(|other| other != value);
    others
}

/// Returns copies of `file` in the canonical layout that each differ in one field. It changes only
/// the lines that are not in `done`, and adds them to it.
fn changed_fields(file: &str, done: &mut Vec<String>) -> Vec<String> {
    let (mut copies, mut end) = (Vec::new(), 0);
    for line in file.split_inclusive('\n') {
        let old = line
            .rsplit(": ")
            .next()
            .unwrap_or(line)
            .trim()
            .trim_end_matches(',');
        let start = end + line.rfind(old).expect("it is a part of the line");
        end += line.len();
        let (before, after) = (&file[..start], &file[start + old.len()..]);
        if let Ok(value) = serde_json::from_str(old)
            && !done.iter().any(|it| it == line)
        {
            copies.extend(
                other_values(&value)
                    .iter()
                    .map(|new| format!("{before}{new}{after}")),
            );
        }
    }
    done.extend(file.split_inclusive('\n').map(str::to_owned));
    let finality = ",\n  \"finality\": \"probabilistic\"";
    let chance = ",\n  \"chance\": {\n    \"error_bits\": 64,\n    \"members\": 4\n  }";
    for invented in [finality, chance, &format!("{finality}{chance}")] {
        copies.push(file.replace("\n}\n", &format!("{invented}\n}}\n")));
    }
    copies
}

fn a_change_to_any_field_of_any_kind_of_proof_is_rejected(scene: &mut Scene<'_>) {
    let mut files = FILES.map(|name| scene.place.read(name)).to_vec();
    files.extend(
        pages(scene)
            .into_iter()
            .map(|it| Proof::State(it).to_json()),
    );
    let mut done = Vec::new();
    for file in files {
        assert!(accepts(scene, &file, None), "{file}");
        // Most of the proofs share their header, which the quick tier changes only once.
        done.truncate(tiered(usize::MAX, 0));
        for changed in changed_fields(&file, &mut done)
            .iter()
            .step_by(stride(scene))
        {
            assert!(!accepts(scene, changed, None), "{changed}");
        }
    }
}

fn part(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes(), bytes].concat()
}

/// Returns queries that differ from `query` in one byte, or in the length of a leading field.
fn changed_queries(query: &[u8]) -> Vec<Vec<u8>> {
    let mut all = vec![[query, &[0]].concat()];
    for at in (0..query.len()).filter(|at| *at < 8 || query.len() - at < tiered(12, 100)) {
        for byte in [query[at] ^ 1, 0xff] {
            all.push([&query[..at], &[byte], &query[at + 1..]].concat());
        }
    }
    let mut at = 1;
    while let Some((length, rest)) = query[at..].split_first_chunk()
        && let Some((field, rest)) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)
    {
        for length in [0, 64, 65, 1024, 1025, 1026] {
            let mut resized = field.to_vec();
            resized.resize(length, b'0');
            all.push([&query[..at], &part(&resized), rest].concat());
        }
        at = query.len() - rest.len();
    }
    all
}

fn a_changed_query_gets_the_same_verdict(scene: &mut Scene<'_>) {
    let (genesis, mut verdicts) = (scene.place.genesis(), Vec::new());
    for page in pages(scene) {
        let (query, _) =
            check_answer(&page.header.state.expect("a root"), &page.map).expect("valid");
        let query = query.to_bytes().expect("in bounds");
        let start = |query: &[u8]| {
            let digest = Digest::of(Domain::Map, &[&[7], query].concat());
            [&page.map[..1], digest.as_bytes(), &part(query)].concat()
        };
        let rest = page
            .map
            .strip_prefix(&start(&query)[..])
            .expect("the query comes first");
        for changed in changed_queries(&query).iter().step_by(stride(scene)) {
            let map = [&start(changed), rest].concat().into();
            let file = Proof::State(StateProof {
                map,
                ..page.clone()
            })
            .to_json();
            let expected = check_proof_file(&file, &genesis).is_ok();
            assert_eq!(
                accepts(scene, &file, None),
                expected,
                "{}",
                hex::encode(changed)
            );
            verdicts.push(expected);
        }
    }
    assert!(verdicts.contains(&true) && verdicts.contains(&false));
}

/// Proves that a key is absent from an empty state, in the newest view of `chain`.
fn empty_state(chain: &Builder, keys: &[SecretKey], timestamp_us: u64) -> Proof {
    let mut header = chain.header(Digest::ZERO);
    (header.state, header.timestamp_us) = (Some(Digest::of(Domain::Map, &[0])), timestamp_us);
    Proof::State(StateProof {
        certificate: certify_by(&chain.view, keys, &header),
        header,
        views: chain.steps.clone(),
        key: Bytes::from_static(b"a"),
        map: [&[1, 0][..], Digest::of(Domain::Map, b"\x04a").as_bytes()]
            .concat()
            .into(),
    })
}

fn only_the_error_probability_of_the_engine_is_accepted(scene: &mut Scene<'_>) {
    let engines = [
        (4, "quorum-broadcast"),
        (4, "snowball"),
        (4, "snowball:k=1"),
        (20, "snowball:k=12"),
        (31, "snowball:k=15,alpha=14,beta=5"),
        (tiered(64, 120), "snowball"),
    ];
    for (count, engine) in engines {
        let keys = Vec::from_iter((0..count).map(|n: u8| SecretKey::from_seed([255 - n; 32])));
        let founder = |(n, key)| {
            let (identity, zero) = (testing::identity(n), &Digest::ZERO);
            Founder {
                name: format!("member-{n}"),
                identity: identity.public(),
                consensus: Some(KeyProof::make(zero, ViewId(0), zero, &identity, key)),
                address: String::new(),
            }
        };
        let mut genesis = full_genesis();
        genesis.founders = (0..).zip(&keys).map(founder).collect();
        genesis.parameters.group_engine = engine.into();
        let (proof, members) = (empty_state(&Builder::new(&genesis), &keys, 1), keys.len());
        let finality = EngineChoice::parse(engine).and_then(|it| it.finality(members));
        let chance = finality.expect("a built-in engine").chance(members);
        let file = proof.to_json_with(chance);
        assert!(
            accepts(scene, &file, Some(&genesis)),
            "{engine}: {chance:?}"
        );
        let bits = chance.map_or(0, |it| it.error_bits);
        for wrong in [
            Chance::new(bits + 1, members),
            Chance::new(bits, members + 1),
        ] {
            let file = proof.to_json_with(Some(wrong));
            assert!(!accepts(scene, &file, Some(&genesis)), "{engine}: {wrong}");
        }
    }
}

fn a_block_can_have_any_time(scene: &mut Scene<'_>) {
    let mut genesis = full_genesis();
    genesis.parameters.group_engine = "snowball".into();
    for time in [(1 << 53) - 1, 1 << 53, (1 << 53) + 1, u64::MAX] {
        let mut chain = Builder::new(&genesis);
        chain.step_with(|header| header.timestamp_us = time);
        let file = empty_state(&chain, &chain.keys, time).to_json_with(Some(Chance::new(64, 4)));
        assert!(accepts(scene, &file, Some(&genesis)), "{time}");
        for other in [format!("\"{time}\""), (time - 1).to_string()] {
            let changed = file.replace(&time.to_string(), &other);
            assert!(!accepts(scene, &changed, Some(&genesis)), "{other}");
        }
    }
}

fn a_proof_must_be_above_the_start_of_its_view(scene: &mut Scene<'_>) {
    let genesis = full_genesis();
    let mut chain = Builder::new(&genesis);
    for _ in 0..2 {
        let Proof::State(mut proof) = empty_state(&chain, &chain.keys, 1) else {
            panic!("a proof of a state");
        };
        let start = chain.view.opening().height;
        for height in [start, start.next()] {
            proof.header.height = height;
            proof.certificate = certify_by(&chain.view, &chain.keys, &proof.header);
            let file = Proof::State(proof.clone()).to_json();
            let is_accepted = accepts(scene, &file, Some(&genesis));
            assert_eq!(is_accepted, height > start, "{file}");
        }
        chain.step_with(|_| {});
    }
}

/// Rust leaves the path to the application. The other clients assume the standard map.
fn a_proof_of_a_custom_application_needs_its_code_only_in_rust(scene: &mut Scene<'_>) {
    let mut genesis = full_genesis();
    genesis.parameters.application = "custom".into();
    let chain = Builder::new(&genesis);
    let file = empty_state(&chain, &chain.keys, 1).to_json();
    let needs_code = scene.name == "rust" || scene.is_command_line();
    assert_eq!(accepts(scene, &file, Some(&genesis)), !needs_code);
    let other_key = file.replace(r#""key": "61""#, r#""key": "62""#);
    assert!(!accepts(scene, &other_key, Some(&genesis)));
}

fn a_hidden_name_is_only_a_claim(scene: &mut Scene<'_>) {
    for (name, is_claimed) in [("hidden", true), ("visible", false)] {
        let file = scene.place.read(name);
        assert_eq!(
            scene.ok(&json!({ "call": "check", "file": file })),
            is_claimed
        );
        if scene.is_command_line() {
            let verify = format!("verify --genesis ledger/genesis.json --proof {name}");
            assert_eq!(scene.place.done(&verify).contains("claim"), is_claimed);
        }
    }
}
