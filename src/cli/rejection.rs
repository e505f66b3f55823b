//! Turns a transaction that was recorded but rejected into an error with advice.
//!
//! If a write is denied, the ledger's reason does not say who may write to that key prefix (space),
//! so this module queries the list of writers. If the query fails, more general advice is given.

use std::path::Path;

use bytes::Bytes;
use consortium_datadir::shell_quoting::word;

use super::failure::Failure;
use super::next_step::{NextStep, next, on_ledger};
use super::outcome::{Kind, describe};
use super::terminal;
use crate::api::{Outcome, Submitted};
use crate::application::records::{Code, Operation, Query, Range, Space};
use crate::application::{code_name, kv};
use crate::client::Client;
use crate::membership::register::LimitRefusal;

/// Returns an error if the submitted transaction executed but was rejected.
pub(super) async fn judge(
    client: &Client,
    operation: &[u8],
    submitted: &Submitted,
) -> Result<(), Failure> {
    let Some(outcome) = submitted
        .result
        .as_ref()
        .filter(|outcome| outcome.code != 0)
    else {
        return Ok(());
    };

    let failure = rejection(client, operation, outcome).await;
    let key = client.failed_key(operation, submitted).await;
    Err(at_key(failure, key))
}

/// Adds the key at which a transaction was rejected to `failure`, if that key is known.
pub(super) fn at_key(mut failure: Failure, key: Option<Bytes>) -> Failure {
    if let Some(key) = key {
        let shown = str::from_utf8(&key).map_or_else(|_| terminal::bytes(&key), terminal::quoted);
        failure.what += &format!(", at the key {shown}");
    }
    failure
}

/// Explains the unsuccessful `outcome` of an `operation` that `client` submitted.
pub(super) async fn rejection(client: &Client, operation: &[u8], outcome: &Outcome) -> Failure {
    let result = describe(Kind::of(operation), outcome);
    let what = format!("the transaction was recorded but changed nothing: {result}");

    if code_name(outcome.code) == Some(kv::Code::Full.name()) {
        return Failure::refused(
            what,
            next![
                "see who uses the room with ",
                on_ledger("quota"),
                ". Deleted keys free their room only in a space with --keep-for"
            ],
        );
    }
    if outcome.code == LimitRefusal::Limited.code() {
        let next = next![
            "sign with another key, or see its limit with ",
            on_ledger("client list")
        ];
        return Failure::refused(what, next);
    }

    // In a program with its own application, the same codes mean something else.
    let code = code_name(outcome.code).and(Code::try_from(outcome.code).ok());
    let Some(code) = code else {
        return Failure::refused(what, "");
    };
    if code == Code::Denied && client.seems_revoked().await {
        return Failure::refused(
            format!("{what}. This key was revoked"),
            "sign with the key that replaced it, or ask your member's operator for a new one",
        );
    }

    let spaces = || on_ledger("space show");
    let next = match code {
        // These reasons contain their own advice.
        Code::Reserved => "".into(),
        Code::Costly => "see the limits on work in docs/operate/quotas.md".into(),
        Code::Denied => denied(client, operation, outcome).await,
        Code::NeedsVote => "repeat the command with --vote to ask the members to vote on this \
             change"
            .into(),
        Code::Occupied => next![
            "choose a prefix that has no entries and overlaps none of the spaces in ",
            spaces(),
            ". From format 3, the option --evict removes the entries of keys without a name. \
             Before that, a forgettable space can be removed only if nothing was written to it",
        ],
        Code::BadRules => next![
            "check the names with ",
            on_ledger("client list"),
            " and the current writers with ",
            spaces(),
        ],
        Code::StaleEpoch => next![
            "repeat the command. If a reader has lost its name, the owner must first run ",
            on_ledger("space repair"),
        ],
        Code::Confidential => {
            next!["see who may read with ", on_ledger("space readers PREFIX")]
        }
        Code::Fixed => "write to a new key, or append to the value if the space allows it".into(),
        Code::Agreement => "see how agreements work in docs/use/agreements.md".into(),
        Code::Rule => next!["see the rules with ", on_ledger("space show PREFIX")],
        Code::Closed => next!["see the closed prefixes with ", spaces()],
        Code::Unmet => "read the keys in the conditions again, then retry".into(),
        Code::NoSpace | Code::Forgettable | _ => next!["list the spaces with ", spaces()],
    };
    Failure::refused(what, next)
}

async fn denied(client: &Client, operation: &[u8], outcome: &Outcome) -> NextStep {
    const SIGN: &str = "with --as MEMBER, or with --key NAME for a client";
    let keys = written_keys(operation);
    if keys.is_empty() {
        return next![
            format!("sign {SIGN}; "),
            on_ledger("space show"),
            " lists the owner of each space",
        ];
    }

    let Some(space) = denying_space(client, keys, outcome).await else {
        return next!["see who may write with ", on_ledger("space show")];
    };

    let writers: Vec<String> = space
        .rules
        .writers
        .iter()
        .map(ToString::to_string)
        .collect();
    let prefix = str::from_utf8(&space.prefix).ok();
    let prefix = match prefix.filter(|text| terminal::is_plain(text) && !text.starts_with('-')) {
        Some(text) => word(Path::new(text)),
        None => format!("--hex {}", hex::encode(&space.prefix)),
    };
    let signer = client.public();

    next![
        format!(
            "only {} may write to this space. Sign as a writer {SIGN}, or ask its owner {} to run ",
            writers.join(", "),
            space.owner
        ),
        on_ledger(format!("space change {prefix} --add-writers {signer}")),
    ]
}

fn written_keys(operation: &[u8]) -> Vec<Bytes> {
    let decoded = Operation::from_bytes(operation).ok();
    if let Some(decoded) = decoded.filter(|decoded| decoded.transaction().is_some()) {
        return decoded.keys();
    }

    let key = kv::Operation::from_bytes(operation).ok();
    let key = key.and_then(|operation| operation.key());
    key.map(Bytes::copy_from_slice).into_iter().collect()
}

/// Looks up the space (a key prefix with access rules) whose rules denied a write to one of `keys`.
async fn denying_space(client: &Client, keys: Vec<Bytes>, outcome: &Outcome) -> Option<Space> {
    // The reason is part of the certified result, so it always has the form
    // `space PREFIX of OWNER: WHY`.
    let reason = outcome.encoding.read(&outcome.value)?;
    let named = reason.strip_prefix(b"space ")?;

    let shared = |key: &Bytes| key.iter().zip(named).take_while(|(a, b)| a == b).count();
    let key = keys.into_iter().max_by_key(shared)?;
    // The rest of the key may be a hidden name, which must not be sent.
    let key = key.slice(..shared(&key));

    let page = client.query(Query::Spaces(Range::of(key))).await.ok()?;
    let mut spaces = page.answer.spaces.into_iter();
    spaces.find(|space| named.starts_with(&space.prefix))
}
