//! Parses the response to a submission in one pass.
//!
//! [`Answers`] has an untagged enum and a flattened field, so serde copies each result into
//! temporary maps before it reads it. The plain structs here read the usual response, in which no
//! transaction was rejected, several times faster. Any other response takes the general path.

use consortium_api::{Answers, Outcome, Reply, Settled, Submitted, Wait};
use consortium_blocks::receipts::GroupProof;
use consortium_committee::{Certificate, Height};
use consortium_crypto::{Digest, PublicKey};
use serde::{Deserialize, Deserializer};

#[derive(Deserialize)]
struct Response {
    certificate: Option<Certificate>,
    transactions: Vec<Done>,
    proof: Option<GroupProof>,
}

/// The fields of [`Submitted`].
#[derive(Deserialize)]
struct Done {
    client: Hex,
    sequence: u64,
    height: Height,
    index: Option<u32>,
    block: Option<Hex>,
    result: Option<Outcome>,
    persistence: Wait,
    // These are large and usually absent, and the parser moves the struct several times.
    certificate: Option<Box<Certificate>>,
    reply: Option<Box<Reply>>,
}

/// A digest that is read without an allocation.
struct Hex(Digest);

impl<'de> Deserialize<'de> for Hex {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = <&str>::deserialize(deserializer)?;

        // `const_hex` would accept the prefix `0x`, which `Digest` does not.
        match const_hex::decode_to_array(text) {
            Ok(bytes) if text.len() == 64 => Ok(Self(Digest(bytes))),
            Ok(_) | Err(_) => Err(serde::de::Error::custom("expected 64 hex digits")),
        }
    }
}

/// Parses the JSON of [`Answers`].
pub(crate) fn parse(body: &[u8]) -> serde_json::Result<Answers> {
    // Checking the whole text once is cheaper than checking each string in it.
    let text = std::str::from_utf8(body).unwrap_or_default();
    let Ok(response) = serde_json::from_str::<Response>(text) else {
        return serde_json::from_slice(body);
    };

    let settled = response.transactions.into_iter().map(|done| {
        Settled::Done(Box::new(Submitted {
            client: PublicKey(done.client.0),
            sequence: done.sequence,
            height: done.height,
            index: done.index,
            block: done.block.map(|block| block.0),
            result: done.result,
            persistence: done.persistence,
            certificate: done.certificate.map(|certificate| *certificate),
            reply: done.reply.map(|reply| *reply),
        }))
    });
    Ok(Answers {
        certificate: response.certificate,
        transactions: settled.collect(),
        proof: response.proof,
    })
}

#[cfg(test)]
mod tests {
    use consortium_api::{Problem, Refused};

    use super::*;

    #[test]
    fn every_response_is_read_as_the_general_parser_reads_it() {
        let client = PublicKey(Digest([7; 32]));
        let done = Settled::Done(Box::new(Submitted {
            client,
            sequence: u64::MAX,
            height: Height(3),
            index: Some(1),
            block: Some(Digest([0xab; 32])),
            result: Some(Outcome::new(2, b"\0")),
            persistence: Wait::Executed,
            certificate: None,
            reply: None,
        }));
        let refused = Settled::Refused(Refused {
            client,
            sequence: 4,
            error: Problem::new(409, consortium_api::ProblemCode::Conflict, "x", "y"),
        });
        for transactions in [vec![done.clone()], vec![done, refused]] {
            let answers = Answers {
                certificate: None,
                transactions,
                proof: None,
            };
            let json = serde_json::to_vec(&answers).unwrap();
            assert_eq!(
                parse(&json).unwrap().transactions[0],
                answers.transactions[0]
            );
            for at in 0..json.len() {
                for byte in *b"0x\"\\}\xff" {
                    let mut json = json.clone();
                    json[at] = byte;
                    let general = serde_json::from_slice::<Answers>(&json).ok();
                    assert_eq!(parse(&json).ok(), general, "byte {byte} at {at}");
                }
            }
        }
    }
}
