//! Describes everything that waits for a member, which `consortium_business_procedures::pending`
//! collects.

use std::collections::BTreeSet;
use std::time::Duration;

use consortium_api::Health;
use consortium_blocks::time;
use consortium_business_procedures::agreements::query;
use consortium_business_procedures::pending::{self, Item, Matter, Source};
use consortium_business_procedures::prospects::Prospects;
use consortium_business_procedures::rulebook::{Error, Plan, Proposed};
use consortium_cli::commands::member::pending::{Decision, Pending, Unavailable};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::target::Targets;
use consortium_client::{Api, Members, TrustRoot};
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_records::{CLOSING_WAIT_SECONDS, Query};

use crate::shared::confidential::{advice, blocked};
use crate::shared::effects;
use crate::shared::rulebook::{plan_json, plan_text};
use crate::shared::text::joined;

pub(super) async fn collect(
    targets: &Targets,
    own: &BTreeSet<MemberId>,
) -> Result<Pending, Failure> {
    let found = pending::collect(targets, own).await?;
    let unavailable = found
        .failures
        .into_iter()
        .map(|(source, error)| Unavailable {
            source: source_name(source),
            error: error.to_string(),
            failure: error.into(),
        });
    Ok(Pending {
        pending: found.items.into_iter().map(decision).collect(),
        unavailable: unavailable.collect(),
    })
}

/// Returns how many agreements wait for the member at `api`, for `status`.
pub(super) async fn count_agreements(api: &Api, health: &Health, limit: Duration) -> Option<usize> {
    // A query would make a ledger without blocks create one.
    if health.counters.transactions == 0 {
        return None;
    }

    let names = api.signers(limit).await.ok()?;
    let own = names
        .signers
        .iter()
        .find(|signer| MemberId::of(&signer.key) == health.member);
    let name = own?.member.clone();

    let member = Members::new([api.clone()], limit);
    let rules = TrustRoot::unchecked(Digest::ZERO, 1);
    let page = member.query(query(&name), &rules).await.ok()?;

    let space_of = async |key| {
        let query = Query::confidential(key);
        let page = member.query(query, &rules).await;
        page.map(|page| page.answer.confidential.filter(|space| !space.is_removed))
    };
    let found = Prospects::new(names).waiting(&page, &name, space_of).await;
    Some(found.ok()?.len())
}

fn source_name(source: Source) -> &'static str {
    match source {
        Source::Ballots => "ballots and requests of joint owners",
        Source::Upgrades => "upgrades",
        Source::Names => "agreements, spaces and closings",
        Source::Agreements => "agreements",
        Source::BlockedSpaces => "blocked spaces",
        Source::Closings => "closings",
        Source::Rulebooks => "rulebooks",
    }
}

fn decision(item: Item) -> Decision {
    Decision {
        waiting_for: item.waiting_for,
        effect: item.effect.as_ref().map(effects::summary),
        ..decision_about(item.matter)
    }
}

fn decision_about(matter: Matter) -> Decision {
    match matter {
        Matter::Ballot(ballot) => Decision::of_ballot(ballot),
        Matter::Upgrade { to, consenting } => Decision::of_upgrade(to, &consenting),
        Matter::Agreement {
            id,
            proposer,
            deadline_us,
            summary,
            obstacle,
        } => {
            let expires = time::write(deadline_us);
            let mut decision = Decision {
                kind: "agreement",
                id: Some(id),
                since: Some(time::write(proposer.time_us)),
                proposer: proposer.signer,
                description: format!("until {expires}: {summary}"),
                expires: Some(expires),
                next_step: format!(
                    "answer with `consortium agreement accept {id}`, or with `agreement reject`"
                ),
                ..Decision::default()
            };
            if let Some(obstacle) = obstacle {
                decision.kind = "blocked_agreement";
                decision.description = format!("cannot execute, because {obstacle}: {summary}");
                decision.next_step = format!(
                    "withdraw it with `consortium agreement reject {id}`, and propose it again if \
                     you still want it. If the ledger was restored, first try `consortium client \
                     restore`"
                );
            }
            decision
        }
        Matter::BlockedSpace(space) => Decision {
            kind: "space",
            description: blocked::problem(&space),
            next_step: blocked::remedy(&space),
            ..Decision::default()
        },
        Matter::OwnerRequest { prefix, asked_by } => Decision {
            kind: "owner_request",
            proposer: Some(asked_by.join(",")),
            description: format!(
                "change, close or remove the jointly owned space {}",
                advice::word(&prefix)
            ),
            next_step: format!(
                "ask {} which `consortium space` command it ran for {}, and run the same one \
                     if you agree",
                asked_by.join(" or "),
                advice::word(&prefix)
            ),
            ..Decision::default()
        },
        Matter::ClosingRequest(request) => Decision {
            kind: "closing_request",
            since: Some(time::write(request.requested_by.time_us)),
            expires: Some(time::write(request.expires_us)),
            proposer: request.requested_by.signer,
            description: format!(
                "close {}, which needs the agreement of {}",
                advice::word(&request.prefix),
                request.awaited.join(",")
            ),
            next_step: format!(
                "{}. If it needs your agreement, you can decline with `consortium space close \
                     {} --cancel`",
                agree_to_closing(&request.prefix),
                advice::word(&request.prefix)
            ),
            ..Decision::default()
        },
        Matter::Closing(closing) => Decision {
            kind: "closing",
            since: Some(time::write(closing.closed_by.time_us)),
            expires: closing.ready_us.map(|ready_us| {
                time::write(ready_us.saturating_add(CLOSING_WAIT_SECONDS * 1_000_000))
            }),
            proposer: closing.closed_by.signer,
            description: format!(
                "drop the frozen records under {} once they are copied",
                advice::word(&closing.prefix)
            ),
            next_step: format!(
                "{}, and add `--archive URL` if this member has no `archive` job",
                agree_to_closing(&closing.prefix)
            ),
            ..Decision::default()
        },
        Matter::Companions(records) => Decision {
            kind: "closing",
            description: format!(
                "close the documents and private fields of {}",
                advice::word(&records.prefix)
            ),
            next_step: agree_to_closing(&records.prefix),
            ..Decision::default()
        },
        Matter::Rulebook { proposed, plan } => decision_on_rulebook(*proposed, plan),
        Matter::UngrantedReaders {
            prefix,
            readers,
            version,
        } => Decision {
            kind: "readers",
            description: format!(
                "give {} access to {}, as the rulebook says",
                joined(readers, ","),
                advice::word(&prefix)
            ),
            next_step: format!(
                "run `consortium rulebook approve FILE` again with the text in effect, which \
                     `consortium rulebook show {version}` prints"
            ),
            ..Decision::default()
        },
    }
}

fn decision_on_rulebook(proposed: Proposed, plan: Option<Result<Box<Plan>, Error>>) -> Decision {
    let id = proposed.open.id;
    let mut decision = Decision {
        kind: "rulebook",
        id: Some(id),
        since: Some(time::write(proposed.proposed_us)),
        expires: Some(time::write(proposed.open.deadline_us)),
        proposer: Some(proposed.open.proposer),
        description: "adopt a new version of the rulebook".to_owned(),
        next_step: format!(
            "answer with `consortium rulebook approve {id}`, or with `rulebook reject`. \
                 `rulebook show` with that id prints its text"
        ),
        ..Decision::default()
    };

    match plan {
        Some(Ok(plan)) => {
            decision.plan = Some(plan_json(&plan));
            decision.plan_text = Some(format!("Rulebook {id}\n{}", plan_text(&plan)));
        }
        Some(Err(error)) => decision.description += &format!(", but {error}"),
        None => decision.description += ", whose plan `rulebook plan` shows",
    }
    decision
}

fn agree_to_closing(prefix: &[u8]) -> String {
    format!(
        "consent with `consortium space close {}`",
        advice::word(prefix)
    )
}
