//! Lets a caller follow and cancel its import with further requests.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use consortium_client::unstable::lock;
use consortium_crypto::Digest;

use crate::access::caller::Caller;
use crate::api::ImportProgress;
use crate::problem::{Code, Problem};

#[derive(Default)]
pub(crate) struct Progress(Mutex<ImportProgress>);

/// The imports that are under way, by their callers and previews. Each is dropped with its request.
#[derive(Default)]
pub(crate) struct Running(Mutex<HashMap<(String, Digest), Weak<Progress>>>);

impl Progress {
    pub(crate) fn get(&self) -> ImportProgress {
        *lock(&self.0)
    }

    pub(crate) fn cancel(&self) {
        lock(&self.0).is_cancelled = true;
    }

    /// Records a step, and fails if the import must not take the next one.
    pub(super) fn advance(&self, step: impl FnOnce(&mut ImportProgress)) -> Result<(), Problem> {
        let mut progress = lock(&self.0);
        step(&mut progress);
        if progress.is_cancelled {
            return Err(Code::Cancelled.because("it was cancelled"));
        }
        Ok(())
    }
}

impl Running {
    /// Returns the progress of an import. A repeated request shares it, so that both are cancelled.
    pub(crate) fn start(&self, caller: &Caller, previewed: Digest) -> Arc<Progress> {
        let mut all = lock(&self.0);
        all.retain(|_, progress| progress.strong_count() > 0);

        let id = (caller.identity.subject.clone(), previewed);
        let progress = all.get(&id).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(id, Arc::downgrade(&progress));
        progress
    }

    pub(crate) fn find(&self, caller: &Caller, previewed: Digest) -> Option<Arc<Progress>> {
        let id = (caller.identity.subject.clone(), previewed);
        lock(&self.0).get(&id)?.upgrade()
    }
}
