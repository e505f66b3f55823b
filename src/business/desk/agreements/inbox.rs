//! Lists the agreements and drafts that wait for the caller or for a partner.
//!
//! An agreement's terms never change, so each is decrypted and summarised once. The ledger limits
//! the open proposals of each partner, which bounds both the list and the cache.
//!
//! A partner chooses how many records its terms name, so a summary searches no history. It is
//! omitted if the desk's copy cannot rule out an erasure. The full check takes place when somebody
//! opens or approves the agreement.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_business_procedures::agreements::query;
use consortium_client::confidential::is_private;
use consortium_client::unstable::lock;
use consortium_crypto::Digest;
use consortium_records::{Agreement, AgreementState, Condition, Who, record_of_part};
use consortium_rulebook::Space;
use consortium_sheets::Json;
use futures_util::{StreamExt, stream};

use super::case::{Case, Draft, may};
use super::ended::Authors;
use super::subject::Topic;
use super::terms::outline;
use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api::{self, AgreementSummary, Inbox, InboxItem, ItemKind};
use crate::desk::Desk;
use crate::erasure::has_erasable_values;
use crate::inbox::{lasting, tasks_performed_by};
use crate::problem::Problem;
use crate::spaces::ActiveRulebook;
use crate::store::Shelf;

pub(super) const LOADS_AT_ONCE: usize = 8;
/// How long the desk waits before it tries again to open terms, for which it may get a key.
const HIDDEN_RETENTION: Duration = Duration::from_secs(10);
/// Terms with more keys are tried only when somebody opens them.
const TRIED_KEYS_MAX: usize = 32;
const LINES_MAX: usize = 4;
const LINE_CHARS_MAX: usize = 200;

/// The summary of an agreement's terms in a list.
struct Gist {
    spaces: BTreeSet<String>,
    state: api::AgreementState,
    approvers: usize,
    lines: Vec<String>,
    /// Whether the terms cannot be shown, in which case they cannot be approved either.
    is_hidden: bool,
    /// The erasable records of which the terms require a version, and may therefore have a copy.
    copied_keys: Vec<Bytes>,
    made_at: Instant,
    is_small: bool,
    /// The ids of the tasks that it would perform.
    tasks: Vec<Digest>,
    topic: Topic,
}

/// The undecided agreements and drafts.
#[derive(Default)]
pub(crate) struct Listing {
    /// It lacks the tasks, the closings and what has ended.
    pub(crate) inbox: Inbox,
    /// Our draft or agreement for each id of a task.
    pub(crate) proposals: BTreeMap<Digest, Digest>,
    /// It includes those that the caller may not read.
    pub(crate) authors: Authors,
}

/// The gists of the open agreements, with the rulebook by which their spaces were named.
#[derive(Default)]
pub(crate) struct Gists(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    rulebook: Arc<ActiveRulebook>,
    by_id: HashMap<Digest, Arc<Gist>>,
}

impl Gist {
    fn of(case: &Case, approvers: usize, own_company: &str, rulebook: &ActiveRulebook) -> Self {
        let mut lines = vec!["The terms cannot be shown".into()];
        let mut tasks = Vec::new();
        if let Ok(opened) = &case.opened {
            lines = outline(opened, rulebook);
            for (key, value) in &opened.outline().changes {
                let fields = value.as_deref().and_then(Json::parse).unwrap_or_default();
                tasks.extend(tasks_performed_by(key, &fields, rulebook));
            }
        }

        let all = case.sealed.outline();
        let more = lines.len().saturating_sub(LINES_MAX);
        let first = lines.into_iter().take(LINES_MAX).map(abbreviated);
        let rest = (more > 0).then(|| format!("and {more} more"));
        Self {
            spaces: case.spaces.clone(),
            state: case.state(),
            approvers,
            lines: first.chain(rest).collect(),
            is_hidden: case.opened.is_err(),
            copied_keys: copied_keys(case, rulebook),
            made_at: Instant::now(),
            is_small: all.changes.len() + all.conditions.len() <= TRIED_KEYS_MAX,
            tasks,
            topic: Topic::of(case, own_company, rulebook),
        }
    }
}

impl Gists {
    /// Drops the gists that are no longer needed, and returns the others.
    fn retain(
        &self,
        open: &[Agreement],
        rulebook: &Arc<ActiveRulebook>,
    ) -> HashMap<Digest, Arc<Gist>> {
        let ids = BTreeSet::from_iter(open.iter().map(|agreement| agreement.id));
        let mut cached = lock(&self.0);
        let is_current = Arc::ptr_eq(&cached.rulebook, rulebook);
        cached.rulebook = Arc::clone(rulebook);
        cached.by_id.retain(|id, gist| {
            let is_due = gist.is_hidden && gist.made_at.elapsed() > HIDDEN_RETENTION;
            is_current && !is_due && ids.contains(id)
        });
        cached.by_id.clone()
    }

    fn insert(&self, id: Digest, gist: &Arc<Gist>, rulebook: &Arc<ActiveRulebook>) {
        let mut cached = lock(&self.0);
        if Arc::ptr_eq(&cached.rulebook, rulebook) {
            cached.by_id.insert(id, Arc::clone(gist));
        }
    }
}

impl Desk {
    pub(crate) async fn list_agreements(
        &self,
        caller: &Caller,
        rulebook: &Arc<ActiveRulebook>,
    ) -> Result<Listing, Problem> {
        let open = self.open_agreements().await.map_err(Problem::of_read)?;
        let known = self.gists.retain(&open, rulebook);

        let gist_of = async |id: Digest| {
            if let Some(gist) = known.get(&id) {
                return Ok(Some(Arc::clone(gist)));
            }
            let Some(case) = self.load_unchecked(id, rulebook).await? else {
                return Ok(None);
            };

            let approvers = self.approvers_needed(&case, rulebook).await?;
            let gist = Arc::new(Gist::of(&case, approvers, &self.company, rulebook));
            self.gists.insert(id, &gist, rulebook);
            Ok::<_, Problem>(Some(gist))
        };
        let gists = stream::iter(&open).map(|agreement| gist_of(agreement.id));
        let gists: Vec<_> = gists.buffered(LOADS_AT_ONCE).collect().await;

        let mut listing = Listing::default();
        let Listing {
            inbox,
            proposals,
            authors,
        } = &mut listing;
        let mut listed = Vec::new();
        for (agreement, gist) in open.into_iter().zip(gists) {
            authors.insert(agreement.id, self.author_of(&agreement));
            match gist {
                Ok(gist) => listed.extend(gist.map(|gist| (agreement, gist))),
                Err(problem) => drop(inbox.problems.insert(lasting(problem)?)),
            }
        }

        for mut case in self.open_drafts(rulebook)? {
            authors.insert(case.sealed.id, self.author_of(&case.sealed));
            if let Err(problem) = Box::pin(self.hide_if_erased(&mut case, rulebook)).await {
                inbox.problems.insert(lasting(problem)?);
                continue;
            }

            let approvers = self.approvers_needed(&case, rulebook).await?;
            let gist = Gist::of(&case, approvers, &self.company, rulebook);
            listed.push((case.sealed, Arc::new(gist)));
        }

        let small = listed.iter().filter(|(_, gist)| gist.is_small);
        let ids = small.map(|(agreement, _)| agreement.id).collect();
        self.refresh_obstacles(&ids, rulebook).await;

        for (agreement, gist) in &listed {
            let is_draft = gist.state == api::AgreementState::Draft;
            let is_our_turn = is_draft || self.is_awaited(agreement);
            let Some(summary) = self.list_item(caller, rulebook, agreement, gist, is_our_turn)?
            else {
                continue;
            };

            if (is_draft || !is_our_turn) && summary.obstacle.is_none() {
                proposals.extend(gist.tasks.iter().map(|task| (*task, agreement.id)));
            }
            if is_our_turn {
                inbox
                    .items
                    .push(item_of(&summary, agreement, gist, rulebook));
                inbox.agreements.push(summary);
            } else {
                inbox.sent.push(summary);
            }
        }
        Ok(listing)
    }

    pub(crate) fn open_drafts(&self, rulebook: &ActiveRulebook) -> Result<Vec<Case>, Problem> {
        let mut drafts = self.store.all::<Draft>(Shelf::Draft)?;
        drafts.sort_by_key(|(_, draft)| draft.created_s);

        let mut cases = Vec::new();
        for (_, draft) in drafts {
            // A crash can leave a draft on both shelves.
            if self
                .store
                .get::<Draft>(Shelf::DecidedDraft, &draft.id)?
                .is_none()
            {
                cases.push(self.case_of_draft(draft, rulebook)?);
            }
        }
        cases.retain(Case::is_undecided);
        Ok(cases)
    }

    /// Returns the company's open agreements, oldest first.
    async fn open_agreements(&self) -> Result<Vec<Agreement>, Problem> {
        let mut open = Vec::new();
        let mut next = Some(self.client.query(query(&self.company)).await?);
        while let Some(page) = next {
            next = self.client.next_page(&page).await?;
            open.extend(page.answer.agreements);
        }

        let now_us = self.store.corrected_now_s() * 1_000_000;
        open.retain(|agreement| agreement.state_at(now_us) == AgreementState::Open);
        open.sort_by_key(|agreement| agreement.proposer.time_us);
        Ok(open)
    }

    fn list_item(
        &self,
        caller: &Caller,
        rulebook: &ActiveRulebook,
        agreement: &Agreement,
        gist: &Gist,
        is_our_turn: bool,
    ) -> Result<Option<AgreementSummary>, Problem> {
        if !may(caller, Right::ReadWhole, rulebook, &gist.spaces) {
            return Ok(None);
        }

        let is_intact = |key: &Bytes| {
            self.mirror.last_known_row(key).is_some_and(|row| {
                let is_older = row.changed_at_us() <= Some(agreement.proposer.time_us);
                is_older && !row.has_erasure() && !row.follows_erasure
            })
        };
        let (subject, summary) = if gist.copied_keys.iter().all(is_intact) {
            (
                gist.topic.subject(&self.mirror, rulebook),
                gist.lines.clone(),
            )
        } else {
            let advice = "A record may have been changed or erased, so open the agreement";
            let subject = gist.topic.lasting_subject(&self.mirror, rulebook);
            (subject, vec![advice.to_owned()])
        };

        let mut obstacle = None;
        if may(caller, Right::SeeVerdicts, rulebook, &gist.spaces) {
            obstacle = self.obstacles.of(&agreement.id);
        }

        let approvals = self.approvals(&agreement.id, rulebook, &gist.spaces)?;
        let may_decide = is_our_turn
            && !gist.is_hidden
            && approvals.awaits(caller, rulebook, &gist.spaces, gist.approvers);
        Ok(Some(AgreementSummary {
            head: self.show_head(agreement, gist.state),
            spaces: gist.spaces.clone(),
            summary,
            subject,
            obstacle,
            waiting_for: agreement.missing().map(Who::to_string).collect(),
            may_decide,
            approved_by: approvals.names(),
        }))
    }
}

fn item_of(
    summary: &AgreementSummary,
    agreement: &Agreement,
    gist: &Gist,
    rulebook: &ActiveRulebook,
) -> InboxItem {
    let is_draft = gist.state == api::AgreementState::Draft;
    let title_of = |name: &String| {
        rulebook
            .named(name)
            .map_or("Other records".into(), Space::title)
    };
    let spaces = Vec::from_iter(summary.spaces.iter().map(title_of)).join(", ");
    InboxItem {
        id: agreement.id,
        kind: if is_draft {
            ItemKind::Draft
        } else {
            ItemKind::Agreement
        },
        title: summary.head.title.clone().unwrap_or(spaces),
        subject: summary.subject.clone(),
        action: None,
        proposal: None,
        since: Some(summary.head.proposed.clone()),
        due: Some(summary.head.deadline.clone()),
        due_date: None,
        due_s: Some((agreement.deadline_us / 1_000_000).cast_signed()),
        obstacle: summary.obstacle.clone(),
        may_act: summary.may_decide,
        is_private: is_draft || gist.topic.is_key_private,
    }
}

/// Returns [`Gist::copied_keys`]. A draft has none, because `hide_if_erased` checks it in full.
fn copied_keys(case: &Case, rulebook: &ActiveRulebook) -> Vec<Bytes> {
    let (Ok(opened), None) = (&case.opened, &case.draft) else {
        return Vec::new();
    };

    let mut keys = Vec::new();
    for (key, condition) in &opened.ordinary_terms().conditions {
        let is_erasable = match rulebook.space_of(key) {
            Some(space) => has_erasable_values(space),
            None => is_private(key) && record_of_part(key).is_none(),
        };
        if is_erasable && matches!(condition, Condition::Version(1..)) {
            keys.push(Bytes::copy_from_slice(key));
        }
    }
    keys
}

fn abbreviated(mut line: String) -> String {
    if let Some((end, _)) = line.char_indices().nth(LINE_CHARS_MAX) {
        line.replace_range(end.., "…");
    }
    line
}
