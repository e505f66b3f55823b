//! Converts the operations and query results of `records` to and from JSON, as
//! `src/api/openapi.json` specifies.
//!
//! If any key or value in an operation is not valid UTF-8, all of them are written in hex, and
//! `"encoding": "hex"` is added. An operation therefore always converts back to the same bytes.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::kv::{Encoding, check_error};
use consortium_application::{CheckError, Outcome};
use consortium_blocks::time;
use consortium_confidential::ReadingKey;
use consortium_crypto::{Digest, PublicKey, Signature};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::agreement::{Agreement, Proposal};
use super::closing::{Closing, Erasure};
use super::closing_request::ClosingRequest;
use super::code::code_name;
use super::json_terms::{ConfidentialForm, GrantForm, ReaderForm, RuleSetForm};
use super::json_transaction::TransactForm;
use super::json_update::UpdateForm;
use super::operation::{Operation, SpaceChange};
use super::query::{Answer, Entry, Next, Query};
use super::reader_operations::{NewSpace, ReaderChange};
use super::reader_rows::{AnnouncedKey, ConfidentialSpace, StoredGrant, StoredSignature};
use super::rule_rows::RuleVersion;
use super::space::{Keep, Mode, Rules, Space, Who};

/// The JSON tags of the variants of [`Form`].
const NAMES: [&str; 21] = [
    "transact",
    "update",
    "create_space",
    "change_space",
    "remove_space",
    "forget",
    "clear_space",
    "close",
    "confirm_closing",
    "agree_to_closing",
    "advance_closing",
    "cancel_closing",
    "remove_account",
    "set_rules",
    "announce_reading_key",
    "change_readers",
    "propose",
    "accept",
    "reject",
    "propose_rulebook",
    "answer_rulebook",
];

const ONE_KIND_OF_TERMS: &str = "an agreement needs either the field `transact` or `update`";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Form {
    Transact(TransactForm),
    Update(UpdateForm),
    CreateSpace {
        prefix: String,
        writers: BTreeSet<Who>,
        #[serde(default)]
        mode: Mode,
        #[serde(default)]
        keep_versions: u32,
        #[serde(default)]
        keep_seconds: u32,
        #[serde(default)]
        forgettable: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        evict: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        rules: Option<RuleSetForm>,
        #[serde(skip_serializing_if = "Option::is_none")]
        confidential: Option<ConfidentialForm>,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    ChangeSpace {
        prefix: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        owner: Option<Who>,
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        add_writers: BTreeSet<Who>,
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        remove_writers: BTreeSet<Who>,
        #[serde(skip_serializing_if = "Option::is_none")]
        mode: Option<Mode>,
        #[serde(skip_serializing_if = "Option::is_none")]
        keep_versions: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        keep_seconds: Option<u32>,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    RemoveSpace {
        prefix: String,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    ClearSpace {
        prefix: String,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    Close {
        prefix: String,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    ConfirmClosing {
        prefix: String,
        content: Digest,
        #[serde(skip_serializing_if = "Option::is_none")]
        location: Option<String>,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    AgreeToClosing {
        prefix: String,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    AdvanceClosing {
        prefix: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        consent: Option<Digest>,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    CancelClosing {
        prefix: String,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    RemoveAccount {
        account: String,
    },
    Forget {
        key: String,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    SetRules {
        prefix: String,
        replaces: u32,
        rules: RuleSetForm,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    AnnounceReadingKey {
        key: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        signature: Option<Signature>,
    },
    ChangeReaders {
        prefix: String,
        revision: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        check: Option<Digest>,
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        remove: BTreeSet<PublicKey>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        add: Vec<ReaderForm>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        grants: Vec<GrantForm>,
        #[serde(skip_serializing_if = "Option::is_none")]
        signature: Option<Signature>,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    Propose {
        parties: BTreeSet<Who>,
        seconds: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        title: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        transact: Option<TransactForm>,
        #[serde(skip_serializing_if = "Option::is_none")]
        update: Option<UpdateForm>,
    },
    Accept {
        id: Digest,
        #[serde(skip_serializing_if = "Option::is_none")]
        transact: Option<TransactForm>,
        #[serde(skip_serializing_if = "Option::is_none")]
        update: Option<UpdateForm>,
    },
    Reject {
        id: Digest,
    },
    // These two have the whole operation in hex, because only a client that compiles the rulebook
    // can make them.
    ProposeRulebook {
        bytes: String,
    },
    AnswerRulebook {
        bytes: String,
    },
}

pub(crate) fn operation(operation: &Operation) -> Value {
    let named = |key: &[u8]| (Encoding::of(&[key]).write(key), Encoding::of(&[key]));
    let in_hex = || hex::encode(operation.to_bytes().unwrap_or_default());

    let form = match operation.clone() {
        Operation::Transact(transaction) => Form::Transact(TransactForm::of(&transaction)),
        Operation::ClearSpace(prefix) => {
            let (prefix, encoding) = named(&prefix);
            Form::ClearSpace { prefix, encoding }
        }
        Operation::Close(prefix) => {
            let (prefix, encoding) = named(&prefix);
            Form::Close { prefix, encoding }
        }
        Operation::ConfirmClosing {
            prefix,
            content,
            location,
        } => {
            let (prefix, encoding) = named(&prefix);
            Form::ConfirmClosing {
                prefix,
                content,
                location,
                encoding,
            }
        }
        Operation::AgreeToClosing(prefix) => {
            let (prefix, encoding) = named(&prefix);
            Form::AgreeToClosing { prefix, encoding }
        }
        Operation::AdvanceClosing { prefix, consent } => {
            let (prefix, encoding) = named(&prefix);
            Form::AdvanceClosing {
                prefix,
                consent,
                encoding,
            }
        }
        Operation::CancelClosing(prefix) => {
            let (prefix, encoding) = named(&prefix);
            Form::CancelClosing { prefix, encoding }
        }
        Operation::ProposeRulebook(_) => Form::ProposeRulebook { bytes: in_hex() },
        Operation::AnswerRulebook(_) => Form::AnswerRulebook { bytes: in_hex() },
        Operation::RemoveAccount(account) => Form::RemoveAccount { account },
        Operation::CreateSpace(prefix, rules) => create_space(NewSpace::new(prefix, rules), false),
        Operation::ClaimSpace(prefix, rules) => create_space(NewSpace::new(prefix, rules), true),
        Operation::CreateSpaceWith(space) => create_space(*space, false),
        Operation::ChangeSpace(prefix, change) => {
            let (prefix, encoding) = named(&prefix);
            Form::ChangeSpace {
                prefix,
                owner: change.owner,
                add_writers: change.add_writers,
                remove_writers: change.remove_writers,
                mode: change.mode,
                keep_versions: change.keep_versions,
                keep_seconds: change.keep_seconds,
                encoding,
            }
        }
        Operation::RemoveSpace(prefix) => {
            let (prefix, encoding) = named(&prefix);
            Form::RemoveSpace { prefix, encoding }
        }
        Operation::Forget(key) => {
            let (key, encoding) = named(&key);
            Form::Forget { key, encoding }
        }
        Operation::SetRules {
            prefix,
            replaces,
            rule_set,
        } => {
            let (prefix, encoding) = named(&prefix);
            Form::SetRules {
                prefix,
                replaces,
                rules: RuleSetForm::of(&rule_set),
                encoding,
            }
        }
        Operation::AnnounceReadingKey(key) => Form::AnnounceReadingKey {
            key: hex::encode(key.to_bytes()),
            signature: None,
        },
        Operation::AnnounceSignedKey(key, signature) => Form::AnnounceReadingKey {
            key: hex::encode(key.to_bytes()),
            signature: Some(signature),
        },
        Operation::ChangeReaders(prefix, change) => {
            let (prefix, encoding) = named(&prefix);
            Form::ChangeReaders {
                prefix,
                revision: change.revision,
                check: change.check.map(Digest),
                remove: change.remove,
                add: ReaderForm::all(&change.add),
                grants: change.grants.iter().map(GrantForm::of).collect(),
                signature: change.signature,
                encoding,
            }
        }
        Operation::Propose(proposal) => Form::Propose {
            parties: proposal.parties,
            seconds: proposal.seconds,
            // The title stays among the conditions, where the operation has it.
            title: None,
            transact: proposal
                .update
                .is_none()
                .then(|| TransactForm::of(&proposal.transaction)),
            update: proposal.update.as_ref().map(UpdateForm::of),
        },
        Operation::Update(update) => Form::Update(UpdateForm::of(&update)),
        Operation::AcceptUpdate(id, update) => Form::Accept {
            id,
            transact: None,
            update: Some(UpdateForm::of(&update)),
        },
        Operation::Accept(id, transaction) => Form::Accept {
            id,
            transact: Some(TransactForm::of(&transaction)),
            update: None,
        },
        Operation::Reject(id) => Form::Reject { id },
    };

    serde_json::to_value(form).expect("an operation must serialise to JSON")
}

fn create_space(space: NewSpace, evict: bool) -> Form {
    let rules = space.rules;
    let encoding = Encoding::of(&[&space.prefix]);
    Form::CreateSpace {
        prefix: encoding.write(&space.prefix),
        writers: rules.writers,
        mode: rules.mode,
        keep_versions: rules.keep.versions,
        keep_seconds: rules.keep.seconds,
        forgettable: rules.is_forgettable,
        evict,
        rules: space.rule_set.as_deref().map(RuleSetForm::of),
        confidential: space.confidential.as_ref().map(ConfidentialForm::of),
        encoding,
    }
}

/// Encodes an operation that was written as JSON. Returns `None` if it has none of the tags in
/// [`NAMES`].
pub(crate) fn parse(value: &Value) -> Option<Result<Vec<u8>, CheckError>> {
    NAMES.iter().find(|name| value.get(name).is_some())?;

    let read = Form::deserialize(value).map_err(check_error).and_then(read);
    Some(read.and_then(|operation| operation.to_bytes().map_err(check_error)))
}

fn read(form: Form) -> Result<Operation, CheckError> {
    let bytes = |encoding: Encoding, text: String| encoding.read(&text).map(Bytes::from);
    Ok(match form {
        Form::Transact(form) => Operation::Transact(form.read()?),
        Form::CreateSpace {
            prefix,
            writers,
            mode,
            keep_versions: versions,
            keep_seconds: seconds,
            forgettable: is_forgettable,
            evict,
            rules: rule_set,
            confidential,
            encoding,
        } => {
            let rules = Rules {
                writers,
                mode,
                keep: Keep { versions, seconds },
                is_forgettable,
            };
            let prefix = bytes(encoding, prefix)?;

            match (rule_set, confidential, evict) {
                (None, None, false) => Operation::CreateSpace(prefix, rules),
                (None, None, true) => Operation::ClaimSpace(prefix, rules),
                (rule_set, confidential, false) => Operation::CreateSpaceWith(Box::new(NewSpace {
                    prefix,
                    rules,
                    rule_set: rule_set.map(RuleSetForm::read).transpose()?,
                    confidential: confidential.map(ConfidentialForm::read).transpose()?,
                })),
                (_, _, true) => {
                    return Err(check_error(
                        "evict cannot be combined with rules or readers: set the rules afterwards",
                    ));
                }
            }
        }
        Form::ChangeSpace {
            prefix,
            owner,
            add_writers,
            remove_writers,
            mode,
            keep_versions,
            keep_seconds,
            encoding,
        } => {
            let change = SpaceChange {
                owner,
                add_writers,
                remove_writers,
                mode,
                keep_versions,
                keep_seconds,
            };
            Operation::ChangeSpace(bytes(encoding, prefix)?, change)
        }
        Form::RemoveSpace { prefix, encoding } => Operation::RemoveSpace(bytes(encoding, prefix)?),
        Form::ClearSpace { prefix, encoding } => Operation::ClearSpace(bytes(encoding, prefix)?),
        Form::Close { prefix, encoding } => Operation::Close(bytes(encoding, prefix)?),
        Form::ConfirmClosing {
            prefix,
            content,
            location,
            encoding,
        } => Operation::ConfirmClosing {
            prefix: bytes(encoding, prefix)?,
            content,
            location,
        },
        Form::AgreeToClosing { prefix, encoding } => {
            Operation::AgreeToClosing(bytes(encoding, prefix)?)
        }
        Form::AdvanceClosing {
            prefix,
            consent,
            encoding,
        } => Operation::AdvanceClosing {
            prefix: bytes(encoding, prefix)?,
            consent,
        },
        Form::CancelClosing { prefix, encoding } => {
            Operation::CancelClosing(bytes(encoding, prefix)?)
        }
        Form::RemoveAccount { account } => Operation::RemoveAccount(account),
        Form::Forget { key, encoding } => Operation::Forget(bytes(encoding, key)?),
        Form::SetRules {
            prefix,
            replaces,
            rules,
            encoding,
        } => Operation::SetRules {
            prefix: bytes(encoding, prefix)?,
            replaces,
            rule_set: rules.read()?,
        },
        Form::AnnounceReadingKey { key, signature } => {
            let key = ReadingKey::from_bytes(&Encoding::Hex.read(&key)?);
            let key = key.map_err(check_error)?;
            match signature {
                Some(signature) => Operation::AnnounceSignedKey(key, signature),
                None => Operation::AnnounceReadingKey(key),
            }
        }
        Form::ChangeReaders {
            prefix,
            revision,
            check,
            remove,
            add,
            grants,
            signature,
            encoding,
        } => {
            let change = ReaderChange {
                revision,
                check: check.map(|check| check.0),
                remove,
                add: ReaderForm::read_all(add)?,
                grants: GrantForm::read_all(grants)?,
                signature,
            };
            Operation::ChangeReaders(bytes(encoding, prefix)?, change)
        }
        Form::Propose {
            parties,
            seconds,
            title,
            transact,
            update,
        } => {
            let proposal = match (transact, update) {
                (Some(transact), None) => Proposal::new(parties, seconds, transact.read()?),
                (None, Some(update)) => Proposal::of_update(parties, seconds, update.read()?),
                (Some(_), Some(_)) | (None, None) => return Err(check_error(ONE_KIND_OF_TERMS)),
            };
            Operation::Propose(match title {
                Some(title) => proposal.with_title(&title).map_err(check_error)?,
                None => proposal,
            })
        }
        Form::Accept {
            id,
            transact,
            update,
        } => match (transact, update) {
            (Some(transact), None) => Operation::Accept(id, transact.read()?),
            (None, Some(update)) => Operation::AcceptUpdate(id, update.read()?),
            (Some(_), Some(_)) | (None, None) => return Err(check_error(ONE_KIND_OF_TERMS)),
        },
        Form::Update(form) => Operation::Update(form.read()?),
        Form::Reject { id } => Operation::Reject(id),
        Form::ProposeRulebook { bytes } => {
            from_hex(&bytes, |read| matches!(read, Operation::ProposeRulebook(_)))?
        }
        Form::AnswerRulebook { bytes } => {
            from_hex(&bytes, |read| matches!(read, Operation::AnswerRulebook(_)))?
        }
    })
}

/// Decodes a whole operation, which must be of the kind that its name in JSON says.
fn from_hex(text: &str, is_named_kind: fn(&Operation) -> bool) -> Result<Operation, CheckError> {
    let bytes = hex::decode(text).map_err(check_error)?;
    let operation = Operation::from_bytes(&bytes).map_err(check_error)?;
    if !is_named_kind(&operation) {
        return Err(check_error("the bytes encode another kind of operation"));
    }
    Ok(operation)
}

/// Converts a rejection that is specific to `records` to JSON, with its code and reason.
pub(crate) fn refusal(outcome: &Outcome) -> Value {
    let reason = String::from_utf8_lossy(&outcome.bytes);
    json!({ "code": outcome.code, "status": code_name(outcome.code), "reason": reason })
}

impl Operation {
    /// Converts the operation to the JSON in which it can be submitted.
    pub fn to_json(&self) -> Value {
        operation(self)
    }
}

impl Answer {
    /// Converts this page of results to JSON. The object has the list of items that `query` asks
    /// for, and the field `next`.
    pub fn to_json(&self, query: &Query) -> Map<String, Value> {
        let mut page = Map::new();
        let (name, items) = match query {
            Query::Get(..) | Query::List(..) | Query::History { .. } => {
                ("entries", list(&self.entries, Entry::to_json))
            }
            Query::Histories { .. } => {
                page.insert("next_version".into(), self.next_version.into());
                ("entries", list(&self.entries, Entry::to_json))
            }
            Query::Spaces(_) => ("spaces", list(&self.spaces, Space::to_json)),
            Query::Closings(_) => ("closings", list(&self.closings, Closing::to_json)),
            Query::ClosingRequests(_) => (
                "closing_requests",
                list(&self.closing_requests, ClosingRequest::to_json),
            ),
            Query::Erasures(_) => ("erasures", list(&self.erasures, Erasure::to_json)),
            Query::Rules(..) => {
                page.insert("rules_dropped".into(), self.are_rules_dropped.into());
                (
                    "rules",
                    self.rules.as_ref().map(RuleVersion::to_json).into(),
                )
            }
            Query::Provenance { .. } => {
                let rules = self.rules.as_ref().map(RuleVersion::to_json);
                page.insert("rules".into(), rules.into());
                page.insert("rules_dropped".into(), self.are_rules_dropped.into());
                page.insert("spaces".into(), list(&self.spaces, Space::to_json));
                ("entries", list(&self.entries, Entry::to_json))
            }
            Query::Confidential { .. } => {
                let space = self.confidential.as_ref().map(ConfidentialSpace::to_json);
                page.insert("confidential".into(), space.into());
                page.insert(
                    "succeeded".into(),
                    self.succeeded_us.map(time::write).into(),
                );
                ("grants", list(&self.grants, StoredGrant::to_json))
            }
            Query::ReadingKeys(_) => (
                "reading_keys",
                list(&self.reading_keys, AnnouncedKey::to_json),
            ),
            Query::Signatures(_) => (
                "signatures",
                list(&self.signatures, StoredSignature::to_json),
            ),
            Query::Agreement(_) | Query::AgreementTerms(_) | Query::Agreements { .. } => {
                ("agreements", list(&self.agreements, Agreement::to_json))
            }
            Query::Diff(..) => {
                let differences = self.differences.iter().map(|difference| {
                    let side = |entry: &Option<Entry>| entry.as_ref().map(Entry::to_json);
                    let before = side(&difference.before);
                    let after = side(&difference.after);
                    let mut both = Map::new();
                    text(&mut both, "key", "key_encoding", &difference.key);
                    both.insert("before".into(), before.into());
                    both.insert("after".into(), after.into());
                    both
                });
                ("differences", differences.collect())
            }
        };

        page.insert(name.into(), items);
        match &self.next {
            Some(Next::Key(key)) => text(&mut page, "next", "next_encoding", key),
            Some(Next::Version(number)) => {
                page.insert("next".into(), (*number).into());
            }
            None => {
                page.insert("next".into(), Value::Null);
            }
        }

        page
    }
}

impl Entry {
    /// Converts the entry to JSON. The field `state` is the value of [`Entry::state`].
    pub fn to_json(&self) -> Value {
        let mut entry = Map::new();
        text(&mut entry, "key", "key_encoding", &self.key);
        entry.insert("state".into(), self.state().into());

        let Some(version) = &self.version else {
            return entry.into();
        };

        match &version.value {
            Some(value) => text(&mut entry, "value", "encoding", value),
            None => {
                entry.insert("value".into(), Value::Null);
            }
        }
        entry.insert("version".into(), version.number.into());
        entry.insert("height".into(), version.height.into());
        entry.insert("time".into(), time::write(version.time_us).into());
        entry.insert("client".into(), version.client.to_string().into());
        entry.insert("signer".into(), version.signer.clone().into());

        entry.into()
    }

    /// Returns `present`, `deleted`, `forgotten` or `not_kept`.
    pub fn state(&self) -> &'static str {
        match &self.version {
            None => "not_kept",
            Some(version) if version.is_forgotten => "forgotten",
            Some(version) if version.value.is_none() => "deleted",
            Some(_) => "present",
        }
    }
}

impl Space {
    /// Converts the space to JSON.
    pub fn to_json(&self) -> Value {
        let Self { owner, rules, .. } = self;
        let encoding = Encoding::of(&[&self.prefix]);
        json!({
            "prefix": encoding.write(&self.prefix),
            "encoding": encoding,
            "owner": owner,
            "writers": rules.writers,
            "mode": rules.mode,
            "keep_versions": rules.keep.versions,
            "keep_seconds": rules.keep.seconds,
            "forgettable": rules.is_forgettable,
        })
    }
}

/// Inserts `bytes` as text in the field `name`, and its encoding in the field `encoding_field`.
fn text(object: &mut Map<String, Value>, name: &str, encoding_field: &str, bytes: &[u8]) {
    let encoding = Encoding::of(&[bytes]);
    object.insert(name.into(), encoding.write(bytes).into());
    object.insert(encoding_field.into(), json!(encoding));
}

fn list<T>(items: &[T], to_json: fn(&T) -> Value) -> Value {
    items.iter().map(to_json).collect()
}
