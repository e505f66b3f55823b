//! Reads the pages of queries whose proofs the members withhold.
//!
//! The proof of a page also shows neighbouring keys, so a client with a narrow token does not get
//! it. Such a client accepts the page that f + 1 members give, but never as a proved result.

use consortium_api::Records;
use consortium_blocks::time;
use consortium_committee::Height;
use consortium_engine_client::unstable::{malformed, since};
use consortium_records::{Answer, Query};

use crate::{Api, AskError, Members, Page, TrustRoot};

/// The contents of a [`Page`], without a proof.
#[derive(Debug)]
#[non_exhaustive]
pub struct PageContents {
    /// The height of the state that was read.
    pub height: Height,
    /// The time of that state, in microseconds since 1970.
    pub time_us: u64,
    /// The number of transactions that had executed by then.
    pub sequence: u64,
    /// The entries or agreements.
    pub answer: Answer,
}

impl From<Page> for PageContents {
    fn from(page: Page) -> Self {
        Self {
            height: page.height,
            time_us: page.time_us,
            sequence: page.sequence,
            answer: page.answer,
        }
    }
}

impl Members {
    /// Returns the entries or agreements that enough members give for `query`, with the oldest of
    /// their states. `known` is the greatest height that the client has seen.
    pub async fn agreed_page(
        &self,
        query: &Query,
        known: Height,
        rules: &TrustRoot,
    ) -> Result<PageContents, AskError> {
        let (name, parameters) = query.to_parameters();
        let parameters = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(parameters)
            .finish();
        let path = &format!("/v1/{name}?{parameters}");

        let question = |api: Api| async move {
            let height = |page: &Records| page.height;
            let page = since(known, || api.get(path, self.limit()), height).await?;
            let invalid = || malformed("it is not a page of entries or agreements");
            Ok(PageContents {
                height: page.height,
                time_us: time::read(&page.time).ok_or_else(invalid)?,
                sequence: page.sequence,
                answer: Answer::from_json(&page.page.into()).ok_or_else(invalid)?,
            })
        };
        let is_same = |one: &PageContents, other: &PageContents| one.answer == other.answer;
        let agreed = Box::pin(self.agreed(rules.faults(), question, is_same)).await?;

        // A faulty member must not be able to raise any of the three numbers.
        let oldest = agreed.into_iter().reduce(|one, other| PageContents {
            height: one.height.min(other.height),
            time_us: one.time_us.min(other.time_us),
            sequence: one.sequence.min(other.sequence),
            answer: one.answer,
        });
        oldest.ok_or(AskError::Silent)
    }
}
