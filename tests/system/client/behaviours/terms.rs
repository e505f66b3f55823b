//! Checks that clients show terms, rules and rejections without misleading their users.

use consortium::client::is_invisible;
use serde_json::{Value, json};

use crate::client::calls::{accept, create_space, propose, transact, with, write};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

#[test]
fn all_clients_behave_alike() {
    let scratch_pad = Topic::of_two_or_more().quick_with(&[]).then(rows![
        every_invisible_character_is_shown,
        an_unknown_signer_in_a_rule_is_reported,
        a_rejected_acceptance_names_its_key,
        joint_owners_can_have_a_space_after_the_comma,
    ]);
    scratch_pad.check(rows![
        a_rule_that_depends_on_a_hidden_name_is_reported,
        a_rejected_transaction_names_its_key,
    ]);
}

fn every_invisible_character_is_shown(scene: &mut Scene<'_>) {
    let invisible = String::from_iter(('\0'..=char::MAX).filter(|it| is_invisible(*it)));
    assert!(
        "\u{200c}\u{200d}\u{fe0f}\u{34f}\u{a0}\u{3164}"
            .chars()
            .all(is_invisible)
    );
    // The neighbours of each range show that the clients' ranges end in the same places.
    let neighbours = invisible
        .chars()
        .map(u32::from)
        .flat_map(|it| [it.max(1) - 1, it + 1]);
    let visible = String::from_iter(
        neighbours
            .filter_map(char::from_u32)
            .filter(|it| !is_invisible(*it)),
    );
    let text = format!("{invisible}{visible}");
    let shown = if scene.is_command_line() {
        scene.sign_as_client_of("member-0", "owner");
        let id = scene.ok(&propose("member-1", &json!([["paid/17\u{200d}", text]])));
        let id = id.as_str().expect("an id");
        let terms = scene
            .place
            .done(&format!("agreement show {id} --dir ledger"));
        assert!(terms.contains(r#""paid/17\u200d""#), "{terms}");
        terms.replace('\n', "")
    } else {
        let shown = scene.ok(&json!({ "call": "printable", "value": text }));
        shown.as_str().expect("text").to_owned()
    };
    assert_eq!(shown.chars().find(|it| is_invisible(*it)), None);
    assert!(shown.contains(&visible), "{shown}");
}

/// Creates one space with `rules`, and sets them later in another. Checks that both times there is
/// exactly one warning about each rule in `expected`, and none about the others.
fn assert_warnings(
    scene: &mut Scene<'_>,
    prefix: &str,
    settings: &Value,
    rules: &Value,
    expected: &[&str],
) {
    let (rules, later) = (json!({ "rules": rules }), format!("{prefix}-later/"));
    scene.ok(&create_space(&later, settings));
    let set = json!({ "call": "set_rules", "prefix": later });
    for call in [create_space(&format!("{prefix}/"), settings), set] {
        let reply = scene.call(&with(call, &rules));
        assert!(reply.get("ok").is_some(), "{reply}");
        let said = reply["stderr"].as_str().unwrap_or_default();
        assert_eq!(said.matches("rule \"").count(), expected.len(), "{said}");
        assert!(expected.iter().all(|it| said.contains(it)), "{said}");
        assert!(
            said.is_ascii() && !said.contains("not be checked"),
            "{said}"
        );
    }
}

fn an_unknown_signer_in_a_rule_is_reported(scene: &mut Scene<'_>) {
    let own = scene.sign_as_client_of("member-0", "owner");
    let rules = json!({
        "case": "signed('Member-1') || signed('Member-1')",
        "client": "signed ( r'''member-1/shop''' )",
        "list": "['member-1', \"membr-2\"].all(n, signed(n))",
        "filter": "size(['membr-3'].filter(n, signed(n))) >= 1",
        "listed": "'membr-4' in signers && 'x' + 'y' in signers",
        "invisible": "signed('member-1\u{200d}')",
        "known": format!(r"signed('{own}') || signed('\x6d\145mber\u002d1')"),
        "public key": format!("signed('{:064}')", 1),
        "computed": "signed(new.buyer) || signed('member-' + new.n)",
        "text": "new.a == \"signed('x')\" // signed('y')",
        "other list": "['a'].all(n, n in new) && new.parties.all(n, signed(n))",
    });
    let expected = [
        r#""case" names the signer "Member-1""#,
        r#""client" names the signer "member-1/shop""#,
        r#""list" names the signer "membr-2""#,
        r#""filter" names the signer "membr-3""#,
        r#""listed" names the signer "membr-4""#,
        r#""invisible" names the signer "member-1\u"#,
    ];
    assert_warnings(scene, &scene.key("signers"), &json!({}), &rules, &expected);
}

fn a_rule_that_depends_on_a_hidden_name_is_reported(scene: &mut Scene<'_>) {
    let own = scene.sign_as_client_of("member-0", "owner");
    let [hidden, visible] = ["h", "v"].map(|it| format!("_private/member-0/{}", scene.key(it)));
    let rules = json!({
        "tests": "!key.endsWith('/approved') || signed('member-1')",
        "reads": format!("get('{hidden}/frozen') == null"),
        "changes": "changes.all(c, c.key != 'a')",
        "harmless": "get(key) == null && {'key': 1}.key == 1",
    });
    let expected = [
        r#""tests" depends on the name"#,
        r#""reads" depends on the name"#,
        r#""changes" depends on the name"#,
    ];
    let settings = |hides| json!({ "writers": [own], "readers": [], "hide_keys": hides });
    assert_warnings(scene, &hidden, &settings(true), &rules, &expected);
    assert_warnings(scene, &visible, &settings(false), &rules, &expected[1..2]);
}

fn a_rejected_transaction_names_its_key(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("member-0", "owner");
    let [ruled, closed] = ["bills of lading/", "closed/"].map(|it| scene.key(it));
    let once = format!("_private/member-0/{}", scene.key("once/"));
    let keys = |prefix: &str| [1, 2, 3].map(|n| format!("{prefix}{n}"));
    let ([r1, r2, r3], [c1, c2, _], [o1, o2, o3]) = (keys(&ruled), keys(&closed), keys(&once));
    // The rule reads a later change, so trying the changes one by one would blame the first.
    let rules = json!({ "ascending": format!("new <= after('{r3}')") });
    scene.ok(&create_space(&ruled, &json!({ "rules": rules })));
    scene.ok(&create_space(&closed, &json!({ "writers": ["member-1"] })));
    scene.ok(&create_space(
        &once,
        &json!({ "mode": "once", "readers": [], "hide_keys": true }),
    ));
    scene.ok(&write("put", &o2, "1"));
    scene.settle();
    for (conditions, changes, failed) in [
        (
            json!([[r2, null]]),
            json!([[r1, "1"], [r2, "9"], [r3, "5"]]),
            &r2,
        ),
        (json!([[r1, null], [c2, 7]]), json!([[r3, "1"]]), &c2),
        (json!([]), json!([[r3, "1"], [c2, "1"], [c1, "1"]]), &c2),
        (json!([]), json!([[o1, "2"], [o2, "2"], [o3, "2"]]), &o2),
    ] {
        let call = with(transact(&changes), &json!({ "if": conditions }));
        let message = scene.fails(&call, "rejected");
        assert!(
            message.contains(&format!("at the key \"{failed}\"")),
            "{message}"
        );
        let tried = scene.ok(&with(call, &json!({ "call": "dry_run" })));
        assert_eq!(tried["key"], **failed, "{tried}");
    }
    assert_eq!(scene.ok(&write("dry_run", &r3, "1"))["key"], Value::Null);
}

fn a_rejected_acceptance_names_its_key(scene: &mut Scene<'_>) {
    let party = scene.sign_as_client_of("member-1", "party");
    scene.sign_as_client_of("member-0", "owner");
    let [pay, paid] = ["pay", "paid"].map(|it| scene.key(it));
    let conditions = json!({ "if": [[pay, null], [paid, null]] });
    let id = scene.ok(&with(propose(&party, &json!([[pay, "120"]])), &conditions));
    scene.sign_as("party");
    scene.ok(&write("put", &paid, "yes"));
    let message = scene.fails(&accept(&id), "rejected");
    assert!(
        message.contains(&format!("at the key \"{paid}\"")),
        "{message}"
    );
}

fn joint_owners_can_have_a_space_after_the_comma(scene: &mut Scene<'_>) {
    // The libraries have no call that takes the owner as text.
    if !scene.is_command_line() {
        return;
    }
    scene.sign_as_client_of("member-0", "owner");
    let prefix = scene.key("joint/");
    scene.ok(&create_space(&prefix, &json!({})));
    scene.ok(&json!({ "call": "set_owner", "prefix": prefix, "owner": "member-0, member-1" }));
    scene.settle();
    let shown = scene
        .place
        .json(&format!("space show {prefix} --dir ledger"));
    assert_eq!(shown["spaces"][0]["owner"], "member-0,member-1");
}
