//! Makes erasure reach the forgettable values outside a member's own store: those of agreements
//! (see `proposed`), and those in the data directories that `rejoin` has set aside.
//!
//! Each directory is swept again and again, in short slices. A value is moved into the member's
//! store if a version needs it, and is erased if the state shows that it is no longer wanted.
//!
//! Invariants:
//! - A value of a version is never erased merely because the state lacks it. The state may lag, and
//!   a directory that was set aside is the operator's safety copy. Tested by
//!   `a_value_that_the_state_lacks_is_kept`.
//! - No symbolic link leads the sweep into another directory. Tested by
//!   `a_symbolic_link_is_not_followed`.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use consortium_datadir::forgettable::PROPOSED_FOLDER;
use consortium_datadir::forgettable::files::{FOLDER, Files, Name, Place, Salted};
use consortium_datadir::forgettable::uploads::UploadFiles;
use consortium_net::{Lane, Net};

use super::census::Census;
use super::holdings::{Found, Holdings};

/// How long one step may sweep, so that it hardly delays the erasure of other values.
const SLICE: Duration = Duration::from_millis(20);
/// The shortest pause between two sweeps of a directory, and between requests to peers.
const PAUSE: Duration = Duration::from_secs(1);
/// How many peers are asked at once. Often only the proposer's member has a value, and the other
/// party wants to read it within seconds. Each peer that has it sends a copy, so this is small.
const ASKED_PEERS_MAX: usize = 6;
/// A sweep that has moved nothing is followed by a pause of this many times its work.
const IDLE_FACTOR: u32 = 50;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The files are numbered with heights.
    Proposed,
    /// The files are numbered with this ledger's versions.
    Versions,
    /// The files may have the version numbers of a predecessor ledger.
    Foreign,
}

struct Sweep {
    files: Files,
    kind: Kind,
    /// The directories of keys that this sweep has yet to visit.
    left: Vec<Place>,
    /// The time that this sweep has spent on values that it has left alone.
    idle: Duration,
    next: Instant,
}

pub(crate) struct Strays {
    sweeps: VecDeque<Sweep>,
    /// The uploads in the directories that were set aside, until they have been erased.
    uploads: Vec<UploadFiles>,
    /// The position of the next proposed value to look for.
    sought: Vec<u8>,
    asked: Instant,
    census: Census,
}

impl Strays {
    /// Finds the directories for the data directory `data`.
    pub(crate) fn of(data: &Path, is_successor: bool) -> Self {
        let versions = if is_successor {
            Kind::Foreign
        } else {
            Kind::Versions
        };
        let mut all = vec![(data.join(PROPOSED_FOLDER), Kind::Proposed)];
        let mut uploads = Vec::new();
        for aside in set_aside(data) {
            uploads.push(UploadFiles::of(&aside));
            all.push((aside.join(FOLDER), versions));
            all.push((aside.join(PROPOSED_FOLDER), Kind::Proposed));
        }

        let sweep = |(path, kind)| Sweep {
            files: Files(path),
            kind,
            left: Vec::new(),
            idle: Duration::ZERO,
            next: Instant::now(),
        };
        Self {
            sweeps: all.into_iter().map(sweep).collect(),
            uploads,
            sought: Vec::new(),
            asked: Instant::now(),
            census: Census::new(data.join(PROPOSED_FOLDER)),
        }
    }

    /// Continues the sweep of one directory, and looks for missing values of open agreements.
    pub(super) fn step(&mut self, holdings: &Holdings, net: &Net) -> io::Result<()> {
        self.ask(holdings, net)?;

        // A full disk prevents writing the list, and must not prevent erasures.
        let counted = self.census.step(holdings.wanted, holdings.state());

        self.sweeps.rotate_left(1);
        let now = Instant::now();
        let mut sweeps = self.sweeps.iter_mut();
        if let Some(sweep) = sweeps.find(|sweep| !sweep.left.is_empty() || sweep.next <= now) {
            sweep.advance(holdings)?;
        }

        // This member has lost its promises together with its log, so it keeps none of these.
        while let Some(files) = self.uploads.pop() {
            for number in files.numbers()? {
                files.erase(number)?;
            }
        }
        counted
    }

    /// Returns the directories that exist.
    pub(super) fn directories(&self) -> impl Iterator<Item = Files> {
        let all = self.sweeps.iter().map(|sweep| sweep.files.clone());
        all.filter(|files| is_directory(&files.0))
    }

    /// Asks some peers for missing values of open agreements, if it is time for that.
    fn ask(&mut self, holdings: &Holdings, net: &Net) -> io::Result<()> {
        if self.asked.elapsed() < PAUSE {
            return Ok(());
        }
        self.asked = Instant::now();

        let requests =
            holdings
                .proposed
                .requests(holdings.wanted, &*holdings.state(), &mut self.sought)?;
        if requests.is_empty() {
            return Ok(());
        }

        // A fixed order of peers could coincide with the order of the pages.
        let peers = net.connected();
        let first = RandomState::new().hash_one(()) as usize % peers.len().max(1);
        let chosen = peers.iter().cycle().skip(first);
        for peer in chosen.take(ASKED_PEERS_MAX.min(peers.len())) {
            for request in &requests {
                net.send(*peer, Lane::Bulk, request.to_bytes());
            }
        }
        Ok(())
    }
}

impl Sweep {
    fn advance(&mut self, holdings: &Holdings) -> io::Result<()> {
        let began = Instant::now();
        if self.left.is_empty() {
            self.idle = Duration::ZERO;
            self.next = began + PAUSE;
            self.left = self.places()?;
            self.idle = began.elapsed();
        }

        while let Some(place) = self.left.pop() {
            let visited = Instant::now();
            if !self.visit(holdings, &place)? {
                self.idle += visited.elapsed();
            }
            if began.elapsed() >= SLICE {
                break;
            }
        }

        self.next = Instant::now() + PAUSE.max(self.idle * IDLE_FACTOR);
        Ok(())
    }

    fn places(&self) -> io::Result<Vec<Place>> {
        if !is_directory(&self.files.0) {
            return Ok(Vec::new());
        }
        let places = self.files.places();
        places
            .filter_map(|place| place.map(Result::ok).transpose())
            .collect()
    }

    /// Erases the obsolete values of one key. Returns whether it had some, and none is left.
    fn visit(&self, holdings: &Holdings, place: &Place) -> io::Result<bool> {
        let names = plain_files(&self.files, place)?;
        let mut is_emptied = !names.is_empty();
        for name in names {
            let is_erased = match name {
                Name::Value(number, digest) => match self.files.read(place, number, digest) {
                    Ok(Some(salted)) => self.is_obsolete(holdings, number, &salted)?,
                    Ok(None) => true,
                    // A damaged file is of no use, but still has most of the value.
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => true,
                    Err(error) => return Err(error),
                },
                Name::Floor(_) | Name::Work => true,
            };

            if is_erased {
                let _lock = holdings.proposed.lock();
                self.files.erase(place, name)?;
            }
            is_emptied &= is_erased;
        }

        if has_plain_folders(&self.files, place) {
            let _lock = holdings.proposed.lock();
            // This fails for a directory that still has a file.
            for folder in self
                .files
                .path(place, Name::Work)
                .ancestors()
                .skip(1)
                .take(2)
            {
                fs::remove_dir(folder).ok();
            }
        }
        Ok(is_emptied)
    }

    /// Copies `salted` to the member's store if a version needs it. Returns whether its file, which
    /// has `number`, can be erased.
    fn is_obsolete(&self, holdings: &Holdings, number: u64, salted: &Salted) -> io::Result<bool> {
        // This state is read first. If it lacks the proposal, `take` sees the agreement's version.
        let state = holdings.state();
        if self.kind == Kind::Proposed
            && holdings
                .wanted
                .is_proposed(&*state, &salted.key, &salted.digest())
        {
            return Ok(false);
        }

        if matches!(holdings.take(salted)?, Found::Held(()) | Found::Forgotten) {
            return Ok(true);
        }

        Ok(match self.kind {
            Kind::Proposed => state.height() >= number,
            Kind::Versions => holdings
                .wanted
                .stand_ins(&*state, &salted.key)
                .is_some_and(|stand_ins| number < stand_ins.floor()),
            Kind::Foreign => false,
        })
    }
}

/// Returns the files of a key that can be erased without following a symbolic link.
pub(super) fn plain_files(files: &Files, place: &Place) -> io::Result<Vec<Name>> {
    if !has_plain_folders(files, place) || files.path(place, Name::Work).is_symlink() {
        return Ok(Vec::new());
    }

    let mut names = files.names(place)?;
    names.retain(|name| {
        let metadata = fs::symlink_metadata(files.path(place, *name));
        metadata.is_ok_and(|metadata| metadata.is_file())
    });
    Ok(names)
}

/// Returns whether the directory of a key and that of its shard are real directories.
fn has_plain_folders(files: &Files, place: &Place) -> bool {
    let work = files.path(place, Name::Work);
    work.ancestors().skip(1).take(2).all(is_directory)
}

fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir())
}

/// Returns the directories `DATA.replaced-N`. If `data` is a link, they are next to its target.
fn set_aside(data: &Path) -> Vec<PathBuf> {
    let data = fs::canonicalize(data).unwrap_or_else(|_| data.to_owned());
    let start = format!(
        "{}.replaced-",
        data.file_name().unwrap_or_default().display()
    );
    let is_aside = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        let number = name.and_then(|name| name.strip_prefix(&start));
        number.is_some_and(|number| number.parse::<u32>().is_ok()) && is_directory(path)
    };

    let entries = data.parent().and_then(|parent| fs::read_dir(parent).ok());
    let paths = entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    paths.filter(is_aside).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use consortium_application::kv;

    use super::*;
    use crate::forgettable::tests::NothingWanted;

    /// Stores a value under `number` in the directory `values`, and returns the path of its file.
    fn store(values: &Path, number: u64) -> PathBuf {
        let salted = Salted {
            key: "p/a".into(),
            salt: [1; 32],
            value: "value".into(),
        };
        let files = Files(values.into());
        files.write(number, &salted).expect("a disk");

        let name = Name::Value(number, salted.digest());
        files.path(&Place::of(&salted.key), name)
    }

    /// Sweeps the directory `values` for a member whose state is empty.
    fn sweep(values: &Path, kind: Kind) {
        let data = tempfile::tempdir().expect("a directory");
        let state = (kv::PLUGIN.make)().reader();
        let files = Files(data.path().join(FOLDER));
        let holdings = Holdings::new(&NothingWanted, files, Box::new(move || Arc::clone(&state)));

        let mut sweep = Sweep {
            files: Files(values.into()),
            kind,
            left: Vec::new(),
            idle: Duration::ZERO,
            next: Instant::now(),
        };
        sweep.advance(&holdings).expect("a disk");
    }

    #[test]
    fn a_value_that_the_state_lacks_is_kept() {
        let dir = tempfile::tempdir().expect("a directory");
        let values = dir.path().join("values");
        let file = store(&values, 1);

        for kind in [Kind::Versions, Kind::Foreign] {
            sweep(&values, kind);
            assert!(file.exists());
        }
    }

    #[test]
    fn a_symbolic_link_is_not_followed() {
        let dir = tempfile::tempdir().expect("a directory");
        let values = dir.path().join("values");
        let file = store(&values, 0);
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&values, &link).expect("a link");

        sweep(&link, Kind::Proposed);
        assert!(file.exists());

        sweep(&values, Kind::Proposed);
        assert!(!file.exists(), "no agreement has this value");
    }
}
