//! Serialises a result as JSON, adding a `code_name` next to its numeric code.
//!
//! The name is omitted if the code is unknown or ambiguous.

use consortium_application as application;
use consortium_membership::register::{ClientRefusal, LimitRefusal, Refusal};
use serde::{Serialize, Serializer};

use crate::{Encoding, Outcome};

/// The name of a result code.
#[derive(Serialize)]
#[serde(untagged)]
enum CodeName {
    Application(&'static str),
    Ledger(Refusal),
    Clients(ClientRefusal),
    Limits(LimitRefusal),
}

impl CodeName {
    fn of(code: u16) -> Option<Self> {
        let of_application = || application::code_name(code).map(Self::Application);
        Refusal::of(code)
            .map(Self::Ledger)
            .or(ClientRefusal::of(code).map(Self::Clients))
            .or(LimitRefusal::of(code).map(Self::Limits))
            .or_else(of_application)
    }
}

#[derive(Serialize)]
struct OutcomeJson<'a> {
    code: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    code_name: Option<CodeName>,
    value: &'a str,
    encoding: Encoding,
}

impl Serialize for Outcome {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let written = OutcomeJson {
            code: self.code,
            code_name: CodeName::of(self.code),
            value: &self.value,
            encoding: self.encoding,
        };
        written.serialize(to)
    }
}

#[cfg(test)]
mod tests {
    use application::{Plugin, Registration, kv};

    use super::*;

    static OTHER: Plugin = Plugin {
        name: "other",
        ..kv::PLUGIN
    };
    inventory::submit!(Registration(&OTHER));

    #[test]
    fn a_known_code_is_written_with_its_name() {
        let written = |code| serde_json::to_value(Outcome::new(code, b"a")).expect("JSON");
        let done = serde_json::json!({
            "code": 0, "code_name": "done", "value": "a", "encoding": "utf8"
        });
        assert_eq!(written(0), done);
        assert_eq!(written(260)["code_name"], "no_member");
        // These tests register another application, whose codes 1 to 255 are its own.
        for code in [2, 255, u16::MAX] {
            let unknown = serde_json::json!({ "code": code, "value": "a", "encoding": "utf8" });
            assert_eq!(written(code), unknown);
        }
        let read: Outcome = serde_json::from_value(done).expect("an outcome");
        assert_eq!(read, Outcome::new(0, b"a"));
    }
}
