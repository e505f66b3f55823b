//! Every finding that the oracles allow.
//!
//! A limit is something that no design could prevent. Every other exception is a fault of the
//! product, whatever the manual says about it, and stays here only until its cause is removed. Each
//! exception has a plan in `plans/exceptions` that needs it, so `./test --long` fails when it can
//! be deleted.

use std::fmt;

use crate::findings::Fact::*;
use crate::findings::Symptom::*;
use crate::findings::{Fact, Finding, Symptom};
use crate::limits::Limit;
use crate::plan::{Slip as Mistake, Space, Via as Interface};

struct Exception {
    name: &'static str,
    symptoms: &'static [Symptom],
    /// The finding must have at least one fact of each list.
    when: &'static [&'static [Fact]],
    reason: Reason,
}

/// Why an exception exists.
#[derive(Clone, Copy)]
pub(crate) enum Reason {
    Limit(Limit),
    Fault {
        cause: &'static str,
        /// The change that will remove the cause.
        remedy: &'static str,
    },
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
        reason: Reason::Limit(Limit::ReadersKeepValues),
    },
    Exception {
        name: "desk-plans-with-a-replaced-rulebook",
        symptoms: &[ValidRefused],
        when: &[&[Via(Interface::Desk)], &[JustRevised]],
        reason: Reason::Fault {
            cause: "A desk plans a write with the rulebook of its copy, which may just have been \
                    replaced, and the client then refuses the plan.",
            remedy: "The desk confirms its rulebook before each write, which costs a round trip.",
        },
    },
    Exception {
        name: "secret-in-a-key",
        symptoms: &[Published, SentToMember],
        when: &[
            &[Slip(Mistake::KeyColumn)],
            &[In(Space::People), In(Space::Claims)],
        ],
        reason: Reason::Limit(Limit::SecretInPublicPlace),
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

/// Returns why the exception called `name` exists.
pub(crate) fn reason(name: &str) -> Reason {
    let exception = EXCEPTIONS.iter().find(|exception| exception.name == name);
    exception.expect("the name comes from this list").reason
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Limit(limit) => write!(f, "Nothing can prevent this. {}", limit.reason()),
            Self::Fault { cause, remedy } => {
                write!(f, "This is a known fault. {cause} The remedy: {remedy}")
            }
        }
    }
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
