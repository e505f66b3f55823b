//! Judges each member's state from what this member has observed, and counts the failures.
//!
//! This file does no I/O. The states are described in `docs/operate/monitor.md`.

use consortium_api::access::show_time;
use consortium_api::{CommitteeHealth, MemberHealth, MemberState};
use consortium_committee::Sizes;
use consortium_net::{Presence, Reach};

use super::heights::KnownHeights;
use super::report::Report;

/// What the ledger and the evidence say about a member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sanctions {
    /// Whether it has a place on the committee but cannot vote.
    pub(crate) has_lost_seat: bool,
    /// Whether there is evidence against it from the current view.
    pub(crate) is_convicted: bool,
}

/// Fills in the state, height and version of `member`.
pub(crate) fn judge(
    member: &mut MemberHealth,
    presence: &Presence,
    sanctions: Sanctions,
    heights: &KnownHeights,
) {
    let report = presence.report.as_deref().and_then(Report::from_bytes);
    let is_starting = presence.report.as_ref().is_some_and(Vec::is_empty);
    let mentioned = heights.mentioned.get(&member.id).copied();

    member.height = match (&report, presence.reach) {
        (_, Reach::Unlinked) => None,
        // The member may have lost its data since it last voted.
        (Some(report), Reach::Up) if report.height < heights.due => Some(report.height),
        // A report can be two seconds old, so a vote is often newer.
        (Some(report), _) => mentioned.max(Some(report.height)),
        (None, Reach::Down { .. }) => mentioned,
        // A member does not mention the blocks that it fetches, so an old mention proves no lag.
        (None, Reach::Up | Reach::Connecting) => {
            mentioned.filter(|height| *height >= heights.due && !is_starting)
        }
    };
    member.lag = member
        .height
        .map(|height| heights.certified.0.saturating_sub(height.0));

    let is_halted = report.as_ref().is_some_and(|report| report.is_halted);
    member.version = report.and_then(|report| report.version);
    member.reachable = match presence.reach {
        Reach::Up => Some(true),
        Reach::Down { .. } => Some(false),
        Reach::Unlinked | Reach::Connecting => None,
    };

    member.state = match presence.reach {
        Reach::Down { since, is_exact } => {
            member.unreachable_since = Some(show_time(since));
            member.since_is_exact = is_exact;
            MemberState::Unreachable
        }
        Reach::Up if is_starting => MemberState::Starting,
        _ if sanctions.has_lost_seat => MemberState::NotVoting,
        Reach::Up if is_halted => MemberState::NotVoting,
        _ if sanctions.is_convicted => MemberState::Faulty,
        Reach::Up if member.height.is_some_and(|height| height < heights.due) => {
            MemberState::Behind
        }
        Reach::Up => MemberState::Up,
        Reach::Connecting => MemberState::Connecting,
        Reach::Unlinked => MemberState::Unlinked,
    };
}

/// Counts the failures among the committee members in `members`.
///
/// A quorum may survive more than f crashes, for example 2 of 6. Replacing a leader needs all but f
/// members, however, so the number of further failures is counted against f.
pub(crate) fn committee(members: &[MemberHealth], sizes: Sizes) -> CommitteeHealth {
    use MemberState::{Connecting, NotVoting, Starting, Unlinked, Unreachable};
    let count = |is_counted: fn(MemberState) -> bool| {
        let seated = members.iter().filter(|member| member.seated);
        seated.filter(|member| is_counted(member.state)).count() as u64
    };

    let mut committee = CommitteeHealth::default();
    committee.seats = sizes.n as u64;
    committee.quorum = sizes.q as u64;
    committee.faults_tolerated = sizes.f as u64;

    committee.failed = count(MemberState::is_failure);
    committee.unobserved = count(|state| matches!(state, Connecting | Unlinked));
    committee.failures_survivable = committee.faults_tolerated.saturating_sub(committee.failed);

    let absent = count(|state| matches!(state, Unreachable | Starting | NotVoting));
    committee.has_quorum = absent + committee.quorum <= committee.seats;
    committee
}

/// Describes what is wrong with `member`, if its state is a failure.
pub(crate) fn problem(member: &MemberHealth) -> Option<String> {
    let name = &member.name;
    if let Some(since) = &member.unreachable_since {
        let earlier = if member.since_is_exact {
            ""
        } else {
            " or earlier"
        };
        return Some(format!(
            "{name} has been unreachable since {since}{earlier}"
        ));
    }

    let lag = member.lag.unwrap_or_default();
    match member.state {
        MemberState::Behind if lag == 1 => Some(format!("{name} is 1 block behind")),
        MemberState::Behind => Some(format!("{name} is {lag} blocks behind")),
        MemberState::Starting => Some(format!("{name} is still starting")),
        MemberState::NotVoting => Some(format!("{name} is not voting")),
        MemberState::Faulty => Some(format!("there is evidence against {name}")),
        MemberState::Up
        | MemberState::Unreachable
        | MemberState::Connecting
        | MemberState::Unlinked
        | MemberState::Unknown
        | _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use MemberState::{Behind, Connecting, Faulty, NotVoting, Starting, Unlinked, Unreachable, Up};
    use consortium_committee::{Height, MemberId};
    use consortium_crypto::Digest;

    use super::*;

    const ID: MemberId = MemberId(Digest::ZERO);

    fn report(height: u64, is_halted: bool) -> Option<Vec<u8>> {
        let report = Report {
            height: Height(height),
            is_halted,
            version: Some("1.0.0".into()),
        };
        Some(report.to_bytes())
    }

    /// Judges a member while height 100 is certified, and height 90 is due.
    fn judged(presence: Presence, mentioned: Option<u64>, sanctions: Sanctions) -> MemberHealth {
        let heights = KnownHeights {
            certified: Height(100),
            due: Height(90),
            mentioned: mentioned.map(|it| (ID, Height(it))).into_iter().collect(),
            ..KnownHeights::default()
        };
        let mut member = MemberHealth::new(ID, "bob".into());
        judge(&mut member, &presence, sanctions, &heights);
        member
    }

    #[test]
    fn the_state_and_lag_of_a_connected_member_follow_from_its_own_claims() {
        for (case, report, mentioned, state, lag) in [
            ("current", report(98, false), None, Up, Some(2)),
            ("a newer vote", report(98, false), Some(100), Up, Some(0)),
            ("behind", report(50, false), None, Behind, Some(50)),
            (
                "lost its data",
                report(0, false),
                Some(99),
                Behind,
                Some(100),
            ),
            ("exaggerates", report(u64::MAX, false), None, Up, Some(0)),
            ("halted", report(50, true), None, NotVoting, Some(50)),
            ("starting", Some(Vec::new()), Some(99), Starting, None),
            ("a broken report", Some(vec![1]), None, Up, None),
            ("no report yet", None, Some(99), Up, Some(1)),
            ("only an old vote", None, Some(50), Up, None),
        ] {
            let reach = Reach::Up;
            let member = judged(Presence { reach, report }, mentioned, Sanctions::default());
            assert_eq!((member.state, member.lag), (state, lag), "{case}");
            assert_eq!(problem(&member).is_some(), state != Up, "{case}");
            assert!(member.height_is_claimed);
        }
    }

    #[test]
    fn a_good_report_does_not_hide_evidence_or_a_lost_key() {
        for (has_lost_seat, is_convicted, state) in
            [(true, false, NotVoting), (false, true, Faulty)]
        {
            let (reach, report) = (Reach::Up, report(100, false));
            let sanctions = Sanctions {
                has_lost_seat,
                is_convicted,
            };
            assert_eq!(
                judged(Presence { reach, report }, None, sanctions).state,
                state
            );
        }
    }

    #[test]
    fn only_a_needed_link_that_stays_closed_is_a_problem() {
        let down = |is_exact| Reach::Down {
            since: SystemTime::UNIX_EPOCH + Duration::from_secs(61),
            is_exact,
        };
        let text = "bob has been unreachable since 1970-01-01T00:01:01Z";
        for (reach, state, expected) in [
            (down(true), Unreachable, Some(text.to_owned())),
            (down(false), Unreachable, Some(format!("{text} or earlier"))),
            (Reach::Connecting, Connecting, None),
            (Reach::Unlinked, Unlinked, None),
        ] {
            let report = report(50, false);
            let member = judged(Presence { reach, report }, None, Sanctions::default());
            assert_eq!((member.state, problem(&member)), (state, expected));
        }
    }

    #[test]
    fn further_failures_are_counted_against_f_and_only_on_the_committee() {
        let cases: [(usize, &[MemberState], u64, bool); 8] = [
            (1, &[], 0, true),
            (4, &[], 1, true),
            (4, &[Unreachable], 0, true),
            (4, &[Unreachable, Behind], 0, true),
            (4, &[Unreachable, NotVoting], 0, false),
            (6, &[Unreachable, Unreachable], 0, true),
            (7, &[Faulty], 1, true),
            (7, &[Unlinked, Unlinked, Unlinked, Connecting], 2, true),
        ];
        for (seats, states, survivable, has_quorum) in cases {
            let member = |seat: usize| {
                let mut member = MemberHealth::new(ID, String::new());
                member.seated = seat < seats;
                let otherwise = if member.seated { Up } else { Unreachable };
                member.state = states.get(seat).copied().unwrap_or(otherwise);
                member
            };
            let members: Vec<MemberHealth> = (0..10).map(member).collect();
            let counted = committee(&members, Sizes::of(seats));
            let counted = (counted.failures_survivable, counted.has_quorum);
            assert_eq!(counted, (survivable, has_quorum), "{seats}: {states:?}");
        }
    }
}
