//! Converts queries to and from URL parameters, as `src/api/openapi.json` specifies. Unknown
//! parameters are rejected.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use consortium_application::QueryError;
use consortium_crypto::PublicKey;

use super::query::{LIMIT, LIMIT_MAX, Query, Range};

impl Query {
    /// Returns the query's name and its URL parameters, with keys in hex.
    pub fn to_parameters(&self) -> (&'static str, Vec<(&'static str, String)>) {
        let some = |name, value: Option<String>| value.map(|value| (name, value));
        let moment = |name, at: &Option<_>| some(name, at.as_ref().map(ToString::to_string));
        let key_parameter = |key: &Bytes| vec![("key", hex::encode(key))];
        let range_parameters = |range: &Range| {
            vec![
                ("prefix", hex::encode(&range.prefix)),
                ("from", hex::encode(&range.from)),
                ("limit", range.limit.to_string()),
            ]
        };

        let (name, mut all, more) = match self {
            Self::Get(key, at) => ("record", key_parameter(key), [moment("at", at), None]),
            Self::List(range, at) => ("list", range_parameters(range), [moment("at", at), None]),
            Self::Spaces(range) => ("spaces", range_parameters(range), [None, None]),
            Self::Closings(range) => ("closings", range_parameters(range), [None, None]),
            Self::ClosingRequests(range) => {
                ("closing-requests", range_parameters(range), [None, None])
            }
            Self::Erasures(range) => ("erasures", range_parameters(range), [None, None]),
            Self::Diff(range, since, until) => {
                let moments = [moment("since", &Some(*since)), moment("until", until)];
                ("diff", range_parameters(range), moments)
            }
            Self::History { key, from, limit } => {
                let from = some("from", from.map(|number| number.to_string()));
                let limit = Some(("limit", limit.to_string()));
                ("history", key_parameter(key), [from, limit])
            }
            Self::Histories { range, version, at } => {
                let version = some("version", version.map(|number| number.to_string()));
                (
                    "histories",
                    range_parameters(range),
                    [version, moment("at", at)],
                )
            }
            Self::Rules(prefix, at) => {
                let prefix = vec![("prefix", hex::encode(prefix))];
                ("rules", prefix, [moment("at", at), None])
            }
            Self::Confidential {
                key,
                reader,
                from,
                limit,
            } => {
                let page = vec![("from", from.to_string()), ("limit", limit.to_string())];
                let reader = some("reader", reader.map(|reader| reader.to_string()));
                let required = [key_parameter(key), page].concat();
                ("confidential", required, [reader, None])
            }
            Self::ReadingKeys(keys) => {
                let keys = Vec::from_iter(keys.iter().map(ToString::to_string));
                ("reading-keys", vec![("keys", keys.join(","))], [None, None])
            }
            Self::Signatures(subjects) => {
                let keys = Vec::from_iter(subjects.iter().map(ToString::to_string));
                ("signatures", vec![("keys", keys.join(","))], [None, None])
            }
            Self::Agreement(id) => ("agreement", vec![("id", id.to_string())], [None, None]),
            Self::AgreementTerms(id) => (
                "agreement-terms",
                vec![("id", id.to_string())],
                [None, None],
            ),
            Self::Agreements {
                member,
                from,
                limit,
            } => {
                let all = vec![
                    ("member", member.clone()),
                    ("from", hex::encode(from)),
                    ("limit", limit.to_string()),
                ];
                ("agreements", all, [None, None])
            }
            Self::Provenance { key, version } => {
                let version = some("version", version.map(|number| number.to_string()));
                ("provenance", key_parameter(key), [version, None])
            }
        };

        all.extend(more.into_iter().flatten());
        all.push(("encoding", "hex".into()));
        (name, all)
    }

    /// Parses a query from its name and URL parameters.
    ///
    /// # Errors
    ///
    /// Returns [`QueryError::Malformed`], whose reason names the invalid parameter.
    pub fn from_parameters(
        name: &str,
        parameters: BTreeMap<String, String>,
    ) -> Result<Self, QueryError> {
        Self::read(name, parameters).map_err(|reason| QueryError::Malformed { reason })
    }

    fn read(name: &str, mut parameters: BTreeMap<String, String>) -> Result<Self, String> {
        let is_hex = match parameters.remove("encoding").as_deref() {
            None | Some("utf8") => false,
            Some("hex") => true,
            Some(_) => return Err("encoding must be utf8 or hex".into()),
        };

        let mut given = Unconsumed { parameters, is_hex };
        let query = match name {
            "record" => Self::Get(given.bytes("key")?, given.parsed("at")?),
            "list" => Self::List(given.range()?, given.parsed("at")?),
            "spaces" => Self::Spaces(given.range()?),
            "closings" => Self::Closings(given.range()?),
            "closing-requests" => Self::ClosingRequests(given.range()?),
            "erasures" => Self::Erasures(given.range()?),
            "diff" => Self::Diff(
                given.range()?,
                given.parsed("since")?.ok_or("since is missing")?,
                given.parsed("until")?,
            ),
            "history" => Self::History {
                key: given.bytes("key")?,
                from: given.parsed("from")?,
                limit: given.limit()?,
            },
            "histories" => Self::Histories {
                range: given.range()?,
                version: given.parsed("version")?,
                at: given.parsed("at")?,
            },
            "rules" => Self::Rules(given.bytes("prefix")?, given.parsed("at")?),
            "confidential" => Self::Confidential {
                key: given.bytes("key")?,
                reader: given.parsed("reader")?,
                from: given.parsed("from")?.unwrap_or(0),
                limit: given.limit()?,
            },
            "reading-keys" => Self::ReadingKeys(given.keys()?),
            "signatures" => Self::Signatures(given.keys()?.iter().map(|key| key.0).collect()),
            "agreement" => Self::Agreement(given.parsed("id")?.ok_or("id is missing")?),
            "agreement-terms" => Self::AgreementTerms(given.parsed("id")?.ok_or("id is missing")?),
            "agreements" => Self::Agreements {
                member: given.parsed("member")?.ok_or("member is missing")?,
                from: given.bytes("from")?,
                limit: given.limit()?,
            },
            "provenance" => Self::Provenance {
                key: given.bytes("key")?,
                version: given.parsed("version")?,
            },
            _ => return Err("there is no such query".into()),
        };

        if let Some(left) = given.parameters.keys().next() {
            return Err(format!("{name} does not accept the parameter {left:.40}"));
        }
        query.to_bytes().map_err(|error| error.to_string())?;

        Ok(query)
    }
}

/// The parameters that have not been consumed yet.
struct Unconsumed {
    parameters: BTreeMap<String, String>,
    is_hex: bool,
}

impl Unconsumed {
    fn parsed<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<Option<T>, String> {
        let parsed = self.parameters.remove(name).map(|text| text.parse());
        parsed.transpose().map_err(|why| format!("{name}: {why}"))
    }

    fn bytes(&mut self, name: &str) -> Result<Bytes, String> {
        let text = self.parameters.remove(name).unwrap_or_default();
        let bytes = if self.is_hex {
            hex::decode(text).map_err(|_| format!("{name} is not valid hex"))?
        } else {
            text.into_bytes()
        };
        Ok(bytes.into())
    }

    fn keys(&mut self) -> Result<Vec<PublicKey>, String> {
        let text = self.parameters.remove("keys").ok_or("keys is missing")?;
        let keys: Result<_, _> = text.split(',').map(str::parse::<PublicKey>).collect();
        keys.map_err(|why| format!("keys: {why}"))
    }

    fn limit(&mut self) -> Result<u16, String> {
        match self.parsed("limit") {
            Ok(None) => Ok(LIMIT),
            Ok(Some(limit)) if (1..=LIMIT_MAX).contains(&limit) => Ok(limit),
            _ => Err(format!("limit must be 1 to {LIMIT_MAX}")),
        }
    }

    fn range(&mut self) -> Result<Range, String> {
        Ok(Range {
            prefix: self.bytes("prefix")?,
            from: self.bytes("from")?,
            limit: self.limit()?,
        })
    }
}
