//! Suggests a next step for a transaction that cannot be encoded, or was recorded but rejected.

use bytes::Bytes;
use consortium_api::{Outcome, Submitted};
use consortium_application::{code_name, kv};
use consortium_business_procedures::rejection::{self, Denial, Rejection};
use consortium_cli::shared::outcome;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{NextStep, for_partner, next, on_ledger, prefix_word};
use consortium_cli::shell::terminal;
use consortium_client::Client;
use consortium_crypto::PublicKey;
use consortium_records::{Code, Operation, Space, Update};

use crate::shared::entry_advice::{REWRITE_ERASED, UNEXPECTED};
use crate::shared::explain::{Explain, Explained};
use crate::shared::field_sets::advice_on_text;
use crate::shared::text::joined;

/// How to choose another signer.
const SIGN: &str = "with --as MEMBER, or with --key NAME for a client";

/// Encodes `operation`. If it is malformed or too large, the advice states its `limits`.
pub(crate) fn encode_within(operation: &Operation, limits: &'static str) -> Result<Bytes, Failure> {
    let bytes = operation.to_bytes().map(Bytes::from);
    bytes.map_err(|why| Failure::usage(ErrorName::InvalidOperation, why, limits))
}

/// Returns an error if the submitted transaction executed but was rejected.
pub(crate) async fn judge(
    client: &Client,
    operation: &[u8],
    submitted: &Submitted,
) -> Result<(), Failure> {
    rejection::judge(client, operation, submitted)
        .await
        .explained()
}

/// Adds the key at which a transaction was rejected to `failure`, if that key is known.
pub(crate) fn at_key(mut failure: Failure, key: Option<Bytes>) -> Failure {
    if let Some(key) = key {
        let shown = str::from_utf8(&key).map_or_else(|_| terminal::bytes(&key), terminal::quoted);
        failure.what += &format!(", at the key {shown}");
    }
    failure
}

/// Explains the unsuccessful `outcome` of an `operation` that `client` submitted.
pub(crate) async fn rejection(client: &Client, operation: &[u8], outcome: &Outcome) -> Failure {
    Rejection::of(client, operation, outcome).await.explain()
}

impl Explain for Rejection {
    fn explain(self) -> Failure {
        at_key(explain(&self), self.key)
    }
}

fn explain(rejection: &Rejection) -> Failure {
    let outcome = &rejection.outcome;
    let plain = outcome::rejection(&rejection.operation, outcome);
    let what = plain.what.clone();

    if code_name(outcome.code) == Some(kv::Code::Full.name()) {
        return Failure::refused(
            ErrorName::Full,
            what,
            next![
                "see who uses the room with ",
                on_ledger("quota"),
                ". Deleted keys free their room only in a space with --keep-for"
            ],
        );
    }
    let Some(code) = rejection.code() else {
        return plain;
    };
    let denial = rejection.denial.as_deref();
    if matches!(denial, Some(Denial::Revoked)) {
        return Failure::refused(
            ErrorName::KeyRevoked,
            format!("{what}. This key was revoked"),
            "sign with the key that replaced it, or ask your member's operator for a new one",
        );
    }

    let spaces = || on_ledger("space show");
    let next = match code {
        // These reasons contain their own advice.
        Code::Reserved => "".into(),
        Code::Costly => "see the limits on work in docs/operate/quotas.md".into(),
        Code::Denied => match denial {
            Some(Denial::NotWriter { signer, space }) => denied(signer, space.as_deref()),
            _ => next![
                format!("sign {SIGN}; "),
                spaces(),
                " lists the owner of each space",
            ],
        },
        Code::NeedsVote => "repeat the command with --vote to ask the members to vote on this \
             change"
            .into(),
        Code::Occupied => next![
            "choose a prefix that has no records and overlaps none of the spaces in ",
            spaces(),
            ". The option --evict removes the records of keys without a name",
        ],
        Code::BadRules => next![
            "check the names with ",
            on_ledger("client list"),
            " and the current writers with ",
            spaces(),
        ],
        Code::StaleEpoch => next![
            "repeat the command. If a reader has lost its name, the owner must first run \
             `consortium client restore` if the ledger was restored, and otherwise `consortium \
             client accept` or ",
            for_partner("space repair"),
        ],
        Code::Confidential => {
            next!["see who may read with ", on_ledger("space readers PREFIX")]
        }
        Code::Fixed if alters_space(&rejection.operation) => {
            "first adopt a rulebook that no longer declares this space".into()
        }
        Code::Fixed => {
            "write to a new key, or append to the value if the space allows it. To delete \
             a record that others refer to, first change or delete those"
                .into()
        }
        Code::Agreement => "see how agreements work in docs/use/agreements.md".into(),
        Code::Rule => broken_rule(&rejection.operation),
        Code::Erased => REWRITE_ERASED.into(),
        Code::Undeclared => next!["use a key in one of the spaces in ", spaces()],
        Code::Closed => next!["see the closed prefixes with ", spaces()],
        Code::Unmet if expects_fields(&rejection.operation) => UNEXPECTED.into(),
        Code::Unmet => "read the keys in the conditions again, then retry".into(),
        Code::NoSpace | Code::Forgettable | _ => next!["list the spaces with ", spaces()],
    };
    Failure::refused(ErrorName::of_result(outcome.code), what, next)
}

fn alters_space(operation: &[u8]) -> bool {
    matches!(
        Operation::from_bytes(operation),
        Ok(Operation::ChangeSpace(..) | Operation::RemoveSpace(_) | Operation::ClearSpace(_))
    )
}

fn update_in(operation: &[u8]) -> Option<Update> {
    Operation::from_bytes(operation).ok()?.update().cloned()
}

fn expects_fields(operation: &[u8]) -> bool {
    let sets = update_in(operation).unwrap_or_default().sets;
    sets.iter().any(|set| set.expected.contains(':'))
}

/// Explains the two mistakes for which a rule fails with a reason that does not point to them.
fn broken_rule(operation: &[u8]) -> NextStep {
    let rules = on_ledger("space show PREFIX");
    if let Some(advice) = update_in(operation).as_ref().and_then(advice_on_text) {
        return next![format!("{advice}. Otherwise see the rules with "), rules];
    }

    if matches!(
        kv::Operation::from_bytes(operation),
        Ok(kv::Operation::Delete { .. })
    ) {
        return next![
            "that rule does not let this key delete the record, for which `new` is null. See \
             the rules with ",
            rules
        ];
    }
    next!["see the rules with ", rules]
}

fn denied(signer: &PublicKey, space: Option<&Space>) -> NextStep {
    let Some(space) = space else {
        return next!["see who may write with ", on_ledger("space show")];
    };

    let prefix = prefix_argument(&space.prefix);

    next![
        format!(
            "only {} may write to this space. Sign as a writer {SIGN}, or propose a rulebook with \
             this writer. Without a rulebook, ask the owner {} to run ",
            joined(space.rules.actual_writers(), ", "),
            space.owner
        ),
        for_partner(format!("space change {prefix} --add-writers {signer}")),
    ]
}

/// Returns `prefix` as a word of a command, which must not look like an option.
pub(crate) fn prefix_argument(prefix: &[u8]) -> String {
    if prefix.starts_with(b"-") {
        return format!("--hex {}", hex::encode(prefix));
    }
    prefix_word(prefix)
}
