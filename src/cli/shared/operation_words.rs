//! Explains an operation of the ledger or of its application, for `verify` and for CSV output.

use serde_json::{Value, json};

use crate::application::{Application, Registry, words};
use crate::blocks::Genesis;
use crate::cli::shell::output::short;
use crate::committee::MemberId;
use crate::membership::register::describe::operation_json;
use crate::membership::register::upgrade::Payload;
use crate::membership::register::{self, Act, is_own};
use consortium_records as records;

/// The operations of the built-in applications that act on one key.
const KEY_OPERATIONS: [&str; 5] = ["put", "del", "get", "cas", "forget"];

/// Explains the operations of one ledger.
pub(crate) struct Explainer {
    name: String,
    /// The application, if this program includes it.
    application: Option<Box<dyn Application>>,
    founders: Vec<(MemberId, String)>,
}

/// What an operation does to one key.
pub(crate) struct KeyUse {
    /// The name of the operation, such as `put` or `del`.
    pub(crate) action: String,
    pub(crate) key: Vec<u8>,
    /// The value that it writes.
    pub(crate) value: Option<Vec<u8>>,
}

impl Explainer {
    /// Creates the explainer for the application called `name`.
    pub(crate) fn new(name: &str, genesis: Option<&Genesis>) -> Self {
        let plugin = Registry::standard().and_then(|registry| registry.get(name));
        let founders = genesis.iter().flat_map(|genesis| &genesis.founders);

        Self {
            name: name.to_owned(),
            application: plugin.ok().map(|plugin| (plugin.make)()),
            founders: founders
                .map(|founder| (MemberId::of(&founder.identity), founder.name.clone()))
                .collect(),
        }
    }

    /// Returns whether the ledger runs the `records` application.
    pub(crate) fn is_records(&self) -> bool {
        self.name == records::PLUGIN.name
    }

    /// Returns the most readable JSON form of an encoded operation.
    pub(crate) fn json(&self, operation: &[u8]) -> Value {
        operation_json(operation, |bytes| match &self.application {
            Some(application) => words::readable_json(&**application, bytes),
            None => hex::encode(bytes).into(),
        })
    }

    /// Decodes the operation of an event if the event shows it in hex.
    pub(crate) fn decoded(&self, json: Value) -> Value {
        if words::is_built_in(&self.name)
            && let Some(text) = json.as_str()
            && let Ok(bytes) = hex::decode(text)
        {
            return self.json(&bytes);
        }
        json
    }

    /// Describes an operation in the imperative, and abbreviates values over `chars_max`.
    pub(crate) fn words(&self, json: &Value, chars_max: usize) -> String {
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
    pub(crate) fn name(json: &Value) -> &str {
        if let Some(act) = unlabelled_act(json) {
            return act.name();
        }

        let first = || Some(json.as_object()?.keys().next()?.as_str());
        let own = json.get("ledger").and_then(Value::as_str);
        own.or_else(first).unwrap_or("unknown")
    }

    /// Returns the keys that an operation of a built-in application reads or changes directly.
    pub(crate) fn keys(&self, json: &Value) -> Vec<KeyUse> {
        if !words::is_built_in(&self.name) {
            return Vec::new();
        }

        let name = Self::name(json);
        if let Some(update) = json.get("update") {
            return self.keys_of_update(update, "");
        }
        if let Some(update) = json[name].get("update") {
            return self.keys_of_update(update, &format!("{name} "));
        }

        // `propose` and `accept` contain a transaction, which may or may not execute.
        let (fields, stage) = match json[name].get("transact") {
            Some(inner) => (inner, format!("{name} ")),
            None => (&json[name], String::new()),
        };

        let bytes = |text: &Value| match text.as_str()? {
            text if fields["encoding"] == "hex" => hex::decode(text).ok(),
            text => Some(text.as_bytes().to_vec()),
        };
        let key_use = |json: &Value| {
            let action = Some(Self::name(json)).filter(|name| KEY_OPERATIONS.contains(name))?;
            let fields = &json[action];
            Some(KeyUse {
                action: format!("{stage}{action}"),
                key: bytes(&fields["key"])?,
                value: bytes(&fields["value"]).or_else(|| bytes(&fields["new"])),
            })
        };

        match fields["do"].as_array() {
            Some(changes) => changes.iter().filter_map(key_use).collect(),
            None => key_use(json).into_iter().collect(),
        }
    }

    /// Returns the keys of an update. The value of a record is the object of the fields to set.
    fn keys_of_update(&self, update: &Value, stage: &str) -> Vec<KeyUse> {
        let mut uses = self.keys(&json!({ "transact": update["transact"] }));
        for set in update["set"].as_array().into_iter().flatten() {
            let keys = set["keys"].as_array().into_iter().flatten();
            for key in keys.filter_map(Value::as_str) {
                uses.push(KeyUse {
                    action: "set".into(),
                    key: match set["encoding"].as_str() {
                        Some("hex") => hex::decode(key).unwrap_or_default(),
                        Some(_) | None => key.into(),
                    },
                    value: set["fields"].as_str().map(Vec::from),
                });
            }
        }

        for key_use in &mut uses {
            key_use.action.insert_str(0, stage);
        }
        uses
    }
}

/// Decodes an operation of format 4, which events call `malformed`.
pub(crate) fn unlabelled_act(json: &Value) -> Option<Act> {
    let act = Act::from_bytes(&own_bytes(json)?).ok();
    act.filter(|act| act.first_format() >= 4)
}

/// Returns the bytes of an operation in JSON, if it is one of the ledger's own.
fn own_bytes(json: &Value) -> Option<Vec<u8>> {
    let text = json.get("ledger").and(json.get("bytes"))?.as_str()?;
    hex::decode(text).ok().filter(|bytes| is_own(bytes))
}
