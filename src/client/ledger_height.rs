//! Asks the members for the current height, which a transaction's expiry is based on.
//!
//! The client asks all members for their status, and takes the lowest height among f + 1 or more
//! responses, so that a faulty member cannot inflate it. If too few respond in time, it uses the
//! responses that it has. The same responses show which members are alive, so that the first
//! submission does not go to one that hangs.

use std::time::Duration;

use consortium_api::Status;
use consortium_committee::Height;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};

use super::AskError;
use super::denial::Denials;
use super::liveness::is_healthy;
use super::member_api::RATE_LIMITED;
use super::{ClientError, Shared, views};

/// How long to wait for further responses while fewer than f + 1 members have responded.
const PATIENCE_ALONE: Duration = Duration::from_millis(400);

/// The responses so far.
struct Survey {
    /// When to stop waiting for the other members.
    until: Instant,
    heights: Vec<Height>,
    /// The members that responded and can reach a quorum.
    responsive: Vec<usize>,
    last: Option<ClientError>,
    denials: Denials,
}

impl Shared {
    /// Asks all members concurrently for their height. Returns once f + 1 have responded and the
    /// member that the client tries first is known to be alive, or when the time runs out.
    pub(super) async fn ask_height(&self) -> Result<(), ClientError> {
        let (transport, start) = (&self.transport, Instant::now());
        let count = transport.members_count();
        let ask = async |member| {
            let status = self.status_within_rate(member, start).await;
            self.stats.liveness().note(member, start, &status);
            let status = status?;
            if self.rules.is_behind(status.order.view) {
                // Catch up on the committee changes. If the member cannot prove them, carry on with
                // the committee that we have already verified.
                let _unproved = views::follow(&self.rules, &**transport, member).await;
            }
            Ok::<_, AskError>((member, status))
        };
        let mut asks: FuturesUnordered<_> = (0..count).map(ask).collect();
        let mut survey = Survey {
            until: start + self.options.limit,
            heights: Vec::new(),
            responsive: Vec::new(),
            last: None,
            denials: Denials::default(),
        };
        let enough = self.rules.faults().min(count.saturating_sub(1)) + 1;
        loop {
            let first = self.stats.member_order().preferred();
            if survey.heights.len() >= enough && survey.responsive.contains(&first) {
                break;
            }
            tokio::select! {
                biased;
                asked = asks.next() => match asked {
                    Some(asked) => self.on_status(asked, enough, &mut survey),
                    None => break,
                },
                () = sleep_until(survey.until) => break,
            }
        }
        self.stats.member_order().prefer_among(&survey.responsive);
        // The lowest of f + 1 heights is no higher than that of a correct member.
        if let Some(height) = survey.heights.into_iter().min() {
            self.note_height(height);
            return Ok(());
        }
        if let Some(problem) = survey.denials.of_all(count) {
            return Err(ClientError::Refused { problem });
        }
        let reason = match survey.last {
            Some(ClientError::Unreachable { reason }) => reason,
            Some(error) => return Err(error),
            None if count == 0 => "no member is listed".into(),
            None => AskError::Silent.to_string(),
        };
        let reason = survey.denials.after(&reason);
        Err(ClientError::Unreachable { reason })
    }

    /// Asks `member` for its status. The request has a short timeout of its own, so it is repeated
    /// here if a rate limit lasts longer than that but ends within the client's timeout.
    async fn status_within_rate(&self, member: usize, start: Instant) -> Result<Status, AskError> {
        loop {
            let status = self.transport.status(member).await;
            if let Err(AskError::Problem(problem)) = &status
                && problem.code == RATE_LIMITED
                && let Some(pause) = problem.retry_after_ms.map(Duration::from_millis)
                && pause < self.options.limit.saturating_sub(start.elapsed())
            {
                sleep(pause).await;
            } else {
                return status;
            }
        }
    }

    fn on_status(
        &self,
        asked: Result<(usize, Status), AskError>,
        enough: usize,
        survey: &mut Survey,
    ) {
        if asked.as_ref().is_err_and(|it| survey.denials.note(it)) {
            return;
        }
        let status = asked.map_err(|error| ClientError::Unreachable {
            reason: error.to_string(),
        });
        let height = status.and_then(|(member, status)| {
            let height = self.height_of(&status)?;
            if is_healthy(&status) {
                survey.responsive.push(member);
            }
            Ok(height)
        });
        match height {
            Ok(height) => survey.heights.push(height),
            Err(error) => survey.last = Some(error),
        }
        let patience = match survey.heights.len() {
            0 => return,
            have if have >= enough => self.stats.liveness().patience(),
            _ => PATIENCE_ALONE,
        };
        survey.until = survey.until.min(Instant::now() + patience);
    }

    fn height_of(&self, status: &Status) -> Result<Height, ClientError> {
        if status.member.chain == *self.rules.chain() {
            return Ok(status.tip.height);
        }
        Err(ClientError::OtherChain {
            place: status.member.name.clone(),
            got: status.member.chain.to_string(),
            want: self.rules.chain().to_string(),
        })
    }
}
