//! The problems that background threads have found and that need the operator.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use consortium_api::access::Gate;

use crate::threads::lock;

/// The current problems, each with the name of its kind in `http::problems`.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// At most one problem of each kind.
    recorded: Mutex<BTreeMap<&'static str, String>>,
    /// The API's gate. It has the problems with certificates and tokens, because it exists before
    /// the member starts.
    gate: OnceLock<Weak<Gate>>,
}

impl Findings {
    /// Includes the problems of `gate` from now on.
    pub(crate) fn watch(&self, gate: &Arc<Gate>) {
        self.gate.get_or_init(|| Arc::downgrade(gate));
    }

    /// Records a problem with its remedy, or with `None` that the problem is over.
    pub(crate) fn set(&self, kind: &'static str, problem: Option<String>) {
        let mut recorded = lock(&self.recorded);
        match problem {
            Some(problem) => recorded.insert(kind, problem),
            None => recorded.remove(kind),
        };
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

    pub(crate) fn read(&self) -> Vec<(&'static str, String)> {
        let gate = self.gate.get().and_then(Weak::upgrade);
        let mut all = gate.map_or_else(Vec::new, |gate| gate.warnings());

        let recorded = lock(&self.recorded);
        all.extend(recorded.clone());
        all
    }
}
