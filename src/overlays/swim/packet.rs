//! The wire format of the `swim` overlay.
//!
//! Integers are little-endian, and every message has exactly one encoding. Decoding checks all
//! lengths and never allocates on the basis of a claimed length. It does not verify signatures.
//!
//! ```text
//! payload  kind, [id at which the receiver's range ends], envelope
//! packet   kind, incarnation, summary, body, count of offers, offers, records up to the end
//! offer    origin, newest counter, bits
//! record   member, incarnation, [left, length of tags, tags, signature], count, accusers
//! ```

use std::collections::BTreeMap;

use bytes::{BufMut as _, Bytes};
use consortium_committee::MemberId;
use consortium_crypto::{Digest, Signature};
use consortium_util::{Malformed, Reader};

use crate::{TAGS_BYTES_MAX, TAGS_MAX, Tags};

/// The maximum number of accusers in an encoded record.
pub(super) const ACCUSERS_MAX: usize = 4;
/// The maximum number of offers in a packet.
pub(super) const OFFERS_MAX: usize = 16;
/// The maximum number of records in a packet.
pub(super) const RECORDS_MAX: usize = 32;
/// The number of hash buckets into which the membership table is divided, so that two members can
/// find where their tables differ.
pub(super) const BUCKETS: usize = 64;

/// The size of a ping or ack with nothing piggybacked.
pub(super) const PROBE_BYTES: usize = 26;

/// A lower bound on the size of a record that contains a signature.
const RECORD_BYTES_MIN: usize = 108;

/// Set in the first byte of a message that must use the link instead of a datagram.
const BY_LINK: u8 = 0x80;
const PAYLOAD: u8 = BY_LINK | 0x40;
const PAYLOAD_TO_PASS_ON: u8 = PAYLOAD | 1;

/// The purpose of a packet. A probe and its responses carry the same sequence number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Body {
    /// A direct probe. The receiver acks over the same transport.
    Ping(u64),
    /// Asks the receiver to probe the given member (SWIM's `ping-req`).
    PingFor(u64, MemberId),
    /// The sender, or the target of an indirect probe, is alive.
    Ack(u64),
    /// The target of an indirect probe has not responded to the sender.
    Nack(u64),
    /// A probe from an observer, which also subscribes it to the receiver's broadcasts for a while.
    Follow(u64),
    /// Requests missed updates. It contains a hash for each bucket of the sender's table, and the
    /// receiver returns the records in the buckets whose hashes differ from its own.
    Pull(Box<[u64; BUCKETS]>),
    /// The response to a pull. Its records are not gossiped further.
    Pulled,
    /// A packet that only carries gossip about members and offers of broadcasts.
    News,
    /// Requests the broadcasts named in the packet's offers.
    Want,
}

/// A statement that a member signed about itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Statement {
    /// The member's incarnation number. A statement with a higher number replaces one with a lower
    /// number. Numbers start at 1, because 0 means that a member has signed nothing.
    pub(super) incarnation: u64,
    pub(super) has_left: bool,
    /// One `name=value` line per tag.
    pub(super) tags: Box<[u8]>,
    pub(super) signature: Signature,
}

/// The signed information about one member, which any receiver can verify.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) member: MemberId,
    pub(super) statement: Option<Statement>,
    /// The accusations that the member did not respond. They refer to the incarnation number in
    /// `statement`, which the member itself signed, so an accuser cannot invent a higher number.
    pub(super) accusers: Vec<(MemberId, Signature)>,
}

/// A set of broadcasts from one author. Bit `i` represents the counter `newest - i`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Offer {
    pub(super) origin: MemberId,
    pub(super) newest: u64,
    pub(super) bits: u64,
}

/// The header of a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) by_link: bool,
    /// The sender's incarnation.
    pub(super) incarnation: u64,
    /// A hash of the sender's membership table, with which the receiver detects missed updates.
    pub(super) summary: u64,
    pub(super) body: Body,
}

/// Any message of this overlay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message<'a> {
    Packet(Head, Vec<Offer>, Vec<Record>),
    /// A signed broadcast. If an id is given, the receiver must relay the broadcast to all members
    /// whose ids lie between its own id and the given one.
    Payload(Option<MemberId>, &'a [u8]),
}

/// Returns whether an encoded message may be sent as a datagram.
pub(super) fn is_datagram(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|kind| kind & BY_LINK == 0)
}

/// Encodes a [`Message::Payload`].
pub(super) fn payload(until: Option<MemberId>, envelope: &[u8]) -> Bytes {
    let parts: [&[u8]; 3] = match &until {
        Some(until) => [&[PAYLOAD_TO_PASS_ON], until.0.as_bytes(), envelope],
        None => [&[PAYLOAD], &[], envelope],
    };
    parts.concat().into()
}

impl Head {
    /// Encodes the header and offers. The caller appends the records.
    pub(super) fn write(&self, offers: &[Offer], to: &mut Vec<u8>) {
        let (kind, probe) = match self.body {
            Body::Ping(probe) => (0, Some(probe)),
            Body::PingFor(probe, _) => (1, Some(probe)),
            Body::Ack(probe) => (2, Some(probe)),
            Body::Nack(probe) => (3, Some(probe)),
            Body::Follow(probe) => (4, Some(probe)),
            Body::Pull(_) => (5, None),
            Body::Pulled => (6, None),
            Body::News => (7, None),
            Body::Want => (8, None),
        };

        to.put_u8(if self.by_link { kind | BY_LINK } else { kind });
        for number in [self.incarnation, self.summary].into_iter().chain(probe) {
            to.extend_from_slice(&number.to_le_bytes());
        }

        if let Body::PingFor(_, target) = &self.body {
            to.put_slice(target.0.as_bytes());
        }
        if let Body::Pull(buckets) = &self.body {
            for bucket in buckets.iter() {
                to.put_u64_le(*bucket);
            }
        }

        assert!(
            offers.len() <= OFFERS_MAX,
            "the announcements of available broadcasts must fit in one packet"
        );
        to.put_u8(offers.len() as u8);
        for offer in offers {
            to.put_slice(offer.origin.0.as_bytes());
            to.put_u64_le(offer.newest);
            to.put_u64_le(offer.bits);
        }
    }
}

impl Record {
    pub(super) fn incarnation(&self) -> u64 {
        self.statement
            .as_ref()
            .map_or(0, |statement| statement.incarnation)
    }

    pub(super) fn has_left(&self) -> bool {
        self.statement
            .as_ref()
            .is_some_and(|statement| statement.has_left)
    }

    /// Encodes the record with at most `accusers` of its accusations.
    pub(super) fn write(&self, accusers: usize, to: &mut Vec<u8>) {
        to.put_slice(self.member.0.as_bytes());
        match &self.statement {
            Some(statement) => {
                statement.write(to);
                to.put_slice(&statement.signature.0);
            }
            None => to.put_u64_le(0),
        }

        let accusers = &self.accusers[..self.accusers.len().min(accusers)];
        to.put_u8(accusers.len() as u8);
        for (accuser, signature) in accusers {
            to.put_slice(accuser.0.as_bytes());
            to.put_slice(&signature.0);
        }
    }
}

impl Statement {
    /// Returns the bytes that the signature covers.
    pub(super) fn signed_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(11 + self.tags.len());
        self.write(&mut bytes);
        bytes
    }

    fn write(&self, to: &mut Vec<u8>) {
        to.put_u64_le(self.incarnation);
        to.put_u8(self.has_left.into());
        to.put_u16_le(self.tags.len() as u16);
        to.put_slice(&self.tags);
    }
}

/// Encodes tags for a [`Statement`].
pub(super) fn lines_of(tags: &Tags) -> Box<[u8]> {
    let line = |(name, value): (&String, &String)| format!("{name}={value}\n").into_bytes();
    tags.as_map().iter().flat_map(line).collect()
}

/// Decodes the tags of a [`Statement`]. Returns no tags if they are invalid.
pub(super) fn tags_of(lines: &[u8]) -> Tags {
    let lines = std::str::from_utf8(lines).unwrap_or_default().lines();
    let pairs = lines.filter_map(|line| line.split_once('='));
    let pairs: BTreeMap<String, String> = pairs
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    pairs.try_into().unwrap_or_default()
}

impl<'a> Message<'a> {
    /// Decodes a message. Returns `None` if it is malformed.
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let reader = &mut Reader::new(bytes);
        match reader.u8().ok()? {
            PAYLOAD => Some(Self::Payload(None, reader.rest())),
            PAYLOAD_TO_PASS_ON => Some(Self::Payload(Some(read_id(reader).ok()?), reader.rest())),
            kind => read_packet(reader, kind).ok(),
        }
    }
}

fn read_packet<'a>(reader: &mut Reader<'_>, kind: u8) -> Result<Message<'a>, Malformed> {
    let head = Head {
        by_link: kind & BY_LINK != 0,
        incarnation: reader.u64()?,
        summary: reader.u64()?,
        body: read_body(reader, kind & !BY_LINK)?,
    };

    let mut offers = Vec::new();
    for _ in 0..read_count(reader, OFFERS_MAX)? {
        offers.push(Offer {
            origin: read_id(reader)?,
            newest: reader.u64()?,
            bits: reader.u64()?,
        });
    }

    let mut records = Vec::with_capacity((reader.rest().len() / RECORD_BYTES_MIN).min(RECORDS_MAX));
    while !reader.is_empty() && records.len() < RECORDS_MAX {
        records.push(read_record(reader)?);
    }
    Malformed::unless(reader.is_empty())?;
    Ok(Message::Packet(head, offers, records))
}

fn read_body(reader: &mut Reader<'_>, kind: u8) -> Result<Body, Malformed> {
    Ok(match kind {
        0 => Body::Ping(reader.u64()?),
        1 => Body::PingFor(reader.u64()?, read_id(reader)?),
        2 => Body::Ack(reader.u64()?),
        3 => Body::Nack(reader.u64()?),
        4 => Body::Follow(reader.u64()?),
        5 => {
            let mut buckets = [0; BUCKETS];
            for bucket in &mut buckets {
                *bucket = reader.u64()?;
            }
            Body::Pull(Box::new(buckets))
        }
        6 => Body::Pulled,
        7 => Body::News,
        8 => Body::Want,
        _ => return Err(Malformed),
    })
}

fn read_record(reader: &mut Reader<'_>) -> Result<Record, Malformed> {
    let member = read_id(reader)?;
    let statement = match reader.u64()? {
        0 => None,
        incarnation => Some(Statement {
            incarnation,
            has_left: read_count(reader, 1)? == 1,
            tags: read_tags(reader)?,
            signature: Signature(reader.array()?),
        }),
    };

    let mut accusers = Vec::new();
    for _ in 0..read_count(reader, ACCUSERS_MAX)? {
        accusers.push((read_id(reader)?, Signature(reader.array()?)));
    }

    Ok(Record {
        member,
        statement,
        accusers,
    })
}

fn read_tags(reader: &mut Reader<'_>) -> Result<Box<[u8]>, Malformed> {
    let length = usize::from(reader.u16()?);
    Malformed::unless(length <= TAGS_BYTES_MAX + 2 * TAGS_MAX)?;
    reader.take(length).map(Box::from)
}

fn read_count(reader: &mut Reader<'_>, max: usize) -> Result<usize, Malformed> {
    let count = usize::from(reader.u8()?);
    Malformed::unless(count <= max)?;
    Ok(count)
}

fn read_id(reader: &mut Reader<'_>) -> Result<MemberId, Malformed> {
    Ok(MemberId(Digest(reader.array()?)))
}
