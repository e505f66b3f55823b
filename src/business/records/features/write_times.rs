//! Remembers when dropped keys were written, so that closing does not change what a rule means.
//!
//! A rule about erasure can read `written`, the time of a key's newest version. From format 5, a
//! key that is dropped under such a rule leaves a paid row with that time, until the key is erased
//! or its space is removed. The texts and the charge are part of certified results.
//!
//! Invariants:
//! - A rule sees the true time of a closed key, or the erasure is rejected. Enforced by
//!   `check_dropped_erasure`.

use bytes::Bytes;
use consortium_application::read::cursor_over;
use consortium_application::{Outcome, Signer};

use super::step::Step;
use crate::encoding::closing::marker;
use crate::encoding::code::{Code, refused};
use crate::encoding::paid::Paid;
use crate::encoding::rows::{self, ENTRY, ERASURE, Version, WRITE_TIME};
use crate::state::counters::version_charge;
use crate::state::draft::Draft;
use crate::state::spaces::Spaces;

impl Spaces {
    /// Returns whether the rules of the space that contains `key` need its time to erase it.
    pub(crate) fn needs_write_time(&self, key: &[u8]) -> bool {
        let rules = self.ruled.of(key);
        rules.is_some_and(|rules| rules.erasure_reads_written())
    }
}

impl Draft {
    /// Stores the time of `newest`, the version of `key` that is being dropped. Its writer pays
    /// no more than it gets back for that version, so dropping never needs room.
    pub(crate) fn keep_write_time(&mut self, key: &[u8], newest: &Version) {
        if self.row(&rows::row(ERASURE, key)).is_some() {
            return;
        }

        let amount = if newest.is_voted() {
            0
        } else {
            version_charge(key, None)
        };
        self.set_paid(&Paid {
            row: rows::row(WRITE_TIME, key),
            account: newest.account().to_owned(),
            amount,
            content: Bytes::copy_from_slice(&newest.time_us.to_le_bytes()),
        });
    }
}

impl Step<'_, '_> {
    /// Checks the erasure of `key` against the rules, after the members have begun to drop it.
    pub(crate) fn check_dropped_erasure(&mut self, key: &[u8]) -> Result<(), Outcome> {
        self.touch(&rows::row(WRITE_TIME, key), true)?;

        if *self.signer == Signer::Vote || !self.spaces.needs_write_time(key) {
            let unread_time_us = 0;
            return self.check_forget_rules(key, unread_time_us);
        }

        let Some(written_us) = self.write_time_us(key)? else {
            let why = "the key is closed, and a rule about erasure needs the time at which it was \
                       written, which the members do not have: a vote can still erase it";
            return Err(refused(Code::Closed, why));
        };
        self.check_forget_rules(key, written_us)
    }

    fn write_time_us(&mut self, key: &[u8]) -> Result<Option<u64>, Outcome> {
        let entry = rows::row(ENTRY, key);
        if self.draft.state.tree.is_dropped(&entry) {
            let paid = self.draft.paid(&rows::row(WRITE_TIME, key));
            return Ok(paid.and_then(|paid| cursor_over(&paid.content).u64().ok()));
        }

        // Dropping has not reached the key yet, or the key equals the prefix and stays.
        self.touch(&entry, false)?;
        let head = self.draft.head(key).filter(|head| *head != marker());
        Ok(head.map(|head| head.version.time_us))
    }
}
