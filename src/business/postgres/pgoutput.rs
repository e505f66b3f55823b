//! Parses the messages of a logical replication stream.
//!
//! The formats are specified in the PostgreSQL manual under "Streaming Replication Protocol" and
//! "Logical Replication Message Formats" (version 1). The input is the body of one CopyData
//! message, from which the parsed [`Message`] borrows. Every length is checked against the
//! remaining input.

use std::time::{Duration, SystemTime};

/// The offset of PostgreSQL's epoch, 1 January 2000, from the Unix epoch.
const EPOCH: Duration = Duration::from_secs(946_684_800);

/// A malformed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot parse the replication stream: {0}")]
pub(super) struct Unreadable(&'static str);

/// A message from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message<'a> {
    /// Everything below `lsn` has been sent. The server may request a status update.
    Keepalive { lsn: u64, wants_answer: bool },
    /// Starts the transaction `xid`, whose commit record starts at `lsn`.
    Begin {
        lsn: u64,
        time: SystemTime,
        xid: u32,
    },
    /// Ends a transaction whose commit record ends at `lsn`.
    Commit { lsn: u64 },
    /// Gives a table's OID and the columns that its rows have from now on.
    Relation(u32, Vec<Attribute>),
    /// A change within the current transaction.
    Change(Change<'a>),
    /// An Origin or Type message, which we ignore.
    Other,
}

/// A change to tables, which are identified by their OIDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change<'a> {
    Insert(u32, Tuple<'a>),
    /// The old row or its key is present only if the key changed or the replica identity is `FULL`.
    Update(u32, Option<Tuple<'a>>, Tuple<'a>),
    Delete(u32, Tuple<'a>),
    Truncate(Vec<u32>),
}

/// A column of a relation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Attribute {
    pub(super) name: String,
    /// Whether the column is part of the replica identity, and is therefore included in old rows.
    pub(super) is_identity: bool,
    pub(super) type_oid: u32,
    /// The type's modifier, such as a maximum length.
    pub(super) modifier: i32,
}

pub(super) type Tuple<'a> = Vec<Cell<'a>>;

/// A value in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cell<'a> {
    Null,
    /// A TOASTed value that the update did not change, and that the WAL therefore omits.
    Unchanged,
    Text(&'a str),
}

impl<'a> Cell<'a> {
    pub(super) fn text(self) -> Option<&'a str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Null | Self::Unchanged => None,
        }
    }
}

impl<'a> Message<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Result<Self, Unreadable> {
        let mut reader = Reader::with_error(bytes, Unreadable("a message is truncated"));
        match reader.u8()? {
            b'k' => {
                let lsn = reader.u64_be()?;
                let _clock = reader.u64_be()?;
                let wants_answer = reader.u8()? == 1;
                Ok(Self::Keepalive { lsn, wants_answer })
            }
            // Skip the XLogData header: the start position, the end of the WAL and the clock.
            b'w' => {
                reader.take(24)?;
                message(&mut reader)
            }
            _ => Err(Unreadable("a message is neither data nor a keepalive")),
        }
    }
}

/// Encodes a status update. Everything below `received` has arrived, and the server may discard the
/// WAL below `flushed`. A position of 0 means "unknown". `wants_answer` requests a keepalive.
pub(super) fn status(received: u64, flushed: u64, wants_answer: bool) -> Vec<u8> {
    let now = (SystemTime::UNIX_EPOCH + EPOCH).elapsed();
    let now = u64::try_from(now.unwrap_or_default().as_micros()).unwrap_or_default();
    let numbers = [received, flushed, 0, now].map(u64::to_be_bytes);
    [b"r", numbers.as_flattened(), &[wants_answer.into()]].concat()
}

type Reader<'a> = consortium_util::Reader<'a, Unreadable>;

fn message<'a>(reader: &mut Reader<'a>) -> Result<Message<'a>, Unreadable> {
    Ok(match reader.u8()? {
        b'B' => {
            let lsn = reader.u64_be()?;
            let since = Duration::from_micros(reader.u64_be()?);
            let time = SystemTime::UNIX_EPOCH + EPOCH + since;
            let xid = reader.u32_be()?;
            Message::Begin { lsn, time, xid }
        }
        b'C' => {
            let _flags = reader.u8()?;
            let _begins = reader.u64_be()?;
            let lsn = reader.u64_be()?;
            Message::Commit { lsn }
        }
        b'R' => {
            let table = reader.u32_be()?;
            let _schema = name(reader)?;
            let _name = name(reader)?;
            let _identity = reader.u8()?;
            let columns = (0..reader.u16_be()?).map(|_| attribute(reader));
            Message::Relation(table, columns.collect::<Result<_, _>>()?)
        }
        b'O' | b'Y' => Message::Other,
        kind => Message::Change(change(reader, kind)?),
    })
}

fn change<'a>(reader: &mut Reader<'a>, kind: u8) -> Result<Change<'a>, Unreadable> {
    let first = reader.u32_be()?;
    let marker = reader.u8()?;
    Ok(match (kind, marker) {
        (b'I', b'N') => Change::Insert(first, tuple(reader)?),
        (b'U', b'N') => Change::Update(first, None, tuple(reader)?),
        (b'U', b'K' | b'O') => match (tuple(reader)?, reader.u8()?) {
            (old, b'N') => Change::Update(first, Some(old), tuple(reader)?),
            _ => return Err(Unreadable("an UPDATE message lacks the row's new values")),
        },
        (b'D', b'K' | b'O') => Change::Delete(first, tuple(reader)?),
        (b'T', _) => {
            let tables = (0..first).map(|_| reader.u32_be());
            Change::Truncate(tables.collect::<Result<_, _>>()?)
        }
        _ => return Err(Unreadable("a message has an unknown type")),
    })
}

fn attribute(reader: &mut Reader<'_>) -> Result<Attribute, Unreadable> {
    Ok(Attribute {
        is_identity: reader.u8()? & 1 == 1,
        name: name(reader)?.into(),
        type_oid: reader.u32_be()?,
        modifier: reader.u32_be()?.cast_signed(),
    })
}

fn tuple<'a>(reader: &mut Reader<'a>) -> Result<Tuple<'a>, Unreadable> {
    let cells = (0..reader.u16_be()?).map(|_| match reader.u8()? {
        b'n' => Ok(Cell::Null),
        b'u' => Ok(Cell::Unchanged),
        b't' => {
            let length = reader.u32_be()? as usize;
            reader.take(length).and_then(text).map(Cell::Text)
        }
        _ => Err(Unreadable("a column value has an unknown type tag")),
    });
    cells.collect()
}

fn name<'a>(reader: &mut Reader<'a>) -> Result<&'a str, Unreadable> {
    let length = reader.rest().iter().position(|byte| *byte == 0);
    let name = reader.take(length.unwrap_or(usize::MAX))?;
    let _terminator = reader.u8()?;
    text(name)
}

fn text(bytes: &[u8]) -> Result<&str, Unreadable> {
    str::from_utf8(bytes).or(Err(Unreadable("a value is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::Cell::{Null, Text, Unchanged};
    use super::*;

    /// Written by hand from the documentation, field by field.
    fn golden() -> Vec<(Vec<u8>, Message<'static>)> {
        let data = |body: &[u8]| [&b"w"[..], &[0; 24], body].concat();
        let columns = vec![Attribute {
            name: "id".into(),
            is_identity: true,
            type_oid: 23,
            modifier: -1,
        }];
        let update = Change::Update(7, Some(vec![Text("1"), Null]), vec![Text("é"), Unchanged]);
        vec![
            (
                b"k\0\0\0\x01\0\0\0\x02\0\0\0\0\0\0\0\0\x01".to_vec(),
                Message::Keepalive {
                    lsn: (1 << 32) + 2,
                    wants_answer: true,
                },
            ),
            (
                data(b"B\0\0\0\0\0\0\0\x09\0\0\0\0\0\x0f\x42\x40\0\0\0\x05"),
                Message::Begin {
                    lsn: 9,
                    time: SystemTime::UNIX_EPOCH + Duration::from_secs(946_684_801),
                    xid: 5,
                },
            ),
            (
                data(b"C\0\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x0a"),
                Message::Commit { lsn: 10 },
            ),
            (
                data(b"R\0\0\0\x07public\0t\0d\0\x01\x01id\0\0\0\0\x17\xff\xff\xff\xff"),
                Message::Relation(7, columns),
            ),
            (
                data(b"I\0\0\0\x07N\0\x01t\0\0\0\0"),
                Message::Change(Change::Insert(7, vec![Text("")])),
            ),
            (
                data(b"U\0\0\0\x07K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x02\xc3\xa9u"),
                Message::Change(update),
            ),
            (
                data(b"D\0\0\0\x07O\0\x01n"),
                Message::Change(Change::Delete(7, vec![Null])),
            ),
            (
                data(b"T\0\0\0\x02\x01\0\0\0\x07\0\0\0\x08"),
                Message::Change(Change::Truncate(vec![7, 8])),
            ),
        ]
    }

    #[test]
    fn each_message_is_read_and_no_beginning_of_one() {
        for (bytes, want) in golden() {
            assert_eq!(Message::read(&bytes), Ok(want));
            for end in 0..bytes.len() {
                assert!(Message::read(&bytes[..end]).is_err(), "{end} of {bytes:?}");
            }
        }
    }

    proptest! {
        #![proptest_config(Config {
            cases: 4096,
            rng_seed: RngSeed::Fixed(20),
            failure_persistence: None,
            ..Config::default()
        })]

        #[test]
        fn a_damaged_message_holds_no_more_than_its_bytes(
            which in 0..8_usize,
            damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        ) {
            let (mut bytes, _) = golden().swap_remove(which);
            for (at, byte) in damage {
                *at.get_mut(&mut bytes) = byte;
            }
            if let Ok(message) = Message::read(&bytes) {
                let shown = format!("{message:?}");
                prop_assert!(shown.len() < 16 * bytes.len());
            }
        }
    }
}
