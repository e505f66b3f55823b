//! Updates that set fields of records, agreements on them, titles and the steps of a rulebook.

use consortium::api::Wait;
use consortium::application::records::{
    FieldSet, Operation, Proposal, RulebookProposal, Transaction, Update,
};
use consortium::client::Client;
use serde_json::{Value, json};

use crate::client::calls::{accept, changes, create_space, propose, read, with, write};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

const TITLE: &str = "Pallet 7 <b>é</b>";

#[test]
fn all_clients_behave_alike() {
    let scratch_pad = Topic::new("--names alice")
        .quick_with(&["javascript"])
        .then(rows![
            a_feed_has_the_whole_new_value_of_each_record,
            an_agreement_on_an_update_is_read_and_accepted_as_such,
            a_title_reaches_the_parties,
            a_step_of_the_rulebook_reloads_only_its_own_keys,
        ]);
    scratch_pad.check(rows![an_encoded_update_of_a_secret_record_is_not_sent,]);
}

fn submit(operation: &Operation) -> Value {
    let bytes = operation.to_bytes().expect("in bounds");
    json!({ "call": "submit", "operation": hex::encode(bytes) })
}

/// Writes two packs under `prefix`, and returns the update that hands them over with a note.
fn hand_over(scene: &mut Scene<'_>, prefix: &str) -> Update {
    let keys = ["pack-1", "pack-2"].map(|name| format!("{prefix}{name}"));
    scene.ok(&write("put", &keys[0], r#"{"holder":"maker","kg":1.50}"#));
    scene.ok(&write("put", &keys[1], r#"{"holder":"maker"}"#));

    let set = FieldSet::new(keys, r#"{"holder":"haulier"}"#).only_if(r#"{"holder":"maker"}"#);
    let note = Transaction::default().put(format!("{prefix}note"), "two packs");
    Update::new(note, vec![set])
}

const HANDED_OVER: [&str; 3] = [
    "put note two packs",
    r#"put pack-1 {"holder":"haulier","kg":1.50}"#,
    r#"put pack-2 {"holder":"haulier"}"#,
];

/// Returns `KIND [NAME] [VALUE] [TITLE]` for each of the changes in `all`.
fn lines(all: &Value, prefix: &str) -> Vec<String> {
    let line = |change: &Value| {
        let words = ["kind", "key", "value", "title"].map(|name| change[name].as_str());
        let words = words.into_iter().flatten().filter(|word| !word.is_empty());
        Vec::from_iter(words).join(" ").replace(prefix, "")
    };
    all.as_array().expect("a list").iter().map(line).collect()
}

fn a_feed_has_the_whole_new_value_of_each_record(scene: &mut Scene<'_>) {
    let prefix = scene.key("direct/");
    let update = hand_over(scene, &prefix);
    let from = scene.settle();
    scene.ok(&submit(&Operation::Update(update)));

    let all = scene.ok(&changes(&from.into(), 3, &prefix));
    assert_eq!(lines(&all, &prefix), HANDED_OVER);
}

fn an_agreement_on_an_update_is_read_and_accepted_as_such(scene: &mut Scene<'_>) {
    let partner = scene.sign_as_client_of("alice", "partner");
    let owner = scene.sign_as_client_of("alice", "owner");
    let prefix = scene.key("agreed/");
    let update = hand_over(scene, &prefix);
    let from = scene.settle();

    let parties = [partner.parse().expect("a name")].into();
    let proposal = Proposal::of_update(parties, 3600, update).with_title(TITLE);
    scene.ok(&submit(&Operation::Propose(
        proposal.expect("a valid title"),
    )));
    let proposed = scene.ok(&changes(&from.into(), 1, &prefix));
    let id = &proposed[0]["agreement"];
    assert_eq!(proposed[0]["waiting_for"], json!([partner]));

    scene.sign_as("partner");
    if !scene.is_command_line() {
        let set = json!({
            "keys": [format!("{prefix}pack-1"), format!("{prefix}pack-2")],
            "fields": r#"{"holder":"haulier"}"#,
            "expected": r#"{"holder":"maker"}"#,
        });
        let found = scene.ok(&json!({ "call": "agreement", "agreement": id }));
        assert_eq!(found, json!({ "title": TITLE, "sets": [set] }));

        // A program that checks only the transaction has seen nothing but a placeholder.
        let message = scene.fails(&accept(id), "failed");
        assert!(message.contains("sets fields of records"), "{message}");
    }
    scene.ok(&with(accept(id), &json!({ "call": "accept_update" })));

    let all = scene.ok(&changes(&from.into(), 5, &prefix));
    let lines = lines(&all, &prefix);
    assert_eq!(lines[0], format!("proposed {TITLE}"));
    assert_eq!(lines[1..4], HANDED_OVER);
    assert_eq!(lines[4], format!("executed {TITLE}"));
    assert_eq!(all[2]["signers"], json!([owner, partner]));
}

fn a_title_reaches_the_parties(scene: &mut Scene<'_>) {
    let partner = scene.sign_as_client_of("alice", "partner");
    scene.sign_as_client_of("alice", "owner");
    let prefix = scene.key("titled/");
    let from = scene.settle();

    let proposal = propose(&partner, &json!([[format!("{prefix}1"), "sold"]]));
    let too_long = json!({ "title": "x".repeat(201) });
    let message = scene.fails(&with(proposal.clone(), &too_long), "failed");
    assert!(message.contains("1 to 200 bytes"), "{message}");
    let id = scene.ok(&with(proposal, &json!({ "title": TITLE })));

    scene.sign_as("partner");
    scene.ok(&accept(&id));
    let all = scene.ok(&changes(&from.into(), 3, &prefix));
    let expected = [
        &format!("proposed {TITLE}"),
        "put 1 sold",
        &format!("executed {TITLE}"),
    ];
    assert_eq!(lines(&all, &prefix), expected);
}

fn an_encoded_update_of_a_secret_record_is_not_sent(scene: &mut Scene<'_>) {
    let owner = scene.sign_as_client_of("alice", "owner");
    let forgettable = scene.key("people/");
    scene.ok(&create_space(&forgettable, &json!({ "forgettable": true })));
    let confidential = format!("_private/alice/{}/", scene.name);
    scene.ok(&create_space(
        &confidential,
        &json!({ "writers": [owner], "readers": [] }),
    ));

    let before = scene.settle();
    for prefix in [forgettable, confidential] {
        // The encoding leaves out the start that a key shares with the one before it.
        let mut keys = vec![format!("{prefix}17")];
        keys.extend(prefix.starts_with("_p").then(|| "_p".to_owned()));
        let update = FieldSet::new(keys, r#"{"name":"Ada"}"#).into();
        let message = scene.fails(&submit(&Operation::Update(update)), "failed");
        assert!(!message.contains("lies in no space"), "{message}");
        assert_eq!(
            scene.ok(&read("entries.read", &format!("{prefix}17")))["content"],
            "absent"
        );
    }
    assert_eq!(scene.settle(), before);
}

fn a_step_of_the_rulebook_reloads_only_its_own_keys(scene: &mut Scene<'_>) {
    let from = scene.settle();
    let text = format!("# The proposal for {}", scene.name);
    let mut proposal = RulebookProposal::new(RulebookProposal::basis_of(0, []), text, Vec::new());
    proposal.declarations = Some(Default::default());
    submit_as_member(scene, &Operation::ProposeRulebook(Box::new(proposal)));
    let key = scene.key("after-the-rulebook");
    scene.ok(&write("put", &key, "1"));

    let first = &scene.ok(&changes(&from.into(), 1, ""))[0];
    let reload = [&first["kind"], &first["key"], &first["cause"]];
    assert_eq!(reload, ["reload", "_tables/rulebook", "rulebook"]);
    assert_eq!(scene.ok(&changes(&from.into(), 1, &key))[0]["kind"], "put");
}

/// Runs `calls` with a client that has the identity key of the member `alice`.
pub(super) fn as_member<T>(scene: &Scene<'_>, calls: impl AsyncFnOnce(Client) -> T) -> T {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async { calls(scene.place.client_of("alice")).await })
}

pub(super) fn submit_as_member(scene: &Scene<'_>, operation: &Operation) {
    let operation = operation.to_bytes().expect("in bounds").into();
    let submit = async |client: Client| client.submit(operation, Wait::Durable).await;
    let submitted = as_member(scene, submit);
    let result = submitted.expect("it executes").result.expect("a result");
    assert_eq!(result.code, 0, "{result:?}");
}
