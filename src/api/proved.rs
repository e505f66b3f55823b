//! The response to submitted transactions, extended with a Merkle proof of their results.

use consortium_blocks::receipts::GroupProof;
use consortium_committee::Certificate;
use serde::{Deserialize, Serialize};

use super::data::{Answers, Settled};

/// [`Answers`] with a proof that links the results to the certificate.
///
/// In JSON the proof is the only additional field, so a client can also parse this as [`Answers`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvedAnswers {
    /// A block certificate that covers all executed transactions in this response, once they are
    /// durable.
    pub certificate: Option<Certificate>,
    /// One entry for each submitted transaction, in order.
    pub transactions: Vec<Settled>,
    /// The proof of the results, if there is a certificate and the member can provide one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<GroupProof>,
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
