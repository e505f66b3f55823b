//! The JSON forms of business rules, readers, grants and agreements.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::CheckError;
use consortium_application::kv::{Encoding, check_error};
use consortium_blocks::time;
use consortium_confidential::Names;
use consortium_crypto::{Digest, PublicKey, Signature};
use consortium_rules::{Revision, RuleSet};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::agreement::Agreement;
use super::json_transaction::TransactForm;
use super::json_update::UpdateForm;
use super::paid::Stamp;
use super::reader_operations::{Grant, NewConfidential};
use super::reader_rows::{AnnouncedKey, ConfidentialSpace, StoredGrant};
use super::rule_rows::RuleVersion;
use super::space::Who;

/// A rule set. One that does not compile is written in hex, so that it converts back unchanged.
#[derive(Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "rules must be a list of objects with a message and an expression"
)]
pub(crate) enum RuleSetForm {
    Rules(Vec<RuleForm>),
    Hex(String),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RuleForm {
    message: String,
    expression: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfidentialForm {
    origin: Digest,
    names: String,
    id: Digest,
    check: Digest,
    readers: Vec<ReaderForm>,
    grants: Vec<GrantForm>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signature: Option<Signature>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReaderForm {
    name: Who,
    key: PublicKey,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GrantForm {
    reader: PublicKey,
    generation: u32,
    epoch: u32,
    grant: String,
}

impl RuleSetForm {
    pub(crate) fn of(rule_set: &[u8]) -> Self {
        let Some(set) = RuleSet::from_any_bytes(rule_set) else {
            return Self::Hex(hex::encode(rule_set));
        };

        let rules = set.rules().iter().map(|rule| RuleForm {
            message: rule.message().to_owned(),
            expression: rule.expression().to_owned(),
        });
        Self::Rules(rules.collect())
    }

    pub(crate) fn read(self) -> Result<Bytes, CheckError> {
        let rules = match self {
            Self::Rules(rules) => rules,
            Self::Hex(text) => return Encoding::Hex.read(&text).map(Bytes::from),
        };

        let mut set = RuleSet::new(Revision::NEWEST);
        for (index, rule) in rules.iter().enumerate() {
            let added = set.add(&rule.message, &rule.expression);
            added.map_err(|why| check_error(format!("rule {} is invalid: {why}", index + 1)))?;
        }

        Ok(set.to_bytes().into())
    }
}

impl ConfidentialForm {
    pub(crate) fn of(new: &NewConfidential) -> Self {
        Self {
            origin: Digest(new.origin),
            names: name_of(new.names).to_owned(),
            id: Digest(new.id),
            check: Digest(new.check),
            readers: ReaderForm::all(&new.readers),
            grants: new.grants.iter().map(GrantForm::of).collect(),
            signature: new.signature,
        }
    }

    pub(crate) fn read(self) -> Result<NewConfidential, CheckError> {
        let mut all = [Names::Visible, Names::Hidden].into_iter();
        let names = all.find(|names| name_of(*names) == self.names);

        Ok(NewConfidential {
            origin: self.origin.0,
            names: names.ok_or_else(|| check_error("names must be visible or hidden"))?,
            id: self.id.0,
            check: self.check.0,
            readers: ReaderForm::read_all(self.readers)?,
            grants: GrantForm::read_all(self.grants)?,
            signature: self.signature,
        })
    }
}

impl ReaderForm {
    pub(crate) fn all(readers: &BTreeMap<PublicKey, Who>) -> Vec<Self> {
        let readers = readers.clone().into_iter();
        readers.map(|(key, name)| Self { name, key }).collect()
    }

    pub(crate) fn read_all(forms: Vec<Self>) -> Result<BTreeMap<PublicKey, Who>, CheckError> {
        let mut readers = BTreeMap::new();
        for Self { name, key } in forms {
            if readers.insert(key, name).is_some() {
                return Err(check_error(format!("two readers have the key {key}")));
            }
        }

        Ok(readers)
    }
}

impl GrantForm {
    pub(crate) fn of(grant: &Grant) -> Self {
        Self {
            reader: grant.reader,
            generation: grant.generation,
            epoch: grant.epoch,
            grant: hex::encode(grant.bytes),
        }
    }

    pub(crate) fn read_all(forms: Vec<Self>) -> Result<Vec<Grant>, CheckError> {
        let read = |form: Self| {
            let bytes = Encoding::Hex.read(&form.grant)?.try_into();
            let bytes = bytes.map_err(|_| check_error("a grant must have 112 bytes"))?;
            Ok(Grant::new(form.reader, form.generation, form.epoch, bytes))
        };
        forms.into_iter().map(read).collect()
    }
}

fn name_of(names: Names) -> &'static str {
    if names == Names::Hidden {
        "hidden"
    } else {
        "visible"
    }
}

impl Stamp {
    /// Converts the stamp to a JSON object with the same fields as an entry has for its signer.
    pub fn to_json(&self) -> Value {
        json!({
            "height": self.height,
            "time": time::write(self.time_us),
            "client": self.client,
            "signer": self.signer_with_person(),
        })
    }
}

impl RuleVersion {
    /// Converts the rule set to JSON.
    pub fn to_json(&self) -> Value {
        let encoding = Encoding::of(&[&self.prefix]);
        json!({
            "prefix": encoding.write(&self.prefix),
            "encoding": encoding,
            "number": self.number,
            "set_by": self.stamp.to_json(),
            "joint_owners": self.joint_owners,
            "rules": RuleSetForm::of(&self.rule_set),
        })
    }
}

impl AnnouncedKey {
    /// Converts the reading key to JSON.
    pub fn to_json(&self) -> Value {
        json!({
            "key": hex::encode(self.key.to_bytes()),
            "generation": self.key.generation(),
            "announced_by": self.stamp.to_json(),
        })
    }
}

impl ConfidentialSpace {
    /// Converts the description of the space to JSON.
    pub fn to_json(&self) -> Value {
        let readers = self.readers.iter().map(|(key, reader)| {
            json!({ "name": reader.who, "key": key, "first_epoch": reader.first_epoch })
        });

        let encoding = Encoding::of(&[&self.prefix]);
        json!({
            "prefix": encoding.write(&self.prefix),
            "encoding": encoding,
            "origin": Digest(self.origin),
            "names": name_of(self.names),
            "id": Digest(self.id),
            "created": time::write(self.created_us),
            "removed": self.is_removed,
            "revision": self.revision,
            "epoch": self.epoch,
            "check": Digest(self.check),
            "readers": Vec::from_iter(readers),
        })
    }
}

impl StoredGrant {
    /// Converts the grant to JSON.
    pub fn to_json(&self) -> Value {
        let mut grant = json!(GrantForm::of(&self.grant));
        grant["check"] = json!(Digest(self.check));
        grant["granter"] = json!(self.granter);
        grant
    }
}

impl Agreement {
    /// Converts the agreement to JSON. The field `state` is the recorded state.
    pub fn to_json(&self) -> Value {
        let parties = self.parties.iter().map(|party| {
            let acceptance = party.acceptance.as_ref().map(Stamp::to_json);
            json!({ "name": party.who, "accepted_by": acceptance })
        });

        let mut agreement = json!({
            "id": self.id,
            "state": self.state.name(),
            "proposed_by": self.proposer.to_json(),
            "deadline": time::write(self.deadline_us),
            "closed_by": self.closed_by.as_ref().map(Stamp::to_json),
            "parties": Vec::from_iter(parties),
            "transact": TransactForm::of(&self.transaction),
        });
        if let Some(title) = self.title() {
            agreement["title"] = title.into();
        }
        if let Some(update) = &self.update {
            agreement["update"] = json!(UpdateForm::of(update));
        }
        agreement
    }
}
