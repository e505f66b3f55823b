//! Saves the application's state in the local database, and loads it again.
//!
//! Most applications hand over their changed entries, which are stored in sorted runs
//! (`state_runs`). A *paged* application, such as `records`, instead keeps its rows in the
//! database's page file, so that each is written once and a start does not read them. It hands over
//! an [`Image`] of its state, and the runs contain only the small entries that describe the image.
//!
//! Invariants:
//! - A page is durable before the commit that makes the entries that refer to it take effect.
//!   Tested by `a_crash_at_any_step_of_saving_leaves_the_whole_state_of_one_commit`.
//! - An image is kept until a later one is durable, so that its pages are not overwritten while a
//!   restart could still need them. Tested by
//!   `the_pages_of_the_last_flush_are_not_overwritten_even_after_the_writer_has_failed`.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use consortium_application::{Application, Change, Image, Paged, RestoreError, UnstoredPages};
use consortium_committee::Height;
use consortium_storage::{Batch, PAGE_FILE, PageFile, TableError, Tables};

use super::application_entries::ApplicationEntries;
use super::index::META;
use super::page_store::PageStore;
use super::state_runs::StateRuns;
use super::table_writer::STANDING;

/// The key of a row in [`META`] that exists if the runs describe an [`Image`]. A database whose
/// runs contain the rows of `records` instead is converted at startup.
pub const PAGED: &[u8] = b"runs-paged";
/// The value of the row [`PAGED`]. With the value 1, the runs have an entry for each key and each
/// leaf. Such an image is read once, and then saved whole in the current layout.
const LAYOUT: [u8; 1] = [2];

/// The changes that an application hands over after a sealed block.
pub enum StateChanges {
    /// The changed entries.
    Entries(Vec<Change>),
    /// The state of a paged application.
    Image(Box<dyn Image>),
}

impl StateChanges {
    /// Takes the changes since the previous call. `watch` sees the changed entries in any case.
    pub fn drain(application: &mut dyn Application, watch: impl FnOnce(&[Change])) -> Self {
        let changes = application.drain_changes();
        watch(&changes);

        match application.paged().and_then(Paged::image) {
            Some(image) => Self::Image(image),
            None => Self::Entries(changes),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Entries(changes) => changes.len(),
            Self::Image(image) => image.changed_keys(),
        }
    }
}

impl From<Vec<Change>> for StateChanges {
    fn from(changes: Vec<Change>) -> Self {
        Self::Entries(changes)
    }
}

/// Passes the page file of the database in `dir` to a paged application, and returns that file.
/// Returns `None` for any other application.
pub fn open_pages(
    application: &mut dyn Application,
    dir: &Path,
) -> Result<Option<PageFile>, TableError> {
    let Some(paged) = application.paged() else {
        return Ok(None);
    };

    let pages = PageFile::open(dir)?;
    paged.use_pages(Arc::new(PageStore::new(pages.clone())));
    Ok(Some(pages))
}

/// Returns whether the database contains an [`Image`].
pub fn is_paged(tables: &dyn Tables) -> Result<bool, TableError> {
    Ok(tables.get(META, STANDING)?.is_some() && tables.get(META, PAGED)?.is_some())
}

/// Loads the image in the database, which is the state at `height`, into `application`. This claims
/// or reserves its pages in the file of [`open_pages`].
pub fn reopen(
    application: &mut dyn Application,
    tables: &dyn Tables,
    height: Height,
    should_continue: &dyn Fn() -> bool,
) -> Result<(), RestoreError> {
    let not_paged = || io::Error::other("the database belongs to a different application");
    let paged = application.paged().ok_or_else(not_paged)?;

    let entries = ApplicationEntries::new(tables, should_continue);
    paged.reopen(&mut entries.map_err(io::Error::other)?, height.0)
}

/// Replaces the runs with a complete image of `application`, and returns that image. The database
/// is unchanged if this fails or is interrupted, and is durable when it returns.
pub fn save_whole(
    application: &mut dyn Paged,
    pages: &PageFile,
    runs: &mut StateRuns,
    tables: &dyn Tables,
) -> Result<Box<dyn Image>, TableError> {
    let mut image = application.whole_image();
    let mut batch = Batch::new();
    let store = PageStore::new(pages.clone());
    runs.replace(tables, &mut batch, |put| {
        image
            .save(None, &store, put)
            .map_err(|error| not_written(pages, &error))
    })?;

    // The pages must be durable before the commit that refers to them.
    pages.sync()?;

    batch.put(META, PAGED, LAYOUT);
    tables.commit(batch)?;
    tables.flush()?;

    // A state that a snapshot has replaced cannot free the pages that it has never loaded.
    pages.release_unclaimed();
    Ok(image)
}

fn not_written(pages: &PageFile, error: &io::Error) -> TableError {
    // Saving can also find damage, which a restart repairs.
    if let Some(damage) = pages.damage() {
        return damage.clone();
    }

    TableError::Engine {
        engine: PAGE_FILE,
        act: "write",
        what: error.to_string(),
    }
}

/// Buffers the application's changes, and adds them to the commits of the database.
pub struct SavedState {
    /// The sorted runs that receive the changes.
    pub runs: StateRuns,
    /// The changes up to each sealed height, oldest first.
    waiting: VecDeque<(Height, StateChanges)>,
    /// The changes of the commit that has begun, and the pages that it has yet to write.
    saving: Option<StateChanges>,
    unstored: Option<Box<dyn UnstoredPages>>,
    pages: Option<PageFile>,
    /// The last image that was flushed, followed by those that have been committed since.
    images: Vec<Box<dyn Image>>,
}

impl SavedState {
    /// Creates the buffer for a database that has these `runs`.
    pub fn new(runs: StateRuns) -> Self {
        Self {
            runs,
            waiting: VecDeque::new(),
            saving: None,
            unstored: None,
            pages: None,
            images: Vec::new(),
        }
    }

    /// Continues from the state of a paged application, which must be the state in the database.
    /// The database is converted if it contains no image in the current layout.
    pub fn use_pages(
        &mut self,
        application: &mut dyn Paged,
        pages: PageFile,
        tables: &dyn Tables,
    ) -> Result<(), TableError> {
        let is_current = tables
            .get(META, PAGED)?
            .is_some_and(|layout| layout[..] == LAYOUT);
        self.images = if is_current && is_paged(tables)? {
            Vec::from_iter(application.image())
        } else {
            vec![save_whole(application, &pages, &mut self.runs, tables)?]
        };
        self.pages = Some(pages);
        Ok(())
    }

    /// Returns the page file, if the application is paged.
    pub(crate) fn pages(&self) -> Option<&PageFile> {
        self.pages.as_ref()
    }

    /// Buffers the changes up to the sealed height `height`, and returns their number.
    pub fn changed(&mut self, height: Height, changes: StateChanges) -> usize {
        let count = changes.len();
        self.waiting.push_back((height, changes));
        count
    }

    /// Joins the images up to the applied block `top`, because only the newest of them can be
    /// committed and the others would keep replaced pages in memory.
    pub fn join_images(&mut self, top: Height) {
        while self.pages.is_some() && self.waiting.get(1).is_some_and(|(at, _)| *at <= top) {
            if let Some((_, StateChanges::Image(earlier))) = self.waiting.pop_front()
                && let Some((_, StateChanges::Image(later))) = self.waiting.front_mut()
            {
                later.include(earlier);
            }
        }
    }

    /// Returns the number of sealed heights whose changes are buffered separately.
    pub(crate) fn seals(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the number of buffered changes.
    pub(crate) fn pending(&self) -> usize {
        self.waiting.iter().map(|(_, changes)| changes.len()).sum()
    }

    /// Returns the highest height up to `top` whose changes have arrived.
    pub fn ready(&self, top: Height) -> Option<Height> {
        // A ledger that continues another ledger has an initial state, which is buffered at
        // height 0. There is no block to commit at that height.
        let mut heights = self.waiting.iter().rev().map(|(height, _)| *height);
        heights.find(|height| *height > Height(0) && *height <= top)
    }

    /// Sets the changes up to `height` aside for [`SavedState::put`]. Later ones can be buffered
    /// meanwhile.
    pub fn begin(&mut self, height: Height) {
        assert!(self.saving.is_none(), "one commit must follow another");

        self.join_images(height);
        let mut entries = Vec::new();
        while let Some((_, changes)) = self.waiting.pop_front_if(|(at, _)| *at <= height) {
            match changes {
                StateChanges::Entries(changes) => entries.extend(changes),
                StateChanges::Image(image) => {
                    let saved = self.images.last().map(Box::as_ref);
                    self.unstored = Some(image.unstored(saved));
                    self.saving = Some(StateChanges::Image(image));
                    return;
                }
            }
        }

        self.saving = Some(entries.into());
    }

    /// Returns the size of the pages that [`SavedState::put`] would still have to write.
    pub fn unwritten_bytes(&self) -> usize {
        self.unstored.as_ref().map_or(0, |pages| pages.bytes())
    }

    /// Writes about `bytes_max` of those pages.
    pub fn write_pages(&mut self, bytes_max: usize) -> Result<(), TableError> {
        let (Some(pages), Some(unstored)) = (&self.pages, &mut self.unstored) else {
            return Ok(());
        };

        let store = PageStore::new(pages.clone());
        unstored
            .write(bytes_max, &store)
            .map_err(|error| not_written(pages, &error))
    }

    /// Adds the changes that [`SavedState::begin`] set aside to `batch`, after making the pages
    /// that they need durable.
    pub fn put(&mut self, tables: &dyn Tables, batch: &mut Batch) -> Result<(), TableError> {
        let mut image = match self.saving.take().expect("a commit must have begun") {
            StateChanges::Image(image) => image,
            StateChanges::Entries(entries) => {
                self.runs.add(entries, batch);
                return Ok(());
            }
        };

        self.unstored = None;
        let pages = self.pages.as_ref();
        let pages = pages.expect("a paged application must have been given the page file");
        let saved = self.images.last().map(Box::as_ref);
        let store = PageStore::new(pages.clone());
        self.runs.add_sorted(tables, batch, |put| {
            image
                .save(saved, &store, put)
                .map_err(|error| not_written(pages, &error))
        })?;

        self.images.push(image);
        pages.sync()
    }

    /// Frees the pages that only earlier commits need. Call this after the database was flushed.
    pub fn flushed(&mut self) {
        self.images.drain(..self.images.len().saturating_sub(1));
    }
}

/// After a failure, other threads may still be evicting pages. They must not get the space of the
/// images, which the next start needs.
impl Drop for SavedState {
    fn drop(&mut self) {
        self.pages.iter().for_each(PageFile::reject_writes);
    }
}
