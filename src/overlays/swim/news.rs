//! Suspicion and gossip in SWIM (sections 4.1 and 4.2 of the paper, with Lifeguard's timeouts).
//!
//! Members gossip *records*. A record contains the latest statement that a member signed about
//! itself (a [`Statement`]: its incarnation, its tags and whether it has left) and the signed
//! accusations against that incarnation. A member that receives an accusation starts a local
//! suspicion timer, which further accusers shorten. The accused refutes all accusations by signing
//! a higher incarnation. If the timer expires first, the accused is declared dead locally.
//!
//! A changed record is piggybacked on a limited number of packets, so a member can miss it. To
//! repair that, every packet carries a summary of the sender's table, and a receiver whose summary
//! differs pulls the records that differ.
//!
//! Invariants:
//! - The table contains only statements and accusations with valid signatures. Tested by
//!   `memberlist_security_one_member_can_neither_speak_for_another_nor_kill_it`.
//! - A higher incarnation cancels all accusations against lower ones. Tested by
//!   `incarnations_do_not_wrap_and_nobody_else_can_use_them_up`.
//! - A member signs at most one refutation per period. Tested by
//!   `consul_5567_a_storm_of_accusations_costs_one_refutation_a_period`.
//! - The verdict that a member is dead is never gossiped. Enforced by `Record`.

use consortium_committee::MemberId;
use consortium_crypto::Signature;
use consortium_machine::{Span, Time};
use rand::RngExt as _;

use super::packet::{BUCKETS, Body, Head, RECORDS_MAX, Record, Statement};
use super::queue::Queue;
use super::table::{Entry, Trial};
use super::{Out, Sender, Swim, VERDICT, arm};
use crate::budget::Share;
use crate::{Accusation, DATAGRAM_BYTES_MAX, Liveness, OverlayFaultKind, OverlayOutput};

/// The maximum number of queued records that are piggybacked on one packet.
const PIGGYBACKED_MAX: usize = 8;
/// The maximum number of records in the response to a pull. Later pulls fetch the rest.
const PULLED_MAX: usize = 1_024;
/// Each pull (a peer's request for missed updates) counts as this many bytes against the peer's
/// rate limit. The value is high because we scan the whole table to respond, however small the
/// response is.
const PULL_BYTES: usize = 8 << 20;
/// While we have updates queued for gossip, the interval between our requests for other members'
/// tables is multiplied by this factor. Tables are expected to differ while updates are still
/// spreading.
const BUSY: u64 = 6;
/// The number of members that are told directly when this member leaves.
const FAREWELLS: usize = 16;
/// The maximum number of signed statements and accusations that we accept from one signer in one
/// period. It is twice as many as a correct member can produce with the highest `probes` setting.
const SIGNED_MAX: u64 = 36;

/// The gossip state of this member.
#[derive(Debug, Default)]
pub(super) struct News {
    pub(super) queue: Queue,
    /// Our own tags, encoded as in a [`Statement`].
    pub(super) tags: Box<[u8]>,
    pub(super) has_left: bool,
    /// The incarnation number in an accusation against us that we have not refuted yet. To refute
    /// it, we must sign a higher number.
    refuted: Option<u64>,
    refuted_at: Option<Time>,
    pulled_at: Option<Time>,
    /// When we last received a packet from a member.
    heard_at: Time,
    /// When the suspicion timer is expected to fire. Used to detect that this process stalled.
    verdict_at: Time,
}

/// Converts one accuser's signature on a gossip record into a standalone accusation.
pub(super) fn accusation(record: &Record, by: &(MemberId, Signature)) -> Accusation {
    let (accuser, signature) = *by;
    Accusation {
        accuser,
        accused: record.member,
        incarnation: record.incarnation(),
        signature,
    }
}

impl Swim {
    /// Merges the records in a member's packet. If our table still differs from the sender's, pulls
    /// the difference, subject to a rate limit.
    pub(super) fn on_records(
        &mut self,
        now: Time,
        from: MemberId,
        head: &Head,
        records: Vec<Record>,
        out: &mut Out,
    ) {
        self.news.heard_at = now;
        for record in records {
            self.merge(now, from, record, head.body != Body::Pulled, out);
        }

        if head.summary == self.table.summary() || self.settings.pull_periods == 0 {
            return;
        }

        let rarer = if self.news.queue.len() > 0 { BUSY } else { 1 };
        let every = self.settings.periods(self.settings.pull_periods * rarer);
        if self.news.pulled_at.is_none_or(|at| now - at >= every) {
            self.news.pulled_at = Some(now);
            self.counts.pulls += 1;
            self.post_bare(from, Body::Pull(self.table.buckets()), &[], &[], out);
        }
    }

    pub(super) fn merge(
        &mut self,
        now: Time,
        from: MemberId,
        record: Record,
        is_news: bool,
        out: &mut Out,
    ) {
        let id = record.member;
        if self
            .table
            .get(&id)
            .is_some_and(|entry| entry.record == record)
        {
            self.stats.repeated += 1;
            return;
        }
        if !self.group.lists(&id) {
            self.stats.refused += 1; // This is not a fault: the sender may have another list.
            return;
        }

        let mut entry = self.table.entry(id);
        if record.incarnation() < entry.record.incarnation() {
            // The sender has missed the newer incarnation, so gossip it again.
            self.stats.repeated += 1;
            if is_news && !self.news.queue.has(&id) {
                self.spread(id);
            }
            return;
        }

        let is_newer = record.statement > entry.record.statement;
        if is_newer {
            if !self.has_signed(now, from, &record, None, out) {
                return;
            }
            if record.incarnation() > entry.record.incarnation() || record.has_left() {
                entry.record.accusers = Vec::new();
                entry.trial = Trial::None;
            }
            entry.record.statement.clone_from(&record.statement);
        }

        // A record that we fetched from a peer's table may be stale, so take only one accusation
        // from it. If we took more, they would count as confirmations and shorten the suspicion
        // timeout.
        let most = if is_news { self.accusers_max() } else { 1 };
        let known = entry.record.accusers.len();
        for by in &record.accusers {
            let accusers = &entry.record.accusers;
            let is_new = accusers.len() < most && accusers.iter().all(|(id, _)| *id != by.0);
            if is_new
                && !entry.record.has_left()
                && self.has_signed(now, from, &record, Some(by), out)
            {
                entry.record.accusers.push(*by);
            }
        }

        if !is_newer && entry.record.accusers.len() == known {
            self.stats.repeated += 1;
        } else if id == self.seal.me() {
            self.on_own_record(now, entry);
        } else {
            self.enter(now, entry, is_news, out);
        }
    }

    /// Returns whether the signature of `accuser` on `record` is valid. If `accuser` is `None`,
    /// verifies the signature that the record's own member made instead. Also returns false if the
    /// sender or the signer is over its rate limit.
    fn has_signed(
        &mut self,
        now: Time,
        from: MemberId,
        record: &Record,
        accuser: Option<&(MemberId, Signature)>,
        out: &mut Out,
    ) -> bool {
        let signer = accuser.map_or(record.member, |(id, _)| *id);
        let Some(place) = self.group.members.place(&signer) else {
            self.stats.refused += 1; // The signer is an observer or is not on our list.
            return false;
        };
        if !self.may_check(now, from, 0) {
            return false;
        }

        let seal = &self.seal;
        let key = self.group.members.key(place);
        let said = |statement: &Statement| {
            seal.is_signed_by(
                &signer,
                key,
                &statement.signed_bytes(),
                &statement.signature,
            )
        };
        let holds = match accuser {
            Some(by) => seal.has_accused(&accusation(record, by), key),
            None => record.statement.as_ref().is_some_and(said),
        };
        if !holds {
            self.fault(now, from, OverlayFaultKind::BadSignature, out);
            return false;
        }

        let share = Share {
            messages: (SIGNED_MAX * 1_000).div_ceil(self.settings.period_ms),
            bytes: 1,
        };
        let limits = self.rate_limits.entry(signer).or_default();
        let fits = limits.signed.take(now, 0, share);
        self.stats.dropped += u64::from(!fits);
        fits
    }

    /// Accuses `id` after our probe of it has failed.
    pub(super) fn accuse(&mut self, now: Time, id: MemberId, out: &mut Out) {
        let me = self.seal.me();
        let mut entry = self.table.entry(id);
        let record = &mut entry.record;
        if record.has_left() || record.accusers.iter().any(|(by, _)| *by == me) {
            return;
        }

        // If the suspicion is already fully confirmed or the member is dead, keep our accusation as
        // evidence but do not gossip it.
        let is_news = record.accusers.len() < self.accusers_max() && entry.trial != Trial::Lost;
        let accusation = self.seal.accuse(id, record.incarnation());
        record.accusers.push((me, accusation.signature));
        self.enter(now, entry, is_news, out);
    }

    /// Stores another member's updated entry, starts or shortens its suspicion timer, and reports
    /// if the member has left, died or come back. Gossips the entry if the flag `is_news` is set.
    fn enter(&mut self, now: Time, mut entry: Entry, is_news: bool, out: &mut Out) {
        let id = entry.record.member;
        let accusers = entry.record.accusers.len();
        let since = match entry.trial {
            Trial::None if accusers > 0 => Some(now),
            Trial::Open(since, _) => Some(since),
            Trial::None | Trial::Called(..) | Trial::Lost => None,
        };
        if let Some(since) = since {
            self.counts.suspicions += u64::from(entry.trial == Trial::None);
            let members = self.group.members.len();
            let timeout = self.settings.suspicion_timeout(members, accusers);
            let last_call = self.settings.periods(self.settings.last_call);
            entry.trial = Trial::Open(since, since + Span(timeout.0.saturating_sub(last_call.0)));
        }

        let was_gone = self.table.is_gone(&id);
        self.table.put(entry);
        match (was_gone, self.table.is_gone(&id)) {
            (false, true) => out.push(OverlayOutput::Suspect(id)),
            (true, false) => out.push(OverlayOutput::Trust(id)),
            (false, false) | (true, true) => {}
        }

        if is_news {
            self.spread(id);
        }
        self.arm_verdict(now, out);
    }

    pub(super) fn arm_verdict(&mut self, now: Time, out: &mut Out) {
        if let Some((until, _)) = self.table.next_deadline() {
            self.news.verdict_at = until.max(now);
            arm(VERDICT, until - now, out);
        }
    }

    /// Handles expired suspicions. A suspect first gets a last direct ping, if `last_call` is
    /// enabled, and is then declared dead.
    pub(super) fn give_verdicts(&mut self, now: Time, out: &mut Out) {
        let period = self.settings.periods(1);
        if now - self.news.verdict_at > period {
            // The timer fired late, so this process was stalled. Wait one more period, because
            // refutations may be waiting in our input queue.
            self.news.verdict_at = now + period;
            return arm(VERDICT, period, out);
        }

        while let Some((_, id)) = self.table.next_deadline().filter(|(at, _)| *at <= now) {
            let mut entry = self.table.entry(id);
            let was_open = matches!(entry.trial, Trial::Open(..));
            let trial = self.next_stage(now, entry.trial);
            entry.trial = trial;
            self.table.put(entry);

            if trial == Trial::Lost {
                self.counts.deaths += 1;
                out.push(OverlayOutput::Suspect(id));
            } else if was_open {
                self.call(now, id, out);
            }
        }

        self.arm_verdict(now, out);
    }

    /// Returns the next state of a suspicion whose deadline has passed.
    fn next_stage(&self, now: Time, trial: Trial) -> Trial {
        let period = self.settings.periods(1);
        // If we have heard from no member for a whole period, we ourselves may be cut off from the
        // network, so use the longest suspicion timeout.
        let is_deaf = now - self.news.heard_at > period;
        let longest = self.settings.suspicion_timeout(self.group.members.len(), 1);
        match trial {
            Trial::Open(since, _) if self.settings.last_call == 1 => {
                Trial::Called(since, now + period)
            }
            Trial::Called(since, _) if is_deaf && now - since < longest => {
                Trial::Called(since, now + period)
            }
            Trial::None | Trial::Open(..) | Trial::Called(..) | Trial::Lost => Trial::Lost,
        }
    }

    /// Handles a record about this member. If it contains accusations, or an outdated statement
    /// from before a restart, schedules a refutation.
    fn on_own_record(&mut self, now: Time, entry: Entry) {
        let record = &entry.record;
        if record.accusers.is_empty() && self.is_current(record) {
            return self.table.put(entry);
        }

        self.news.refuted = self.news.refuted.max(Some(record.incarnation()));
        self.refute_if_due(now);
    }

    /// Signs a higher incarnation if a refutation is pending and none was signed in the last
    /// period.
    pub(super) fn refute_if_due(&mut self, now: Time) {
        let period = self.settings.periods(1);
        if self.news.refuted.is_some() && self.news.refuted_at.is_none_or(|at| now - at >= period) {
            self.news.refuted_at = Some(now);
            self.counts.refutations += 1;
            self.slow_down(1);
            self.announce();
        }
    }

    /// Signs a new statement about this member if its tags have changed or it has decided to leave
    /// since its last statement.
    pub(super) fn announce_changes(&mut self) {
        if self.group.is_member && !self.is_current(&self.table.entry(self.seal.me()).record) {
            self.announce();
        }
    }

    /// Returns whether `record` matches this member's current tags and leave flag.
    fn is_current(&self, record: &Record) -> bool {
        let tags = record
            .statement
            .as_ref()
            .map_or(&[][..], |statement| &statement.tags);
        *tags == *self.news.tags && record.has_left() == self.news.has_left
    }

    fn announce(&mut self) {
        let me = self.seal.me();
        let refuted = self.news.refuted.take();
        if !self.group.is_member {
            return;
        }

        // Only we can raise our incarnation, and we add one at a time, so it cannot overflow.
        let last = self.table.incarnation(&me).max(refuted.unwrap_or(0));
        let mut statement = Statement {
            incarnation: last.saturating_add(1),
            has_left: self.news.has_left,
            tags: self.news.tags.clone(),
            signature: Signature([0; 64]),
        };
        statement.signature = self.seal.sign_statement(&statement.signed_bytes());

        let mut entry = self.table.entry(me);
        entry.record.statement = Some(statement);
        self.table.put(entry);
        self.spread(me);
    }

    /// Announces that this member is leaving to a few random members, which gossip it further.
    pub(super) fn leave(&mut self, out: &mut Out) {
        self.news.has_left = true;
        self.announce_changes();
        if self.group.is_member {
            let farewell = [self.table.entry(self.seal.me()).record];
            for to in self.draw(FAREWELLS) {
                self.post_bare(to, Body::News, &[], &farewell, out);
            }
        }
    }

    fn spread(&mut self, id: MemberId) {
        if self.group.is_member && self.settings.retransmit > 0 {
            self.news.queue.push(id);
        }
    }

    /// Appends gossip records to the packet `bytes`, as long as the packet still fits in a
    /// datagram. Records about the members in `first` are appended first, followed by the queued
    /// updates.
    pub(super) fn piggyback_records(
        &mut self,
        to: Sender,
        first: [Option<MemberId>; 2],
        bytes: &mut Vec<u8>,
    ) {
        let table = &self.table;
        let accusers = self.accusers_max();
        // Any single record fits in a datagram, so no record can block the queue.
        let mut write = |id: &MemberId| {
            let before = bytes.len();
            if let Some(entry) = table.get(id) {
                bytes.reserve(DATAGRAM_BYTES_MAX - before);
                entry.record.write(accusers, bytes);
            }
            let fits = bytes.len() <= DATAGRAM_BYTES_MAX;
            if !fits {
                bytes.truncate(before);
            }
            fits
        };

        for id in first.iter().flatten() {
            write(id);
        }
        for (rank, id) in self.news.queue.first(PIGGYBACKED_MAX) {
            // A record is gossiped a fixed number of times, and packets to observers do not count
            // towards that number.
            if !first.contains(&Some(id)) && write(&id) && to.is_member {
                self.news.queue.sent(rank, self.group.transmissions);
            }
        }
    }

    /// Responds to a peer that asks for the updates that it has missed. The membership table is
    /// divided into hash buckets, and we send our records from every bucket whose hash differs from
    /// the peer's. The record about the peer itself, and records about members that are not alive,
    /// are sent first.
    pub(super) fn serve_pull(
        &mut self,
        now: Time,
        to: MemberId,
        theirs: &[u64; BUCKETS],
        out: &mut Out,
    ) {
        if !self.group.is_member || !self.may_serve(now, to, PULL_BYTES) {
            return;
        }

        let first_bucket = self.rng.random_range(0..BUCKETS);
        let mut entries = self.table.differing_from(theirs, first_bucket);
        entries
            .sort_by_key(|entry| entry.record.member != to && entry.liveness() == Liveness::Alive);
        let entries = entries.into_iter().take(PULLED_MAX);
        let records: Vec<_> = entries.map(|entry| entry.record.clone()).collect();

        for records in records.chunks(RECORDS_MAX) {
            self.post_bare(to, Body::Pulled, &[], records, out);
        }
    }

    /// Returns the maximum number of accusers in a gossiped record: the first accuser plus those
    /// needed to confirm the suspicion.
    pub(super) fn accusers_max(&self) -> usize {
        self.settings.confirmations as usize + 1
    }
}
