//! Reading from members that lie or lag.

use serde_json::{Value, json};

use crate::client::calls::{changes, put, read, with, write};
use crate::client::liar::{Liar, fetch};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, change_view, rows};

#[test]
fn all_clients_behave_alike() {
    let scratch_pad = Topic::of_four("")
        .quick_with(&[])
        .prepare(change_view)
        .then(rows![
            a_read_takes_no_invented_value,
            a_read_takes_the_newest_response,
            a_repeated_answer_is_refused,
            answers_without_a_quorum_are_refused,
            an_absence_needs_one_proof_of_its_own_key,
            a_closed_key_is_never_taken_for_an_absent_one,
        ]);
    scratch_pad.check(rows![
        an_outdated_answer_about_a_space_lets_no_plain_value_out,
    ]);
}

#[test]
fn all_clients_confirm_an_absence_from_the_map() {
    Topic::of_four("--format 6").quick_with(&[]).check(rows![
        an_absence_counts_only_if_the_ordered_tree_confirms_it
    ]);
}

fn a_read_takes_no_invented_value(scene: &mut Scene<'_>) {
    let (key, member) = (scene.key("mine"), scene.members[0].clone());
    scene.ok(&put(&key, "true"));
    scene.settle();
    let other_key = |path: &str| path.replace(&hex::encode("mine"), &hex::encode("else"));
    for liar in [
        Liar::replacing(&member, hex::encode("true"), hex::encode("lies")),
        Liar::asking(&member, "certified=true", "certified=false"),
        Liar::new(&member, other_key, |_, line| line.to_owned()),
    ] {
        for (call, truth) in [("get", json!("true")), ("history", json!(["true"]))] {
            scene.connect_only_to(liar.url());
            scene.fails(&read(call, &key), "unproved");
            scene.connect_first_to(liar.url());
            assert_eq!(scene.ok(&read(call, &key)), truth);
        }
    }
}

fn a_read_takes_the_newest_response(scene: &mut Scene<'_>) {
    let (key, stale) = (scene.key("fresh"), Liar::stale(&scene.members[0]));
    let (get, history) = (read("get", &key), read("history", &key));
    scene.run(&format!("submit put {key} old"));
    scene.connect_only_to(stale.url());
    assert_eq!(scene.ok(&get), "old");
    assert_eq!(scene.ok(&history), json!(["old"]));
    scene.run(&format!("submit put {key} new"));

    // Each read uses a new client, which has not seen the newer block yet.
    scene.connect_first_to(stale.url());
    assert_eq!(scene.ok(&get), "new");
    scene.connect_first_to(stale.url());
    assert_eq!(scene.ok(&history), json!(["new", "old"]));
}

/// Reads `key`, and returns whether that fails because the answer is not current.
#[track_caller]
fn is_refused(scene: &mut Scene<'_>, key: &str) -> bool {
    let reply = scene.call(&read("get", key));
    let is_refused = reply["code"] == "not_current";
    assert!(is_refused || reply.get("ok").is_some(), "{reply}");
    is_refused
}

fn a_repeated_answer_is_refused(scene: &mut Scene<'_>) {
    let key = scene.key("repeated");
    let repeater = Liar::stale(&scene.members[0]);
    scene.ok(&put(&key, "due"));
    for is_stale in [false, true] {
        scene.connect_only_to(repeater.url());
        assert_eq!(is_refused(scene, &key), is_stale);
    }

    scene.connect_first_to(repeater.url());
    assert!(!is_refused(scene, &key));
}

fn answers_without_a_quorum_are_refused(scene: &mut Scene<'_>) {
    let key = scene.key("unconfirmed");
    scene.ok(&put(&key, "due"));

    // Each of these speaks only for itself, and the last is a second address of the first member.
    let alone = [0, 1, 2, 0].map(|at| Liar::asking(&scene.members[at], "&relay=true", ""));
    for (listed, is_stale) in [(&[0, 1][..], true), (&[0, 1, 3], true), (&[0, 1, 2], false)] {
        let urls = Vec::from_iter(listed.iter().map(|at| alone[*at].url()));
        scene.connect_within(&urls, 60);
        assert_eq!(is_refused(scene, &key), is_stale, "{listed:?}");
    }
}

fn an_outdated_answer_about_a_space_lets_no_plain_value_out(scene: &mut Scene<'_>) {
    const SECRET: &str = "zeppelin";
    let space = scene.key("people/");
    let key = scene.key("people/1");
    let repeaters = [0, 1, 2].map(|at| Liar::stale(&scene.members[at]));
    let urls = repeaters.each_ref().map(Liar::url);

    scene.run(&format!("space create {space} --writers member-0"));
    scene.connect_within(&urls, 60);
    scene.fails(&write("transact", &key, "nothing personal"), "rejected");
    scene.run(&format!("space remove {space}"));
    let rules = "--writers everybody --forgettable";
    scene.run(&format!("space create {space} {rules}"));

    // The write times out, unless one member has not been asked before and tells the truth.
    scene.connect_within(&urls, 2);
    scene.call(&write("transact", &key, SECRET));
    scene.settle();
    let tail = "tail --dir=ledger --from=0 -o json";
    let chain = scene.place.done(tail);
    assert!(chain.contains("nothing personal"), "{chain}");
    assert!(!chain.contains(SECRET), "{chain}");
}

fn an_absence_needs_one_proof_of_its_own_key(scene: &mut Scene<'_>) {
    let get = read("get", &scene.key("never"));
    let member = scene.members[0].clone();
    let without_queries = |path: &str| path.replace("/v1/record?", "/v1/history?");

    let honest = Liar::new(&member, without_queries, |_, line| line.to_owned());
    scene.connect_only_to(honest.url());
    assert_eq!(scene.ok(&get), Value::Null);

    let other = fetch(&member, "/v1/record?certified=true&key=other")["proof"]["map"].clone();
    let tell = move |_: &str, line: &str| match serde_json::from_str::<Value>(line) {
        Ok(mut response) if response["proof"]["map"].is_string() => {
            response["proof"]["map"] = other.clone();
            response.to_string()
        }
        Ok(_) | Err(_) => line.to_owned(),
    };
    let liar = Liar::new(&member, without_queries, tell);
    scene.connect_only_to(liar.url());
    scene.fails(&get, "unproved");
}

fn an_absence_counts_only_if_the_ordered_tree_confirms_it(scene: &mut Scene<'_>) {
    let get = read("get", &scene.key("never"));
    let member = scene.members[0].clone();
    let other = fetch(&member, "/v1/record?certified=true&key=other");

    for attached in [Value::Null, json!("00"), other["proof"]["map"].clone()] {
        let tell = move |_: &str, line: &str| match serde_json::from_str::<Value>(line) {
            Ok(response) if response["record_map"].is_string() => {
                with(response, &json!({ "record_map": attached })).to_string()
            }
            Ok(_) | Err(_) => line.to_owned(),
        };

        // Without a valid attachment, the client queries the tree.
        let hiding = Liar::new(&member, str::to_owned, tell.clone());
        scene.connect_only_to(hiding.url());
        assert_eq!(scene.ok(&get), Value::Null);

        // This member proves the absence only in the map, as it could for a closed key.
        let ask = |path: &str| path.replace("/v1/record?", "/v1/history?");
        let liar = Liar::new(&member, ask, tell);
        scene.connect_only_to(liar.url());
        scene.fails(&get, "unproved");
        scene.connect_first_to(liar.url());
        assert_eq!(scene.ok(&get), Value::Null);
    }
}

fn a_closed_key_is_never_taken_for_an_absent_one(scene: &mut Scene<'_>) {
    let [space, closed] = ["years/", "years/26/"].map(|it| scene.key(it));
    let [before, key, after] = ["years/25", "years/26/1", "years/27"].map(|it| scene.key(it));
    let (get, stale) = (read("get", &key), Liar::stale(&scene.members[0]));
    scene.run(&format!("space create {space} --writers everybody"));
    scene.connect_only_to(stale.url());
    assert_eq!(scene.ok(&get), Value::Null);
    scene.connect_to_all();
    for key in [&before, &key] {
        scene.ok(&put(key, "paid"));
    }
    let count = scene.settle();
    scene.run(&format!("space close {closed} --archive books"));
    scene.place.forget_archives();
    scene.ok(&put(&after, "open"));
    scene.settle();

    // The only proof is that of the stale member, from before the key was written.
    for call in [&get, &read("history", &key)] {
        scene.connect_first_to(stale.url());
        let message = scene.fails(call, "failed");
        assert!(message.contains("are closed"), "{message}");
    }
    scene.connect_to_all();
    assert!(
        scene
            .fails(&put(&key, "again"), "rejected")
            .contains("closed")
    );
    let list = read("list", &space);
    if !scene.is_command_line() {
        assert!(scene.fails(&list, "failed").contains("are closed"));
    }
    let listed = scene.ok(&with(list, &json!({ "skip_closed": true })));
    assert_eq!(
        listed,
        json!({ "keys": [before, after], "closed": [closed] })
    );
    // The operations of the closing make no follower reload.
    assert_eq!(
        scene.ok(&changes(&json!(count), 1, &space))[0]["key"],
        after
    );
}
