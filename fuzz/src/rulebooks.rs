//! Fuzzes the text of a rulebook, which one member proposes and the others' programs read.

use consortium_rulebook::{ExportError, Rulebook, Space, export};
use consortium_rules::RuleSet;

use crate::budget::{Allowance, Budget, Cost};
use crate::{Run, Target};

/// The fuzz target that parses, checks and exports rulebooks.
pub const RULEBOOKS: Target = Target {
    name: "rulebooks",
    budget: Budget {
        per_byte: Cost {
            time_ns: COMPILATIONS * Budget::PARSER.per_byte.time_ns,
            ..Budget::PARSER.per_byte
        },
        ..Budget::PARSER
    },
    seeds,
    body,
};

/// A valid text is compiled once as it is, once with other line endings, and at least four times
/// by the two exports.
const COMPILATIONS: u64 = 6;
/// As in the target `rules`, each TOML table needs the memory of five input bytes.
const BYTES_PER_TABLE: u64 = 5;
/// A pattern can repeat a program of up to 16 KiB, and a few bytes can declare hundreds of bytes of
/// rules. The limits of a rulebook bound both.
const BYTES_PER_GROUP_OR_FIELD: u64 = 256;
/// The constants of a space's rules, and each of its test cases, can use the steps of one write.
const BYTES_PER_EVALUATION: u64 = 8 << 10;

fn body(input: &[u8]) -> Run {
    let count = |wanted: &[u8]| input.iter().filter(|byte| wanted.contains(byte)).count() as u64;
    let mut generated_bytes =
        BYTES_PER_TABLE * count(b".{") + BYTES_PER_GROUP_OR_FIELD * count(b"(=");

    let text = String::from_utf8_lossy(input);
    let parsed = Rulebook::parse(&text);
    match &parsed {
        Ok(rulebook) => {
            let report = rulebook.check();
            let evaluations = rulebook.spaces().len() + report.passed + report.failures.len();
            generated_bytes += BYTES_PER_EVALUATION * evaluations as u64;
            check_stored_form(&text, rulebook);
            check_export(&text, rulebook);
        }
        Err(error) => assert!(error.line <= text.matches('\n').count() + 1),
    }

    Run {
        is_accepted: parsed.is_ok_and(|rulebook| !rulebook.spaces().is_empty()),
        allowance: Allowance {
            generated_bytes,
            ..Allowance::default()
        },
    }
}

fn check_stored_form(text: &str, rulebook: &Rulebook) {
    let windows = text.replace("\r\n", "\n").replace('\n', "\r\n");
    if windows.len() > consortium_rulebook::TEXT_BYTES_MAX {
        return;
    }

    let same = Rulebook::parse(&windows).expect("line endings must not matter");
    for (space, other) in rulebook.spaces().iter().zip(same.spaces()) {
        let set = &space.rule_set;
        let stored = RuleSet::from_large_bytes(&set.to_bytes(), set.revision());
        assert_eq!(stored.as_ref(), Some(&other.rule_set));
    }
}

/// Exports a ledger with the rulebook's spaces, both with and without the rulebook's text.
fn check_export(text: &str, rulebook: &Rulebook) {
    let terms = Vec::from_iter(rulebook.spaces().iter().map(Space::terms));
    export(text, &terms).expect("a rulebook must describe its own spaces");

    if rulebook
        .spaces()
        .iter()
        .all(|space| space.totals.is_empty())
    {
        let from_nothing = export("", &terms);
        assert!(!matches!(from_nothing, Err(ExportError::Inexact { .. })));
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let packs = include_bytes!("../../src/business/rulebook/tests/packs.toml");
    let everything = include_bytes!("../../src/business/rulebook/tests/everything.toml");
    let inline = b"spaces = { a = { owner = 'a' }, b = { owner = 'b', fields.x = 'member' } }";
    let computing = include_bytes!("../../examples/construction/rulebook.toml");
    vec![
        packs.to_vec(),
        everything.to_vec(),
        inline.to_vec(),
        computing.to_vec(),
    ]
}
