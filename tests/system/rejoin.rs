//! `rejoin` can be repeated while the request of an earlier run is still waiting to be ordered.

use std::fs;
use std::process::Stdio;

use crate::support::{Frozen, Place, Running, code, curl};

/// Returns how many transactions wait to be ordered at the member with the address `api`.
fn waiting(api: &str) -> Option<u64> {
    let metrics = curl(&format!("{api}/metrics"));
    let (_, rest) = metrics.split_once("\nconsortium_pool_transactions ")?;
    rest.lines().next()?.parse().ok()
}

#[test]
fn a_second_run_succeeds_if_the_request_of_the_first_executes_meanwhile() {
    let place = Place::new();
    place.found("--names a,b,c,d");
    let [_a, _b, c, d] = ["a", "b", "c", "d"].map(|name| place.start(&format!("ledger/{name}")));
    place.done("submit put key value --dir ledger/a");
    d.kill();
    fs::remove_dir_all(place.path("ledger/d/data")).expect("the member has data");
    let api = place.url("ledger/a");
    let rejoin = format!("rejoin --dir ledger/d --api {api} --timeout");

    let without_quorum = Frozen::new(c.0.id());
    assert_eq!(code(&place.run(&format!("{rejoin} 5"))), 3);
    let mut second = place.program(&format!("{rejoin} 120"));
    let mut second = Running(second.stdout(Stdio::null()).spawn().expect("it starts"));
    place.until("both requests", || waiting(&api).filter(|it| *it >= 2));
    drop(without_quorum);
    assert!(second.0.wait().expect("it exits").success());
}
