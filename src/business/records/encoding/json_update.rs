//! The JSON form of an update, which operations and stored agreements share.
//!
//! The fields of a set are JSON text inside a string, because a JSON library would round their
//! numbers.

use bytes::Bytes;
use consortium_application::CheckError;
use consortium_application::kv::Encoding;
use serde::{Deserialize, Serialize};

use super::json_transaction::TransactForm;
use super::transaction::Transaction;
use super::update::{FieldSet, Update};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UpdateForm {
    set: Vec<SetForm>,
    #[serde(skip_serializing_if = "Option::is_none")]
    transact: Option<TransactForm>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SetForm {
    keys: Vec<String>,
    fields: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expected: Option<String>,
    #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
    encoding: Encoding,
}

impl UpdateForm {
    pub(crate) fn of(update: &Update) -> Self {
        let has_transaction = update.transaction != Transaction::default();
        Self {
            set: update.sets.iter().map(SetForm::of).collect(),
            transact: has_transaction.then(|| TransactForm::of(&update.transaction)),
        }
    }

    pub(crate) fn read(self) -> Result<Update, CheckError> {
        let transaction = self.transact.map(TransactForm::read).transpose()?;
        let sets: Result<_, _> = self.set.into_iter().map(SetForm::read).collect();
        Ok(Update::new(transaction.unwrap_or_default(), sets?))
    }
}

impl SetForm {
    fn of(set: &FieldSet) -> Self {
        let keys = Vec::from_iter(set.keys.iter().map(|key| &key[..]));
        let encoding = Encoding::of(&keys);
        Self {
            keys: keys.into_iter().map(|key| encoding.write(key)).collect(),
            fields: set.fields.clone(),
            expected: (set.expected != "{}").then(|| set.expected.clone()),
            encoding,
        }
    }

    fn read(self) -> Result<FieldSet, CheckError> {
        let mut keys = Vec::new();
        for key in &self.keys {
            keys.push(Bytes::from(self.encoding.read(key)?));
        }

        let set = FieldSet::new(keys, self.fields);
        Ok(match self.expected {
            Some(expected) => set.only_if(expected),
            None => set,
        })
    }
}
