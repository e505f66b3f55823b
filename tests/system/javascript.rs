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
        run(&[], "clients/javascript/test/disclosures.js");
    }
}

#[test]
fn its_verifier_accepts_real_proofs_and_no_changed_one() {
    if has_node("proofs in JavaScript") {
        run(&[], "clients/javascript/test/proofs.js");
    }
}

#[test]
fn it_counts_only_valid_attestations() {
    if has_node("attestations in JavaScript") {
        run(&[], "clients/javascript/test/attestations.js");
    }
}

#[test]
fn it_fetches_each_past_committee_once() {
    if has_node("views in the JavaScript client") {
        run(&[], "clients/javascript/test/views.js");
    }
}

#[test]
fn it_writes_reads_and_follows_real_members() {
    if has_node("the JavaScript client") {
        run(&[], "clients/javascript/test/client.js");
    }
}

#[test]
fn it_uses_the_same_calls_for_entries_in_every_kind_of_space() {
    if has_node("entries in the JavaScript client") {
        run(&[], "clients/javascript/test/entries.js");
    }
}

#[test]
fn it_uses_private_fields_computed_fields_and_totals() {
    if has_node("rulebooks in the JavaScript client") {
        run(&[], "clients/javascript/test/rulebooks.js");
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
