//! Asks the members for the current height, which a transaction's expiry is based on.
//!
//! A false height in either direction makes the ledger reject the transaction, and a member's
//! status has no proof. The client therefore takes the median of 2f + 1 heights, which lies between
//! the heights of two correct members. If it gets fewer heights and they differ, it asks for
//! proofs, which cost the members more. The statuses also show which members are alive and near, so
//! that the first submission goes to one of those.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use consortium_api::{ProblemCode, Status};
use consortium_committee::{Height, ViewId};
use tokio::time::{Instant, sleep};

use super::known_members::KnownMembers;
use super::liveness::is_healthy;
use super::member_order::is_clearly_farther;
use crate::connect::challenge::Attested;
use crate::connect::denial::Denials;
use crate::connect::gather::{Next, Patience, Plan, Response, gather};
use crate::connect::views;
use crate::error::timed_out;
use crate::read::prover::Request;
use crate::{AskError, CertifiedValue, ClientError, Shared};

/// How long a member may take to prove its height. It cannot do so while the ledger is stalled.
const PROOF_LIMIT: Duration = Duration::from_secs(2);
/// The pause before the members are asked again, if too few of them have responded.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The key that is read for the certified header in its proof. Any key would do.
const ANY_KEY: &[u8] = &[0];

/// The last attempt to learn the height, whose result concurrent writes share.
pub(super) struct LastSurvey {
    began_at: Instant,
    result: Result<(), ClientError>,
}

/// The members' responses to one round of status requests.
#[derive(Default)]
struct Survey {
    listed: usize,
    faults: usize,
    /// Each reported height with its member, in ascending order.
    heights: Vec<(Height, usize)>,
    /// The members that responded and can reach a quorum, with their round trips.
    responsive: BTreeMap<usize, Duration>,
    /// Whether a request has timed out, so that its member may only be slow.
    has_silent_member: bool,
    last: Option<ClientError>,
    denials: Denials,
}

impl Survey {
    /// Returns the greatest height that f + 1 members have reached, so that it is not inflated.
    fn reached(&self) -> Option<Height> {
        let (height, _) = self.heights.iter().nth_back(self.faults)?;
        Some(*height)
    }

    /// Returns a height that faulty members can neither have raised nor lowered.
    fn confirmed(&self) -> Option<Height> {
        let (not_lowered, _) = self.heights.get(self.faults)?;
        self.reached().filter(|reached| reached >= not_lowered)
    }

    /// Returns whether at most f members that accept the client's credentials have not responded.
    fn may_be_complete(&self) -> bool {
        self.heights.len() + self.denials.count() + self.faults >= self.listed
    }

    /// Returns the error of a round in which no member reported a height.
    fn into_error(self) -> ClientError {
        if let Some(problem) = self.denials.of_all(self.listed) {
            return ClientError::Refused { problem };
        }

        let reason = match self.last {
            Some(ClientError::Unreachable { reason }) => reason,
            Some(error) => return error,
            None if self.listed == 0 => "no member is listed".into(),
            None => AskError::Silent.to_string(),
        };
        let reason = self.denials.after(&reason);
        ClientError::Unreachable { reason }
    }
}

impl Shared {
    /// Asks the members for the height, unless the known height is recent.
    pub async fn refresh_height(self: &Arc<Self>) -> Result<(), ClientError> {
        if !self.needs_survey() {
            return Ok(());
        }
        self.share_survey(None).await
    }

    /// Waits until the ledger seems to have a block, so that a request for a proof creates none.
    pub async fn until_not_empty(&self) {
        let has_changed_view = self.rules.is_checked() && !self.rules.is_behind(ViewId(1));
        if self.known_height() == Height(0) && !has_changed_view {
            let mut has_blocks = self.has_blocks.subscribe();
            has_blocks.wait_for(|has_blocks| *has_blocks).await.ok();
        }
    }

    /// Updates the known height from requests that are sent after `since`, unless a concurrent call
    /// does so. Without `since`, any recent height is enough.
    pub(super) async fn share_survey(
        self: &Arc<Self>,
        since: Option<Instant>,
    ) -> Result<(), ClientError> {
        let shared = Arc::clone(self);
        let start = Instant::now();

        // A separate task holds the lock, so that a caller that is not polled cannot block others.
        let task = tokio::spawn(async move {
            let mut last = shared.last_survey.lock().await;
            if since.is_none() && !shared.needs_survey() {
                return Ok(());
            }
            if let Some(LastSurvey { began_at, result }) = &*last {
                // A call that has spent most of its time behind a failing survey fails with it.
                let has_waited = start.elapsed() > shared.time_left(start);
                let is_new = *began_at > since.unwrap_or(start);
                if result.is_ok() && is_new || result.is_err() && has_waited {
                    return result.clone();
                }
            }

            let began_at = Instant::now();
            let result = shared.ask_height(start).await;
            last.insert(LastSurvey { began_at, result }).result.clone()
        });
        task.await.unwrap_or(Err(ClientError::Closed))
    }

    /// Updates the known height. The timeout counts from `start`.
    async fn ask_height(&self, start: Instant) -> Result<(), ClientError> {
        loop {
            let members = self.known_members();
            let survey = self.survey(&members, start).await;
            members
                .stats
                .member_order()
                .set_distances(survey.responsive.clone());
            if survey.heights.is_empty() {
                if survey.has_silent_member && self.time_left(start) > 2 * RETRY_PAUSE {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                return Err(survey.into_error());
            }

            if let Some(height) = self.choose_height(&members, &survey, start).await {
                self.note_height(height);
                return Ok(());
            }

            sleep(RETRY_PAUSE.min(self.time_left(start))).await;
            if self.time_left(start) < RETRY_PAUSE {
                let reason = format!(
                    "only {} of {} members reported the ledger's height, so nothing was sent",
                    survey.heights.len(),
                    survey.listed
                );
                return Err(timed_out(self.options.limit, survey.denials.after(&reason)));
            }
        }
    }

    async fn choose_height(
        &self,
        members: &KnownMembers,
        survey: &Survey,
        start: Instant,
    ) -> Option<Height> {
        let (lowest, _) = *survey.heights.first()?;
        if survey.listed == 1 {
            return Some(lowest);
        }
        if let Some(height) = survey.confirmed() {
            return Some(height);
        }

        let proved = self.proved_height(members, survey, start).await;
        // A client that lists too few members and gets no proof has to rely on their word.
        let unconfirmed = survey.may_be_complete().then_some(lowest);
        proved.max(survey.reached()).or(unconfirmed)
    }

    /// Returns the greatest height that is proved by a member that claims to be ahead.
    async fn proved_height(
        &self,
        members: &KnownMembers,
        survey: &Survey,
        start: Instant,
    ) -> Option<Height> {
        if !self.rules.is_checked() {
            return None;
        }

        let mut ahead = survey.heights.clone();
        ahead.retain(|(height, _)| Some(*height) > survey.reached());
        let limit = self.time_left(start).min(PROOF_LIMIT);
        let plan = Plan::all(ahead.into_iter().map(|(_, member)| member), limit);
        let prover = members.prover.short();
        let prove = |member, limit| prover.certified(Request::plain(member, limit), ANY_KEY);

        let mut greatest = None;
        let rule = |response: Response<Attested<CertifiedValue>>| {
            greatest = greatest.max(response.result.ok().map(|found| found.answer.height));
            Next::AskAll(Patience::Full)
        };
        gather(plan, prove, rule).await;
        greatest
    }

    /// Asks all members for their status, until 2f + 1 have responded and the member that the
    /// client tries first is known to be alive, or to be far away.
    #[crate::compiled_once]
    async fn survey(&self, members: &KnownMembers, start: Instant) -> Survey {
        let listed = members.transport.members_count();
        let ask = |member, _| async move {
            let asked = Instant::now();
            let status = self.status_within_rate(members, member, start).await;
            let distance = asked.elapsed();
            members.stats.liveness().note(member, asked, &status);
            let status = status?;
            if self.rules.is_behind(status.order.view) {
                // Catch up on the committee changes. If the member cannot prove them, carry on with
                // the committee that we have already verified.
                let _unproved = views::follow(&self.rules, &*members.transport, member).await;
            }
            Ok((status, distance))
        };

        let mut survey = Survey {
            listed,
            ..Survey::default()
        };
        let plan = Plan::all(0..listed, self.time_left(start));
        gather(plan, ask, |response| {
            self.on_status(members, response, &mut survey)
        })
        .await;
        survey
    }

    /// Asks `member` for its status. The request has a short timeout of its own, so it is repeated
    /// here if the member limits the rate or has no free connection, until the client's timeout.
    async fn status_within_rate(
        &self,
        members: &KnownMembers,
        member: usize,
        start: Instant,
    ) -> Result<Status, AskError> {
        loop {
            let status = members.transport.status(member).await;
            let Err(AskError::Problem(problem)) = &status else {
                return status;
            };

            let is_busy = problem.code == ProblemCode::RateLimited
                || problem.code == ProblemCode::TooManyConnections;
            match problem.retry_after_ms.map(Duration::from_millis) {
                Some(pause) if is_busy && pause < self.time_left(start) => {
                    sleep(pause).await;
                }
                Some(_) | None => return status,
            }
        }
    }

    fn on_status(
        &self,
        members: &KnownMembers,
        response: Response<(Status, Duration)>,
        survey: &mut Survey,
    ) -> Next {
        match response.result {
            Ok((status, distance)) if status.member.chain == *self.rules.chain() => {
                survey.heights.push((status.tip.height, response.member));
                survey.heights.sort_unstable();
                if is_healthy(&status) {
                    survey.responsive.insert(response.member, distance);
                }
                if status.tip.height > Height(0) {
                    self.has_blocks.send_replace(true);
                }
            }
            Ok((status, _)) => {
                survey.last = Some(ClientError::OtherChain {
                    place: status.member.name,
                    got: status.member.chain.to_string(),
                    want: self.rules.chain().to_string(),
                });
            }
            Err(error) if survey.denials.note(&error) => {}
            Err(error) => {
                survey.has_silent_member |= matches!(error, AskError::Silent);
                let reason = error.to_string();
                survey.last = Some(ClientError::Unreachable { reason });
            }
        }

        // The response may have revealed a larger committee.
        survey.faults = self.rules.faults_among(survey.listed);
        let first = members.stats.member_order().preferred();
        let mut distances = survey.responsive.values();
        let has_choice = survey.responsive.contains_key(&first)
            || distances.any(|distance| is_clearly_farther(response.took, *distance));
        if survey.heights.len() > 2 * survey.faults && has_choice {
            return Next::Done;
        }

        Next::AskAll(match survey.confirmed() {
            Some(_) => Patience::For(members.stats.liveness().patience()),
            None if survey.heights.is_empty() => Patience::Full,
            None if survey.may_be_complete() => Patience::Brief,
            None => Patience::Long,
        })
    }
}
