//! Real drivers find the right function for each type of id and value that they send.

use std::path::Path;
use std::process::Command;

use super::solo;
use crate::connecting::listen_on_tcp;
use crate::jdbc::DRIVER;
use crate::postgres::run;

const PYTHON: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/target/servers/drivers/bin/python"
);
const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/postgres/sql/drivers");

#[test]
#[ignore = "long: needs Java, psycopg, SQLAlchemy and Django"]
fn psycopg_sqlalchemy_django_and_jdbc_make_requests_with_their_own_types() {
    if !Path::new(DRIVER).exists() || !Path::new(PYTHON).exists() {
        return consortium_testing::skip("the drivers of PostgreSQL are not installed");
    }
    let Some(mut rig) = solo() else {
        return;
    };
    let port = listen_on_tcp(&mut rig.bob);
    rig.apply_until_current(&["--outbox", "--spaces=t/"]);

    let mut python = Command::new(PYTHON);
    python.args(["-B", &format!("{PROGRAMS}/drivers.py")]);
    python.arg(format!("postgres://postgres@127.0.0.1:{port}/bob"));
    let mut java = Command::new("java");
    java.args(["-cp", DRIVER, &format!("{PROGRAMS}/Drivers.java")]);
    java.arg(format!(
        "jdbc:postgresql://127.0.0.1:{port}/bob?user=postgres"
    ));
    for program in [&mut python, &mut java] {
        run(program).unwrap_or_else(|why| panic!("{why}"));
    }

    // Five of the requests are proposals, and each of the others writes a key of its own.
    assert_eq!(rig.settled().matches("|executed|").count(), 113);
    let values = "SELECT value, count(*) FROM ledger.t GROUP BY value";
    rig.shows(values, r#"{"n": 1}|108"#);
}
