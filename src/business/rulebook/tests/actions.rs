//! Labels, units, columns and actions.

use bytes::Bytes;
use consortium_blocks::time;

use super::derived::CONSTRUCTION;
use super::{assert_refused, parse};
use crate::{Availability, PrivateWrite, View};

/// Notes, and the start of the space `jobs` to which they refer.
const JOBS: &str = "edition = 2
time_zone = 'Europe/London'
members = ['a', 'b']
[spaces.notes]
owner = 'a'
key = '{text}'
fields = { job.refers_to = 'jobs', text = 'text' }
[spaces.jobs]
owner = 'a'
fields.worker = { type = 'member', fixed = true }
fields.day = 'date'
fields.net_pay = 'integer'
fields.status.one_of = ['open', 'done']
";

fn with_action(settings: &str) -> String {
    format!("{JOBS}actions.act = {{ by = ['worker'], {settings} }}")
}

fn view(json: &str) -> View {
    View::Value {
        json: Bytes::copy_from_slice(json.as_bytes()),
        hidden: [].into(),
    }
}

fn seconds(text: &str) -> i64 {
    (time::read(text).unwrap() / 1_000_000) as i64
}

fn record(key: &'static str, json: &str) -> PrivateWrite {
    PrivateWrite {
        key: key.into(),
        old: view(json),
        new: view(json),
        written: [(key.into(), seconds("2027-06-01T23:30:00Z"))].into(),
        ..PrivateWrite::default()
    }
}

#[test]
fn a_label_or_unit_that_could_mislead_is_refused() {
    for (rest, part) in [
        ("label = 'NOTES'", "mistaken for notes"),
        ("label = ' '", "1 to 60"),
        (r#"label = "\u3164""#, "1 to 60"),
        (r#"label = "a\u202Eb""#, "control"),
        (
            r#"fields.x = { type = 'text', label = "Net\u00A0p\u200Day" }"#,
            "for net_pay",
        ),
        (
            "fields.x = { type = 'text', label = 'Wage (net_pay)' }",
            "for net_pay",
        ),
        ("totals.t = { count = 'notes', label = 'Day' }", "for day"),
        ("fields.status.labels.open = 'Done'", "for done"),
        ("fields.status.labels.opne = 'New'", "did you mean 'open'"),
        (
            "fields.x.lines = { a = 'text', b = { type = 'text', label = 'A' } }",
            "for a",
        ),
        (
            "[labels]\na = 'Acme'\nb = 'acme'",
            "b could be mistaken for a",
        ),
        (
            "fields.x = { type = 'integer', unit = '000' }",
            "without digits",
        ),
        ("fields.x = { type = 'text', unit = 'kg' }", "only a number"),
        (
            "fields.x = { type = 'date', multiline = true }",
            "only text",
        ),
        ("sums = ['day']", "not a number"),
        ("amount = 'status'", "not a number"),
        ("columns = ['day', 'day']", "twice"),
        ("totals.t.count = 'notes'\namount = 't'", "is a total"),
    ] {
        assert_refused(&format!("{JOBS}{rest}"), part);
    }
}

#[test]
fn an_action_that_cannot_work_is_refused() {
    for (settings, part) in [
        ("task = true", "needs `creates`"),
        ("asks = ['worker']", "fixed or computed"),
        ("sets.status = 'gone'", "one of open, done"),
        ("sets.status = 'done', asks = ['status']", "both"),
        ("creates = 'notes'", "text is required"),
        (
            "creates = 'notes', asks = ['text', 'job']",
            "exactly one reference",
        ),
        ("creates = 'jobs'", "needs `key`"),
        (
            "asks = ['day'], when = 'get(day) == null'",
            "cannot use get()",
        ),
        ("asks = ['day'], when = 'now > 0'", "cannot use now"),
    ] {
        assert_refused(&with_action(settings), part);
    }

    for (settings, part) in [
        ("by = ['wroker']", "did you mean 'worker'"),
        ("by = ['a'], when = 'status == \"opne\"'", "never open"),
        ("by = ['a'], when = 'net_pay'", "never open"),
        ("by = ['a'], due = 'day + 5'", "never has a deadline"),
    ] {
        let text = format!("{JOBS}actions.act = {{ asks = ['day'], {settings} }}");
        let problems = parse(&text).check().problems;
        assert!(
            problems.iter().any(|found| found.message.contains(part)),
            "{settings}: {problems:?}"
        );
    }
}

#[test]
fn an_action_whose_lookups_depend_on_a_private_value_is_refused() {
    for (settings, is_refused) in [
        ("when = 'order.cap > 0 && net > 0'", false),
        ("when = 'net > 0', due = 'date(written)'", false),
        ("when = 'order.cap > net', due = 'order.day'", false),
        ("when = 'net > 0 && order.cap > 0'", true),
        ("when = 'net > 0', due = 'order.day'", true),
    ] {
        let report = super::checked(&format!(
            "[spaces.orders]
            owner = 'a'
            fields = {{ cap = 'integer', day = 'date' }}
            [spaces.bills]
            owner = 'a'
            fields.order.refers_to = 'orders'
            fields.is_paid = 'boolean'
            fields.net = {{ type = 'integer', readers = ['a'] }}
            actions.pay = {{ by = ['a'], sets.is_paid = true, {settings} }}"
        ));

        let mut messages = report.problems.iter().map(|found| &found.message);
        let is_found = messages.any(|message| message.contains("only for some private values"));
        assert_eq!(is_found, is_refused, "{settings}: {report:?}");
    }
}

#[test]
fn a_deadline_is_a_time_or_the_end_of_a_day_in_the_time_zone() {
    for (due, day, expected) in [
        ("day", "2027-01-31", "2027-01-31T23:59:59Z"),
        (
            "day // summer time begins",
            "2027-03-28",
            "2027-03-28T22:59:59Z",
        ),
        ("addDays(date(written), 5)", "", "2027-06-07T22:59:59Z"),
        ("written + duration(\"2h\")", "", "2027-06-02T01:30:00Z"),
    ] {
        let rulebook = parse(&with_action(&format!("asks = ['day'], due = '{due}'")));
        assert_eq!(rulebook.check().problems, []);

        let job = record("jobs/1", &format!(r#"{{"worker":"b","day":"{day}"}}"#));
        let found = rulebook.space("jobs").actions[0].availability("b", &job);
        let Ok(Availability::Open(Some(deadline))) = found else {
            panic!("{due}: {found:?}");
        };
        assert_eq!(deadline.time_s, seconds(expected), "{due}");
    }
}

#[test]
fn only_the_payer_is_asked_to_certify_and_only_until_a_later_certificate() {
    let rulebook = parse(CONSTRUCTION);
    let certify = &rulebook.space("applications").actions[0];
    assert!(certify.is_task);
    assert_eq!(certify.reference.as_deref(), Some("application"));
    assert_eq!(
        Vec::from_iter(&certify.looks_up),
        ["certificates", "orders"]
    );
    let premises = certify.premises.iter();
    let totals = premises.filter_map(|premise| Some((&premise.references, premise.total.clone()?)));
    assert_eq!(
        Vec::from_iter(totals),
        [(&vec!["order".to_owned()], "answered".into())]
    );
    assert!(
        rulebook
            .space("orders")
            .actions
            .iter()
            .all(|action| !action.is_task)
    );

    let mut application = record(
        "applications/E1/2",
        r#"{"order":"E1","number":2,"payer":"mason","payee":"sparks"}"#,
    );
    let total = certify.availability("mason", &application).unwrap_err();
    for (company, count, is_open) in [
        ("mason", 1, true),
        ("mason", 2, false),
        ("mason", 3, false),
        ("sparks", 0, false),
    ] {
        let value = view(&format!(r#"{{"total":{count}}}"#));
        application
            .others
            .insert(total.clone(), (value.clone(), value));
        let found = certify.availability(company, &application).unwrap();
        assert_eq!(
            found != Availability::Unavailable,
            is_open,
            "{company} {count}"
        );
    }
}
