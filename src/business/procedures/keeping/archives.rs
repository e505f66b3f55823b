//! The archives that a job knows: its own, and those to which its member has copied books.
//!
//! No address comes from another member, who could otherwise make us send requests anywhere.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use consortium_blocks::NAME_BYTES_MAX;
use consortium_books::{BookError, Books};
use consortium_crypto::Digest;
use consortium_records::LOCATION_BYTES_MAX;
use consortium_storage::{Access, Objects, ObjectsError, without_secrets};
use tokio::task::block_in_place;

use crate::closing::{location_of, open_books};

/// How long a store that does not respond is left alone. Each book would otherwise wait for it.
const DOWN_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Archive {
    pub(super) url: String,
    /// The books whose anchors were found here after their closings had become final.
    pub(super) final_books: BTreeSet<Digest>,
    books: Option<Arc<Books>>,
    /// Why the store as a whole has failed, and when.
    outage: Option<(String, Instant)>,
    /// Whether the store has then said that the bucket does not exist.
    has_no_bucket: bool,
}

impl Archive {
    pub(super) fn new(url: String) -> Self {
        Self {
            url,
            ..Self::default()
        }
    }

    /// Returns the archive's books, or `None` if it is a directory that does not exist.
    pub(super) fn open(&mut self) -> Result<Option<Arc<Books>>, String> {
        if let Some((reason, since)) = &self.outage
            && since.elapsed() < DOWN_FOR
        {
            return Err(reason.clone());
        }

        self.has_no_bucket = false;

        // A directory can be removed while we have it open.
        if Objects::directory_of(&self.url).is_some_and(|path| !path.exists()) {
            self.books = None;
        }
        if self.books.is_none() {
            match open_books(&self.url, Access::Read) {
                Ok(books) => self.books = Some(books),
                Err(BookError::Objects(ObjectsError::Folder { source, .. }))
                    if source.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(self.is_down(error.to_string())),
            }
        }
        Ok(self.books.clone())
    }

    /// Returns the archive's books, and creates its directory if necessary.
    pub(super) fn create(&mut self) -> Result<Arc<Books>, String> {
        if let Some(books) = self.open()? {
            return Ok(books);
        }

        let books = open_books(&self.url, Access::Write).map_err(|error| error.to_string())?;
        Ok(Arc::clone(self.books.insert(books)))
    }

    /// Describes `error`, and finds out whether it concerns one book or the whole store.
    pub(super) fn failed(&mut self, error: &BookError) -> String {
        if matches!(error, BookError::Objects(_))
            && let Some(books) = &self.books
            && let Err(general) = block_in_place(|| books.anchors(Some(&Digest::ZERO)))
        {
            self.has_no_bucket =
                matches!(general, BookError::Objects(general) if general.is_missing_bucket());
            return self.is_down(error.to_string());
        }
        error.to_string()
    }

    /// Returns the archive's real location, if its bucket did not exist at the last failure.
    pub(super) fn missing_bucket(&self) -> Option<String> {
        if !self.has_no_bucket {
            return None;
        }
        Some(self.books.as_ref()?.location())
    }

    fn is_down(&mut self, reason: String) -> String {
        self.outage = Some((reason.clone(), Instant::now()));
        reason
    }

    /// Returns whether `member` means this archive by `location`. The archive must have been opened
    /// if that is possible.
    pub(super) fn is_at(&self, location: &str, member: &str) -> bool {
        let place = self.books.as_ref().map(|books| books.location());
        if place.is_some_and(|place| location_of(&place, member) == location) {
            return true;
        }

        let place = without_keeper(location, member);
        let Some(path) = Objects::directory_of(&self.url) else {
            return place == shortest_form(without_secrets(&self.url).trim_end_matches('/'));
        };

        // The machine may have been renamed, and the directory may be gone.
        let path = path.canonicalize().unwrap_or(path);
        let host = place.split_once(':').map_or("", |(host, _)| host);
        place == shortest_form(&format!("{host}:{}", path.display()))
    }
}

/// Returns the directories on this machine that `member` has confirmed as `locations`, and that
/// have books of `chain`. The member's directory may have no other note of them.
pub(super) fn confirmed_directories<'a>(
    locations: impl Iterator<Item = &'a str>,
    member: &str,
    chain: &Digest,
) -> BTreeSet<String> {
    let path_in = |location: &'a str| {
        let (_, path) = without_keeper(location, member).split_once(':')?;
        (path.starts_with('/') && !path.starts_with("//")).then_some(path)
    };
    let has_books = |path: &&str| {
        let anchors = Path::new(path).join(format!("books/anchors/{chain}"));
        fs::metadata(anchors).is_ok()
    };

    let paths = BTreeSet::from_iter(locations.filter_map(path_in));
    let paths = paths.into_iter().filter(has_books);
    paths.map(str::to_owned).collect()
}

fn without_keeper<'a>(location: &'a str, member: &str) -> &'a str {
    let place = location.strip_suffix(&format!(" ({member})"));
    place.unwrap_or(location)
}

/// Returns `place` in the shortest form in which a ledger may have stored it.
fn shortest_form(place: &str) -> String {
    let mut text = place.replace(char::is_control, "?");
    while text.len() > LOCATION_BYTES_MAX - NAME_BYTES_MAX - " ()".len() {
        text.pop();
    }
    text
}
