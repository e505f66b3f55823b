//! The ledger's own operations and their canonical encoding.
//!
//! Ledger operations start with the byte 0, which distinguishes them from application operations.
//! Each has exactly one encoding, and decoding enforces all size limits. The encoding is specified
//! in `docs/reference/ledger-operations.md`.

use std::fmt;
use std::num::NonZeroU64;

use bytes::Bytes;
use consortium_blocks::{
    ADDRESS_BYTES_MAX, Call, Clients, NAME_BYTES_MAX, ViewRules, is_address, is_name,
};
use consortium_committee::{EVERYONE_BELOW, Height, KeyProof, MemberId, Risk, ViewId};
use consortium_crypto::threshold::{KEY_BYTES, POINT_BYTES};
use consortium_crypto::{Digest, PublicKey, Signature};
use consortium_util::{Malformed, Reader};

use super::text::{TAGS_MAX, is_tags};
use super::threshold_key::DEALINGS_BYTES_MAX;

/// The first byte of every ledger operation. Applications never see operations that start with it.
pub const OWN: u8 = 0;

/// The maximum size of the evidence in one operation. The ledger's parameters may allow less.
pub const EVIDENCE_MAX: usize = 1 << 20;

/// Returns whether `operation` is a ledger operation rather than an application operation.
pub fn is_own(operation: &[u8]) -> bool {
    operation.first() == Some(&OWN)
}

/// The details that a prospective member provides when it asks to join.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Request {
    /// The applicant's display name.
    pub name: String,
    /// The `host:port` at which other members reach the applicant. May be empty.
    pub address: String,
    /// The applicant's tags, which must satisfy [`is_tags`].
    pub tags: Vec<String>,
    /// The applicant's consensus key, signed with the same identity key as the transaction. The
    /// key's proofs normally sign the chain id, a view and the digest of the block that selected a
    /// committee. An applicant is on no committee yet, so it signs view 0 and an all-zero digest.
    pub key: KeyProof,
}

/// A change that the members must approve by vote.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Motion {
    /// Admits the holder of this identity key as a member.
    Invite(PublicKey),
    /// Removes a member.
    Exclude(MemberId),
    /// Replaces the given member with a new member that has the given identity key. The new member
    /// gets the old one's weight, and the old member leaves once the new one has caught up.
    Replace(MemberId, PublicKey),
    /// Sets a member's weight in committee draws.
    Weight(MemberId, u32),
    /// Adds a client to the list of clients that may submit transactions (`true`), or removes it
    /// from that list (`false`). From format 3, the entry [`Clients::MEMBERS`] stands for all named
    /// clients, and adding it also closes a ledger on which any key may submit.
    Client(PublicKey, bool),
    /// Changes the rules for committees, starting with the next view.
    Rules(ViewRules),
}

/// An operation that changes the membership state. It is performed on behalf of the transaction's
/// signer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Proposes a motion and approves it. If its ballot is already open, this only approves it.
    Move(Motion),
    /// Asks to become a member.
    Join(Request),
    /// Votes in favour of the ballot with this id.
    Approve(Digest),
    /// Votes against the ballot with this id.
    Reject(Digest),
    /// Ends the signer's membership.
    Leave,
    /// Excludes a member without a vote, given encoded evidence of its fault.
    Convict(Vec<u8>),
    /// Changes the signer's network address.
    Address(String),
    /// Changes the signer's identity key. The new identity key must certify the given consensus
    /// key.
    Identity(PublicKey, KeyProof),
    /// Declares that the signer has applied the block with this height and header digest.
    CaughtUp(Height, Digest),
    /// Gives the signer, which is already a member, a new consensus key. The member must then show
    /// again that it has caught up with the chain.
    Rejoin(KeyProof),
    /// Requests a new consensus key for the signer, which must be on the committee. This triggers a
    /// view change.
    Renew,
    /// Contributes to generating the threshold key of the next committee, to which the signer must
    /// belong.
    Threshold(Call, Step),
    /// Requests a snapshot of the ledger's state at the next opportunity.
    Snapshot,
}

/// A member's contribution to one stage of threshold key generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The signer's encryption key. The other members use it to encrypt the secret shares that they
    /// send to the signer.
    Key(Bytes),
    /// The signer's dealing: its contribution to the threshold key, with an encrypted secret share
    /// for each receiver.
    Deal(Bytes),
    /// The signer's complaints about members that sent it an invalid secret share. The signer
    /// accepts every share that it does not complain about.
    Judge(Vec<Complaint>),
}

/// A claim that a dealer sent an invalid share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Complaint {
    /// The dealer's index in the committee.
    pub dealer: u16,
    /// The value that lets anyone decrypt the share and check the claim.
    pub opening: Bytes,
}

/// The bytes are not a valid ledger operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a valid ledger operation")]
pub struct MalformedError;

impl Motion {
    /// Returns the id of this motion's ballot, which is the digest of the operation that proposes
    /// it.
    pub fn ballot(&self) -> Digest {
        let bytes = Operation::Move(self.clone()).to_bytes();
        Digest::of(consortium_crypto::Domain::Operation, &bytes)
    }

    /// Returns the motion's `snake_case` name, as used in output.
    pub const fn name(&self) -> &'static str {
        match self {
            Motion::Invite(_) => "invite",
            Motion::Exclude(_) => "exclude",
            Motion::Replace(..) => "replace",
            Motion::Weight(..) => "weight",
            Motion::Client(..) => "client",
            Motion::Rules(_) => "parameters",
        }
    }

    /// Returns the identity key that the motion would admit, if any.
    pub fn newcomer(&self) -> Option<&PublicKey> {
        match self {
            Motion::Invite(identity) | Motion::Replace(_, identity) => Some(identity),
            Motion::Exclude(_) | Motion::Weight(..) | Motion::Client(..) | Motion::Rules(_) => None,
        }
    }

    /// Returns the member that the motion concerns. For an invitation or replacement, this is the
    /// member that would be admitted.
    pub fn member(&self) -> Option<MemberId> {
        match self {
            Motion::Invite(identity) | Motion::Replace(_, identity) => Some(MemberId::of(identity)),
            Motion::Exclude(member) | Motion::Weight(member, _) => Some(*member),
            Motion::Client(..) | Motion::Rules(_) => None,
        }
    }

    fn write(&self, out: &mut Writer) {
        match self {
            Motion::Invite(identity) => out.u8(1).digest(&identity.0),
            Motion::Exclude(member) => out.u8(6).digest(&member.0),
            Motion::Replace(member, identity) => out.u8(8).digest(&member.0).digest(&identity.0),
            Motion::Weight(member, weight) => out.u8(9).digest(&member.0).u32(*weight),
            Motion::Client(key, is_listed) => out.u8(14).digest(&key.0).u8((*is_listed).into()),
            Motion::Rules(rules) => out.u8(15).rules(rules),
        };
    }
}

/// Describes the proposed change for voters.
impl fmt::Display for Motion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Motion::Invite(identity) => write!(f, "invite {identity}"),
            Motion::Exclude(member) => write!(f, "exclude {member}"),
            Motion::Replace(old, new) => write!(f, "replace {old} {new}"),
            Motion::Weight(_, weight) => write!(f, "weight {weight}"),
            Motion::Client(Clients::MEMBERS, true) => f.write_str("client_listed members"),
            Motion::Client(Clients::MEMBERS, false) => f.write_str("client_struck members"),
            Motion::Client(key, true) => write!(f, "client_listed {key}"),
            Motion::Client(key, false) => write!(f, "client_struck {key}"),
            Motion::Rules(rules) => {
                // Destructure without `..`, because voters must see every field that would change.
                let ViewRules {
                    rotation_blocks,
                    assemble_blocks,
                    risk,
                    everyone_below,
                } = rules;
                let Risk {
                    byzantine_ppm,
                    crashed_ppm,
                    one_in,
                } = risk;

                write!(
                    f,
                    "rotation_blocks {rotation_blocks} assemble_blocks {assemble_blocks} "
                )?;
                write!(
                    f,
                    "everyone_below {everyone_below} byzantine_ppm {byzantine_ppm} "
                )?;
                write!(f, "crashed_ppm {crashed_ppm} one_in {one_in}")
            }
        }
    }
}

impl Operation {
    /// Returns the operation's `snake_case` name, as used in output.
    pub const fn name(&self) -> &'static str {
        match self {
            Operation::Move(motion) => motion.name(),
            Operation::Join(_) => "join",
            Operation::Approve(_) => "approve",
            Operation::Reject(_) => "reject",
            Operation::Leave => "leave",
            Operation::Convict(_) => "convict",
            Operation::Address(_) => "address",
            Operation::Identity(..) => "identity",
            Operation::CaughtUp(..) => "caught_up",
            Operation::Rejoin(_) => "rejoin",
            Operation::Threshold(..) => "threshold",
            Operation::Renew => "rotate",
            Operation::Snapshot => "snapshot",
        }
    }

    /// Encodes the operation as described in `docs/reference/ledger-operations.md`. Size limits are
    /// checked only by [`Operation::from_bytes`].
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Writer(vec![OWN]);
        match self {
            Operation::Move(motion) => motion.write(&mut out),
            Operation::Join(request) => {
                out.u8(2)
                    .bytes(request.name.as_bytes())
                    .bytes(request.address.as_bytes())
                    .u8(u8::try_from(request.tags.len()).unwrap_or(u8::MAX));
                for tag in &request.tags {
                    out.bytes(tag.as_bytes());
                }
                out.key(&request.key);
            }
            Operation::Approve(ballot) => drop(out.u8(3).digest(ballot)),
            Operation::Reject(ballot) => drop(out.u8(4).digest(ballot)),
            Operation::Leave => drop(out.u8(5)),
            Operation::Convict(evidence) => drop(out.u8(7).bytes(evidence)),
            Operation::Address(address) => drop(out.u8(10).bytes(address.as_bytes())),
            Operation::Identity(identity, key) => drop(out.u8(11).digest(&identity.0).key(key)),
            Operation::CaughtUp(height, digest) => drop(out.u8(12).u64(height.0).digest(digest)),
            Operation::Rejoin(key) => drop(out.u8(13).key(key)),
            Operation::Threshold(call, step) => {
                out.u8(17).u64(call.next.0).digest(&call.assemble);
                out.step(step);
            }
            Operation::Renew => drop(out.u8(16)),
            Operation::Snapshot => drop(out.u8(18)),
        }
        out.0
    }

    /// Decodes the output of [`Operation::to_bytes`].
    ///
    /// # Errors
    ///
    /// Returns [`MalformedError`] for any other input.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, MalformedError> {
        Self::read(&mut Reader::new(bytes)).or(Err(MalformedError))
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Malformed::unless(reader.u8()? == OWN)?;
        let operation = match reader.u8()? {
            1 => Self::Move(Motion::Invite(read_public(reader)?)),
            2 => Self::Join(read_request(reader)?),
            3 => Self::Approve(read_digest(reader)?),
            4 => Self::Reject(read_digest(reader)?),
            5 => Self::Leave,
            6 => Self::Move(Motion::Exclude(read_member(reader)?)),
            7 => Self::Convict(read_bytes(reader, EVIDENCE_MAX)?.to_vec()),
            8 => Self::Move(Motion::Replace(read_member(reader)?, read_public(reader)?)),
            9 => Self::Move(Motion::Weight(read_member(reader)?, reader.u32()?)),
            10 => Self::Address(read_text(reader, ADDRESS_BYTES_MAX, is_address)?),
            11 => Self::Identity(read_public(reader)?, read_key(reader)?),
            12 => Self::CaughtUp(Height(reader.u64()?), read_digest(reader)?),
            13 => Self::Rejoin(read_key(reader)?),
            14 => Self::Move(Motion::Client(read_public(reader)?, read_bool(reader)?)),
            15 => Self::Move(Motion::Rules(read_rules(reader)?)),
            17 => {
                let next = ViewId(reader.u64()?);
                let assemble = read_digest(reader)?;
                Self::Threshold(Call { next, assemble }, read_step(reader)?)
            }
            16 => Self::Renew,
            18 => Self::Snapshot,
            _ => return Err(Malformed),
        };

        Malformed::unless(reader.is_empty())?;
        Ok(operation)
    }
}

pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    pub(super) fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub(super) fn u8(&mut self, value: u8) -> &mut Self {
        self.raw(&[value])
    }

    pub(super) fn u32(&mut self, value: u32) -> &mut Self {
        self.raw(&value.to_le_bytes())
    }

    fn u64(&mut self, value: u64) -> &mut Self {
        self.raw(&value.to_le_bytes())
    }

    pub(super) fn digest(&mut self, value: &Digest) -> &mut Self {
        self.raw(value.as_bytes())
    }

    pub(super) fn bytes(&mut self, value: &[u8]) -> &mut Self {
        self.u32(u32::try_from(value.len()).unwrap_or(u32::MAX))
            .raw(value)
    }

    fn key(&mut self, proof: &KeyProof) -> &mut Self {
        self.digest(&proof.key.0)
            .raw(&proof.possession.0)
            .raw(&proof.certified.0)
    }

    fn step(&mut self, step: &Step) -> &mut Self {
        match step {
            Step::Key(key) => self.u8(0).bytes(key),
            Step::Deal(dealing) => self.u8(1).bytes(dealing),
            Step::Judge(complaints) => {
                let count = u16::try_from(complaints.len()).unwrap_or(u16::MAX);
                self.u8(2).raw(&count.to_le_bytes());
                for Complaint { dealer, opening } in complaints {
                    self.raw(&dealer.to_le_bytes()).bytes(opening);
                }
                self
            }
        }
    }

    fn rules(&mut self, rules: &ViewRules) -> &mut Self {
        self.u32(rules.rotation_blocks)
            .u32(rules.assemble_blocks)
            .u32(rules.risk.byzantine_ppm)
            .u32(rules.risk.crashed_ppm)
            .u64(rules.risk.one_in.get());
        match rules.everyone_below {
            EVERYONE_BELOW => self,
            other => self.u32(other),
        }
    }
}

pub(super) fn read_bool(reader: &mut Reader<'_>) -> Result<bool, Malformed> {
    match reader.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Malformed),
    }
}

fn read_digest(reader: &mut Reader<'_>) -> Result<Digest, Malformed> {
    reader.array().map(Digest)
}

pub(super) fn read_public(reader: &mut Reader<'_>) -> Result<PublicKey, Malformed> {
    read_digest(reader).map(PublicKey)
}

pub(super) fn read_member(reader: &mut Reader<'_>) -> Result<MemberId, Malformed> {
    read_digest(reader).map(MemberId)
}

pub(super) fn read_bytes<'a>(reader: &mut Reader<'a>, max: usize) -> Result<&'a [u8], Malformed> {
    let bytes = reader.prefixed()?;
    Malformed::unless(bytes.len() <= max)?;
    Ok(bytes)
}

pub(super) fn read_text(
    reader: &mut Reader<'_>,
    bytes_max: usize,
    is_valid: fn(&str) -> bool,
) -> Result<String, Malformed> {
    let text = str::from_utf8(read_bytes(reader, bytes_max)?).or(Err(Malformed))?;
    Malformed::unless(is_valid(text))?;
    Ok(text.to_owned())
}

fn read_key(reader: &mut Reader<'_>) -> Result<KeyProof, Malformed> {
    Ok(KeyProof {
        key: read_public(reader)?,
        possession: Signature(reader.array()?),
        certified: Signature(reader.array()?),
    })
}

fn read_request(reader: &mut Reader<'_>) -> Result<Request, Malformed> {
    let name = read_text(reader, NAME_BYTES_MAX, is_name)?;
    let address = read_text(reader, ADDRESS_BYTES_MAX, is_address)?;

    let count = usize::from(reader.u8()?);
    Malformed::unless(count <= TAGS_MAX)?;
    let tags = (0..count).map(|_| read_text(reader, NAME_BYTES_MAX, is_name));
    let tags: Vec<String> = tags.collect::<Result<_, _>>()?;
    Malformed::unless(is_tags(&tags))?;

    Ok(Request {
        name,
        address,
        tags,
        key: read_key(reader)?,
    })
}

fn read_step(reader: &mut Reader<'_>) -> Result<Step, Malformed> {
    let copied = Bytes::copy_from_slice;
    match reader.u8()? {
        0 => Ok(Step::Key(copied(read_bytes(reader, KEY_BYTES)?))),
        1 => Ok(Step::Deal(copied(read_bytes(reader, DEALINGS_BYTES_MAX)?))),
        2 => {
            let mut complaints: Vec<Complaint> = Vec::new();
            for _ in 0..reader.u16()? {
                let dealer = reader.u16()?;
                // Complaints must be sorted by dealer, without duplicates.
                Malformed::unless(complaints.last().is_none_or(|last| last.dealer < dealer))?;
                let opening = Bytes::copy_from_slice(read_bytes(reader, POINT_BYTES)?);
                complaints.push(Complaint { dealer, opening });
            }
            Ok(Step::Judge(complaints))
        }
        _ => Err(Malformed),
    }
}

fn read_rules(reader: &mut Reader<'_>) -> Result<ViewRules, Malformed> {
    let mut rules = ViewRules {
        rotation_blocks: reader.u32()?,
        assemble_blocks: reader.u32()?,
        risk: Risk {
            byzantine_ppm: reader.u32()?,
            crashed_ppm: reader.u32()?,
            one_in: NonZeroU64::new(reader.u64()?).ok_or(Malformed)?,
        },
        everyone_below: EVERYONE_BELOW,
    };

    if !reader.is_empty() {
        // The default value is encoded by omitting it, so that each value has one encoding.
        rules.everyone_below = reader.u32()?;
        Malformed::unless(rules.everyone_below != EVERYONE_BELOW)?;
    }
    Ok(rules)
}
