//! Counts other members' faults, and decides which evidence to save in the log.
//!
//! We keep one piece of evidence for each combination of member, kind of fault and height, within
//! the limits defined below. At a limit, the earlier evidence stays and later faults are only
//! counted, because one proof is as good as another. Extra space is reserved for a member's first
//! fault of each kind, so that a flood of faults cannot hide a new offender.
//!
//! Once a height is certified, we no longer look for conflicting votes at that height, because
//! those votes cannot change anything.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::codec::ENCODED_BYTES_MAX;
use consortium_blocks::evidence::Evidence;
use consortium_committee::{Height, MemberId, Seat, View};

use crate::contract::{Change, Event, Fault, FaultKind, Record};
use crate::replica::Out;

/// The maximum number of faults that are kept with evidence.
pub const FAULTS_MAX: usize = 1_000;
/// The maximum number of faults that are kept for one member.
pub const FAULTS_PER_MEMBER_MAX: usize = 100;
/// The maximum total size of the evidence against one member.
pub const EVIDENCE_BYTES_MAX: usize = 1 << 20;
/// The maximum total size of all stored evidence of faults. The limit is needed because we copy all
/// of this evidence into each new log file.
pub const EVIDENCE_ALL_BYTES_MAX: usize = 16 << 20;
/// How many faults may be stored beyond [`FAULTS_MAX`]. This extra room is only for a member's
/// first fault of each kind.
pub const FIRST_FAULTS_MAX: usize = 4_096;
/// The additional room, beyond [`EVIDENCE_ALL_BYTES_MAX`], for evidence of a member's first fault
/// of each kind.
pub const FIRST_BYTES_MAX: usize = 32 << 20;
/// The maximum size of one piece of evidence. Larger evidence could not be read back from the log,
/// so the fault is then reported without evidence.
pub const PROOF_BYTES_MAX: usize = ENCODED_BYTES_MAX - 1024;

/// The faults that this member has observed.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    /// The number of faults of each kind, including those that are not kept.
    counts: BTreeMap<FaultKind, u64>,
    /// The member, kind and height of each kept fault.
    proved: BTreeSet<(MemberId, FaultKind, Height)>,
    /// The faults that have been reported without evidence.
    reported: BTreeSet<(MemberId, FaultKind)>,
    /// The number of kept faults and the size of their evidence, per member.
    kept: BTreeMap<MemberId, (usize, usize)>,
    /// The total size of the kept evidence.
    bytes: usize,
    /// The kept faults, which are saved again before old log files are deleted.
    durable: Vec<Fault>,
}

/// What to do with an observed fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Report the fault and save it in the log.
    Save,
    /// Report the fault but do not save it, because it has no evidence.
    Report,
    /// Only count the fault, because it is a duplicate or a limit has been reached.
    Count,
}

impl Faults {
    /// Restores the faults that were saved in the log.
    pub(crate) fn restore(faults: &[Fault]) -> Self {
        let mut restored = Self::default();
        for fault in faults {
            restored.count(&bounded(fault.clone()));
        }
        restored
    }

    /// Returns the number of observed faults of each kind.
    pub(crate) fn counts(&self) -> &BTreeMap<FaultKind, u64> {
        &self.counts
    }

    /// Returns the faults that must stay in the log.
    pub(crate) fn durable(&self) -> &[Fault] {
        &self.durable
    }

    /// Records a fault, and reports and saves it if it is new.
    pub(crate) fn report(&mut self, fault: Fault, out: &mut Out) {
        let fault = bounded(fault);
        let action = self.count(&fault);

        if action == Action::Save {
            out.save(Record::Fault(fault.clone()));
        }
        if action != Action::Count {
            out.emit(Event::Changed(Change::Fault(fault)));
        }
    }

    /// Records a fault for which there is no evidence.
    pub(crate) fn report_unproved(&mut self, who: MemberId, kind: FaultKind, out: &mut Out) {
        let fault = Fault {
            who,
            kind,
            evidence: None,
        };
        self.report(fault, out);
    }

    /// Records the fault that `evidence` proves against a committee member of `view`.
    pub(crate) fn convict(&mut self, view: &View, evidence: Evidence, out: &mut Out) {
        self.accuse(view, evidence.accused(), Some(Box::new(evidence)), out);
    }

    /// Records a fault of the committee member with the index `seat`, with its evidence if there is
    /// any.
    pub(crate) fn accuse(
        &mut self,
        view: &View,
        seat: Seat,
        evidence: Option<Box<Evidence>>,
        out: &mut Out,
    ) {
        let Some(who) = view.member(seat) else {
            return;
        };

        let kind = match &evidence {
            Some(evidence) => evidence.kind(),
            None => FaultKind::BadMessage,
        };
        let fault = Fault {
            who,
            kind,
            evidence,
        };
        self.report(fault, out);
    }

    /// Counts `fault`, and decides whether to report and save it.
    fn count(&mut self, fault: &Fault) -> Action {
        let count = self.counts.entry(fault.kind).or_default();
        *count = count.saturating_add(1);

        let Some(evidence) = &fault.evidence else {
            return if self.reported.insert((fault.who, fault.kind)) {
                Action::Report
            } else {
                Action::Count
            };
        };

        let (height, _) = evidence.place();
        let name = (fault.who, fault.kind, height);
        if self.proved.contains(&name) {
            return Action::Count;
        }

        let length = evidence.to_bytes().len();
        if !self.has_room(fault, length) {
            return Action::Count;
        }

        let (count, bytes) = self.kept.entry(fault.who).or_default();
        *count += 1;
        *bytes += length;
        self.bytes += length;
        self.proved.insert(name);
        self.durable.push(fault.clone());
        Action::Save
    }

    /// Returns whether there is room for `fault`, whose evidence has `length` bytes.
    fn has_room(&self, fault: &Fault, length: usize) -> bool {
        let all = self.durable.len();
        let grown = self.bytes + length;

        let of_kind =
            (fault.who, fault.kind, Height(0))..=(fault.who, fault.kind, Height(u64::MAX));
        let is_first = self.proved.range(of_kind).next().is_none();
        if is_first {
            return all < FAULTS_MAX + FIRST_FAULTS_MAX
                && grown <= EVIDENCE_ALL_BYTES_MAX + FIRST_BYTES_MAX;
        }

        let (count, bytes) = self.kept.get(&fault.who).copied().unwrap_or_default();
        all < FAULTS_MAX
            && grown <= EVIDENCE_ALL_BYTES_MAX
            && count < FAULTS_PER_MEMBER_MAX
            && bytes + length <= EVIDENCE_BYTES_MAX
    }
}

/// Removes the fault's evidence if it exceeds [`PROOF_BYTES_MAX`].
fn bounded(mut fault: Fault) -> Fault {
    if let Some(evidence) = &fault.evidence
        && evidence.to_bytes().len() > PROOF_BYTES_MAX
    {
        fault.evidence = None;
    }
    fault
}

#[cfg(test)]
mod tests {
    use consortium_committee::{Ballot, Kind, Regency, ViewId, Vote};
    use consortium_crypto::{Digest, Domain, Signature};

    use super::*;

    fn member(n: u8) -> MemberId {
        MemberId(Digest::of(Domain::Member, &[n]))
    }

    fn fault(n: u8, height: u64) -> Fault {
        let vote = |content: u8| Vote {
            ballot: Ballot {
                kind: Kind::Write,
                view: ViewId(0),
                regency: Regency(0),
                height: Height(height),
                digest: Digest::of(Domain::Proposal, &[content]),
            },
            seat: Seat(n.into()),
            signature: Signature([0; 64]),
        };
        let evidence = Evidence::Votes(vote(1), vote(2));
        Fault {
            who: member(n),
            kind: evidence.kind(),
            evidence: Some(Box::new(evidence)),
        }
    }

    #[test]
    fn one_record_per_member_kind_and_height() {
        let mut faults = Faults::default();
        assert_eq!(faults.count(&fault(1, 5)), Action::Save);
        assert_eq!(faults.count(&fault(1, 5)), Action::Count);
        assert_eq!(faults.count(&fault(1, 6)), Action::Save);
        assert_eq!(faults.count(&fault(2, 5)), Action::Save);
        assert_eq!(faults.counts()[&FaultKind::Equivocation], 4);
        let again = Faults::restore(&[fault(1, 5), fault(1, 6)]);
        assert_eq!(again.counts()[&FaultKind::Equivocation], 2);
        assert_eq!(again.proved.len(), 2);
    }

    #[test]
    fn what_nothing_proves_is_told_once_and_never_kept() {
        let mut faults = Faults::default();
        let misuse = Fault {
            who: member(1),
            kind: FaultKind::BadMessage,
            evidence: None,
        };
        assert_eq!(faults.count(&misuse), Action::Report);
        assert_eq!(faults.count(&misuse), Action::Count);
        assert_eq!(faults.counts()[&FaultKind::BadMessage], 2);
    }

    #[test]
    fn one_member_fills_its_own_share_and_all_together_the_whole() {
        let mut faults = Faults::default();
        let kept = |faults: &mut Faults, n: u8| {
            let heights = 1..=2 * FAULTS_PER_MEMBER_MAX as u64;
            let kept = heights.filter(|h| faults.count(&fault(n, *h)) == Action::Save);
            kept.count()
        };
        assert_eq!(kept(&mut faults, 1), FAULTS_PER_MEMBER_MAX);
        let others: usize = (2..40).map(|n| kept(&mut faults, n)).sum();
        let beyond = 39 - FAULTS_MAX / FAULTS_PER_MEMBER_MAX;
        assert_eq!(others + FAULTS_PER_MEMBER_MAX, FAULTS_MAX + beyond);
        assert!(
            faults.proved.len() <= FAULTS_MAX + 39,
            "and the first of each"
        );
    }

    #[test]
    fn liars_who_fill_the_store_do_not_hide_the_first_fault_of_another() {
        let mut faults = Faults::default();
        for n in 0..20 {
            for height in 1..=FAULTS_PER_MEMBER_MAX as u64 {
                faults.count(&fault(n, height));
            }
        }
        assert_eq!(faults.count(&fault(20, 1)), Action::Save);
        assert_eq!(faults.count(&fault(20, 2)), Action::Count);
    }

    /// As [`fault`], of a proposal of so many bytes.
    fn long(n: u8, height: u64, length: usize) -> Fault {
        let mut fault = fault(n, height);
        let Some(Evidence::Votes(vote, _)) = fault.evidence.as_deref() else {
            panic!("two votes");
        };
        let mut vote = *vote;
        vote.ballot.kind = Kind::Propose;
        let evidence = Evidence::Proposal(vote, vec![n; length].into());
        fault.kind = evidence.kind();
        fault.evidence = Some(Box::new(evidence));
        fault
    }

    #[test]
    fn bytes_of_one_member_and_of_all_are_bounded_but_for_the_first_of_each_kind() {
        let (mut faults, length) = (Faults::default(), 300 << 10);
        for n in 0..=100 {
            for height in 1..=10 {
                faults.count(&long(n, height, length));
            }
            let (count, bytes) = faults.kept[&member(n)];
            assert!(count >= 1, "the first of {n} is kept");
            assert!(bytes <= EVIDENCE_BYTES_MAX);
            if faults.bytes > EVIDENCE_ALL_BYTES_MAX {
                assert_eq!(count, 1, "of {n} nothing but the first");
            }
            assert!(faults.bytes <= EVIDENCE_ALL_BYTES_MAX + FIRST_BYTES_MAX);
        }
        assert!(
            faults.bytes > EVIDENCE_ALL_BYTES_MAX,
            "firsts have room of their own"
        );
        let before = faults.durable().len();
        for n in 101..=255 {
            faults.count(&long(n, 1, length));
        }
        assert!(faults.bytes <= EVIDENCE_ALL_BYTES_MAX + FIRST_BYTES_MAX);
        assert!(
            faults.durable().len() < before + 155,
            "that room is bounded as well"
        );
        let again = Faults::restore(faults.durable());
        assert_eq!(
            again.durable(),
            faults.durable(),
            "a restart keeps the same faults"
        );
    }

    #[test]
    fn evidence_that_is_too_long_is_told_once_and_hides_no_proof_that_follows() {
        let mut faults = Faults::default();
        let whole = bounded(long(1, 5, PROOF_BYTES_MAX - 1_000));
        assert!(whole.evidence.is_some());
        let saved = Record::Fault(whole.clone());
        let (kind, bytes) = crate::log_records::encode(saved.clone());
        let read = crate::log_records::decode(kind, &bytes);
        assert_eq!(read.expect("it can be read back"), saved);
        let longer = bounded(long(1, 5, PROOF_BYTES_MAX));
        assert_eq!(longer.evidence, None);
        assert_eq!(faults.count(&longer), Action::Report);
        assert_eq!(faults.count(&longer), Action::Count);
        assert_eq!(faults.durable(), []);
        for n in 20..31 {
            for height in 1..=FAULTS_PER_MEMBER_MAX as u64 {
                faults.count(&fault(n, height));
            }
        }
        assert_eq!(faults.count(&whole), Action::Save);
    }
}
