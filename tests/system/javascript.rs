//! The JavaScript client: against the frozen vectors, and against real members.
//!
//! Source: `docs/use/javascript.md`. Elsewhere: the tests themselves (`clients/javascript/test`),
//! the same files in a browser (`browser.rs`).

use crate::node::{has, has_node, run};

#[test]
fn its_checks_agree_with_the_vectors() {
    if has_node("vectors in JavaScript") {
        run(&[], "clients/javascript/test/vectors.js");
        run(&[], "clients/javascript/test/updates.js");
        run(&[], "clients/javascript/test/rows.js");
    }
}

#[test]
fn its_encryption_agrees_with_the_vectors() {
    if has_node("confidential values in JavaScript") {
        run(&[], "clients/javascript/test/confidential.js");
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
fn it_signs_concurrent_puts_together() {
    if has_node("groups in the JavaScript client") {
        run(&[], "clients/javascript/test/groups.js");
    }
}

#[test]
fn its_reads_are_current_or_fail() {
    if has_node("current reads in the JavaScript client") {
        run(&[], "clients/javascript/test/current.js");
    }
}

#[test]
fn it_fetches_each_past_committee_once() {
    if has_node("views in the JavaScript client") {
        run(&[], "clients/javascript/test/views.js");
    }
}

#[test]
fn it_uses_rules_agreements_and_confidential_spaces() {
    if has_node("format 3 in the JavaScript client") {
        run(&[], "clients/javascript/test/format3.js");
    }
}

#[test]
fn it_uses_the_same_calls_for_entries_in_every_kind_of_space() {
    if has_node("entries in the JavaScript client") {
        run(&[], "clients/javascript/test/entries.js");
    }
}

#[test]
#[ignore = "long: a variation of the behaviour `upgrades`"]
fn it_reads_plain_values_under_private_from_format_2() {
    if has_node("an upgrade in the JavaScript client") {
        run(&[], "clients/javascript/test/upgrade.js");
    }
}

#[test]
fn all_three_clients_read_each_others_confidential_values() {
    let what = "confidential values between the three clients";
    let python = crate::python::interpreter();
    let python = python.to_str().expect("a UTF-8 path");
    if has_node(what) && has(&[python, "--version"], what, "Python (./test)") {
        run(&[], "clients/javascript/test/three-clients.js");
    }
}

#[test]
fn it_finds_the_members_despite_a_faulty_one() {
    if has_node("discovery in the JavaScript client") {
        run(&[], "clients/javascript/test/discovery.js");
    }
}

#[test]
fn it_uses_tls_and_tokens() {
    if has_node("credentials in the JavaScript client") {
        run(&[], "clients/javascript/test/access.js");
    }
}

#[test]
fn its_package_installs_and_does_what_the_pages_show() {
    let what = "the package of the JavaScript client";
    if has_node(what) && has(&["npm", "--version"], what, "npm") {
        run(&[], "clients/javascript/test/package.js");
    }
}
