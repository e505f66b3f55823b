//! The problems that background threads have found and that need the operator.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// At most one current problem of each kind.
#[derive(Debug, Default)]
pub(crate) struct Findings(Mutex<BTreeMap<&'static str, Option<String>>>);

impl Findings {
    /// Records a problem with its remedy, or with `None` that the problem is over.
    pub(crate) fn set(&self, kind: &'static str, problem: Option<String>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(kind, problem);
    }

    /// Logs and records that a background job could not `action`, or with `None` that it could.
    pub(crate) fn set_failure(
        &self,
        kind: &'static str,
        action: &str,
        error: Option<impl std::fmt::Display>,
    ) {
        let problem = error.map(|error| {
            tracing::error!(%error, "cannot {action}");
            format!(
                "cannot {action}: {error}. Check the disk and its permissions, and then restart \
                 the member if this warning remains"
            )
        });
        self.set(kind, problem);
    }

    pub(crate) fn read(&self) -> BTreeMap<&'static str, Option<String>> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.clone()
    }
}
