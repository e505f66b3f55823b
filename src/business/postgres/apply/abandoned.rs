//! Ends the copies of a paused audience whose member has left the ledger.
//!
//! Only the owner can make an unreadable audience readable again. Once it has left, the pause would
//! never end, and `status --check` would report a problem that no operator can fix. A departure is
//! not an event of the audience's space, so the members are asked at intervals.

use std::time::Duration;

use consortium_client::Api;
use consortium_tables::split_owner;
use tokio::time::Instant;

use super::writer::Writer;

/// How often the members are asked while an audience is paused.
const CHECK_EVERY: Duration = Duration::from_secs(10);

impl Writer<'_> {
    fn paused_audiences(&self) -> impl Iterator<Item = &String> {
        self.followed().filter_map(|(owner, source)| {
            let subscription = source.subscription.as_ref()?;
            subscription.pause.is_some().then_some(owner)
        })
    }

    /// Returns the time until [`Self::end_abandoned`] has something to do.
    pub(super) fn until_departure_check(&self) -> Option<Duration> {
        self.paused_audiences().next()?;
        let since = self.departures_checked_at.map(|at| at.elapsed());
        Some(since.map_or(Duration::ZERO, |since| CHECK_EVERY.saturating_sub(since)))
    }

    /// Looks for departed owners among the paused audiences, if that is due.
    pub(super) async fn end_abandoned(&mut self) {
        if self.until_departure_check() != Some(Duration::ZERO) {
            return;
        }

        let ask = |api: Api, limit| async move { api.signers(limit).await };
        let responses = self.plan.ledger.members.ask_most(ask).await;
        self.departures_checked_at = Some(Instant::now());

        // A list of names has no proof. At least a third of the members include a correct one.
        let lists = Vec::from_iter(responses.iter().flatten());
        if lists.is_empty() || lists.len() * 3 < responses.len() {
            return;
        }

        let has_left = |owner: &&String| {
            split_owner(owner)
                .is_some_and(|(member, _)| lists.iter().all(|list| list.key_of(member).is_none()))
        };
        for owner in Vec::from_iter(self.paused_audiences().filter(has_left).cloned()) {
            let source = self.source(&owner);
            source.end_tables("its owner has left the ledger");
            let subscription = source.subscription.get_or_insert_default();
            subscription.pause = None;
            subscription.is_abandoned = true;
        }
    }
}
