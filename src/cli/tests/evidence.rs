//! Evidence of a later view is judged by that view, or by nothing.

use std::path::PathBuf;

use consortium_blocks::Step;
use consortium_blocks::evidence::Evidence;
use consortium_blocks::testing::{Builder, full_genesis};
use consortium_committee::{Height, Regency, Voter};
use consortium_crypto::Digest;
use serde_json::json;

use crate::commands::verify::evidence::verify;
use crate::shell::failure::{Exit, Failure};
use crate::tests::{parse, words};

/// Two WRITEs of seat 1 for one place in the newest view.
fn evidence(builder: &Builder) -> String {
    let vote = |byte: u8| {
        let mut voter = Voter::new(&builder.view, builder.keys[1].clone()).expect("a seat");
        let vote = voter.write(Regency(0), Height(100), Digest([byte; 32]));
        vote.expect("a first vote").1.into_inner()
    };
    hex::encode(Evidence::Votes(vote(1), vote(2)).to_bytes())
}

/// Judges a file of what a member keeps, as `faults -o json` prints it.
fn judged(evidence: &str, views: &[Step]) -> Result<(), Failure> {
    let document = json!({"members": [
        {"faults": [{"evidence": evidence}], "views": views},
    ]});
    judged_file(document.to_string().as_bytes())
}

fn judged_file(bytes: &[u8]) -> Result<(), Failure> {
    let folder = tempfile::tempdir().expect("a folder");
    let path: PathBuf = folder.path().join("evidence.json");
    std::fs::write(&path, bytes).expect("ours");
    let common = parse(words("verify")).expect("a command").common;
    verify(&common, &path, &full_genesis())
}

#[track_caller]
fn refused(judged: Result<(), Failure>, what: &str) {
    let failure = judged.expect_err("it proves nothing");
    assert_eq!(failure.exit, Exit::Violation);
    assert!(failure.what.contains(what), "{}", failure.what);
}

#[test]
fn evidence_of_any_view_convicts_with_the_steps_to_it() {
    let genesis = full_genesis();
    for views in 0..3 {
        let builder = Builder::rotated(&genesis, views);
        let judged = judged(&evidence(&builder), &builder.steps);
        assert!(judged.is_ok(), "view {views}: {judged:?}");
    }
}

#[test]
fn evidence_convicts_however_it_was_saved() {
    let digits = evidence(&Builder::rotated(&full_genesis(), 0));
    let lines: Vec<&str> = digits
        .as_bytes()
        .chunks(76)
        .map(|line| std::str::from_utf8(line).expect("digits"))
        .collect();
    let document = json!({"evidence": digits}).to_string();
    for text in [digits.clone(), lines.join("\r\n"), document.clone()] {
        let wide = text.encode_utf16().flat_map(u16::to_le_bytes);
        for bytes in [
            text.clone().into_bytes(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [0xff, 0xfe].into_iter().chain(wide).collect(),
        ] {
            judged_file(&bytes).expect("it convicts");
        }
    }
    refused(judged_file(&document.as_bytes()[..40]), "EOF while parsing");
    refused(judged_file(b"caf\xe9"), "save it as UTF-8");
    refused(judged_file(b"\r\n"), "the file is empty");
}

#[test]
fn evidence_of_a_view_that_the_file_does_not_prove_convicts_nobody() {
    let builder = Builder::rotated(&full_genesis(), 2);
    let evidence = evidence(&builder);
    let missing = "the evidence is from view 2, but the view chain in the file ends at view";
    refused(judged(&evidence, &[]), missing);
    refused(judged(&evidence, &builder.steps[..1]), missing);
    let mut forged = builder.steps.clone();
    forged[1].certificate.signatures.swap(0, 1);
    refused(
        judged(&evidence, &forged),
        "view 2: its certificate: a signature is invalid",
    );
}
