//! The setting that says when a record is finished.

use super::{parse, with_space};
use crate::Rulebook;

fn text(setting: &str) -> String {
    let space = with_space(&format!(
        "finished = {setting}
        fields.status = {{ one_of = ['due', 'paid', 'void'] }}
        fields.booked = {{ type = 'boolean', optional = true }}
        fields.note = 'text'
        fields.secret = {{ type = 'boolean', readers = ['alice'] }}
        fields.copy = {{ type = 'boolean', computed = 'secret' }}"
    ));
    format!("edition = 2\n{space}")
}

#[test]
fn a_record_is_finished_if_each_field_has_one_of_its_values() {
    let rulebook = parse(&text("{ status = ['paid', 'void'], booked = true }"));
    let finished = rulebook.spaces[0].finished.as_ref().unwrap();
    let words = r#"status is "paid" or "void", and booked is true"#;
    assert_eq!(finished.to_string(), words);

    for (record, expected) in [
        (r#"{"status":"paid","booked":true}"#, true),
        (r#"{"status":"v\u006fid","booked":true}"#, true),
        (r#"{"status":"due","booked":true}"#, false),
        (r#"{"status":"paid","booked":"true"}"#, false),
        (r#"{"status":"paid"}"#, false),
        ("[]", false),
        ("paid", false),
    ] {
        assert_eq!(finished.is_met_by(record.as_bytes()), expected, "{record}");
    }
}

#[test]
fn a_condition_that_not_every_member_could_find_true_is_refused() {
    for (setting, why) in [
        ("'status == 1'", "fields with their values"),
        ("{}", "fields with their values"),
        ("{ statsu = 'paid' }", "statsu"),
        ("{ status = 'payed' }", "one or more of due, paid, void"),
        ("{ status = [] }", "one or more of"),
        ("{ booked = 'yes' }", "true or false"),
        ("{ note = 'done' }", "one_of"),
        ("{ secret = true }", "every member"),
        ("{ copy = true }", "every member"),
    ] {
        let error = Rulebook::parse(&text(setting)).unwrap_err();
        assert_eq!(error.line, 4, "{error}");
        assert!(error.to_string().contains(why), "{error}");
    }
}
