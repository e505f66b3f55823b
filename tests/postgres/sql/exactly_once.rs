//! Each request executes once, whatever happens to the database, the key or a member.

use consortium::api::ProblemCode;
use serde_json::Value;

use super::withholder::Withholder;
use super::{SHORT_EXPIRY, solo, solo_with};
use crate::postgres::run;
use crate::{Rig, assert_says};

impl Rig {
    fn outbox(&mut self, more: &[&str]) {
        self.apply(&[&["--outbox"], more].concat());
        self.arrives("(SELECT count(*) >= 0 FROM ledger.outbox)");
    }

    fn outbox_through(&mut self, member: &Withholder, key: &str) {
        let (url, api) = (self.bob.url("bob"), format!("--api={}", member.url));
        let options = [
            "--genesis=genesis.json",
            "--no-discovery",
            "--outbox",
            "--key",
            key,
        ];
        self.start("apply", &[&["apply", &url, &api], &options[..]].concat());
        self.arrives("(SELECT count(*) >= 0 FROM ledger.outbox)");
    }

    /// Stops `apply`, and replaces the database `to` with a copy of `from`.
    fn copy_database(&mut self, from: &str, to: &str) {
        self.kill("apply");
        let copy =
            format!("DROP DATABASE IF EXISTS {to} (FORCE); CREATE DATABASE {to} TEMPLATE {from}");
        self.bob.sql("postgres", &copy);
    }

    fn pass_a_window(&self) {
        for _ in 0..=SHORT_EXPIRY / 2 {
            self.cli("submit put t/filler 1");
        }
    }
}

#[test]
fn a_restored_database_repeats_nothing_although_a_member_kept_the_signed_bytes() {
    let Some(mut rig) = solo_with(&[], SHORT_EXPIRY) else {
        return;
    };
    rig.cli("space create people/ --writers bob --forgettable");
    let member = Withholder::new(&rig.url_of("bob"));
    member.withhold("t/kept", 503, ProblemCode::NotReady);
    rig.outbox_through(&member, "erp");
    rig.local("SELECT ledger.put('kept', 't/kept', '1')");
    let first = member.kept();
    rig.copy_database("bob", "backup");
    rig.pass_a_window();
    rig.outbox(&["--key=erp"]);
    rig.local("SELECT ledger.put('lost', 't/lost', '1')");
    let salted = "SELECT ledger.put('salted', 'people/1', 'Ada')";
    rig.local(salted);
    let executed = "kept|executed|\nlost|executed|\nsalted|executed|";
    assert_eq!(rig.settled(), executed);

    // The ledger forgets all transactions, and the database forgets that they have executed.
    rig.pass_a_window();
    rig.copy_database("backup", "bob");
    rig.outbox(&["--key=erp"]);
    let all = "SELECT id, state FROM ledger.outbox ORDER BY id, state";
    rig.shows(all, "kept|executed\n|executed\n|executed");
    assert_says(&member.release(&first), "expired");
    let again = rig.local("SELECT ledger.put('lost', 't/lost', '1')");
    assert_eq!(again, "executed");
    assert_eq!((rig.versions("t/kept"), rig.versions("t/lost")), (1, 1));

    // The repeated request has another salt, but the members have the value of the first one.
    rig.local(salted);
    assert_eq!(rig.settled(), executed);
    assert_eq!(rig.versions("people/1"), 1);
}

#[test]
fn another_write_of_the_key_whose_number_looks_like_a_request_is_not_pending() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.cli("space create people/ --writers bob --forgettable");
    rig.outbox(&[]);
    rig.kill("apply");
    rig.cli("submit put people/1 Ada");

    // One in 256 random sequence numbers has the outbox's tag, so give it the tag of this one.
    let events = rig.cli("tail --from 0 -o json");
    let event: Value = serde_json::from_str(events.lines().last().expect("events")).expect("JSON");
    let number = event["client_sequence"].to_string();
    let number: u64 = number.trim_matches('"').parse().expect("a number");
    let tag = (number >> 2) & 0xff;
    rig.local(&format!(
        "UPDATE consortium.outbox
        SET identity = overlay(identity::text PLACING '{tag:02x}' FROM 1)::uuid"
    ));

    rig.outbox(&[]);
    rig.local("SELECT ledger.put('a', 't/a', '1')");
    rig.arrives("(SELECT state = 'executed' FROM ledger.outbox WHERE id = 'a')");
    let others = "SELECT DISTINCT state FROM ledger.outbox WHERE id IS NULL";
    assert_eq!(rig.local(others), "executed");
}

#[test]
fn a_lie_about_a_rejection_cannot_make_the_outcome_false() {
    let Some(mut rig) = solo() else {
        return;
    };
    let member = Withholder::new(&rig.url_of("bob"));
    member.withhold("t/lie", 422, ProblemCode::Invalid);
    rig.outbox_through(&member, "erp");
    rig.local("SELECT ledger.put('a', 't/a', '1'), ledger.put('lie', 't/lie', '1')");
    rig.local("SELECT ledger.put('z', 't/z', '1')");
    let kept = member.kept();
    assert_eq!(
        rig.settled(),
        "a|executed|\nlie|rejected|invalid\nz|executed|"
    );
    assert_says(&member.release(&kept), "conflict");
    assert!(run(&mut rig.command(&["get", "t/lie", "--dir=bob"])).is_err());

    // This attempt executes although the member has called it expired. The next one has other
    // bytes, because it is encrypted for a new epoch, and its conflict must not hold up the rest.
    rig.cli("space create _private/bob/s/ --writers bob --readers bob/erp");
    member.withhold("_private/bob/s/1", 410, ProblemCode::Expired);
    rig.local("SELECT ledger.put('late', '_private/bob/s/1', '1')");
    let kept = member.kept();
    rig.kill("apply");
    member.release(&kept);
    rig.cli("space change _private/bob/s/ --new-epoch");
    rig.local("SELECT ledger.put('next', 't/next', '1')");
    rig.outbox(&["--key=erp"]);
    assert_says(
        &rig.settled(),
        "late|executed|\nlie|rejected|invalid\nnext|executed|",
    );
    assert_eq!(rig.versions("_private/bob/s/1"), 1);

    // This attempt arrives after its epoch has ended, so the request is encrypted again.
    member.withhold("_private/bob/s/2", 410, ProblemCode::Expired);
    rig.outbox_through(&member, "erp");
    rig.local("SELECT ledger.put('stale', '_private/bob/s/2', '2')");
    let kept = member.kept();
    rig.kill("apply");
    rig.cli("space change _private/bob/s/ --new-epoch");
    member.release(&kept);
    rig.outbox(&["--key=erp"]);
    assert_says(&rig.settled(), "stale|executed|");
    let attempt = rig.local("SELECT attempt FROM consortium.requests WHERE id = 'stale'");
    assert_eq!((&attempt[..], rig.versions("_private/bob/s/2")), ("1", 1));
}

#[test]
fn a_new_key_waits_until_the_signatures_of_the_old_one_have_expired() {
    let Some(mut rig) = solo_with(&[], SHORT_EXPIRY) else {
        return;
    };
    let member = Withholder::new(&rig.url_of("bob"));
    member.withhold("t/kept", 503, ProblemCode::NotReady);
    rig.outbox_through(&member, "erp");
    rig.local("SELECT ledger.put('kept', 't/kept', '1')");
    let kept = member.kept();
    rig.copy_database("bob", "backup");
    rig.outbox(&["--key=shop"]);
    assert_eq!(rig.settled(), "kept|executed|");
    assert_says(&member.release(&kept), "expired");

    // A backup from before the change recognises what either key has executed.
    rig.copy_database("backup", "bob");
    rig.outbox(&["--key=shop"]);
    assert_eq!(rig.settled(), "kept|executed|");
    assert_eq!(rig.versions("t/kept"), 1);
}

#[test]
#[ignore = "long: further combinations of faults"]
fn a_lost_request_that_is_repeated_under_a_new_key_executes_once() {
    let Some(mut rig) = solo_with(&[], SHORT_EXPIRY) else {
        return;
    };
    let member = Withholder::new(&rig.url_of("bob"));
    member.withhold("t/lost", 503, ProblemCode::NotReady);
    rig.outbox_through(&member, "erp");
    let request = "SELECT ledger.put('lost', 't/lost', '1')";
    rig.local(request);
    let kept = member.kept();
    rig.kill("apply");
    // A failover loses the commit.
    rig.local("DELETE FROM consortium.requests");
    rig.outbox(&["--key=shop"]);
    // The old signatures expire even though no request waits for that.
    rig.arrives("(SELECT fence > 0 AND height >= fence FROM consortium.outbox)");
    rig.local(request);
    assert_eq!(rig.settled(), "lost|executed|");
    assert_says(&member.release(&kept), "expired");
    assert_eq!(rig.versions("t/lost"), 1);
}

#[test]
fn a_backup_from_before_a_change_of_key_repeats_nothing_that_the_new_key_has_signed() {
    let Some(mut rig) = solo_with(&[], SHORT_EXPIRY) else {
        return;
    };
    rig.outbox(&["--key=erp"]);
    rig.kill("apply");
    rig.local("SELECT ledger.put('a', 't/a', '1')");
    rig.copy_database("bob", "backup");

    // The backup lacks the new key, a request that it executes, and one that a member holds back.
    let member = Withholder::new(&rig.url_of("bob"));
    member.withhold("t/kept", 503, ProblemCode::NotReady);
    rig.outbox_through(&member, "shop");
    let lost = "SELECT ledger.put('lost', 't/lost', '1')";
    let held_back = "SELECT ledger.put('kept', 't/kept', '1')";
    rig.local(lost);
    assert_eq!(rig.settled(), "a|executed|\nlost|executed|");
    rig.local(held_back);
    let kept = member.kept();

    rig.copy_database("backup", "bob");
    rig.outbox(&["--key=erp"]);
    assert_says(&rig.settled(), "a|executed|");
    rig.local(lost);
    rig.local(held_back);
    let settled = rig.settled();
    assert_says(&settled, "lost|executed|");
    assert_says(&settled, "kept|executed|");
    assert_says(&member.release(&kept), "expired");
    for key in ["t/a", "t/lost", "t/kept"] {
        assert_eq!(rig.versions(key), 1, "{key}");
    }
}

#[test]
#[ignore = "long: further combinations of faults"]
fn pending_requests_become_unknown_if_their_events_may_have_been_pruned() {
    let Some(mut rig) = solo_with(&["--checkpoint-blocks=8"], SHORT_EXPIRY) else {
        return;
    };

    // The first checkpoint prunes all earlier events at once, so it must precede the requests.
    rig.pass_a_window();
    rig.outbox(&[]);
    rig.kill("apply");
    rig.local("SELECT ledger.put('done', 't/done', '1')");
    rig.copy_database("bob", "backup");
    rig.outbox(&[]);
    assert_eq!(rig.settled(), "done|executed|");
    rig.copy_database("backup", "bob");
    rig.local("SELECT ledger.put('new', 't/new', '1')");
    rig.pass_a_window();
    rig.prune();
    rig.outbox(&[]);
    assert_eq!(rig.settled(), "done|unknown|\nnew|unknown|");
    rig.warns("whose outcome is unknown");

    // A later write of the same key must not overtake a request that may be sent again.
    rig.local("SELECT ledger.put('newer', 't/new', '2')");
    rig.arrives("(SELECT code = 'waiting' FROM ledger.outbox WHERE id = 'newer')");
    rig.local("SELECT ledger.resolve('done', 'executed'), ledger.resolve('new', 'pending')");
    let want = "done|executed|resolved\nnew|executed|\nnewer|executed|";
    assert_eq!(rig.settled(), want);
    assert_eq!((rig.versions("t/done"), rig.versions("t/new")), (1, 2));
    assert_eq!(rig.cli("get t/new").trim(), "2");

    rig.apply(&[]);
    rig.local(
        "SELECT ledger.put('stuck', 't/stuck', '1');
        UPDATE consortium.requests SET requested_at = now() - interval '1 hour'",
    );
    rig.warns("ledger.outbox lags by over 300 s (apply runs without --outbox)");
}

#[test]
#[ignore = "long: further combinations of faults"]
fn two_processes_send_each_request_once_and_a_deleted_id_can_be_used_again() {
    let Some(mut rig) = solo_with(&[], SHORT_EXPIRY) else {
        return;
    };
    let url = rig.bob.url("bob");
    rig.outbox(&[]);
    rig.start("second", &["apply", &url, "--dir=bob", "--outbox"]);
    let burst = |round: u32| {
        format!(
            "SELECT ledger.put('{round}-' || n, 't/hot', '{round}-' || n)
            FROM generate_series(1, 300) n"
        )
    };
    for (round, victim) in (1..).zip(["apply", "second"]) {
        rig.local(&burst(round));
        rig.arrives(&format!(
            "(SELECT state <> 'pending' FROM ledger.outbox WHERE id = '{round}-1')"
        ));
        rig.restart(victim);
    }
    rig.local("SELECT ledger.put('last', 't/hot', 'last')");
    assert_eq!(rig.settled().matches("|executed|").count(), 601);
    let newest = rig.cli("history t/hot --limit 1");
    let newest = Vec::from_iter(newest.lines().nth(1).expect("a version").split_whitespace());
    assert_eq!((newest[0], newest[4]), ("601", "last"));

    rig.kill("second");
    rig.outbox(&["--keep-requests=1s"]);
    rig.pass_a_window();
    rig.arrives("NOT EXISTS (SELECT FROM ledger.outbox)");
    rig.local("SELECT ledger.put('last', 't/hot', 'last')");
    rig.until("a second execution", |rig| {
        rig.cli("history t/hot --limit 1").contains("\n602 ")
    });
}
