//! Every finding that the oracles allow.
//!
//! A limit has the manual's sentence that admits it. A fault has no such sentence, and stays here
//! only until its cause is removed. Each exception has a plan in `plans/exceptions` that needs it,
//! so `./test --long` fails when it can be deleted.

use crate::findings::Fact::*;
use crate::findings::Symptom::*;
use crate::findings::{Fact, Finding, Symptom};
use crate::plan::{Program, Slip as Mistake, Space, Via as Interface};

struct Exception {
    name: &'static str,
    symptoms: &'static [Symptom],
    /// The finding must have at least one fact of each list.
    when: &'static [&'static [Fact]],
    reason: Reason,
}

enum Reason {
    /// The page in `docs`, and its sentence.
    Limit(&'static str, &'static str),
    /// The cause.
    #[expect(dead_code, reason = "no fault is known at present")]
    Fault(&'static str),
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
        reason: Reason::Limit(
            "use/private-fields.md",
            "The companies that a write or an agreement names can decrypt it even if it is \
             rejected, because it stays in its block.",
        ),
    },
    Exception {
        name: "interrupted-upload",
        symptoms: &[ValueLost],
        when: &[&[JustKilled], &[Erasable]],
        reason: Reason::Limit(
            "use/forgetting.md",
            "If the client is interrupted in between, no member has the value, so run the same \
             put again with the same `--id`.",
        ),
    },
    Exception {
        name: "added-reader-misses-a-value",
        symptoms: &[ValueLost],
        when: &[&[AddedReader], &[Erased, PartlyUnseen], &[RulebookChanged]],
        reason: Reason::Limit(
            "use/spaces.md",
            "An unchanged value is not passed on while another field with the same readers is \
             erased, or is hidden from the writer.",
        ),
    },
    Exception {
        name: "late-retry-by-a-new-key",
        symptoms: &[ExecutedTwice, EffectDenied],
        when: &[&[Repeated], &[KeyReplaced, IdentityReplaced], &[DaysPassed]],
        reason: Reason::Limit(
            "use/clients.md",
            "After 24 hours, a retry that is signed again may execute again",
        ),
    },
    Exception {
        name: "late-retry-after-a-restore",
        symptoms: &[ExecutedTwice, EffectDenied],
        when: &[
            &[Repeated],
            &[Restored],
            &[DaysPassed],
            // A desk that still has its journal must recognise the request.
            &[Via(Interface::Library), Via(Interface::Command), DeskLost],
        ],
        reason: Reason::Limit(
            "use/clients.md",
            "It counts as a new write, so it may also be refused although the first attempt has \
             succeeded.",
        ),
    },
    Exception {
        name: "follower-misses-late-upload",
        symptoms: &[CopyLacks],
        when: &[&[Fact::Copy(Program::Follower)], &[WasMissing]],
        reason: Reason::Limit(
            "use/entries.md",
            "If a value is uploaded more than a few seconds late, the follower gives it as \
             unreadable and does not report its arrival.",
        ),
    },
    Exception {
        name: "desk-misses-late-upload",
        symptoms: &[CopyLacks],
        when: &[&[Fact::Copy(Program::Desk)], &[WasMissing], &[DaysPassed]],
        reason: Reason::Limit(
            "use/desk.md",
            "The desk stops looking two hours after the write",
        ),
    },
    Exception {
        name: "fixed-value-in-an-erasable-part",
        symptoms: &[FixedFieldChanged],
        when: &[&[Erased], &[Erasable], &[RulebookChanged]],
        reason: Reason::Limit(
            "use/spaces.md",
            "Until then, a reader can erase the value and write another.",
        ),
    },
    Exception {
        name: "loss-unlocks-fixed-field",
        symptoms: &[FixedFieldChanged],
        when: &[&[WasMissing, MayBeRemoved]],
        reason: Reason::Limit(
            "reference/private-fields.md",
            "Refuse to sign, unless that is an earlier value of the same record.",
        ),
    },
    Exception {
        name: "space-removed-with-its-owner",
        symptoms: &[Stuck],
        when: &[
            &[OwnerRemoved],
            &[In(Space::Claims), In(Space::Stock), NoPrivateFields],
        ],
        reason: Reason::Limit(
            "operate/quotas.md",
            "A space that it owns or pays for | The space is removed.",
        ),
    },
    Exception {
        name: "document-removed-with-its-uploader",
        symptoms: &[FileLost],
        when: &[&[DataRemoved]],
        reason: Reason::Limit(
            "operate/quotas.md",
            "A record that stays loses the documents and private fields that the account has \
             stored",
        ),
    },
    Exception {
        name: "secret-in-a-key",
        symptoms: &[Published, SentToMember],
        when: &[
            &[Slip(Mistake::KeyColumn)],
            &[In(Space::People), In(Space::Claims)],
        ],
        reason: Reason::Limit("use/forgetting.md", "do not put personal data in a key."),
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
pub(crate) fn reason(name: &str) -> String {
    let exception = EXCEPTIONS.iter().find(|exception| exception.name == name);
    match exception.expect("the name comes from this list").reason {
        Reason::Limit(page, sentence) => format!("docs/{page} says: {sentence}"),
        Reason::Fault(cause) => format!("This is a known fault: {cause}"),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::REPOSITORY;

    #[test]
    fn the_manual_has_the_sentence_of_every_limit() {
        for exception in EXCEPTIONS {
            if let Reason::Limit(page, sentence) = exception.reason {
                let text = fs::read_to_string(format!("{REPOSITORY}/docs/{page}")).unwrap();
                let text = Vec::from_iter(text.split_whitespace())
                    .join(" ")
                    .replace("**", "");
                assert!(text.contains(sentence), "{page} lacks: {sentence}");
            }
        }
    }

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
