//! Verified queries and atomic transactions for the `records` application (see
//! `docs/use/records.md`).
//!
//! The client computes each page from its proof and checks that the proof is for the query that it
//! sent. All pages of one listing show the same state.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{CLOSED_CODE, Submitted};
use consortium_application::records::{
    Answer, LIMIT, LIMIT_MAX, Moment, Operation, Query, Range, Transaction, check_answer,
};
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};

use super::closed::{closing_query, current_since_us, frozen_page};
use super::freshness::{Proved, State};
use super::prover::Prover;
use crate::error::{invalid, malformed, unproved};
use crate::{AskError, Client, ClientError, Members, TrustRoot};

/// One page of a query's result, with the proof that it was computed from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The query that this page answers.
    pub query: Query,
    /// The items, and the start of the next page.
    pub answer: Answer,
    /// The height of the certified state that was read.
    pub height: Height,
    /// The time of the block at that height, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The sequence number of the first event after the state that was read. To keep a listing up
    /// to date, follow the events from the first page's `sequence`.
    pub sequence: u64,
    /// The proof, which anyone who has the genesis file can verify offline, unless
    /// [short proofs](TrustRoot::with_short_proofs) were asked for.
    pub proof: Proof,
    /// The age of the state if it may be out of date, see
    /// [`CertifiedValue::stale_for`](crate::CertifiedValue::stale_for).
    pub stale_for: Option<Duration>,
}

impl Page {
    /// Computes the page that `proof` proves. The certificate is verified only if `rules` has a
    /// genesis file.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unproved`] if the proof is invalid or is not the proof of a query.
    pub fn of(proof: Proof, rules: &TrustRoot) -> Result<Self, ClientError> {
        let state = match &proof {
            Proof::State(state) if state.key.is_empty() => state,
            Proof::State(_) | Proof::Transaction(_) => {
                return Err(unproved("the response is not the proof of a query"));
            }
        };

        let header = &state.header;
        let root = if rules.is_checked() {
            rules.certified_root(state)?
        } else {
            header.state.unwrap_or_default()
        };
        let (query, answer) = check_answer(&root, &state.map).map_err(unproved)?;

        if query.height() > Some(header.height.0) {
            return Err(unproved(
                "the query's height is above the proved state's height",
            ));
        }

        Ok(Self {
            query,
            answer,
            height: header.height,
            time_us: header.timestamp_us,
            sequence: header.receipts.size,
            proof,
            stale_for: None,
        })
    }

    /// Verifies a member's response to `request`, and returns its page.
    fn from_response(
        proof: Option<Proof>,
        request: &PageRequest,
        rules: &TrustRoot,
    ) -> Result<Self, AskError> {
        let proof = proof.ok_or_else(|| malformed("it contains no proof"))?;
        let page = Self::of(proof, rules).map_err(malformed)?;

        let is_asked =
            page.query == request.query && request.state.is_none_or(|height| height == page.height);
        if !is_asked {
            return Err(malformed(
                "the member responded, but its proof does not match the request",
            ));
        }
        Ok(page)
    }

    /// Returns two requests for the next page. The first reads the same state as this page. The
    /// second is a fallback for when no member still has that state. It reads a newer state, and
    /// uses each key's history to find the key's value at this page's height.
    fn after(&self) -> Option<[PageRequest; 2]> {
        let query = self.query.after(&self.answer)?;

        let mut later = query.clone();
        if let Query::List(_, at) | Query::Diff(_, _, at) = &mut later {
            let is_ahead = |at: &Moment| matches!(at, Moment::Time(time) if *time > self.time_us);
            let fixed = at.filter(|at| !is_ahead(at));
            *at = fixed.or(Some(Moment::Height(self.height.0)));
        }

        let state = Some(self.height);
        Some([PageRequest { query, state }, PageRequest::newest(later)])
    }
}

impl Proved for Page {
    fn proof(&self) -> &Proof {
        &self.proof
    }

    fn set_stale_for(&mut self, age: Duration) {
        self.stale_for = Some(age);
    }
}

/// A query, and the height of the state to read. `None` selects the newest state.
struct PageRequest {
    query: Query,
    state: Option<Height>,
}

impl PageRequest {
    fn newest(query: Query) -> Self {
        Self { query, state: None }
    }

    /// Returns the request for the closing in which this one starts.
    fn for_closing(&self) -> Option<Self> {
        closing_query(&self.query).map(Self::newest)
    }

    fn current_since_us(&self, closings: &Page) -> Option<u64> {
        current_since_us(&self.query, self.state.is_some(), closings)
    }

    /// Returns which state to read: the height that the request specifies, or else the newest
    /// state. `known` is the greatest height that the client has seen.
    fn state(&self, known: Height) -> State {
        match self.state {
            Some(_) => State::Pinned,
            None => State::Newest(known),
        }
    }

    /// Returns the URL path and query string of the request.
    fn path(&self) -> String {
        let (name, mut parameters) = self.query.to_parameters();
        parameters.extend(self.state.map(|height| ("state", height.to_string())));
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        let query = query.extend_pairs(parameters).finish();
        format!("/v1/{name}?certified=true&{query}")
    }
}

impl Prover {
    /// Requests a page from one member, and verifies it.
    async fn page(
        &self,
        member: usize,
        request: &PageRequest,
        limit: Duration,
    ) -> Result<Page, AskError> {
        let proof = self.records(member, &request.path(), limit).await?;
        Page::from_response(proof, request, &self.rules)
    }
}

impl Members {
    /// Runs `query` on f + 1 members, and returns the verified page with the newest state.
    ///
    /// # Errors
    ///
    /// Fails if no member responds, and with [`AskError::Malformed`] if no proof is valid.
    pub async fn query(&self, query: Query, rules: &TrustRoot) -> Result<Page, AskError> {
        self.query_since(Height(0), query, rules).await
    }

    /// Like [`Members::query`], but asks all members if the newest answer is below the height
    /// `known`.
    pub(crate) async fn query_since(
        &self,
        known: Height,
        query: Query,
        rules: &TrustRoot,
    ) -> Result<Page, AskError> {
        self.page(known, &PageRequest::newest(query), rules).await
    }

    /// Returns the page after `page`, like [`Client::next_page`].
    ///
    /// # Errors
    ///
    /// Fails like [`Members::query`].
    pub async fn next_page(
        &self,
        page: &Page,
        rules: &TrustRoot,
    ) -> Result<Option<Page>, AskError> {
        let Some([pinned, later]) = page.after() else {
            return Ok(None);
        };
        match self.page(Height(0), &pinned, rules).await {
            Ok(next) => Ok(Some(next)),
            Err(_) => self.page(page.height, &later, rules).await.map(Some),
        }
    }

    async fn page(
        &self,
        known: Height,
        request: &PageRequest,
        rules: &TrustRoot,
    ) -> Result<Page, AskError> {
        let members = self.current();
        let prover = &Prover::of(&members.apis, rules.clone());
        let prove = |member, limit| prover.page(member, request, limit);
        let found = members
            .read(rules.faults(), request.state(known), prove)
            .await;

        if !found
            .as_ref()
            .is_err_and(|error| error.has_code(CLOSED_CODE))
        {
            return found;
        }
        let Some(asked) = &request.for_closing() else {
            return found;
        };

        let prove_closing = |member, limit| prover.page(member, asked, limit);
        let closings = members.read(rules.faults(), asked.state(known), prove_closing);
        let closings = closings.await.ok();
        let Some(since_us) = closings.and_then(|page| request.current_since_us(&page)) else {
            return found;
        };
        frozen_page(since_us, &members.hedge, self.limit, prove)
            .await
            .map_or(found, Ok)
    }
}

impl Client {
    /// Returns the first page of the entries whose keys begin with `prefix`. The proof also shows
    /// that no entry was left out.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn list(&self, prefix: impl Into<Bytes>) -> Result<Page, ClientError> {
        self.query(Query::List(Range::of(prefix), None)).await
    }

    /// Returns the first page of the versions of `key`, newest first.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn history(&self, key: impl Into<Bytes>) -> Result<Page, ClientError> {
        let query = Query::History {
            key: key.into(),
            from: None,
            limit: LIMIT,
        };
        self.query(query).await
    }

    /// Returns the business rules that the space with exactly this prefix has now, or had `at` an
    /// earlier point, in [`Answer::rules`].
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn space_rules(
        &self,
        prefix: impl Into<Bytes>,
        at: Option<Moment>,
    ) -> Result<Page, ClientError> {
        self.query(Query::Rules(prefix.into(), at)).await
    }

    /// Returns one version of `key` (by default the newest) with its signers, its space, and the
    /// business rules that it had to satisfy.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn provenance(
        &self,
        key: impl Into<Bytes>,
        version: Option<u64>,
    ) -> Result<Page, ClientError> {
        let key = key.into();
        self.query(Query::Provenance { key, version }).await
    }

    /// Returns the confidential space that contains `key`, and the first page of the grants of
    /// `reader`. The members see `key`, so pass the prefix if the space hides its names.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn confidential_space(
        &self,
        key: impl Into<Bytes>,
        reader: Option<PublicKey>,
    ) -> Result<Page, ClientError> {
        let query = Query::Confidential {
            key: key.into(),
            reader,
            from: 0,
            limit: LIMIT_MAX,
        };
        self.query(query).await
    }

    /// Returns the reading keys that have been announced for 1 to 32 signing keys.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn reading_keys(&self, keys: Vec<PublicKey>) -> Result<Page, ClientError> {
        self.query(Query::ReadingKeys(keys)).await
    }

    /// Returns the agreement with this id, if there is one, in [`Answer::agreements`].
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn agreement(&self, id: Digest) -> Result<Page, ClientError> {
        self.query(Query::Agreement(id)).await
    }

    /// Returns the first page of the open agreements in which `member` or one of its clients is a
    /// party or the proposer.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn agreements(&self, member: impl Into<String>) -> Result<Page, ClientError> {
        let query = Query::Agreements {
            member: member.into(),
            from: Bytes::new(),
            limit: LIMIT,
        };
        self.query(query).await
    }

    /// Runs `query` and returns its first page, with the same freshness as [`Client::get`].
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn query(&self, query: Query) -> Result<Page, ClientError> {
        self.page(&PageRequest::newest(query)).await
    }

    /// Returns the page after `page` from the same state, or `None` after the last page.
    ///
    /// If no member retains that state any longer, the page is read from the keys' history. If a
    /// key's history no longer contains the required version, its entry says so.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn next_page(&self, page: &Page) -> Result<Option<Page>, ClientError> {
        let Some([pinned, later]) = page.after() else {
            return Ok(None);
        };
        match self.page(&pinned).await {
            Ok(next) => Ok(Some(next)),
            Err(_) => self.page(&later).await.map(Some),
        }
    }

    /// Applies all changes of `transaction` atomically, and waits until the result is durable. The
    /// result code is 0 if the changes were applied.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::submit`]. It also fails with [`ClientError::Refused`], before anything
    /// is signed, if the transaction contains a plain value for a forgettable space.
    pub async fn transact(&self, transaction: Transaction) -> Result<Submitted, ClientError> {
        let operation = Operation::Transact(transaction).to_bytes();
        self.write(operation.map_err(invalid)?).await
    }

    async fn page(&self, request: &PageRequest) -> Result<Page, ClientError> {
        let link = &self.shared.link();
        let known = self.shared.known_height();
        let prove = |member, limit| link.prover.page(member, request, limit);
        let unknown = &std::sync::OnceLock::new();
        let noting = |member, limit| async move {
            let page: Result<Page, AskError> = prove(member, limit).await;
            if let Err(AskError::Problem(problem)) = &page
                && problem.code == "unknown_path"
            {
                unknown.get_or_init(|| problem.clone());
            }
            page
        };
        let found = self.read_from(link, request.state(known), noting).await;

        // A client may list fewer than f + 1 members, all of which run a release without
        // signatures. It then treats everything as unsigned, which never passes in silence.
        if found.is_err()
            && matches!(request.query, Query::Signatures(_))
            && let Some(problem) = unknown.get()
        {
            let problem = problem.clone();
            return Err(ClientError::Refused { problem });
        }

        if !found.as_ref().is_err_and(ClientError::is_closed_key) {
            return found;
        }
        let Some(asked) = &request.for_closing() else {
            return found;
        };

        let prove_closing = |member, limit| link.prover.page(member, asked, limit);
        let closings = self
            .read_from(link, asked.state(known), prove_closing)
            .await
            .ok();
        let Some(since_us) = closings.and_then(|page| request.current_since_us(&page)) else {
            return found;
        };
        let limit = self.shared.options.limit;
        frozen_page(since_us, &link.hedge, limit, prove)
            .await
            .map_or(found, Ok)
    }
}
