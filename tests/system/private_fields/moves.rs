//! A private field that is handed over, or that rulebooks move, remove and declare again.

use super::shell::{Shell, assert_lacks};

/// Returns a rulebook in which only alice reads `x` and only bob reads `y`, with `price` as further
/// settings of a field with that name, if it has one.
fn rulebook(price: Option<&str>) -> String {
    let mut text = "
edition = 2
[spaces.deals]
owner = 'alice'
writers = ['alice', 'bob']
fields.note = { type = 'text', optional = true }
fields.x = { type = 'text', optional = true, readers = ['alice'] }
fields.y = { type = 'text', optional = true, readers = ['bob'] }
"
    .to_owned();
    if let Some(settings) = price {
        text += &format!("fields.price = {{ type = 'text', optional = true, {settings} }}\n");
    }
    text + OTHER_SPACE
}

const OTHER_SPACE: &str = "[spaces.notes]\nowner = 'alice'\nfields.text = 'text'\n";
const NO_COMMON_READER: &str = "record_unchecked: no signer can read both";
const FOR_ALICE: Option<&str> = Some("readers = ['alice']");
const FOR_BOB: Option<&str> = Some("readers = ['bob']");

#[test]
#[ignore = "long: a variation of handing a record over"]
fn a_moved_value_neither_returns_nor_gets_lost() {
    let shell = Shell::of(&["alice", "bob"]);
    shell.adopt(&rulebook(FOR_ALICE));
    for key in ["deals/1", "deals/2", "deals/3"] {
        let record = r#"{"price":"older","x":"one"}"#;
        shell.run(&format!("submit put {key} '{record}' --as alice"), 0);
    }

    shell.adopt(&rulebook(FOR_BOB));
    shell.run("submit set deals/1 price=newer y=one --as bob", 0);
    shell.adopt(&format!("edition = 2\nmembers = ['bob']\n{OTHER_SPACE}"));
    shell.adopt(&rulebook(None));

    a_replaced_value_stays_replaced_until_its_reader_drops_it(&shell);
    an_open_agreement_does_not_lose_a_field_that_is_declared_again(&shell);
    a_new_reader_cannot_replace_a_fixed_value(&shell);
}

fn a_replaced_value_stays_replaced_until_its_reader_drops_it(shell: &Shell) {
    shell.run("submit set deals/1 note=seen --as bob", 0);
    assert_lacks(&shell.run("get deals/1 --as alice", 0), &["older"]);

    let set = "submit set deals/1 y=two price:=null --as bob";
    shell.fails(set, 1, "invalid_record: Ask alice to put the whole record");
    shell.run(r#"submit put deals/1 '{"x":"one"}' --as alice"#, 0);
    shell.run(set, 0);

    let record = shell.says("get deals/1 --as alice", 0, &["one"]);
    assert_lacks(&record, &["older"]);
}

fn an_open_agreement_does_not_lose_a_field_that_is_declared_again(shell: &Shell) {
    let propose = "agreement propose --with alice set deals/2 y=two --as bob";
    let id = shell.json(propose, 0)["id"].take();
    let id = id.as_str().expect("an id");

    shell.adopt(&rulebook(Some("readers = ['bob'], fixed = true")));
    let accept = format!("agreement accept {id} --as alice");
    shell.fails(&accept, 1, "invalid_record: changed the readers of price");
    shell.says("get deals/2 --as alice", 0, &["older"]);
}

fn a_new_reader_cannot_replace_a_fixed_value(shell: &Shell) {
    let set = "submit set deals/3 price=newer --as bob";
    shell.fails(set, 1, NO_COMMON_READER);
    let propose = "agreement propose --with alice set deals/3 price=newer --as bob";
    shell.fails(propose, 1, NO_COMMON_READER);
    shell.says("get deals/3 --as alice", 0, &["older"]);
}

/// Returns a rulebook in which only the holder of a pack reads its account.
fn packs(is_fixed: bool) -> String {
    format!(
        "
edition = 2
[spaces.packs]
owner = 'alice'
writers = ['alice', 'bob']
fields.holder = 'member'
fields.account = {{ type = 'text', readers = ['holder'], fixed = {is_fixed} }}
"
    )
}

#[test]
fn a_hand_over_cannot_replace_a_fixed_value() {
    let shell = Shell::of(&["alice", "bob"]);
    shell.adopt(&packs(false));
    let record = r#"{"holder":"alice","account":"older"}"#;
    shell.run(&format!("submit put packs/1 '{record}' --as alice"), 0);

    // These terms are like those of a client that does not check the rule.
    let terms = "set packs/1 holder=bob account=newer";
    let take = format!("agreement propose --with alice {terms} --as bob");
    let id = shell.json(&take, 0)["id"].take();
    let id = id.as_str().expect("an id");
    shell.adopt(&packs(true));

    let accept = format!("agreement accept {id} --as alice");
    shell.fails(&accept, 1, NO_COMMON_READER);
    shell.fails(&take, 1, NO_COMMON_READER);

    // The old holder reads both values, so it can check the rule.
    let give = "agreement propose --with bob set packs/1 holder=bob --as alice";
    let changed = format!("{give} account=newer");
    shell.fails(&changed, 1, "invalid_record: account cannot change");
    let id = shell.json(&format!("{give} account=older"), 0)["id"].take();
    let id = id.as_str().expect("an id");
    shell.run(&format!("agreement accept {id} --as bob"), 0);
    shell.says("get packs/1 --as bob", 0, &["older"]);
}

#[test]
fn a_new_holder_can_propose_only_a_hand_over_that_the_rules_exempt() {
    let shell = Shell::of(&["alice", "bob"]);
    let rule = r#"'old == null || get("sales/1") != null || new.account >= old.account'"#;
    let sales = "[spaces.sales]\nowner = 'alice'\nfields.id = 'integer'\n";
    shell.adopt(&format!(
        "{}rules.ascending = {rule}\n{sales}",
        packs(false)
    ));
    let record = r#"{"holder":"alice","account":"b"}"#;
    shell.run(&format!("submit put packs/1 '{record}' --as alice"), 0);

    let take = "agreement propose --with alice set packs/1 holder=bob account=a --as bob";
    shell.fails(take, 1, NO_COMMON_READER);

    shell.run(r#"submit put sales/1 '{"id":1}' --as alice"#, 0);
    let id = shell.json(take, 0)["id"].take();
    let id = id.as_str().expect("an id");
    shell.run(&format!("agreement accept {id} --as alice"), 0);
    shell.says("get packs/1 --as bob", 0, &[r#""account":"a""#]);
}

#[test]
fn an_erased_value_is_not_even_sent_under_a_new_name() {
    let with_field = |field: &str| {
        format!(
            "edition = 2\n[spaces.clients]\nowner = 'alice'\n\
             fields.limit = {{ type = 'integer', optional = true, readers = ['alice'] }}\n\
             fields.{field}"
        )
    };
    let shell = Shell::of(&["alice"]);
    shell.adopt(&with_field(
        "contact = { type = 'text', readers = ['alice'], erasable = true }",
    ));
    for key in ["clients/1", "clients/2"] {
        shell.run(
            &format!(r#"submit --as alice put {key} '{{"contact":"Ada"}}'"#),
            0,
        );
    }
    shell.run("forget clients/1 --as alice", 0);

    shell.adopt(&with_field("name = { type = 'text', optional = true }"));
    for write in [
        r#"put clients/1 '{"name":"Ada"}'"#,
        "set clients/1 name=Ada",
    ] {
        shell.says(
            &format!("submit --as alice {write}"),
            1,
            &["erased, so nothing was sent"],
        );
    }
    shell.run("submit --as alice set clients/2 name=Bea", 0);
    shell.run(
        "submit --as alice set clients/1 name=Cleo --rewrite-erased",
        0,
    );
    shell.run("submit --as alice set clients/1 name=Dora", 0);
}
