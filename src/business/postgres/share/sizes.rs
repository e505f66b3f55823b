//! Calculates how much of a ledger operation a change takes, whether it is plain or encrypted.

use consortium_application::map::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use consortium_tables::{Piece, Place, space_of};

use super::Plan;
use super::rows::Limits;

/// The bytes reserved in each operation for the replication position. The operation contains both
/// the expected old position and the new one, each with its key.
const POSITIONS_BYTES: usize = 1024;
/// The encoding overhead of one change, in addition to its key and value.
const CHANGE_BYTES: usize = 9;
/// What an envelope adds at most to a short name and value: its header and tag (85), two lengths
/// (6) and padding (63). A longer content grows by up to one part in `PADDED_PARTS` instead.
const ENVELOPE_BYTES: usize = 154;
const PADDED_PARTS: usize = 16;
/// The length of a hidden name.
const HIDDEN_NAME_BYTES: usize = 64;
/// The limit on the encrypted changes of one operation. The list of its deleted names must fit into
/// one envelope.
const SEALED_ROOM_MAX: usize = 120 << 10;

#[derive(Clone, Copy)]
pub(super) struct Sizes {
    /// The bytes that one operation has for changes.
    pub(super) room: usize,
    /// What encryption adds to each change, or `None` if the tables are shared with all members.
    sealing_bytes: Option<usize>,
}

impl Sizes {
    pub(super) fn of(plan: &Plan<'_>) -> Self {
        let room = plan.operation_bytes_max.saturating_sub(POSITIONS_BYTES);
        if !plan.is_for_audience() {
            return Self {
                room,
                sealing_bytes: None,
            };
        }

        let sealing_bytes = space_of(&plan.owner).len() + HIDDEN_NAME_BYTES + ENVELOPE_BYTES;
        Self {
            // Both positions and the list of deleted names are envelopes too.
            room: room.saturating_sub(3 * sealing_bytes).min(SEALED_ROOM_MAX),
            sealing_bytes: Some(sealing_bytes),
        }
    }

    /// Returns an upper bound for the size of a change. For a deletion, `value_bytes` is 0.
    pub(super) fn change(self, key_bytes: usize, value_bytes: usize) -> usize {
        let content = key_bytes + value_bytes;
        let sealing = |bytes: usize| bytes + content / PADDED_PARTS;
        CHANGE_BYTES + content + self.sealing_bytes.map_or(0, sealing)
    }

    /// Returns the length of the longest value that fits into an operation under such a key.
    pub(super) fn value_max(self, key_bytes: usize) -> usize {
        let mut content = self.room.saturating_sub(CHANGE_BYTES);
        if let Some(bytes) = self.sealing_bytes {
            content = content.saturating_sub(bytes) * PADDED_PARTS / (PADDED_PARTS + 1);
        }
        content.saturating_sub(key_bytes).min(VALUE_BYTES_MAX)
    }
}

pub(super) fn limits(plan: &Plan<'_>) -> Limits {
    let longest_key = Piece::key(&plan.owner, u64::MAX, u32::MAX);
    Limits {
        piece_bytes: Sizes::of(plan).value_max(longest_key.len()),
        key_bytes: KEY_BYTES_MAX.saturating_sub(Place::Row("", "").key(&plan.owner).len()),
        leaves_out: plan.leaves_out,
    }
}
