//! The file with which a reader proves one version of one confidential value to an outsider.
//!
//! It joins the proof of that version's envelope with the opening of the envelope's commitment.

use bytes::Bytes;
use consortium_blocks::proof::Proof;
use consortium_confidential::Disclosure;
use consortium_crypto::Digest;
use consortium_engine_client::unstable::unproved;
use consortium_records::{ENVELOPE_SALT, Query, Version, stand_in};
use serde::{Deserialize, Serialize};

use crate::verify::file_kind::{is_of_kind, layout, parse};
use crate::{ClientError, Page, TrustRoot};

const KIND: &str = "consortium disclosure 1";

/// A claim about one version of one confidential value. Trust it only after
/// [`DisclosureFile::verify`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DisclosureFile {
    pub(super) state: Proof,
    pub(super) disclosure: Disclosure,
    /// The envelope, if the proof has only its stand-in.
    pub(super) envelope: Option<Bytes>,
}

/// What a verified [`DisclosureFile`] shows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Disclosed {
    /// The whole key as the writer gave it.
    pub key: Bytes,
    /// Whether the ledger stores only a hash of the key's name. The name in `key` is then only the
    /// signer's claim, and another entry can claim the same name.
    pub is_name_claimed: bool,
    /// The decrypted value.
    pub value: Bytes,
    /// The version, which says who wrote the value and when. Its own `value` is the envelope, or
    /// in a forgettable space the envelope's stand-in.
    pub version: Version,
    /// The proved answer that contains the version.
    pub page: Page,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Fields {
    proof: String,
    state: Proof,
    opening: Digest,
    name_secret: Option<Digest>,
    name: String,
    value: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    envelope: Option<String>,
}

impl DisclosureFile {
    /// Returns whether `text` claims to be a disclosure, as opposed to another kind of proof.
    pub fn is_named_in(text: &str) -> bool {
        is_of_kind(text, KIND)
    }

    /// Parses a file without verifying it.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] unless `text` is a disclosure in the canonical layout.
    pub fn from_json(text: &str) -> Result<Self, ClientError> {
        parse(text, Self::from_fields, Self::to_json)
    }

    pub(super) fn from_fields(fields: Fields) -> Result<Self, ClientError> {
        let bytes = |digits: &str| hex::decode(digits).map_err(unproved);
        Ok(Self {
            disclosure: Disclosure::new(
                fields.opening.0,
                fields.name_secret.map(|secret| secret.0),
                bytes(&fields.name)?,
                bytes(&fields.value)?,
            ),
            state: fields.state,
            envelope: fields
                .envelope
                .as_deref()
                .map(bytes)
                .transpose()?
                .map(Bytes::from),
        })
    }

    /// Returns the proof of the encrypted value. If the reader has asked for short proofs, pass it
    /// to [`complete`](consortium_engine_client::Members::complete) before you save the file.
    pub fn proof_mut(&mut self) -> &mut Proof {
        &mut self.state
    }

    /// Returns the canonical JSON of the file.
    pub fn to_json(&self) -> String {
        layout(&self.to_fields())
    }

    pub(super) fn to_fields(&self) -> Fields {
        Fields {
            proof: KIND.to_owned(),
            state: self.state.clone(),
            opening: Digest(self.disclosure.opening),
            name_secret: self.disclosure.name_secret.map(Digest),
            name: hex::encode(&self.disclosure.name),
            value: hex::encode(&self.disclosure.value),
            envelope: self.envelope.as_ref().map(hex::encode),
        }
    }

    /// Verifies the file against the genesis file in `rules`. This needs no key and no member.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] if the proof is invalid, or if the envelope that it proves
    /// does not contain the disclosed value.
    pub fn verify(&self, rules: &TrustRoot) -> Result<Disclosed, ClientError> {
        if !rules.is_checked() {
            return Err(unproved("verifying a disclosure needs the genesis file"));
        }

        let page = Page::of(self.state.clone(), rules)?;
        let not_one_version = || unproved("the proof does not show one version of one value");
        if !matches!(page.query, Query::Provenance { .. }) {
            return Err(not_one_version());
        }
        let [entry] = &page.answer.entries[..] else {
            return Err(not_one_version());
        };
        let version = entry.version.clone().ok_or_else(not_one_version)?;

        let held = version.value.as_ref().ok_or_else(not_one_version)?;
        let envelope = self.envelope.as_ref().unwrap_or(held);
        if self.envelope.is_some() && stand_in(&entry.key, &ENVELOPE_SALT, envelope) != held {
            return Err(unproved(
                "the envelope is not the one that the ledger refers to",
            ));
        }

        let signer = version.client.as_bytes();
        let key = self.disclosure.verify(&entry.key, signer, envelope);
        Ok(Disclosed {
            key: key.map_err(unproved)?.into(),
            is_name_claimed: self.disclosure.name_secret.is_some(),
            value: self.disclosure.value.clone().into(),
            version,
            page,
        })
    }
}
