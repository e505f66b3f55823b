//! Verified queries of the `records` application (see `docs/use/records.md`).
//!
//! The client computes each page from its proof and checks that the proof is for the query that it
//! sent. All pages of one listing show the same state.

use consortium_api::ProblemCode;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_engine_client::unstable::{
    Attested, ProofReader, Prover, Request, State, malformed,
};
use consortium_records::{Moment, Query};

use super::closed::{closing_query, current_since_us, frozen_page};
use crate::{AskError, Members, Page, Proved, TrustRoot};

impl Page {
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
    pub(crate) fn after(&self) -> Option<[PageRequest; 2]> {
        let query = self.query.after(&self.answer)?;

        let mut later = query.clone();
        if let Query::List(_, at) | Query::Diff(_, _, at) | Query::Histories { at, .. } = &mut later
        {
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

    fn is_about_past(&self) -> bool {
        let (Query::Get(_, Some(at))
        | Query::List(_, Some(at))
        | Query::Rules(_, Some(at))
        | Query::Diff(_, _, Some(at))
        | Query::Histories { at: Some(at), .. }) = self.query
        else {
            return false;
        };

        // A page never has a height above its state, but a later block can have the same time.
        !self.query.looks_beyond(self.time_us) && at != Moment::Time(self.time_us)
    }
}

/// A query, and the height of the state to read. `None` selects the newest state.
pub(crate) struct PageRequest {
    pub(crate) query: Query,
    state: Option<Height>,
}

impl PageRequest {
    pub(crate) fn newest(query: Query) -> Self {
        Self { query, state: None }
    }

    /// Returns the request for the closing in which this one starts.
    pub(crate) fn for_closing(&self) -> Option<Self> {
        closing_query(&self.query).map(Self::newest)
    }

    pub(crate) fn current_since_us(&self, closings: &Page) -> Option<u64> {
        current_since_us(&self.query, self.state.is_some(), closings)
    }

    /// Returns which state to read: the height that the request specifies, or else the newest
    /// state. `known` is the greatest height that the client has seen.
    pub(crate) fn state(&self, known: Height) -> State {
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

/// Requests a page from one member, and verifies it.
pub(crate) async fn prove_page(
    prover: &Prover,
    request: Request,
    page: &PageRequest,
) -> Result<Attested<Page>, AskError> {
    let found = prover.records(request, &page.path()).await?;
    found.try_map(|proof| Page::from_response(proof, page, &prover.rules))
}

impl Members {
    /// Runs `query` on the current state, and returns the verified page.
    ///
    /// # Errors
    ///
    /// Fails if no member responds, and with [`AskError::Malformed`] if no proof is valid. If no
    /// quorum confirms the page, the error [`is_not_current`](AskError::is_not_current), unless the
    /// query is about a height or a time that the proved state includes.
    pub async fn query(&self, query: Query, rules: &TrustRoot) -> Result<Page, AskError> {
        self.query_since(Height(0), query, rules).await
    }

    /// Like [`Members::query`], but asks all members if the newest answer is neither current nor at
    /// least at the height `known`.
    pub(crate) async fn query_since(
        &self,
        known: Height,
        query: Query,
        rules: &TrustRoot,
    ) -> Result<Page, AskError> {
        self.page(known, &PageRequest::newest(query), rules).await
    }

    /// Runs `query` on the state at `height`, which a member must still hold.
    pub(crate) async fn query_in(
        &self,
        height: Height,
        query: Query,
        rules: &TrustRoot,
    ) -> Result<Page, AskError> {
        let state = Some(height);
        self.page(Height(0), &PageRequest { query, state }, rules)
            .await
    }

    /// Returns the page after `page`, like [`Client::next_page`](crate::Client::next_page).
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

    #[crate::compiled_once]
    async fn page(
        &self,
        known: Height,
        request: &PageRequest,
        rules: &TrustRoot,
    ) -> Result<Page, AskError> {
        let reader = ProofReader::new(self, rules);
        let prover = &reader.prover;
        let prove = |to_member| prove_page(prover, to_member, request);
        let found = reader.read(request.state(known), prove).await;

        if !found
            .as_ref()
            .is_err_and(|error| error.has_code(ProblemCode::Closed))
        {
            return found;
        }
        let Some(asked) = &request.for_closing() else {
            return found;
        };

        let prove_closing = |to_member| prove_page(prover, to_member, asked);
        let closings = reader.read(asked.state(known), prove_closing);
        let Ok(closings) = closings.await else {
            return found;
        };
        frozen_page(request, &closings, &reader.hedge, self.limit(), prove)
            .await
            .map_or(found, Ok)
    }
}
