//! The part of `apply --check` that compares `ledger.agreements` with the certified state.
//!
//! The ledger lists only a member's open agreements, so only those can be reported as missing. It
//! also has no past states of an agreement, so answers are compared only if `apply` has read all
//! events. A proposal never changes, and is always compared.

use std::collections::BTreeSet;

use consortium_records::{AgreementState, Who};
use futures_util::future::try_join_all;
use tokio_postgres::{Client, Row};

use super::agreements::{self, Proposed};
use super::state::Saved;
use crate::Halt;
use crate::apply::check::{CHANGED, MISSING, NOT_ON_LEDGER};
use crate::apply::{Checked, Plan};
use crate::compare::State;
use crate::statements::Statements;

/// How many agreements are looked up at once. Each takes one request.
const LOOKUPS_MAX: usize = 8;

/// Compares the agreements. Returns `None` if there are none, or if they are about to be reloaded.
pub(super) async fn check(
    plan: &Plan<'_>,
    client: &Client,
    saved: &Saved,
    behind: u64,
) -> Result<Option<Checked>, Halt> {
    let Some(member) = &saved.member else {
        return Ok(None);
    };
    if saved.are_agreements_stale || saved.is_removing {
        return Ok(None);
    }

    let mut checked = Checked {
        table: "ledger.agreements".into(),
        height: saved.height,
        behind,
        ..Checked::default()
    };
    let mut missing = open_ids(plan, saved, member).await?;

    let ask = format!(
        "SELECT id, state, waiting_for, deadline > now() AS is_running FROM consortium.agreements
        WHERE $1 IS NULL OR id > $1 ORDER BY id LIMIT {LOOKUPS_MAX}"
    );
    let mut after: Option<String> = None;
    loop {
        let rows = client.rows(&ask, &[&after]).await?;
        let Some(last) = rows.last() else {
            break;
        };
        after = last.get("id");

        let compared = rows.iter().map(|row| difference(plan, client, saved, row));
        for (row, how) in rows.iter().zip(try_join_all(compared).await?) {
            let id: &str = row.get("id");
            missing.remove(id);
            checked.rows += 1;
            if let Some(how) = how {
                checked.differs(id, how);
            }
        }
    }

    for id in missing {
        checked.rows += 1;
        checked.differs(&id, MISSING);
    }
    Ok((checked.rows > 0).then_some(checked))
}

/// Returns the ids of the open agreements of `member` whose proposals `apply` has read.
async fn open_ids(plan: &Plan<'_>, saved: &Saved, member: &str) -> Result<BTreeSet<String>, Halt> {
    let mut ids = BTreeSet::new();
    let mut next = Some(agreements::open_agreements_of(member));
    while let Some(query) = next {
        let page = plan.ledger.page(&query, State::Since(saved.height)).await?;
        for agreement in &page.answer.agreements {
            let is_read = page.sequence <= saved.next || agreement.proposer.time_us < saved.time_us;
            if is_read && agreement.state_at(page.time_us) == AgreementState::Open {
                ids.insert(agreement.id.to_string());
            }
        }
        next = query.after(&page.answer);
    }
    Ok(ids)
}

/// Returns how `row` differs from the ledger's agreement, if it does.
async fn difference(
    plan: &Plan<'_>,
    client: &Client,
    saved: &Saved,
    row: &Row,
) -> Result<Option<&'static str>, Halt> {
    let Ok(id) = row.get::<_, &str>("id").parse() else {
        return Ok(Some(NOT_ON_LEDGER));
    };
    let mut page = agreements::look_up(&plan.ledger, id, saved.height).await?;
    let is_behind = page.sequence > saved.next;
    let state: &str = row.get("state");

    // The table keeps a closed agreement after the ledger has dropped it.
    let Some(agreement) = page.answer.agreements.pop() else {
        let is_open = state == "open" && row.get::<_, bool>("is_running");
        return Ok((is_open && !is_behind).then_some(NOT_ON_LEDGER));
    };

    // An expiry has no event, so such a row can still be marked as open.
    let actual = agreement.state_at(page.time_us);
    let has_same_answers = if state != "open" {
        state == actual.name()
    } else if is_behind || actual == AgreementState::Expired {
        true
    } else {
        let shown: Vec<String> = row.try_get("waiting_for").unwrap_or_default();
        let missing = BTreeSet::from_iter(agreement.missing().map(Who::to_string));
        actual == AgreementState::Open && BTreeSet::from_iter(shown) == missing
    };

    let mut proposed = Proposed::of(&plan.ledger.entries, agreement).await?;
    proposed
        .ignore_other_view(client, plan.reader_text() == saved.reader)
        .await?;

    let is_changed = !has_same_answers || proposed.is_altered(client).await?;
    Ok(is_changed.then_some(CHANGED))
}
