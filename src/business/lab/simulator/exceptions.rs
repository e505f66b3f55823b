//! Every finding that the oracles allow.
//!
//! Each exception is a limit, which is something that no design could prevent. Any other finding is
//! a fault of the product, whatever the manual says about it. Each exception has a plan in
//! `plans/exceptions` that needs it, so `./test --long` fails when it can be deleted.

use crate::findings::Fact::*;
use crate::findings::Symptom::*;
use crate::findings::{Fact, Finding, Symptom};
use crate::limits::Limit;
use crate::plan::{Slip as Mistake, Space};

struct Exception {
    name: &'static str,
    symptoms: &'static [Symptom],
    /// The finding must have at least one fact of each list.
    when: &'static [&'static [Fact]],
    limit: Limit,
}

const EXCEPTIONS: &[Exception] = &[
    Exception {
        name: "named-in-a-proposal",
        symptoms: &[Decrypted],
        when: &[
            &[Named],
            &[
                Proposal,
                Closing,
                JustKilled,
                // A retry must send what was signed, even if the record has changed since.
                Interrupted,
                // A client learns of a new key from the rejection, if its keys are still cached.
                UnacceptedIdentity,
                // Such an import writes a record that the model does not follow.
                Slip(Mistake::KeyColumn),
            ],
        ],
        limit: Limit::ReadersKeepValues,
    },
    Exception {
        name: "secret-in-a-key",
        symptoms: &[Published, SentToMember],
        when: &[
            &[Slip(Mistake::KeyColumn)],
            &[In(Space::People), In(Space::Claims)],
        ],
        limit: Limit::SecretInPublicPlace,
    },
];

pub(crate) fn names() -> Vec<&'static str> {
    EXCEPTIONS.iter().map(|exception| exception.name).collect()
}

/// Returns the name of the first exception that allows `finding`.
pub(crate) fn allowing(finding: &Finding) -> Option<&'static str> {
    let has_any = |facts: &[Fact]| facts.iter().any(|fact| finding.facts.contains(fact));
    let exception = EXCEPTIONS.iter().find(|exception| {
        exception.symptoms.contains(&finding.symptom)
            && exception.when.iter().all(|facts| has_any(facts))
    })?;
    Some(exception.name)
}

/// Returns why nothing can prevent the exception called `name`.
pub(crate) fn reason(name: &str) -> &'static str {
    let exception = EXCEPTIONS.iter().find(|exception| exception.name == name);
    let exception = exception.expect("the name comes from this list");
    exception.limit.reason()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn every_exception_has_a_plan() {
        for name in names() {
            let path = format!(
                "{}/plans/exceptions/{name}.plan",
                env!("CARGO_MANIFEST_DIR")
            );
            assert!(fs::exists(&path).unwrap(), "{path} is missing");
        }
    }
}
