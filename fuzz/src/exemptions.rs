//! Fuzzes the entries of `NO_PROXY`. The input is an entry, a space and a host.

// The type is private to its crate, and needs only the standard library.
#[path = "../../src/base/outbound/exemption.rs"]
mod exemption;

use self::exemption::Exemption;
use crate::budget::Budget;
use crate::{Run, Target};

const SEEDS: [&str; 6] = [
    ".example.org:443 a.example.org",
    "10.*.0.* 10.1.0.2",
    "169.254/16 169.254.0.1",
    "[fd00::]/8 [fd00::1]",
    "<local> archive",
    "*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*b aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
];

/// The fuzz target that asks whether an entry of `NO_PROXY` covers a host.
pub const EXEMPTIONS: Target = Target {
    name: "exemptions",
    budget: Budget::PARSER,
    seeds: || SEEDS.map(Vec::from).into(),
    body,
};

fn body(input: &[u8]) -> Run {
    let text = String::from_utf8_lossy(input);
    let (entry, host) = text.split_once(' ').unwrap_or((&text, ""));
    let Some(exemption) = Exemption::parse(entry) else {
        return Run::accepted_if(false);
    };

    let is_covered = exemption.covers(host, 443);
    let capitals = host.to_ascii_uppercase();
    assert_eq!(exemption.covers(&capitals, 443), is_covered);

    if entry.contains('*') && !entry.contains(':') {
        let example = entry.replace('*', "a");
        assert!(exemption.covers(&example, 443), "{example}");
    }
    Run::accepted_if(true)
}
