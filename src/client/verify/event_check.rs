//! Checks the events that a member streams against the receipt log, without any I/O.
//!
//! The receipt log is a Merkle tree with one receipt for each executed transaction. A receipt
//! proves an event's sequence number, height, client key and result. It also proves the operation,
//! because it contains the digest of the client's signed transactions. Block headers, which are
//! hash-linked to a certified header, prove the event's time and its index in the block.
//!
//! The event (the claim) and its proof may come from different members, so checking has two steps:
//! [`EventChecker::facts`] verifies a proof, and [`EventChecker::compare`] checks a claim.
//!
//! No header commits to the name of a signer, so the caller has to confirm that in another way.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_api::{Event, EventProof, Outcome};
use consortium_application::{Application, Registry, ordered_json, ordered_keys};
use consortium_blocks::receipts::{Receipt, outcome_digest, verify_several};
use consortium_blocks::{Header, Transaction, codec, encoded_transactions, time};
use consortium_crypto::{Digest, Domain};
use consortium_membership::register::describe::{operation_json, operation_keys};
use consortium_membership::register::is_own;
use serde_json::Value;

use crate::error::unproved;
use crate::{ClientError, TrustRoot};

/// What a certified header proves about one event.
#[derive(Clone, Debug)]
pub struct Fact {
    pub(crate) receipt: Receipt,
    pub(crate) operation: Bytes,
    /// The header of the event's block.
    pub(crate) header: Header,
    /// The sequence number of the first event in the same block, or `None` if the previous header
    /// is not available.
    pub(crate) first_sequence: Option<u64>,
}

/// An event from a member that has been checked against the ledger.
#[derive(Clone, Debug)]
pub struct CheckedEvent {
    /// The event in its canonical form. Its `signer` field has not been verified yet.
    pub event: Event,
    /// The header of its block.
    pub(crate) header: Header,
    /// The keys that the event's operation concerns, or `None` if this program was built without
    /// the ledger's application.
    pub(crate) keys: Option<Vec<Bytes>>,
    /// Whether the proof also covers the event's index in its block and the JSON form of its
    /// operation.
    pub(crate) is_complete: bool,
}

/// Verifies events against one ledger's genesis file.
pub struct EventChecker {
    rules: TrustRoot,
    /// The ledger's application, if this program contains it.
    application: Option<Box<dyn Application>>,
}

impl EventChecker {
    /// Creates a checker. `rules` must come from a genesis document.
    pub fn new(rules: TrustRoot) -> Self {
        assert!(
            rules.is_checked(),
            "verifying events requires a `TrustRoot` that was created from a genesis file"
        );

        let application = rules.genesis().and_then(|genesis| {
            let registry = Registry::standard().ok()?;
            let plugin = registry.get(genesis.parameters.application_name()).ok()?;
            Some((plugin.make)())
        });
        Self { rules, application }
    }

    /// Verifies `proof` and returns the proved facts about the events with the given sequence
    /// numbers. A proof is allowed to cover only a prefix of those events. The [`TrustRoot`] must
    /// already contain the committee that signed the proof's certificate.
    pub fn facts(&self, proof: &EventProof, sequences: &[u64]) -> Result<Vec<Fact>, ClientError> {
        let headers = &proof.headers;
        let certified = headers.last().ok_or_else(|| unproved("it has no header"))?;
        let mut pairs = headers.iter().zip(&headers[1..]);
        let is_linked = pairs.all(|(parent, header)| header.previous == parent.digest());
        if !is_linked || proof.certificate.ballot.digest != certified.digest() {
            return Err(unproved(
                "the proof's block headers do not form a hash chain to the certified header",
            ));
        }
        self.rules.certifies(&proof.certificate, certified.height)?;

        let receipts = proof
            .receipts
            .iter()
            .map(|encoded| Receipt::from_bytes(&encoded.0));
        let receipts: Vec<Receipt> = receipts.collect::<Result<_, _>>().map_err(unproved)?;
        let proved: Vec<u64> = receipts.iter().map(|receipt| receipt.sequence).collect();
        if !sequences.starts_with(&proved) {
            return Err(unproved(
                "the proof covers different events from those requested",
            ));
        }

        let leaves: Vec<_> = receipts
            .iter()
            .map(|receipt| (receipt.sequence, receipt.leaf()))
            .collect();
        let log = &certified.receipts;
        if !verify_several(&log.root, log.size, &leaves, &proof.path) {
            return Err(unproved(
                "the events' receipts are not in the certified log",
            ));
        }

        let mut groups: BTreeMap<Digest, Vec<Transaction>> = receipts
            .iter()
            .map(|receipt| (receipt.group, Vec::new()))
            .collect();
        for group in &proof.groups {
            // Decode only the signed transactions that a verified receipt refers to.
            if let Some(named) = groups.get_mut(&Digest::of(Domain::Group, &group.0)) {
                let encoded = encoded_transactions(&group.0);
                *named = codec::decode(encoded, codec::ENCODED_BYTES_MAX).map_err(unproved)?;
            }
        }

        let header_at = |height: u64| {
            let offset = height.checked_sub(headers[0].height.0)?;
            headers.get(usize::try_from(offset).ok()?)
        };
        let fact = |receipt: Receipt| {
            let transaction = groups.get(&receipt.group)?.get(receipt.index as usize)?;
            let parent = receipt.height.checked_sub(1).and_then(header_at);
            Some(Fact {
                operation: transaction.operation.clone(),
                header: header_at(receipt.height)?.clone(),
                first_sequence: parent.map(|parent| parent.receipts.size),
                receipt,
            })
        };
        let facts: Option<Vec<Fact>> = receipts.into_iter().map(fact).collect();
        facts.ok_or_else(|| unproved("the proof lacks an event's transaction or block header"))
    }

    /// Compares the event that a member sent (`claim`) with the proved `fact`. The error names the
    /// first field that differs.
    pub fn compare(&self, claim: &Event, fact: Fact) -> Result<CheckedEvent, ClientError> {
        self.compare_as(claim, fact, false)
    }

    /// Like [`EventChecker::compare`], but leaves an application's operation in hex if the claim
    /// has it in that form and `accepts_hex` is set.
    pub(crate) fn compare_as(
        &self,
        claim: &Event,
        fact: Fact,
        accepts_hex: bool,
    ) -> Result<CheckedEvent, ClientError> {
        let receipt = &fact.receipt;
        let differs = |field: &str| {
            let sequence = receipt.sequence;
            unproved(format!(
                "the {field} of event {sequence} differs from the ledger"
            ))
        };

        let result = claim.result.encoding.read(&claim.result.value);
        let result = result.ok_or_else(|| differs("result"))?;
        let outcome = outcome_digest(claim.result.code, &result);

        let is_placed = |first: u64| first.checked_add(claim.index.into()) == Some(claim.sequence);
        let is_timed = |text: &String| *text == time::write(fact.header.timestamp_us);
        let fields = [
            ("sequence", claim.sequence == receipt.sequence),
            ("height", claim.height.0 == receipt.height),
            ("index", fact.first_sequence.is_none_or(is_placed)),
            ("time", claim.time.as_ref().is_none_or(is_timed)),
            ("client", claim.client == receipt.client),
            ("id", claim.client_sequence == receipt.client_sequence),
            ("result", outcome == receipt.outcome),
        ];
        if let Some((field, _)) = fields.iter().find(|(_, is_same)| !is_same) {
            return Err(differs(field));
        }

        let rendered = if accepts_hex && claim.operation.is_string() && !is_own(&fact.operation) {
            Some(const_hex::encode(&fact.operation).into())
        } else {
            self.render(&fact.operation)
        };
        let mut is_operation_proved = rendered.is_some();
        if rendered.as_ref() != Some(&claim.operation) {
            // A member that runs another release may render the same operation as different JSON,
            // so compare the encoded operations instead.
            match self.operation_bytes(&claim.operation) {
                Some(bytes) if bytes == fact.operation => {
                    is_operation_proved |= claim.operation.is_string();
                }
                // This program does not include the ledger's application, so it cannot check how an
                // operation is rendered as JSON. Accept any JSON, even a string.
                Some(_) | None if rendered.is_none() && !is_own(&fact.operation) => {}
                Some(_) | None => return Err(differs("operation")),
            }
        }

        let event = Event {
            operation: rendered.unwrap_or_else(|| claim.operation.clone()),
            result: Outcome::new(claim.result.code, &result),
            time: None,
            signer: claim.signer.clone(),
            subject: None,
            ..*claim
        };
        Ok(CheckedEvent {
            is_complete: is_operation_proved && fact.first_sequence.is_some(),
            ..self.describe(event, claim, &fact.operation, fact.header)
        })
    }

    fn render(&self, operation: &[u8]) -> Option<Value> {
        let application = self.application.as_deref()?;
        Some(operation_json(operation, |bytes| {
            ordered_json(application, bytes)
        }))
    }

    /// Returns `claim` as it appears in a block, in which operations are JSON instead of hex.
    pub(crate) fn as_in_block<'a>(&self, claim: &'a Event, accepts_hex: bool) -> Cow<'a, Event> {
        let mut claim = Cow::Borrowed(claim);
        if accepts_hex
            && let Some(hex) = claim.operation.as_str()
            && let Some(json) = hex::decode(hex).ok().and_then(|bytes| self.render(&bytes))
        {
            claim.to_mut().operation = json;
        }
        claim
    }

    fn describe(
        &self,
        event: Event,
        claim: &Event,
        operation: &[u8],
        header: Header,
    ) -> CheckedEvent {
        let application = self.application.as_deref();
        let keys = application
            .map(|application| operation_keys(operation, |bytes| ordered_keys(application, bytes)));
        let named = keys.as_deref().unwrap_or_default();
        let mut event = event.described(header.timestamp_us, named);
        if keys.is_none() {
            event.subject.clone_from(&claim.subject);
        }

        CheckedEvent {
            event,
            header,
            keys,
            is_complete: true,
        }
    }

    /// Returns the bytes of the operation that `json` describes, if this program can tell.
    fn operation_bytes(&self, json: &Value) -> Option<Vec<u8>> {
        let application = self.application.as_ref();
        let parsed = application.and_then(|application| application.operation_from_json(json).ok());
        let own = json.get("ledger").and(json.get("bytes"));
        parsed.or_else(|| hex::decode(own.unwrap_or(json).as_str()?).ok())
    }
}
