//! Gives the response about one transaction an error status if the ledger has rejected it, because
//! HTTP libraries, `curl --fail` and proxies judge by the status alone.

use axum::Json;
use axum::response::{IntoResponse, Response};
use consortium_blocks::WithChance;
use serde::Serialize;

use super::errors::respond;
use super::state::Member;
use crate::{Problem, ProblemCode, Submitted};

#[derive(Serialize)]
struct Rejected<'a> {
    #[serde(flatten)]
    problem: &'a Problem,
    #[serde(flatten)]
    transaction: WithChance<Submitted>,
}

/// Responds with `transaction`, together with the error `rejected` if its result is not a success.
pub(super) fn respond_with_result(member: &Member, transaction: Submitted) -> Response {
    let code = transaction.result.as_ref().map_or(0, |result| result.code);
    let transaction = member.with_chance(transaction);
    if code == 0 {
        return Json(transaction).into_response();
    }

    let message = format!("the ledger rejected this transaction with code {code}");
    let help = "Nothing changed, and the field result says why. The rejection is final for this \
                id, so send a corrected write with a new one.";
    let problem = &Problem::new(422, ProblemCode::Rejected, message, help);
    let rejected = Rejected {
        problem,
        transaction,
    };
    respond(problem, &rejected)
}
