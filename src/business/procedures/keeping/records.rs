//! Remembers between runs what the job has checked and erased in each archive.
//!
//! The file only saves work. If it is lost or damaged, everything is checked thoroughly again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use consortium_books::Inventory;
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain};
use consortium_records::Closing;
use consortium_util::fs::replace_file;
use serde::{Deserialize, Serialize};

use crate::rights::as_owner;

/// The only directory of the member to which the packaged job may write.
const FOLDER: &str = "databases";

/// What is known about one book in one archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The closed prefix, in hexadecimal.
    pub(super) prefix: String,
    /// The height of a state that had the closing.
    pub(super) height: Height,
    /// Whether the member has had its copy here.
    pub(super) was_kept: bool,
    /// What the archive had when the copy was last found complete, unless it was damaged since.
    pub(super) inventory: Option<Inventory>,
    pub(super) checked_seconds: u64,
    /// Stands for the grants that the ledger had when the anchor was last updated.
    pub(super) grants: Option<Digest>,
    /// The location that this job has confirmed.
    pub(super) location: Option<String>,
    /// The erasures that have been applied, and when all of them were last applied again.
    pub(super) erased: Option<Tally>,
    pub(super) erased_seconds: u64,
    /// When the erasures from before the closing were last applied to the values among the blocks.
    pub(super) applied_seconds: u64,
    /// Whether another chain still had one of the erased values.
    pub(super) has_other_copy: bool,
}

/// Summarises the erasures under one closing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Tally {
    All,
    Some { count: usize, newest_us: u64 },
}

/// The records of each archive, by the content digests of the books.
type ByArchive = BTreeMap<String, BTreeMap<Digest, Record>>;

pub(super) struct Records {
    dir: PathBuf,
    path: PathBuf,
    by_archive: ByArchive,
    is_changed: bool,
}

impl Records {
    /// Loads the records of the job that archives the member in `dir` to `url`.
    pub(super) fn load(dir: &Path, chain: &Digest, url: &str) -> Self {
        let job = Digest::of(Domain::Archive, format!("{chain} {url}").as_bytes());
        let name = format!("books-{}.checks", hex::encode(&job.as_bytes()[..8]));
        let path = dir.join(FOLDER).join(name);

        let bytes = as_owner(dir, || fs::read(&path).ok()).unwrap_or_default();
        let by_archive = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self {
            dir: dir.into(),
            path,
            by_archive: by_archive.unwrap_or_default(),
            is_changed: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_archive.values().all(BTreeMap::is_empty)
    }

    pub(super) fn get(&self, url: &str, content: &Digest) -> Option<&Record> {
        self.by_archive.get(url)?.get(content)
    }

    pub(super) fn of_archive(&self, url: &str) -> impl Iterator<Item = (&Digest, &Record)> {
        self.by_archive.get(url).into_iter().flatten()
    }

    /// Returns the record of the sealed `closing`, which the state at `height` has.
    pub(super) fn change(&mut self, url: &str, closing: &Closing, height: Height) -> &mut Record {
        self.is_changed = true;
        let content = closing.content.expect("only a sealed closing has a book");
        let records = self.by_archive.entry(url.to_owned()).or_default();

        let record = records.entry(content).or_default();
        record.prefix = hex::encode(&closing.prefix);
        record.height = record.height.max(height);
        record
    }

    /// Notes that the member no longer keeps the book `content` anywhere, except at `home`.
    pub(super) fn moved(&mut self, content: &Digest, home: Option<&str>) {
        for (url, records) in &mut self.by_archive {
            if Some(url.as_str()) != home
                && let Some(record) = records.get_mut(content)
                && record.was_kept
            {
                record.was_kept = false;
                record.inventory = None;
                self.is_changed = true;
            }
        }
    }

    pub(super) fn remove(&mut self, url: &str, content: &Digest) {
        if let Some(records) = self.by_archive.get_mut(url) {
            self.is_changed |= records.remove(content).is_some();
        }
    }

    pub(super) fn save(&mut self) -> io::Result<()> {
        if !self.is_changed {
            return Ok(());
        }

        let bytes = serde_json::to_vec(&self.by_archive)?;
        let write = || {
            fs::create_dir_all(self.dir.join(FOLDER))?;
            replace_file(&self.path, &bytes)
        };
        as_owner(&self.dir, write).map_err(io::Error::other)??;
        self.is_changed = false;
        Ok(())
    }
}
