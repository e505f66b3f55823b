//! Suspicion and what spreads of it: accusations, refutations, tags, farewells, and pulls.
//!
//! Source: SWIM, sections 4.1 and 4.2; Lifeguard, 'Local Health Aware Suspicion'.
//! In: records of members, failed probes. Out: records, and who is gone or back.
//! Holds: the table takes only what its signer said; a higher incarnation ends every accusation;
//! a member signs at most one refutation in a period; no verdict is passed on.
//! Elsewhere: the form of a record (`packet`), which rides first (`queue`).

use rand::RngExt as _;

use super::packet::{BUCKETS, Body, Head, RECORDS_MAX, Record, Word};
use super::queue::Queue;
use super::table::{Entry, Trial};
use super::{Out, Sender, Swim, VERDICT, arm};
use crate::committee::MemberId;
use crate::crypto::Signature;
use crate::machine::{Span, Time};
use crate::membership::budget::Share;
use crate::membership::{
    Accusation, DATAGRAM_BYTES_MAX, Liveness, OverlayFaultKind, OverlayOutput,
};

/// Records that ride on one packet beside its receiver's own, at most.
const RIDING_MAX: usize = 8;
/// Records in the answer to one pull; the rest comes with the next.
const PULLED_MAX: usize = 1_024;
/// Bytes that a pull is charged with, whatever its answer: it is a walk through the table.
const PULL_BYTES: usize = 8 << 20;
/// While news rides, summaries differ as a matter of course, and pulls are so many times rarer.
const BUSY: u64 = 6;
/// Members that are told of a farewell directly.
const FAREWELLS: usize = 16;
/// Words and accusations that are taken from one signer in a period: twice what probes can yield.
const SIGNED_MAX: u64 = 36;

/// What this member says and passes on.
#[derive(Debug, Default)]
pub(super) struct News {
    pub(super) queue: Queue,
    /// Ours, as a word has them.
    pub(super) tags: Box<[u8]>,
    pub(super) has_left: bool,
    /// The incarnation that our next word must exceed, where one is due.
    refuted: Option<u64>,
    refuted_at: Option<Time>,
    pulled_at: Option<Time>,
    /// When the last packet of a member came.
    heard_at: Time,
    /// When the verdicts' timer is meant to run out.
    verdict_at: Time,
}

/// The accusation of one of `record`'s accusers.
pub(super) fn accusation(record: &Record, by: &(MemberId, Signature)) -> Accusation {
    Accusation {
        accuser: by.0,
        accused: record.member,
        incarnation: record.incarnation(),
        signature: by.1,
    }
}

impl Swim {
    /// Takes the records of a member's packet, and asks for more if it still knows otherwise.
    pub(super) fn hear(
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
            self.post_bare(from, Body::Pull(self.table.buckets()), (&[], &[]), out);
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
        if self.table.get(&id).is_some_and(|e| e.record == record) {
            self.stats.repeated += 1;
            return;
        }
        if !self.group.lists(&id) {
            self.stats.refused += 1; // its sender may know another list
            return;
        }
        let mut entry = self.table.entry(id);
        if record.incarnation() < entry.record.incarnation() {
            // Whoever says what is refuted has missed the refutation: it goes round again.
            self.stats.repeated += 1;
            if is_news && !self.news.queue.has(&id) {
                self.spread(id);
            }
            return;
        }
        let is_newer = record.word > entry.record.word;
        if is_newer {
            if !self.has_signed(now, from, &record, None, out) {
                return;
            }
            if record.incarnation() > entry.record.incarnation() || record.has_left() {
                (entry.record.accusers, entry.trial) = (Vec::new(), Trial::None);
            }
            entry.record.word.clone_from(&record.word);
        }
        // Accusations that are pulled may be old, so they do not confirm each other.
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
            self.hear_of_oneself(now, entry);
        } else {
            self.enter(now, entry, is_news, out);
        }
    }

    /// Whether an accuser of `record`, or else its member, signed it and is within its share.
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
            self.stats.refused += 1; // an observer, or one that another list has
            return false;
        };
        if !self.may_check(now, from, 0) {
            return false;
        }
        let (seal, key) = (&self.seal, self.group.members.key(place));
        let said = |word: &Word| seal.has_said(&signer, key, &word.words(), &word.signature);
        let holds = match accuser {
            Some(by) => seal.has_accused(&accusation(record, by), key),
            None => record.word.as_ref().is_some_and(said),
        };
        if !holds {
            self.fault(now, from, OverlayFaultKind::BadSignature, out);
            return false;
        }
        let share = Share {
            messages: (SIGNED_MAX * 1_000).div_ceil(self.settings.period_ms),
            bytes: 1,
        };
        let account = self.accounts.entry(signer).or_default();
        let fits = account.signed.take(now, 0, share);
        self.stats.dropped += u64::from(!fits);
        fits
    }

    /// A probe of ours has failed.
    pub(super) fn accuse(&mut self, now: Time, id: MemberId, out: &mut Out) {
        let (me, mut entry) = (self.seal.me(), self.table.entry(id));
        let record = &mut entry.record;
        if record.has_left() || record.accusers.iter().any(|(by, _)| *by == me) {
            return;
        }
        // Beyond the confirmations it is kept as evidence, and is no news.
        let is_news = record.accusers.len() < self.accusers_max() && entry.trial != Trial::Lost;
        let accusation = self.seal.accuse(id, record.incarnation());
        record.accusers.push((me, accusation.signature));
        self.enter(now, entry, is_news, out);
    }

    /// Puts what is now known of another member into the table, and says what follows.
    fn enter(&mut self, now: Time, mut entry: Entry, is_news: bool, out: &mut Out) {
        let (id, accusers) = (entry.record.member, entry.record.accusers.len());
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

    /// The suspects whose time is over are dead.
    pub(super) fn give_verdicts(&mut self, now: Time, out: &mut Out) {
        let period = self.settings.periods(1);
        if now - self.news.verdict_at > period {
            // This member stood still, and refutations may wait to be read.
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

    /// What a trial becomes whose time is over.
    fn next_stage(&self, now: Time, trial: Trial) -> Trial {
        let period = self.settings.periods(1);
        // Who hears nobody may be the one that is cut off, and waits as if nobody had confirmed.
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

    /// Others accuse this member, or hold a word of its earlier life.
    fn hear_of_oneself(&mut self, now: Time, entry: Entry) {
        let record = &entry.record;
        if record.accusers.is_empty() && self.is_true(record) {
            return self.table.put(entry);
        }
        self.news.refuted = self.news.refuted.max(Some(record.incarnation()));
        self.refute_if_due(now);
    }

    /// Signs a higher incarnation where one is due, unless it did so in the last period.
    pub(super) fn refute_if_due(&mut self, now: Time) {
        let period = self.settings.periods(1);
        if self.news.refuted.is_some() && self.news.refuted_at.is_none_or(|at| now - at >= period) {
            self.news.refuted_at = Some(now);
            self.counts.refutations += 1;
            self.slow_down(1);
            self.say();
        }
    }

    /// Signs a word where the last one is no longer true.
    pub(super) fn say_what_changed(&mut self) {
        if self.group.is_member && !self.is_true(&self.table.entry(self.seal.me()).record) {
            self.say();
        }
    }

    /// Whether `record` says of this member what it would say now.
    fn is_true(&self, record: &Record) -> bool {
        let tags = record.word.as_ref().map_or(&[][..], |word| &word.tags);
        *tags == *self.news.tags && record.has_left() == self.news.has_left
    }

    fn say(&mut self) {
        let (me, refuted) = (self.seal.me(), self.news.refuted.take());
        if !self.group.is_member {
            return;
        }
        // Nobody else can raise it, and it rises by one at a time: 64 bits are never used up.
        let last = self.table.incarnation(&me).max(refuted.unwrap_or(0));
        let mut word = Word {
            incarnation: last.saturating_add(1),
            has_left: self.news.has_left,
            tags: self.news.tags.clone(),
            signature: Signature([0; 64]),
        };
        word.signature = self.seal.say(&word.words());
        let mut entry = self.table.entry(me);
        entry.record.word = Some(word);
        self.table.put(entry);
        self.spread(me);
    }

    /// Says farewell to some members at once, who pass it on.
    pub(super) fn leave(&mut self, out: &mut Out) {
        self.news.has_left = true;
        self.say_what_changed();
        if self.group.is_member {
            let farewell = [self.table.entry(self.seal.me()).record];
            for to in self.draw(FAREWELLS) {
                self.post_bare(to, Body::News, (&[], &farewell), out);
            }
        }
    }

    fn spread(&mut self, id: MemberId) {
        if self.group.is_member && self.settings.retransmit > 0 {
            self.news.queue.push(id);
        }
    }

    /// Writes the records of `first`, and then those of the queue, as far as they fit a datagram.
    pub(super) fn riding_records(
        &mut self,
        to: Sender,
        first: [Option<MemberId>; 2],
        bytes: &mut Vec<u8>,
    ) {
        let (table, accusers) = (&self.table, self.accusers_max());
        // Any one record fits, so none blocks the queue.
        let mut write = |id: &MemberId| {
            let before = bytes.len();
            if let Some(entry) = table.get(id) {
                bytes.reserve(DATAGRAM_BYTES_MAX - before);
                entry.record.write(accusers, bytes);
            }
            let fits = bytes.len() <= DATAGRAM_BYTES_MAX;
            bytes.truncate(if fits { bytes.len() } else { before });
            fits
        };
        for id in first.iter().flatten() {
            write(id);
        }
        for (rank, id) in self.news.queue.first(RIDING_MAX) {
            // Observers use nothing up.
            if !first.contains(&Some(id)) && write(&id) && to.is_member {
                self.news.queue.sent(rank, self.group.transmissions);
            }
        }
    }

    /// Sends the records of the buckets that differ: who is missing first, and then the rest.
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
        let mut entries = self.table.beside(theirs, self.rng.random_range(0..BUCKETS));
        entries.sort_by_key(|e| e.record.member != to && e.liveness() == Liveness::Alive);
        let entries = entries.into_iter().take(PULLED_MAX);
        let records: Vec<_> = entries.map(|entry| entry.record.clone()).collect();
        for records in records.chunks(RECORDS_MAX) {
            self.post_bare(to, Body::Pulled, (&[], records), out);
        }
    }

    /// The first accuser and those that confirm it.
    pub(super) fn accusers_max(&self) -> usize {
        self.settings.confirmations as usize + 1
    }
}
