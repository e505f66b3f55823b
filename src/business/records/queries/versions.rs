//! Finds versions of keys without taking their values, so that a proof contains only the values
//! that are in its result.

use bytes::Bytes;
use consortium_application::map::VALUE;
use consortium_application::read::cursor_over;

use crate::encoding::closing::marker;
use crate::encoding::forgettable::MARK;
use crate::encoding::query::{Entry, Moment, Query};
use crate::encoding::rows::{self, ENTRY, Head, SUCCEEDED, Version};
use crate::merkle::tree::{Missing, Reads, Row};

/// A version whose value has not been taken.
#[derive(Clone)]
pub(super) struct Unopened {
    /// The version as its metadata describes it. Its value ends after any [`MARK`].
    outline: Version,
    row: Row,
}

impl Unopened {
    /// Reads the row of an earlier version of the key whose newest version is `newest`.
    pub(super) fn of_earlier(row: &Row, newest: &Newest) -> Result<Self, Missing> {
        let outline = Version::read(&row.metadata()?, newest.forgotten).or(Err(Missing))?;
        let row = row.clone();
        Ok(Self { outline, row })
    }

    pub(super) fn number(&self) -> u64 {
        self.outline.number
    }

    /// Takes the value, and returns the whole version as an entry of `key`.
    pub(super) fn open(&self, key: &Bytes) -> Result<Entry, Missing> {
        let mut version = self.outline.clone();
        if let Some(value) = &mut version.value {
            let start = self.row.metadata()?.len() - value.len();
            *value = self.row.body()?.slice(start..);
            VALUE.check(value.len()).or(Err(Missing))?;
        }

        let key = key.clone();
        let version = Some(version);
        Ok(Entry { key, version })
    }
}

/// Like [`Head`], without the value.
pub(super) struct Newest {
    pub(super) oldest: u64,
    forgotten: u64,
    /// Whether the row only marks the beginning of a closed prefix.
    pub(super) is_marker: bool,
    pub(super) version: Unopened,
}

impl Newest {
    pub(super) fn of_key(tree: &dyn Reads, key: &[u8]) -> Result<Option<Self>, Missing> {
        let row = tree.get(&rows::row(ENTRY, key))?;
        row.as_ref().map(Self::of_row).transpose()
    }

    pub(super) fn of_row(row: &Row) -> Result<Self, Missing> {
        let head = Head::from_body(&row.metadata()?).or(Err(Missing))?;
        Ok(Self {
            oldest: head.oldest,
            forgotten: head.forgotten,
            is_marker: head == marker(),
            version: Unopened {
                outline: head.version,
                row: row.clone(),
            },
        })
    }

    /// Returns the version `number` of `key`, which must be retained.
    pub(super) fn retained(
        &self,
        tree: &dyn Reads,
        key: &[u8],
        number: u64,
    ) -> Result<Unopened, Missing> {
        if number == self.version.number() {
            return Ok(self.version.clone());
        }
        let row = tree.get(&rows::earlier(key, number))?.ok_or(Missing)?;
        Unopened::of_earlier(&row, self)
    }
}

/// The state of a key at one moment.
pub(super) enum Held {
    /// It had no version yet.
    Nothing,
    /// Its version is no longer retained.
    NotKept,
    Version(Unopened),
}

impl Held {
    /// Returns whether a list has an entry for the key.
    pub(super) fn is_listed(&self) -> bool {
        match self {
            Self::Nothing => false,
            Self::NotKept => true,
            Self::Version(version) => version.outline.value.is_some(),
        }
    }

    /// Returns whether `diff` reports the key. If its versions at both moments have been dropped,
    /// we cannot tell whether they differed.
    pub(super) fn may_differ(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Nothing, Self::Nothing) => false,
            (Self::Version(one), Self::Version(other)) => one.number() != other.number(),
            (Self::Nothing | Self::NotKept | Self::Version(_), _) => true,
        }
    }

    /// Takes the value, and returns the entry of `key` for a result.
    pub(super) fn open(&self, key: &Bytes) -> Result<Option<Entry>, Missing> {
        Ok(match self {
            Self::Nothing => None,
            Self::NotKept => Some(Entry {
                key: key.clone(),
                version: None,
            }),
            Self::Version(version) => Some(version.open(key)?),
        })
    }
}

/// Returns the time of this ledger's first block, if it took over the state of an earlier ledger.
pub(super) fn succeeded_us(tree: &dyn Reads) -> Result<Option<u64>, Missing> {
    let body = tree.body(SUCCEEDED)?;
    let time = body.map(|body| cursor_over(&body).u64().or(Err(Missing)));
    time.transpose()
}

/// Looks up the version that a key had at a given moment.
pub(super) struct Past<'a> {
    pub(super) tree: &'a dyn Reads,
    /// The time of this ledger's first block, if the ledger was restored from an earlier ledger. A
    /// version of a key that was written before that time records a block height of the earlier
    /// ledger. Heights of the two ledgers cannot be compared, so a query by height treats such a
    /// version as older than every block of this ledger.
    succeeded_us: u64,
}

impl<'a> Past<'a> {
    pub(super) fn new(tree: &'a dyn Reads, query: &Query) -> Result<Self, Missing> {
        let succeeded_us = match query.height() {
            Some(_) => succeeded_us(tree)?.unwrap_or(0),
            None => 0,
        };
        Ok(Self { tree, succeeded_us })
    }

    /// Returns whether the state at `moment` includes the block with this height and time.
    pub(super) fn includes(&self, moment: Option<Moment>, height: u64, time_us: u64) -> bool {
        match moment {
            None => true,
            Some(Moment::Time(last_us)) => time_us <= last_us,
            Some(Moment::Height(last)) => height <= last || time_us < self.succeeded_us,
        }
    }

    /// Returns what `key` had at `moment`.
    pub(super) fn held(
        &self,
        key: &[u8],
        newest: &Newest,
        moment: Option<Moment>,
    ) -> Result<Held, Missing> {
        let was_there = |version: &Unopened| {
            self.includes(moment, version.outline.height, version.outline.time_us)
        };
        if was_there(&newest.version) {
            return Ok(Held::Version(newest.version.clone()));
        }

        let mut held = match newest.oldest {
            1 => Held::Nothing,
            _ => Held::NotKept,
        };

        // Binary search for the first version after `moment`, which is within `low..=high`.
        let mut low = newest.oldest;
        let mut high = newest.version.number();
        while low < high {
            let middle = low + (high - low) / 2;
            let found = newest.retained(self.tree, key, middle)?;
            if was_there(&found) {
                low = middle + 1;
                held = Held::Version(found);
            } else {
                high = middle;
            }
        }
        Ok(held)
    }

    /// Corrects [`Held::NotKept`] if the key began above version 1 and has lost no version since.
    /// Such a key counts the lower numbers as erased, which otherwise only a forgettable key does.
    /// This reads no row that [`Past::held`] has not read.
    pub(super) fn unless_unborn(
        &self,
        held: Held,
        key: &[u8],
        newest: &Newest,
    ) -> Result<Held, Missing> {
        if !matches!(held, Held::NotKept) || newest.forgotten != newest.oldest - 1 {
            return Ok(held);
        }

        let first = newest.retained(self.tree, key, newest.oldest)?.outline;
        match first.value {
            Some(value) if !value.starts_with(MARK.as_bytes()) => Ok(Held::Nothing),
            Some(_) | None => Ok(held),
        }
    }
}
