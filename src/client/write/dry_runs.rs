//! Tries the operations of concurrent writes in one request to each of f + 1 members.

use std::sync::Arc;
use std::time::Duration;

use consortium_api::{DryRun, DryRunRequest};
use consortium_committee::Height;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::Method;

use crate::connect::batcher::{Answers, BATCH_MAX, Batcher, is_about_route};
use crate::connect::gather::{Next, Patience, Response, gather};
use crate::connect::member_api::json_body;
use crate::read::withheld::since;
use crate::{ClientError, Shared};

/// The time after which the operations of a batch are tried alone instead.
const BATCH_LIMIT: Duration = Duration::from_secs(2);
/// The room for the signer and the names of the fields in one request.
const FRAME_BYTES: usize = 128;

/// The dry runs that are waiting to be sent.
pub(super) type DryRuns = Arc<Batcher<DryRunRequest, Result<DryRun, ClientError>>>;

impl Shared {
    /// Tries `operation` together with others, or else runs `alone`.
    pub(super) async fn dry_run_in_batch(
        self: &Arc<Self>,
        operation: &[u8],
        alone: BoxFuture<'_, Result<DryRun, ClientError>>,
    ) -> Result<DryRun, ClientError> {
        if FRAME_BYTES + operation.len() > self.bounds.group_bytes_max() / BATCH_MAX {
            return alone.await;
        }

        let shared = Arc::clone(self);
        let together = move |requests| shared.try_together(requests).boxed();
        let request = DryRunRequest::new(self.secret.public(), operation);
        self.dry_runs.ask(request, Box::new(together), alone).await
    }

    #[crate::compiled_once]
    async fn try_together(
        self: Arc<Self>,
        requests: Vec<DryRunRequest>,
    ) -> Answers<Result<DryRun, ClientError>> {
        let members = self.known_members();
        let apis = members.transport.doors();
        if apis.is_empty() {
            return Answers {
                each: Vec::new(),
                lacks_route: true,
            };
        }
        let faults = self.rules.faults_among(apis.len());
        let needed = apis.len().min(faults + 1);

        let known = self.known_height();
        let requests = &requests;
        let ask = |member: usize, limit| {
            let oldest = |results: &Vec<DryRun>| {
                let heights = results.iter().map(|result| result.height);
                heights.min().unwrap_or(Height(0))
            };
            let send = move || {
                apis[member].upload(Method::POST, "/v1/dry-runs", json_body(requests), limit)
            };
            since(known, send, oldest)
        };

        let mut tally = Tally::new(requests.len(), needed);
        let mut lacks_route = false;
        let rule = |response: Response<Vec<DryRun>>| {
            match response.result {
                Ok(results) => tally.add(results),
                Err(error) => {
                    // One operation can be enough to exceed the token's scopes.
                    lacks_route |= is_about_route(&error) && !error.is_beyond_scopes();
                    members.hedge.ask_last(response.member);
                }
            }
            match tally.missing() {
                0 => Next::Done,
                missing => Next::Ask(missing, Patience::Full),
            }
        };
        let plan = members
            .hedge
            .plan(needed, BATCH_LIMIT.min(self.options.limit / 4));
        if let Some(slowest) = gather(plan, ask, rule).await.first() {
            members.hedge.ask_last(*slowest);
        }

        let agreed = tally.into_agreed().into_iter();
        Answers {
            each: agreed.map(|result| result.map(Ok)).collect(),
            lacks_route,
        }
    }
}

/// The members' results for each operation of a batch, grouped by equal outcomes.
struct Tally {
    operations: Vec<Vec<Vec<DryRun>>>,
    needed: usize,
}

impl Tally {
    fn new(operations: usize, needed: usize) -> Self {
        Self {
            operations: vec![Vec::new(); operations],
            needed,
        }
    }

    /// Adds the response of one member.
    fn add(&mut self, results: Vec<DryRun>) {
        for (groups, tried) in self.operations.iter_mut().zip(results) {
            let mut others = groups.iter_mut();
            match others.find(|group| group[0].result == tried.result) {
                Some(group) => group.push(tried),
                None => groups.push(vec![tried]),
            }
        }
    }

    /// Returns how many further members must respond at least.
    fn missing(&self) -> usize {
        let missing = self.operations.iter().map(|groups| {
            let largest = groups.iter().map(Vec::len).max().unwrap_or(0);
            self.needed.saturating_sub(largest)
        });
        missing.max().unwrap_or(0)
    }

    /// Returns the result of each operation on which enough members agree.
    fn into_agreed(self) -> Vec<Option<DryRun>> {
        let agreed = self.operations.into_iter().map(|groups| {
            let mut groups = groups.into_iter();
            common(groups.find(|group| group.len() >= self.needed)?)
        });
        agreed.collect()
    }
}

/// Returns what several members say who agree on an outcome.
pub(super) fn common(results: Vec<DryRun>) -> Option<DryRun> {
    results.into_iter().reduce(|mut common, other| {
        common.height = common.height.min(other.height);
        if common.failed != other.failed {
            common.failed = None;
        }
        common
    })
}

#[cfg(test)]
mod tests {
    use consortium_api::Outcome;

    use super::*;

    #[test]
    fn each_result_of_a_batch_needs_f_plus_one_members() {
        let response = |codes: &[u16]| {
            let tried = |code: &u16| DryRun::new(Height(1), Outcome::new(*code, b""), Vec::new());
            Vec::from_iter(codes.iter().map(tried))
        };

        // The second member lies about one operation, and omits the last.
        let mut tally = Tally::new(3, 2);
        tally.add(response(&[0, 7, 7]));
        tally.add(response(&[0, 0]));
        assert_eq!(tally.missing(), 1);
        tally.add(response(&[0, 7, 0]));

        let agreed = tally.into_agreed().into_iter();
        let codes = Vec::from_iter(agreed.map(|tried| Some(tried?.result.code)));
        assert_eq!(codes, [Some(0), Some(7), None]);
    }
}
