//! Explains an operation of the ledger or of its application, for `verify` and for CSV output.

use bytes::Bytes;
use consortium_application::{Application, ordered_keys, words};
use consortium_blocks::Genesis;
use consortium_committee::MemberId;
use consortium_membership::register::describe::{operation_json, operation_keys};
use consortium_membership::register::upgrade::Payload;
use consortium_membership::register::{self, Act, is_own};
use serde_json::Value;

pub use crate::shared::wording::KeyUse;
use crate::shared::{plugins, wording};
use crate::shell::output::short;

/// The operations of the built-in applications that act on one key.
const KEY_OPERATIONS: [&str; 5] = ["put", "del", "get", "cas", "forget"];

/// Explains the operations of one ledger.
pub struct Explainer {
    name: String,
    /// The application, if this program includes it.
    application: Option<Box<dyn Application>>,
    founders: Vec<(MemberId, String)>,
}

impl KeyUse {
    /// Reads an operation on one key from `json`, whose texts are hexadecimal if `is_hex` is set.
    pub fn of(json: &Value, is_hex: bool) -> Option<Self> {
        let bytes = |text: &Value| match text.as_str()? {
            text if is_hex => hex::decode(text).ok(),
            text => Some(text.as_bytes().to_vec()),
        };

        let action = Some(Explainer::name(json)).filter(|name| KEY_OPERATIONS.contains(name))?;
        let fields = &json[action];
        Some(Self {
            action: action.to_owned(),
            key: bytes(&fields["key"])?,
            value: bytes(&fields["value"]).or_else(|| bytes(&fields["new"])),
        })
    }
}

impl Explainer {
    /// Creates the explainer for the application called `name`.
    pub fn new(name: &str, genesis: Option<&Genesis>) -> Self {
        let founders = genesis.iter().flat_map(|genesis| &genesis.founders);

        Self {
            name: name.to_owned(),
            application: plugins::application(name).ok(),
            founders: founders
                .map(|founder| (MemberId::of(&founder.identity), founder.name.clone()))
                .collect(),
        }
    }

    /// Returns the name of the ledger's application.
    pub fn application(&self) -> &str {
        &self.name
    }

    /// Returns the most readable JSON form of an encoded operation.
    pub fn json(&self, operation: &[u8]) -> Value {
        operation_json(operation, |bytes| match &self.application {
            Some(application) => words::readable_json(&**application, bytes),
            None => hex::encode(bytes).into(),
        })
    }

    /// Returns the keys by which a filter selects an encoded operation.
    pub fn filter_keys(&self, operation: &[u8]) -> Vec<Bytes> {
        operation_keys(operation, |bytes| match &self.application {
            Some(application) => ordered_keys(&**application, bytes),
            None => Vec::new(),
        })
    }

    /// Decodes the operation of an event if the event shows it in hex.
    pub fn decoded(&self, json: Value) -> Value {
        if words::is_built_in(&self.name)
            && let Some(text) = json.as_str()
            && let Ok(bytes) = hex::decode(text)
        {
            return self.json(&bytes);
        }
        json
    }

    /// Describes an operation in the imperative, and abbreviates values over `chars_max`.
    pub fn words(&self, json: &Value, chars_max: usize) -> String {
        let describe = |json: &Value| words::describe(&self.name, json, chars_max);
        let Some(bytes) = own_bytes(json) else {
            return describe(json);
        };

        match Payload::from_operation(&bytes) {
            Some(Payload::Consent(upgrade, _)) => return format!("consent to {}", upgrade.to),
            Some(Payload::Switch(upgrade, _)) => return format!("switch to {}", upgrade.to),
            None => {}
        }

        let name_of = |id: &MemberId| {
            let (_, name) = self.founders.iter().find(|(founder, _)| founder == id)?;
            Some(format!("{name} ({})", short(id)))
        };
        let described =
            register::words::operation(&bytes, &name_of, |inner| describe(&self.json(inner)));
        described.unwrap_or_else(|| "execute a malformed operation of the ledger".into())
    }

    /// Returns the name of an operation, such as `put`.
    pub fn name(json: &Value) -> &str {
        if let Some(act) = unlabelled_act(json) {
            return act.name();
        }

        let first = || Some(json.as_object()?.keys().next()?.as_str());
        let own = json.get("ledger").and_then(Value::as_str);
        own.or_else(first).unwrap_or("unknown")
    }

    /// Returns the keys that an operation of a built-in application reads or changes directly.
    pub fn keys(&self, json: &Value) -> Vec<KeyUse> {
        if !words::is_built_in(&self.name) {
            return Vec::new();
        }

        let several = wording::find(|wording| (wording.keys)(json));
        several.unwrap_or_else(|| {
            let is_hex = json[Self::name(json)]["encoding"] == "hex";
            Vec::from_iter(KeyUse::of(json, is_hex))
        })
    }
}

/// Decodes an operation of format 4, which events call `malformed`.
pub(crate) fn unlabelled_act(json: &Value) -> Option<Act> {
    let act = Act::from_bytes(&own_bytes(json)?).ok();
    act.filter(|act| act.first_format() >= 4)
}

/// Returns the bytes of an operation in JSON, if it is one of the ledger's own.
pub(crate) fn own_bytes(json: &Value) -> Option<Vec<u8>> {
    let text = json.get("ledger").and(json.get("bytes"))?.as_str()?;
    hex::decode(text).ok().filter(|bytes| is_own(bytes))
}
