//! The genesis document (`genesis.json`), which is the root of trust for a ledger.
//!
//! The document lists the founding members and the parameters on which all members must agree. The
//! chain ID, block 0 and view 0 are derived from it without a vote. The chain ID is a hash over a
//! canonical encoding of the fields, so whitespace and field order in the JSON do not affect it.
//!
//! Every founder's consensus key comes with a proof of possession and a signature by the founder's
//! identity key. The format is described in `docs/reference/formats.md`.

use std::collections::BTreeSet;

use consortium_committee::{
    EVERYONE_BELOW, Height, KeyProof, MemberId, SEATS_MAX, SeatKey, View, ViewError, ViewId,
};
use consortium_crypto::{Digest, Domain, PublicKey, SignBytes, Tag, Verifier, sha256};
use serde::{Deserialize, Serialize};

use super::body::Body;
use super::checkpoint_rules::CheckpointRules;
use super::genesis_file::{GenesisFile, split_format};
use super::header::{BlockRef, Header, ReceiptRoot};
use super::predecessor::Predecessor;
use super::proposal::FORMAT_VERSION;
use super::transaction::{GROUP_OVERHEAD_BYTES, GROUP_TRANSACTIONS_MAX};
use super::view_rules::{ViewRules, ViewRulesError};

/// The format of new ledgers. [`Feature`](crate::Feature) lists what each format adds. All formats
/// use [`FORMAT_VERSION`] for headers and frames.
///
/// Formats 1 to 7 are frozen, so what a ledger computes under them never changes.
pub const GENESIS_VERSION: u8 = 7;

/// The upper limit for the parameter `ahead_max`. A lagging member must receive all blocks up to
/// the next certified block in a single catch-up response. The limit is low enough that those
/// blocks fit, even if each contains the maximum amount of inline batch data.
const AHEAD_MAX: u32 = 90;
/// The latest founding time (the start of the year 10000), which leaves block timestamps room to
/// increase.
const FOUNDED_US_MAX: u64 = 253_402_300_800_000_000;
/// The maximum number of members if the ordering protocol is leaderless. In such a protocol, every
/// committee member contributes a proposal, and all contributions must fit in one encoded message.
/// Each contribution may contain the whole member list, so that list must be short.
const LEADERLESS_MEMBERS_MAX: usize = 64;
/// The maximum number of participants in the `honeybadger` engine.
pub const HONEYBADGER_MEMBERS_MAX: usize = 128;
/// The maximum length of a member name or ledger name, in bytes.
pub const NAME_BYTES_MAX: usize = 64;
/// The maximum length of a member's address, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 255;
/// The maximum number of client keys in a genesis document.
pub const LISTED_CLIENTS_MAX: usize = 65_536;

/// Returns whether `text` is a valid member name or ledger name: 1 to [`NAME_BYTES_MAX`] bytes
/// without control characters.
pub fn is_name(text: &str) -> bool {
    !text.is_empty() && text.len() <= NAME_BYTES_MAX && !text.chars().any(char::is_control)
}

/// Returns whether `text` is valid as the name of a member or client in applications. It must be a
/// valid name without `/`, `,`, `#` or surrounding spaces, and must not be `everybody` or 64 hex
/// digits.
pub fn is_signer_name(text: &str) -> bool {
    let is_key = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_name(text)
        && !text.contains(['/', ',', '#'])
        && text.trim_ascii() == text
        && !text.eq_ignore_ascii_case("everybody")
        && !is_key
}

/// Returns whether `text` is allowed in an address field: at most [`ADDRESS_BYTES_MAX`] bytes
/// without whitespace or control characters. An empty address is allowed.
pub fn is_address(text: &str) -> bool {
    let is_odd = |c: char| c.is_control() || c.is_whitespace();
    text.len() <= ADDRESS_BYTES_MAX && !text.contains(is_odd)
}

/// The policy for which clients may submit transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ClientsText", into = "ClientsText")]
pub enum Clients {
    /// Any key may submit.
    Open,
    /// Only the listed keys may submit. Members can add keys later by vote.
    Listed(Vec<PublicKey>),
}

/// The form of [`Clients`] in a genesis file.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Clients", rename_all = "snake_case")]
enum ClientsText {
    Open,
    Listed(Vec<PublicKey>),
    Members,
}

impl From<ClientsText> for Clients {
    fn from(text: ClientsText) -> Self {
        match text {
            ClientsText::Open => Self::Open,
            ClientsText::Listed(keys) => Self::Listed(keys),
            ClientsText::Members => Self::members(),
        }
    }
}

impl From<Clients> for ClientsText {
    fn from(clients: Clients) -> Self {
        match clients {
            Clients::Open => Self::Open,
            Clients::Listed(keys) if keys == [Clients::MEMBERS] => Self::Members,
            Clients::Listed(keys) => Self::Listed(keys),
        }
    }
}

impl Clients {
    /// The list entry that, from format 3, admits every client that a member has named. It is text
    /// instead of a real key, so nobody can sign with it.
    pub const MEMBERS: PublicKey = PublicKey(Digest(*b"every client that a member names"));

    /// Returns the policy that admits exactly the members and the clients that they name. It needs
    /// format 3, and is written as `"members"` in a genesis file.
    pub fn members() -> Self {
        Self::Listed(vec![Self::MEMBERS])
    }

    fn is_canonical(&self) -> bool {
        match self {
            Clients::Open => true,
            Clients::Listed(keys) => {
                let distinct: BTreeSet<_> = keys.iter().collect();
                distinct.len() == keys.len() && keys.len() <= LISTED_CLIENTS_MAX
            }
        }
    }
}

/// The parameters that all members share. They are fixed at genesis, except as noted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Parameters {
    /// The name of the application (the replicated state machine).
    pub application: String,
    /// The name of the consensus engine that orders proposals within the committee.
    pub committee_engine: String,
    /// The name of the engine by which the full membership finalizes the committee's blocks.
    pub group_engine: String,
    /// Which clients may submit transactions.
    pub clients: Clients,
    /// The maximum size of one operation, in bytes.
    pub transaction_bytes_max: u32,
    /// The maximum size of one encoded batch, in bytes.
    pub batch_bytes_max: u32,
    /// The maximum number of blocks from one certified (sealed) block to the next. A higher value
    /// saves signatures under load, but delays `durable` replies.
    pub seal_every: u32,
    /// The pipeline depth (W). If all heights up to h are decided, consensus may run concurrently
    /// for the heights up to h + W. A value of 1 disables pipelining.
    pub window: u32,
    /// The number of heights that may be ordered above the latest block certificate (E). It limits
    /// how far ordering can run ahead of execution, and must be at least `window + seal_every`.
    pub ahead_max: u32,
    /// How many blocks in the future a transaction's expiry height may be (L).
    pub expiry_blocks_max: u32,
    /// The maximum number of executed transactions that are remembered for deduplication until they
    /// expire. At the limit, new transactions are rejected as `busy`.
    pub remembered_max: u32,
    /// When committees rotate and how they are sampled. Members can change these rules by vote.
    pub views: ViewRules,
    /// How often snapshots are taken and how they are split into segments.
    #[serde(skip_serializing_if = "CheckpointRules::is_default")]
    pub checkpoints: CheckpointRules,
}

impl Default for Parameters {
    fn default() -> Self {
        Self {
            application: "kv".into(),
            committee_engine: "mod-smart".into(),
            group_engine: "certified".into(),
            clients: Clients::Open,
            transaction_bytes_max: 128 << 10,
            batch_bytes_max: 1 << 20,
            seal_every: 8,
            window: 8,
            ahead_max: 32,
            expiry_blocks_max: 100_000,
            remembered_max: 2_000_000,
            views: ViewRules::default(),
            checkpoints: CheckpointRules::default(),
        }
    }
}

/// The size limits for transactions and batches, taken from [`Parameters`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The maximum size of one operation, in bytes.
    pub transaction_bytes_max: usize,
    /// The maximum size of one encoded batch, in bytes.
    pub batch_bytes_max: usize,
}

impl Bounds {
    /// Returns the maximum encoded size of a group of transactions that a client signs together.
    /// The transactions must fit in one batch along with the client's key and signature.
    pub fn group_bytes_max(&self) -> usize {
        let most = GROUP_OVERHEAD_BYTES + GROUP_TRANSACTIONS_MAX * self.transaction_bytes_max;
        most.min(self.batch_bytes_max.saturating_sub(128))
    }
}

impl Parameters {
    /// Returns the recommended parameters for a new ledger. They differ from
    /// [`Parameters::default`], which supplies the fields that a genesis document omits. Changing
    /// those defaults would change the meaning of existing documents.
    pub fn of_new_ledgers() -> Self {
        Self {
            // Members remember each transaction until it expires, and clients choose an expiry of
            // 3,000 to 5,000 blocks, or a minute if that is longer. One account can use three
            // quarters of the limit, which is enough for 3,000 blocks of 2,000 transactions. A
            // transaction that was signed in a group takes about 65 bytes of memory.
            remembered_max: 8_000_000,
            ..Self::default()
        }
    }

    /// Returns the maximum number of members that this ledger's consensus engines support, or
    /// `None` if only the general limit applies. The ledger admits no members beyond this maximum.
    /// If it did, the engine could never order another reconfiguration block.
    pub fn members_max(&self) -> Option<usize> {
        let bounds = [
            (&self.committee_engine, LEADERLESS_MEMBERS_MAX),
            (&self.group_engine, HONEYBADGER_MEMBERS_MAX),
        ];
        let is_bound = |engine: &str| engine.split(':').next() == Some("honeybadger");
        bounds
            .into_iter()
            .find_map(|(engine, most)| is_bound(engine).then_some(most))
    }

    /// Returns whether the ledger was founded to admit any key, as a test ledger is. Such a ledger
    /// takes keys outside every space for as long as it has nothing to protect.
    pub fn is_scratch_pad(&self) -> bool {
        self.clients == Clients::Open
    }

    /// Returns the size limits for transactions and batches.
    pub fn bounds(&self) -> Bounds {
        Bounds {
            transaction_bytes_max: self.transaction_bytes_max as usize,
            batch_bytes_max: self.batch_bytes_max as usize,
        }
    }
}

/// A founding member, as described by the public file that `key generate` prints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Founder {
    /// The member's human-readable name.
    pub name: String,
    /// The member's permanent identity key.
    pub identity: PublicKey,
    /// The member's consensus key for view 0, with its proofs. A founder without a consensus key
    /// cannot vote until the next view.
    pub consensus: Option<KeyProof>,
    /// The `host:port` at which other members connect to it. If it is empty, `member.toml` can
    /// supply the address.
    #[serde(default)]
    pub address: String,
}

/// The contents of `genesis.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "GenesisFile", into = "GenesisFile")]
pub struct Genesis {
    /// The format with which the ledger was founded, from 1 to [`GENESIS_VERSION`]. In JSON, a
    /// format above 4 is written in front of the committee engine.
    pub version: u8,
    /// The ledger's human-readable name. It is part of the chain ID, so the same founders can
    /// create distinct ledgers.
    pub name: String,
    /// The founding time, in microseconds since the Unix epoch.
    pub founded_us: u64,
    /// The parameters that all members share.
    pub parameters: Parameters,
    /// The members of view 0, in committee order.
    pub founders: Vec<Founder>,
    /// The old ledger whose state this ledger inherits. It is set only if this ledger replaces one
    /// that permanently lost its quorum.
    pub successor_of: Option<Predecessor>,
}

/// The reason why a genesis document is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GenesisError {
    /// The document is not valid JSON or has the wrong fields.
    #[error("genesis document: {reason}")]
    Json {
        /// The parser's error message.
        reason: String,
    },
    /// This program does not support the document's version.
    #[error("genesis document has format {got}, but this program reads 1 to {GENESIS_VERSION}")]
    Version {
        /// The version in the document.
        got: u8,
    },
    /// A name is empty, is too long or contains control characters.
    #[error("'{text}' is not a name of 1 to {NAME_BYTES_MAX} bytes without control characters")]
    Name {
        /// The first 80 characters of the name.
        text: String,
    },
    /// A parameter is out of range.
    #[error("parameter {field}: must be {why}")]
    Parameter {
        /// The name of the parameter.
        field: &'static str,
        /// A description of the allowed values.
        why: &'static str,
    },
    /// The rules for views are invalid.
    #[error("parameter views: {0}")]
    Views(#[from] ViewRulesError),
    /// An address is too long or contains whitespace or control characters.
    #[error(
        "founder '{name}': its address must be at most {ADDRESS_BYTES_MAX} bytes without \
         whitespace or control characters"
    )]
    Address {
        /// The founder's name.
        name: String,
    },
    /// Two founders have the same address.
    #[error("founder '{name}': its address {address} is already used by another founder")]
    AddressTwice {
        /// The name of the second founder.
        name: String,
        /// The shared address.
        address: String,
    },
    /// A founder's consensus key is also some founder's identity key. Identity keys are never
    /// erased, so they must not be used for voting.
    #[error("founder '{name}': its consensus key is also used as a founder's identity key")]
    IdentityVotes {
        /// The founder's name.
        name: String,
    },
    /// A founder's consensus key has an invalid proof of possession or an invalid signature by the
    /// identity key.
    #[error(
        "founder '{name}': the proofs of its consensus key are invalid (the key needs a valid \
         proof of possession and a signature by the founder's identity key)"
    )]
    BadProof {
        /// The founder's name.
        name: String,
    },
    /// The founders do not form a valid committee.
    #[error("founders: {0}")]
    View(#[from] ViewError),
}

impl Genesis {
    /// Parses a genesis document and validates it with [`Genesis::check`].
    pub fn from_json(text: &str) -> Result<Self, GenesisError> {
        let genesis: Self = serde_json::from_str(text).map_err(|error| GenesisError::Json {
            reason: error.to_string(),
        })?;
        genesis.check()?;
        Ok(genesis)
    }

    /// Returns the document as pretty-printed JSON.
    pub fn to_json(&self) -> String {
        let text = serde_json::to_string_pretty(self);
        text.expect("serializing a genesis document to JSON should never fail") + "\n"
    }

    /// Returns the chain ID, which identifies the ledger and is the root of trust for all proofs.
    pub fn chain(&self) -> Digest {
        Digest::of(Domain::Chain, self.sign_bytes().as_slice())
    }

    /// Returns whether this ledger's version lets members name their client keys and vote on
    /// application operations.
    pub fn knows_acts(&self) -> bool {
        self.version >= 2
    }

    fn sign_bytes(&self) -> SignBytes {
        let parameters = &self.parameters;
        let views = &parameters.views;
        let count = |len: usize| u32::try_from(len).unwrap_or(u32::MAX);

        let mut bytes = SignBytes::new(Tag::Genesis, &Digest::ZERO)
            .u8(self.written_version())
            .bytes(self.name.as_bytes())
            .u64(self.founded_us)
            .bytes(parameters.application.as_bytes())
            .bytes(self.written_committee_engine().as_bytes())
            .bytes(parameters.group_engine.as_bytes())
            .u32(parameters.transaction_bytes_max)
            .u32(parameters.batch_bytes_max)
            .u32(parameters.seal_every)
            .u32(parameters.window)
            .u32(parameters.ahead_max)
            .u32(parameters.expiry_blocks_max)
            .u32(parameters.remembered_max)
            .u32(views.rotation_blocks)
            .u32(views.assemble_blocks)
            .u32(views.risk.byzantine_ppm)
            .u32(views.risk.crashed_ppm)
            .u64(views.risk.one_in.get());

        match &parameters.clients {
            Clients::Open => bytes = bytes.u8(0),
            Clients::Listed(keys) => {
                bytes = bytes.u8(1).u32(count(keys.len()));
                for key in keys {
                    bytes = bytes.digest(&key.0);
                }
            }
        }

        bytes = bytes.u32(count(self.founders.len()));
        for founder in &self.founders {
            bytes = bytes
                .bytes(founder.name.as_bytes())
                .digest(&founder.identity.0)
                .bytes(founder.address.as_bytes())
                .u8(founder.consensus.is_some().into());
            if let Some(proof) = &founder.consensus {
                bytes = bytes
                    .digest(&proof.key.0)
                    .bytes(&proof.possession.0)
                    .bytes(&proof.certified.0);
            }
        }

        // Optional sections follow, each prefixed by its number. A section is omitted if it has its
        // default value, so older documents keep their chain ID.
        if let Some(predecessor) = &self.successor_of {
            bytes = predecessor.write(bytes);
        }
        if views.everyone_below != EVERYONE_BELOW {
            bytes = bytes.u8(2).u32(views.everyone_below);
        }
        if !parameters.checkpoints.is_default() {
            bytes = parameters.checkpoints.write(bytes);
        }
        bytes
    }

    /// Validates the version, names, parameters, founders and key proofs.
    pub fn check(&self) -> Result<(), GenesisError> {
        if !(1..=GENESIS_VERSION).contains(&self.version) {
            return Err(GenesisError::Version { got: self.version });
        }

        let names = self.founders.iter().map(|founder| &founder.name);
        for text in names.chain([&self.name]) {
            if !is_name(text) {
                return Err(GenesisError::Name {
                    text: text.chars().take(80).collect(),
                });
            }
        }

        self.parameters.check()?;
        self.check_format()?;
        if self.founded_us > FOUNDED_US_MAX {
            let why = "a time before the year 10000, in microseconds since 1970";
            return Err(GenesisError::Parameter {
                field: "founded_us",
                why,
            });
        }

        // The number of founders is checked first, because each one costs two signature
        // verifications.
        if self.founders.len() > SEATS_MAX {
            return Err(ViewError::Size {
                seats: self.founders.len(),
            }
            .into());
        }
        self.check_founders()?;
        self.view()?;
        Ok(())
    }

    /// Checks that no two founders share an address. Call this when creating a document.
    ///
    /// [`Genesis::check`] does not include this check, because an existing document cannot be
    /// corrected. Its ledger can still run if `member.toml` overrides the addresses.
    ///
    /// # Errors
    ///
    /// Returns [`GenesisError::AddressTwice`] for the first repeated address.
    pub fn check_addresses(&self) -> Result<(), GenesisError> {
        let mut taken = BTreeSet::new();
        for Founder { name, address, .. } in &self.founders {
            if !address.is_empty() && !taken.insert(address) {
                return Err(GenesisError::AddressTwice {
                    name: name.clone(),
                    address: address.clone(),
                });
            }
        }
        Ok(())
    }

    /// Rejects the parameters that the document's format does not support.
    fn check_format(&self) -> Result<(), GenesisError> {
        let is_ambiguous =
            self.version == 4 && split_format(&self.parameters.committee_engine).is_some();
        if is_ambiguous || !is_name(&self.written_committee_engine()) {
            return Err(GenesisError::Parameter {
                field: "committee_engine",
                why: "the name of an engine, which has at most 64 bytes with the format in front",
            });
        }
        if self.version >= 3 {
            return Ok(());
        }

        if self.parameters.clients == Clients::members() {
            return Err(GenesisError::Parameter {
                field: "clients",
                why: "open or listed, because `members` needs format 3",
            });
        }
        if self.rules().revision() > 0 {
            return Err(GenesisError::Parameter {
                field: "application",
                why: "a name without a revision, which needs format 3",
            });
        }
        Ok(())
    }

    fn check_founders(&self) -> Result<(), GenesisError> {
        let identities: BTreeSet<PublicKey> = self
            .founders
            .iter()
            .map(|founder| founder.identity)
            .collect();

        for founder in &self.founders {
            let name = founder.name.clone();
            if !is_address(&founder.address) {
                return Err(GenesisError::Address { name });
            }

            let Some(proof) = &founder.consensus else {
                continue;
            };
            if identities.contains(&proof.key) {
                return Err(GenesisError::IdentityVotes { name });
            }

            // The chain ID is derived from these proofs, so they are signed with zero in its place.
            let checks = proof.checks(&Digest::ZERO, ViewId(0), &Digest::ZERO, &founder.identity);
            let are_valid = checks.iter().all(|check| {
                Verifier::ed25519().is_valid(&check.key, &check.statement, &check.signature)
            });
            if !are_valid {
                return Err(GenesisError::BadProof { name });
            }
        }
        Ok(())
    }

    /// Returns view 0, in which every founder is on the committee, in the order of the document.
    pub fn view(&self) -> Result<View, ViewError> {
        let seats = self.founders.iter().map(|founder| SeatKey {
            member: MemberId::of(&founder.identity),
            key: founder.consensus.as_ref().map(|proof| proof.key),
        });
        let chain = self.chain();
        View::new(ViewId(0), chain, seats.collect(), &chain)
    }

    /// Returns the header of block 0, which is derived from the document and has no certificate.
    pub fn header(&self) -> Header {
        let chain = self.chain();
        Header {
            version: FORMAT_VERSION,
            chain,
            height: Height(0),
            view: ViewId(0),
            previous: Digest::ZERO,
            body: Body::Genesis(chain).root(),
            receipts: ReceiptRoot {
                size: 0,
                root: sha256(&[]),
            },
            state: None,
            timestamp_us: self.founded_us,
            checkpoint: BlockRef::default(),
            reconfiguration: BlockRef::default(),
        }
    }
}

impl Parameters {
    fn check(&self) -> Result<(), GenesisError> {
        let rules: [(&'static str, bool, &'static str); 11] = [
            (
                "transaction_bytes_max",
                (64..=1 << 20).contains(&self.transaction_bytes_max),
                "between 64 bytes and 1 MiB",
            ),
            (
                "batch_bytes_max",
                self.batch_bytes_max <= 3 << 20
                    && u64::from(self.batch_bytes_max)
                        >= u64::from(self.transaction_bytes_max) + 8192,
                "at most 3 MiB and at least transaction_bytes_max + 8192",
            ),
            (
                "seal_every",
                (1..=1024).contains(&self.seal_every),
                "between 1 and 1024",
            ),
            (
                "window",
                (1..=256).contains(&self.window),
                "between 1 and 256",
            ),
            (
                "ahead_max",
                self.ahead_max >= self.window.saturating_add(self.seal_every)
                    && self.ahead_max <= AHEAD_MAX,
                "at least window + seal_every and at most 90",
            ),
            (
                "expiry_blocks_max",
                (16..=10_000_000).contains(&self.expiry_blocks_max),
                "between 16 and 10000000",
            ),
            (
                "remembered_max",
                self.remembered_max >= 1024,
                "at least 1024",
            ),
            (
                "application",
                is_name(&self.application),
                "a name of 1 to 64 bytes",
            ),
            (
                "committee_engine",
                is_name(&self.committee_engine),
                "a name of 1 to 64 bytes",
            ),
            (
                "group_engine",
                is_name(&self.group_engine),
                "a name of 1 to 64 bytes",
            ),
            (
                "clients",
                self.clients.is_canonical(),
                "at most 65536 keys, without duplicates",
            ),
        ];
        if let Some((field, _, why)) = rules.into_iter().find(|(_, is_good, _)| !is_good) {
            return Err(GenesisError::Parameter { field, why });
        }

        let wrong = |(field, why)| GenesisError::Parameter { field, why };
        self.checkpoints.check().map_err(wrong)?;
        Ok(self.views.check()?)
    }
}
