//! Runs the Java program of the supply chain example, which uses nothing but JDBC.

use std::path::Path;
use std::process::Command;

use super::connecting::listen_on_tcp;
use super::destination;
use super::postgres::run;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/supply-chain");
pub(crate) const DRIVER: &str = "/usr/share/java/postgresql.jar";
const COMPANIES: [&str; 4] = ["buyer", "maker", "carrier", "bank"];

#[test]
#[ignore = "long: needs Java"]
fn a_java_program_makes_the_purchase_through_jdbc() {
    if !Path::new(DRIVER).exists() {
        return consortium_testing::skip("the JDBC driver of PostgreSQL is not installed");
    }
    let Some(mut rig) = destination() else {
        return;
    };
    rig.new_ledger(&[&COMPANIES[..], &["north", "south"]].concat(), &[]);
    let rulebook = format!("{EXAMPLE}/rulebook.toml");
    rig.done(&["rulebook", "propose", &rulebook, "--dir", "buyer"]);
    for company in ["carrier", "bank", "north", "south", "maker"] {
        rig.done(&["rulebook", "approve", &rulebook, "--dir", company]);
    }
    // The driver cannot use a Unix socket.
    let port = listen_on_tcp(&mut rig.bob);
    for company in COMPANIES {
        rig.bob
            .sql("postgres", &format!("CREATE DATABASE {company}"));
        let url = rig.bob.url(company);
        let apply = ["apply", &url, "--outbox", "--dir", company];
        rig.start(&format!("apply-{company}"), &apply);
        let is_ready = "NOT EXISTS (SELECT FROM ledger.outbox, ledger.prices)";
        rig.until("the tables", |rig| rig.bob.comes_true(company, is_ready, 1));
    }

    let mut java = Command::new("java");
    java.args(["-cp", DRIVER, &format!("{EXAMPLE}/Purchase.java")]);
    java.arg(format!(
        "jdbc:postgresql://127.0.0.1:{port}/%s?user=postgres"
    ));
    let printed = run(&mut java).unwrap_or_else(|why| panic!("{why}"));
    let expected = [
        "maker: rejected: space invoices/ of maker: rule \"only the bank marks an invoice paid\" \
         is not met (key invoices/1)",
        "bank: executed",
        "buyer: 120000 cents were paid, signed by bank",
    ];
    assert_eq!(Vec::from_iter(printed.lines()), expected);
    let invoice = rig.done(&["get", "invoices/1", "--certified", "--dir", "bank"]);
    assert!(invoice.contains("paid"), "{invoice}");
}
