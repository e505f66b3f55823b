//! Reports each warning of a client once.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::{Arc, Mutex};

use crate::{Client, Shared, lock};

/// The number of remembered warnings at which a client may start to repeat them.
const WARNINGS_MAX: usize = 1024;

type WarningHandler = Arc<dyn Fn(&str) + Send + Sync>;

/// The warnings of a client and its clones.
#[derive(Default)]
pub(super) struct Warnings {
    handler: Mutex<Option<WarningHandler>>,
    reported: Mutex<BTreeSet<String>>,
}

impl Client {
    /// Passes the warnings of this client and its clones to `handler`, instead of printing them to
    /// standard error. A warning says that an operation may not do what it seems to do.
    pub fn on_warning(&self, handler: impl Fn(&str) + Send + Sync + 'static) {
        *lock(&self.shared.warnings.handler) = Some(Arc::new(handler));
    }
}

impl Shared {
    /// Reports a warning, unless this client has already reported the same one.
    pub fn warn(&self, warning: &str) {
        let mut warned = lock(&self.warnings.reported);
        if warned.len() >= WARNINGS_MAX {
            warned.clear();
        }
        if !warned.insert(warning.to_owned()) {
            return;
        }
        drop(warned);

        let handler = lock(&self.warnings.handler).clone();
        match handler {
            Some(handler) => handler(warning),
            None => drop(writeln!(std::io::stderr(), "warning: {warning}")),
        }
    }
}
