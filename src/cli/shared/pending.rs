//! Counts what waits for a member's decision, for `status`.

use std::time::Duration;

use consortium_api::Health;
use consortium_engine_client::Api;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use crate::shell::terminal;

/// How many decisions wait for one member, as `status` shows it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Count {
    pub(crate) name: String,
    pub(crate) ballots: usize,
    upgrades: usize,
    /// At most one page of them. It is 0 if the caller may not read them.
    agreements: usize,
}

impl Count {
    /// Counts what waits for the member at `api` by its own report, `health`. Returns `None` if
    /// nothing does. Agreements are left out if they cannot be read by `deadline`.
    pub(crate) async fn of(
        api: &Api,
        health: &Health,
        deadline: Instant,
        count_agreements: impl AsyncFn(&Api, &Health, Duration) -> Option<usize>,
    ) -> Option<Self> {
        let agreements = count_agreements(api, health, deadline - Instant::now());
        let count = Self {
            name: health.name.clone(),
            ballots: health.waiting.ballots.len(),
            upgrades: health.waiting.upgrades.len(),
            agreements: timeout_at(deadline, agreements)
                .await
                .ok()
                .flatten()
                .unwrap_or(0),
        };
        (count.ballots + count.upgrades + count.agreements > 0).then_some(count)
    }

    /// Returns the line for `status`.
    pub(crate) fn line(&self) -> String {
        let kinds = [
            (self.ballots, "ballot"),
            (self.upgrades, "upgrade"),
            (self.agreements, "agreement"),
        ];
        let kinds = kinds.iter().filter(|(count, _)| *count > 0);
        let kinds = kinds
            .map(|(count, kind)| format!("{count} {kind}{}", if *count == 1 { "" } else { "s" }));

        let name = terminal::line(&self.name);
        let kinds = kinds.collect::<Vec<_>>().join(", ");
        format!("waiting for {name}: {kinds} (see `consortium member pending`)")
    }
}
