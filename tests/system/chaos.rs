//! Faults from outside: members killed, paused, cut off and lied to by their links, under load.
//!
//! In: signals, bytes between members. Out: what clients saw and what members executed.
//! Holds: every test ends with the history check over all members, and with `verify` of every
//! folder. Elsewhere: long campaigns (`examples/campaign`).

use std::io::{BufRead, BufReader};
use std::num::NonZeroU32;
use std::path::Path;
use std::time::Duration;

use consortium_testing::tiered;

use crate::judge::judge;
use crate::load::{Load, Size};
use crate::members::Members;
use crate::proxy::{Proxy, Way};

const MEMBERS: usize = 4;
const SIZE: Size = Size {
    clients: 3,
    under_way: 4,
    per_second: None,
};
/// Acknowledgements that show that the ledger goes on: more than could be under way before.
const ENOUGH: usize = 4 * SIZE.clients * SIZE.under_way;

/// A ledger under load.
struct Run {
    members: Members,
    load: Load,
    _folder: tempfile::TempDir,
}

impl Run {
    fn start() -> Self {
        Self::start_with(SIZE, |_| {})
    }

    fn start_with(size: Size, furnish: impl FnOnce(&Members)) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let program = Path::new(env!("CARGO_BIN_EXE_consortium"));
        let mut members = Members::make(program, &folder.path().join("ledger"), MEMBERS, 8);
        furnish(&members);
        members.start_all();
        let load = Load::start("run", &members.genesis(), &members.apis(), size);
        load.wait_for(ENOUGH);
        Self {
            members,
            load,
            _folder: folder,
        }
    }

    fn goes_on(&self) {
        self.load.wait_for(ENOUGH);
    }

    fn until_ready(&self, number: usize) {
        let is_ready = |members: &Members| members.is_ready(number).then_some(());
        self.members.until("a ready member", is_ready);
    }

    /// Ends all clients and holds what they saw against every member's order and folder.
    fn finish(mut self) {
        let history = self.load.finish();
        let verdict = judge(&mut self.members, &history);
        assert!(verdict.violations.is_empty(), "{verdict:#?}");
        assert!(verdict.acknowledged > 0 && verdict.reads > 0, "{verdict:?}");
    }
}

fn a_small_member_fits_into_a_data_limit_of_512_mib(run: &Run) {
    let mapped_mib = run.members.data_mib(0).expect("the member runs");
    assert!(mapped_mib < 512, "{mapped_mib} MiB are mapped");
}

#[test]
fn a_killed_or_paused_leader_is_replaced_and_catches_up() {
    let mut run = Run::start();
    a_small_member_fits_into_a_data_limit_of_512_mib(&run);

    let leader = run.members.leader();
    run.members.kill(leader);
    run.goes_on();
    run.members.start(leader);
    run.goes_on();

    // Only one member may be faulty at a time.
    run.until_ready(leader);
    let leader = run.members.leader();
    run.members.pause(leader);
    run.goes_on();
    run.members.resume(leader);
    run.goes_on();
    run.finish();
}

#[test]
fn all_members_killed_at_once_go_on_with_what_was_acknowledged() {
    let mut run = Run::start();
    for _ in 0..tiered(1, 3) {
        (0..MEMBERS).for_each(|number| run.members.kill(number));
        run.members.start_all();
        run.goes_on();
    }
    run.finish();
}

/// A member says more the further its start is; at each of these lines it is killed.
#[test]
#[ignore = "long: a variation of members that are killed"]
fn a_member_killed_while_it_starts_starts_again() {
    // The test mostly waits for log lines, and an unlimited load would keep the members busy.
    let per_second = tiered(NonZeroU32::new(20), None);
    let mut run = Run::start_with(Size { per_second, ..SIZE }, |_| {});
    let killed = (run.members.leader() + 1) % MEMBERS;
    run.members.kill(killed);
    // A start logs about five lines. Each later one reports a commit of the local database, for
    // which a busy member waits ten seconds.
    for lines in 1..=6 {
        let talk = run.members.start_with_log(killed, "debug");
        let heard = BufReader::new(talk).lines().take(lines);
        assert_eq!(heard.flatten().count(), lines, "it ended by itself");
        run.members.kill(killed);
    }
    run.members.start(killed);
    run.goes_on();
    run.finish();
}

/// Every link goes through a proxy: `links[from][to]`.
struct Links(Vec<Vec<Option<Proxy>>>);

impl Links {
    fn between(members: &Members) -> Self {
        let link = |from: usize, to: usize| {
            (from != to).then(|| {
                let proxy = Proxy::new(&members.at(to).p2p);
                members.redirect(from, to, &proxy.address());
                proxy
            })
        };
        let numbers = 0..members.count();
        let from = |from: usize| numbers.clone().map(|to| link(from, to)).collect();
        Self(numbers.clone().map(from).collect())
    }

    fn all(&self) -> impl Iterator<Item = &Proxy> {
        self.0.iter().flatten().flatten()
    }

    fn out_of(&self, member: usize) -> impl Iterator<Item = &Proxy> {
        self.0[member].iter().flatten()
    }

    fn towards(&self, member: usize) -> impl Iterator<Item = &Proxy> {
        self.0.iter().filter_map(move |row| row[member].as_ref())
    }

    fn with(&self, member: usize) -> impl Iterator<Item = &Proxy> {
        self.out_of(member).chain(self.towards(member))
    }
}

fn linked() -> (Run, Links) {
    let mut links = None;
    let run = Run::start_with(SIZE, |members| links = Some(Links::between(members)));
    (run, links.expect("made with the members"))
}

fn set<'a>(links: impl Iterator<Item = &'a Proxy>, way: Way) {
    links.for_each(|link| link.set(way));
}

#[test]
#[ignore = "long: a variation of one slow member"]
fn slow_links_slow_it_down_and_lose_nothing() {
    let (run, links) = linked();
    for ms in tiered(vec![50], vec![5, 20, 50]) {
        set(links.all(), Way::Late(Duration::from_millis(ms)));
        run.goes_on();
    }
    set(links.all(), Way::Open);
    run.finish();
}

#[test]
#[ignore = "long: a variation of a paused member"]
fn one_slow_member_does_not_hold_up_the_others() {
    let (run, links) = linked();
    let follower = (run.members.leader() + 1) % MEMBERS;
    set(links.with(follower), Way::Late(Duration::from_secs(2)));
    run.goes_on();
    set(links.all(), Way::Open);
    run.finish();
}

#[test]
fn a_leader_that_is_cut_off_is_replaced_and_catches_up() {
    let (run, links) = linked();
    let leader = run.members.leader();
    set(links.with(leader), Way::Cut);
    run.goes_on();
    set(links.all(), Way::Open);
    run.goes_on();
    run.finish();
}

#[test]
#[ignore = "long: a variation of a leader that is cut off"]
fn a_leader_that_nobody_hears_is_replaced() {
    let (run, links) = linked();
    let leader = run.members.leader();
    set(links.out_of(leader), Way::Held);
    run.goes_on();
    set(links.all(), Way::Open);
    run.goes_on();
    run.finish();
}

#[test]
#[ignore = "long: a variation of a leader that is cut off"]
fn a_leader_that_hears_nobody_is_replaced() {
    let (run, links) = linked();
    let leader = run.members.leader();
    set(links.towards(leader), Way::Held);
    run.goes_on();
    set(links.all(), Way::Open);
    run.goes_on();
    run.finish();
}

#[test]
#[ignore = "long: a variation of a leader that is cut off"]
fn halves_wait_for_each_other_and_go_on() {
    let (run, links) = linked();
    for (from, row) in links.0.iter().enumerate() {
        for (to, link) in row.iter().enumerate() {
            if let Some(link) = link.as_ref().filter(|_| from / 2 != to / 2) {
                link.set(Way::Cut);
            }
        }
    }
    for number in 0..MEMBERS {
        let waits = |members: &Members| (!members.is_ready(number)).then_some(());
        run.members.until("a member that waits for a quorum", waits);
    }
    set(links.all(), Way::Open);
    run.goes_on();
    run.finish();
}

#[test]
#[ignore = "long: the network's tests also send faulty frames"]
fn a_changed_bit_drops_the_link_and_nothing_else() {
    let (run, links) = linked();
    for _ in 0..2 {
        for link in links.all() {
            let opened = link.opened();
            link.set(Way::CorruptOnce);
            link.wait_for_more_than(opened);
        }
    }
    run.goes_on();
    run.finish();
}
