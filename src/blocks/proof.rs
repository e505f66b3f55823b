//! Proof files that can be verified offline with only the genesis document.
//!
//! A transaction proof shows that a transaction was executed with a given result. A state proof
//! shows the value of a key at some height. Both contain a header, its certificate, and the
//! reconfiguration blocks that lead from genesis to the committee that signed it. A Merkle path
//! then connects the claim to a root in the header.
//!
//! Invariants:
//! - A proof verifies against genesis only if it contains exactly the reconfiguration blocks up to
//!   the view of its header. A *short proof* lacks them, and needs a verifier that knows that view.
//!   Tested by `a_proof_of_a_later_view_holds_with_its_steps_and_with_no_others`.
//! - The JSON has one canonical form, and any other form is rejected. Enforced by
//!   `from_json_with_chance`.
//! - Verification returns only facts to which the certified header commits. Tested by
//!   `each_part_of_a_proof_is_bound`.
//!
//! `node` creates proofs, and `application` verifies paths in the authenticated map. The format is
//! in `docs/reference/formats.md`.

use bytes::Bytes;
use consortium_committee::{Certificate, CertificateError, Height, Kind, View, ViewError, ViewId};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, PublicKey, Verified, Verifier};
use serde::{Deserialize, Serialize};

use super::chance::{Chance, WithChance};
use super::genesis::Genesis;
use super::header::Header;
use super::outcome::Outcome;
use super::proposal::FORMAT_VERSION;
use super::receipts::{Receipt, ReceiptError, verify_inclusion};
use super::transaction::{GroupError, SignedGroup, Transaction};
use super::view_chain::{STEPS_MAX, Step, ViewChain, ViewChainError};

/// The maximum size of a proof that is parsed at once. It leaves room for the largest signed
/// transaction group, written in hex, and for thousands of committee changes.
pub const PROOF_BYTES_MAX: usize = 64 << 20;
/// The maximum total size of the encoded reconfiguration blocks that a member puts into a proof.
/// They take twice as much in JSON, which stores them as hex.
pub const PROOF_STEPS_BYTES_MAX: usize = 24 << 20;

/// A proof file. The JSON field `proof` identifies the kind of proof and its format version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "proof")]
pub enum Proof {
    /// A proof of a transaction's position and result.
    #[serde(rename = "consortium transaction 1")]
    Transaction(TransactionProof),
    /// A proof of a key's value or absence.
    #[serde(rename = "consortium state 1")]
    State(StateProof),
}

/// A proof that a transaction was executed at a given position and with a given result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionProof {
    /// A certified header at or above the transaction's height.
    pub header: Header,
    /// A quorum of PERSIST votes over the header's digest.
    pub certificate: Certificate,
    /// One reconfiguration block for each view (epoch) from view 1 up to the header's view. Omitted
    /// if the header is in view 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub views: Vec<Step>,
    /// The encoded receipt, as hex in JSON.
    #[serde(with = "super::text")]
    pub receipt: Bytes,
    /// The Merkle path from the receipt to the receipt root in the header, lowest node first.
    pub path: Vec<Digest>,
    /// The client's signed group of transactions, one of which is the proved transaction.
    pub group: SignedGroup,
    /// The result of the transaction.
    pub outcome: Outcome,
}

/// A proof that a key had a given value in the application's authenticated map, or was absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateProof {
    /// A certified header that contains the root of the map.
    pub header: Header,
    /// A quorum of PERSIST votes over the header's digest.
    pub certificate: Certificate,
    /// One reconfiguration block for each view (epoch) from view 1 up to the header's view. Omitted
    /// if the header is in view 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub views: Vec<Step>,
    /// The key, as hex in JSON.
    #[serde(with = "super::text")]
    pub key: Bytes,
    /// The Merkle path for the key in the application's own format, as hex in JSON.
    #[serde(with = "super::text")]
    pub map: Bytes,
}

/// The facts that a valid [`TransactionProof`] establishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proved {
    /// The height at which the transaction was executed.
    pub height: Height,
    /// The height of the certified header.
    pub certified: Height,
    /// The digest of the certified header.
    pub header: Digest,
    /// The transaction's zero-based position among all transactions executed since genesis.
    pub sequence: u64,
    /// The key that signed the transaction.
    pub client: PublicKey,
    /// The transaction as the client signed it.
    pub transaction: Transaction,
    /// The result of the transaction.
    pub outcome: Outcome,
}

/// The certified state root in a [`StateProof`]. The application must still verify the key's path
/// against it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvedRoot {
    /// The height of the certified header.
    pub height: Height,
    /// The digest of the certified header.
    pub header: Digest,
    /// The root of the map after executing that height.
    pub root: Digest,
}

/// The reason why a proof is invalid. Either the file is damaged or forged, or the genesis document
/// belongs to another ledger.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// The file is not the expected JSON or is larger than [`PROOF_BYTES_MAX`].
    #[error("proof file: {reason}")]
    Json {
        /// The parser's error message.
        reason: String,
    },
    /// The file differs from the canonical JSON for its content, for example because it was
    /// reformatted.
    #[error("proof file: not in canonical form; it may have been edited or reformatted")]
    NotCanonical,
    /// The founders in the genesis document do not form a valid committee.
    #[error("genesis document: {0}")]
    View(#[from] ViewError),
    /// The header has a different chain ID or format version.
    #[error("the proof belongs to another chain or format version")]
    OtherChain,
    /// The proof has too few or too many reconfiguration blocks for the header's view.
    #[error(
        "the header is from view {view}, but the proof's view chain (its list of committee \
         changes) ends at view {shown}"
    )]
    OtherView {
        /// The view of the header.
        view: ViewId,
        /// The view to which the reconfiguration blocks lead.
        shown: ViewId,
    },
    /// One of the reconfiguration blocks is invalid.
    #[error(transparent)]
    ViewChain(#[from] ViewChainError),
    /// The certificate does not consist of PERSIST votes over this header.
    #[error("the certificate does not match the header")]
    OtherHeader,
    /// The certificate is invalid.
    #[error("certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// The receipt could not be decoded.
    #[error("receipt: {0}")]
    Receipt(#[from] ReceiptError),
    /// The Merkle path does not lead from the receipt to the certified root.
    #[error(
        "the receipt is not in the certified log: its Merkle path does not lead to the certified \
         root"
    )]
    NotInLog,
    /// The receipt does not match the rest of the proof.
    #[error("the receipt does not match the proof's {field}")]
    Mismatch {
        /// The name of the field that differs.
        field: &'static str,
    },
    /// The signed transaction group is malformed or has an invalid signature.
    #[error("{0}")]
    Group(#[from] GroupError),
    /// The certified header has no state root.
    #[error("the header has no state root, so it cannot prove the value of a key")]
    NoState,
}

impl Proof {
    /// Parses a proof file without verifying it.
    pub fn from_json(text: &str) -> Result<Self, ProofError> {
        Self::from_json_with_chance(text).map(|(proof, _)| proof)
    }

    /// Parses a proof file like [`Proof::from_json`]. If the ledger's finality is probabilistic,
    /// this also returns the error probability that the file states.
    ///
    /// The stated probability is not signed. To check it, compare it with the probability that the
    /// ledger's finality engine (`group_engine`) computes for [`Proof::members_count`] members.
    pub fn from_json_with_chance(text: &str) -> Result<(Self, Option<Chance>), ProofError> {
        #[derive(Deserialize)]
        struct Named {
            chance: Chance,
        }

        if text.len() > PROOF_BYTES_MAX {
            let reason = format!(
                "{} bytes, at most {PROOF_BYTES_MAX} are allowed",
                text.len()
            );
            return Err(ProofError::Json { reason });
        }

        let proof: Self = serde_json::from_str(text).map_err(|error| ProofError::Json {
            reason: error.to_string(),
        })?;
        let chance = serde_json::from_str(text)
            .ok()
            .map(|Named { chance }| chance);

        if proof.to_json_with(chance) != text {
            return Err(ProofError::NotCanonical);
        }
        Ok((proof, chance))
    }

    /// Returns the canonical JSON of the proof.
    pub fn to_json(&self) -> String {
        self.to_json_with(None)
    }

    /// Returns the canonical JSON of the proof, ending with the error bound `chance` if there is
    /// one.
    pub fn to_json_with(&self, chance: Option<Chance>) -> String {
        let text = serde_json::to_string_pretty(&WithChance::new(self, chance));
        text.expect("serializing a proof to JSON should never fail") + "\n"
    }

    /// Returns the number of members in the view that certified the proof. Trust this number only
    /// after verifying the proof.
    pub fn members_count(&self, genesis: &Genesis) -> usize {
        let opening = self.views().last();
        opening.map_or(genesis.founders.len(), |step| step.body.members.len())
    }

    /// Returns the certified header.
    pub fn header(&self) -> &Header {
        match self {
            Self::Transaction(proof) => &proof.header,
            Self::State(proof) => &proof.header,
        }
    }

    /// Returns the reconfiguration blocks that the proof contains.
    pub fn views(&self) -> &[Step] {
        match self {
            Self::Transaction(proof) => &proof.views,
            Self::State(proof) => &proof.views,
        }
    }

    /// Returns the reconfiguration blocks, so that they can be removed or put back.
    pub fn views_mut(&mut self) -> &mut Vec<Step> {
        match self {
            Self::Transaction(proof) => &mut proof.views,
            Self::State(proof) => &mut proof.views,
        }
    }
}

impl TransactionProof {
    /// Verifies the proof against `genesis` and returns the facts that it establishes.
    pub fn verify(
        &self,
        genesis: &Genesis,
        verifier: &Verifier,
    ) -> Result<Verified<Proved>, ProofError> {
        let view = walk(
            &self.header,
            &self.certificate,
            &self.views,
            genesis,
            verifier,
        )?;
        self.verify_in(&view, genesis, verifier)
    }

    /// Like [`Self::verify`], but ignores the field `views`. The caller must have verified `view`.
    pub fn verify_in(
        &self,
        view: &View,
        genesis: &Genesis,
        verifier: &Verifier,
    ) -> Result<Verified<Proved>, ProofError> {
        let header = verify_header(&self.header, &self.certificate, view, verifier)?;

        let receipt = Receipt::from_bytes(&self.receipt)?;
        let log = &self.header.receipts;
        if !verify_inclusion(
            &log.root,
            log.size,
            receipt.sequence,
            &receipt.leaf(),
            &self.path,
        ) {
            return Err(ProofError::NotInLog);
        }

        let transaction = self.named_transaction(&receipt, genesis)?;
        let check = self.group.check(&self.header.chain);
        if !verifier.is_valid(&check.key, &check.statement, &check.signature) {
            return Err(GroupError::BadSignature.into());
        }

        Ok(vouch(Proved {
            height: Height(receipt.height),
            certified: self.header.height,
            header,
            sequence: receipt.sequence,
            client: self.group.client,
            transaction,
            outcome: self.outcome.clone(),
        }))
    }

    /// Checks that the transaction group and the outcome match `receipt`. Returns the transaction
    /// that the receipt refers to.
    fn named_transaction(
        &self,
        receipt: &Receipt,
        genesis: &Genesis,
    ) -> Result<Transaction, ProofError> {
        let names = [
            ("client", receipt.client == self.group.client),
            ("group", receipt.group == self.group.digest()),
            ("outcome", receipt.outcome == self.outcome.digest()),
            ("height", receipt.height <= self.header.height.0),
        ];
        if let Some((field, _)) = names.iter().find(|(_, is_same)| !is_same) {
            return Err(ProofError::Mismatch { field });
        }

        let transactions = self.group.transactions(&genesis.parameters.bounds())?;
        let index = usize::try_from(receipt.index).unwrap_or(usize::MAX);
        let field = "transaction";
        match transactions.into_iter().nth(index) {
            Some(found) if found.sequence == receipt.client_sequence => Ok(found),
            Some(_) | None => Err(ProofError::Mismatch { field }),
        }
    }
}

impl StateProof {
    /// Verifies the header and its certificate against `genesis`, and returns the state root.
    ///
    /// The caller must then ask the application to verify the Merkle proof in the field `map`
    /// against that root.
    pub fn verify(
        &self,
        genesis: &Genesis,
        verifier: &Verifier,
    ) -> Result<Verified<ProvedRoot>, ProofError> {
        let view = walk(
            &self.header,
            &self.certificate,
            &self.views,
            genesis,
            verifier,
        )?;
        self.verify_in(&view, verifier)
    }

    /// Like [`Self::verify`], but ignores the field `views`. The caller must have verified `view`.
    pub fn verify_in(
        &self,
        view: &View,
        verifier: &Verifier,
    ) -> Result<Verified<ProvedRoot>, ProofError> {
        let header = verify_header(&self.header, &self.certificate, view, verifier)?;
        let root = self.header.state.ok_or(ProofError::NoState)?;
        Ok(vouch(ProvedRoot {
            height: self.header.height,
            header,
            root,
        }))
    }
}

/// Checks that the reconfiguration blocks in `steps` lead from genesis to the header's view
/// (epoch), and returns that view.
fn walk(
    header: &Header,
    certificate: &Certificate,
    steps: &[Step],
    genesis: &Genesis,
    verifier: &Verifier,
) -> Result<View, ProofError> {
    // A header of the wrong chain or view is rejected before any signature is verified.
    let mut chain = ViewChain::of(genesis)?;
    let shown = ViewId(steps.len() as u64);
    match_header(header, certificate, chain.chain(), shown)?;

    for stretch in steps.chunks(STEPS_MAX) {
        chain.walk(stretch, verifier)?;
    }
    Ok(chain.newest().view.clone())
}

/// Checks that `header` belongs to the view `shown` of `chain`, and that `certificate` is about
/// that header. Returns the header's digest.
fn match_header(
    header: &Header,
    certificate: &Certificate,
    chain: &Digest,
    shown: ViewId,
) -> Result<Digest, ProofError> {
    if header.version != FORMAT_VERSION || header.chain != *chain {
        return Err(ProofError::OtherChain);
    }
    if header.view != shown {
        let view = header.view;
        return Err(ProofError::OtherView { view, shown });
    }

    let ballot = &certificate.ballot;
    let digest = header.digest();
    let names_header = ballot.height == header.height && ballot.digest == digest;
    if ballot.kind != Kind::Persist || !names_header {
        return Err(ProofError::OtherHeader);
    }
    Ok(digest)
}

/// Checks that a quorum of `view` certified the header, and returns the header's digest.
fn verify_header(
    header: &Header,
    certificate: &Certificate,
    view: &View,
    verifier: &Verifier,
) -> Result<Digest, ProofError> {
    let digest = match_header(header, certificate, view.chain(), view.id())?;
    if !verifier.all_valid(&certificate.checks(view)?) {
        return Err(CertificateError::BadSignature.into());
    }
    Ok(digest)
}
