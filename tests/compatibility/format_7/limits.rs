//! Pins the limits and charges of format 7 that need too much data for a stored ledger.

use std::sync::Arc;

use consortium::application::records::Code;
use consortium_membership::register::{PARTNER_INVITATIONS_MAX, PARTNER_KEYS_MAX, PARTNERS_MAX};
use consortium_rules::Revision::{Fourth, Third};
use serde_json::json;

use crate::chain::{Chain, FORMAT_6, FORMAT_7, encode, is_valid, on_prefix, part, put_text};
use crate::operands::check;
use crate::proposal::{Proposal, counts};

const FULL: u16 = 3;
const CLOSE: u8 = 0x30;
const ADVANCE_CLOSING: u8 = 0x3f;
/// The definition of a count of the lines `l` by the field `g`, for each month of the date `d`.
const LINES: &[u8] = b"\x04\0\0\x01g\0\x01\x01l\x01\x01d\0";

/// Returns a chain with the space `s/`, whose rule lets every write pass without evaluating `rule`.
fn with_rule(rule: &str) -> Chain {
    let rule = json!({"message": "r", "expression": format!("true || {rule}")});
    let space = json!({"prefix": "s/", "writers": ["alice"], "rules": [rule]});

    let mut chain = Chain::new(FORMAT_7);
    let created = chain.run("alice", encode(json!({"create_space": space})));
    assert_eq!(created.code, 0);
    chain
}

/// Writes `record` under `s/a/`, and returns the result code of closing that prefix.
fn close_with(mut chain: Chain, record: &str) -> u16 {
    assert_eq!(chain.run("alice", put_text("s/a/1", record)).code, 0);
    chain.run("alice", on_prefix(CLOSE, "s/a/")).code
}

fn padded(text: &str, bytes: usize) -> String {
    format!("{text}{}", " ".repeat(bytes - text.len()))
}

#[test]
fn advancing_a_closing_is_the_only_new_operation() {
    for tag in 0x3d..=0x40 {
        let operation = [on_prefix(tag, "s/"), vec![0]].concat();
        assert_eq!(is_valid(FORMAT_7, &operation), tag == ADVANCE_CLOSING);
        assert!(!is_valid(FORMAT_6, &operation));
    }
}

#[test]
fn partners_have_their_limits() {
    assert_eq!(
        (PARTNERS_MAX, PARTNER_KEYS_MAX, PARTNER_INVITATIONS_MAX),
        (8192, 16_384, 128)
    );
}

#[test]
fn asking_for_a_company_takes_four_steps_more_than_for_a_signer() {
    let name = "n".repeat(64);
    let call = |revision, function| check(revision, &format!("{function}('{name}')"), "1");

    let (_, steps) = call(Fourth, "signed");
    assert_eq!(call(Fourth, "company"), (String::new(), steps + 4));
    assert_eq!(call(Third, "company").0, "does not compile");
}

#[test]
fn a_cell_has_two_fields_and_counts_of_references_are_not_among_the_64_totals() {
    let cells = |fields: u8| {
        let names = b"\x01f".repeat(fields.into());
        [&b"\x04\0\0\x01g\0\0\0"[..], &[fields], &names].concat()
    };
    let references = [&b"\x05\0\0"[..], &part("s/"), b"\x01g"].concat();

    for (others, fields, is_allowed) in [(63, 2, true), (63, 3, false), (64, 2, false)] {
        let mut proposal = Proposal::new("s/", &[]);
        proposal.totals = counts(others);
        proposal.totals.extend([cells(fields), references.clone()]);
        assert_eq!(is_valid(FORMAT_7, &proposal.encode(0)), is_allowed);
    }
}

#[test]
fn a_total_with_cells_charges_for_a_record_and_for_up_to_256_lines() {
    let work = |total: &[u8], braces: usize, bytes: usize| {
        let mut chain = Chain::new(FORMAT_7);
        Proposal::new("s/", &[total]).adopt(&mut chain, 0);
        chain.block("alice", []);

        let record = padded(&"{".repeat(braces), bytes);
        assert_eq!(chain.run("bob", put_text("s/1", &record)).code, 0);
        chain.records.counted_work()
    };

    // A line can change the entry of its year and that of all years.
    let least = work(LINES, 0, 300);
    assert_eq!(work(LINES, 257, 300), least + 256 * 2 * 512);

    let count = &counts(1)[0];
    let for_any_total = work(count, 0, 400) - work(count, 0, 300);
    assert_eq!(work(LINES, 0, 400), least + for_any_total + 4 * 100);
}

#[test]
fn a_closing_waits_for_at_most_1536_companies() {
    for (partners, code) in [(1535, 0), (1536, FULL)] {
        let mut chain = with_rule("new.all(name, signed(name))");
        let names = Vec::from_iter((0..partners).map(|number| format!("p{number:04}")));
        for name in &names {
            Arc::make_mut(&mut chain.partners).set(name, "bob");
        }
        assert_eq!(close_with(chain, &json!(names).to_string()), code);
    }
}

#[test]
fn the_search_in_a_large_record_has_2_to_the_19_steps() {
    // With n elements, it takes 3 n² + 6 n steps, and about 3,240 more.
    for (elements, code) in [(415, 0), (416, Code::Unmet as u16)] {
        let chain = with_rule("new.all(a, new.all(b, signed('bob')))");
        let record = padded(&json!(vec![0; elements]).to_string(), 100_000);
        assert_eq!(close_with(chain, &record), code);
    }
}

#[test]
fn the_search_in_a_record_reads_512_kib_of_others() {
    let keys = ["s/1", "s/2", "s/3", "s/4", "s/5"];
    for (bytes, code) in [(100_000, 0), (105_000, Code::Unmet as u16)] {
        let mut chain = with_rule("new.all(other, signed(get(other)))");
        for key in keys {
            chain.run("alice", put_text(key, &padded("0", bytes)));
        }
        assert_eq!(close_with(chain, &json!(keys).to_string()), code);
    }
}
