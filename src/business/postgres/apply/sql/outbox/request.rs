//! Turns a row of the outbox into the operation that it asks for.

use bytes::Bytes;
use consortium_api::Encoding;
use consortium_application::kv;
use consortium_client::ClientError;
use consortium_client::committee::Height;
use consortium_client::confidential::{ConfidentialError, Keyring, is_private};
use consortium_client::entries::{self, Entries};
use consortium_client::unstable::{QueuedError, QueuedWrite, check_queued_acceptance};
use consortium_crypto::Digest;
use consortium_records::{
    Condition, FieldError, Operation, Proposal, Transaction, Update, record_of_part,
};
use serde::Deserialize;
use serde_json::Value;
use tokio_postgres::Row;

use super::holds::has_remedy;
use super::terms;
use crate::apply::sql::{agreements, problem_of, problem_of_read};
use crate::halt::plain;
use crate::{Halt, LedgerReader};

/// The columns of `consortium.requests` that [`Request::of`] reads.
pub(super) const COLUMNS: &str =
    "sequence, attempt, operation, r.key, value, arguments::text, uuid_send(seed), id, number,
    state, code, message, CASE WHEN arguments #> '{transaction, rewrite_erased}' = 'true'
        THEN (date_part('epoch', requested_at) * 1000000)::bigint END";

/// A request that is not settled.
pub(super) struct Request {
    pub(super) sequence: i64,
    pub(super) attempt: i64,
    operation: String,
    key: Option<String>,
    value: Option<Vec<u8>>,
    arguments: Option<String>,
    /// The secret from which its salts and nonces are derived.
    pub(super) seed: Vec<u8>,
    pub(super) id: String,
    pub(super) number: i64,
    pub(super) status: Status,
    pub(super) message: Option<String>,
    /// When it was made, if it has the option `rewrite_erased`.
    rewrites_erased_before_us: Option<u64>,
}

/// What has happened to a request so far.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Ready,
    Waiting,
    Cancelled,
    Unknown,
}

/// The column `arguments`, which the functions in `functions.sql` write.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Arguments {
    /// The expected value of a `cas`, in hex.
    old: Option<String>,
    /// Whether `old` is JSON, which also matches another text for the same value.
    is_json: bool,
    transaction: Option<Value>,
    parties: Vec<String>,
    seconds: i64,
    agreement: String,
}

/// Why a request is not sent.
#[derive(Clone, Debug)]
pub(super) struct UnsentReason {
    pub(super) code: String,
    pub(super) message: String,
}

/// The reason why a request has no operation now.
pub(super) enum Unsent {
    Refused(UnsentReason),
    /// A person can still make the request possible.
    Blocked(ConfidentialError),
    Failed(Halt),
}

impl From<Halt> for Unsent {
    fn from(halt: Halt) -> Self {
        Self::Failed(halt)
    }
}

impl From<ConfidentialError> for Unsent {
    fn from(error: ConfidentialError) -> Self {
        if has_remedy(&error) {
            return Self::Blocked(error);
        }

        let code = match &error {
            ConfidentialError::Client(ClientError::Refused { problem }) => {
                plain(&problem.code.to_string())
            }
            ConfidentialError::Client(_) | ConfidentialError::Invalid { .. } => "invalid".into(),
            ConfidentialError::NoSpace { .. } => "no_space".into(),
            ConfidentialError::Unreadable { .. } | _ => "confidential".into(),
        };
        match problem_of(error) {
            Ok(message) => Self::Refused(UnsentReason { code, message }),
            Err(halt) => Self::Failed(halt),
        }
    }
}

impl From<entries::Error> for Unsent {
    fn from(error: entries::Error) -> Self {
        match error {
            entries::Error::Record { key, message, .. } => refused(
                "invalid_record",
                format!("{message} (key {})", key.escape_ascii()),
            ),
            // The outbox keeps the message, so it must not have a private value.
            entries::Error::WrongValue { .. } => refused("invalid_record", error),
            entries::Error::Erased { .. } => refused("unmet", error),
            entries::Error::Fields { source, .. } => source.into(),
            entries::Error::Confidential(error) => error.into(),
            entries::Error::Client(error) => ConfidentialError::Client(error).into(),
            entries::Error::Read(error) => match problem_of_read(error) {
                Ok(why) => invalid(why),
                Err(halt) => Self::Failed(halt),
            },
            entries::Error::Invalid { .. } | _ => invalid(error),
        }
    }
}

impl From<QueuedError> for Unsent {
    fn from(error: QueuedError) -> Self {
        match error {
            QueuedError::Undeclared(_) => refused("undeclared", error),
            QueuedError::Erased => refused("erased", error),
            QueuedError::Mistyped(_) => refused("invalid_record", error),
            QueuedError::Other(error) => error.into(),
        }
    }
}

/// No message names a field, because the outbox keeps it for longer than a confidential value.
impl From<FieldError> for Unsent {
    fn from(error: FieldError) -> Self {
        match error {
            FieldError::Unexpected { .. } => refused("unmet", "a field lacks the expected value"),
            FieldError::Invalid(why) => invalid(why),
            FieldError::NotObject | _ => refused("unmet", error),
        }
    }
}

pub(super) fn refused(code: &str, why: impl ToString) -> Unsent {
    Unsent::Refused(UnsentReason {
        code: code.into(),
        message: plain(&why.to_string()),
    })
}

pub(super) fn invalid(why: impl ToString) -> Unsent {
    refused("invalid", why)
}

impl Request {
    pub(super) fn of(row: &Row) -> Self {
        let status = match (row.get::<_, &str>(9), row.get::<_, Option<&str>>(10)) {
            ("unknown", _) => Status::Unknown,
            (_, Some("waiting")) => Status::Waiting,
            (_, Some("cancelled")) => Status::Cancelled,
            _ => Status::Ready,
        };

        Self {
            sequence: row.get(0),
            attempt: row.get(1),
            operation: row.get(2),
            key: row.get(3),
            value: row.get(4),
            arguments: row.get(5),
            seed: row.get::<_, Option<_>>(6).unwrap_or_default(),
            id: row.get(7),
            number: row.get(8),
            status,
            message: row.get(11),
            rewrites_erased_before_us: row.get::<_, Option<i64>>(12).map(i64::cast_unsigned),
        }
    }

    fn arguments(&self) -> Result<Arguments, Unsent> {
        let arguments = self.arguments.as_deref().map(serde_json::from_str);
        Ok(arguments.transpose().map_err(invalid)?.unwrap_or_default())
    }

    /// Returns the keys that the request names, which an answer to an agreement does not.
    pub(super) fn keys(&self) -> Vec<Bytes> {
        if let Some(key) = &self.key {
            return vec![key.clone().into()];
        }

        let all = self.given_terms().unwrap_or_default().outline();
        all.keys().cloned().collect()
    }

    /// Returns the terms, if the request has a valid transaction.
    fn given_terms(&self) -> Option<Update> {
        let mut arguments = self.arguments().ok()?;
        arguments.take_title().ok()?;
        terms::read(&arguments.transaction?).ok()
    }

    /// Returns whether the operation depends on the current values of confidential records.
    pub(super) fn sets_confidential_fields(&self) -> bool {
        // Most requests are ruled out without being parsed.
        let arguments = self.arguments.as_deref().unwrap_or_default();
        arguments.contains("\"set\"")
            && self
                .given_terms()
                .is_some_and(|terms| terms.records().any(|key| is_private(key)))
    }

    pub(super) fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    pub(super) fn is_put(&self) -> bool {
        self.operation == "put"
    }

    pub(super) fn is_forget(&self) -> bool {
        self.operation == "forget"
    }

    pub(super) fn is_acceptance(&self) -> bool {
        self.operation == "accept"
    }

    /// Returns the JSON that a `cas` expects, if it is to be compared as a value.
    pub(super) fn expected_json(&self) -> Option<String> {
        if self.operation != "cas" {
            return None;
        }

        let arguments = self.arguments().ok()?;
        if !arguments.is_json {
            return None;
        }
        String::from_utf8(Encoding::Hex.read(&arguments.old?)?).ok()
    }

    /// Returns the operation of a `cas` that expects exactly the bytes `old`.
    pub(super) fn cas(&self, old: Option<&[u8]>) -> Result<Vec<u8>, Unsent> {
        let key = self.key.as_deref().unwrap_or_default().as_bytes();
        let new = self.value.as_deref().unwrap_or_default();
        let cas = kv::Operation::CompareAndSet { key, old, new };
        cas.to_bytes().map_err(invalid)
    }

    /// Returns the write that the client prepares for this request's `operation`.
    pub(super) fn queued<'a>(
        &'a self,
        operation: Bytes,
        keyring: &'a Keyring,
        entries: &'a Entries,
    ) -> QueuedWrite<'a> {
        QueuedWrite {
            entries,
            keyring,
            operation,
            seed: &self.seed,
            rewrites_erased_before_us: self.rewrites_erased_before_us,
        }
    }

    /// Returns the sequence number of the current attempt.
    pub(super) fn name(&self) -> i64 {
        self.sequence | self.attempt
    }

    /// Returns the operation of a request other than an acceptance, which has yet to be encrypted.
    /// It reads confidential records from a state of at least the height `floor`.
    pub(super) async fn operation(&self, keyring: &Keyring, floor: u64) -> Result<Bytes, Unsent> {
        let mut arguments = self.arguments()?;
        let key = self.key.as_deref().unwrap_or_default().as_bytes();
        let value = self.value.as_deref().unwrap_or_default();

        let simple = |operation: kv::Operation<'_>| operation.to_bytes().map_err(invalid);
        let whole = |operation: Operation| operation.to_bytes().map_err(invalid);
        let bytes = match &self.operation[..] {
            "put" => simple(kv::Operation::Put { key, value }),
            "delete" => simple(kv::Operation::Delete { key }),
            "cas" => {
                let old = arguments.old.and_then(|digits| Encoding::Hex.read(&digits));
                self.cas(old.as_deref())
            }
            "forget" if is_private(key) => {
                let stored_key = Box::pin(keyring.key_to_forget(key)).await?;
                whole(Operation::Forget(stored_key))
            }
            "forget" => whole(Operation::Forget(Bytes::copy_from_slice(key))),
            "transact" | "set" => {
                let terms = Box::pin(arguments.terms(key, value, keyring, floor)).await?;
                whole(Operation::of_terms(terms))
            }
            "propose" => {
                let parties = arguments.parties.iter().map(|party| party.parse());
                let parties = parties.collect::<Result<_, _>>().map_err(invalid)?;
                let seconds = u32::try_from(arguments.seconds).unwrap_or_default();
                let title = arguments.take_title()?;
                let terms = Box::pin(arguments.terms(key, value, keyring, floor)).await?;

                let mut proposal = Proposal::of_terms(parties, seconds, terms);
                if let Some(title) = title {
                    proposal = proposal.with_title(&title).map_err(invalid)?;
                }
                whole(Operation::Propose(proposal))
            }
            "reject" => whole(Operation::Reject(arguments.agreement()?)),
            other => Err(invalid(format!("this release cannot send a '{other}'"))),
        };
        bytes.map(Bytes::from)
    }

    /// Checks the agreement that the request accepts, in a state of at least the height `floor`.
    /// Returns the operation, and whether it has guards.
    pub(super) async fn acceptance(
        &self,
        ledger: &LedgerReader,
        keyring: &Keyring,
        entries: &Entries,
        floor: u64,
    ) -> Result<(Bytes, bool), Unsent> {
        let mut page = agreements::look_up(ledger, self.arguments()?.agreement()?, floor).await?;
        let found = page.answer.agreements.pop();
        let agreement = found.ok_or_else(|| refused("agreement", "no agreement has this id"))?;

        // The parts are opened with their records, because some may be for other companies.
        let mut sealed = agreement.ordinary_terms().clone();
        sealed
            .changes
            .retain(|(key, _)| record_of_part(key).is_none());
        let opened = keyring
            .open_transaction(&sealed, &agreement.proposer.client)
            .await?;
        keyring.check_spaces(&opened).await?;

        // The ledger rejects this, and its result says what has become of the agreement.
        if agreement.closed_by.is_some() {
            let operation = Operation::acceptance_of(&agreement).to_bytes();
            return Ok((operation.map_err(invalid)?.into(), false));
        }

        entries.include(page.height);
        let acceptance = check_queued_acceptance(entries, &agreement, &opened).await?;
        Ok((acceptance.encode(None)?, acceptance.has_guards()))
    }
}

impl Arguments {
    /// Returns the terms to sign, which are a put of `key` and `value` unless others were given.
    async fn terms(
        &self,
        key: &[u8],
        value: &[u8],
        keyring: &Keyring,
        floor: u64,
    ) -> Result<Update, Unsent> {
        let Some(given) = &self.transaction else {
            let put = Transaction::default().put(key.to_vec(), value.to_vec());
            return Ok(Update::from(put));
        };

        let entries = keyring.client().entries();
        entries.include(Height(floor));
        terms::without_confidential_sets(&entries, terms::read(given)?).await
    }

    /// Removes the title from the transaction, and returns it.
    fn take_title(&mut self) -> Result<Option<String>, Unsent> {
        let parts = self.transaction.as_mut().and_then(Value::as_object_mut);
        match parts.and_then(|parts| parts.remove("title")) {
            Some(Value::String(title)) => Ok(Some(title)),
            Some(Value::Null) | None => Ok(None),
            Some(_) => Err(invalid("a title must be a string")),
        }
    }

    fn agreement(&self) -> Result<Digest, Unsent> {
        let malformed = |_| invalid("the id of an agreement has 64 hex digits");
        self.agreement.parse().map_err(malformed)
    }
}

/// Returns the operation that changes nothing. Under a request's sequence number, it takes the
/// place of that request, so that no earlier attempt can execute afterwards.
pub(super) fn empty_operation() -> Bytes {
    let bytes = Operation::Transact(Transaction::default()).to_bytes();
    bytes.expect("an empty transaction must encode").into()
}

/// Returns the public key that `operation` creates, if it writes no other record.
pub(super) fn created_key(operation: &[u8], result: &[u8]) -> Option<String> {
    let signed = transaction_of(operation);
    let all = signed.clone().numbered(result)?;
    let keys = all.changed_keys();
    let [key] = Vec::from_iter(keys.filter(|key| record_of_part(key).is_none()))[..] else {
        return None;
    };

    let must_be_new = (key.clone(), Condition::Version(0));
    let is_new = all != signed || all.conditions.contains(&must_be_new);
    if !is_new || is_private(key) || key.contains(&0) {
        return None;
    }
    String::from_utf8(key.to_vec()).ok()
}

/// Returns the key of the record from which `operation` erases private fields, if it does.
pub(super) fn erased_record(operation: &[u8]) -> Option<Bytes> {
    let Ok(Operation::Forget(key)) = Operation::from_bytes(operation) else {
        return None;
    };
    record_of_part(&key).map(Bytes::copy_from_slice)
}

/// Returns the ordinary conditions and changes of any operation, which exclude its sets.
pub(super) fn transaction_of(operation: &[u8]) -> Transaction {
    let all = Transaction::default();
    let copy = Bytes::copy_from_slice;
    match kv::Operation::from_bytes(operation) {
        Ok(kv::Operation::Put { key, value }) => all.put(copy(key), copy(value)),
        Ok(kv::Operation::Delete { key }) => all.delete(copy(key)),
        Ok(kv::Operation::CompareAndSet { key, old, new }) => {
            let condition = old.map_or(Condition::Absent, |old| Condition::Value(copy(old)));
            all.only_if(copy(key), condition).put(copy(key), copy(new))
        }
        Ok(kv::Operation::Get { .. } | kv::Operation::Raw { .. }) | Err(_) => {
            let decoded = Operation::from_bytes(operation).ok();
            let found = decoded.as_ref().and_then(|decoded| match decoded.update() {
                Some(update) => Some(&update.transaction),
                None => decoded.transaction(),
            });
            found.cloned().unwrap_or(all)
        }
    }
}
