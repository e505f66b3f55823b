//! Tables of facts with the problems that follow from them, and the link to the alert rules.

use std::time::Duration;

use consortium_api::HealthLevel::{self, Critical, Warning};
use consortium_api::{Condition, MemberHealth, MemberState};
use consortium_committee::{MemberId, Sizes};
use consortium_crypto::Digest;

use super::facts::SeatKey;
use super::resources::{Resources, Use};
use super::*;
use crate::status::members;

const GIB: u64 = 1 << 30;
/// The kinds in the runbook that belong to the services of the business ledger.
const DUTY_KINDS: &[&str] = &[
    "blocked_space",
    "needs_upgrade",
    "conversion",
    "rulebook",
    "totals",
    "closing",
    "book_copies",
];

/// The facts of a member of four.
struct Member {
    service: Service,
    ledger: Health,
    upkeep: Upkeep,
}

impl Member {
    fn healthy() -> Self {
        let id = MemberId(Digest::ZERO);
        let mut ledger = Health::new(id, "alice".into(), String::new());
        for name in ["alice", "bob", "carol", "dave"] {
            let mut member = MemberHealth::new(id, name.into());
            member.seated = true;
            member.state = MemberState::Up;
            ledger.members.push(member);
        }

        let service = Service {
            role: "follower",
            state: "follower",
            seats: 4,
            quorum: 3,
            connected: 4,
            ..Service::default()
        };
        Self {
            service,
            ledger,
            upkeep: Upkeep {
                duty_kinds: DUTY_KINDS,
                ..Upkeep::default()
            },
        }
    }

    fn lose(&mut self, partner: usize) {
        let member = &mut self.ledger.members[partner];
        member.state = MemberState::Unreachable;
        member.unreachable_since = Some("noon".into());
        self.service.connected -= 1;
    }

    fn set_condition(&mut self, condition: Condition) {
        self.service.condition = condition;
        self.service.reason = Some("a reason".into());
    }

    fn report(&mut self, kind: &'static str) {
        self.upkeep.reports.push((kind, "it failed. Fix it".into()));
    }

    fn problems(&mut self) -> Vec<Problem> {
        self.ledger.committee = members::committee(&self.ledger.members, Sizes::of(4));
        judge(&Facts {
            service: Some(&self.service),
            ledger: Some(&self.ledger),
            upkeep: Some(&self.upkeep),
        })
    }
}

fn names(problems: &[Problem]) -> String {
    Vec::from_iter(problems.iter().map(|problem| problem.kind.name)).join(" ")
}

#[test]
fn facts_give_problems_with_their_levels_and_failed_checks() {
    type Case = (fn(&mut Member), &'static str, HealthLevel, &'static str);
    fn minutes(count: u64) -> Duration {
        Duration::from_secs(60 * count)
    }
    fn percent(used: u64) -> Option<Use> {
        Some(Use { used, limit: 100 })
    }

    let ok = HealthLevel::Ok;
    #[rustfmt::skip]
    let cases: &[Case] = &[
        (|_| {}, "", ok, ""),
        (|it| it.lose(3), "member_unreachable no_failure_to_spare", Warning, ""),
        (
            |it| (2..4).for_each(|partner| it.lose(partner)),
            "no_quorum member_unreachable member_unreachable disconnected", Critical, "connected",
        ),
        (
            |it| it.ledger.members[1].state = MemberState::Behind,
            "member_failing no_failure_to_spare", Warning, "",
        ),
        (|it| it.ledger.members[1].clock_ahead_ms = Some(-59_999), "", ok, ""),
        (|it| it.ledger.members[1].clock_ahead_ms = Some(i64::MIN), "member_clock", Warning, ""),
        (|it| it.set_condition(Condition::Stalled), "no_quorum view_stalled", Critical, "view"),
        (|it| it.set_condition(Condition::Dead), "view_dead", Critical, "view"),
        (
            |it| { it.lose(3); it.service.removal = Some("removed".into()) },
            "removed", Critical, "membership",
        ),
        (|it| it.service.halted = Some("diverged".into()), "halted", Critical, "halted"),
        (|it| it.service.rolled_back = Some("old".into()), "rolled_back", Critical, "log"),
        (|it| it.service.table_damage = Some("damaged".into()), "tables", Warning, "tables"),
        (|it| it.service.behind = Some("behind".into()), "behind", Warning, "level"),
        (|it| it.service.role = "observer", "not_ordering", Warning, "ordering"),
        (|it| it.service.waiting_for = minutes(2), "", ok, ""),
        (|it| it.service.waiting_for = minutes(3), "not_committing", Critical, ""),
        (|it| it.service.slow_for = minutes(10), "", ok, ""),
        (|it| it.service.slow_for = minutes(15), "slow_commits", Warning, ""),
        (|it| it.service.fault_age = Some(minutes(59)), "fault_observed", Warning, ""),
        (|it| it.service.fault_age = Some(minutes(60)), "", ok, ""),
        (|it| it.upkeep.resources.process.memory = percent(90), "", ok, ""),
        (|it| it.upkeep.resources.process.memory = percent(91), "memory", Warning, ""),
        (|it| it.upkeep.resources.process.open_files = percent(91), "open_files", Warning, ""),
        (|it| it.report("certificate"), "certificate", Warning, ""),
        (|it| it.report("without_a_row"), "without_a_row", Warning, ""),
        (|it| it.report("blocked_space"), "blocked_space", Warning, ""),
        (
            |it| { it.report("blocked_space"); it.report("job"); it.upkeep.lacks_blocks = true },
            "job", Warning, "",
        ),
    ];

    for (number, (change, kinds, level, failed_checks)) in cases.iter().enumerate() {
        let mut member = Member::healthy();
        change(&mut member);
        let problems = member.problems();
        assert_eq!(names(&problems), *kinds, "case {number}");

        let findings = Vec::from_iter(problems.iter().map(Problem::to_finding));
        assert_eq!(findings.first().map_or(ok, |first| first.level), *level);
        assert!(findings.iter().all(|it| !it.next_step.is_empty()));

        // The cheap facts of `/readyz` give the same checks as all facts together.
        let all = checks(&member.service, &problems);
        let cheap = judge(&Facts::of_service(&member.service));
        assert_eq!(checks(&member.service, &cheap), all, "{kinds}");
        let failed = all.iter().filter(|check| !check.ok);
        let failed = Vec::from_iter(failed.map(|check| check.name.as_str()));
        assert_eq!(failed.join(" "), *failed_checks, "{kinds}");
    }
}

#[test]
fn a_disk_is_nearly_full_only_if_the_member_lacks_room() {
    for (case, free_bytes, size_bytes, data_bytes, is_full) in [
        ("filled by others", 5 * GIB, 1000 * GIB, GIB, false),
        (
            "filled by the member",
            90 * GIB,
            1000 * GIB,
            900 * GIB,
            true,
        ),
        ("half used", 500 * GIB, 1000 * GIB, 500 * GIB, false),
        ("at the minimum", GIB, 2 * GIB, 0, false),
        ("below the minimum", GIB - 1, 2 * GIB, 0, true),
    ] {
        let mut member = Member::healthy();
        member.upkeep.resources = Resources {
            disk: Some(Disk {
                free_bytes,
                size_bytes,
            }),
            disk_free_min_mib: 1024,
            data_bytes,
            ..Resources::default()
        };
        assert_eq!(names(&member.problems()) == "disk", is_full, "{case}");
    }
}

#[test]
fn a_member_without_its_key_is_told_to_rejoin_only_once_it_has_caught_up() {
    type Case = (&'static str, fn(&mut Member), bool);
    #[rustfmt::skip]
    let cases: [Case; 6] = [
        ("current", |_| {}, true),
        ("replaying", |it| it.service.behind = Some("9 blocks behind".into()), false),
        ("cut off", |it| it.set_condition(Condition::Stalled), false),
        ("in a dead view", |it| it.set_condition(Condition::Dead), false),
        ("between views", |it| it.service.is_changing_view = true, false),
        ("with a new key", |it| it.service.seat_key = SeatKey::Replaced, false),
    ];
    for (case, change, is_told) in cases {
        let mut member = Member::healthy();
        member.service.seat_key = SeatKey::Missing;
        change(&mut member);

        let problems = member.problems();
        let findings = Vec::from_iter(problems.iter().map(Problem::to_finding));
        let has_advice = findings.iter().any(|it| it.to_string().contains("rejoin"));
        assert_eq!(has_advice, is_told, "{case}: {findings:?}");

        let is_about_key = |it: &&Finding| it.summary.starts_with("seated without a key");
        let about_key = Vec::from_iter(findings.iter().filter(is_about_key));
        assert_eq!(about_key.len(), 1, "{case}");
        assert_eq!(about_key[0].failed_check.as_deref(), Some("log"), "{case}");
    }
}

#[test]
fn every_kind_fires_an_alert_and_is_in_the_runbook() {
    let runbook = include_str!("../../../../../docs/operate/alerts.md");
    let rules = include_str!("../../../../../deploy/monitoring/alerts.yml");
    let (_, rest) = rules
        .split_once("consortium_warnings{kind!~\"")
        .expect("the rule for warnings without one of their own");
    let (excepted, _) = rest.split_once('"').expect("the end of the list");

    let (_, table) = runbook.split_once("| Kind |").expect("a table of kinds");
    let rows = table.lines().skip(2).take_while(|line| !line.is_empty());
    let kinds = kinds::all(DUTY_KINDS);
    let mut described = Vec::new();
    for row in rows {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        let (alert, _) = cells[3][1..].split_once(']').expect("a link to an alert");
        assert!(rules.contains(&format!("- alert: {alert}\n")), "{row}");

        for name in cells[1].split(", ").map(|name| name.trim_matches('`')) {
            let kind = kinds.iter().find(|kind| kind.name == name).expect(name);
            assert_eq!(cells[2], kind.level.name(), "{name}");
            let is_caught = kind.is_upkeep() && excepted.split('|').all(|it| it != name);
            assert_eq!(alert == "ConsortiumNeedsAttention", is_caught, "{name}");
            assert!(
                alert != "ConsortiumNotReady" || kind.check.is_some(),
                "{name}"
            );
            described.push(name);
        }
    }

    let mut all = Vec::from_iter(kinds.iter().map(|kind| kind.name));
    all.sort_unstable();
    described.sort_unstable();
    assert_eq!(
        described, all,
        "docs/operate/alerts.md lists each kind once"
    );
}

#[test]
fn every_kind_that_a_thread_records_has_a_row() {
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).to_owned()];
    let mut recorded = Vec::new();
    while let Some(path) = paths.pop() {
        if let Ok(entries) = path.read_dir() {
            paths.extend(entries.map(|entry| entry.expect("an entry").path()));
            continue;
        }

        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let code: String = text.split_whitespace().collect();
        for method in ["set", "set_failure"] {
            let call = format!("findings.{method}(\"");
            let names = code.split(&call).skip(1);
            recorded.extend(names.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
        }
    }

    assert!(recorded.iter().any(|name| name == "time"), "{recorded:?}");
    let kinds = kinds::all(&[]);
    recorded.retain(|name| kinds.iter().all(|kind| kind.name != name));
    assert_eq!(recorded, [""; 0]);
}
