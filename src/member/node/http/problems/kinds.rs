//! The table of all kinds of problem, with their thresholds.
//!
//! To add a kind, add a row to [`KINDS`], and describe it in the table of `docs/operate/alerts.md`.
//! It then appears wherever problems are shown. The first sentence of a problem's text says what is
//! wrong, and further sentences say what to do. A text of one sentence gets the `step` of its row.
//!
//! A caller that may monitor need not be allowed to read, so a text must not quote keys, prefixes
//! or values.

use std::path::Path;
use std::time::Duration;

use consortium_api::{Condition, Health, MemberHealth, MemberState};
use consortium_datadir::keys::succession;

use super::facts::{SeatKey, Service};
use super::judge::Source::{Ledger, LedgerState, Polled, Recorded};
use super::judge::{Check, Kind, Source};
use super::resources::{Resources, Use};
use crate::handle::Parts;
use crate::http::{jobs, peer_warnings, retention, usage};
use crate::status::commit_latency::{SLOW, SLOW_PERCENT_MAX};
use crate::status::members;

/// A disk is nearly full if less than this percentage is free, and the member's data could not
/// double. The percentage alone would alarm a small member on a large disk that others have filled.
const DISK_FREE_PERCENT_MIN: u64 = 10;
/// The percentage of its memory or its file descriptors above which a member warns.
const USE_PERCENT_MAX: u64 = 90;
/// Several changes of leader take less time than this.
const WAITING_MAX: Duration = Duration::from_mins(3);
/// A burst of load or a member's restart slows submissions for less time than this.
const SLOW_MAX: Duration = Duration::from_mins(15);
/// How long an observed fault is reported. The evidence is kept for longer.
const FAULT_AGE_MAX: Duration = Duration::from_hours(1);

pub(super) const IDENTITY: &str = "identity";

/// The member's own kinds of problem, each in one row.
const KINDS: &[Kind] = &[
    // The ledger and the other members.
    Kind::critical("no_quorum", Ledger(no_quorum))
        .step("Start the members that are down, or repair this member's network"),
    Kind::warning("member_unreachable", Ledger(unreachable_members))
        .step("Contact its operator, and check the firewalls on both sides"),
    Kind::warning("member_failing", Ledger(failing_members))
        .step("Wait if it is catching up. Otherwise its own `consortium status` says what to do"),
    Kind::warning("no_failure_to_spare", Ledger(no_failure_to_spare))
        .step("Postpone restarts and upgrades until the failed members are repaired"),
    Kind::warning("member_clock", Ledger(differing_clocks))
        .step("Have the wrong clock corrected, and enable NTP"),
    // This member's own work.
    Kind::critical("removed", Source::Service(|own| own.removal.clone())).fails(Check::Membership),
    Kind::critical(
        "rolled_back",
        Source::Service(|own| own.rolled_back.clone()),
    )
    .fails(Check::Log),
    Kind::critical("halted", Source::Service(|own| own.halted.clone()))
        .fails(Check::Halted)
        .step("See docs/operate/recover.md"),
    Kind::critical("key_missing", Source::Service(key_missing)).fails(Check::Log),
    Kind::warning("key_awaited", Source::Service(key_awaited)).fails(Check::Log),
    Kind::critical("view_dead", Source::Service(view_dead)).fails(Check::View),
    Kind::critical("view_stalled", Source::Service(view_stalled)).fails(Check::View),
    Kind::critical("not_committing", Source::Service(not_committing))
        .step("If there is a quorum, look for an overloaded disk or a slow network"),
    Kind::warning("tables", Source::Service(|own| own.table_damage.clone()))
        .fails(Check::Tables)
        .step("Check the disk. The member restarts itself and rebuilds its local database"),
    Kind::warning("behind", Source::Service(|own| own.behind.clone()))
        .fails(Check::Level)
        .step("Keep the member running. If its height does not rise, check its network and disk"),
    Kind::warning("disconnected", Source::Service(disconnected))
        .fails(Check::Connected)
        .step("Unless the member has just started, check its network and the other members"),
    Kind::warning("not_ordering", Source::Service(not_ordering))
        .fails(Check::Ordering)
        .step("Solve the member's other problems. If it has none, wait until it has caught up"),
    Kind::warning("slow_commits", Source::Service(slow_commits))
        .step("Look for overload, a slow disk or a failed member"),
    Kind::warning("fault_observed", Source::Service(fault_observed))
        .step("Run `consortium faults`, keep the evidence, and contact that member's operator"),
    // Its machine.
    Kind::warning("access", Polled(|parts| parts.directory.warnings())),
    Kind::warning(IDENTITY, Polled(|parts| unfinished_identity(&parts.dir))),
    Kind::warning("machine", Polled(remarks_of_peers)),
    Kind::warning("disk", Source::Resources(disk)).step(
        "Free some space or enlarge the disk, because the member stops if it is full. Never delete \
         files in its data directory",
    ),
    Kind::warning("memory", Source::Resources(memory))
        .step("Give it more memory, or lower state_cache_mib and restart it"),
    Kind::warning("open_files", Source::Resources(open_files))
        .step("Raise the limit with ulimit -n or LimitNOFILE, and restart the member"),
    Kind::warning("certificate", Recorded).step("Renew the certificate"),
    Kind::warning("token", Recorded),
    Kind::warning("time", Recorded),
    Kind::warning("clock_file", Recorded),
    Kind::warning("damage", Recorded),
    Kind::warning("snapshot", Recorded),
    Kind::warning("checkpoint", Recorded),
    Kind::warning("pruning", Recorded),
    Kind::warning("next_key", Recorded),
    Kind::warning("overlay_state", Recorded),
    Kind::warning("overlay_files", Recorded).step("Correct the file"),
    Kind::warning("forgettable", Recorded),
    Kind::warning("forgettable_import", Recorded),
    Kind::warning("forgettable_missing", Recorded),
    // Its duties.
    Kind::warning("job", Polled(jobs::warnings)),
    Kind::warning("unarchived", Polled(retention::unarchived)),
    Kind::warning(
        "checkpoint_overdue",
        LedgerState(retention::overdue_checkpoint),
    ),
    Kind::warning("key_rotation", Recorded),
    Kind::warning("closed_books", Recorded),
];

/// The kinds that are listed after those of the application's services.
const LAST_KINDS: &[Kind] =
    &[
        Kind::warning("quota", LedgerState(|parts| usage::usage(parts).warnings))
            .step("See who uses the room with `consortium quota`"),
    ];

/// Returns all kinds of problem, with the kinds `of_services`. Problems of the same level are
/// listed in this order.
pub(super) fn all(of_services: &[&'static str]) -> Vec<Kind> {
    let mut all = KINDS.to_vec();
    all.extend(
        of_services
            .iter()
            .map(|name| Kind::warning(name, Source::Duties)),
    );
    all.extend(LAST_KINDS);
    all
}

fn no_quorum(own: &Service, ledger: &Health) -> Vec<String> {
    let is_lacking = match own.condition {
        Condition::Live => !ledger.committee.has_quorum,
        Condition::Stalled => true,
        // Starting members would not help, and `view_dead` says what does.
        Condition::Dead => false,
    };
    if !is_lacking {
        return Vec::new();
    }

    vec![format!(
        "{} reaches no quorum of {} members that can vote",
        ledger.name, ledger.committee.quorum
    )]
}

fn unreachable_members(_: &Service, ledger: &Health) -> Vec<String> {
    let all = ledger.members.iter();
    let unreachable = all.filter(|member| member.state == MemberState::Unreachable);
    unreachable.filter_map(members::problem).collect()
}

fn failing_members(_: &Service, ledger: &Health) -> Vec<String> {
    let all = ledger.members.iter();
    let others = all.filter(|member| member.state != MemberState::Unreachable);
    others.filter_map(members::problem).collect()
}

/// A ledger of fewer than four members tolerates no failure even when it is healthy, so that alone
/// is not a problem.
fn no_failure_to_spare(_: &Service, ledger: &Health) -> Vec<String> {
    let committee = &ledger.committee;
    if !committee.has_quorum || committee.failed == 0 || committee.failures_survivable > 0 {
        return Vec::new();
    }
    vec!["the committee has no failure to spare".into()]
}

/// Returns by how much the clock of `member` differs from ours, if that is a problem.
pub(crate) fn clock_difference_seconds(member: &MemberHealth) -> Option<u64> {
    let difference_ms = member.clock_ahead_ms?.unsigned_abs();
    (difference_ms >= peer_warnings::OFF_MS.unsigned_abs()).then_some(difference_ms / 1_000)
}

fn differing_clocks(_: &Service, ledger: &Health) -> Vec<String> {
    let problem = |member: &MemberHealth| {
        let seconds = clock_difference_seconds(member)?;
        Some(format!(
            "the clocks of {} and {} differ by {seconds} s",
            member.name, ledger.name
        ))
    };
    ledger.members.iter().filter_map(problem).collect()
}

fn without_key(own: &Service, explanation: &str) -> String {
    let view = own.view;
    format!("seated without a key: this member does not vote in view {view}. {explanation}")
}

fn key_missing(own: &Service) -> Option<String> {
    let advice = "It is on the committee, but has no usable consensus key. To register a new key, \
                  stop the member and run: consortium rejoin --dir MEMBER_DIR --api URL --start";
    (own.seat_key == SeatKey::Missing && own.is_current()).then(|| without_key(own, advice))
}

/// After a `rejoin`, the block that registers the new key is among the last that a member applies.
fn key_awaited(own: &Service) -> Option<String> {
    let explanation = match own.seat_key {
        SeatKey::NotMissing => return None,
        SeatKey::Missing if own.is_current() => return None,
        SeatKey::Missing => {
            "Keep it running, because it cannot tell whether the ledger has its new key until it \
             has caught up with a quorum of the others"
        }
        SeatKey::Replaced => {
            "It is on the committee, but its new key only takes effect in the next view"
        }
    };
    Some(without_key(own, explanation))
}

fn view_dead(own: &Service) -> Option<String> {
    (own.condition == Condition::Dead).then(|| own.reason.clone().unwrap_or_default())
}

fn view_stalled(own: &Service) -> Option<String> {
    (own.condition == Condition::Stalled).then(|| own.reason.clone().unwrap_or_default())
}

fn not_committing(own: &Service) -> Option<String> {
    (own.waiting_for >= WAITING_MAX).then(|| {
        let seconds = own.waiting_for.as_secs();
        format!("transactions are waiting, but no block has been certified for {seconds} s")
    })
}

fn disconnected(own: &Service) -> Option<String> {
    (own.connected < own.quorum).then(|| {
        format!(
            "it is connected to {} of {} members, {} needed",
            own.connected, own.seats, own.quorum
        )
    })
}

fn not_ordering(own: &Service) -> Option<String> {
    (own.role == "observer" && own.state != "observer")
        .then(|| format!("it takes no part in consensus in the state {}", own.state))
}

fn slow_commits(own: &Service) -> Option<String> {
    (own.slow_for >= SLOW_MAX).then(|| {
        format!(
            "for {} minutes, more than {SLOW_PERCENT_MAX}% of the submissions have taken longer \
             than {} s",
            own.slow_for.as_secs() / 60,
            SLOW.as_secs()
        )
    })
}

fn fault_observed(own: &Service) -> Option<String> {
    let is_recent = own.fault_age? < FAULT_AGE_MAX;
    is_recent.then(|| "a member has recently been seen to violate the protocol".into())
}

pub(super) fn unfinished_identity(dir: &Path) -> Vec<String> {
    let warning = "the replacement of this member's identity key is unfinished. Unless that \
                   command is still running, repeat it: \
                   consortium member identity --dir MEMBER_DIR";
    Vec::from_iter(succession::is_unfinished(dir).then(|| warning.into()))
}

fn remarks_of_peers(parts: &Parts) -> Vec<String> {
    let net = parts.net.upgrade();
    let remarks = net.map_or_else(Vec::new, |net| peer_warnings::remarks(&net));
    remarks.iter().map(ToString::to_string).collect()
}

fn disk(resources: &Resources) -> Option<String> {
    let disk = resources.disk?;
    let free_min_bytes = u64::from(resources.disk_free_min_mib) << 20;

    let is_small_share = disk.free_bytes < disk.size_bytes / 100 * DISK_FREE_PERCENT_MIN;
    let lacks_room_to_double = disk.free_bytes < free_min_bytes + resources.data_bytes;
    let is_low = disk.free_bytes < free_min_bytes || is_small_share && lacks_room_to_double;
    is_low.then(|| {
        format!(
            "the disk of this member's data is nearly full: {} of {} MiB are free",
            disk.free_bytes >> 20,
            disk.size_bytes >> 20
        )
    })
}

fn is_nearly_exhausted(resource: &Use) -> bool {
    resource.used.saturating_mul(100) > resource.limit.saturating_mul(USE_PERCENT_MAX)
}

fn memory(resources: &Resources) -> Option<String> {
    let Use { used, limit } = resources.process.memory.filter(is_nearly_exhausted)?;
    Some(format!(
        "this member uses {} of the {} MiB of memory that it may use",
        used >> 20,
        limit >> 20
    ))
}

fn open_files(resources: &Resources) -> Option<String> {
    let Use { used, limit } = resources.process.open_files.filter(is_nearly_exhausted)?;
    Some(format!(
        "this member has {used} open files, and its limit is {limit}"
    ))
}
