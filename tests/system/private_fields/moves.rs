//! A private field that successive rulebooks move, remove and declare again.

use super::shell::{Shell, assert_lacks};

/// Returns a rulebook in which only alice reads `x` and only bob reads `y`, with `price` as further
/// settings of a field with that name, if it has one.
fn rulebook(price: Option<&str>) -> String {
    let mut text = "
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

const OTHER_SPACE: &str = "[spaces.notes]\nowner = 'alice'\n";
const FOR_ALICE: Option<&str> = Some("readers = ['alice']");
const FOR_BOB: Option<&str> = Some("readers = ['bob']");

#[test]
fn a_moved_value_neither_returns_nor_gets_lost() {
    let shell = Shell::start();
    shell.adopt(&rulebook(FOR_ALICE));
    for key in ["deals/1", "deals/2", "deals/3"] {
        let record = r#"{"price":"older","x":"one"}"#;
        shell.run(&format!("submit put {key} '{record}' --as alice"), 0);
    }

    shell.adopt(&rulebook(FOR_BOB));
    shell.run("submit set deals/1 price=newer y=one --as bob", 0);
    shell.adopt(OTHER_SPACE);
    shell.adopt(&rulebook(None));

    a_replaced_value_stays_replaced_until_its_reader_drops_it(&shell);
    an_open_agreement_does_not_lose_a_field_that_is_declared_again(&shell);
    a_new_reader_cannot_replace_a_fixed_value_alone(&shell);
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

fn a_new_reader_cannot_replace_a_fixed_value_alone(shell: &Shell) {
    let set = "submit set deals/3 price=newer --as bob";
    shell.says(set, 1, &["propose the write to a company that can"]);
    shell.says("get deals/3 --as alice", 0, &["older"]);
}
