//! Turns the errors of confidential spaces into failures with a next step.

pub(crate) use consortium_cli::shell::next_step::prefix_word as word;

use std::path::Path;

use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{NextStep, for_partner, next, on_ledger, on_member};
use consortium_cli::shell::terminal;
use consortium_client::confidential::ConfidentialError;
use consortium_datadir::shell_quoting;
use consortium_records::Who;

use crate::shared::explain::Explain;
use crate::shared::private_fields::in_words;

pub(crate) fn name(who: &Who) -> String {
    shell_quoting::word(Path::new(&who.to_string()))
}

impl<E: Into<Failure> + std::fmt::Display> Explain for ConfidentialError<E> {
    fn explain(self) -> Failure {
        explain(self, None)
    }
}

fn error_name<E>(error: &ConfidentialError<E>) -> ErrorName {
    match error {
        ConfidentialError::NoSpace { .. } => ErrorName::NoConfidentialSpace,
        ConfidentialError::NotReader { .. } => ErrorName::NotAReader,
        ConfidentialError::NoGrant { .. } => ErrorName::NoGrant,
        ConfidentialError::BadGrant { .. } => ErrorName::InvalidGrant,
        ConfidentialError::OtherLedger { .. } => ErrorName::OtherLedger,
        ConfidentialError::Unreadable { .. } => ErrorName::CannotDecrypt,
        ConfidentialError::Unnamed { .. } => ErrorName::HiddenName,
        ConfidentialError::UnknownName { .. } => ErrorName::UnknownName,
        ConfidentialError::NoReadingKey { .. } => ErrorName::NoReadingKey,
        ConfidentialError::UnsignedReadingKey { .. } => ErrorName::UnsignedReadingKey,
        ConfidentialError::OtherKey { .. } => ErrorName::KeyMismatch,
        ConfidentialError::Forgotten { .. } => ErrorName::Forgotten,
        ConfidentialError::Unavailable { .. } => ErrorName::ValueUnavailable,
        ConfidentialError::RevokedReader { .. } => ErrorName::ReaderRevoked,
        ConfidentialError::Changed { .. } | ConfidentialError::RolledBack { .. } => {
            ErrorName::ReadersChanged
        }
        ConfidentialError::NotDeclared { .. } => ErrorName::ReaderNotDeclared,
        ConfidentialError::NotAdmitted { .. } => ErrorName::CompanyNotAdmitted,
        ConfidentialError::Absent { .. } => ErrorName::Absent,
        ConfidentialError::Client(_) | ConfidentialError::Invalid { .. } | _ => {
            ErrorName::InvalidOperation
        }
    }
}

/// Explains an error about the space of some private fields without naming that space.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other errors name no space"
)]
fn of_field_space<E>(error: &ConfidentialError<E>) -> Option<Failure> {
    let declare = || {
        next![
            "if this key's company is one of their readers, its operator must run ",
            on_member("client readers --add NAME"),
        ]
    };

    let (what, next) = match error {
        ConfidentialError::NotReader { prefix } | ConfidentialError::NoGrant { prefix, .. } => (
            format!("this key cannot read {}", in_words(prefix)?),
            declare(),
        ),
        ConfidentialError::BadGrant { prefix, .. } => (
            format!("the secret for {} does not open", in_words(prefix)?),
            "ask their writer to write the record again".into(),
        ),
        ConfidentialError::RevokedReader { prefix, who } => (
            format!(
                "{who} can read {}, but its key has lost its name",
                in_words(prefix)?
            ),
            "repeat the command, which removes that key".into(),
        ),
        ConfidentialError::Changed { prefix, what } => (
            format!(
                "the readers of {} have changed unexpectedly: {what}",
                in_words(prefix)?
            ),
            next![
                "if a company has replaced its identity key, get the new one from it, outside the \
                 ledger, and run ",
                on_ledger("client accept MEMBER KEY"),
            ],
        ),
        _ => return None,
    };
    Some(Failure::refused(
        error_name(error),
        terminal::line(&what),
        next,
    ))
}

/// Converts `error`. `signer` is the name that the user gave for the key, if any.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only some errors and readers have specific advice"
)]
pub(crate) fn explain<E>(error: ConfidentialError<E>, signer: Option<&str>) -> Failure
where
    E: Into<Failure> + std::fmt::Display,
{
    let change = |prefix: &[u8], options: &str| {
        for_partner(format!("space change {} {options}", word(prefix)))
    };
    let readers = |prefix: &[u8]| on_ledger(format!("space readers {}", word(prefix)));

    if let Some(failure) = of_field_space(&error) {
        return failure;
    }

    let failure_name = error_name(&error);
    let mut what = error.to_string();
    let next: NextStep = match error {
        ConfidentialError::Client(error) => return error.into(),
        ConfidentialError::NoSpace { .. } => next![
            "check the prefix with ",
            on_ledger("space show _private/"),
            ", or add the space to the rulebook. Without one, use ",
            on_ledger("space create PREFIX --readers WHO --writers WHO"),
        ],
        ConfidentialError::NotReader { prefix } => {
            if let Some(signer) = signer {
                what = format!("{signer} is not a reader of this space");
            }
            next![
                "name a reader with --as MEMBER or --key NAME. See who may read with ",
                readers(&prefix),
                ". If a reader's key was replaced, the owner must run `consortium client accept`",
            ]
        }
        ConfidentialError::NoGrant { prefix, .. } => next![
            "ask a writer to write the value again, or the owner to give access to the past with ",
            change(&prefix, "--add-readers WHO"),
        ],
        ConfidentialError::BadGrant { prefix, .. } => next![
            "ask the owner to run ",
            change(&prefix, "--new-epoch"),
            ", and the writers to write the values again",
        ],
        ConfidentialError::OtherLedger { .. } => "ask its owner to create a new space".into(),
        ConfidentialError::Unreadable { .. } => "ask the signer to write the value again".into(),
        ConfidentialError::Unnamed { .. } => {
            "ask the proposer to name only keys that the agreement writes or that have a value"
                .into()
        }
        ConfidentialError::UnknownName { who: Who::Key(_) } => next![
            "use a member or a named client, such as --as MEMBER. Name a key with ",
            on_member("client add NAME KEY"),
        ],
        ConfidentialError::UnknownName { .. } => {
            next![
                "check the spelling, and that the member has not left, with ",
                on_ledger("client list")
            ]
        }
        ConfidentialError::NoReadingKey { who } => {
            let option = match &who {
                Who::Member(_) => format!("--as {}", name(&who)),
                _ => "--key NAME".to_owned(),
            };
            next![
                format!("ask {who} to run "),
                for_partner(format!("reading-key announce {option}")),
                ", and then repeat this command",
            ]
        }
        ConfidentialError::UnsignedReadingKey { who } => next![
            format!("ask {who} to run "),
            for_partner("reading-key announce"),
            ". If that changes nothing, the members that you asked are lying",
        ],
        ConfidentialError::OtherKey { who, .. } => next![
            format!("get the new key from {who}, outside the ledger, and run "),
            on_ledger(format!("client accept {} KEY", name(&who))),
            ". In a list of readers, you can also give the key in place of the name",
        ],
        ConfidentialError::NotDeclared { company } => next![
            format!("ask the operator of {company} to run "),
            on_member("client readers --add NAME"),
            ", where NAME is this key's name as a client",
        ],
        ConfidentialError::NotAdmitted { company, .. } => next![
            "ask another company that this prefix names to run ",
            format!("`consortium client accept {company} KEY`"),
            ". If there is none, see docs/use/private-fields.md#if-an-identity-key-is-lost",
        ],
        ConfidentialError::Forgotten { .. } => {
            next![
                on_ledger("history KEY"),
                " still shows who wrote the key and when"
            ]
        }
        ConfidentialError::Unavailable { .. } => {
            "list more members with --api. If none of them has the value, its author must write \
             it again"
                .into()
        }
        ConfidentialError::RevokedReader { .. } => next![
            "ask the owner to run `consortium client accept` if that key was replaced, and \
             otherwise ",
            for_partner("space repair"),
            ". If you sign with that key, use the one that replaced it",
        ],
        ConfidentialError::Changed { prefix, .. } => next![
            "if a reader has replaced its key, get the new one from its company, outside the \
             ledger, and run ",
            on_ledger("client accept READER KEY"),
            ". Otherwise ask the owner, outside the ledger, whether that is intended. If so, run ",
            on_ledger(format!("space trust {}", word(&prefix))),
        ],
        ConfidentialError::RolledBack { prefix } => next![
            "ask the owner to run ",
            for_partner("space repair"),
            ". If that finds nothing, the owner must repeat the lost removals, and then run ",
            change(&prefix, "--new-epoch"),
            ". Do not trust the space instead, because that could readmit a removed reader",
        ],
        ConfidentialError::Absent { .. } => {
            next!["list the retained versions with ", on_ledger("history KEY")]
        }
        _ => "".into(),
    };

    Failure::refused(failure_name, terminal::line(&what), next)
}
