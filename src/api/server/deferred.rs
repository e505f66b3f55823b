//! Streams the response to a submission, and loads long results one at a time while sending it.
//!
//! One request can contain 256 small read operations whose results total 32 MiB. In JSON, those
//! results are several times larger. If the server built the whole response at once, it would hold
//! that much memory for each connection of a slow client.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use consortium_blocks::{Chance, WithChance};
use futures_util::{StreamExt, stream};

use super::host::Answer;
use crate::{Answers, Outcome, Refusal, Settled};

const IS_JSON: &str = "a response should serialize to JSON";

/// [`Answers`] in which some results have not been loaded yet.
pub struct DeferredAnswers {
    /// The response, in which the missing results are truncated.
    pub answers: Answers,
    /// Futures that load the missing results. Each map key is the position of a transaction in the
    /// request.
    pub results: BTreeMap<usize, Answer<'static, Outcome>>,
}

impl From<Answers> for DeferredAnswers {
    fn from(answers: Answers) -> Self {
        let results = BTreeMap::new();
        Self { answers, results }
    }
}

impl DeferredAnswers {
    /// Loads all missing results.
    pub async fn load(mut self) -> Result<Answers, Refusal> {
        for (position, result) in self.results {
            set_result(&mut self.answers.transactions[position], result.await?);
        }
        Ok(self.answers)
    }

    /// Streams the JSON of [`Answers`]. Each result is loaded after the client has read the
    /// previous one. If a result cannot be loaded, the connection is closed before the response
    /// body is complete.
    pub(super) fn stream(mut self, chance: Option<Chance>) -> Response {
        let transactions = std::mem::take(&mut self.answers.transactions);
        let others = serde_json::to_value(WithChance::new(&self.answers, chance)).expect(IS_JSON);
        let others = others.as_object().into_iter().flatten();
        let others = others.filter(|(name, _)| *name != "transactions");
        let others: String = others
            .map(|(name, value)| format!("\"{name}\":{value},"))
            .collect();
        let opening = format!("{{{others}\"transactions\":[");

        let mut results = self.results;
        let transactions = stream::iter(transactions.into_iter().enumerate());
        let transactions = transactions.then(move |(position, mut settled)| {
            let result = results.remove(&position);
            async move {
                if let Some(result) = result {
                    set_result(&mut settled, result.await?);
                }
                let mut json = if position == 0 { vec![] } else { vec![b','] };
                serde_json::to_writer(&mut json, &settled).expect(IS_JSON);
                Ok::<_, Refusal>(json)
            }
        });

        let pieces = stream::iter([Ok(opening.into_bytes())]).chain(transactions);
        let pieces = pieces.chain(stream::iter([Ok(b"]}".to_vec())]));
        let body = Body::from_stream(pieces);
        ([(CONTENT_TYPE, "application/json")], body).into_response()
    }
}

fn set_result(settled: &mut Settled, result: Outcome) {
    if let Settled::Done(submitted) = settled {
        submitted.result = Some(result);
    }
}
