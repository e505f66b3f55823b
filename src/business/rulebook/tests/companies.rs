//! Groups of companies, and rulebooks that are open to partners.

use consortium_records::Who;

use super::{assert_refused, checked, parse};
use crate::Space;

const GROUPS: &str = "groups = { founders = ['bob', 'alice'], banks = ['bob', 'carol'] }";

fn text(top: &str, space: &str) -> String {
    format!("{top}\n[spaces.s]\n{space}\n")
}

fn space_of(top: &str, space: &str) -> Space {
    parse(&format!("edition = 2\n{}", text(top, space))).spaces[0].clone()
}

#[test]
fn a_group_compiles_like_the_list_of_its_companies() {
    let with_groups = space_of(
        GROUPS,
        r#"owner = 'founders'
        writers = ['founders/desk', 'banks/desk', 'bob/desk']
        fields.bank = 'banks'
        fields.fee = { type = 'integer', readers = ['founders'] }
        rules.signed = 'founders.exists(c, signed(c)) && !(bank in founders)'"#,
    );
    let with_lists = space_of(
        "",
        r#"owner = ['alice', 'bob']
        writers = ['alice/desk', 'bob/desk', 'carol/desk']
        fields.bank = { one_of = ['bob', 'carol'] }
        fields.fee = { type = 'integer', readers = ['alice', 'bob'] }
        rules.signed = '["alice", "bob"].exists(c, signed(c)) && !(bank in ["alice", "bob"])'"#,
    );
    assert_eq!(with_groups.terms(), with_lists.terms());
}

#[test]
fn a_partner_that_the_file_does_not_name_writes_only_its_own_records() {
    let space = "owner = 'alice'
        writers = ['carrier']
        fields = { carrier = 'member', operator = 'founders' }

        [[spaces.s.cases]]
        name = 'a partner writes for itself'
        new = { carrier = 'h03', operator = 'bob' }
        signed = ['h03']
        accepted = true

        [[spaces.s.cases]]
        name = 'nobody signs for it'
        new = { carrier = 'h03', operator = 'bob' }
        signed = ['alice']
        rejected = 'only its carrier can write a record'

        [[spaces.s.cases]]
        name = 'a group keeps it out'
        new = { carrier = 'h03', operator = 'h03' }
        signed = ['h03']
        rejected = 'operator must be one of alice, bob'

        [[spaces.s.cases]]
        name = 'a client is no company'
        new = { carrier = 'h03/app', operator = 'bob' }
        signed = ['h03/app']
        rejected = 'carrier must be the name of a company'";
    let top = format!("partners = true\n{GROUPS}");
    let report = checked(&text(&top, space));
    assert_eq!((report.problems, report.failures), (vec![], vec![]));

    let closed = checked(&text(GROUPS, space));
    assert_ne!(closed.failures, []);

    // The companies of the file stay in the list, because that decides who approves a change.
    let writers = space_of(&top, space).settings.writers;
    assert!(writers.contains(&Who::Everybody));
    assert!(writers.contains(&Who::Member("carol".into())));
}

#[test]
fn a_name_with_two_meanings_is_refused() {
    for (top, space, why) in [
        ("groups.text = ['bob']", "", "already has a meaning"),
        ("groups.everybody = ['bob']", "", "already has a meaning"),
        ("groups.all = []", "", "at least one company"),
        ("groups.all = ['bob/desk']", "", "cannot be the name"),
        ("groups = { a = ['b'], b = ['c'] }", "", "b is a group"),
        (GROUPS, "fields.banks = 'text'", "names both a group"),
        (
            GROUPS,
            "fields.fee = { type = 'text', readers = ['alice'] }\nrules.r = 'company(fee)'",
            "cannot use company()",
        ),
    ] {
        let text = text(top, &format!("owner = 'alice'\n{space}"));
        assert_refused(&format!("edition = 2\n{text}"), why);
    }

    let rule = "owner = 'alice'\nrules.r = 'signed(\"founders/desk\")'";
    let report = checked(&text(GROUPS, rule));
    assert!(report.problems[0].message.contains("takes the group"));
}
