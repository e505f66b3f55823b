//! Responds to HTTP requests while the member is still starting.

use std::sync::Arc;

use consortium_api as api;

use super::metrics;
use crate::status::progress::Progress;

/// The HTTP backend of a member that is still starting.
pub(crate) struct StartingMember {
    pub(crate) member: api::MemberName,
    pub(crate) progress: Arc<Progress>,
}

impl api::StartupHost for StartingMember {
    fn starting(&self) -> api::Starting {
        api::Starting {
            member: self.member.clone(),
            state: api::BOOTSTRAPPING.into(),
            bootstrap: self.progress.look(),
            version: env!("CARGO_PKG_VERSION").into(),
        }
    }

    fn metrics(&self) -> String {
        metrics::of_start(&self.progress.look())
    }
}
