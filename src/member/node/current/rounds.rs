//! Has a quorum confirm this member's state, for the reads whose callers count no attestations.
//!
//! In a *round*, the member collects attestations of a nonce of its own, as it does for a relayed
//! read. If a quorum's attestations count, its state has every write that was durable when the
//! round began. A round therefore serves all reads that arrived before it began, and no others.
//!
//! A member that is not confirmed keeps trying without any read, because its health report and its
//! background work depend on the result. One that is confirmed and has no reason for doubt is idle.
//!
//! Invariants:
//! - Only one round runs at a time, however many reads wait. Enforced by `run_rounds`.
//! - A read never relies on a round that began before it. Tested by
//!   `a_member_is_confirmed_only_with_a_quorum_and_shares_its_rounds`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use consortium_crypto::Digest;
use consortium_datadir::keys;
use consortium_host::current_reads::{Attesting, Decision};
use consortium_net::Net;
use tokio::time::{sleep, sleep_until};

use super::CurrentReads;
use super::tally::Outlook;
use crate::status::confirmation::Confirmation;
use crate::threads::lock;
use crate::threads::messages::ToReplica;
use crate::threads::wakeup::WakingSender;

/// The longest round. It exceeds the time for which a peer waits before it declines, and leaves an
/// observer time for its next poll.
const ROUND_MAX: Duration = Duration::from_secs(3);
/// The pause after a round has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a read waits although the last round has failed. This hides a change of view, in which
/// some members cannot attest for a moment.
const READ_PATIENCE: Duration = Duration::from_millis(500);
/// How often an idle member checks whether the ledger has left it behind.
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// A probe of `/readyz` accepts a round of this age. Anybody may probe, and can therefore cause
/// only one round in this time.
const PROBE_AGE_MAX: Duration = Duration::from_secs(1);

impl CurrentReads {
    /// Waits until this member's state has every write that is durable now. Fails with the reason
    /// if no quorum confirms that.
    pub(crate) async fn confirm(&self) -> Result<(), String> {
        // Waiting cannot help, and a client would take the delay for a member that may yet answer.
        if let Some(removal) = self.status.removal() {
            return Err(format!("it was {removal}"));
        }

        let now = Instant::now();
        self.confirm_since(now, now + READ_PATIENCE).await
    }

    /// Waits until the status has the result of a recent round.
    pub(crate) async fn probe(&self) {
        let now = Instant::now();
        let since = now.checked_sub(PROBE_AGE_MAX).unwrap_or(now);
        self.confirm_since(since, now).await.ok();
    }

    /// Waits for a successful round that began after `since`. From the time `patience`, it fails as
    /// soon as the last round has failed.
    async fn confirm_since(&self, since: Instant, patience: Instant) -> Result<(), String> {
        let mut confirmations = self.status.confirmation();
        loop {
            let is_patient = Instant::now() < patience;
            match &*confirmations.borrow_and_update() {
                Confirmation::Confirmed { began } if *began > since => return Ok(()),
                Confirmation::Failed { reason } if !is_patient => return Err(reason.clone()),
                Confirmation::Confirmed { .. } | Confirmation::Failed { .. } => {}
            }

            self.request_round(since);
            tokio::select! {
                Ok(()) = confirmations.changed() => {}
                () = sleep_until(patience.into()), if is_patient => {}
            }
        }
    }

    fn request_round(&self, since: Instant) {
        let mut wanted = lock(&self.round_wanted_since);
        *wanted = Some(since).max(*wanted);
        self.round_requested.notify_one();
    }

    /// Runs one round after another, whenever one is needed.
    pub(super) async fn run_rounds(&self, net: &Arc<Net>, to_replica: &WakingSender<ToReplica>) {
        loop {
            let began = Instant::now();
            let result = self.round(net, to_replica).await;
            self.counts.shared.count(result.is_ok());

            match result {
                Ok(()) => {
                    let confirmed = Confirmation::Confirmed { began };
                    self.status.set_confirmation(confirmed);
                    self.until_needed(began).await;
                }
                Err(reason) => {
                    let failed = Confirmation::Failed { reason };
                    self.status.set_confirmation(failed);
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Waits until the successful round that `began` then is no longer enough.
    async fn until_needed(&self, began: Instant) {
        while *lock(&self.round_wanted_since) < Some(began) {
            tokio::select! {
                () = self.round_requested.notified() => {}
                () = sleep(WATCH_PAUSE) => {
                    if self.status.seems_left_behind() {
                        return;
                    }
                }
            }
        }
    }

    async fn round(
        &self,
        net: &Arc<Net>,
        to_replica: &WakingSender<ToReplica>,
    ) -> Result<(), String> {
        // After a fork or a divergence, our state may be wrong whatever the others attest.
        if let Some(reason) = self.status.halted() {
            return Err(reason);
        }
        if let Some(removal) = self.status.removal() {
            return Err(format!("it was {removal}"));
        }

        let deadline = Instant::now() + ROUND_MAX;
        let nonce = Digest(keys::entropy().map_err(|error| error.to_string())?);
        let mut relay = self.open_relay(nonce, Arc::clone(net), to_replica);
        let mut positions = self.status.position();

        let mut attesting = Attesting::default();
        let mut own = Decision::Wait;
        let mut has_requested_blocks = false;
        while Instant::now() < deadline {
            let position = *positions.borrow_and_update();
            if own == Decision::Wait {
                own = attesting.poll(position.signed);
            }
            match relay.advance(&self.status, &position, own) {
                Outlook::Quorum => return Ok(()),
                Outlook::Impossible => break,
                Outlook::Possible => {}
            }

            // A member that does not vote might otherwise get the blocks only with its next poll.
            if own == Decision::Decline
                && !has_requested_blocks
                && let Some(peer) = relay.peer_ahead(&position)
            {
                has_requested_blocks = to_replica.try_send(ToReplica::RequestBlocks(peer)).is_ok();
            }

            tokio::select! {
                Ok(()) = positions.changed() => {}
                () = relay.changed() => {}
                () = sleep_until(deadline.into()) => {}
            }
        }

        let unconfirmed = || "no quorum of the members has confirmed its state".into();
        Err(self.status.overtaken().unwrap_or_else(unconfirmed))
    }
}
