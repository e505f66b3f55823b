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
    /// The finding must have none of these facts.
    unless: &'static [Fact],
    reason: Reason,
}

enum Reason {
    /// The page in `docs`, and its sentence.
    Limit(&'static str, &'static str),
    /// The cause.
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
        unless: &[],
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
        unless: &[],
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
        unless: &[],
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
        unless: &[],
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
        unless: &[],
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
        unless: &[],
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
        unless: &[],
        reason: Reason::Limit(
            "use/desk.md",
            "The desk stops looking two hours after the write",
        ),
    },
    Exception {
        name: "space-name-as-prefix",
        symptoms: &[Published, SentToMember],
        when: &[&[Slip(Mistake::SpaceName)]],
        unless: &[SecondEdition],
        reason: Reason::Fault(
            "a key outside every space counts as public, even if it begins with the name of a \
             protected space.",
        ),
    },
    Exception {
        name: "short-prefix",
        symptoms: &[Published, SentToMember],
        when: &[&[Slip(Mistake::ShortPrefix)]],
        unless: &[SecondEdition],
        reason: Reason::Limit(
            "use/older-ledgers.md",
            "Other mistakes are not noticed, such as two wrong letters",
        ),
    },
    Exception {
        name: "write-before-own-approval",
        symptoms: &[Published],
        when: &[&[OnlyProposed]],
        unless: &[SecondEdition, ApprovedByWriter],
        reason: Reason::Limit(
            "use/older-ledgers.md",
            "do not load data before the last approval.",
        ),
    },
    Exception {
        name: "early-write-with-mistyped-prefix",
        symptoms: &[Published],
        when: &[&[OnlyProposed], &[Slip(Mistake::CapitalPrefix)]],
        unless: &[SecondEdition],
        reason: Reason::Limit(
            "use/older-ledgers.md",
            "Nothing notices a mistyped prefix of a space that does not exist yet.",
        ),
    },
    Exception {
        name: "early-write-reaches-a-member",
        symptoms: &[SentToMember],
        when: &[&[OnlyProposed]],
        unless: &[SecondEdition],
        reason: Reason::Limit(
            "use/older-ledgers.md",
            "Until a rulebook is in effect, clients send its private fields and forgettable \
             values as plain text",
        ),
    },
    Exception {
        name: "write-to-a-removed-space",
        symptoms: &[Published, SentToMember],
        when: &[&[Retired], &[OwnerRemoved]],
        unless: &[SecondEdition],
        reason: Reason::Limit(
            "use/older-ledgers.md",
            "Forgettable values and private fields are also plain after their space has left the \
             rulebook and has been removed, so stop all writers first.",
        ),
    },
    Exception {
        name: "stranger-gives-first-value",
        symptoms: &[StrangerWrote],
        when: &[&[NewRecord]],
        unless: &[SecondEdition],
        reason: Reason::Limit(
            "use/older-ledgers.md",
            "Any writer can give a private field its first value",
        ),
    },
    Exception {
        name: "erasure-unlocks-fixed-field",
        symptoms: &[FixedFieldChanged],
        when: &[&[Erased]],
        unless: &[SecondEdition],
        reason: Reason::Limit("use/older-ledgers.md", "an erasure unlocks a fixed field"),
    },
    Exception {
        name: "fixed-value-in-an-erasable-part",
        symptoms: &[FixedFieldChanged],
        when: &[&[Erased], &[Erasable], &[RulebookChanged]],
        unless: &[],
        reason: Reason::Limit(
            "use/spaces.md",
            "Until then, a reader can erase the value and write another.",
        ),
    },
    Exception {
        name: "loss-unlocks-fixed-field",
        symptoms: &[FixedFieldChanged],
        when: &[&[WasMissing, MayBeRemoved]],
        unless: &[],
        reason: Reason::Limit(
            "reference/private-fields.md",
            "Refuse to sign, unless that is an earlier value of the same record.",
        ),
    },
    Exception {
        name: "old-file-after-removal",
        symptoms: &[Returned],
        when: &[
            &[WrittenBack, Repeated],
            &[Via(Interface::Import)],
            &[DataRemoved],
        ],
        unless: &[SecondEdition],
        reason: Reason::Limit(
            "use/older-ledgers.md",
            "This protection ends if `quota remove-data` removes the erased versions.",
        ),
    },
    Exception {
        name: "version-outlasts-erasure",
        symptoms: &[Returned],
        when: &[&[WrittenBack], &[In(Space::People), In(Space::Claims)]],
        unless: &[SecondEdition, Via(Interface::Import), Via(Interface::Desk)],
        reason: Reason::Limit(
            "use/older-ledgers.md",
            "It keeps its version, so a condition on that does not stop a program from writing \
             back what it read before.",
        ),
    },
    Exception {
        name: "agreement-undoes-erasure",
        symptoms: &[Returned],
        when: &[&[Proposal], &[Put], &[In(Space::Claims)]],
        unless: &[SecondEdition, Via(Interface::Desk)],
        reason: Reason::Limit(
            "use/older-ledgers.md",
            "In a confidential space, terms that `put` the key without requiring a version \
             restore the record when they are accepted.",
        ),
    },
    Exception {
        name: "new-key-cannot-read-removed-book",
        symptoms: &[CopyLacks],
        when: &[
            &[Closing],
            &[KeyReplaced],
            &[DataRemoved],
            &[In(Space::Packs)],
        ],
        unless: &[],
        reason: Reason::Fault(
            "below format 6, a vote removes the grants of a key that is newer than a book, even \
             if no archive job has added them to the book yet.",
        ),
    },
    Exception {
        name: "key-of-another-space",
        symptoms: &[Published, SentToMember],
        when: &[
            &[Slip(Mistake::OtherSpace)],
            &[
                Set,
                // Only the fields of the rulebook in effect can be recognised.
                Retired,
                In(Space::People),
                In(Space::Claims),
                Via(Interface::Python),
                Via(Interface::JavaScript),
                Via(Interface::Sql),
            ],
        ],
        unless: &[SecondEdition],
        reason: Reason::Fault(
            "a client sends a value that its key's space does not declare, unless it recognises \
             a whole record with private fields. Only the Rust client does that.",
        ),
    },
    Exception {
        name: "space-removed-with-its-owner",
        symptoms: &[Stuck],
        when: &[
            &[OwnerRemoved],
            &[In(Space::Claims), In(Space::Stock), NoPrivateFields],
            // Edition 1 takes public values outside every space.
            &[In(Space::Claims), SecondEdition],
        ],
        unless: &[],
        reason: Reason::Limit(
            "operate/quotas.md",
            "A space that it owns or pays for | The space is removed.",
        ),
    },
    Exception {
        name: "document-removed-with-its-uploader",
        symptoms: &[FileLost],
        when: &[&[DataRemoved]],
        unless: &[],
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
        unless: &[],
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
            && !has_any(exception.unless)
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
