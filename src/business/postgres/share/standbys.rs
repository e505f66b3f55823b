//! Notices our old replication slot on a former primary that has become a standby.
//!
//! That slot retains WAL. Since PostgreSQL 17, it also ends the synchronization of all slots to
//! that standby, because the server refuses to replace a slot that it did not copy. The slot must
//! keep its name across failovers, and our address need not reach the standby, so we leave it to
//! the operator to drop the slot.
//!
//! The primary can see it indirectly. A standby that synchronizes slots reports the oldest catalog
//! rows that its slots need. Copies of slots follow their originals, but the old slot never moves.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::super::Halt;
use super::source::SourceSession;
use crate::statements::Statements;

/// Selects the physical slots whose standbys need older catalog rows than any logical slot here.
const BEHIND: &str = "SELECT slot_name::text, catalog_xmin::text FROM pg_replication_slots \
    WHERE slot_type = 'physical' AND active AND age(catalog_xmin) > \
        (SELECT max(age(catalog_xmin)) FROM pg_replication_slots WHERE slot_type = 'logical')";

/// A healthy standby updates its copies at least every 30 seconds, and reports every 10 seconds.
const STUCK_AFTER: Duration = Duration::from_secs(120);

/// The standbys that are behind, by their physical slot.
#[derive(Default)]
pub(super) struct Standbys(BTreeMap<String, Behind>);

struct Behind {
    catalog_xmin: String,
    since: Instant,
}

impl Standbys {
    /// Returns the problem and its remedy if a standby seems to have our old slot.
    pub(super) async fn poll(&mut self, source: &SourceSession) -> Result<Option<String>, Halt> {
        if !source.has_failed_over() {
            return Ok(None);
        }

        let rows = source.client.rows(BEHIND, &[]).await?;
        let behind = rows.iter().map(|row| (row.get(0), row.get(1)));
        let stuck = self.update(behind, Instant::now());
        Ok(stuck.map(|standby| {
            format!(
                "the standby that uses the slot {standby} has a logical slot that does not \
                 advance, which retains WAL and can stop its synchronization of slots. If it is a \
                 former primary, run there: SELECT pg_drop_replication_slot('{}')",
                source.slot
            )
        }))
    }

    /// Records the slots that are `behind`, each with its `catalog_xmin`. Returns one that has not
    /// moved for too long.
    fn update(
        &mut self,
        behind: impl IntoIterator<Item = (String, String)>,
        now: Instant,
    ) -> Option<&str> {
        let before = std::mem::take(&mut self.0);
        for (slot, catalog_xmin) in behind {
            let since = match before.get(&slot) {
                Some(old) if old.catalog_xmin == catalog_xmin => old.since,
                Some(_) | None => now,
            };
            let behind = Behind {
                catalog_xmin,
                since,
            };
            self.0.insert(slot, behind);
        }

        let mut all = self.0.iter();
        let stuck = all.find(|(_, behind)| now - behind.since > STUCK_AFTER);
        stuck.map(|(slot, _)| slot.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_is_reported_only_while_it_stays_behind_without_moving() {
        let (mut standbys, start) = (Standbys::default(), Instant::now());
        for (second, catalog_xmin, want) in [
            (0, Some("700"), None),
            (200, Some("710"), None),
            (300, Some("710"), None),
            (330, Some("710"), Some("db1")),
            (340, None, None),
            (500, Some("710"), None),
        ] {
            let behind = catalog_xmin.map(|xmin| ("db1".to_owned(), xmin.to_owned()));
            let now = start + Duration::from_secs(second);
            assert_eq!(standbys.update(behind, now), want, "at {second}");
        }
    }
}
