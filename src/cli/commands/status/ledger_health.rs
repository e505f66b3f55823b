//! Shows the whole ledger as one member sees it, for an operator who can reach only that member.

use consortium_api::{CommitteeHealth, Health, MemberHealth, MemberState};

use crate::shell::output::{short, table};

/// Picks the report that represents the ledger. It is the median by severity, so a minority of
/// lying or partitioned members can neither raise an alarm nor hide one.
pub(super) fn representative(mut reports: Vec<Health>) -> Option<Health> {
    reports.sort_by_key(|health| (health.level, health.committee.failed));
    let middle = reports.len() / 2;
    reports.into_iter().nth(middle)
}

/// Says how many more members may fail.
pub(super) fn margin(committee: &CommitteeHealth) -> String {
    if !committee.has_quorum {
        return "too many committee members have failed to form a quorum".into();
    }

    let more = match committee.failures_survivable {
        0 if committee.seats == 1 => {
            return "the ledger stops if its only committee member fails".into();
        }
        0 => return "the ledger is not certain to survive another failure".into(),
        1 => "1 more failure".into(),
        count => format!("{count} more failures"),
    };
    match committee.unobserved {
        0 => format!("the ledger survives {more}"),
        count => format!(
            "the ledger survives at most {more}; there is no link to {count} of its {} committee \
             members",
            committee.seats
        ),
    }
}

/// Formats one row for each member.
pub(super) fn members_table(health: &Health) -> String {
    let heads = [
        "member", "state", "since", "height", "lag", "seat", "version", "clock", "id",
    ];
    let rows: Vec<Vec<String>> = health.members.iter().map(cells).collect();
    let mut text = table(&heads, &rows);

    let is_marked = |member: &MemberHealth| member.height_is_claimed && member.height.is_some();
    if health.members.iter().any(is_marked) {
        text += &format!(
            "\n* the member's own claim; the newest certified height is {}",
            health.certified_height
        );
    }
    text
}

fn cells(member: &MemberHealth) -> Vec<String> {
    let or_unknown = |text: Option<String>| text.unwrap_or_else(|| "unknown".into());
    let mark = if member.height_is_claimed { "*" } else { "" };
    let since = match &member.unreachable_since {
        Some(since) if member.since_is_exact => since.clone(),
        Some(since) => format!("{since} or earlier"),
        None => "-".into(),
    };
    let seat = match (member.seated, member.leader) {
        (true, true) if member.state == MemberState::Up => "leader",
        (true, _) => "yes",
        (false, _) => "no",
    };

    vec![
        member.name.clone(),
        member.state.name().replace('_', " "),
        since,
        or_unknown(member.height.map(|height| format!("{height}{mark}"))),
        or_unknown(member.lag.map(|lag| format!("{lag}{mark}"))),
        seat.into(),
        or_unknown(member.version.clone()),
        or_unknown(member.clock_ahead_ms.map(|ms| format!("{ms:+} ms"))),
        short(member.id),
    ]
}
