//! Reads the keys of closed prefixes (see `docs/use/closing.md`).
//!
//! Once members have dropped a key, the Merkle map can prove it absent, but the ordered tree
//! cannot. An absence from the map therefore counts only if the tree confirms it, while a state
//! without a map proves it with the tree at once.
//!
//! Few members may have the archive, so a quorum of answers cannot be had. It is not needed either,
//! because closed keys never change, so any proof from after the closing is current.
//!
//! The proof of a query can show neighbouring keys, so a credential for a prefix does not get it.
//! Such a client accepts the value that f + 1 members serve. Unlike for an absence, fewer are never
//! enough, even if the client lists no more. A member could otherwise make up the value of any key
//! by calling it closed.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{ForgettableValue, ProblemCode, Records, Value};
use consortium_application::kv::KEY_BYTES_MAX;
use consortium_blocks::Feature;
use consortium_blocks::proof::{Proof, StateProof};
use consortium_committee::{Height, Sizes};
use consortium_crypto::Digest;
use consortium_engine_client::unstable;
use consortium_engine_client::unstable::{
    Attested, Hedge, Patience, Plan, ProofReader, Request, Response, gather, malformed, since,
    take_query_proof, value_of_query,
};
use consortium_records::{Closing, Next, Phase, Query, Range, digest_in, first_key, stand_in};

use super::records::PageRequest;
use crate::verify::page::range_of;
use crate::{Api, AskError, CertifiedValue, Members, Page, TrustRoot};

/// Returns the query for the closing in which `query` starts.
pub fn closing_query(query: &Query) -> Option<Query> {
    let key = first_key(query)?;
    let key = key.slice(..key.len().min(KEY_BYTES_MAX));
    Some(Query::Closings(Range::of(key)).limited(1))
}

/// Returns the closing in which `query` starts, if the members have begun to drop it. `closings`
/// is the result of [`closing_query`].
pub fn dropped_at<'a>(query: &Query, closings: &'a Page) -> Option<&'a Closing> {
    let key = first_key(query)?;
    let closing = closings.answer.closings.first()?;
    (key.starts_with(&closing.prefix) && closing.phase >= Phase::Dropping).then_some(closing)
}

/// Returns the time from which on any state gives the current answer to `query`, if the query
/// starts in a dropped prefix. `is_pinned` says whether the request names its state.
pub(crate) fn current_since_us(query: &Query, is_pinned: bool, closings: &Page) -> Option<u64> {
    let closing = dropped_at(query, closings)?;
    // A wider listing goes on to keys that are still open.
    let is_wider = range_of(query).is_some_and(|range| !range.prefix.starts_with(&closing.prefix));
    Some(if is_wider && !is_pinned {
        closings.time_us
    } else {
        closing.closed_by.time_us
    })
}

/// Returns the first page that any member proves in a state that is recent enough for `request`,
/// if `closings` shows that the request starts in a dropped prefix.
pub(crate) async fn frozen_page<F>(
    request: &PageRequest,
    closings: &Page,
    hedge: &Hedge,
    limit: Duration,
    prove: impl Fn(Request) -> F,
) -> Option<Page>
where
    F: Future<Output = Result<Attested<Page>, AskError>>,
{
    let since_us = request.current_since_us(closings)?;
    let current = |member, limit| {
        let page = prove(Request::plain(member, limit));
        async move {
            let page = page.await?.answer;
            if page.time_us < since_us {
                return Err(malformed("its proof is from an old state"));
            }
            Ok(page)
        }
    };
    let (_, page) = hedge.first(limit, current).await.ok()?;
    Some(page)
}

/// Returns a response whose value at least `needed` of `responses` have. It is the one with the
/// lowest height, so that a faulty member cannot raise that.
fn lowest_of_equal(responses: &[Value], needed: usize) -> Option<&Value> {
    let is_agreed = |one: &&Value| {
        let is_same = |other: &&Value| other.value == one.value && other.encoding == one.encoding;
        responses.iter().filter(is_same).count() >= needed
    };
    let agreed = responses.iter().filter(is_agreed);
    agreed.min_by_key(|response| response.height)
}

/// Returns the ordered tree's page for `key`, if a valid one came with `absence`. It is from the
/// same state, so it is just as current.
pub(crate) fn take_confirmation(
    absence: &mut CertifiedValue,
    key: &[u8],
    rules: &TrustRoot,
) -> Option<Page> {
    let page = Page::of(take_query_proof(absence)?, rules).ok()?;
    let is_asked = page.query == Query::Get(Bytes::copy_from_slice(key), None);
    is_asked.then_some(page)
}

/// Returns the value in the result of [`Query::Get`]. If that confirms the map's `absence` on a
/// ledger that was founded without closings, the map's proof is kept, because it suffices.
pub(crate) fn value_in(
    mut page: Page,
    absence: Option<CertifiedValue>,
    rules: &TrustRoot,
) -> CertifiedValue {
    let entry = page.answer.entries.pop();
    let value = entry.and_then(|entry| entry.version?.value);
    let is_older = rules
        .genesis()
        .is_some_and(|genesis| !genesis.rules().has(Feature::Closings));
    if let Some(absence) = absence
        && is_older
        && value.is_none()
    {
        return absence;
    }

    value_of_query(value, page.proof)
}

impl Page {
    /// Returns this page of a range of keys, changed so that the next one starts after `closing`.
    pub fn skipping(&self, closing: &Closing) -> Option<Self> {
        let mut page = self.clone();
        page.answer.next = closing.end().map(Next::Key);
        page.answer.next_version = None;

        range_of(&self.query).and(Some(page))
    }
}

impl Members {
    /// Returns the current value of `key` in the ledger of `rules`. It is read through the ordered
    /// tree if the Merkle map calls it absent or closed.
    ///
    /// # Errors
    ///
    /// Fails like [`ask`](consortium_engine_client::Members::ask), and with
    /// [`AskError::Malformed`] if a proof is invalid and no member gives a valid one. If no quorum
    /// confirms the value, the error [`is_not_current`](AskError::is_not_current).
    pub async fn certified(
        &self,
        key: &[u8],
        rules: &TrustRoot,
    ) -> Result<CertifiedValue, AskError> {
        let mut found = ProofReader::new(self, rules).map_value(key).await;
        if let Ok(absence) = &mut found
            && let Some(page) = take_confirmation(absence, key, rules)
        {
            return Ok(value_in(page, found.ok(), rules));
        }

        let height = match &found {
            Ok(value) if value.may_be_closed(rules) => value.height,
            Err(error) if error.has_code(ProblemCode::Closed) => Height(0),
            Ok(_) | Err(_) => return found,
        };

        let query = Query::Get(Bytes::copy_from_slice(key), None);
        match self.query_since(height, query, rules).await {
            Ok(page) => Ok(value_in(page, found.ok(), rules)),
            Err(error) if error.is_not_current() => Err(error),
            Err(error) => Err(found.err().unwrap_or(error)),
        }
    }

    /// Returns the response that f + 1 members give for the closed `key`, which has no proof.
    /// Returns `None` if too few serve the key, or if the client's credentials are not limited to a
    /// prefix. `known` is the greatest height that the client has seen.
    pub async fn agreed_closed_value(
        &self,
        key: &[u8],
        rules: &TrustRoot,
        known: Height,
    ) -> Option<Value> {
        let apis = self.current_apis();
        let listed = apis.len();
        let needed = rules.faults().max(Sizes::of(listed.max(1)).f) + 1;
        if listed < needed || !apis.iter().any(Api::may_be_scoped) {
            return None;
        }

        let ask = |member: usize, limit| {
            let api = &apis[member];
            let read = move || api.value(key, false, limit);
            since(known, read, |value: &Value| value.height)
        };

        // A closed value never changes, so members that disagree need not be asked again.
        let mut values: Vec<Value> = Vec::new();
        let mut failures = 0;
        let mut agreed = None;
        let rule = |response: Response<Value>| {
            match response.result {
                Ok(value) => values.push(value),
                Err(_) => failures += 1,
            }
            agreed = lowest_of_equal(&values, needed).cloned();

            if agreed.is_some() || failures > listed - needed {
                return unstable::Next::Done;
            }
            unstable::Next::AskAll(Patience::Full)
        };
        gather(Plan::all(0..listed, self.limit()), ask, rule).await;
        agreed
    }

    /// Returns whether enough members say that `key` is closed. A credential for a prefix may not
    /// ask for the closings, which would prove that.
    pub(crate) async fn agree_on_closing(&self, key: &[u8], faults: usize) -> bool {
        let limit = self.limit();
        let question = |api: Api| async move {
            match api.value(key, true, limit).await {
                Err(error) if error.has_code(ProblemCode::Closed) => Ok(true),
                value => value.map(|_| false),
            }
        };

        let agreed = self.agreed(faults, question, bool::eq).await;
        agreed.is_ok_and(|answers| answers.contains(&true))
    }

    /// Requests the anchor of the closed `prefix`, and returns the first one that `check` accepts.
    pub async fn anchor<T>(
        &self,
        prefix: &[u8],
        rules: &TrustRoot,
        check: impl Fn(StateProof) -> Result<T, String>,
    ) -> Result<T, AskError> {
        let check = &check;
        let reader = ProofReader::new(self, &rules.clone().with_complete_proofs());
        let prover = &reader.prover;
        let path = &format!("/v1/book?prefix={}&certified=true", hex::encode(prefix));

        let ask = |member, limit| async move {
            let found = prover.records(Request::plain(member, limit), path).await?;
            match found.answer {
                Some(Proof::State(anchor)) => check(anchor).map_err(malformed),
                Some(Proof::Transaction(_)) | None => Err(malformed("it contains no anchor")),
            }
        };
        let (_, checked) = reader.hedge.first(self.limit(), ask).await?;
        Ok(checked)
    }

    /// Requests a batch of the pages of `prefix`, and returns the first one that `check` accepts.
    pub async fn closed_pages<T>(
        &self,
        prefix: &[u8],
        from: &[u8],
        check: impl Fn(Vec<Bytes>) -> Result<T, String>,
    ) -> Result<T, AskError> {
        let prefix = hex::encode(prefix);
        let from = hex::encode(from);
        let check = &check;
        let path = &format!("/v1/book?prefix={prefix}&from={from}");
        let decode = |page: &serde_json::Value| const_hex::decode(page.as_str()?).ok();

        let asked = self.ask(|api, limit| async move {
            let response: Records = api.get(path, limit).await?;
            let pages = response
                .page
                .get("pages")
                .and_then(|pages| pages.as_array());
            let pages = pages.and_then(|pages| {
                pages
                    .iter()
                    .map(|page| Some(decode(page)?.into()))
                    .collect()
            });
            check(pages.ok_or_else(|| malformed("it contains no pages"))?).map_err(malformed)
        });
        asked.await
    }

    /// Downloads the salt and the forgettable value of `key` that have the salted digest `digest`.
    pub async fn salted(&self, key: &[u8], digest: Digest) -> Result<([u8; 32], Bytes), AskError> {
        let name = hex::encode(key);
        let path = &format!("/v1/forgettable?key={name}&encoding=hex&digest={digest}");
        let asked = self.ask(|api, limit| async move {
            let given: ForgettableValue = api.get(path, limit).await?;
            let salt = const_hex::decode_to_array::<_, 32>(&given.salt).ok();
            let both = salt.zip(given.encoding.read(&given.value).map(Bytes::from));
            let both =
                both.filter(|(salt, value)| digest_in(&stand_in(key, salt, value)) == Some(digest));
            both.ok_or_else(|| malformed("the value does not match its salted digest"))
        });
        asked.await
    }
}

#[cfg(test)]
mod tests {
    use consortium_api::Encoding;

    use super::*;

    fn response(value: Option<&str>, encoding: Encoding, height: u64) -> Value {
        Value {
            key: "key".into(),
            value: value.map(Into::into),
            encoding,
            height: Height(height),
            state_root: None,
            certified: false,
            proof: None,
        }
    }

    #[test]
    fn a_closed_value_counts_only_if_enough_members_give_the_same_bytes() {
        let mut responses = vec![
            response(Some("ab"), Encoding::Utf8, 9),
            response(Some("ab"), Encoding::Hex, 1),
            response(Some("cd"), Encoding::Utf8, 2),
            response(None, Encoding::Utf8, 3),
        ];
        assert!(lowest_of_equal(&responses, 2).is_none());

        responses.push(response(Some("ab"), Encoding::Utf8, 7));
        let agreed = lowest_of_equal(&responses, 2).expect("two are equal");
        assert_eq!(agreed.value.as_deref(), Some("ab"));
        assert_eq!(agreed.height, Height(7));
    }
}
