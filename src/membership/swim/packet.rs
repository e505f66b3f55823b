//! What members of `swim` send, and its bytes.
//!
//! In: bytes of any content. Out: messages whose lengths are in bounds, their signatures unchecked.
//! Holds: nothing is allocated for a length that is only claimed; one message has one form;
//! integers are little-endian. Elsewhere: who sent it (the host), signatures (`news`, `relay`).
//!
//! ```text
//! payload  kind, [id at which the receiver's stretch ends], envelope
//! packet   kind, incarnation, summary, body, count of offers, offers, records up to the end
//! offer    origin, newest counter, bits
//! record   member, incarnation, [left, length of tags, tags, signature], count, accusers
//! ```

use std::collections::BTreeMap;

use bytes::{BufMut as _, Bytes};

use crate::committee::MemberId;
use crate::crypto::{Digest, Signature};
use crate::membership::{TAGS_BYTES_MAX, TAGS_MAX, Tags};

/// Accusers in one record, at most.
pub(super) const ACCUSERS_MAX: usize = 4;
/// Offers in one packet, at most.
pub(super) const OFFERS_MAX: usize = 16;
/// Records in one packet, at most.
pub(super) const RECORDS_MAX: usize = 32;
/// Parts of a table that a pull compares one by one.
pub(super) const BUCKETS: usize = 64;

/// Bytes of a probe or its answer on which nothing rides.
pub(super) const PROBE_BYTES: usize = 26;

/// Bytes of a record that says anything, at least.
const RECORD_BYTES_MIN: usize = 108;

/// Set in the first byte of what must take the link.
const BY_LINK: u8 = 0x80;
const PAYLOAD: u8 = BY_LINK | 0x40;
const PAYLOAD_TO_PASS_ON: u8 = PAYLOAD | 1;

/// What a packet is for. A probe and its answers have one number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Body {
    /// Answer, the way that this came.
    Ping(u64),
    /// Probe this member for me.
    PingFor(u64, MemberId),
    /// I live, or the member that you asked for does.
    Ack(u64),
    /// The member that you asked for has not answered me.
    Nack(u64),
    /// Answer, and send me every broadcast for a while: I am an observer.
    Follow(u64),
    /// Send the records of the buckets in which your summary is not this one.
    Pull(Box<[u64; BUCKETS]>),
    /// The records were pulled, and are no news.
    Pulled,
    /// Nothing but its records and offers.
    News,
    /// Send the broadcasts that the offers name.
    Want,
}

/// What a member signed of itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Word {
    /// Never 0, which every member has until it signs. Of two words the greater holds.
    pub(super) incarnation: u64,
    pub(super) has_left: bool,
    /// A line `name=value` for each tag.
    pub(super) tags: Box<[u8]>,
    pub(super) signature: Signature,
}

/// All that is said of one member; anybody can check it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) member: MemberId,
    pub(super) word: Option<Word>,
    /// Those who accuse it at the incarnation of `word`, so none can name one that it never had.
    pub(super) accusers: Vec<(MemberId, Signature)>,
}

/// Some broadcasts of one origin: bit `i` stands for the counter `newest - i`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Offer {
    pub(super) origin: MemberId,
    pub(super) newest: u64,
    pub(super) bits: u64,
}

/// The beginning of every packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) by_link: bool,
    /// Of the sender.
    pub(super) incarnation: u64,
    /// Of the sender's table.
    pub(super) summary: u64,
    pub(super) body: Body,
}

/// Anything that a member sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message<'a> {
    Packet(Head, Vec<Offer>, Vec<Record>),
    /// An envelope, which the receiver passes on to the members between itself and this id.
    Payload(Option<MemberId>, &'a [u8]),
}

/// Whether a message of ours may travel as a datagram.
pub(super) fn is_datagram(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|kind| kind & BY_LINK == 0)
}

/// The bytes of [`Message::Payload`].
pub(super) fn payload(until: Option<MemberId>, envelope: &[u8]) -> Bytes {
    let parts: [&[u8]; 3] = match &until {
        Some(until) => [&[PAYLOAD_TO_PASS_ON], until.0.as_bytes(), envelope],
        None => [&[PAYLOAD], &[], envelope],
    };
    parts.concat().into()
}

impl Head {
    /// Writes a packet up to its records.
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
            buckets.iter().for_each(|bucket| to.put_u64_le(*bucket));
        }
        assert!(offers.len() <= OFFERS_MAX, "the offers fit a packet");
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
        self.word.as_ref().map_or(0, |word| word.incarnation)
    }

    pub(super) fn has_left(&self) -> bool {
        self.word.as_ref().is_some_and(|word| word.has_left)
    }

    /// Writes it with its first `accusers`.
    pub(super) fn write(&self, accusers: usize, to: &mut Vec<u8>) {
        to.put_slice(self.member.0.as_bytes());
        match &self.word {
            Some(word) => {
                word.write(to);
                to.put_slice(&word.signature.0);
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

impl Word {
    /// What its signature is of.
    pub(super) fn words(&self) -> Vec<u8> {
        let mut words = Vec::with_capacity(11 + self.tags.len());
        self.write(&mut words);
        words
    }

    fn write(&self, to: &mut Vec<u8>) {
        to.put_u64_le(self.incarnation);
        to.put_u8(self.has_left.into());
        to.put_u16_le(self.tags.len() as u16);
        to.put_slice(&self.tags);
    }
}

/// Tags as a word has them.
pub(super) fn lines_of(tags: &Tags) -> Box<[u8]> {
    let line = |(name, value): (&String, &String)| format!("{name}={value}\n").into_bytes();
    tags.as_map().iter().flat_map(line).collect()
}

/// The tags of a word; none where its signer wrote something else.
pub(super) fn tags_of(lines: &[u8]) -> Tags {
    let lines = std::str::from_utf8(lines).unwrap_or_default().lines();
    let pairs = lines.filter_map(|line| line.split_once('='));
    let pairs: BTreeMap<String, String> = pairs.map(|(a, b)| (a.into(), b.into())).collect();
    pairs.try_into().unwrap_or_default()
}

impl<'a> Message<'a> {
    /// The message of `bytes`; none for bytes that no member writes.
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        match reader.u8()? {
            PAYLOAD => Some(Self::Payload(None, reader.0)),
            PAYLOAD_TO_PASS_ON => Some(Self::Payload(Some(reader.id()?), reader.0)),
            kind => reader.packet(kind),
        }
    }
}

/// The bytes that are not read yet.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn packet(&mut self, kind: u8) -> Option<Message<'a>> {
        let head = Head {
            by_link: kind & BY_LINK != 0,
            incarnation: self.u64()?,
            summary: self.u64()?,
            body: self.body(kind & !BY_LINK)?,
        };
        let (mut offers, mut records) = (Vec::new(), Vec::new());
        for _ in 0..self.count(OFFERS_MAX)? {
            offers.push(Offer {
                origin: self.id()?,
                newest: self.u64()?,
                bits: self.u64()?,
            });
        }
        records.reserve_exact((self.0.len() / RECORD_BYTES_MIN).min(RECORDS_MAX));
        while !self.0.is_empty() && records.len() < RECORDS_MAX {
            records.push(self.record()?);
        }
        let is_all = self.0.is_empty();
        is_all.then_some(Message::Packet(head, offers, records))
    }

    fn body(&mut self, kind: u8) -> Option<Body> {
        Some(match kind {
            0 => Body::Ping(self.u64()?),
            1 => Body::PingFor(self.u64()?, self.id()?),
            2 => Body::Ack(self.u64()?),
            3 => Body::Nack(self.u64()?),
            4 => Body::Follow(self.u64()?),
            5 => {
                let mut buckets = [0; BUCKETS];
                for bucket in &mut buckets {
                    *bucket = self.u64()?;
                }
                Body::Pull(Box::new(buckets))
            }
            6 => Body::Pulled,
            7 => Body::News,
            8 => Body::Want,
            _ => return None,
        })
    }

    fn record(&mut self) -> Option<Record> {
        let member = self.id()?;
        let word = match self.u64()? {
            0 => None,
            incarnation => Some(Word {
                incarnation,
                has_left: self.count(1)? == 1,
                tags: self.tags()?,
                signature: Signature(self.array()?),
            }),
        };
        let mut accusers = Vec::new();
        for _ in 0..self.count(ACCUSERS_MAX)? {
            accusers.push((self.id()?, Signature(self.array()?)));
        }
        Some(Record {
            member,
            word,
            accusers,
        })
    }

    fn tags(&mut self) -> Option<Box<[u8]>> {
        let length = usize::from(u16::from_le_bytes(self.array()?));
        let tags = self.0.split_off(..length)?;
        (length <= TAGS_BYTES_MAX + 2 * TAGS_MAX).then(|| tags.into())
    }

    fn count(&mut self, most: usize) -> Option<usize> {
        Some(usize::from(self.u8()?)).filter(|count| *count <= most)
    }

    fn id(&mut self) -> Option<MemberId> {
        Some(MemberId(Digest(self.array()?)))
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn u8(&mut self) -> Option<u8> {
        self.array().map(|[byte]| byte)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }
}
