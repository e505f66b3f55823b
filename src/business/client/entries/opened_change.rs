//! Adds the private fields to the changes of a feed, for the callers that pass those changes on.

use serde_json::{Value, json};

use super::{Breach, Content, Entry, Error, Follower, HiddenField};
use crate::feed::{Change, Kind};

/// A change whose value is the whole record, as far as the reader may see it. The put of a record
/// in breach becomes [`Kind::Unreadable`], so that it is not mistaken for a value or a deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenedChange {
    /// The change.
    pub change: Change,
    /// See [`Entry::hidden_fields`].
    pub hidden_fields: Vec<HiddenField>,
    /// See [`Entry::breach`].
    pub breach: Option<Breach>,
}

impl OpenedChange {
    fn new(mut change: Change, entry: Entry) -> Self {
        if let (Some(value), Content::Value(whole)) = (&mut change.value, entry.content) {
            *value = whole;
        }
        if let Some(breach) = &entry.breach {
            change.kind = Kind::Unreadable;
            change.problem = Some(breach.to_string());
            change.value = None;
        }

        Self {
            change,
            hidden_fields: entry.hidden_fields,
            breach: entry.breach,
        }
    }

    /// Returns the line that `tail --changes -o json` prints.
    pub fn to_json(&self) -> Value {
        let mut line = self.change.to_json();
        if !self.hidden_fields.is_empty() {
            let fields = self.hidden_fields.iter();
            line["hidden_fields"] = fields
                .map(|field| json!({"name": field.name, "reason": field.reason.name()}))
                .collect();
        }
        if let Some(breach) = &self.breach {
            line["breach"] = json!({
                "version": breach.version,
                "message": breach.message,
                "signers": breach.signers,
            });
        }
        line
    }
}

/// Like [`Follower::step`] with the private fields of the record. Many records share their
/// requests. It is safe to cancel.
///
/// # Errors
///
/// Fails like [`Follower::next`].
pub async fn step_opened(follower: &mut Follower) -> Result<Option<OpenedChange>, Error> {
    let Some((change, record)) = follower.step_with_record().await? else {
        return Ok(None);
    };
    let record = record.unwrap_or_else(|| Entry::new(Default::default(), Content::Absent));
    Ok(Some(OpenedChange::new(change, record)))
}
