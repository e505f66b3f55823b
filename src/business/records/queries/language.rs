//! Tells the engine what a query reveals or proves, and which events concern a party.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::queries::{Language, Outline, ProvedQuery, Registration, Reveals};
use consortium_application::{QueryError, VerifyError};
use consortium_crypto::Digest;

use super::proof::check_any;
use crate::encoding::operation::Operation;
use crate::encoding::query::Query;
use crate::encoding::space::Who;

/// Returns the first key whose entry `query` reads. A query fails only if that key is closed,
/// because a page ends early when it reaches a closed prefix.
pub fn first_key(query: &Query) -> Option<&Bytes> {
    if let Query::List(range, _) | Query::Diff(range, ..) | Query::Histories { range, .. } = query {
        // A start after the prefix selects nothing, and may be outside the caller's scope.
        let start = Ord::max(&range.prefix, &range.from);
        start.starts_with(&range.prefix).then_some(start)
    } else if let Query::Get(key, _) | Query::History { key, .. } | Query::Provenance { key, .. } =
        query
    {
        Some(key)
    } else {
        None
    }
}

struct RecordsLanguage;

inventory::submit!(Registration(&RecordsLanguage));

impl Language for RecordsLanguage {
    fn is_query(&self, bytes: &[u8]) -> bool {
        Query::from_bytes(bytes).is_ok()
    }

    fn outline(
        &self,
        name: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<Outline, QueryError> {
        // A member answers this route itself, from a closing's pages.
        if name == "book" {
            let prefix = parameters
                .get("prefix")
                .and_then(|text| hex::decode(text).ok());
            return Ok(Outline {
                reveals: Reveals::Anything,
                first_key: prefix.unwrap_or_default().into(),
            });
        }

        // The member uses the same parser, so both agree on the key whatever its encoding is.
        let query = Query::from_parameters(name, parameters.clone())?;
        Ok(Outline {
            first_key: first_key(&query).cloned().unwrap_or_default(),
            reveals: reveals(query),
        })
    }

    fn verify(&self, root: &Digest, proof: &Bytes) -> Result<ProvedQuery, VerifyError> {
        let mut checked = check_any(root, proof)?;
        let mut proved = ProvedQuery::default();
        proved.height = checked.query.height();
        proved.has_neighbours = checked.has_neighbours;
        if let Query::Get(key, None) = checked.query {
            let entry = checked.answer.entries.pop();
            proved.key = Some(key);
            proved.value = entry.and_then(|entry| entry.version?.value);
            proved.shows_only_value = checked.has_one_key && proved.value.is_some();
        }
        Ok(proved)
    }

    fn check_party(&self, party: &str) -> Result<(), QueryError> {
        let reason = match party.parse::<Who>() {
            Ok(party) if party.member().is_some() => return Ok(()),
            Ok(_) => "party must be MEMBER or MEMBER/CLIENT".to_owned(),
            Err(error) => format!("party: {error}"),
        };
        Err(QueryError::Malformed { reason })
    }

    /// A proposal concerns the party if it, or for a member also one of its clients, has signed the
    /// proposal or can answer it. Acceptances and rejections do not name the parties, so they
    /// concern everybody.
    fn concerns(&self, party: &str, operation: &[u8], signer: Option<&str>) -> bool {
        if !Operation::has_agreement_tag(operation) {
            return false;
        }
        let Ok(party) = party.parse::<Who>() else {
            return false;
        };

        match Operation::from_bytes(operation) {
            Ok(Operation::Propose(proposal)) => {
                let proposer = signer.and_then(|name| name.parse().ok());
                let mut all = proposal.parties.iter().chain(&proposer);
                all.any(|other| party.overlaps(other))
            }
            other => other.is_ok(),
        }
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a query that is not listed needs the right to read everything"
)]
fn reveals(query: Query) -> Reveals {
    match query {
        Query::Get(key, _)
        | Query::History { key, .. }
        | Query::Rules(key, _)
        | Query::Confidential { key, .. }
        | Query::Provenance { key, .. } => Reveals::Prefix(key),
        Query::List(range, _) | Query::Diff(range, ..) | Query::Histories { range, .. } => {
            Reveals::Prefix(range.prefix)
        }
        // The member leaves out the spaces and agreements that the caller may not see.
        Query::Spaces(_)
        | Query::Agreement(_)
        | Query::AgreementTerms(_)
        | Query::Agreements { .. } => Reveals::Nothing,
        // These say nothing about any key or value.
        Query::ReadingKeys(_) | Query::Signatures(_) => Reveals::Nothing,
        _ => Reveals::Anything,
    }
}
