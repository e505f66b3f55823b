//! What a member says of itself while it hears the others, one word after the other.

use consortium_committee::{Ballot, Certificate, Kind, Regency, SeatSet};
use consortium_crypto::Digest;
use consortium_crypto::internal::vouch;
use consortium_net::Reach;

use super::*;
use crate::status::view_health::tests::{member, view};

/// A member that hears others, and its clock.
struct Member {
    lag: Lag,
    now: Instant,
    view: View,
    me: MemberId,
    is_live: bool,
}

impl Member {
    /// Seat 0 of `n`, or an observer.
    fn new(n: u8, is_seated: bool) -> Self {
        let now = Instant::now();
        Self {
            lag: Lag::new(now),
            now,
            view: view(0, n),
            me: member(if is_seated { 0 } else { 99 }),
            is_live: true,
        }
    }

    fn certificate(&self, from: u8, height: u64) {
        let message = Heard::Certificate(vouch(Certificate {
            ballot: Ballot {
                kind: Kind::Persist,
                view: self.view.id(),
                regency: Regency(0),
                height: Height(height),
                digest: Digest([2; 32]),
            },
            signers: SeatSet::default(),
            signatures: Vec::new(),
        }));
        let from = member(from);
        self.lag
            .on_input(self.now, &Input::Message { from, message });
    }

    fn status(&self, from: u8, height: u64) {
        let status = fsm::Status {
            view: self.view.id(),
            regency: Regency(0),
            is_synchronised: true,
            decided: Height(height),
            certified: Height(height),
            is_question: false,
        };
        let message = Heard::Order(vouch(fsm::Message::Status(status)));
        let from = member(from);
        self.lag
            .on_input(self.now, &Input::Message { from, message });
    }

    /// The peers 1 to 3 have connected, and each reports `height`.
    fn connect_with_reports(&self, height: u64) {
        let report = Report {
            height: Height(height),
            is_halted: false,
            version: None,
        };
        let presence = Presence {
            reach: Reach::Up,
            report: Some(report.to_bytes()),
        };

        (1..4).for_each(|peer| self.command(Command::Connected(member(peer))));
        let all = (1..4).map(|peer| (member(peer).0, presence.clone()));
        self.lag.on_presence(all.collect());
    }

    fn command(&self, command: Command) {
        self.lag.on_input(self.now, &Input::Command(command));
    }

    /// Time passes, and the replica's thread goes on.
    fn pass(&mut self, ms: u64, applied: u64) {
        for _ in 0..ms.div_ceil(500) {
            self.now += Duration::from_millis(ms.min(500));
            self.lag.beat(self.now, Height(applied));
        }
    }

    fn behind(&self, applied: u64) -> Option<String> {
        let position = OwnPosition {
            me: self.me,
            view: &self.view,
            applied: Height(applied),
            is_live: self.is_live,
        };
        self.lag.behind(self.now, &position)
    }
}

#[test]
fn a_start_is_behind_until_a_quorum_was_heard_and_all_that_it_has_is_here() {
    let tested = Member::new(4, true);
    let why = tested.behind(10).expect("nobody was heard");
    assert!(why.contains("0 of the 2 required"), "{why}");
    tested.certificate(1, 522);
    let why = tested.behind(10).expect("it was away");
    assert!(
        why.contains("512 blocks behind") && why.contains("10 of 522"),
        "{why}"
    );
    assert!(
        tested.behind(521).is_some(),
        "not even one block is missing"
    );
    assert!(tested.behind(522).is_some(), "one voice is no quorum");
    tested.certificate(2, 520);
    assert_eq!(tested.behind(522), None);
}

#[test]
fn a_newcomer_does_not_take_its_silence_for_an_empty_ledger() {
    let mut tested = Member::new(4, false);
    for n in 0..3 {
        tested.command(Command::Connected(member(n)));
    }
    assert!(
        tested.behind(0).is_some(),
        "they may be about to say something"
    );
    tested.certificate(0, 3);
    tested.pass(1_000, 0);
    assert!(tested.behind(0).is_some());
    assert_eq!(tested.behind(3), None);
    // Where nobody has a certificate nobody says anything.
    let mut tested = Member::new(4, false);
    for n in 0..3 {
        tested.command(Command::Connected(member(n)));
    }
    tested.pass(1_000, 0);
    assert_eq!(tested.behind(0), None);
}

#[test]
fn claims_that_were_queued_before_a_connection_do_not_show_the_present_height() {
    for old in [0, 30] {
        let mut tested = Member::new(4, true);
        tested.connect_with_reports(60);
        (1..4).for_each(|peer| tested.status(peer, old));
        tested.pass(2_000, old);
        let why = tested.behind(old).expect("newer messages follow");
        assert!(why.contains("0 of the 2 required"), "{why}");

        (1..3).for_each(|peer| tested.certificate(peer, 60));
        let why = tested.behind(old).expect("it lacks blocks");
        assert!(why.contains(&format!("{old} of 60")), "{why}");
        assert_eq!(tested.behind(60), None);
    }
}

#[test]
fn peers_that_report_an_empty_ledger_are_believed_at_once() {
    let tested = Member::new(4, true);
    tested.connect_with_reports(0);
    assert_eq!(tested.behind(0), None);
}

#[test]
fn a_missing_or_exaggerated_report_only_delays_reads() {
    let mut tested = Member::new(4, true);
    for peer in 1..4 {
        tested.command(Command::Connected(member(peer)));
        tested.status(peer, 30);
    }
    assert!(tested.behind(30).is_some(), "a report may follow");
    tested.pass(1_000, 30);
    assert_eq!(tested.behind(30), None);

    let mut tested = Member::new(4, true);
    tested.connect_with_reports(u64::MAX);
    (1..4).for_each(|peer| tested.status(peer, 30));
    assert!(tested.behind(30).is_some());
    tested.pass(5_000, 30);
    assert_eq!(tested.behind(30), None);
}

#[test]
fn who_follows_may_lack_the_last_second_and_no_more() {
    let mut tested = Member::new(4, true);
    (1..4).for_each(|n| tested.status(n, 100));
    tested.pass(100, 100);
    assert_eq!(tested.behind(100), None);
    tested.certificate(1, 108);
    assert_eq!(tested.behind(100), None, "it is on its way");
    tested.pass(1_000, 100);
    assert!(tested.behind(107).is_some());
    assert_eq!(tested.behind(108), None);
    // Far ahead: the links stood, and the ledger went on without us.
    tested.certificate(1, 620);
    assert!(tested.behind(108).is_some());
}

#[test]
fn certificates_of_a_view_that_the_peers_have_left_do_not_tell_their_heights() {
    let mut tested = Member::new(4, true);
    tested.connect_with_reports(42);
    for n in 1..4 {
        tested.command(Command::Elsewhere(member(n), ViewId(1)));
    }
    (1..4).for_each(|n| tested.certificate(n, 40));
    tested.pass(5_000, 40);
    tested.view = view(1, 4);
    let why = tested.behind(40).expect("view 1 may have blocks");
    assert!(why.contains("0 of the 2 required"), "{why}");
    (1..3).for_each(|n| tested.certificate(n, 42));
    assert!(tested.behind(40).is_some());
    assert_eq!(tested.behind(42), None);
}

#[test]
fn one_liar_changes_nothing() {
    let mut tested = Member::new(4, true);
    (1..4).for_each(|n| tested.status(n, 100));
    assert_eq!(tested.behind(100), None);
    tested.status(3, u64::MAX);
    tested.command(Command::Elsewhere(member(3), ViewId(9)));
    tested.pass(5_000, 100);
    assert_eq!(tested.behind(100), None);
    // Two cannot both lie.
    tested.command(Command::Elsewhere(member(2), ViewId(1)));
    assert_eq!(tested.behind(100), None, "the next view has just begun");
    tested.pass(1_000, 100);
    let why = tested.behind(100).expect("they are past ours");
    assert!(why.contains("a view after view 0"), "{why}");
    tested.view = view(9, 4);
    assert_eq!(tested.behind(100), None);
}

#[test]
fn members_without_a_seat_change_nothing_however_many_lie() {
    for n in [1, 4] {
        let mut tested = Member::new(n, true);
        (1..n).for_each(|n| tested.status(n, 100));
        assert_eq!(tested.behind(100), None);
        for stranger in 10..20 {
            tested.command(Command::Elsewhere(member(stranger), ViewId(9)));
        }
        tested.pass(5_000, 100);
        assert_eq!(tested.behind(100), None, "{n} seats");
        // Where the seats are gone, nobody else is left to say it.
        tested.is_live = false;
        assert!(tested.behind(100).is_some(), "{n} seats");
    }
}

#[test]
fn a_process_that_stood_still_hears_the_others_first() {
    let mut tested = Member::new(4, true);
    (1..4).for_each(|n| tested.status(n, 100));
    assert_eq!(tested.behind(100), None);
    tested.now += Duration::from_secs(60);
    assert!(tested.behind(100).is_some(), "before its threads went on");
    tested.lag.beat(tested.now, Height(100));
    assert!(tested.behind(100).is_some(), "before it heard anybody");
    tested.certificate(1, 101);
    tested.pass(500, 100);
    assert!(
        tested.behind(100).is_some(),
        "one block is missing since long"
    );
    assert_eq!(tested.behind(101), None);
}

#[test]
fn nobody_is_locked_out_for_ever() {
    let tested = Member::new(1, true);
    assert_eq!(tested.behind(7), None, "it is the ledger");
    // A view that cannot order: nobody says more, and what is missing does not come.
    let mut tested = Member::new(4, true);
    tested.certificate(1, 50);
    tested.is_live = false;
    tested.pass(9_000, 40);
    assert!(tested.behind(40).is_some());
    tested.pass(11_000, 40);
    assert_eq!(tested.behind(40), None);
    // An idle ledger says nothing for hours.
    let mut tested = Member::new(4, true);
    (1..4).for_each(|n| tested.status(n, 100));
    assert_eq!(tested.behind(100), None);
    tested.pass(3_600_000, 100);
    assert_eq!(tested.behind(100), None);
}
