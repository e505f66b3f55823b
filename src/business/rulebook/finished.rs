//! The setting `finished`, which says when a record no longer has to change.
//!
//! It names only ordinary fields of the record itself. The members can therefore check it before
//! a closing, and the answer cannot change once the record is frozen.

use std::fmt;

use consortium_records::unstable::FinishedWhen;
use serde_json::Value;

/// The values that the fields of a finished record have. It is displayed in plain words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    /// Each of these fields must have one of the values beside it.
    pub(crate) fields: Vec<(String, Vec<Value>)>,
}

impl Finished {
    /// Returns whether the stored `record` is finished. A value that is not a record never is.
    pub fn is_met_by(&self, record: &[u8]) -> bool {
        let Ok(record) = serde_json::from_slice::<Value>(record) else {
            return false;
        };
        let mut fields = self.fields.iter();
        fields.all(|(name, values)| values.contains(&record[name]))
    }

    /// Returns the form in which the members check the condition.
    pub(crate) fn declared(&self) -> FinishedWhen {
        let fields = self
            .fields
            .iter()
            .map(|(name, values)| (name.clone(), values.iter().map(Value::to_string).collect()));
        FinishedWhen {
            fields: fields.collect(),
        }
    }
}

impl fmt::Display for Finished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clauses = self.fields.iter().map(|(name, values)| {
            let values = Vec::from_iter(values.iter().map(Value::to_string));
            format!("{name} is {}", values.join(" or "))
        });
        f.write_str(&Vec::from_iter(clauses).join(", and "))
    }
}
