//! The form in which a genesis document is written and hashed.
//!
//! A format above 4 is written as version 4, and named in front of the committee engine, as in
//! `format-5/mod-smart`. Clients only hash that field, so they can use a ledger whose format they
//! do not know. A member that lacks the format refuses to start, because it would compute different
//! results.

use serde::{Deserialize, Serialize};

use super::genesis::{Founder, Genesis, Parameters};
use super::predecessor::Predecessor;

/// The highest number that the field `version` of a written document has.
const WRITTEN_VERSION_MAX: u8 = 4;

/// The fields of `genesis.json` as they are written.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GenesisFile {
    version: u8,
    name: String,
    founded_us: u64,
    #[serde(default)]
    parameters: Parameters,
    founders: Vec<Founder>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    successor_of: Option<Predecessor>,
}

impl Genesis {
    /// Returns the value of the field `version` in the written document.
    pub(crate) fn written_version(&self) -> u8 {
        self.version.min(WRITTEN_VERSION_MAX)
    }

    /// Returns the value of the field `committee_engine` in the written document.
    pub(crate) fn written_committee_engine(&self) -> String {
        let engine = &self.parameters.committee_engine;
        if self.version <= WRITTEN_VERSION_MAX {
            return engine.clone();
        }
        format!("format-{}/{engine}", self.version)
    }
}

/// Splits a written committee engine into the later format that it names and the engine itself.
pub(crate) fn split_format(written: &str) -> Option<(u8, &str)> {
    let (digits, engine) = written.strip_prefix("format-")?.split_once('/')?;
    let format = digits.parse::<u8>().ok()?;

    // Another spelling of the number would change the chain ID when the document is written again.
    let is_canonical = format.to_string() == digits;
    (is_canonical && format > WRITTEN_VERSION_MAX).then_some((format, engine))
}

impl From<Genesis> for GenesisFile {
    fn from(genesis: Genesis) -> Self {
        let version = genesis.written_version();
        let committee_engine = genesis.written_committee_engine();

        Self {
            version,
            name: genesis.name,
            founded_us: genesis.founded_us,
            parameters: Parameters {
                committee_engine,
                ..genesis.parameters
            },
            founders: genesis.founders,
            successor_of: genesis.successor_of,
        }
    }
}

impl TryFrom<GenesisFile> for Genesis {
    type Error = String;

    fn try_from(file: GenesisFile) -> Result<Self, String> {
        let mut genesis = Self {
            version: file.version,
            name: file.name,
            founded_us: file.founded_us,
            parameters: file.parameters,
            founders: file.founders,
            successor_of: file.successor_of,
        };

        // The other clients would reject this spelling. `Genesis::check` reports unknown formats.
        if (WRITTEN_VERSION_MAX + 1..=super::GENESIS_VERSION).contains(&genesis.version) {
            return Err(format!(
                "format {} must be written as \"version\": {WRITTEN_VERSION_MAX} with \
                 \"committee_engine\": {:?}",
                genesis.version,
                genesis.written_committee_engine()
            ));
        }

        if genesis.version == WRITTEN_VERSION_MAX
            && let Some((format, engine)) = split_format(&genesis.parameters.committee_engine)
        {
            genesis.version = format;
            genesis.parameters.committee_engine = engine.to_owned();
        }
        Ok(genesis)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{Genesis, GenesisError, testing};

    fn genesis_of(version: u8) -> Genesis {
        Genesis {
            version,
            ..testing::full_genesis()
        }
    }

    fn written(genesis: &Genesis) -> Value {
        serde_json::from_str(&genesis.to_json()).expect("it is JSON")
    }

    #[test]
    fn format_5_is_written_as_version_4_and_has_a_chain_of_its_own() {
        let genesis = genesis_of(5);
        let document = written(&genesis);
        assert_eq!(document["version"], 4);
        assert_eq!(
            document["parameters"]["committee_engine"],
            "format-5/mod-smart"
        );
        assert_eq!(Genesis::from_json(&genesis.to_json()), Ok(genesis.clone()));
        assert_ne!(genesis.chain(), genesis_of(4).chain());

        // A client hashes the fields as they are written.
        let mut literal = genesis_of(4);
        literal.parameters.committee_engine = "format-5/mod-smart".into();
        assert_eq!(literal.chain(), genesis.chain());
        assert!(matches!(
            literal.check(),
            Err(GenesisError::Parameter {
                field: "committee_engine",
                ..
            })
        ));
    }

    #[test]
    fn only_one_spelling_names_a_later_format() {
        for (version, engine, format) in [
            (4, "format-5/mod-smart", Some(5)),
            (4, "format-05/mod-smart", Some(4)),
            (4, "format-3/mod-smart", Some(4)),
            (3, "format-5/mod-smart", Some(3)),
            (5, "mod-smart", None),
            (4, "format-200/mod-smart", None),
        ] {
            let mut document = written(&genesis_of(4));
            document["version"] = json!(version);
            document["parameters"]["committee_engine"] = json!(engine);

            let read = Genesis::from_json(&document.to_string());
            assert_eq!(read.ok().map(|genesis| genesis.version), format, "{engine}");
        }
    }
}
