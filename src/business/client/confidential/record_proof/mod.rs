//! The file with which a reader proves a record's private fields, or a breach, to an outsider.
//!
//! The file has only evidence: the proof of the public record, disclosures of parts, and proofs of
//! what other keys held at the time, such as the rulebook. `evidence` derives every statement from
//! those, so the file's author can leave things out, but cannot claim anything.
//! `docs/reference/private-fields.md` specifies the format.

mod evidence;
mod totals;

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_blocks::proof::Proof;
use consortium_engine_client::unstable::unproved;
use consortium_records::{Version, raw_fields};
use serde::{Deserialize, Serialize};

pub(crate) use self::evidence::{Evidence, Lack, parse_rulebook};
pub(crate) use self::totals::has_counter;
use super::DisclosureFile;
use super::disclosure::Fields as DisclosureFields;
use crate::verify::file_kind::{is_of_kind, layout, parse};
use crate::{ClientError, Page, TrustRoot};

const KIND: &str = "consortium record 1";
/// The most further states of a file. Each can be a rulebook to compile.
pub(crate) const STATES_MAX: usize = 64;
/// The most parts of a file. A rule that needs a larger private total stays unchecked.
pub(crate) const PARTS_MAX: usize = 512;

/// A claim about one version of a record with private fields. Trust it only after
/// [`RecordFile::verify`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordFile {
    /// The proof of the version, and of the one before it.
    pub(crate) state: Proof,
    pub(crate) parts: Vec<DisclosureFile>,
    /// The proofs of the rulebooks, and of the other keys that rules read.
    pub(crate) states: Vec<Proof>,
}

#[derive(Serialize, Deserialize)]
struct Fields {
    proof: String,
    state: Proof,
    parts: Vec<DisclosureFields>,
    states: Vec<Proof>,
}

/// The content of a verified [`RecordFile`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProvedRecord {
    /// The version that the file is about.
    pub record: ShownRecord,
    /// The version before it, and the other entries that rules have read, as far as they are shown.
    pub context: Vec<ShownRecord>,
    /// The prefixes of which the file has every public version, because rules read their totals.
    pub listed_prefixes: Vec<Bytes>,
    /// The version of the rulebook that governed the write. Its value is the text.
    pub rulebook: Version,
    /// The types and rules that only readers check.
    pub rules: Vec<CheckedRule>,
    /// The proved answer that contains the version.
    pub page: Page,
}

/// One version of a record, with the private fields that a file discloses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShownRecord {
    /// The record's key.
    pub key: Bytes,
    /// The version, which says who wrote the record and when. Its own `value` is the public record.
    pub version: Version,
    /// The public and the disclosed fields as one JSON object, or `None` for a deletion.
    pub value: Option<Bytes>,
    /// The private fields about which the file says nothing, not even whether they are set.
    pub hidden_fields: Vec<String>,
    /// The private fields that a disclosed part has, but that a missing part may have replaced
    /// after a change of the rulebook. Their values are in `parts`, and not in `value`.
    pub uncertain_fields: Vec<String>,
    /// The disclosed parts.
    pub parts: Vec<ShownPart>,
    /// If a part is missing, the only fields that it cannot have.
    certain_fields: Option<BTreeSet<String>>,
}

/// Private fields that were encrypted together, and that a file discloses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShownPart {
    /// The key under which the ledger stores them.
    pub key: Bytes,
    /// The names of the fields.
    pub fields: Vec<String>,
    /// All that the part contains, whether it counts for the record or not.
    pub value: Bytes,
    /// Their writer and time. That can be before the record's version, which has kept them.
    pub version: Version,
    /// Whether the part is a JSON object. If it is not, its fields stay hidden.
    pub is_well_formed: bool,
}

/// A private rule, and what a file shows about it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckedRule {
    /// The rule's message.
    pub message: String,
    /// Whether the write has met the rule, or `None` if the file does not show enough to tell.
    pub is_met: Option<bool>,
}

impl ProvedRecord {
    /// Returns the messages of the rules that the write is proved to have broken.
    pub fn breaches(&self) -> impl Iterator<Item = &str> {
        let broken = self.rules.iter().filter(|rule| rule.is_met == Some(false));
        broken.map(|rule| rule.message.as_str())
    }

    /// Returns the disclosed parts that the record itself does not have, each with its own record.
    pub fn further_parts(&self) -> impl Iterator<Item = (&ShownRecord, &ShownPart)> {
        let all = self.context.iter();
        let all = all.flat_map(|other| other.parts.iter().map(move |part| (other, part)));
        all.filter(|(_, part)| !self.record.parts.contains(part))
    }
}

impl ShownRecord {
    /// Returns the disclosed parts that contain something which `value` does not show.
    pub fn unmerged_parts(&self) -> impl Iterator<Item = &ShownPart> {
        let merged = self.value.as_deref().and_then(raw_fields);
        let merged = merged.unwrap_or_default();
        self.parts.iter().filter(move |part| {
            let fields = raw_fields(&part.value);
            fields.is_none_or(|fields| fields.iter().any(|field| !merged.contains(field)))
        })
    }
}

impl RecordFile {
    /// Returns whether `text` claims to be such a file, as opposed to another kind of proof.
    pub fn is_named_in(text: &str) -> bool {
        is_of_kind(text, KIND)
    }

    /// Parses a file without verifying it.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] unless `text` is such a file in the canonical layout.
    pub fn from_json(text: &str) -> Result<Self, ClientError> {
        parse(text, Self::from_fields, Self::to_json)
    }

    fn from_fields(fields: Fields) -> Result<Self, ClientError> {
        if fields.parts.len() > PARTS_MAX || fields.states.len() > STATES_MAX {
            return Err(unproved("the file has too many parts or states"));
        }

        let parts = fields.parts.into_iter().map(DisclosureFile::from_fields);
        Ok(Self {
            state: fields.state,
            parts: parts.collect::<Result<_, _>>()?,
            states: fields.states,
        })
    }

    /// Returns the canonical JSON of the file. **It contains the disclosed fields as plain text.**
    pub fn to_json(&self) -> String {
        layout(&Fields {
            proof: KIND.to_owned(),
            state: self.state.clone(),
            parts: self.parts.iter().map(DisclosureFile::to_fields).collect(),
            states: self.states.clone(),
        })
    }

    /// Verifies the file against the genesis file in `rules`, and checks the private rules. This
    /// needs no key and no member. The proof of a breach is valid, so also look at
    /// [`ProvedRecord::breaches`].
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] if a proof is invalid, if the rulebook is missing, or if
    /// no proved record refers to one of the parts.
    pub fn verify(&self, rules: &TrustRoot) -> Result<ProvedRecord, ClientError> {
        Ok(self.evidence(rules)?.1)
    }

    /// Like [`RecordFile::verify`], but rules can also read what `others` show, such as the order
    /// that an invoice refers to.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] unless each file is valid by itself.
    pub fn verify_with(
        &self,
        others: &[Self],
        rules: &TrustRoot,
    ) -> Result<ProvedRecord, ClientError> {
        let (mut evidence, _) = self.evidence(rules)?;
        for other in others {
            evidence.absorb(other.evidence(rules)?.0);
        }
        evidence.weigh(&mut Vec::new()).map_err(unproved)
    }

    fn evidence(&self, rules: &TrustRoot) -> Result<(Evidence, ProvedRecord), ClientError> {
        if !rules.is_checked() {
            return Err(unproved("verifying a proof needs the genesis file"));
        }

        let mut evidence = Evidence::new(Page::of(self.state.clone(), rules)?);
        for part in &self.parts {
            evidence.parts.push(part.verify(rules)?);
        }
        for state in &self.states {
            evidence.add_state(Page::of(state.clone(), rules)?);
        }

        let proved = evidence.weigh(&mut Vec::new()).map_err(unproved)?;
        let shown = proved.context.iter().chain([&proved.record]);
        let used = Vec::from_iter(shown.flat_map(|record| &record.parts));
        for part in &evidence.parts {
            let is_it = |used: &&ShownPart| used.key == part.key && used.version == part.version;
            if !used.iter().any(is_it) {
                return Err(unproved(
                    "the file discloses a value that is not a part of the proved record",
                ));
            }
        }
        Ok((evidence, proved))
    }
}
