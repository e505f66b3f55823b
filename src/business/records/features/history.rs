//! Drops earlier versions and deletion markers when their retention time has passed.
//!
//! A key with such versions has a row that says when to look at it again. A bounded number of these
//! rows is processed before each block. The state depends on the constants, so they must not
//! change.

use bytes::Bytes;
use consortium_blocks::Feature;

use crate::encoding::closing::Phase;
use crate::encoding::rows::{self, CHARGE, DUE, ENTRY, Head, SUSPENDED_US, Version};
use crate::encoding::space::Keep;
use crate::state::counters::version_charge;
use crate::state::draft::{DROPPED_MAX, Draft, after, keep, marker_retention};
use crate::state::lookahead::announce_expiry;
use crate::state::removals::{Kind, Removals};
use crate::state::spaces::Spaces;

/// The maximum number of keys whose expired versions are dropped before a block executes. The limit
/// is raised by one for each operation in the block.
const EXPIRED_MAX: usize = 64;
/// The same from format 4. It is higher because one transaction can change hundreds of keys.
const EXPIRED_MAX_WITH_MARKERS: usize = 1024;

/// Charges for expiry rows end on the hour, which bounds the number of their rows for one account.
const CHARGE_STEP_US: u64 = 3_600_000_000;

impl Draft {
    /// Drops the old versions of keys whose retention time has passed. This runs before each block,
    /// and processes at most `EXPIRED_MAX + operations` keys. It also stops when its work reaches
    /// `work_max`, if that is given.
    pub(crate) fn expire(
        &mut self,
        now_us: u64,
        operations: usize,
        mut work_max: Option<u64>,
        spaces: &Spaces,
    ) {
        let keys_max = if self.has(Feature::ExpiringMarkers) {
            EXPIRED_MAX_WITH_MARKERS
        } else {
            EXPIRED_MAX
        };

        let mut due = Vec::new();
        self.state.tree.scan(&[DUE], |row, _| {
            let is_due = rows::read_due(&row).is_some_and(|(at, _)| at <= now_us);
            if is_due {
                due.push(row);
            }
            is_due && due.len() < keys_max + operations
        });

        let keys = due.iter().filter_map(|row| Some(rows::read_due(row)?.1));
        announce_expiry(&self.state.tree, &mut self.cache, keys);

        for row in due {
            if work_max == Some(0) {
                break;
            }

            let (_, key) =
                rows::read_due(&row).expect("an expiry row that parsed once must parse again");
            self.set(row.clone(), None);

            // From format 5, the row is set aside for as long as the closing can be cancelled.
            let frozen = spaces.closings.of(key).map(|(_, phase)| phase);
            let can_resume = self.has(Feature::AgreedClosings) && frozen < Some(Phase::Dropping);
            if frozen.is_some() && !can_resume {
                continue;
            }

            let head = self.head(key);
            if let Some(left) = &mut work_max {
                let numbers = head
                    .iter()
                    .flat_map(|head| head.oldest..head.version.number);
                let earlier = numbers
                    .take(DROPPED_MAX as usize + 1)
                    .map(|number| rows::earlier(key, number));
                let rows = earlier.chain([rows::row(ENTRY, key)]);
                let rows = rows.chain(self.retired_row(key));
                *left = left.saturating_sub(rows.map(|row| self.row_work(&row)).sum());
            }

            match head {
                Some(head) if frozen.is_none() => self.expire_key(key, spaces, head, now_us),
                Some(head) if head.is_due => {
                    self.set(rows::due(SUSPENDED_US, key), Some(Bytes::new()));
                }
                Some(_) | None => {}
            }
        }
    }

    fn expire_key(&mut self, key: &[u8], spaces: &Spaces, mut head: Head, now_us: u64) {
        let space = spaces.of(key);
        let keep = keep(space);
        let mut next = self.expiry(key, &head, keep);
        for _ in 0..DROPPED_MAX {
            if next.is_none_or(|at| at > now_us) {
                break;
            }
            self.drop_oldest(key, &mut head);
            next = self.expiry(key, &head, keep);
        }

        // Remove a deleted key completely once its history has expired. Without this, the deletion
        // markers of short-lived keys would eventually fill the state.
        let marker_us = self.marker_expiry(&head, space);
        let is_expired_outside = next.is_none() && space.is_none() && head.version.value.is_none();
        if is_expired_outside || marker_us.is_some_and(|at| at <= now_us) {
            return self.purge(key, head, spaces);
        }

        let next = next.or(marker_us);
        head.is_due = next.is_some();
        if let Some(at) = next {
            self.set(rows::due(at, key), Some(Bytes::new()));
        }
        self.set_head(key, &head);
    }

    /// Returns when the oldest version of `key` expires. Returns `None` if only the current version
    /// is left, or if versions have no age limit.
    fn expiry(&self, key: &[u8], head: &Head, keep: Keep) -> Option<u64> {
        if keep.seconds == 0 || head.oldest == head.version.number {
            return None;
        }

        let next = self.row(&rows::earlier(key, head.oldest + 1));
        let next = next.and_then(|body| Version::read(&body, 0).ok());
        Some(after(next.as_ref().unwrap_or(&head.version).time_us, keep))
    }

    /// In the first block of format 4 that finds a space, starts to look for the deletion markers
    /// that earlier formats have left without an expiry row.
    pub(crate) fn find_old_markers(&mut self, spaces: &Spaces, removals: &mut Removals) {
        if self.has(Feature::ExpiringMarkers)
            && spaces.len() > 0
            && self.start_serials()
            && spaces.iter().any(|space| marker_retention(space).is_some())
        {
            removals.set(self, Kind::Trim, &[], Some(Bytes::new()));
        }
    }

    /// Charges the last writer of a purged key for its expiry row. That row stays until it is due,
    /// because its time is unknown here. The charge is at most what purging `head` has refunded.
    pub(crate) fn charge_expiry_row(&mut self, key: &[u8], head: &Head, now_us: u64) {
        if !head.is_due || head.version.is_voted() {
            return;
        }

        let until_us = after(now_us, Keep::OUTSIDE)
            .div_ceil(CHARGE_STEP_US)
            .saturating_mul(CHARGE_STEP_US);

        let account = head.version.account();
        let more = version_charge(key, None);
        let row = rows::charge(until_us, account);
        let before = self
            .row(&row)
            .and_then(|body| rows::read_charge(&row, &body));
        let amount = more + before.map_or(0, |(.., amount)| amount);

        self.counters.stored_bytes.add(account, more);
        self.set(row, Some(Bytes::copy_from_slice(&amount.to_le_bytes())));
    }

    /// Ends the charges for expiry rows, once all rows up to a charge's time are gone. This runs
    /// before each block, from format 3.
    pub(crate) fn end_charges(&mut self, now_us: u64) {
        let mut before_us = now_us;
        let mut ended = Vec::new();
        self.state.tree.scan(&[DUE], |row, _| {
            before_us = rows::read_due(&row).map_or(now_us, |(at, _)| at.min(now_us));
            false
        });

        self.state.tree.scan(&[CHARGE], |row, body| {
            let charge = rows::read_charge(&row, &body).filter(|(at, ..)| *at < before_us);
            let Some((_, account, amount)) = charge else {
                return false;
            };
            self.counters.stored_bytes.subtract(account, amount);
            ended.push(row);
            ended.len() < EXPIRED_MAX
        });

        for row in ended {
            self.set(row, None);
        }
    }
}
