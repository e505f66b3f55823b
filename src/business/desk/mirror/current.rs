//! Decides whether the copy may answer a request.
//!
//! Only the members know whether the copy is current. A request therefore waits for a read that a
//! quorum has confirmed, and then until the copy has all transactions of that state. Concurrent
//! requests share such a read, so a desk has only one under way.
//!
//! Invariants:
//! - An answer from the copy includes every write that had finished when its request arrived.
//!   Enforced by `Current`, which only this module creates.
//! - A request never shares a read that began before it arrived. Enforced by `confirmed_state`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLockReadGuard};
use std::time::Duration;

use bytes::Bytes;
use consortium_client::Client;
use consortium_records::Query;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::copy::LocalCopy;
use super::{Mirror, text_in};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;

/// This outlasts a change of the leader, and stays below the timeouts of usual clients and proxies.
const WAIT: Duration = Duration::from_secs(20);
/// The timeout for a request that can continue without a current copy.
const BRIEF_WAIT: Duration = Duration::from_secs(2);

/// Shows that the copy has reached a state which was current during this request.
#[derive(Clone, Copy)]
pub(crate) struct Current {
    /// The number of transactions in that state.
    sequence: u64,
    deadline: Instant,
}

/// A state of the ledger that a quorum has confirmed.
#[derive(Clone)]
struct State {
    /// The number of transactions in it.
    sequence: u64,
    rulebook_text: Bytes,
}

#[derive(Default)]
pub(super) struct SharedReads {
    begun_count: AtomicU64,
    /// The number and the result of the last read that has ended. The next read holds the lock.
    latest: Mutex<Option<(u64, Result<State, Problem>)>>,
}

impl SharedReads {
    /// Returns a state that was current during this call.
    async fn confirmed_state(&self, client: &Client) -> Result<State, Problem> {
        let earlier_count = self.begun_count.load(Ordering::SeqCst);
        let mut latest = self.latest.lock().await;
        if let Some((number, result)) = &*latest
            && *number > earlier_count
        {
            return result.clone();
        }

        let number = self.begun_count.fetch_add(1, Ordering::SeqCst) + 1;
        let page = Box::pin(client.query(Query::rulebook())).await;
        let result = page.map_err(Problem::of_read).map(|page| State {
            sequence: page.sequence,
            rulebook_text: text_in(page).unwrap_or_default(),
        });
        *latest = Some((number, result.clone()));
        result
    }
}

impl Current {
    pub(crate) fn sequence(self) -> u64 {
        self.sequence
    }

    /// Returns whether the request has waited for as long as it may.
    pub(crate) fn is_overdue(self) -> bool {
        Instant::now() > self.deadline
    }

    /// Fails if `copy` has yet to list one of these spaces.
    fn require(self, copy: &LocalCopy, spaces: &[&str]) -> Result<(), Problem> {
        for name in spaces {
            let is_listed = copy.tables.get(*name).is_some_and(|table| table.is_loaded);
            let has_reached = is_listed && copy.cursor_for(name, 0) >= self.sequence;
            if copy.rulebook.named(name).is_some() && !has_reached {
                return Err(not_current(&format!("the desk is still loading '{name}'")));
            }
        }
        Ok(())
    }
}

impl Desk {
    /// Waits until the copy has all that the members have executed so far.
    pub(crate) async fn current(&self) -> Result<Current, Problem> {
        self.current_within(WAIT).await
    }

    /// Like [`Desk::current`], but gives up soon.
    pub(crate) async fn current_soon(&self) -> Result<Current, Problem> {
        self.current_within(BRIEF_WAIT).await
    }

    /// Returns the rulebook in effect. It waits for the copy only if that has another one.
    pub(crate) async fn current_rulebook(&self) -> Result<Arc<ActiveRulebook>, Problem> {
        let state = self.state_by(Instant::now() + WAIT).await?;
        if state.rulebook_text != self.mirror.rulebook().text {
            self.current().await?;
        }
        Ok(self.mirror.rulebook())
    }

    /// Returns the rulebook in effect if it has replaced the one that a request has `used`, and may
    /// therefore lift its `refusal`.
    pub(crate) async fn replacement_of(
        &self,
        used: &ActiveRulebook,
        refusal: &Problem,
    ) -> Result<Option<Arc<ActiveRulebook>>, Problem> {
        if refusal.code.is_inconclusive() {
            return Ok(None);
        }
        let current = self.current_rulebook().await?;
        Ok((current.text != used.text).then_some(current))
    }

    async fn state_by(&self, deadline: Instant) -> Result<State, Problem> {
        let read = self.mirror.shared_reads.confirmed_state(&self.client);
        let Ok(state) = timeout_at(deadline, read).await else {
            return Err(not_current(
                "too few members confirm that the desk is current",
            ));
        };
        state
    }

    async fn current_within(&self, wait: Duration) -> Result<Current, Problem> {
        let deadline = Instant::now() + wait;
        let sequence = self.state_by(deadline).await?.sequence;

        let arrival = self.mirror.until(|copy| copy.next_sequence >= sequence);
        if timeout_at(deadline, arrival).await.is_err() {
            return Err(not_current("the desk is behind the ledger"));
        }
        Ok(Current { sequence, deadline })
    }
}

impl Mirror {
    /// Waits until [`Mirror::read_current`] succeeds for these spaces, or the request is overdue.
    pub(crate) async fn await_spaces(&self, current: Current, spaces: &[&str]) {
        let load = self.until(|copy| current.require(copy, spaces).is_ok());
        timeout_at(current.deadline, load).await.ok();
    }

    /// Returns the copy, if it has the rows of these spaces.
    pub(crate) fn read_current(
        &self,
        current: Current,
        spaces: &[&str],
    ) -> Result<RwLockReadGuard<'_, LocalCopy>, Problem> {
        let copy = self.read();
        current.require(&copy, spaces)?;
        Ok(copy)
    }

    /// Returns whether the copy has all rows of the space of `key`.
    pub(crate) fn covers(&self, current: Current, key: &[u8]) -> bool {
        let copy = self.read();
        let name = copy.rulebook.name_for(key);
        let is_whole = copy.tables.get(name).is_some_and(|table| !table.is_cut());
        is_whole && current.require(&copy, &[name]).is_ok()
    }
}

pub(crate) fn not_current(reason: &str) -> Problem {
    Code::NotCurrent.because(format!("{reason}, so try again later"))
}
