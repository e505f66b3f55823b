//! A client's request for its name, which can also carry the announcement of its reading key.
//!
//! The ledger accepts a reading key only in a transaction of the key's holder, and only after the
//! holder has a name. So the holder signs that transaction in advance, and its member passes it on.
//! The member can withhold the transaction, but it cannot change the reading key in it.
//!
//! A transaction is valid only during the `expiry_blocks_max` blocks before its expiry, and a key
//! without a name may be unable to ask for the height. The line therefore has a signature for each
//! of several consecutive ranges of heights, and the member submits the one that is valid.
//!
//! ```text
//! KEY:SIGNATURE                                    the name request alone
//! KEY:SIGNATURE:FIRST_EXPIRY:SPACING:OFFER         with the reading key
//! ```
//!
//! Invariants:
//! - A line makes a member submit nothing but an announcement, so a client cannot use it to avoid
//!   its scopes. Tested by `a_line_can_carry_only_an_announcement`.
//! - Nothing is submitted that the holder has not signed. Tested by
//!   `a_member_announces_the_holders_reading_key_and_no_other`.

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use consortium_api::{Outcome, Settled, Wait};
use consortium_blocks::{Feature, Genesis, Parameters, SignedGroup, Transaction, codec};
use consortium_client::confidential::{first_announcement, is_possible};
use consortium_client::{Api, AskError};
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, SecretKey, Signature, Verifier, sha256};
use consortium_membership::register::NameRequest;
use consortium_procedures::name_request;
use consortium_records::{Operation, Query};
use tokio::time::{Instant, sleep};

use crate::ledger::{Clients, Ledger, RequestError};
use crate::upgrade::{StatusError, require_format};

/// The number of ranges of heights. By default they cover 1.27 million blocks, and the line still
/// fits into the 4,096 bytes that a terminal accepts.
const RANGES: usize = 16;
const SIGNATURE_BYTES: usize = 64;
const PAUSE: Duration = Duration::from_millis(100);

/// The line that `client consent` prints.
#[derive(Clone, Debug)]
pub struct ClientNameRequest {
    pub name_request: NameRequest,
    announcement: Option<Announcement>,
}

#[derive(Clone, Debug)]
struct Announcement {
    expiries: Expiries,
    offer: Offer,
}

/// An operation, with the signature of its transaction for each expiry.
#[derive(Clone, Debug)]
struct Offer {
    operation: Bytes,
    signatures: Vec<Signature>,
}

/// The reason why a text is not a name request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error(transparent)]
    NameRequest(#[from] name_request::ParseError),
    #[error("the reading key in the name request is incomplete or damaged")]
    Announcement,
}

/// The reason why a client still has no reading key.
#[derive(Debug, thiserror::Error)]
pub enum AnnounceError {
    #[error("the name request does not carry it")]
    NotCarried,
    #[error("the name request was made for another height than the ledger's, which is {height}")]
    OtherHeight { height: Height },
    #[error("the client has not signed the reading key in the name request")]
    NotSigned,
    #[error("the ledger rejected it: {}", outcome.value)]
    Rejected { outcome: Outcome },
    #[error("the members do not show it")]
    NotShown,
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl ClientNameRequest {
    /// Returns a name request that carries no reading key.
    pub fn alone(name_request: NameRequest) -> Self {
        Self {
            name_request,
            announcement: None,
        }
    }

    /// Adds the reading key of the holder `secret` to its `name_request`, unless `genesis` rules
    /// out confidential spaces. It can be announced from `height` on.
    pub fn with_reading_key(
        name_request: NameRequest,
        secret: &SecretKey,
        chain: &Digest,
        genesis: Option<&Genesis>,
        height: Height,
    ) -> Self {
        if !is_possible(genesis) {
            return Self::alone(name_request);
        }

        let (key, signature) = first_announcement(secret);
        let operation = Operation::AnnounceSignedKey(key, signature).to_bytes();
        let operation = Bytes::from(operation.expect("a reading key encodes"));

        let default = Parameters::default();
        let parameters = genesis.map_or(&default, |genesis| &genesis.parameters);
        let expiries = Expiries::after(height, parameters.expiry_blocks_max.into());
        let sign = |expiry| {
            let transactions = [transaction(chain, &operation, expiry)];
            SignedGroup::sign(chain, secret, &transactions).signature
        };
        let offer = Offer {
            signatures: expiries.all().map(sign).collect(),
            operation,
        };

        Self {
            name_request,
            announcement: Some(Announcement { expiries, offer }),
        }
    }

    /// Parses a line of either form. It verifies no signature.
    pub fn parse(line: &str) -> Result<Self, ParseError> {
        let (name_request, rest) = name_request::parse(line)?;
        let announcement = match rest {
            Some(text) => Some(Announcement::parse(text).ok_or(ParseError::Announcement)?),
            None => None,
        };
        Ok(Self {
            name_request,
            announcement,
        })
    }

    /// Returns the greatest height at which the reading key can be announced, if the line has one.
    pub fn last_height(&self) -> Option<Height> {
        let expiries = self.announcement.as_ref()?.expiries;
        let last = expiries.all().last()?;
        Some(Height(last.0.saturating_sub(expiries.margin() + 1)))
    }

    /// Announces the client's reading key, once the client has its name. It succeeds without a
    /// transaction if the client has a reading key, or if the ledger has no confidential spaces.
    pub async fn announce_reading_key(&self, ledger: &Ledger) -> Result<(), AnnounceError> {
        let client = self.name_request.key;
        if !has_confidential_spaces(ledger).await? || !lacks_reading_key(ledger, client).await? {
            return Ok(());
        }

        let announcement = self.announcement.as_ref();
        let Announcement { expiries, offer } = announcement.ok_or(AnnounceError::NotCarried)?;
        let height = ledger.signers().await?.height;
        let valid = expiries.valid_at(height);
        let (range, expiry) = valid.ok_or(AnnounceError::OtherHeight { height })?;

        let chain = ledger.chain().await?;
        let transactions = vec![transaction(&chain, &offer.operation, expiry)];
        let group = SignedGroup {
            client,
            bytes: codec::encode(&transactions).into(),
            signature: offer.signatures[range],
        };
        let statement = group.check(&chain).statement;
        if !Verifier::ed25519().is_valid(&client, &statement, &group.signature) {
            return Err(AnnounceError::NotSigned);
        }
        let mut outcome = submit(ledger, &group).await?;

        // The response was one member's word, and the holder may have been faster than we were.
        let deadline = Instant::now() + ledger.limit;
        while lacks_reading_key(ledger, client).await? {
            if let Some(outcome) = outcome.take_if(|outcome| outcome.code != 0) {
                return Err(AnnounceError::Rejected { outcome });
            }
            if Instant::now() >= deadline {
                return Err(AnnounceError::NotShown);
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }
}

impl fmt::Display for ClientNameRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&name_request::line(&self.name_request))?;

        let Some(Announcement { expiries, offer }) = &self.announcement else {
            return Ok(());
        };
        let signatures = offer.signatures.iter().flat_map(|signature| signature.0);
        let bytes = Vec::from_iter(signatures.chain(offer.operation.iter().copied()));
        let offer = URL_SAFE_NO_PAD.encode(bytes);
        write!(f, ":{}:{}:{offer}", expiries.first, expiries.spacing)
    }
}

impl Announcement {
    fn parse(text: &str) -> Option<Self> {
        let fields = Vec::from_iter(text.split(':'));

        // A line can have a further offer for format 3, on which no reading key is announced.
        let [first, spacing, offer, ..] = &fields[..] else {
            return None;
        };

        let expiries = Expiries {
            first: first.parse().ok()?,
            spacing: spacing.parse().ok()?,
        };
        Some(Self {
            expiries,
            offer: Offer::parse(offer)?,
        })
    }
}

impl Offer {
    fn parse(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (signatures, operation) = bytes.split_at_checked(RANGES * SIGNATURE_BYTES)?;
        let is_announcement = matches!(
            Operation::from_bytes(operation),
            Ok(Operation::AnnounceSignedKey(..))
        );
        if !is_announcement {
            return None;
        }

        let (signatures, _) = signatures.as_chunks::<SIGNATURE_BYTES>();
        Some(Self {
            operation: Bytes::copy_from_slice(operation),
            signatures: signatures.iter().copied().map(Signature).collect(),
        })
    }
}

/// The evenly spaced expiries of the [`RANGES`] transactions.
#[derive(Clone, Copy, Debug)]
struct Expiries {
    first: u64,
    spacing: u64,
}

impl Expiries {
    /// Returns expiries for the heights from `height` on, if none may be more than `blocks_max`
    /// ahead. The ranges overlap by a fifth, because the members' heights differ.
    fn after(height: Height, blocks_max: u64) -> Self {
        // A multiple of this step would mark the transaction as having an id, which takes up room.
        let step = (blocks_max / 20).clamp(1, 1_000);
        let spacing = blocks_max * 4 / 5 / step * step;
        Self {
            first: (height.0 / step * step).saturating_add(spacing + 1),
            spacing,
        }
    }

    fn all(self) -> impl Iterator<Item = Height> {
        let offsets = (0..RANGES as u64).map(move |range| range.saturating_mul(self.spacing));
        offsets.map(move |offset| Height(self.first.saturating_add(offset)))
    }

    /// Returns the number of blocks that a transaction must still have to live.
    fn margin(self) -> u64 {
        self.spacing / 8
    }

    /// Returns the number of the range that contains `height`, and its expiry.
    fn valid_at(self, height: Height) -> Option<(usize, Height)> {
        let soonest = height.0.saturating_add(self.margin() + 1);
        let valid = soonest..=soonest.saturating_add(self.spacing);
        let mut ranges = self.all().enumerate();
        ranges.find(|(_, expiry)| valid.contains(&expiry.0))
    }
}

/// Returns the transaction for one expiry. Its sequence number is derived, to keep the line short.
fn transaction(chain: &Digest, operation: &Bytes, expiry: Height) -> Transaction {
    let digest = sha256(&[chain.as_bytes(), &expiry.0.to_le_bytes(), operation]);
    let start = digest.as_bytes().first_chunk().expect("a digest is longer");
    Transaction {
        sequence: u64::from_le_bytes(*start),
        expiry,
        operation: operation.clone(),
    }
}

async fn has_confidential_spaces(ledger: &Ledger) -> Result<bool, RequestError> {
    if !is_possible(ledger.genesis.as_ref()) {
        return Ok(false);
    }

    // On an older format, this program writes nothing that the client could need the key for.
    match require_format(ledger, Feature::Editions.first_format()).await {
        Ok(_) => Ok(true),
        Err(StatusError::OldFormat { .. }) => Ok(false),
        Err(StatusError::Request(error)) => Err(error),
    }
}

async fn lacks_reading_key(ledger: &Ledger, client: PublicKey) -> Result<bool, RequestError> {
    let rules = ledger.rules().await?;
    let query = Query::ReadingKeys(vec![client]);
    match ledger.records_asks().query(query, &rules).await {
        Ok(page) => Ok(page.answer.reading_keys.is_empty()),
        // Without a genesis file, only this shows that the application has no reading keys.
        Err(AskError::Problem(problem))
            if ledger.genesis.is_none() && matches!(problem.status, 404 | 422) =>
        {
            Ok(false)
        }
        Err(error) => Err(ledger.unserved(error)),
    }
}

/// Submits `group`, and returns the outcome that a member reports for its only transaction.
async fn submit(ledger: &Ledger, group: &SignedGroup) -> Result<Option<Outcome>, RequestError> {
    let body = Bytes::from(codec::encode(group));
    let send = async |api: Api, limit| {
        let mut answers = api.submit(body.clone(), Wait::Durable, limit).await?;
        match answers.transactions.pop() {
            Some(Settled::Done(submitted)) => Ok(submitted.result),
            Some(Settled::Refused(refused)) => Err(AskError::Problem(refused.error)),
            None => Err(AskError::Malformed("it has no result".into())),
        }
    };
    ledger.first(send).await
}

#[cfg(test)]
mod tests;
