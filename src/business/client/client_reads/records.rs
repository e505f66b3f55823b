//! The queries of the `records` application (see `docs/use/records.md`).

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_crypto::Digest;
use consortium_records::{LIMIT, Moment, Query, Range};

use crate::read::closed::frozen_page;
use crate::read::records::{PageRequest, prove_page};
use crate::read::withheld::PageContents;
use crate::{Client, ClientError, Page};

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
    /// earlier point, in the `rules` of [`Page::answer`].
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

    /// Returns the agreement with this id, if there is one, in [`Page::answer`]. It includes its
    /// update, if it has one.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn agreement(&self, id: Digest) -> Result<Page, ClientError> {
        let page = self.query(Query::Agreement(id)).await?;
        if page
            .answer
            .agreements
            .iter()
            .any(|found| found.lacks_update())
        {
            return self.query(Query::AgreementTerms(id)).await;
        }
        Ok(page)
    }

    /// Returns the first page of the open agreements in which `member` or one of its clients is a
    /// party or the proposer. They lack their updates, which [`Client::agreement`] reads.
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

    /// Like [`Client::query`] for entries or agreements, but a credential for a prefix, which gets
    /// no proof, accepts the page that f + 1 members give.
    pub async fn query_contents(&self, query: Query) -> Result<PageContents, ClientError> {
        match self.query(query.clone()).await {
            Err(ClientError::Refused { problem }) if problem.code == ProblemCode::ProofWithheld => {
            }
            proved => return proved.map(PageContents::from),
        }

        let members = self.members()?;
        let agreed = members.agreed_page(&query, self.shared.known_height(), &self.shared.rules);
        agreed.await.map_err(|error| self.failed(error))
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

    /// Returns the first page of the closings that overlap `prefix`.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn closings(&self, prefix: impl Into<Bytes>) -> Result<Page, ClientError> {
        self.query(Query::Closings(Range::of(prefix))).await
    }

    #[crate::compiled_once]
    async fn page(&self, request: &PageRequest) -> Result<Page, ClientError> {
        let members = &self.shared.known_members();
        let known = self.shared.known_height();
        let prove = |to_member| prove_page(&members.prover, to_member, request);
        let found = self
            .shared
            .read_from(members, request.state(known), prove)
            .await;
        if !found.as_ref().is_err_and(ClientError::is_closed_key) {
            return found;
        }
        let Some(asked) = &request.for_closing() else {
            return found;
        };

        let prove_closing = |to_member| prove_page(&members.prover, to_member, asked);
        let closings = self
            .shared
            .read_from(members, asked.state(known), prove_closing);
        let Ok(closings) = closings.await else {
            return found;
        };
        let limit = self.shared.options.limit;
        frozen_page(request, &closings, &members.hedge, limit, prove)
            .await
            .map_or(found, Ok)
    }
}
