//! The console and the desk's page, in Chromium against real members.
//!
//! Source: `docs/use/page.md`. Holds: where the system allows it all runs in a network of its own,
//! with the page at an address that is not loopback: there a browser has no `crypto.subtle`.
//! Elsewhere: the tests themselves (`browser/page.mjs`), the checking of proofs (`javascript.rs`).

use crate::node::{has, has_node, run};

/// Runs what follows it in a new network, which has one address beside loopback (RFC 5737).
const APART: &[&str] = &[
    "unshare",
    "--map-root-user",
    "--net",
    "sh",
    "-c",
    "export PATH=\"$PATH:/usr/sbin:/sbin\" BEYOND_LOOPBACK=192.0.2.1 && ip link set lo up && \
     ip address add $BEYOND_LOOPBACK/32 dev lo && exec \"$@\"",
    "sh",
];

pub(crate) fn has_browser(what: &str) -> bool {
    let need = "chromedriver (apt-get install chromium chromium-driver)";
    has_node(what) && has(&["chromedriver", "--version"], what, need)
}

/// Returns whether axe-core is where `./test` installs it, or where `TEST_AXE` says.
fn has_axe(what: &str) -> bool {
    let module = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/browser/accessibility.mjs"
    );
    has(&["node", module], what, "axe-core, which ./test installs")
}

#[test]
#[ignore = "long: a second business, besides the building project"]
fn two_companies_hand_over_packs_at_their_desks() {
    let what = "the desk's page";
    if has_browser(what) && has_axe(what) {
        run(&[], "tests/browser/desk.mjs");
    }
}

#[test]
fn a_month_of_a_building_project_needs_only_the_desks() {
    let what = "a month at the desk";
    if has_browser(what) && has_axe(what) {
        run(&[], "tests/browser/desk-month.mjs");
    }
}

#[test]
#[ignore = "writes 100,000 records"]
fn the_desk_shows_all_types_rights_and_100_000_rows() {
    let what = "the desk's page with 100,000 records";
    if has_browser(what) && has_axe(what) {
        run(&[], "tests/browser/desk-records.mjs");
    }
}

#[test]
#[ignore = "long: a variation of importing a file"]
fn a_person_corrects_and_saves_the_layout_of_an_import() {
    let what = "the layout of an import";
    if has_browser(what) && has_axe(what) {
        run(&[], "tests/browser/desk-import.mjs");
    }
}

#[test]
fn the_page_uses_a_token_over_tls() {
    if has_browser("the page with a token") {
        run(&[], "tests/browser/access.mjs");
    }
}

#[test]
#[ignore = "long: a third tour of the console"]
fn the_page_is_a_console_for_operators_and_auditors() {
    if has_browser("the page as a console") {
        run(&[], "tests/browser/console.mjs");
    }
}

#[test]
#[ignore = "long: a second tour of the console"]
fn the_page_has_tables_search_history_terms_and_documents_for_a_clerk() {
    let what = "the page for a clerk";
    if has_browser(what) && has_axe(what) {
        run(&[], "tests/browser/clerk.mjs");
    }
}

#[test]
fn the_offline_verifier_agrees_with_the_program() {
    let what = "the offline verifier";
    let esbuild = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/target/servers/lint/node_modules/.bin/esbuild"
    );
    let need = "esbuild, which ./test installs";
    if has_browser(what) && has_axe(what) && has(&[esbuild, "--version"], what, need) {
        run(&[], "tests/browser/verifier.mjs");
    }
}

#[test]
#[ignore = "writes 100,000 entries and reads a file of 1 GiB"]
fn the_page_responds_with_100_000_entries() {
    if has_browser("the page with 100,000 entries") {
        run(&[], "tests/browser/large.mjs");
    }
}

#[test]
fn the_page_shows_and_checks_the_ledger() {
    if !has_browser("the page in a browser") {
        return;
    }
    let need = "unshare, ip (apt-get install iproute2), and a system that allows user namespaces";
    let probe = [APART, &["true"]].concat();
    let is_apart = has(&probe, "the page beyond loopback", need);
    run(if is_apart { APART } else { &[] }, "tests/browser/page.mjs");
}
