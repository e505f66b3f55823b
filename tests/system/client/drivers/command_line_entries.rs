//! Performs the calls on entries with the commands, and reads their output as a script would.

use std::fs;

use serde_json::{Value, json};

use super::command_line::CommandLine;
use super::{Failure, items, text};
use crate::client::calls::with;

const PROOF_FILE: &str = "driver.entry.proof";
/// The words with which `get` says that a key has other content than a value.
const REFUSALS: [(&str, &str); 3] = [
    ("was forgotten", "forgotten"),
    ("are closed", "closed"),
    ("not a reader", "unreadable"),
];

impl CommandLine<'_> {
    pub(super) fn perform_on_entries(&self, name: &str, call: &Value) -> Result<Value, Failure> {
        let key = text(&call["key"]);
        let renamed = |fields: Value| self.perform(&with(call.clone(), &fields));

        match name {
            "delete" | "forget" | "transact" => renamed(json!({ "call": name })),
            "follow" => self.follow_entries(call),
            "history" | "list" => self.listing(name, call),
            "prove" => self.prove(call),
            "read" => self.read(call, &["get", key]),
            "read_json" => {
                let entry = self.read(call, &["get", key])?;
                let json = entry["value"].as_str().unwrap_or("null");
                Ok(serde_json::from_str(json).expect("JSON"))
            }
            "set" => {
                let mut command = self.command(call, &["submit", "set", key]);
                for (list, option) in [("fields", ""), ("expected", "--if=")] {
                    let fields = call[list].as_object().expect("an object").iter();
                    command.args(fields.map(|(name, value)| format!("{option}{name}:={value}")));
                }
                self.run(&mut command).map(|_| Value::Null)
            }
            "write" => renamed(json!({ "call": "put" })),
            "write_json" => renamed(json!({ "call": "put", "value": call["json"].to_string() })),
            other => panic!("unknown call {other}"),
        }
    }

    fn read(&self, call: &Value, words: &[&str]) -> Result<Value, Failure> {
        let key = &call["key"];
        match self.document(call, words) {
            Ok(found) if found["value"].is_null() => Ok(entry(key, "absent", &Value::Null)),
            Ok(found) => Ok(entry(key, "value", &found["value"])),
            Err(failure) => {
                let message = text(&failure.0["message"]);
                match REFUSALS.iter().find(|(words, _)| message.contains(words)) {
                    Some((_, content)) => Ok(entry(key, content, &Value::Null)),
                    None => Err(failure),
                }
            }
        }
    }

    fn listing(&self, name: &str, call: &Value) -> Result<Value, Failure> {
        let mut command = self.command(call, &[name, text(&call["key"]), "--reveal", "--partial"]);
        command.args(call["at"].as_u64().map(|height| format!("--at={height}")));
        let page = self.run(&mut command)?;

        let mut entries = Vec::new();
        for item in items(&page["entries"]) {
            let is_item =
                |other: &Value| other["key"] == item["key"] && other["version"] == item["version"];
            let content = match text(&item["state"]) {
                "present" if !items(&page["unreadable"]).any(is_item) => "value",
                "deleted" => "absent",
                "forgotten" => "forgotten",
                _ => "unreadable",
            };

            let facts = json!({
                "version": item["version"],
                "height": item["height"],
                "signers": Vec::from_iter(text(&item["signer"]).split_terminator(',')),
            });
            entries.push(with(entry(&item["key"], content, &item["value"]), &facts));
        }

        for closing in items(&page["closed"]) {
            entries.push(entry(&closing["prefix"], "closed", &Value::Null));
        }
        Ok(json!({ "entries": entries, "position": page["sequence"].to_string() }))
    }

    fn follow_entries(&self, call: &Value) -> Result<Value, Failure> {
        let mut options = vec!["--changes", "--from", text(&call["from"])];
        if call["reveal"] == true {
            options.push("--reveal");
        }
        let prefix = json!({ "prefix": call["key"] });
        let changes = self.follow(&with(call.clone(), &prefix), &options)?;

        let mut entries = Vec::new();
        for change in &changes {
            let stored_key = &change["stored_key"];
            let value = &change["value"];
            let key = match text(&change["key"]) {
                "" => stored_key,
                _ => &change["key"],
            };

            entries.push(match text(&change["kind"]) {
                "put" if text(value).starts_with("forgettable:") => entry(key, "withheld", value),
                "put" => entry(key, "value", value),
                "delete" => entry(key, "absent", value),
                // A hidden name is erased with its value, so a copy must be loaded again.
                "forget" if is_hidden(text(stored_key)) => entry(&call["key"], "reload", value),
                "forget" => entry(key, "forgotten", value),
                kind => entry(key, kind, value),
            });
        }

        let position = changes.last().map(|change| &change["position"]);
        Ok(json!({ "entries": entries, "position": position }))
    }

    fn prove(&self, call: &Value) -> Result<Value, Failure> {
        let key = text(&call["key"]);
        let path = self.place.path(PROOF_FILE);
        let entry = self.read(call, &["get", key, "--proof", PROOF_FILE])?;

        let reveals_secret = entry["content"] == "value" && key.starts_with("_private/");
        if reveals_secret {
            fs::remove_file(&path).expect("removed");
            self.run(&mut self.command(call, &["disclose", key, "--proof", PROOF_FILE]))?;
        }

        let file = fs::read_to_string(&path).map_err(|error| Failure::new("failed", error))?;
        fs::remove_file(&path).expect("removed");
        Ok(json!({ "entry": entry, "file": file, "reveals_secret": reveals_secret }))
    }
}

fn entry(key: &Value, content: &str, value: &Value) -> Value {
    let value = (content == "value").then_some(value);
    json!({ "key": key, "content": content, "value": value })
}

/// Returns whether a stored key ends with the keyed hash of a name.
fn is_hidden(stored_key: &str) -> bool {
    let name = stored_key.rsplit('/').next().unwrap_or_default();
    stored_key.starts_with("_private/") && name.len() == 64
}
