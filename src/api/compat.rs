//! Old names and superseded types, which exist only to keep existing programs compiling.

use consortium_application::records::Records;
use consortium_blocks::{Header, time};
use consortium_committee::{Certificate, MemberId};
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

#[cfg(feature = "server")]
pub use crate::server::{HostSwitch as Entrance, StartupHost as Foyer};
use crate::{
    BlockKind, BlockTransaction, DetailedBlock, DetailedEvent, DetailedTransaction, Event,
    ProvedAnswers, Scopes, Settled,
};

/// [`ProvedAnswers`] without the proof.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answers {
    /// A block certificate that covers all executed transactions in this response, once they are
    /// durable.
    pub certificate: Option<Certificate>,
    /// One entry for each submitted transaction, in order.
    pub transactions: Vec<Settled>,
}

impl From<Answers> for ProvedAnswers {
    fn from(answers: Answers) -> Self {
        Self {
            certificate: answers.certificate,
            transactions: answers.transactions,
            proof: None,
        }
    }
}

impl From<ProvedAnswers> for Answers {
    fn from(answers: ProvedAnswers) -> Self {
        Self {
            certificate: answers.certificate,
            transactions: answers.transactions,
        }
    }
}

/// A [`DetailedBlock`] without its time and its signers' names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The header. In JSON, its fields appear directly in the block.
    #[serde(flatten)]
    pub header: Header,
    /// The kind of the block's body.
    pub kind: BlockKind,
    /// The digest of the header.
    pub digest: Digest,
    /// The signers of the certificate that covers the block. Empty until the block is certified.
    pub signers: Vec<MemberId>,
    /// The total number of transactions in the block.
    pub transactions_count: u32,
    /// The requested page of transactions.
    pub transactions: Vec<BlockTransaction>,
}

impl DetailedBlock {
    /// Adds details to `block`, using a closure to look up the name of each transaction's signer.
    pub fn new(block: Block, name: impl Fn(&BlockTransaction) -> Option<String>) -> Self {
        let named = |transaction: BlockTransaction| DetailedTransaction {
            signer: name(&transaction),
            transaction,
        };

        Self {
            time: time::write(block.header.timestamp_us),
            header: block.header,
            kind: block.kind,
            digest: block.digest,
            signers: block.signers,
            transactions_count: block.transactions_count,
            transactions: block.transactions.into_iter().map(named).collect(),
        }
    }
}

impl From<DetailedBlock> for Block {
    fn from(block: DetailedBlock) -> Self {
        let transactions = block.transactions.into_iter();
        Self {
            header: block.header,
            kind: block.kind,
            digest: block.digest,
            signers: block.signers,
            transactions_count: block.transactions_count,
            transactions: transactions.map(|detailed| detailed.transaction).collect(),
        }
    }
}

impl From<Event> for DetailedEvent {
    fn from(event: Event) -> Self {
        Self {
            event,
            time: None,
            signer: None,
            subject: None,
        }
    }
}

impl Scopes {
    /// [`Scopes::sees`] for an operation of `kv` or `records`.
    pub fn sees_operation(&self, operation: &[u8]) -> bool {
        self.sees(&Records::new(), operation)
    }
}
