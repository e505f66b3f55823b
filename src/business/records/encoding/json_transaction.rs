//! The JSON form of a transaction, which operations and stored agreements share.

use bytes::Bytes;
use consortium_application::CheckError;
use consortium_application::kv::Encoding;
use serde::{Deserialize, Serialize};

use super::transaction::{Condition, Transaction};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TransactForm {
    #[serde(rename = "if", default, skip_serializing_if = "Vec::is_empty")]
    conditions: Vec<ConditionForm>,
    #[serde(rename = "do")]
    changes: Vec<ChangeForm>,
    #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
    encoding: Encoding,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum ConditionForm {
    Absent { key: String },
    Value { key: String, value: String },
    Version { key: String, version: u64 },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum ChangeForm {
    Put { key: String, value: String },
    Del { key: String },
}

impl TransactForm {
    pub(crate) fn of(transaction: &Transaction) -> Self {
        let mut parts: Vec<&[u8]> = Vec::new();
        for (key, condition) in &transaction.conditions {
            parts.push(key);
            if let Condition::Value(value) = condition {
                parts.push(value);
            }
        }
        for (key, value) in &transaction.changes {
            parts.extend([&key[..], value.as_deref().unwrap_or_default()]);
        }
        let encoding = Encoding::of(&parts);

        let conditions = transaction.conditions.iter().map(|(key, condition)| {
            let key = encoding.write(key);
            match *condition {
                Condition::Absent => ConditionForm::Absent { key },
                Condition::Version(version) => ConditionForm::Version { key, version },
                Condition::Value(ref value) => {
                    let value = encoding.write(value);
                    ConditionForm::Value { key, value }
                }
            }
        });
        let changes = transaction.changes.iter().map(|(key, value)| {
            let key = encoding.write(key);
            match value.as_ref().map(|value| encoding.write(value)) {
                Some(value) => ChangeForm::Put { key, value },
                None => ChangeForm::Del { key },
            }
        });

        Self {
            conditions: conditions.collect(),
            changes: changes.collect(),
            encoding,
        }
    }

    pub(crate) fn read(self) -> Result<Transaction, CheckError> {
        let bytes = |text: String| self.encoding.read(&text).map(Bytes::from);
        let mut all = Transaction::default();

        for condition in self.conditions {
            let (key, condition) = match condition {
                ConditionForm::Absent { key } => (key, Condition::Absent),
                ConditionForm::Value { key, value } => (key, Condition::Value(bytes(value)?)),
                ConditionForm::Version { key, version } => (key, Condition::Version(version)),
            };
            all = all.only_if(bytes(key)?, condition);
        }

        for change in self.changes {
            all = match change {
                ChangeForm::Put { key, value } => all.put(bytes(key)?, bytes(value)?),
                ChangeForm::Del { key } => all.delete(bytes(key)?),
            };
        }

        Ok(all)
    }
}
