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
        let all = Written::default();
        let (name, all) = match self {
            Self::Get(key, at) => ("record", all.bytes("key", key).optional("at", *at)),
            Self::List(range, at) => ("list", all.range(range).optional("at", *at)),
            Self::Spaces(range) => ("spaces", all.range(range)),
            Self::Closings(range) => ("closings", all.range(range)),
            Self::ClosingRequests(range) => ("closing-requests", all.range(range)),
            Self::Erasures(range) => ("erasures", all.range(range)),
            Self::Diff(range, since, until) => {
                let all = all.range(range).text("since", since);
                ("diff", all.optional("until", *until))
            }
            Self::History { key, from, limit } => {
                let all = all.bytes("key", key).optional("from", *from);
                ("history", all.text("limit", limit))
            }
            Self::Histories { range, version, at } => {
                let all = all.range(range).optional("version", *version);
                ("histories", all.optional("at", *at))
            }
            Self::Rules(prefix, at) => ("rules", all.bytes("prefix", prefix).optional("at", *at)),
            Self::Confidential {
                key,
                reader,
                from,
                limit,
            } => {
                let all = all
                    .bytes("key", key)
                    .text("from", from)
                    .text("limit", limit);
                ("confidential", all.optional("reader", *reader))
            }
            Self::ReadingKeys(keys) => ("reading-keys", all.keys(keys)),
            Self::Signatures(subjects) => ("signatures", all.keys(subjects)),
            Self::Agreement(id) => ("agreement", all.text("id", id)),
            Self::AgreementTerms(id) => ("agreement-terms", all.text("id", id)),
            Self::Agreements {
                member,
                from,
                limit,
            } => {
                let all = all.text("member", member).bytes("from", from);
                ("agreements", all.text("limit", limit))
            }
            Self::Provenance { key, version } => {
                let all = all.bytes("key", key).optional("version", *version);
                ("provenance", all)
            }
        };
        (name, all.text("encoding", "hex").0)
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

/// The parameters that have been written so far, in their order.
#[derive(Default)]
struct Written(Vec<(&'static str, String)>);

impl Written {
    fn text(mut self, name: &'static str, value: impl Display) -> Self {
        self.0.push((name, value.to_string()));
        self
    }

    fn optional(self, name: &'static str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.text(name, value),
            None => self,
        }
    }

    fn bytes(self, name: &'static str, value: &[u8]) -> Self {
        self.text(name, hex::encode(value))
    }

    fn keys(self, keys: &[impl Display]) -> Self {
        let keys = Vec::from_iter(keys.iter().map(ToString::to_string));
        self.text("keys", keys.join(","))
    }

    fn range(self, range: &Range) -> Self {
        let all = self.bytes("prefix", &range.prefix);
        all.bytes("from", &range.from).text("limit", range.limit)
    }
}
