//! The true history of a ledger. The oracles compare it with the values and events that clients
//! accept.
//!
//! The values come from a plain model of the executed operations, and not from an application's
//! state, so that they do not depend on the code that produces the proofs.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_api::{self as api, Event, EventProof};
use consortium_application::Application;
use consortium_application::kv::Operation;
use consortium_blocks::receipts::{MemoryNodes, Receipt, ReceiptTree};
use consortium_blocks::{Genesis, Group, Header, SignedGroup};
use consortium_committee::{Certificate, Height};
use consortium_crypto::Digest;
use consortium_membership::register::describe::{operation_json, operation_keys};
use consortium_replica::{Applied, Verdict};

/// Every block, event and value so far.
pub(crate) struct History {
    /// An empty instance of the ledger's application, which converts operations to JSON.
    pub(super) application: Box<dyn Application>,
    /// The header of each height, starting with genesis.
    headers: Vec<Header>,
    /// The event of each sequence number.
    pub(super) events: Vec<(Receipt, Event)>,
    tree: ReceiptTree<MemoryNodes>,
    groups: BTreeMap<Digest, (SignedGroup, Group)>,
    /// The value of each key after each height at which it changed.
    values: BTreeMap<Vec<u8>, BTreeMap<Height, Option<Bytes>>>,
    /// The key of the plain clients' latest write.
    pub(super) last_written: Option<Vec<u8>>,
}

impl History {
    pub(super) fn new(genesis: &Genesis, application: Box<dyn Application>) -> Self {
        Self {
            application,
            headers: vec![genesis.header()],
            events: Vec::new(),
            tree: ReceiptTree::default(),
            groups: BTreeMap::new(),
            values: BTreeMap::new(),
            last_written: None,
        }
    }

    /// Records a submitted group of transactions. Its bytes are needed later, because the proof of
    /// an event includes them.
    pub(crate) fn submitted(&mut self, submission: &(SignedGroup, Group)) {
        self.groups.insert(submission.1.digest, submission.clone());
    }

    /// Records a block that a correct member applied, unless it is already known.
    pub(crate) fn applied(&mut self, applied: &Applied) {
        let header = &applied.block.header;
        if header.height.0 != self.headers.len() as u64 {
            return;
        }

        self.headers.push(header.clone());
        let mut receipts = applied.receipts.iter();
        for answer in &applied.answers {
            let Verdict::Executed(executed) = &answer.verdict else {
                continue;
            };
            let receipt = receipts
                .next()
                .expect("each executed transaction must have a receipt");
            let (_, group) = &self.groups[&receipt.group];
            let operation = group.transactions[receipt.index as usize].operation.clone();
            let outcome = &executed.outcome;

            let event = Event {
                sequence: receipt.sequence,
                height: header.height,
                index: executed.index,
                client: answer.client,
                client_sequence: answer.sequence,
                operation: operation_json(&operation, |bytes| {
                    self.application.operation_to_json(bytes)
                }),
                result: api::Outcome::new(outcome.code, &outcome.bytes),
                time: None,
                signer: None,
                subject: None,
            };
            let keys = operation_keys(&operation, |bytes| self.application.keys(bytes));
            let event = event.described(header.timestamp_us, &keys);

            self.tree.append(receipt.leaf());
            self.events.push((receipt.clone(), event));
            if outcome.code == 0 {
                self.change(header.height, &operation);
            }
        }
    }

    fn change(&mut self, height: Height, operation: &Bytes) {
        let (key, value) = match Operation::from_bytes(operation) {
            Ok(Operation::Put { key, value: new } | Operation::CompareAndSet { key, new, .. }) => {
                (key, Some(operation.slice_ref(new)))
            }
            Ok(Operation::Delete { key }) => (key, None),
            Ok(Operation::Get { .. } | Operation::Raw { .. }) | Err(_) => return,
        };

        let versions = self.values.entry(key.to_vec()).or_default();
        versions.insert(height, value);

        // Only the plain clients write these keys, so the model knows all their values.
        if let [b'k', _] = key {
            self.last_written = Some(key.to_vec());
        }
    }

    /// Returns the value of `key` after the block at `height`.
    pub(super) fn value(&self, key: &[u8], height: Height) -> Option<&Bytes> {
        let (_, value) = self.values.get(key)?.range(..=height).next_back()?;
        value.as_ref()
    }

    /// Returns the proof for the events with the sequence numbers in `sequences`. The events must
    /// be in the block that `certificate` certifies, or in earlier blocks.
    pub(super) fn evidence(&self, sequences: &[u64], certificate: &Certificate) -> Evidence {
        let receipt = |sequence: &u64| self.events[*sequence as usize].0.clone();
        let receipts: Vec<Receipt> = sequences.iter().map(receipt).collect();

        let first = receipts[0].height - 1;
        let last = certificate.ballot.height.0;
        let headers = self.headers[first as usize..=last as usize].to_vec();
        let size = self.headers[last as usize].receipts.size;
        let path = self.tree.inclusion_of(sequences, size);

        let group =
            |receipt: &Receipt| (receipt.group, self.groups[&receipt.group].0.bytes.clone());
        Evidence {
            headers,
            certificate: certificate.clone(),
            path: path.expect("the certified log must contain these receipts"),
            groups: receipts.iter().map(group).collect(),
            receipts,
        }
    }
}

/// The parts of an [`EventProof`], in a form that the lying member can change.
pub(super) struct Evidence {
    pub(super) headers: Vec<Header>,
    pub(super) certificate: Certificate,
    pub(super) receipts: Vec<Receipt>,
    pub(super) path: Vec<Digest>,
    pub(super) groups: BTreeMap<Digest, Bytes>,
}

impl Evidence {
    pub(super) fn into_proof(self) -> EventProof {
        let encode = |receipt: &Receipt| Bytes::copy_from_slice(&receipt.to_bytes());
        let receipts = self.receipts.iter().map(encode);
        let groups = self.groups.into_values();
        EventProof::new(self.headers, self.certificate, receipts, self.path, groups)
    }
}
