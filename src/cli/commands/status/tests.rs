//! What is said of a ledger when its members do not agree on its condition.

use consortium_api::{MemberName, Order, Retained, Tip};
use consortium_crypto::Domain;
use consortium_engine_client::Api;

use super::*;

/// What a member of four says of its view; `cut off` where it reaches nobody.
fn says(number: u8, condition: Condition) -> Result<Standing, AskError> {
    let id = |number: u8| MemberId(Digest::of(Domain::Member, &[number]));
    let seat = |number: u8| SeatEntry {
        id: id(number),
        name: format!("member-{number}"),
        lost: false,
    };
    let reason = match condition {
        Condition::Live => None,
        Condition::Stalled => Some("no quorum: 1 of 4 seats reachable".into()),
        Condition::Dead => Some("2 of 4 seats have no key; consortium restore --help".into()),
    };
    Ok(Standing::Serving(Box::new(Status {
        member: MemberName {
            id: id(number),
            name: format!("member-{number}"),
            chain: Digest::ZERO,
        },
        tip: Tip {
            height: Height(7),
            group_height: Height(7),
            digest: Digest::ZERO,
            state_digest: Digest::ZERO,
            sequence: 7,
        },
        order: Order {
            role: Role::Follower,
            state: "follower".into(),
            view: ViewId(0),
            regency: Regency(0),
            leader: None,
            quorum: 3,
            faults_tolerated: 1,
        },
        views: ViewStatus {
            seated: true,
            reachable: if condition == Condition::Live { 3 } else { 1 },
            committee: (0..4).map(seat).collect(),
            condition,
            reason,
            ..ViewStatus::default()
        },
        last_checkpoint: Height(0),
        retained: Retained::default(),
        faults_seen: 0,
        note: None,
        version: "1".into(),
    })))
}

fn report(answers: &[Result<Standing, AskError>]) -> Report {
    let target = |number: usize| Target {
        known: None,
        api: Api::new(&format!("http://127.0.0.1:{}", number + 1)).expect("an address"),
    };
    let targets: Vec<Target> = (0..answers.len()).map(target).collect();
    Report::of(&targets, answers)
}

#[test]
fn the_ledger_is_what_more_members_say_than_may_be_faulty() {
    use Condition::{Dead, Live, Stalled};
    let cases: [(&[Option<Condition>], Condition); 9] = [
        (&[Some(Live), Some(Live), Some(Live), Some(Stalled)], Live),
        (&[Some(Dead), Some(Live), Some(Live), Some(Live)], Live),
        (&[Some(Live), None, Some(Live), Some(Stalled)], Live),
        (&[Some(Stalled), Some(Stalled), None, None], Stalled),
        (&[Some(Dead), Some(Dead), Some(Stalled), None], Dead),
        (
            &[Some(Live), Some(Stalled), Some(Stalled), Some(Live)],
            Stalled,
        ),
        (&[Some(Dead), Some(Dead), Some(Dead), Some(Live)], Dead),
        (&[Some(Stalled)], Stalled), // Nobody else was asked.
        (&[Some(Live)], Live),
    ];
    for (said, want) in cases {
        let answers = (0u8..).zip(said).map(|(number, said)| match said {
            Some(condition) => says(number, *condition),
            None => Err(AskError::Silent),
        });
        let report = report(&answers.collect::<Vec<_>>());
        assert_eq!(report.condition, Some(want), "{said:?}");
        assert_eq!(report.reason.is_none(), want == Live, "{said:?}");
    }
}

#[test]
fn one_member_alone_names_no_view_no_committee_and_no_quorum() {
    let live = |number| says(number, Condition::Live);
    let mut liar = live(2);
    if let Ok(Standing::Serving(status)) = &mut liar {
        (status.order.view, status.tip.height) = (ViewId(9), Height(900));
        (status.order.quorum, status.order.faults_tolerated) = (1, 0);
        status.views.committee.truncate(1);
    }
    let report = report(&[live(0), live(1), liar, live(3)]);
    assert_eq!(report.view, Some(ViewId(0)));
    assert_eq!((report.quorum, report.faults_tolerated), (3, 1));
    assert_eq!(report.committee.len(), 4);
    assert!(report.members.iter().all(|row| row.position.lag == Some(0)));
}

#[test]
fn a_member_that_is_cut_off_has_a_note_and_nobody_is_told_to_restore() {
    let live = |number| says(number, Condition::Live);
    let report = report(&[live(0), live(1), says(2, Condition::Stalled), live(3)]);
    let text = report.table();
    assert!(
        text.contains("\nmember-2: partitioned: it reaches only 1 of the"),
        "{text}"
    );
    assert!(
        !text.contains("restore") && !text.contains("stalled"),
        "{text}"
    );
    let notes = report.members.iter().map(|row| row.part.note.is_some());
    assert_eq!(notes.collect::<Vec<_>>(), [false, false, true, false]);
    let views = report.members[2].part.views.as_ref().expect("it says so");
    assert_eq!(views.condition, Condition::Stalled, "its own view stays");
}

#[test]
fn a_successor_is_spoken_of_where_more_do_not_answer_than_may_be_gone() {
    let stalled = |number| says(number, Condition::Stalled);
    let silent = || Err(AskError::Silent);
    for (answers, is_advised) in [
        (vec![stalled(0), stalled(1), silent(), silent()], true),
        (vec![stalled(0), stalled(1), stalled(2), silent()], false),
        (vec![stalled(0)], false),
        (
            vec![
                says(0, Condition::Dead),
                says(1, Condition::Dead),
                silent(),
                silent(),
            ],
            true,
        ),
    ] {
        let reason = report(&answers)
            .reason
            .expect("it is no better for a reason");
        assert_eq!(
            reason.contains("consortium restore"),
            is_advised,
            "{reason}"
        );
    }
}

#[test]
fn problems_are_shown_once_whether_or_not_a_member_sends_findings() {
    let mut report = report(&[says(0, Condition::Live)]);
    let id = report.members[0].id.expect("an id");
    report.members[0].part.note = Some("it has halted".into());
    report.members[0].part.warnings = vec!["the disk is full".into()];

    let mut health = Health::new(id, "member-0".into(), String::new());
    report.add_health(vec![Some(Ok(health.clone()))]);
    let lines = problems::lines(&report, &report.members[0]);
    assert_eq!(lines, ["it has halted", "the disk is full"]);

    for summary in ["it has halted", "the disk is full"] {
        let level = consortium_api::HealthLevel::Warning;
        let finding = Finding::new("kind".into(), level, summary.into(), "Act".into());
        health.findings.push(finding);
    }
    report.add_health(vec![Some(Ok(health))]);
    let lines = problems::lines(&report, &report.members[0]);
    assert_eq!(lines, ["it has halted", "the disk is full. Act"]);
}

#[test]
fn a_reported_certified_height_changes_only_the_lag_of_its_sender() {
    let mut report = report(&[0, 1, 2, 3].map(|number| says(number, Condition::Live)));
    let mut health = Health::new(MemberId(Digest::ZERO), "member-2".into(), String::new());
    health.certified_height = Height(900);
    report.add_health(vec![None, None, Some(Ok(health)), None]);
    let lags = Vec::from_iter(report.members.iter().map(|row| row.position.lag));
    assert_eq!(lags, [0, 0, 893, 0].map(Some));
}
