//! Stores and erases the forgettable values of a book.
//!
//! Each value is a separate object. A closed key gets no further versions, so forgetting it erases
//! all of its values. An empty marker records that, and is written after the values are gone.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_crypto::Digest;

use super::{BookError, Books, invalid};
use crate::forgettable::files::{FILE_BYTES_MAX, FOLDER, Place, Salted};

const WITH_VALUES: &str = "books/with-values";

impl Books {
    /// Returns whether any book, even an unfinished one, may have values.
    pub fn may_have_values(&self) -> Result<bool, BookError> {
        Ok(!self.objects().list(WITH_VALUES)?.is_empty())
    }

    /// Gives up the book of a closing that a vote has cancelled. Its keys may still be in use, so
    /// nothing is marked as erased.
    pub fn discard(&self, content: &Digest, anchor_name: &str) -> Result<(), BookError> {
        for listed in self.objects().list(&values(content))? {
            self.objects().erase(&listed.name)?;
        }
        Ok(self.objects().remove(anchor_name)?)
    }

    /// Returns the value of `key` that has the salted digest `digest`, if the book has it.
    pub fn value(
        &self,
        content: &Digest,
        key: &[u8],
        digest: &Digest,
    ) -> Result<Option<Salted>, BookError> {
        let place = Place::of(key);
        let name = format!("{}/{place}/{digest}", values(content));
        let Some(bytes) = self.get(&name, FILE_BYTES_MAX as u64)? else {
            return Ok(None);
        };

        match Salted::checked(&bytes, &place, digest) {
            Some(salted) => Ok(Some(salted)),
            None => Err(invalid(&name, "it does not match the digest in its name")),
        }
    }

    /// Stores a value, or replaces its damaged object.
    pub fn put_value(&self, content: &Digest, salted: &Salted) -> Result<(), BookError> {
        let place = Place::of(&salted.key);
        let digest = salted.digest();
        let name = format!("{}/{place}/{digest}", values(content));
        self.put(&name, &salted.to_bytes())
    }

    /// Returns whether the archive says that the values of `key` have been erased.
    pub fn is_erased(&self, content: &Digest, key: &[u8]) -> Result<bool, BookError> {
        let is_marked = |key| {
            self.get(&marker(content, key), 0)
                .map(|object| object.is_some())
        };
        Ok(is_marked(Some(key))? || is_marked(None)?)
    }

    /// Erases the values of each of `keys`, where `None` stands for all keys. Unless `is_thorough`
    /// is set, those that are already marked as erased are skipped.
    pub fn erase(
        &self,
        content: &Digest,
        keys: &[Option<&[u8]>],
        is_thorough: bool,
    ) -> Result<(), BookError> {
        if keys.is_empty() || self.get(&Self::values_name(content), 0)?.is_none() {
            return Ok(());
        }

        let objects = self.objects();
        let listed = objects.list(&markers(content))?;
        let marked: BTreeSet<String> = listed.into_iter().map(|object| object.name).collect();

        for key in keys {
            let marker = marker(content, *key);
            let is_marked = marked.contains(&marker);
            if is_thorough || !is_marked {
                let folder = match key {
                    Some(key) => format!("{}/{}", values(content), Place::of(key)),
                    None => values(content),
                };
                for listed in objects.list(&folder)? {
                    objects.erase(&listed.name)?;
                }
            }

            if !is_marked {
                objects.create(&marker, Bytes::new())?;
            }
        }

        Ok(())
    }

    /// Erases all values of the book, and their copies among the blocks of `chain`. No member has
    /// a marker for those, because a vote erases them without naming their keys.
    pub fn erase_all(&self, content: &Digest, chain: &Digest) -> Result<(), BookError> {
        let objects = self.objects();
        let folder = values(content);
        for listed in objects.list(&folder)? {
            let below = listed.name.strip_prefix(&folder);
            let Some((place, _)) = below.and_then(|path| path.rsplit_once('/')) else {
                continue;
            };

            let copies = objects.list(&format!("{chain}/{FOLDER}{place}"))?;
            for copy in copies.iter().filter(|copy| copy.bytes > 0) {
                objects.erase(&copy.name)?;
            }
        }

        self.erase(content, &[None], true)
    }

    /// Notes that this archive is about to get values of the book, so that [`Books::erase`] can
    /// leave all other archives alone.
    pub fn expect_values(&self, content: &Digest) -> Result<(), BookError> {
        self.put(&Self::values_name(content), &Bytes::new())
    }

    fn values_name(content: &Digest) -> String {
        format!("{WITH_VALUES}/{content}")
    }
}

fn values(content: &Digest) -> String {
    format!("books/{content}/{FOLDER}")
}

fn markers(content: &Digest) -> String {
    format!("books/{content}/erased")
}

fn marker(content: &Digest, key: Option<&[u8]>) -> String {
    let name = key.map_or_else(|| "all".into(), |key| Place::of(key).to_string());
    format!("{}/{name}", markers(content))
}
