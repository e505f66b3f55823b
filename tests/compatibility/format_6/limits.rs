//! Pins the limits and charges of format 6 that need too much data for a stored ledger.
//!
//! Each test asserts the numbers that the manual gives, on both sides of the boundary. The
//! fingerprints were recorded when the format was frozen.

use consortium::application::Outcome;
use consortium::application::records::Code;
use consortium_crypto::sha256;

use crate::chain::{Chain, FORMAT_5, FORMAT_6, delete, is_valid, on_prefix, part, put_text};
use crate::proposal::{Proposal, counts};

const ABSENT: u16 = 1;
const MALFORMED: u16 = 4;
const FORGET: u8 = 0x13;
const REMOVE_ACCOUNT: u8 = 0x17;
/// The definitions of totals over `s/` after their source. The field `g` names a record's group.
const SUM: &[u8] = b"\0\0\0\x01g\x01n";
const COUNT: &[u8] = b"\x01\0\0\x01g";
const HIGHEST: &[u8] = b"\x03\0\0";

fn get(chain: &mut Chain, key: &str) -> Outcome {
    chain.run("alice", on_prefix(2, key))
}

fn id_of(total: &[u8]) -> String {
    sha256(&[b"total\0", &part("s/"), total]).to_string()[..32].to_owned()
}

fn key_of(total: &[u8], group: &str) -> String {
    format!("_tables/total,{},{group}", id_of(total))
}

#[test]
fn declarations_need_format_6() {
    let proposal = Proposal::new("s/", &[]).encode(0);
    assert!(is_valid(FORMAT_6, &proposal));
    assert!(!is_valid(FORMAT_5, &proposal));
    assert_eq!(Chain::new(FORMAT_5).run("alice", proposal).code, MALFORMED);

    for unused in 0x3d..=0x3f {
        let result = Chain::new(FORMAT_6).run("alice", on_prefix(unused, "s/"));
        assert_eq!(result.code, MALFORMED);
    }
}

#[test]
fn declarations_have_their_sizes() {
    type Change = fn(&mut Proposal, usize);
    let limits: [(&str, usize, Change); 4] = [
        ("levels", 3, |proposal, n| proposal.levels = n),
        ("totals", 64, |proposal, n| proposal.totals = counts(n)),
        ("places", 12, |proposal, n| proposal.totals[0][1] = n as u8),
        ("kinds", 3, |proposal, n| {
            proposal.totals[0] = vec![n as u8, 0, 0]
        }),
    ];
    for (limit, most, change) in limits {
        for size in [most, most + 1] {
            let mut proposal = Proposal::new("s/", &[SUM]);
            change(&mut proposal, size);
            assert_eq!(
                is_valid(FORMAT_6, &proposal.encode(0)),
                size == most,
                "{limit}"
            );
        }
    }
}

#[test]
fn declarations_have_one_form_and_must_suit_their_spaces() {
    let hidden = |total| Proposal {
        is_forgettable: true,
        ..Proposal::new("s/", &[total])
    };
    assert!(is_valid(FORMAT_6, &hidden(HIGHEST).encode(0)));

    let mut misplaced = Proposal::new("s/", &[]);
    misplaced.declared_prefix = "t/".into();
    for (fault, proposal) in [
        ("hidden values", hidden(COUNT)),
        ("another space", misplaced),
        ("another source", Proposal::new("t/", &[SUM])),
        ("unsorted", Proposal::new("s/", &[COUNT, SUM])),
        ("repeated", Proposal::new("s/", &[SUM, SUM])),
        (
            "count with places",
            Proposal::new("s/", &[b"\x01\x01\0\x01g"]),
        ),
    ] {
        assert!(!is_valid(FORMAT_6, &proposal.encode(0)), "{fault}");
    }

    let empty_list = [Proposal::new("s/", &[]).encode(0), vec![0]].concat();
    assert!(!is_valid(FORMAT_6, &empty_list));
}

#[test]
fn a_proposal_reserves_prefixes_of_128_bytes() {
    for (bytes, reserved) in [(128, 1), (129, 0)] {
        let mut chain = Chain::new(FORMAT_6);
        chain.run("alice", Proposal::new(&"s".repeat(bytes), &[]).encode(0));
        let reservation = get(&mut chain, "_tables/rulebook,terms,alice").bytes;
        assert_eq!(reservation[8], reserved);
    }
}

#[test]
fn a_group_has_977_bytes_and_a_number_64_bits() {
    let mut chain = Chain::new(FORMAT_6);
    Proposal::new("s/", &[SUM, HIGHEST]).adopt(&mut chain, 0);

    let most = i64::MAX as u64;
    let group = "g".repeat(977);
    for number in [most - 1, most, most + 1] {
        let record = format!(r#"{{"g":"{group}","n":{number}}}"#);
        chain.run("bob", put_text(&format!("s/{number}"), &record));
    }
    for (key, figure) in [
        (key_of(SUM, &group), 2 * most - 1),
        (key_of(HIGHEST, ""), most),
    ] {
        assert_eq!(
            get(&mut chain, &key).bytes,
            format!(r#"{{"total":{figure}}}"#)
        );
    }

    let entries = chain.rows(b'e');
    chain.run(
        "bob",
        put_text("s/long", &format!(r#"{{"g":"{group}g","n":1}}"#)),
    );
    assert_eq!(chain.rows(b'e'), entries + 1);
}

#[test]
fn a_block_does_16_mib_of_work_for_a_new_total() {
    let mut chain = Chain::new(FORMAT_6);
    Proposal::new("s/", &[]).adopt(&mut chain, 0);
    let record = format!(r#"{{"g":"a","text":"{}"}}"#, "x".repeat(100 << 10));
    for number in 0..70 {
        chain.run("bob", put_text(&format!("s/{number:02}"), &record));
    }

    // A record costs five times its size, so a block counts eleven batches of three.
    Proposal::new("s/", &[COUNT]).adopt(&mut chain, 1);
    let progress = format!("_tables/total,incomplete,{}", id_of(COUNT));
    let total = key_of(COUNT, "a");
    let reads = [on_prefix(2, &progress), on_prefix(2, &total)];
    let results = chain.block("alice", [reads, [delete("s/00"), delete("s/69")]].concat());
    assert_eq!(results[0].bytes, "counting s/33");
    assert_eq!(results[1].code, Code::Reserved as u16);

    chain.succeed();
    assert_eq!(get(&mut chain, &total).bytes, r#"{"total":68}"#);
    Proposal::new("s/", &[]).adopt(&mut chain, 2);
    assert_eq!(get(&mut chain, &total).code, ABSENT);
    chain.has_fingerprint("d4a9e94bea655abc8f3043037e55b669");
}

#[test]
fn a_write_and_a_removal_under_64_totals_have_their_work_and_charges() {
    let mut chain = Chain::new(FORMAT_6);
    let mut proposal = Proposal::new("s/", &[]);
    proposal.totals = counts(64);
    proposal.adopt(&mut chain, 0);

    let entries = chain.rows(b'e');
    for group in ["a", "b"] {
        let fields = Vec::from_iter((0..64).map(|number| format!(r#""{number:02}":"{group}""#)));
        chain.run(
            "stranger",
            put_text("s/1", &format!("{{{}}}", fields.join(","))),
        );
        assert_eq!(chain.rows(b'e'), entries + 1 + 64);
    }

    assert_eq!(chain.run("vote", on_prefix(REMOVE_ACCOUNT, "")).code, 0);
    assert_eq!(chain.rows(b'e'), entries);
    chain.has_fingerprint("f4e1457d50348bef02dce75add50b229");
}

#[test]
fn an_erasure_has_its_work_and_outlasts_its_ledger() {
    let mut chain = Chain::new(FORMAT_6);
    let mut proposal = Proposal::new("s/", &[]);
    proposal.is_forgettable = true;
    proposal.adopt(&mut chain, 0);

    let write = put_text("s/1", &format!("forgettable:{}", "5a".repeat(32)));
    assert_eq!(chain.run("stranger", write.clone()).code, 0);
    assert_eq!(chain.run("alice", on_prefix(FORGET, "s/1")).code, 0);
    assert_eq!(chain.run("vote", on_prefix(REMOVE_ACCOUNT, "")).code, 0);

    chain.succeed();
    assert_eq!(chain.run("bob", write).code, Code::Erased as u16);
    chain.has_fingerprint("71a356d39ead7a95714f69025c3b0fbd");
}
