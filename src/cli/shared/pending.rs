//! Counts what waits for a member's decision, for `status`.

use std::time::Duration;

use consortium_business_procedures::agreements::query;
use consortium_business_procedures::prospects::Prospects;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use crate::api::Health;
use crate::cli::shell::terminal;
use crate::client::{Api, Members, TrustRoot};
use crate::committee::MemberId;
use crate::crypto::Digest;
use consortium_records::Query;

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
    pub(crate) async fn of(api: &Api, health: &Health, deadline: Instant) -> Option<Self> {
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

async fn count_agreements(api: &Api, health: &Health, limit: Duration) -> Option<usize> {
    // A query would make a ledger without blocks create one.
    if health.counters.transactions == 0 {
        return None;
    }

    let names = api.signers(limit).await.ok()?;
    let own = names
        .signers
        .iter()
        .find(|signer| MemberId::of(&signer.key) == health.member);
    let name = own?.member.clone();

    let member = Members::new([api.clone()], limit);
    let rules = TrustRoot::unchecked(Digest::ZERO, 1);
    let page = member.query(query(&name), &rules).await.ok()?;

    let space_of = async |key| {
        let query = Query::Confidential {
            key,
            reader: None,
            from: 1,
            limit: 1,
        };
        let page = member.query(query, &rules).await;
        page.map(|page| page.answer.confidential.filter(|space| !space.is_removed))
    };
    let found = Prospects::new(names).waiting(&page, &name, space_of).await;
    Some(found.ok()?.len())
}
