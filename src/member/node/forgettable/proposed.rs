//! Stores the encrypted values that open agreements would write to forgettable spaces, so that the
//! parties can read the terms before they accept.
//!
//! The files under `data/proposed` have the layout of `files`, but are numbered with the height at
//! which they were stored. `strays` moves each to its key when the agreement executes, and erases
//! it when the agreement ends otherwise. The proposer's quota bounds their number.

use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use consortium_application::Reader;
use consortium_application::forgettable::Forgettable;
use consortium_crypto::Digest;
use consortium_datadir::forgettable::PROPOSED_FOLDER;
use consortium_datadir::forgettable::files::{Files, Name, Place, Salted};

use super::frame::Frame;
use super::holdings::{Found, Holdings};

/// The most values that are requested at once. The responses total at most 2 MiB.
const REQUESTS_MAX: usize = 16;

pub(crate) struct Proposed {
    files: Files,
    writing: Mutex<()>,
}

impl Holdings {
    /// Like [`Holdings::take`], but also stores the value of an open agreement.
    pub(crate) fn take_any(&self, salted: &Salted) -> io::Result<Found<()>> {
        if self.take_proposed(salted)? {
            return Ok(Found::Held(()));
        }
        self.take(salted)
    }

    /// Durably stores `salted` if an open agreement has it, and returns whether one has.
    pub(super) fn take_proposed(&self, salted: &Salted) -> io::Result<bool> {
        let state = self.state();
        let digest = salted.digest();
        let is_proposed = self.wanted.is_proposed(&*state, &salted.key, &digest);
        if !is_proposed || self.is_unsealed(&*state, salted) {
            return Ok(false);
        }

        let _lock = self.proposed.lock();
        if self.proposed.number_of(&salted.key, &digest)?.is_none() {
            self.proposed.files.write(state.height(), salted)?;
        }
        Ok(true)
    }

    /// Like [`Holdings::read`], but also finds the value of an agreement that is open, or that has
    /// only just executed, and an upload whose transaction has only just executed.
    pub fn read_any(&self, key: &Bytes, digest: &Digest) -> io::Result<Found<Salted>> {
        self.settle_upload(digest)?;
        self.read_stored(key, digest)
    }

    /// Like [`Holdings::read_any`], without the uploads.
    pub(super) fn read_stored(&self, key: &Bytes, digest: &Digest) -> io::Result<Found<Salted>> {
        // In this order, a value cannot be missed while it is moved to its key.
        let is_open = self.wanted.is_proposed(&*self.state(), key, digest);
        let proposed = self.proposed.read(key, digest)?;
        let found = self.read(key, digest)?;

        if found == Found::Lacking || is_open && found == Found::Absent {
            return Ok(proposed.map_or(Found::Lacking, Found::Held));
        }
        Ok(found)
    }
}

impl Proposed {
    /// Returns the store that is next to the directory `values` of a member's forgettable values.
    pub(super) fn beside(values: &Path) -> Self {
        Self {
            files: Files(values.with_file_name(PROPOSED_FOLDER)),
            writing: Mutex::default(),
        }
    }

    /// Returns the value of `key` with this salted digest, if it is here.
    fn read(&self, key: &[u8], digest: &Digest) -> io::Result<Option<Salted>> {
        let Some(number) = self.number_of(key, digest)? else {
            return Ok(None);
        };

        match self.files.read(&Place::of(key), number, *digest) {
            // `strays` erases a damaged file, which is then fetched again.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
            read => read,
        }
    }

    /// Returns the requests for some missing values after the position `from`, and advances that.
    pub(super) fn requests(
        &self,
        wanted: &dyn Forgettable,
        state: &dyn Reader,
        from: &mut Vec<u8>,
    ) -> io::Result<Vec<Frame>> {
        let mut page = wanted.proposed(state, from);
        if page.is_empty() && !from.is_empty() {
            page = wanted.proposed(state, &[]);
        }

        let mut requests = Vec::new();
        for value in page {
            let key = value.key;
            let digest = value.digest;
            *from = value.next;
            if self.number_of(&key, &digest)?.is_none() && wanted.is_proposed(state, &key, &digest)
            {
                requests.push(Frame::Want(digest, key));
            }
            if requests.len() == REQUESTS_MAX {
                break;
            }
        }

        Ok(requests)
    }

    /// Keeps other threads from changing the files.
    pub(super) fn lock(&self) -> MutexGuard<'_, ()> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn number_of(&self, key: &[u8], digest: &Digest) -> io::Result<Option<u64>> {
        let names = self.files.names(&Place::of(key))?;
        Ok(names.into_iter().find_map(|name| match name {
            Name::Value(number, found) => (found == *digest).then_some(number),
            Name::Floor(_) | Name::Work => None,
        }))
    }
}
