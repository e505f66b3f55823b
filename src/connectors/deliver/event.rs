//! Formats changes as CloudEvents 1.0, in the structured JSON mode.

use bytes::Bytes;
use consortium_blocks::time;
use consortium_client::feed::{Change, Kind};
use consortium_crypto::{Digest, sha256};
use serde_json::{Value, json};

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
    /// The CloudEvent on one line.
    pub(crate) json: Bytes,
}

impl Event {
    /// Wraps a CloudEvent. Optional attributes whose text CloudEvents forbids are omitted.
    pub(crate) fn new(mut event: Value) -> Self {
        if let Some(fields) = event.as_object_mut() {
            fields.retain(|name, value| {
                !matches!(&name[..], "subject" | "signer") || value.as_str().is_some_and(is_allowed)
            });
        }

        let text = |name: &str| event[name].as_str().unwrap_or_default();
        let name = format!("{} {}", text("source"), text("id"));
        Self {
            id: text("id").into(),
            message_id: format!("msg_{}", short_hash(name.as_bytes())),
            time_us: time::read(text("time")).unwrap_or_default(),
            json: event.to_string().into(),
        }
    }

    /// Converts an item of the feed. Its id does not depend on the feed's prefix.
    pub(crate) fn of_change(chain: &Digest, change: &Change) -> Self {
        let data = change.to_json();
        if change.kind == Kind::Reload {
            return Self::of_reload(chain, data);
        }

        let sequence = change.sequence;
        let kind = data["kind"].as_str().unwrap_or_default();
        let (id, kind, subject) = if change.stored_key.is_empty() && change.agreement.is_some() {
            let id = format!("{sequence}.{kind}");
            let subject = data["agreement"].clone();
            (id, format!("agreement.{kind}"), subject)
        } else {
            let id = format!("{sequence}.{kind}.{}", short_hash(&change.stored_key));
            let subject = json!(str::from_utf8(&change.key).ok());
            (id, format!("key.{kind}"), subject)
        };

        let mut event = envelope(chain, &id, &kind, data);
        event["subject"] = subject;
        event["signer"] = change.signers.join(",").into();
        Self::new(event)
    }

    /// Converts a reload. Its height can grow when it is read again, and the receiver must then not
    /// drop it as a duplicate, so the id has the height.
    pub(crate) fn of_reload(chain: &Digest, data: Value) -> Self {
        let prefix = short_hash(data["key"].as_str().unwrap_or_default().as_bytes());
        let id = format!("{}.reload.{}.{prefix}", data["sequence"], data["height"]);
        Self::new(envelope(chain, &id, "reload", data))
    }
}

fn envelope(chain: &Digest, id: &str, kind: &str, data: Value) -> Value {
    let mut event = json!({
        "specversion": "1.0",
        "id": id,
        "source": format!("urn:consortium:{chain}"),
        "type": format!("consortium.{kind}"),
        "time": data["time"],
        "sequence": format!("{:020}", data["sequence"].as_u64().unwrap_or_default()),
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
            let event = Event::new(json!({"id": "1.a/b.0", "subject": subject, "data": subject}));
            let sent: Value = serde_json::from_slice(&event.json).expect("JSON");
            assert_eq!(sent.get("subject").is_some(), is_kept, "{subject}");
            assert_eq!(sent["data"], subject);
            assert!(!event.json.contains(&b'\n') && !event.message_id.contains(['.', '/']));
        }
    }
}
