//! Signs and verifies statements as JSON Web Signatures (RFC 7515) with Ed25519 (RFC 8037).
//!
//! The header's `typ` keeps one kind of statement from passing for another. The signed bytes are
//! base64url text, so they cannot be a transaction or a vote, which start with `consort/`.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use consortium_crypto::{Digest, PublicKey, SecretKey};
use ring::signature::{ED25519, Ed25519KeyPair, UnparsedPublicKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const ALGORITHM: &str = "EdDSA";

/// The claims of one kind of statement.
pub trait Statement: Serialize + DeserializeOwned {
    /// The header's `typ`.
    const TYPE: &str;
    /// The maximum length of the signed text.
    const BYTES_MAX: usize;

    /// Returns this statement as a compact JWS, signed by `key` for the ledger `chain`.
    fn sign(&self, key: &SecretKey, chain: &Digest) -> String {
        StatementSigner::new(key, chain).sign(self)
    }
}

/// Signs many statements with one key, whose preparation costs as much as a signature.
pub struct StatementSigner {
    pair: Ed25519KeyPair,
    issuer: PublicKey,
    chain: Digest,
}

impl StatementSigner {
    /// Prepares `key` for signing statements about the ledger `chain`.
    pub fn new(key: &SecretKey, chain: &Digest) -> Self {
        Self {
            pair: Ed25519KeyPair::from_seed_unchecked(key.seed()).expect("any seed is a key"),
            issuer: key.public(),
            chain: *chain,
        }
    }

    /// Returns `claims` as a compact JWS.
    pub fn sign<T: Statement>(&self, claims: &T) -> String {
        let header = Header {
            alg: ALGORITHM.into(),
            typ: T::TYPE.into(),
        };
        let payload = Payload {
            iss: self.issuer,
            chain: self.chain,
            claims,
        };

        let signed = format!("{}.{}", encode(&header), encode(&payload));
        let signature = self.pair.sign(signed.as_bytes());
        format!("{signed}.{}", BASE64.encode(signature))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    alg: String,
    typ: String,
}

#[derive(Serialize, Deserialize)]
struct Payload<T> {
    iss: PublicKey,
    chain: Digest,
    #[serde(flatten)]
    claims: T,
}

/// The reason why a statement is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StatementError {
    /// It is too long, is not a JWS, or is another kind of statement.
    #[error("is malformed")]
    Malformed,
    /// It names another chain id.
    #[error("was signed for another ledger")]
    OtherChain,
    /// Its issuer has not signed it.
    #[error("has an invalid signature")]
    Signature,
}

/// A statement whose signature has not been verified, so that cheaper checks can come first.
#[derive(Debug)]
pub struct Unverified<'a, T> {
    /// The key that is claimed to have signed.
    pub issuer: PublicKey,
    /// The claims.
    pub claims: T,
    pub(super) signed: &'a str,
    pub(super) signature: &'a str,
}

impl<'a, T: Statement> Unverified<'a, T> {
    /// Decodes a statement for the ledger `chain`.
    ///
    /// # Errors
    ///
    /// Fails if `text` is not a statement of this kind for this ledger.
    pub fn parse(text: &'a str, chain: &Digest) -> Result<Self, StatementError> {
        if text.len() > T::BYTES_MAX {
            return Err(StatementError::Malformed);
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(StatementError::Malformed)?;
        let (header, payload) = signed.split_once('.').ok_or(StatementError::Malformed)?;

        let header: Header = decode(header)?;
        if header.alg != ALGORITHM || header.typ != T::TYPE {
            return Err(StatementError::Malformed);
        }

        let payload: Payload<T> = decode(payload)?;
        if payload.chain != *chain {
            return Err(StatementError::OtherChain);
        }

        Ok(Self {
            issuer: payload.iss,
            claims: payload.claims,
            signed,
            signature,
        })
    }

    /// Checks the signature.
    ///
    /// # Errors
    ///
    /// Fails unless the issuer has signed the statement.
    pub fn verify(&self) -> Result<(), StatementError> {
        let signature = BASE64.decode(self.signature).unwrap_or_default();
        let key = UnparsedPublicKey::new(&ED25519, self.issuer.as_bytes());
        let verified = key.verify(self.signed.as_bytes(), &signature);
        verified.map_err(|_| StatementError::Signature)
    }
}

fn encode(part: &impl Serialize) -> String {
    BASE64.encode(serde_json::to_vec(part).expect("a statement should serialize to JSON"))
}

fn decode<T: DeserializeOwned>(part: &str) -> Result<T, StatementError> {
    let json = BASE64.decode(part).map_err(|_| StatementError::Malformed)?;
    serde_json::from_slice(&json).map_err(|_| StatementError::Malformed)
}
