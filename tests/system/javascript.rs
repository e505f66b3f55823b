//! The JavaScript client: against the frozen vectors, and against real members.
//!
//! Source: `docs/use/javascript.md`. Elsewhere: the tests themselves (`clients/javascript/test`),
//! the same files in a browser (`browser.rs`).

use crate::node::{has, has_node, run};

#[test]
fn its_checks_agree_with_the_vectors() {
    if has_node("vectors in JavaScript") {
        run(&[], "clients/javascript/test/vectors.js");
    }
}

#[test]
fn its_follower_times_out_only_if_no_member_delivers() {
    if has_node("the JavaScript follower") {
        run(&[], "clients/javascript/test/events.js");
    }
}

#[test]
fn it_writes_reads_and_follows_real_members() {
    if has_node("the JavaScript client") {
        run(&[], "clients/javascript/test/ledger.js");
    }
}

#[test]
fn its_package_installs_and_does_what_the_pages_show() {
    let what = "the package of the JavaScript client";
    if has_node(what) && has(&["npm", "--version"], what, "npm") {
        run(&[], "clients/javascript/test/package.js");
    }
}
