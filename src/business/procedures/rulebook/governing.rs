//! Proves which version of the rulebook governed a write.
//!
//! The proof has the answers to several queries in one state: the version with the rules that it
//! had to meet, and the rulebook just before its block. No write follows a new rulebook in the same
//! block.

use bytes::Bytes;
use consortium_client::confidential::{Names, is_private, public_part};
use consortium_client::{Neighbours, PagesFile, ProvedAnswer};
use consortium_records::{Moment, Query, RULEBOOK, RULEBOOK_PARTIES, Version};
use consortium_rulebook::Rulebook;
use consortium_rules::RuleSet;

use super::Error;
use super::state::{Adopted, Records};
use crate::ledger::{Clients, RequestError};
use crate::survey;

/// The rulebook that was in effect when one version of a key was written.
#[derive(Clone, Debug)]
pub struct Governing {
    pub key: Bytes,
    pub version: Version,
    /// It is `None` if the ledger had no rulebook yet.
    pub rulebook: Option<Adopted>,
    /// The name of the key's space in that rulebook, if it declares one.
    pub space: Option<String>,
    /// Whether the rules that the ledger applied are exactly those that the text declares.
    pub are_rules_declared: bool,
    /// Whether the space declares fields that the members cannot read, and so did not check.
    pub has_unchecked_fields: bool,
    /// Whether the space has types or rules that only the readers of private fields check.
    pub has_private_rules: bool,
}

impl Governing {
    /// Finds the rulebook for a `version` of the stored `key`, or else for its newest one. Also
    /// returns the proof.
    pub async fn prove(
        records: &Records<'_>,
        key: Bytes,
        version: Option<u64>,
        neighbours: Neighbours,
    ) -> Result<(Self, PagesFile), Error> {
        if is_private(&key) && !is_stored_key(records, &key).await? {
            return Err(Error::HiddenName);
        }

        let query = Query::Provenance {
            key: key.clone(),
            version,
        };
        let entry = records.scan.answer(query).await?.entries.pop();
        let version = entry
            .and_then(|entry| entry.version)
            .ok_or(Error::NoVersion)?;

        let trust = records.ledger.trust()?;
        let entries = records.ledger.records_asks().entries(trust);
        let file = entries
            .with_neighbours(neighbours)
            .prove_queries(&Self::queries(&key, &version))
            .await?;
        let answers = file.verify(trust).map_err(RequestError::from)?;
        Ok((Self::of(&answers).ok_or(Error::NoVersion)?, file))
    }

    /// Returns the queries whose answers prove it for `version` of `key`.
    fn queries(key: &Bytes, version: &Version) -> [Query; 3] {
        let before = Some(Moment::Time(version.time_us.saturating_sub(1)));
        [
            Query::Provenance {
                key: key.clone(),
                version: Some(version.number),
            },
            Query::Get(RULEBOOK.into(), before),
            Query::Get(RULEBOOK_PARTIES.into(), before),
        ]
    }

    /// Reads verified answers. Returns `None` unless they answer exactly the queries of `prove`.
    pub fn of(answers: &[ProvedAnswer]) -> Option<Self> {
        let [provenance, text, parties] = answers else {
            return None;
        };
        let entry = provenance.answer.entries.first()?;
        let version = entry.version.clone()?;

        let asked = answers.iter().map(|answer| &answer.query);
        if !asked.eq(&Self::queries(&entry.key, &version)) {
            return None;
        }

        let version_in = |proved: &ProvedAnswer| proved.answer.entries.first()?.version.clone();
        let rulebook = match version_in(text) {
            Some(text) => Some(Adopted::of(&text, &version_in(parties)?).ok()?),
            None => None,
        };

        let parsed = rulebook
            .as_ref()
            .map(|adopted| Rulebook::parse(&adopted.text));
        let parsed = parsed.and_then(Result::ok);
        let space = parsed
            .as_ref()
            .and_then(|rulebook| rulebook.space_of(&entry.key));
        let declared = match space {
            Some(space) => Some((space.name.clone(), space.terms())),
            None => parsed.as_ref().and_then(|rulebook| {
                let space = rulebook.space_with_documents_at(&entry.key)?;
                let name = format!("the documents of {}", space.name);
                Some((name, space.documents_terms()?))
            }),
        };

        // Without the space, the answer does not show which rules applied.
        let answer = &provenance.answer;
        let applied = match &answer.rules {
            Some(rules) => rules.rule_set.to_vec(),
            None => RuleSet::default().to_bytes(),
        };
        let are_rules_declared = declared.as_ref().is_some_and(|(_, terms)| {
            let is_same_space = answer.spaces.iter().any(|own| own.prefix == terms.prefix);
            is_same_space && !answer.are_rules_dropped && terms.rule_set == applied
        });

        Some(Self {
            key: entry.key.clone(),
            space: declared.map(|(name, _)| name),
            version,
            rulebook,
            are_rules_declared,
            has_unchecked_fields: space
                .is_some_and(|space| !space.is_enforced() && !space.fields.is_empty()),
            has_private_rules: space.is_some_and(|space| !space.private_rules.is_empty()),
        })
    }
}

/// Returns whether the confidential `key` has the form in which its space stores keys. To find that
/// out, it sends only the part of the key that is public in any case.
async fn is_stored_key(records: &Records<'_>, key: &Bytes) -> Result<bool, Error> {
    /// The length of the hash that stands for a hidden name.
    const TAG_DIGITS: usize = 64;

    let spaces = records.scan.spaces(public_part(key.clone())).await?;
    let mut prefixes = spaces.into_iter().map(|space| space.prefix);
    let Some(prefix) = prefixes.find(|prefix| key.starts_with(prefix)) else {
        return Ok(false);
    };
    let name = &key[prefix.len()..];
    let is_tag = name.len() == TAG_DIGITS && name.iter().all(u8::is_ascii_hexdigit);
    let space = survey::containing(&records.scan, prefix).await?;
    Ok(is_tag || space.is_some_and(|space| space.names == Names::Visible))
}
