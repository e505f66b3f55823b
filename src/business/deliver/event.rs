//! Formats changes as CloudEvents 1.0.

use bytes::Bytes;
use consortium_blocks::time;
use consortium_client::TrustRoot;
use consortium_client::entries::OpenedChange;
use consortium_client::feed::Kind;
use consortium_client::unstable::{Meaning, News, meaning};
use consortium_crypto::sha256;
use consortium_tables::{EventOrder, RowEvent};
use serde_json::{Value, json};

use crate::Plan;
use crate::json_values::{self, FieldPath};

/// The bytes of a hash that an id contains. A writer cannot find two keys that share that many.
const ID_HASH_BYTES: usize = 16;

/// An event that is ready to be sent.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub(crate) id: String,
    /// The value of the header `webhook-id`. It differs between ledgers, and it has no full stop,
    /// which separates the parts that a signature covers.
    pub(crate) message_id: String,
    /// The time of the block, in microseconds since the Unix epoch.
    pub(crate) time_us: u64,
    pub(crate) is_reload: bool,
    /// Whether the event stands for a record with fields for our company that did not open.
    pub(crate) lacks_fields: bool,
    /// The name and the text of each attribute.
    pub(crate) attributes: Vec<(String, String)>,
    /// The whole CloudEvent on one line.
    pub(crate) json: Bytes,
    /// The part of `json` that is the event's data.
    pub(crate) data: Bytes,
}

impl Event {
    /// Wraps a CloudEvent, whose data has JSON in the strings at `json_paths`. Optional attributes
    /// whose text CloudEvents forbids are omitted.
    pub(crate) fn new(event: Value, json_paths: &[FieldPath<'_>]) -> Self {
        let mut attributes = Vec::new();
        let mut json = String::from("{");
        for (name, value) in event.as_object().into_iter().flatten() {
            let is_optional = matches!(&name[..], "subject" | "signer");
            if let Some(text) = value.as_str()
                && name != "data"
                && (!is_optional || is_allowed(text))
            {
                attributes.push((name.clone(), text.to_owned()));
                json += &format!("\"{name}\":{value},");
            }
        }

        json += "\"data\":";
        let data_start = json.len();
        json += &json_values::write(&event["data"], json_paths);
        let data_end = json.len();
        let json = Bytes::from(json + "}");

        let text = |name: &str| event[name].as_str().unwrap_or_default();
        let name = format!("{} {}", text("source"), text("id"));
        Self {
            id: text("id").into(),
            message_id: format!("msg_{}", short_hash(name.as_bytes())),
            time_us: time::read(text("time")).unwrap_or_default(),
            is_reload: false,
            lacks_fields: false,
            attributes,
            data: json.slice(data_start..data_end),
            json,
        }
    }

    /// Converts an item of the feed. Its id does not depend on the feed's prefix.
    pub(crate) fn of_change(plan: &Plan<'_>, opened: &OpenedChange) -> Self {
        let change = &opened.change;
        let mut data = opened.to_json();
        let meaning = meaning(News::Change(change));
        if matches!(&meaning, Meaning::Reload(reload) if reload.is_gap) {
            let order = end_of_gap(change.position.sequence(), change.time_us);
            return Self::of_reload(plan.trust, order, data);
        }

        let sequence = change.sequence;
        let order = EventOrder {
            time_us: change.time_us,
            transaction: sequence,
            rank: change.rank,
        };
        if change.kind == Kind::Reload {
            return Self::of_reload(plan.trust, order, data);
        }

        let kind = data["kind"].as_str().unwrap_or_default();
        let (id, kind, subject) = if meaning == Meaning::Agreement {
            let id = format!("{sequence}.{kind}");
            let subject = data["agreement"].clone();
            (id, format!("agreement.{kind}"), subject)
        } else {
            let id = format!("{sequence}.{kind}.{}", short_hash(&change.stored_key));
            let subject = json!(str::from_utf8(&change.key).ok());
            (id, format!("key.{kind}"), subject)
        };

        let mut json_paths = Vec::new();
        if plan.has_json_values
            && let Some(value) = change.value.as_deref().and_then(json_values::compact)
        {
            data["value"] = value.into();
            data["encoding"] = "json".into();
            json_paths.push(vec!["value"]);
        }

        let mut event = envelope(plan.trust, &id, &kind, order, data);
        event["subject"] = subject;
        event["signer"] = change.signers.join(",").into();
        Self::new(event, &json_paths)
    }

    pub(crate) fn of_row(plan: &Plan<'_>, row: RowEvent) -> Self {
        let mut json_paths = Vec::new();
        if plan.has_json_values {
            for column in &row.json_columns {
                json_paths.extend([vec!["before", column], vec!["after", column]]);
            }
        }
        Self::new(row.event, &json_paths)
    }

    /// Converts a reload. Its height can grow when it is read again, and the receiver must then not
    /// drop it as a duplicate, so the id has the height.
    pub(crate) fn of_reload(trust: &TrustRoot, order: EventOrder, data: Value) -> Self {
        let prefix = short_hash(data["key"].as_str().unwrap_or_default().as_bytes());
        let id = format!("{}.reload.{}.{prefix}", data["sequence"], data["height"]);
        Self {
            is_reload: true,
            ..Self::new(envelope(trust, &id, "reload", order, data), &[])
        }
    }
}

/// Returns the place of the reload for a gap that ends before the transaction `next`. If the gap
/// has grown when it is read again, the new reload thus sorts after the first one.
pub(crate) fn end_of_gap(next: u64, time_us: u64) -> EventOrder {
    EventOrder {
        time_us,
        transaction: next.saturating_sub(1),
        rank: u64::MAX,
    }
}

fn envelope(trust: &TrustRoot, id: &str, kind: &str, order: EventOrder, data: Value) -> Value {
    let mut event = json!({
        "specversion": "1.0",
        "id": id,
        "source": format!("urn:consortium:{}", trust.chain()),
        "type": format!("consortium.{kind}"),
        "time": data["time"],
        "sequence": format!("{:020}", data["sequence"].as_u64().unwrap_or_default()),
        "order": order.attribute(trust),
        "datacontenttype": "application/json",
    });
    event["data"] = data;
    event
}

fn short_hash(bytes: &[u8]) -> String {
    hex::encode(&sha256(&[bytes]).0[..ID_HASH_BYTES])
}

/// Returns whether CloudEvents allows `text` in an attribute.
fn is_allowed(text: &str) -> bool {
    let is_noncharacter =
        |code| matches!((code, code & 0xfffe), (0xfdd0..=0xfdef, _) | (_, 0xfffe));
    let mut letters = text.chars();
    !text.is_empty()
        && letters.all(|letter| !letter.is_control() && !is_noncharacter(u32::from(letter)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_that_cloudevents_forbids_is_omitted() {
        for (subject, is_kept) in [
            (json!("orders/ü 17"), true),
            (json!("a\nb"), false),
            (json!("a\u{85}"), false),
            (json!("\u{fdd0}"), false),
            (json!("\u{1ffff}"), false),
            (json!(""), false),
            (Value::Null, false),
        ] {
            let event = json!({"id": "1.a/b.0", "subject": subject, "data": subject});
            let event = Event::new(event, &[]);
            let sent: Value = serde_json::from_slice(&event.json).expect("JSON");
            assert_eq!(sent.get("subject").is_some(), is_kept, "{subject}");
            assert_eq!(sent["data"], subject);
            assert_eq!(event.data, subject.to_string());
            assert!(!event.json.contains(&b'\n') && !event.message_id.contains(['.', '/']));
        }
    }
}
