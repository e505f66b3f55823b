//! Builds the response to `GET /v1/health` from the network's observations and the shared status.

use std::time::Instant;

use consortium_api::HealthLevel::{Critical, Warning};
use consortium_api::{Condition, Health, MemberHealth, PendingDecisions, ReadyCheck, UpgradeStep};
use consortium_blocks::time;
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_net::{Presence, Reach};

use super::peer_warnings::OFF_MS;
use crate::clock::Clock;
use crate::handle::Parts;
use crate::removal::is_member;
use crate::status::heights::KnownHeights;
use crate::status::members::{self, Standing};

/// The readiness checks that keep failing until the operator acts.
const CRITICAL_CHECKS: [&str; 3] = ["membership", "halted", "log"];

/// Returns the health of the ledger. `checks` are the results of the readiness checks.
pub(super) fn health(parts: &Parts, checks: &[ReadyCheck]) -> Health {
    let status = &parts.shared_status;
    let now = Instant::now();
    // After a restart, the newest certificate comes from the disk and not from a peer.
    status
        .heights
        .on_certified(now, status.overview().0.certified);
    let heights = status.heights.read(now);
    let (tip, uptime) = (status.tip().header, parts.counts.started.elapsed());

    let time = time::write(Clock::wall().0);
    let mut health = Health::new(parts.who.me, parts.who.name.clone(), time);
    health.ready = checks.iter().all(|check| check.ok);
    health.certified_height = heights.certified;
    health.members = all_members(parts, &heights);
    health.committee = members::committee(&health.members, status.view().sizes());
    health.counters.uptime_ms = u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX);
    health.counters.height = tip.height;
    health.counters.transactions = tip.receipts.size;
    health.counters.commit_latency = parts.counts.commit_latency.read();
    health.waiting = waiting(parts);
    add_problems(&mut health, status.condition(), checks);
    health
}

fn all_members(parts: &Parts, heights: &KnownHeights) -> Vec<MemberHealth> {
    let (status, me) = (&parts.shared_status, parts.who.me);
    let (view, convicted) = (status.view(), status.convicted());
    let ((overview, _), (_, register)) = (status.overview(), status.register());
    let net = parts.net.upgrade();
    let mut presence = net.as_ref().map(|net| net.presence()).unwrap_or_default();
    let mut clocks = net.map(|net| net.clocks()).unwrap_or_default();
    let (reach, report) = (Reach::Up, Some(status.report().to_bytes()));
    presence.insert(me.0, Presence { reach, report });
    clocks.insert(me.0, 0);
    let unlisted = Presence {
        reach: Reach::Connecting,
        report: None,
    };
    let entry = |(id, name): (MemberId, &String)| {
        let mut member = MemberHealth::new(id, name.clone());
        member.is_self = id == me;
        member.height_is_claimed = id != me;
        member.seated = view.seat_of(&id).is_some();
        member.leader = overview.leader == Some(id);
        member.clock_ahead_ms = clocks.get(&id.0).map(|ahead_us| ahead_us / 1_000);
        let standing = Standing {
            has_lost_seat: overview.losses.lost.contains(&id),
            is_convicted: convicted.contains(&id),
        };
        let presence = presence.get(&id.0).unwrap_or(&unlisted);
        members::judge(&mut member, presence, standing, heights);
        member
    };
    let listed = register
        .members()
        .filter(|(id, _)| is_member(&register, id));
    let listed = listed.map(|(id, member)| (*id, &member.name));
    let observer = (!is_member(&register, &me)).then_some((me, &parts.who.name));
    let mut all: Vec<MemberHealth> = listed.chain(observer).map(entry).collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all
}

/// Adds the problems to `health`, the most serious first.
fn add_problems(
    health: &mut Health,
    (condition, reason): (Condition, Option<String>),
    checks: &[ReadyCheck],
) {
    let mut problems = Vec::new();
    if condition == Condition::Dead {
        problems.extend(reason.map(|reason| (Critical, reason)));
    } else if condition == Condition::Stalled || !health.committee.has_quorum {
        let (quorum, name) = (health.committee.quorum, &health.name);
        let text = format!("{name} reaches no quorum of {quorum} members that can vote");
        problems.push((Critical, text));
    }
    let failures = health.members.iter().filter_map(members::problem);
    problems.extend(failures.map(|text| (Warning, text)));
    // The lack of a quorum, which the check `view` reports, has been added above.
    for check in checks.iter().filter(|it| !it.ok && it.name != "view") {
        let is_critical = CRITICAL_CHECKS.contains(&check.name.as_str());
        let text = format!(
            "{} is not ready ({}): {}",
            health.name, check.name, check.detail
        );
        problems.push((if is_critical { Critical } else { Warning }, text));
    }
    for member in &health.members {
        if let Some(ahead_ms) = member.clock_ahead_ms.filter(|ms| ms.abs() >= OFF_MS) {
            let (theirs, ours, seconds) = (&member.name, &health.name, ahead_ms.abs() / 1_000);
            let text = format!("the clocks of {theirs} and {ours} differ by {seconds} s");
            problems.push((Warning, text));
        }
    }
    problems.sort_by_key(|(level, _)| std::cmp::Reverse(*level));
    for (level, text) in problems {
        health.add_problem(level, text);
    }
}

/// Returns the ID of each open ballot, and whether it waits for this member's vote.
pub(super) fn open_ballots(parts: &Parts) -> Vec<(Digest, bool)> {
    let ((height, register), me) = (parts.shared_status.register(), parts.who.me);
    let may_vote = register.get(&me).is_some_and(|it| it.status.has_vote());
    let on_members = register.ballots().filter(|(_, it)| !it.is_over(height));
    let on_members =
        on_members.map(|(id, it)| (id, (register.approvals(it), register.rejections(it))));
    let on_operations = register.application_ballots();
    let on_operations = on_operations.filter(|(_, it)| !it.is_over(height));
    let on_operations = on_operations.map(|(id, it)| (id, register.votes_on(it)));
    let all = on_members.chain(on_operations);
    all.map(|(id, (approvals, rejections))| {
        let has_voted = approvals.contains(&me) || rejections.contains(&me);
        (*id, may_vote && !has_voted)
    })
    .collect()
}

fn waiting(parts: &Parts) -> PendingDecisions {
    let (upgrade, me) = (super::upgrade::status(parts), parts.who.me);
    let may_consent = upgrade.members.iter().any(|member| member.id == me);
    let is_waiting = |step: &&UpgradeStep| {
        let has_consented = step.consents.iter().any(|consent| consent.member == me);
        may_consent && !step.consents.is_empty() && !has_consented
    };
    let ballots = open_ballots(parts).into_iter();
    let mut waiting = PendingDecisions::default();
    waiting.ballots = ballots
        .filter_map(|(id, waits)| waits.then_some(id))
        .collect();
    let steps = upgrade.steps.iter().filter(is_waiting);
    waiting.upgrades = steps.map(|step| step.to).collect();
    waiting
}
