//! Implements [`api::Host`] for a running member.
//!
//! The `api` module decodes HTTP requests and calls these methods, most of which delegate to the
//! neighbouring modules. Work that reads from disk runs on a blocking thread, so that it does not
//! stall the HTTP server.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use consortium_api::{self as api, Answer, Answers, Proving, Refusal, Wait};
use consortium_application::{Application, Reader};
use consortium_blocks::proof::Proof;
use consortium_blocks::{Chance, Genesis, Header, SignedGroup, Step};
use consortium_committee::{Height, ViewId};
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::store::proofs::{self, LookupError};
use consortium_replica::{Denied, Executed};
use tokio::task::JoinError;

use super::answers::{has_repeats, proved, transaction};
use super::block_readers::{BlockReaders, DRY_RUNS, PAGES, TRANSACTIONS};
use super::group_proof::Origin;
use super::readiness::{refuse_if_removed, status};
use super::signed_operations::{sign, sign_as};
use super::values::{certified, closed_problem, present_value, proved_keys, proved_value};
use super::{
    admission, former_keys, metrics, overlay, peer_warnings, queries, responses, retention,
};
use crate::handle::{Handle, Parts};
use crate::intake::pending_replies::{Promise, Refused, Response, Settlement};
use crate::intake::requests::is_small;

impl api::Host for Handle {
    fn about(&self) -> api::About {
        let genesis = &self.parts.who.genesis;
        api::About {
            chain: self.parts.who.chain,
            bounds: genesis.parameters.bounds(),
            signs_operations: self.parts.who.client.is_some(),
        }
    }

    fn genesis(&self) -> Option<&Genesis> {
        Some(&self.parts.who.genesis)
    }

    fn submit(&self, group: SignedGroup, wait: Wait) -> Answer<'_, api::DeferredAnswers> {
        Box::pin(async move {
            refuse_if_removed(&self.parts)?;
            if !is_small(&group) {
                admission::refuse_if_busy(&self.parts, &group.client)?;
            }

            if let Some(answers) = admission::refuse(self, &group).await? {
                return Ok(answers.into());
            }

            let Response { settlement, group } = self.submit_group(group, promise(wait)).await?;

            let origins = (0..).map(|index| Origin { group, index });
            let origins = origins.take(settlement.transactions.len()).collect();
            self.prove_results(origins, settlement, wait).await
        })
    }

    fn submit_bundle(
        &self,
        bundle: Vec<(u64, SignedGroup)>,
        at_once: usize,
        wait: Wait,
    ) -> Answer<'_, api::DeferredAnswers> {
        Box::pin(super::bundle::submit(self, bundle, at_once, wait))
    }

    fn submit_operation(&self, operation: api::Operation, wait: Wait) -> Answer<'_, Answers> {
        Box::pin(async move {
            let group = sign(&self.parts, &operation)?;
            let key = self.parts.who.client.as_ref();
            former_keys::submit(self, key, group, operation.id, wait).await
        })
    }

    fn submit_as<'a>(
        &'a self,
        key: &'a SecretKey,
        group: SignedGroup,
        id: Option<String>,
        wait: Wait,
    ) -> Answer<'a, Answers> {
        Box::pin(former_keys::submit(self, Some(key), group, id, wait))
    }

    fn sign_as(
        &self,
        name: &str,
        key: &SecretKey,
        operation: &api::Operation,
    ) -> Result<Option<SignedGroup>, Refusal> {
        sign_as(&self.parts, name, key, operation)
    }

    fn status(&self) -> Answer<'_, api::Status> {
        Box::pin(async move {
            let retained = match retention::recent(&self.parts) {
                Some(retained) => retained,
                // Nothing is cached before the first measurement.
                None => {
                    self.read(|parts| retention::retained(parts).map_err(not_found))
                        .await?
                }
            };
            Ok(status(&self.parts, retained))
        })
    }

    fn health(&self) -> Answer<'_, api::Health> {
        Box::pin(async move { Ok(super::problems::health(&self.parts)) })
    }

    fn clocks(&self) -> Option<api::Clocks> {
        peer_warnings::clocks(&*self.parts.net.upgrade()?)
    }

    fn first_block_time_us(&self) -> Option<u64> {
        retention::first_time_us(&self.parts)
    }

    fn chance(&self) -> Option<Chance> {
        self.parts.shared_status.chance()
    }

    fn suggested_group_size(&self, bytes_each: usize) -> Option<usize> {
        let cost = self.parts.shared_status.suggested_group_cost()?;
        Some(consortium_replica::transactions_within(cost, bytes_each))
    }

    fn not_listed(&self, client: &PublicKey) -> consortium_api::Problem {
        super::signers::not_listed(&self.parts, client)
    }

    fn warnings(&self) -> Vec<String> {
        super::problems::warnings(&self.parts)
    }

    fn block(&self, height: Height, page: api::Page) -> Answer<'_, api::Block> {
        self.read_in_turn(&PAGES, move |parts| responses::block(parts, height, page))
    }

    fn transaction(
        &self,
        client: PublicKey,
        sequence: u64,
        proving: Proving,
    ) -> Answer<'_, api::Transaction> {
        Box::pin(async move {
            let with_proof = proving != Proving::Nothing;
            let mut found = self.look_up(client, sequence, with_proof).await?;
            if proving == Proving::WithViews {
                self.add_views(&mut found.proof).await?;
            }
            Ok(found)
        })
    }

    fn value(&self, key: Bytes, proving: Proving) -> Answer<'_, api::Value> {
        if proving == Proving::Nothing {
            return self.read(move |parts| present_value(parts, &key));
        }

        Box::pin(async move {
            let mut value = certified(self, move |parts| proved_value(parts, &key)).await?;
            if proving == Proving::WithViews {
                self.add_views(&mut value.proof).await?;
            }
            Ok(value)
        })
    }

    fn proofs(&self, keys: Vec<Bytes>, with_views: bool) -> Answer<'_, api::StateProofs> {
        Box::pin(async move {
            let mut proofs = certified(self, move |parts| proved_keys(parts, &keys)).await?;
            if with_views {
                proofs.views = self.steps_to(&proofs.header).await?;
            }
            Ok(proofs)
        })
    }

    fn make_current(&self, read: api::CurrentRead) -> Answer<'_, Vec<String>> {
        let parts = &self.parts;
        let attestations = parts
            .current_reads
            .read(read, parts.net.upgrade(), &parts.to_replica);
        Box::pin(async move { Ok(attestations.await) })
    }

    fn records(&self, query: api::RecordsQuery) -> Answer<'_, api::Records> {
        Box::pin(async move {
            let with_views = query.with_views;
            let mut page = queries::page(self, query).await?;
            if with_views {
                self.add_views(&mut page.proof).await?;
            }
            Ok(page)
        })
    }

    fn queries(&self, queries: Vec<Bytes>, with_views: bool) -> Answer<'_, api::StateProofs> {
        Box::pin(async move {
            let mut proofs = queries::proofs_of(self, queries).await?;
            if with_views {
                proofs.views = self.steps_to(&proofs.header).await?;
            }
            Ok(proofs)
        })
    }

    fn closed(&self, key: Bytes) -> Answer<'_, Option<api::Problem>> {
        self.read(move |parts| Ok(closed_problem(parts, &key)))
    }

    fn application_and_state(&self) -> Option<(&dyn Application, Arc<dyn Reader>)> {
        Some((&*self.parts.application, self.parts.latest.get()))
    }

    fn plain_text_problem(&self, request: &api::DryRunRequest) -> Option<api::Problem> {
        admission::dry_run_problem(&self.parts, request)
    }

    fn dry_runs(
        &self,
        requests: Vec<api::DryRunRequest>,
    ) -> Answer<'_, Vec<Result<api::DryRun, Refusal>>> {
        Box::pin(async move {
            let requests = Arc::new(requests);
            let mut results = Vec::new();
            while results.len() < requests.len() {
                let all = Arc::clone(&requests);
                let first = results.len();
                let turn = self.read_in_turn(&DRY_RUNS, move |parts| {
                    Ok(super::dry_run::one_turn(parts, &all[first..]))
                });
                results.extend(turn.await?);
            }
            Ok(results)
        })
    }

    fn events(&self, from: u64, filter: api::EventFilter) -> Answer<'_, api::Events> {
        let parts = Arc::clone(&self.parts);
        self.read(move |_| match retention::pruned_event(&parts, from) {
            Some(pruned) => Err(pruned),
            None => Ok(super::events::events(parts, from, filter)),
        })
    }

    fn event_proof(&self, sequences: Vec<u64>) -> Answer<'_, api::EventProof> {
        Box::pin(super::event_proof::prove(self, sequences))
    }

    fn forgettable(&self) -> &dyn api::ForgettableHost {
        self
    }

    fn membership(&self, history: bool) -> Answer<'_, api::Membership> {
        let membership = responses::membership(&self.parts, history);
        Box::pin(async move { Ok(membership) })
    }

    fn ballots(&self, history: bool) -> Answer<'_, api::Ballots> {
        self.read_in_turn(&PAGES, move |parts| {
            Ok(super::audit::ballots(parts, history))
        })
    }

    fn signers(&self, among: Option<Vec<String>>) -> Answer<'_, api::Signers> {
        self.read(move |parts| match among {
            Some(names) => Ok(super::signers::among(parts, &names)),
            None => Ok(super::signers::named(parts)),
        })
    }

    fn former_keys(&self, client: PublicKey) -> Answer<'_, api::FormerKeys> {
        Box::pin(former_keys::of(self, client))
    }

    fn used_ids(&self, ids: Vec<api::IdOfKey>) -> Answer<'_, Vec<bool>> {
        Box::pin(former_keys::used(self, ids))
    }

    fn directory(&self) -> Answer<'_, api::statements::Directory> {
        self.read(|parts| Ok(parts.directory.list()))
    }

    fn add_grant(&self, grant: String) -> Answer<'_, ()> {
        self.read(move |parts| parts.directory.add(&grant))
    }

    fn upgrade(&self) -> Answer<'_, api::UpgradeStatus> {
        self.read(|parts| Ok(super::upgrade::status(parts)))
    }

    fn usage(&self) -> api::Usage {
        let mut usage = super::usage::usage(&self.parts);
        let (height, register) = self.parts.shared_status.register();
        usage.share_ballots = super::ballots::of_shares(&register, height);
        usage
    }

    fn replication(&self) -> Answer<'_, api::Replication> {
        self.read(|parts| Ok(crate::jobs::replication::response(&parts.dir)))
    }

    fn report_job(&self, signed: api::SignedJobReport) -> Answer<'_, ()> {
        self.read(move |parts| super::jobs::accept(parts, &signed))
    }

    fn overlay(&self) -> Answer<'_, api::OverlayStatus> {
        Box::pin(std::future::ready(Ok(overlay::status(&self.parts))))
    }

    fn user_events(&self, from: u64) -> api::UserEvents {
        overlay::events(&self.parts, from)
    }

    fn send_user_event(&self, order: &api::UserEventOrder) -> Result<(), Refusal> {
        overlay::send(&self.parts, order)
    }

    fn views(&self, from: ViewId, limit: u32) -> Answer<'_, api::Views> {
        self.read(move |parts| responses::views(parts, from, limit).map_err(not_found))
    }

    fn checkpoints(&self) -> Answer<'_, api::Checkpoints> {
        self.read(retention::checkpoints)
    }

    fn checkpoint(&self, height: Height, page: api::Page) -> Answer<'_, api::Snapshot> {
        self.read(move |parts| retention::checkpoint(parts, height, page))
    }

    fn faults(&self, page: api::Page) -> Answer<'_, api::Faults> {
        let faults = responses::faults(&self.parts, page);
        Box::pin(async move { Ok(faults) })
    }

    fn answered(&self, status: u16) {
        let class = usize::from(status / 100).saturating_sub(1);
        if let Some(counter) = self.parts.counts.answered.get(class) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn metrics(&self) -> String {
        metrics::scrape(&self.parts)
    }

    fn confirm(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            let confirmed = self.parts.current_reads.confirm().await;
            confirmed.map_err(|reason| Refusal::NotCurrent { reason })
        })
    }

    fn ready(&self) -> Answer<'_, Vec<api::ReadyCheck>> {
        Box::pin(async move {
            self.parts.current_reads.probe().await;
            Ok(super::problems::ready_checks(&self.parts))
        })
    }
}

impl Handle {
    /// Builds the response to a submission, with one proof for all of its results.
    pub(super) async fn prove_results(
        &self,
        origins: Vec<Origin>,
        settlement: Settlement,
        wait: Wait,
    ) -> Result<api::DeferredAnswers, Refusal> {
        if has_repeats(&settlement) {
            let handle = self.clone();
            let read = move |_: &Parts| Ok(proved(&handle, &origins, settlement, wait));
            return self.read_in_turn(&TRANSACTIONS, read).await;
        }
        Ok(proved(self, &origins, settlement, wait))
    }

    /// Returns a transaction's result, with a proof without the view chain if `with_proof` is set.
    async fn look_up(
        &self,
        client: PublicKey,
        sequence: u64,
        with_proof: bool,
    ) -> Result<api::Transaction, Refusal> {
        let executed = match self.recall(client, sequence).await? {
            Some(executed) => executed,
            None => self.look_up_id(client, sequence).await?,
        };

        let read = move |parts: &Parts| transaction(parts, client, sequence, &executed, with_proof);
        if with_proof {
            self.read_in_turn(&TRANSACTIONS, read).await
        } else {
            self.read(read).await
        }
    }

    /// Returns the result of a transaction of which the ledger remembers only the id.
    async fn look_up_id(&self, client: PublicKey, sequence: u64) -> Result<Executed, Refusal> {
        let what = format!("transaction {sequence} of {client}");
        let height = self.ask_ledger(move |ledger| ledger.height_of_id(&(client, sequence)));
        let Some(height) = height.await? else {
            return Err(Refusal::NotFound { what });
        };

        // With `NotFound`, a client would conclude that the transaction has not executed.
        if height == Height(0) {
            return Err(Refusal::Pruned {
                what: format!("{what}, which executed before the ledger was restored,"),
                lowest: "block 0 of this ledger".into(),
            });
        }

        let read = move |parts: &Parts| {
            let first = super::late_retries::first_result(parts, &(client, sequence), height);
            first.map_err(|error| retention::missing(parts, &what, height, error))
        };
        self.read_in_turn(&TRANSACTIONS, read).await
    }

    /// Adds the view chain to `proof`, if there is one.
    async fn add_views(&self, proof: &mut Option<Proof>) -> Result<(), Refusal> {
        if let Some(proof) = proof {
            *proof.views_mut() = self.steps_to(proof.header()).await?;
        }
        Ok(())
    }

    /// Returns the view chain up to the view of `header`.
    async fn steps_to(&self, header: &Header) -> Result<Vec<Step>, Refusal> {
        if header.view == ViewId(0) {
            return Ok(Vec::new());
        }

        let header = header.clone();
        let steps = self.read(move |parts| proofs::steps(&parts.index, &header).map_err(not_found));
        // With `NotFound`, a client could conclude that its transaction has not executed.
        steps.await?.ok_or_else(|| Refusal::Malformed {
            reason: "this ledger has had too many committee changes for one proof. Add \
                     views=false and read them from GET /v1/views"
                .into(),
        })
    }

    /// Like [`Handle::read`], but waits for its turn in `queue`.
    pub(super) fn read_in_turn<T: Send + 'static>(
        &self,
        queue: &'static BlockReaders,
        read: impl FnOnce(&Parts) -> Result<T, Refusal> + Send + 'static,
    ) -> Answer<'_, T> {
        let parts = Arc::clone(&self.parts);
        Box::pin(async move { queue.run(move || read(&parts)).await.map_err(interrupted)? })
    }

    /// Runs the closure `read` on a blocking thread, because it may read from disk.
    pub(crate) fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Parts) -> Result<T, Refusal> + Send + 'static,
    ) -> Answer<'_, T> {
        let parts = Arc::clone(&self.parts);
        Box::pin(async move {
            let result = tokio::task::spawn_blocking(move || read(&parts)).await;
            result.map_err(interrupted)?
        })
    }
}

fn interrupted(_: JoinError) -> Refusal {
    let reason = "a read from disk was interrupted".into();
    Refusal::Failed { reason }
}

/// Converts the API's persistence level to the replica's.
pub(super) fn promise(wait: Wait) -> Promise {
    match wait {
        Wait::Ordered => Promise::Ordered,
        Wait::Executed => Promise::Executed,
        Wait::Durable => Promise::Durable,
    }
}

impl From<Refused> for Refusal {
    fn from(refused: Refused) -> Self {
        let text = refused.to_string();
        match refused {
            Refused::Group(_) => Refusal::Malformed { reason: text },
            Refused::Operation { .. } => Refusal::Invalid { reason: text },
            Refused::BadSignature => Refusal::BadSignature,
            Refused::Denied(Denied::Busy { retry_after_ms }) => Refusal::Busy { retry_after_ms },
            Refused::Denied(Denied::Expired { .. }) => Refusal::Expired { reason: text },
            Refused::Denied(Denied::NotListed) => Refusal::NotListed,
            Refused::Denied(Denied::NotReady { state }) => Refusal::NotReady {
                state: state.into(),
            },
            Refused::Ending => Refusal::NotReady {
                state: "ending".into(),
            },
        }
    }
}

/// Converts a failed lookup to an API error. A storage error is logged, and its details are not
/// sent to the client.
pub(crate) fn not_found(error: impl Into<LookupError>) -> Refusal {
    match error.into() {
        LookupError::Absent { what } => Refusal::NotFound { what },
        LookupError::Index(error) => {
            tracing::error!(%error, "the disk cannot be read");
            let reason = "the disk cannot be read".into();
            Refusal::Failed { reason }
        }
    }
}
