//! Reads whose proofs the members withhold, because the token may not read every key.
//!
//! A proof that a key is absent also shows neighbouring keys. A client with a narrow token cannot
//! do without such answers, so it accepts the one that f + 1 members give, of which at least one is
//! correct. If the client knows fewer members, all of them must give it. Nothing here is ever
//! returned as a proved result.

use std::time::Duration;

use consortium_api::Value;
use consortium_committee::{Height, Sizes};
use tokio::time::{Instant, sleep};

use crate::connect::denial::Denials;
use crate::connect::gather::{Next, Patience, Plan, Response, gather};
use crate::error::malformed;
use crate::{Api, AskError, Members};

/// For how long, and at what interval, members are asked again if they lag or disagree. They
/// execute a block at slightly different times.
const SETTLED_WITHIN: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(20);

impl Members {
    /// Returns the answers to `question` of enough members that agree, as `is_same` judges.
    pub async fn agreed<T, F: Future<Output = Result<T, AskError>>>(
        &self,
        faults: usize,
        question: impl Fn(Api) -> F,
        is_same: impl Fn(&T, &T) -> bool,
    ) -> Result<Vec<T>, AskError> {
        let apis = self.current().apis;
        let start = Instant::now();
        let listed = apis.len();
        let needed = listed.min(faults.max(Sizes::of(listed.max(1)).f) + 1);

        loop {
            let limit = self.limit.saturating_sub(start.elapsed());
            let ask = |member: usize, _| question(apis[member].clone());
            let mut answers = Vec::new();
            let mut denials = Denials::default();
            let mut other = None;
            let mut is_agreed = false;

            let rule = |response: Response<T>| {
                match response.result {
                    Ok(answer) => {
                        let equal = answers
                            .iter()
                            .filter(|earlier| is_same(earlier, &answer))
                            .count();
                        is_agreed = equal + 1 >= needed;
                        answers.retain(|earlier| !is_agreed || is_same(earlier, &answer));
                        answers.push(answer);
                    }
                    Err(error) if denials.note(&error) => {}
                    Err(error) => other = Some(error),
                }
                if is_agreed || denials.count() > listed - needed {
                    return Next::Done;
                }
                Next::AskAll(Patience::Full)
            };
            let pending = gather(Plan::all(0..listed, limit), ask, rule).await;

            if is_agreed {
                return Ok(answers);
            }
            if let Some(mut problem) = denials.of_all(listed + 1 - needed) {
                let lead = format!("{needed} members must confirm an answer without a proof: ");
                problem.message.insert_str(0, &lead);
                return Err(AskError::Problem(problem));
            }
            if answers.len() < needed {
                let other = if pending.is_empty() { other } else { None };
                return Err(denials.conclude(listed, other));
            }
            if start.elapsed() > SETTLED_WITHIN {
                return Err(malformed("it has no proof, and the members disagree"));
            }

            sleep(RETRY).await;
        }
    }

    /// Returns the oldest response if enough members report that `key` is absent, and `None` if
    /// they report that it exists. `known` is the greatest height that the client has seen.
    pub async fn agreed_absence(
        &self,
        key: &[u8],
        faults: usize,
        known: Height,
    ) -> Result<Option<Value>, AskError> {
        let limit = self.limit;
        let question = |api: Api| async move {
            since(
                known,
                || api.value(key, false, limit),
                |response| response.height,
            )
            .await
        };
        let is_same = |one: &Value, other: &Value| one.value.is_none() == other.value.is_none();

        let agreed = self.agreed(faults, question, is_same).await?;
        let oldest = agreed.into_iter().min_by_key(|response| response.height);
        Ok(oldest.filter(|response| response.value.is_none()))
    }
}

/// Repeats the request `ask` for a moment while its answer is from a state below `known`, and
/// then fails. A member that lags could otherwise confirm the outdated answer of a faulty one.
pub async fn since<T, F: Future<Output = Result<T, AskError>>>(
    known: Height,
    ask: impl Fn() -> F,
    height: impl Fn(&T) -> Height,
) -> Result<T, AskError> {
    let start = Instant::now();
    loop {
        let answer = ask().await?;
        let height = height(&answer);
        if height >= known {
            return Ok(answer);
        }

        if start.elapsed() > SETTLED_WITHIN {
            return Err(AskError::Broken(format!(
                "a member is at height {height}, but this client has already seen height {known}"
            )));
        }
        sleep(RETRY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_answer_from_below_the_known_height_is_not_a_vote() {
        let answer = |height| {
            since(
                Height(5),
                move || async move { Ok(Height(height)) },
                |it| *it,
            )
        };
        assert_eq!(answer(5).await.ok(), Some(Height(5)));
        let error = answer(4).await.expect_err("the member lags").to_string();
        assert!(error.contains("at height 4"), "{error}");
    }
}
