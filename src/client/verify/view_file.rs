//! Keeps a client's newest verified steps in its keystore, so that its next run resumes from them.
//!
//! The first step in the file is trusted like the genesis file, so the file is used only in a
//! directory that is private to its user. It only saves work. A file that is damaged or cannot be
//! written is therefore ignored, and is not synced to disk.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use consortium_blocks::{STEP_BYTES_MAX, Step};
use consortium_crypto::Digest;

use crate::Keystore;
use crate::keystore::make_private;

/// The number of steps in the file. More than one is kept, so that the proof of a member that lags
/// by a few views does not send the client back to genesis.
pub(crate) const KEPT_STEPS: usize = 8;
/// The size of the largest steps in hex, with their punctuation.
const FILE_BYTES_MAX: u64 = (KEPT_STEPS * (2 * STEP_BYTES_MAX + 4)) as u64;

/// The number of temporary files that this process has written, which keeps their names apart.
static DRAFTS: AtomicU64 = AtomicU64::new(0);

/// The file `views/CHAIN` in a keystore, which contains a JSON list of steps.
#[derive(Debug)]
pub(crate) struct ViewFile {
    keystore: PathBuf,
    path: PathBuf,
}

impl ViewFile {
    pub(crate) fn of(keystore: &Keystore, chain: &Digest) -> Self {
        let keystore = keystore.folder().to_owned();
        let path = keystore.join("views").join(chain.to_string());
        Self { keystore, path }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn load(&self) -> Option<Vec<Step>> {
        let file = File::open(&self.path).ok()?;
        make_private(&self.keystore).ok()?;

        let mut text = Vec::new();
        file.take(FILE_BYTES_MAX).read_to_end(&mut text).ok()?;
        serde_json::from_slice(&text).ok()
    }

    /// Stores `steps`, unless another process has stored a newer view.
    pub(crate) fn save(&self, steps: &[Step]) {
        let newest = |steps: &[Step]| steps.last().map(|step| step.body.next);
        let is_outdated = self
            .load()
            .is_some_and(|stored| newest(&stored) > newest(steps));
        let folders = [&self.keystore, self.path.parent().unwrap_or(&self.keystore)];
        if is_outdated
            || folders
                .into_iter()
                .any(|folder| make_private(folder).is_err())
        {
            return;
        }

        let text = serde_json::to_vec(steps).expect("steps should serialize to JSON");
        let number = DRAFTS.fetch_add(1, Ordering::Relaxed);
        let draft = format!("{}.{number}.tmp", std::process::id());
        let draft = self.path.with_added_extension(draft);
        let written = fs::write(&draft, text).and_then(|()| fs::rename(&draft, &self.path));
        if written.is_err() {
            let _absent = fs::remove_file(&draft);
        }
    }
}
