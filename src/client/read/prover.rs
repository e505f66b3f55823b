//! Fetches proofs without the view chain, and fills in the steps that the client has verified.
//!
//! The view chain grows with the ledger's age, so the client asks members to leave it out. If a
//! proof is from a view that the client does not know yet, the same member must supply the missing
//! steps within the time of its request. A member that lies about its view therefore delays only
//! its own response. The rest of each proof is left for the caller to verify.

use std::sync::Arc;
use std::time::Duration;

use consortium_api::StateProofs;
use consortium_blocks::proof::Proof;
use consortium_blocks::{Header, Step};
use consortium_committee::ViewId;
use consortium_crypto::PublicKey;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout, timeout_at};

use crate::connect::challenge::{Attested, Challenge};
use crate::connect::member_api::value_path;
use crate::connect::views::reach;
use crate::error::malformed;
use crate::verify::attestations::claims_end_of_view;
use crate::verify::known_views::Goal;
use crate::{Api, AskError, Asked, HttpTransport, Members, Transport, TrustRoot};

/// The number of steps that are verified without a pause, which is as many as a page has.
const STEPS_AT_ONCE: usize = 100;

/// One request for a proof of the state.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub(crate) member: usize,
    pub(crate) limit: Duration,
    pub(crate) challenge: Option<Challenge>,
}

impl Request {
    /// Returns a request whose answer need not be current.
    pub fn plain(member: usize, limit: Duration) -> Self {
        Self {
            member,
            limit,
            challenge: None,
        }
    }
}

/// Requests proofs from the members of one ledger.
pub struct Prover {
    /// A transport that asks for short proofs, if that is possible.
    pub(crate) transport: Arc<dyn Transport>,
    /// The root of trust that verifies the proofs.
    pub rules: TrustRoot,
}

impl Prover {
    pub(crate) fn new(transport: Arc<dyn Transport>, rules: TrustRoot) -> Self {
        // Without a genesis file there are no verified steps with which to complete a proof.
        let needs_steps = !rules.is_checked() && !rules.has_short_proofs();
        let transport = match transport.with_short_proofs() {
            Some(short) if !needs_steps => short,
            Some(_) | None => transport,
        };
        Self { transport, rules }
    }

    pub(crate) fn of(apis: &[Api], rules: TrustRoot) -> Self {
        Self::new(Arc::new(HttpTransport(apis.to_vec())), rules)
    }

    /// Returns a prover for proofs that no caller gets to see.
    pub fn short(&self) -> Self {
        let rules = self.rules.clone().with_short_proofs();
        Self::new(Arc::clone(&self.transport), rules)
    }

    /// Requests the proof of the value of `key`.
    pub(crate) async fn value(
        &self,
        request: Request,
        key: &[u8],
    ) -> Result<Attested<Option<Proof>>, AskError> {
        let start = Instant::now();
        let plain = || {
            self.transport
                .value(request.member, key, true, request.limit)
        };
        let value = self.send(request, &value_path(key, true), plain).await?;
        self.attested_proof(request, value.try_map(|value| Ok(value.proof))?, start)
            .await
    }

    /// Requests the proof of the query in `path`.
    pub async fn records(
        &self,
        request: Request,
        path: &str,
    ) -> Result<Attested<Option<Proof>>, AskError> {
        let start = Instant::now();
        let plain = || self.transport.records(request.member, path, request.limit);
        let records = self.send(request, path, plain).await?;
        self.attested_proof(request, records.try_map(|page| Ok(page.proof))?, start)
            .await
    }

    /// Requests the proof of the transaction with the given client and sequence.
    pub(crate) async fn transaction(
        &self,
        member: usize,
        name: (PublicKey, u64),
        limit: Duration,
    ) -> Result<Option<Proof>, AskError> {
        let start = Instant::now();
        let found = self.transport.transaction(member, name, limit).await?;
        self.filled(member, found.proof, start, limit).await
    }

    /// Requests the proofs at `path`, or calls `plain` if the request cannot have a challenge.
    pub async fn state_proofs<'a>(
        &self,
        request: Request,
        path: &str,
        plain: impl FnOnce() -> Asked<'a, StateProofs>,
    ) -> Result<Attested<StateProofs>, AskError> {
        let Request { member, limit, .. } = request;
        let start = Instant::now();
        let mut proofs = self.send(request, path, plain).await?;

        let sent = std::mem::take(&mut proofs.answer.views);
        let header = &proofs.answer.header;
        let steps = self.steps(member, header, sent, start, limit).await?;
        self.learn_next_view(request, header, &proofs.attestations, start)
            .await;
        proofs.answer.views = steps;
        Ok(proofs)
    }

    /// Requests `path` with the challenge of `request`. Calls `plain` instead if there is no
    /// challenge, or if the transport cannot send one.
    async fn send<'a, T: DeserializeOwned>(
        &self,
        request: Request,
        path: &str,
        plain: impl FnOnce() -> Asked<'a, T>,
    ) -> Result<Attested<T>, AskError> {
        let api = self.transport.attesting_api(request.member);
        match api.zip(request.challenge) {
            Some((api, challenge)) => {
                Box::pin(api.get_attested(path, challenge, request.limit)).await
            }
            None => plain().await.map(Attested::without_attestations),
        }
    }

    async fn attested_proof(
        &self,
        request: Request,
        mut found: Attested<Option<Proof>>,
        start: Instant,
    ) -> Result<Attested<Option<Proof>>, AskError> {
        let filled = self.filled(request.member, found.answer, start, request.limit);
        found.answer = filled.await?;
        if let Some(proof) = &found.answer {
            self.learn_next_view(request, proof.header(), &found.attestations, start)
                .await;
        }
        Ok(found)
    }

    /// Fetches the next view if `attestations` say that `header` has opened it, because they count
    /// only in that view. If the member cannot prove it, they do not count.
    async fn learn_next_view(
        &self,
        request: Request,
        header: &Header,
        attestations: &[String],
        start: Instant,
    ) {
        let next = header.view.next();
        if self.rules.is_behind(next) && claims_end_of_view(attestations, header) {
            let goal = Goal::View(next);
            let reached = reach(&self.rules, &*self.transport, request.member, goal);
            let left = request.limit.saturating_sub(start.elapsed());
            let _unproved = timeout(left, Box::pin(reached)).await;
        }
    }

    async fn filled(
        &self,
        member: usize,
        mut proof: Option<Proof>,
        start: Instant,
        limit: Duration,
    ) -> Result<Option<Proof>, AskError> {
        if let Some(proof) = &mut proof {
            let sent = std::mem::take(proof.views_mut());
            let steps = self.steps(member, proof.header(), sent, start, limit);
            *proof.views_mut() = steps.await?;
        }
        Ok(proof)
    }

    /// Returns the verified steps for a proof with `header`. `sent` are the steps that came with
    /// the proof, as they do through a transport that cannot ask for short ones.
    #[crate::compiled_once]
    async fn steps(
        &self,
        member: usize,
        header: &Header,
        sent: Vec<Step>,
        start: Instant,
        limit: Duration,
    ) -> Result<Vec<Step>, AskError> {
        // The caller rejects a proof of another ledger with a better explanation.
        if !self.rules.is_checked() || header.chain != *self.rules.chain() {
            return Ok(sent);
        }

        let goal = self.rules.goal(header.view);
        let reached = async {
            let needed =
                usize::try_from(header.view.0).map_or(sent.len(), |view| view.min(sent.len()));
            // Verifying holds a lock that all requests share, so let them run in between.
            let firsts = (1..).step_by(STEPS_AT_ONCE).map(ViewId);
            for (steps, first) in sent[..needed].chunks(STEPS_AT_ONCE).zip(firsts) {
                if first > ViewId(1) {
                    tokio::task::yield_now().await;
                }
                self.rules.add_steps(goal, first, steps)?;
            }
            reach(&self.rules, &*self.transport, member, goal).await
        };

        match start.checked_add(limit) {
            Some(end) => timeout_at(end, reached).await.or(Err(AskError::Silent))??,
            None => reached.await?,
        }

        let steps = self.rules.steps(goal);
        steps.ok_or_else(|| malformed("the committee of its proof is not known"))
    }
}

impl Members {
    /// Turns a [short proof](TrustRoot::with_short_proofs) into one that can be verified offline.
    /// This fetches the committee changes since genesis that `rules` does not have yet.
    ///
    /// # Errors
    ///
    /// Fails like [`Members::ask`], and with [`AskError::Malformed`] if steps are missing and
    /// `rules` has no genesis file.
    pub async fn complete(&self, proof: &mut Proof, rules: &TrustRoot) -> Result<(), AskError> {
        let view = proof.header().view;
        if proof.views().len() as u64 == view.0 {
            return Ok(());
        }

        let members = self.current();
        let goal = Goal::ChainTo(view);
        let transport = &HttpTransport(members.apis.to_vec());
        let fetch = |member, _| reach(rules, transport, member, goal);
        members.hedge.first(self.limit, fetch).await?;

        let none = || malformed("completing a proof needs the genesis file");
        *proof.views_mut() = rules.steps(goal).ok_or_else(none)?;
        Ok(())
    }

    /// Requests the proof of a transaction, and returns the first one that is valid and for which
    /// `is_wanted` is true.
    pub async fn transaction_proof(
        &self,
        name: (PublicKey, u64),
        rules: &TrustRoot,
        is_wanted: impl Fn(crate::Shown) -> bool,
    ) -> Result<Proof, AskError> {
        let members = self.current();
        let prover = &Prover::of(&members.apis, rules.clone());
        let is_wanted = &is_wanted;
        let prove = |member, limit| async move {
            let proof = prover.transaction(member, name, limit).await?;
            let proof = proof.filter(|proof| rules.check_proof(proof).is_ok_and(is_wanted));
            proof.ok_or_else(|| malformed("it does not prove this transaction"))
        };

        let (_, proof) = members.hedge.first(self.limit, prove).await?;
        Ok(proof)
    }
}
