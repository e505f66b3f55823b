//! Lists the agreements and drafts that wait for the caller or for a partner.
//!
//! An agreement's terms never change, so each is decrypted and summarised once. The ledger limits
//! the open proposals of each partner, which bounds both the list and the cache.
//!
//! A partner chooses how many records its terms name, so a summary searches no history. It is
//! omitted if the desk's copy cannot rule out an erasure. The full check takes place when somebody
//! opens or approves the agreement.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_blocks::time;
use consortium_business_procedures::agreements::query;
use consortium_client::confidential::is_private;
use consortium_crypto::Digest;
use consortium_records::{Agreement, AgreementState, Condition, Stamp, Who, record_of_part};
use consortium_rulebook::Space;
use futures_util::{StreamExt, stream};

use super::case::{Case, Draft, awaits_approval_of, may, may_approve};
use super::terms::outline;
use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api::{self, AgreementSummary, Amount, Inbox, InboxItem, ItemKind, Signer};
use crate::desk::Desk;
use crate::inbox::{amount_of, lasting, tasks_performed_by};
use crate::json::Json;
use crate::problem::Problem;
use crate::spaces::Book;
use crate::store::Shelf;

const LOADS_AT_ONCE: usize = 8;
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
    /// The key of its only record with an amount, and the amount if the terms have it.
    amount: Option<(Bytes, Option<Amount>)>,
}

/// The gists of the open agreements, with the rulebook by which their spaces were named.
#[derive(Default)]
pub(crate) struct Gists(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    book: Arc<Book>,
    by_id: HashMap<Digest, Arc<Gist>>,
}

impl Gist {
    fn of(case: &Case, approvers: usize, book: &Book) -> Self {
        let lines = match &case.opened {
            Ok(opened) => outline(opened, book),
            Err(_) => vec!["The terms cannot be shown".into()],
        };

        let mut tasks = Vec::new();
        let mut amounts = Vec::new();
        for (key, value) in case
            .opened
            .iter()
            .flat_map(|opened| opened.outline().into_owned().changes)
        {
            let fields = value.as_deref().and_then(Json::parse).unwrap_or(Json::Null);
            tasks.extend(tasks_performed_by(&key, &fields, book));
            if let Some(space) = book.space_of(&key).filter(|space| space.amount.is_some()) {
                amounts.push((key, amount_of(space, |name| fields.get(name))));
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
            copied_keys: copied_keys(case, book),
            made_at: Instant::now(),
            is_small: all.changes.len() + all.conditions.len() <= TRIED_KEYS_MAX,
            tasks,
            amount: if amounts.len() == 1 {
                amounts.pop()
            } else {
                None
            },
        }
    }
}

impl Gists {
    fn lock(&self) -> MutexGuard<'_, Cached> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops the gists that are no longer needed, and returns the others.
    fn retain(&self, open: &[Agreement], book: &Arc<Book>) -> HashMap<Digest, Arc<Gist>> {
        let ids = BTreeSet::from_iter(open.iter().map(|agreement| agreement.id));
        let mut cached = self.lock();
        let is_current = Arc::ptr_eq(&cached.book, book);
        cached.book = Arc::clone(book);
        cached.by_id.retain(|id, gist| {
            let is_due = gist.is_hidden && gist.made_at.elapsed() > HIDDEN_RETENTION;
            is_current && !is_due && ids.contains(id)
        });
        cached.by_id.clone()
    }

    fn insert(&self, id: Digest, gist: &Arc<Gist>, book: &Arc<Book>) {
        let mut cached = self.lock();
        if Arc::ptr_eq(&cached.book, book) {
            cached.by_id.insert(id, Arc::clone(gist));
        }
    }
}

impl Desk {
    /// Returns the inbox without the actions, and our draft or agreement for each id of a task.
    pub(crate) async fn list_agreements(
        &self,
        caller: &Caller,
        book: &Arc<Book>,
    ) -> Result<(Inbox, BTreeMap<Digest, Digest>), Problem> {
        let open = self.open_agreements().await.map_err(Problem::of_read)?;
        let known = self.gists.retain(&open, book);

        let gist_of = async |id: Digest| {
            if let Some(gist) = known.get(&id) {
                return Ok(Some(Arc::clone(gist)));
            }
            let Some(case) = self.load_unchecked(id, book).await? else {
                return Ok(None);
            };

            let approvers = self.approvers_needed(&case, book).await?;
            let gist = Arc::new(Gist::of(&case, approvers, book));
            self.gists.insert(id, &gist, book);
            Ok::<_, Problem>(Some(gist))
        };
        let gists = stream::iter(&open).map(|agreement| gist_of(agreement.id));
        let gists: Vec<_> = gists.buffered(LOADS_AT_ONCE).collect().await;

        let mut listed = Vec::new();
        let mut problems = BTreeSet::new();
        for (agreement, gist) in open.into_iter().zip(gists) {
            match gist {
                Ok(gist) => listed.extend(gist.map(|gist| (agreement, gist))),
                Err(problem) => drop(problems.insert(lasting(problem)?)),
            }
        }

        for mut case in self.open_drafts(book)? {
            if let Err(problem) = Box::pin(self.hide_if_erased(&mut case, book)).await {
                problems.insert(lasting(problem)?);
                continue;
            }

            let approvers = self.approvers_needed(&case, book).await?;
            let gist = Gist::of(&case, approvers, book);
            listed.push((case.sealed, Arc::new(gist)));
        }

        let small = listed.iter().filter(|(_, gist)| gist.is_small);
        let ids = small.map(|(agreement, _)| agreement.id).collect();
        self.refresh_obstacles(&ids, book).await;

        let mut items = Vec::new();
        let mut waiting = Vec::new();
        let mut sent = Vec::new();
        let mut proposals = BTreeMap::new();
        for (agreement, gist) in &listed {
            let is_draft = gist.state == api::AgreementState::Draft;
            let is_our_turn = is_draft || self.is_awaited(agreement);
            let Some(summary) = self.list_item(caller, book, agreement, gist, is_our_turn)? else {
                continue;
            };

            if (is_draft || !is_our_turn) && summary.obstacle.is_none() {
                proposals.extend(gist.tasks.iter().map(|task| (*task, agreement.id)));
            }
            if is_our_turn {
                items.push(item_of(&summary, agreement, book));
                waiting.push(summary);
            } else {
                sent.push(summary);
            }
        }

        let inbox = Inbox {
            items,
            items_left_out: 0,
            is_complete: true,
            agreements: waiting,
            sent,
            closings: Vec::new(),
            tasks: Vec::new(),
            problems,
        };
        Ok((inbox, proposals))
    }

    pub(crate) fn open_drafts(&self, book: &Book) -> Result<Vec<Case>, Problem> {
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
                cases.push(self.case_of_draft(draft, book)?);
            }
        }
        cases.retain(Case::is_undecided);
        Ok(cases)
    }

    pub(crate) fn show_stamp(&self, stamp: &Stamp) -> Signer {
        let name = stamp.signer.as_deref().unwrap_or_default();
        self.show_signer(name, stamp.person.as_deref())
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
        book: &Book,
        agreement: &Agreement,
        gist: &Gist,
        is_our_turn: bool,
    ) -> Result<Option<AgreementSummary>, Problem> {
        if !may(caller, Right::ReadWhole, book, &gist.spaces) {
            return Ok(None);
        }

        let is_intact = |key: &Bytes| {
            self.mirror.last_known_row(key).is_some_and(|row| {
                let is_older = row.changed_at_us() <= Some(agreement.proposer.time_us);
                is_older && !row.has_erasure() && !row.follows_erasure
            })
        };
        let mut amount = None;
        let summary = if gist.copied_keys.iter().all(is_intact) {
            amount = self.amount_in(gist, book);
            gist.lines.clone()
        } else {
            vec!["A record may have been changed or erased, so open the agreement".to_owned()]
        };

        let names = agreement.parties.iter().map(|party| party.who.to_string());
        let names = names.chain(agreement.proposer.signer.clone());
        let mut parties =
            BTreeSet::from_iter(names.filter_map(|name| name.split('/').next().map(str::to_owned)));
        parties.remove(&self.company);

        let mut obstacle = None;
        if may(caller, Right::SeeVerdicts, book, &gist.spaces) {
            obstacle = self.obstacles.of(&agreement.id);
        }

        let approved = self.approvals(&agreement.id, book, &gist.spaces)?.by;
        let may_decide = is_our_turn
            && !gist.is_hidden
            && may_approve(caller, book, &gist.spaces, gist.approvers)
            && awaits_approval_of(caller, &approved, gist.approvers);
        Ok(Some(AgreementSummary {
            id: agreement.id,
            state: gist.state,
            title: agreement.title().map(str::to_owned),
            proposer: self.show_stamp(&agreement.proposer),
            proposed: time::write(agreement.proposer.time_us),
            deadline: time::write(agreement.deadline_us),
            spaces: gist.spaces.clone(),
            summary,
            parties,
            amount,
            obstacle,
            waiting_for: agreement.missing().map(Who::to_string).collect(),
            may_decide,
            approved_by: approved.into_iter().map(|approver| approver.name).collect(),
        }))
    }

    /// Our own draft that leaves the amount as it is, such as a payment, shows the present one.
    fn amount_in(&self, gist: &Gist, book: &Book) -> Option<Amount> {
        let (key, stated) = gist.amount.as_ref()?;
        if stated.is_some() || gist.state != api::AgreementState::Draft {
            return stated.clone();
        }
        let row = self.mirror.last_known_row(key)?;
        amount_of(book.space_of(key)?, |name| row.fields()?.get(name))
    }
}

fn item_of(summary: &AgreementSummary, agreement: &Agreement, book: &Book) -> InboxItem {
    let is_draft = summary.state == api::AgreementState::Draft;
    let title_of = |name: &String| {
        book.named(name)
            .map_or("Other records".into(), Space::title)
    };
    let spaces = Vec::from_iter(summary.spaces.iter().map(title_of)).join(", ");
    InboxItem {
        id: summary.id,
        kind: if is_draft {
            ItemKind::Draft
        } else {
            ItemKind::Agreement
        },
        title: summary.title.clone().unwrap_or(spaces),
        space: None,
        key: None,
        action: None,
        proposal: None,
        parties: summary.parties.clone(),
        amount: summary.amount.clone(),
        since: Some(summary.proposed.clone()),
        due: Some(summary.deadline.clone()),
        due_date: None,
        due_s: Some((agreement.deadline_us / 1_000_000).cast_signed()),
        obstacle: summary.obstacle.clone(),
        may_act: summary.may_decide,
        is_private: is_draft,
    }
}

/// Returns [`Gist::copied_keys`]. A draft has none, because `hide_if_erased` checks it in full.
fn copied_keys(case: &Case, book: &Book) -> Vec<Bytes> {
    let (Ok(opened), None) = (&case.opened, &case.draft) else {
        return Vec::new();
    };

    let mut keys = Vec::new();
    for (key, condition) in &opened.ordinary_terms().conditions {
        let is_erasable = match book.space_of(key) {
            Some(space) => {
                space.settings.is_forgettable || space.fields.iter().any(|field| field.is_erasable)
            }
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
