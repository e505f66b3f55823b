//! Describes the members and the waiting decisions for `GET /v1/health`, from the network's
//! observations and the shared status. The problems are added by `problems`.

use std::time::Instant;

use consortium_api::{Health, MemberHealth, PendingDecisions};
use consortium_blocks::{LedgerRules, time};
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_net::{Presence, Reach};

use crate::clock::Clock;
use crate::handle::Parts;
use crate::peers::removal::is_member;
use crate::status::heights::KnownHeights;
use crate::status::members::{self, Sanctions};

/// Returns the health of the ledger, without its problems and this member's readiness.
pub(super) fn observed(parts: &Parts) -> Health {
    let status = &parts.shared_status;
    let now = Instant::now();
    // After a restart, the newest certificate comes from the disk and not from a peer.
    status
        .heights
        .on_certified(now, status.overview().0.certified);
    let heights = status.heights.read(now);
    let tip = status.tip().header;
    let uptime = parts.counts.started.elapsed();

    let time = time::write(Clock::wall().0);
    let mut health = Health::new(parts.who.me, parts.who.name.clone(), time);
    health.certified_height = heights.certified;
    health.members = all_members(parts, &heights);
    health.committee = members::committee(&health.members, status.view().sizes());
    health.counters.uptime_ms = u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX);
    health.counters.height = tip.height;
    health.counters.transactions = tip.receipts.size;
    health.counters.commit_latency = parts.counts.commit_latency.read();
    health.waiting = waiting(parts, 0);
    health
}

fn all_members(parts: &Parts, heights: &KnownHeights) -> Vec<MemberHealth> {
    let status = &parts.shared_status;
    let me = parts.who.me;
    let view = status.view();
    let convicted = status.convicted();
    let (overview, _) = status.overview();
    let (_, register) = status.register();

    let net = parts.net.upgrade();
    let mut presence = net.as_ref().map(|net| net.presence()).unwrap_or_default();
    let mut clocks = net.map(|net| net.clocks()).unwrap_or_default();
    let reach = Reach::Up;
    let report = Some(status.report().to_bytes());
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
        let sanctions = Sanctions {
            has_lost_seat: overview.losses.lost.contains(&id),
            is_convicted: convicted.contains(&id),
        };
        let presence = presence.get(&id.0).unwrap_or(&unlisted);
        members::judge(&mut member, presence, sanctions, heights);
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

/// An open ballot, or an upgrade to which a member has consented.
pub(super) struct Decision<T> {
    subject: T,
    /// Whether it waits for this member's vote or consent.
    is_waiting: bool,
    /// The number of members that have approved it.
    approvals: usize,
}

/// Returns the open ballots, each with its ID.
pub(super) fn open_ballots(parts: &Parts) -> Vec<Decision<Digest>> {
    let (height, register) = parts.shared_status.register();
    let me = parts.who.me;
    let may_vote = register
        .get(&me)
        .is_some_and(consortium_membership::register::Member::has_vote);
    let is_open = |id: &Digest, opened| super::ballots::is_open(&register, id, opened, height);

    let on_members = register
        .ballots()
        .filter(|(id, ballot)| is_open(id, ballot.opened));
    let on_members = on_members.map(|(id, ballot)| {
        (
            id,
            (register.approvals(ballot), register.rejections(ballot)),
        )
    });

    let on_operations = register.application_ballots();
    let on_operations = on_operations.filter(|(id, ballot)| is_open(id, ballot.opened));
    let on_operations = on_operations.map(|(id, ballot)| (id, register.votes_on(ballot)));

    let all = on_members.chain(on_operations);
    all.map(|(id, (approvals, rejections))| Decision {
        subject: *id,
        is_waiting: may_vote && !approvals.contains(&me) && !rejections.contains(&me),
        approvals: approvals.len(),
    })
    .collect()
}

fn proposed_upgrades(parts: &Parts) -> Vec<Decision<LedgerRules>> {
    let upgrade = super::upgrade::status(parts);
    let me = parts.who.me;
    let may_consent = upgrade.members.iter().any(|member| member.id == me);

    let proposed = upgrade
        .steps
        .iter()
        .filter(|step| !step.consents.is_empty());
    proposed
        .map(|step| Decision {
            subject: step.to,
            is_waiting: may_consent && step.consents.iter().all(|consent| consent.member != me),
            approvals: step.consents.len(),
        })
        .collect()
}

/// Returns the decisions that wait for this member and have at least `approvals_min` approvals.
fn waiting_among<T>(decisions: Vec<Decision<T>>, approvals_min: usize) -> Vec<T> {
    let all = decisions.into_iter();
    let waiting = all.filter(|decision| decision.is_waiting && decision.approvals >= approvals_min);
    waiting.map(|decision| decision.subject).collect()
}

fn waiting(parts: &Parts, approvals_min: usize) -> PendingDecisions {
    let mut waiting = PendingDecisions::default();
    waiting.ballots = waiting_among(open_ballots(parts), approvals_min);
    waiting.upgrades = waiting_among(proposed_upgrades(parts), approvals_min);
    waiting
}

/// Counts the decisions that wait for this member and that more than f members have approved.
/// Faulty members alone cannot raise this number.
pub(super) fn supported_decisions(parts: &Parts) -> usize {
    let majority = parts.shared_status.register().1.majority();
    let faults_tolerated = majority.members.saturating_sub(majority.needed);
    let supported = waiting(parts, faults_tolerated + 1);
    supported.ballots.len() + supported.upgrades.len()
}
