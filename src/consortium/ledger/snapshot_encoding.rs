//! Encodes the snapshot schedule for snapshots and for the local database.
//!
//! Before format 5, the schedule has no sizes and its flags are a plain `bool`. Those bytes must
//! not change, so a further bit in the flags says whether sizes follow.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Snapshots;

const IS_ASKED: u8 = 1;
const HAS_SIZES: u8 = 2;

impl Serialize for Snapshots {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let asked = if self.is_asked { IS_ASKED } else { 0 };
        let head = |flags| (self.last, self.bytes, flags, self.open);
        match self.sizes {
            Some(sizes) => (head(asked | HAS_SIZES), sizes).serialize(serializer),
            None => (head(asked),).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Snapshots {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2, ScheduleVisitor)
    }
}

struct ScheduleVisitor;

impl<'de> Visitor<'de> for ScheduleVisitor {
    type Value = Snapshots;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a snapshot schedule")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Snapshots, A::Error> {
        let missing = |index| A::Error::invalid_length(index, &self);
        let head: Option<(_, _, u8, _)> = parts.next_element()?;
        let (last, bytes, flags, open) = head.ok_or_else(|| missing(0))?;

        let sizes = if flags & HAS_SIZES == 0 {
            None
        } else {
            Some(parts.next_element()?.ok_or_else(|| missing(1))?)
        };

        Ok(Snapshots {
            last,
            bytes,
            is_asked: flags & IS_ASKED != 0,
            open,
            sizes,
        })
    }
}
