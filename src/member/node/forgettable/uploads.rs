//! Stores the values that wait for their transactions, and vouches for them.
//!
//! `waiting` decides how long an upload is kept. When the state wants its value, its file moves to
//! its key, or is copied to the values of open agreements.
//!
//! Invariants:
//! - An upload is never served, to a caller or to a peer that asks, before the state wants it.
//!   Tested by `an_upload_is_readable_only_after_its_transaction`.
//! - An upload is erased only after the state has been asked whether it wants the value. Enforced
//!   by `settle_upload`.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use consortium_crypto::{Digest, PublicKey};
use consortium_datadir::forgettable::files::{Place, Salted};
use consortium_datadir::forgettable::uploads::{UPLOADS_FOLDER, UploadFiles};

use super::frame::Claim;
use super::holdings::{Found, Holdings};
use super::waiting::{Upload, Uploader, Waiting, charge_bytes};

/// A file's number has the height of its arrival above this many bits, so that an upload expires on
/// a quiet ledger too, however often its member restarts.
const COUNTER_BITS: u32 = 16;

/// The uploads of a member.
pub(super) struct Uploads {
    files: UploadFiles,
    waiting: Mutex<Waiting>,
    /// Every write gets a new file, so that none can damage another.
    next_number: AtomicU64,
}

impl Uploads {
    /// Returns the store that is next to the directory `values` of a member's forgettable values.
    pub(super) fn beside(values: &Path) -> Self {
        Self {
            files: UploadFiles(values.with_file_name(UPLOADS_FOLDER)),
            waiting: Mutex::default(),
            next_number: AtomicU64::new(0),
        }
    }

    pub(super) fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the upload with `digest`, and the number of its file.
    fn read(&self, digest: &Digest) -> io::Result<Option<(u64, Salted)>> {
        loop {
            let Some(number) = self.waiting().number_of(digest) else {
                return Ok(None);
            };
            let salted = self.files.read(number)?;
            let salted = salted.filter(|salted| salted.digest() == *digest);

            // A second upload of the same value may have replaced the file meanwhile.
            if salted.is_some() || self.waiting().number_of(digest) == Some(number) {
                return Ok(salted.map(|salted| (number, salted)));
            }
        }
    }
}

impl Holdings {
    /// Finds the uploads from before a restart, whose transactions may be about to execute. Call
    /// this before anything is uploaded.
    pub fn load_uploads(&self) -> io::Result<()> {
        let uploads = &self.uploads;
        for number in uploads.files.numbers()? {
            let next = number.saturating_add(1);
            uploads.next_number.fetch_max(next, Ordering::Relaxed);
            let Some(salted) = uploads.files.read(number)? else {
                uploads.files.erase(number)?;
                continue;
            };

            // It may have been claimed, so neither a rejection nor an erasure may end it early.
            let upload = Upload {
                number,
                key: Bytes::copy_from_slice(&salted.key),
                forgotten: u64::MAX,
                erasures: self.wanted.erasures(&*self.state(), &salted.key),
                height: Some(number >> COUNTER_BITS),
                uploader: Uploader::Earlier,
                charge_bytes: charge_bytes(&salted),
                signer: None,
            };
            uploads
                .waiting()
                .reserve(&upload.uploader, upload.charge_bytes);
            self.add_upload(&salted, upload)?;
        }
        Ok(())
    }

    /// Durably stores `values` for the transactions that `signer` is about to send. A value that
    /// the state wants already goes to its key, and one that has been erased is not stored.
    ///
    /// Returns what has become of each value, or `None` if the share of `uploader` is full.
    pub fn upload(
        &self,
        uploader: &Uploader,
        signer: Option<PublicKey>,
        values: &[Salted],
    ) -> io::Result<Option<Vec<Found<()>>>> {
        let first_number = self.state().height() << COUNTER_BITS;
        self.uploads
            .next_number
            .fetch_max(first_number, Ordering::Relaxed);

        let mut results = Vec::new();
        let mut new = Vec::new();
        for salted in values {
            // A peer may know a space that this member has yet to see.
            let state = self.state();
            let is_erasable = matches!(uploader, Uploader::Peer(_))
                || self.wanted.is_erasable(&*state, &salted.key);

            match self.take_any(salted)? {
                Found::Absent if is_erasable && !self.is_unsealed(&*state, salted) => {
                    let number = self.uploads.next_number.fetch_add(1, Ordering::Relaxed);
                    new.push((number, salted));
                    results.push(Found::Held(()));
                }
                found @ (Found::Held(())
                | Found::Lacking
                | Found::Forgotten
                | Found::Absent
                | Found::TooLong) => results.push(found),
            }
        }

        let has_room = new.is_empty() || self.write_uploads(uploader, signer, &new)?;
        Ok(has_room.then_some(results))
    }

    /// Returns the value of `claim` if this member will have it when the transaction executes, or
    /// [`Found::Forgotten`] if no member may have it.
    pub(crate) fn hold_for(&self, claim: &Claim) -> io::Result<Found<Salted>> {
        let value = &claim.value;
        // In this order, a value cannot be missed while it moves to its key.
        let uploaded = self.uploads.read(&value.digest)?;
        let found = match (self.read_stored(&value.key, &value.digest)?, uploaded) {
            (Found::Absent | Found::Lacking, Some((_, salted)))
                if salted.key == value.key
                    && !self.is_unsealed(&*self.state(), &salted)
                    && self.uploads.waiting().promise(claim) =>
            {
                Found::Held(salted)
            }
            (found, _) => found,
        };

        // A version that is too small for its value would never get it.
        if let Found::Held(salted) = &found
            && salted.value.len() as u64 > value.value_bytes_max
        {
            return Ok(Found::TooLong);
        }
        Ok(found)
    }

    /// Lets the uploads age by the time for which the ledger has `worked`.
    pub(super) fn age_uploads(&self, worked: Duration) {
        let state = self.state();
        let mut waiting = self.uploads.waiting();
        waiting.advance(worked, state.height());
        waiting.review(state.height(), |key| self.wanted.erasures(&*state, key));
    }

    /// Settles one upload that the state may want or that has ended. Returns false if none is due.
    pub fn settle_next_upload(&self) -> io::Result<bool> {
        let Some(digest) = self.uploads.waiting().next_due() else {
            return Ok(false);
        };
        self.settle_upload(&digest)?;
        Ok(true)
    }

    /// Moves the upload with `digest` to where the state wants it, or erases it if it has ended.
    pub(super) fn settle_upload(&self, digest: &Digest) -> io::Result<()> {
        let uploads = &self.uploads;
        let waiting = uploads.waiting();
        let Some(number) = waiting.number_of(digest) else {
            return Ok(());
        };
        let has_ended = waiting.has_ended(digest);
        drop(waiting);

        // A file that is damaged, or that another thread is settling, leaves nothing to keep.
        let salted = uploads.files.read(number)?;
        let salted = salted.filter(|salted| salted.digest() == *digest);
        if let Some(salted) = &salted {
            let file = uploads.files.path(number);
            let is_settled = self.take_proposed(salted)?
                || matches!(
                    self.take_file(salted, Some(&file))?,
                    Found::Held(()) | Found::Forgotten
                );
            if !is_settled && !has_ended {
                return Ok(());
            }
        }

        // Under this lock, the file cannot move to its key while it is being overwritten.
        let _lock = salted.map(|salted| self.lock(&Place::of(&salted.key)));
        uploads.files.erase(number)?;
        uploads.waiting().forget(digest, number);
        Ok(())
    }

    /// Returns false if the share of `uploader` has no room for the numbered `values`.
    fn write_uploads(
        &self,
        uploader: &Uploader,
        signer: Option<PublicKey>,
        values: &[(u64, &Salted)],
    ) -> io::Result<bool> {
        let uploads = &self.uploads;
        let bytes = values.iter().map(|(_, salted)| charge_bytes(salted)).sum();
        if !uploads.waiting().reserve(uploader, bytes) {
            return Ok(false);
        }

        if let Err(error) = uploads.files.write(values) {
            uploads.waiting().release(uploader, bytes);
            for (number, _) in values {
                uploads.files.erase(*number)?;
            }
            return Err(error);
        }

        let state = self.state();
        let mut result = Ok(());
        for (number, salted) in values {
            let stand_ins = self.wanted.stand_ins(&*state, &salted.key);
            let upload = Upload {
                number: *number,
                // A slice would keep the whole request in memory.
                key: Bytes::copy_from_slice(&salted.key),
                forgotten: stand_ins.map_or(0, |stand_ins| stand_ins.forgotten()),
                erasures: self.wanted.erasures(&*state, &salted.key),
                height: None,
                uploader: uploader.clone(),
                charge_bytes: charge_bytes(salted),
                signer,
            };
            result = result.and(self.add_upload(salted, upload));
        }
        result.map(|()| true)
    }

    fn add_upload(&self, salted: &Salted, upload: Upload) -> io::Result<()> {
        let Some(replaced) = self.uploads.waiting().insert(salted.digest(), upload) else {
            return Ok(());
        };

        // Under this lock, the file cannot move to its key while it is being overwritten.
        let _lock = self.lock(&Place::of(&salted.key));
        self.uploads.files.erase(replaced)
    }
}
