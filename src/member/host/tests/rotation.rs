//! Committees that rotate their keys, with members that are absent, restart or have wrong clocks.

use consortium_application::kv;
use consortium_blocks::Body;
use consortium_blocks::body::NextSeat;
use consortium_committee::{Height, ViewId};
use consortium_machine::{Span, Time};
use consortium_membership::register::{Operation, Refusal};
use consortium_replica::Ledger;
use consortium_replica::ledger::Due;

use crate::rotation::{Observation, Rotation};

const MINUTE_US: u64 = 60_000_000;
const DAY_US: u64 = 24 * 60 * MINUTE_US;
const PERIOD: Span = Span(30 * DAY_US);
const FOUNDED: Time = Time(20_000 * DAY_US);

struct Member {
    /// `None` while the member is down.
    rotation: Option<Rotation>,
    clock_ahead_days: i64,
    is_overdue: bool,
}

/// A committee whose view changes as soon as any member requests that.
struct Committee {
    members: Vec<Member>,
    now: Time,
    view: ViewId,
    opened: Time,
    /// The day and the seat of each request.
    requests: Vec<(u64, usize)>,
}

impl Committee {
    fn of(seats: usize) -> Self {
        let member = |_| Member {
            rotation: Some(Rotation::new(Some(PERIOD))),
            clock_ahead_days: 0,
            is_overdue: false,
        };
        Self {
            members: (0..seats).map(member).collect(),
            now: FOUNDED,
            view: ViewId(0),
            opened: FOUNDED,
            requests: Vec::new(),
        }
    }

    fn restart(&mut self, seat: usize, period: Option<Span>) {
        self.members[seat].rotation = Some(Rotation::new(period));
    }

    fn run_days(&mut self, days: u64) {
        self.run_minutes(days * 24 * 60);
    }

    fn run_minutes(&mut self, minutes: u64) {
        let seats = self.members.len();
        let running = self.members.iter().flat_map(|member| &member.rotation);
        let reachable = running.count();

        for _ in 0..minutes {
            self.now = self.now + Span(MINUTE_US);
            let requests_before = self.requests.len();
            for (seat, member) in self.members.iter_mut().enumerate() {
                let Some(rotation) = &mut member.rotation else {
                    continue;
                };
                let ahead_us = member.clock_ahead_days * DAY_US.cast_signed();
                let assessment = rotation.poll(&Observation {
                    date: Time(self.now.0.saturating_add_signed(ahead_us)),
                    view: self.view,
                    opened: Some(self.opened),
                    seat: Some(seat),
                    seats,
                    reachable,
                    ..alone(self.now)
                });
                member.is_overdue = assessment.is_overdue;
                if assessment.request_expiry.is_some() {
                    self.requests.push(((self.now - FOUNDED).0 / DAY_US, seat));
                }
            }

            if self.requests.len() > requests_before {
                self.view = self.view.next();
                self.opened = self.now;
            }
        }
    }
}

/// Returns what the only member of an idle ledger sees in view 0.
fn alone(now: Time) -> Observation {
    Observation {
        now,
        date: now,
        view: ViewId(0),
        opened: Some(FOUNDED),
        height: Height(0),
        is_changing: false,
        seat: Some(0),
        seats: 1,
        reachable: 1,
        is_current: true,
    }
}

/// Returns a member whose turn to make a request has come, and the time.
fn in_turn() -> (Rotation, Time) {
    let mut rotation = Rotation::new(Some(PERIOD));
    let due = FOUNDED + PERIOD;
    assert_eq!(rotation.poll(&alone(due)).request_expiry, None);
    (rotation, due + Span(5 * MINUTE_US))
}

#[test]
fn one_member_requests_one_view_in_each_period() {
    for seats in [1, 4, 7] {
        let mut committee = Committee::of(seats);
        committee.run_days(91);
        assert_eq!(committee.requests, [(30, 0), (60, 0), (90, 0)], "{seats}");
    }
}

#[test]
fn restarts_do_not_reset_the_age() {
    let mut committee = Committee::of(4);
    for _ in 0..61 {
        (0..4).for_each(|seat| committee.restart(seat, Some(PERIOD)));
        committee.run_days(1);
    }
    assert_eq!(committee.requests, [(30, 0), (60, 0)]);
}

#[test]
fn the_shortest_period_applies_and_only_all_members_together_stop_rotations() {
    let mut committee = Committee::of(4);
    committee.restart(0, None);
    committee.restart(3, Some(Span(20 * DAY_US)));
    committee.run_days(41);
    assert_eq!(committee.requests, [(20, 3), (40, 3)]);

    committee.restart(3, None);
    committee.run_days(30);
    assert_eq!(committee.requests[2..], [(70, 1)]);

    (0..4).for_each(|seat| committee.restart(seat, None));
    committee.run_days(40);
    assert_eq!(committee.view, ViewId(3));
    assert!(committee.members.iter().all(|member| !member.is_overdue));
}

#[test]
fn an_absent_member_postpones_the_rotation_and_too_many_prevent_it() {
    let mut committee = Committee::of(6);
    committee.members[0].rotation = None;
    committee.run_days(31);
    committee.restart(0, Some(PERIOD));
    committee.run_days(1);
    assert_eq!(committee.requests, [(31, 0)]);

    committee.members[0].rotation = None;
    committee.run_days(33);
    assert_eq!(committee.requests[1..], [(64, 1)]);

    // Four of six members can order blocks, but a view change needs five.
    committee.members[1].rotation = None;
    committee.run_days(35);
    assert!(!committee.members[2].is_overdue);
    committee.run_days(1);
    assert!(committee.members[2].is_overdue);
    assert_eq!(committee.view, ViewId(2));

    committee.restart(1, Some(PERIOD));
    committee.run_days(1);
    assert_eq!(committee.requests[2..], [(101, 1)]);
    assert!(!committee.members[2].is_overdue);
}

#[test]
fn wrong_clocks_cause_neither_many_views_nor_none() {
    for (clocks_ahead_days, days) in [
        ([0, 3650, 3650, 0], &[0, 30, 60][..]),
        ([3650; 4], &[0, 30, 60]),
        ([-3650, 0, 0, 0], &[30, 60]),
        ([-3650; 4], &[30, 60]),
    ] {
        let mut committee = Committee::of(4);
        for (member, ahead_days) in committee.members.iter_mut().zip(clocks_ahead_days) {
            member.clock_ahead_days = ahead_days;
        }
        committee.run_days(61);

        let requested = Vec::from_iter(committee.requests.iter().map(|(day, _)| *day));
        assert_eq!(requested, days, "{clocks_ahead_days:?}");
        assert!(committee.members.iter().all(|member| !member.is_overdue));
    }
}

#[test]
fn a_view_that_is_old_at_the_start_ends_after_a_turn_and_without_a_warning() {
    let mut committee = Committee::of(4);
    committee.now = FOUNDED + Span(400 * DAY_US);
    committee.run_minutes(5);
    assert_eq!(committee.requests, []);
    assert!(committee.members.iter().all(|member| !member.is_overdue));

    committee.run_days(1);
    assert_eq!(committee.requests, [(400, 0)]);
}

#[test]
fn a_member_that_catches_up_takes_the_age_from_the_block() {
    let mut rotation = Rotation::new(Some(PERIOD));
    let now = FOUNDED + Span(50 * DAY_US);
    rotation.poll(&Observation {
        is_current: false,
        ..alone(now)
    });

    let assessment = rotation.poll(&Observation {
        view: ViewId(1),
        opened: Some(FOUNDED + PERIOD),
        ..alone(now)
    });
    assert_eq!(assessment.age, Span(20 * DAY_US));
}

#[test]
fn no_request_is_made_during_a_change_without_a_seat_or_from_an_old_state() {
    let obstacles: [fn(&mut Observation); 3] = [
        |seen| seen.is_changing = true,
        |seen| seen.seat = None,
        |seen| seen.is_current = false,
    ];
    for obstacle in obstacles {
        let (mut rotation, now) = in_turn();
        let mut seen = alone(now);
        obstacle(&mut seen);
        assert_eq!(rotation.poll(&seen).request_expiry, None, "{seen:?}");
    }
}

#[test]
fn retries_become_rarer_and_last_longer_on_a_busy_ledger() {
    let (mut rotation, start) = in_turn();
    let mut requests = Vec::new();
    for second in 0..86_400 {
        let height = Height(100 * second);
        let now = start + Span::from_ms(1_000 * second);
        let assessment = rotation.poll(&Observation {
            height,
            ..alone(now)
        });
        if let Some(expiry) = assessment.request_expiry {
            requests.push((second, expiry.0 - height.0));
        }
    }

    assert_eq!(requests[..4], [(0, 2), (1, 102), (3, 202), (7, 402)]);
    assert_eq!(requests.len(), 35);
}

/// Applies a block with `body` and with a request from each of `members`. Returns the result code
/// of each request, or `None` if it has expired.
fn apply(ledger: &mut Ledger, body: Body, members: &[u8], expiry: Height) -> Vec<Option<u16>> {
    let request = |member: &u8| (*member, Operation::Renew.to_bytes().into());
    let requests = members.iter().map(request).collect();
    let outcomes = super::apply(ledger, &mut *(kv::PLUGIN.make)(), body, requests, expiry);
    outcomes
        .into_iter()
        .map(|outcome| Some(outcome?.code))
        .collect()
}

#[test]
fn requests_share_one_view_change_and_a_late_one_has_expired() {
    let (mut rotation, now) = in_turn();
    let expiry = rotation.poll(&alone(now)).request_expiry;
    let expiry = expiry.expect("a request");
    let ordinary = || Body::Transactions(Vec::new());

    for format in 1..=4 {
        let mut ledger = super::found(format, &["m0", "m1"]);
        let codes = apply(&mut ledger, ordinary(), &[0, 1, 0], expiry);
        assert_eq!(codes, [Some(0), Some(0), Some(Refusal::NoChange.code())]);

        let Some(Due::Body(assemble)) = ledger.due().cloned() else {
            panic!("format {format}: a view change must be due");
        };
        apply(&mut ledger, assemble, &[], expiry);
        let announced = ledger.views().announced.clone().expect("a committee");
        let seats = announced.committee.into_iter();
        let seats = seats.map(|member| NextSeat {
            member,
            fresh: None,
        });
        let end = ledger.reconfiguration(seats.collect()).expect("a block");
        apply(&mut ledger, Body::Reconfiguration(end), &[], expiry);
        assert_eq!((ledger.views().present, ledger.due()), (ViewId(1), None));

        assert_eq!(apply(&mut ledger, ordinary(), &[1], expiry), [None]);
        assert_eq!(ledger.due(), None);

        // This is why the expiry matters.
        apply(&mut ledger, ordinary(), &[1], Height(512));
        assert!(ledger.due().is_some());
    }
}
