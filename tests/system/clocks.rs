//! A member whose clock is years past its last run waits for its operator.

use std::time::SystemTime;

use consortium::blocks::{Genesis, time};

use crate::support::{Place, assert_error, code, err};

#[test]
fn a_ledger_that_was_off_for_years_resumes_when_the_date_is_confirmed() {
    let place = Place::new();
    let founder = place.done("key generate --dir alpha");
    place.write("alpha.json", founder);
    place.done("init --founder alpha.json");
    let genesis = place.read("genesis.json");
    let mut genesis = Genesis::from_json(&genesis).unwrap();
    genesis.founded_us = time::read("2016-01-01").unwrap();
    place.write("alpha/genesis.json", genesis.to_json());
    place.write("alpha/clock.txt", "2016-01-02");
    let _member = place.start("alpha");
    let run = |line: &str| place.run(&format!("{line} --dir alpha"));

    let check = run("status --check");
    let printed = String::from_utf8_lossy(&check.stdout);
    assert!(
        code(&check) == 1 && printed.contains("member confirm-date"),
        "{printed}"
    );
    assert_eq!(
        code(&run(
            "space create a/ --writers alpha --as alpha --timeout 1"
        )),
        3
    );
    assert_error(
        &err(&run("member confirm-date 2016-01-03")),
        "not_confirmed",
    );
    assert_eq!(place.agree("--dir alpha", 1).0, 0);

    let now = time::write(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1_000_000);
    assert_eq!(code(&run(&format!("member confirm-date {now:.10}"))), 0);
    assert_eq!(code(&run("space create b/ --writers alpha --as alpha")), 0);
    place.until("the warning ends", || {
        (code(&run("status --check")) == 0).then_some(())
    });
}
