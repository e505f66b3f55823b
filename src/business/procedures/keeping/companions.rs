//! Begins to close the member's documents and private fields once their records are dropped.

use std::collections::BTreeSet;
use std::time::Instant;

use consortium_records::{Closing, Operation, is_for_fields};

use super::report::Problem;
use super::state::State;
use super::{Connect, Keeper, Subject, now_seconds};
use crate::closing::{AccessError, Companions, Member, Options, Outcome, Turn};
use crate::ledger::Ledger;

/// A closing is left alone this long after its last confirmation, so that a job does not search
/// the closings of many years whenever it starts. A request can expire several times before that.
const RECENT_SECONDS: u64 = 90 * 86_400;

impl<C: Connect> Keeper<C> {
    pub(super) async fn close_companions(&mut self, ledger: &Ledger, state: &State, member: &str) {
        let since_us = now_seconds().saturating_sub(RECENT_SECONDS) * 1_000_000;
        let closings = Vec::from_iter(state.dropped().filter(|closing| {
            !is_for_fields(&closing.prefix)
                && !self.settled.contains(&closing.prefix)
                && closing.confirmations.iter().any(|by| by.time_us > since_us)
        }));
        let open = BTreeSet::from_iter(closings.iter().map(|closing| &closing.prefix));
        self.companions.retain(|prefix| open.contains(prefix));

        for closing in closings {
            let prefix = &closing.prefix;
            if !self.companions.is_due(prefix, &()) {
                continue;
            }

            let start = Instant::now();
            let begun = self.begin_companions(ledger, state, member, closing).await;
            self.companions
                .ended(prefix.clone(), (), start, begun.is_err());
            let problem = begun.err().map(|problem| problem.of_book(prefix));
            self.set(Subject::Companions(prefix.clone()), problem);
        }
    }

    async fn begin_companions(
        &mut self,
        ledger: &Ledger,
        state: &State,
        member: &str,
        closing: &Closing,
    ) -> Result<(), Problem> {
        let options = Options {
            prefix: closing.prefix.clone(),
            members: vec![Member {
                name: member.into(),
                dir: self.dir.clone(),
            }],
            ..Options::default()
        };
        let records = Outcome::Done(Box::new(closing.clone()));
        let found = Companions::of(ledger, &closing.prefix).await?;
        let (documents, parts) = tokio::try_join!(
            found.documents(ledger, &options, &records),
            found.parts(ledger, &options, &records)
        )
        .map_err(AccessError::from)?;

        let mut is_settled = true;
        for companion in parts.into_iter().chain(documents) {
            if companion.turn != Turn::Now {
                continue;
            }

            // Until it is dropped, its request can expire or its closing can be cancelled.
            is_settled &= state
                .dropped()
                .any(|other| other.prefix == companion.prefix);
            if !companion.has_begun {
                let close = Operation::Close(companion.prefix);
                self.submitter.send(ledger, &close).await?;
            }
        }

        if is_settled {
            self.settled.insert(closing.prefix.clone());
        }
        Ok(())
    }
}
