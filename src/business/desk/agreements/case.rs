//! An agreement or a draft, decrypted, and what a caller may do with it.
//!
//! A draft is our own proposal before the desk has signed it. A proposal carries the company's
//! signature, so it needs the same approvals as an acceptance. Otherwise a clerk could accept a
//! partner's terms by proposing them back. A draft without parties is a write that waits for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_client::entries::{Error, Hidden};
use consortium_crypto::{Digest, sha256};
use consortium_records::unstable::is_erasure_count;
use consortium_records::{
    Agreement, AgreementState, Condition, FieldSet, Operation, Proposal, Stamp, Who, record_of_part,
};
use consortium_rulebook::Space;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::present::READS_AT_ONCE;
use crate::access::caller::{Caller, Identity};
use crate::access::rights::Right;
use crate::actions::premises::may_be_premise;
use crate::api::{AgreementState as State, Ending};
use crate::desk::Desk;
use crate::mirror::current::Current;
use crate::mirror::row::Row;
use crate::problem::{Code, Problem, unless_refused};
use crate::quotes::{Quote, Quotes};
use crate::spaces::ActiveRulebook;
use crate::store::Shelf;
use crate::writes::journal::outcome_unknown;

/// This is as long as an agreement can stay open.
pub(super) const RETENTION: Duration = Duration::from_secs(90 * 86_400);
/// How long the inbox lists what has ended. This outlasts the longest interval between a person's
/// emails, and the time for which the request that made a draft can be repeated.
pub(super) const DECIDED_RETENTION: Duration = Duration::from_secs(14 * 86_400);
/// How many versions of a draft's record are searched for an erasure.
const SEARCHED_VERSIONS_MAX: u16 = 100;

pub(super) const ERASED: &str = "data in this draft may have been erased, so make a new draft";

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Draft {
    pub(crate) id: Digest,
    /// The plain `propose` operation in hex.
    pub(crate) operation: String,
    pub(crate) author: Identity,
    pub(crate) created_s: u64,
    pub(crate) stage: Stage,
    /// How often sending it has failed. The journal keeps the outcome of each attempt.
    pub(crate) refusals: u32,
    /// The id for the ledger, which the same request has at every desk.
    pub(crate) ledger_id: Option<Digest>,
    /// Whether it has no parties. `operation` then names our company, because it needs one.
    #[serde(default)]
    pub(crate) is_write: bool,
    /// Whether `[two_people_for]` has applied to its author.
    #[serde(default)]
    pub(crate) needs_two_people: bool,
    /// Those of its records that had erased values when it was made.
    pub(crate) erased: BTreeSet<Digest>,
    /// The records for which it may have erasable values, as they were when it was made.
    #[serde(default)]
    pub(crate) erasable: Vec<Seen>,
    /// Whether its terms and title have been deleted. `operation` then only names the spaces.
    #[serde(default)]
    pub(crate) is_purged: bool,
    /// The erasable values that its title quotes.
    #[serde(default)]
    pub(crate) quotes: Quotes,
    /// Those that its terms quote.
    #[serde(default)]
    pub(super) sources: Vec<Source>,
}

/// A quote, and the last record that was seen to have it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) quote: Quote,
    pub(super) record: Seen,
}

/// A record, and the time of the version that the desk has seen.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen {
    key: Vec<u8>,
    time_us: Option<u64>,
    /// The [`Row::erasure_count`] that this version already had.
    #[serde(default)]
    erasure_count: usize,
    /// The erasable fields that were not hidden in this version.
    #[serde(default)]
    fields: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    Waiting,
    /// These people have approved it, and the desk may have signed it.
    Sending {
        people: String,
        /// Its remaining lifetime, if it has waited for an approval.
        seconds_left: Option<u32>,
    },
    Sent {
        id: Digest,
    },
    Written,
    Rejected,
    /// Its author has rejected it.
    Withdrawn,
    /// It has lost its terms before anybody decided on it.
    Erased,
    /// It may have been signed, for example by another desk, so it must never be sent again.
    Unknown,
}

pub(crate) struct Case {
    /// The agreement as the ledger has it.
    pub(crate) sealed: Agreement,
    /// The same with plain terms, or the reason why they cannot be decrypted.
    pub(crate) opened: Result<Agreement, String>,
    pub(crate) draft: Option<Draft>,
    /// The spaces of all its keys. Those outside the rulebook count as `*`.
    pub(crate) spaces: BTreeSet<String>,
    /// The time at which it was loaded, which decides whether it has expired.
    now_s: u64,
}

impl Draft {
    pub(crate) fn proposal(&self) -> Result<Proposal, Problem> {
        let bytes = hex::decode(&self.operation).map_err(Problem::internal)?;
        match Operation::from_bytes(&bytes) {
            Ok(Operation::Propose(proposal)) => Ok(proposal),
            Ok(_) | Err(_) => Err(Problem::internal("a draft is damaged")),
        }
    }

    pub(crate) fn has_quotes(&self) -> bool {
        !self.quotes.is_empty() || !self.sources.is_empty()
    }
}

impl Seen {
    pub(crate) fn of(row: &Row, space: &Space) -> Self {
        let mut fields = erasable_fields(space);
        fields.retain(|name| row.hidden_fields.iter().all(|field| field.name != *name));
        Self {
            key: row.key.to_vec(),
            time_us: row.changed_at_us(),
            erasure_count: row.erasure_count(),
            fields,
        }
    }

    /// Returns whether `row` may show an erasure that the desk had not seen.
    fn may_be_erased_in(&self, row: &Row) -> bool {
        let has_become = |reason: Hidden| {
            let mut hidden = row.hidden_fields.iter();
            hidden.any(|field| field.reason == reason && self.fields.contains(&field.name))
        };
        if row.erasure_count() > self.erasure_count || has_become(Hidden::Forgotten) {
            return true;
        }

        // The erased fields of a closed record are reported as unavailable.
        let is_unavailable = has_become(Hidden::Unavailable);
        if row.changed_at_us() <= self.time_us {
            return is_unavailable;
        }

        // In a later version, a field that is still erased looks like one that was erased again.
        row.has_erasure() || is_unavailable && row.follows_erasure
    }

    /// Returns whether a record of `space` would still show the erasure of each field.
    fn is_traceable_in(&self, space: &Space) -> bool {
        let erasable = erasable_fields(space);
        self.fields.iter().all(|name| erasable.contains(name))
    }
}

impl Case {
    pub(crate) fn state(&self) -> State {
        let stage = self.draft.as_ref().map(|draft| &draft.stage);
        match (stage, self.sealed.state_at(self.now_s * 1_000_000)) {
            (Some(Stage::Rejected | Stage::Withdrawn | Stage::Erased), _)
            | (_, AgreementState::Rejected) => State::Rejected,
            (Some(Stage::Written), _) | (_, AgreementState::Executed) => State::Executed,
            (Some(_), AgreementState::Open) => State::Draft,
            (None, AgreementState::Open) => State::Open,
            (_, _) => State::Expired,
        }
    }

    pub(super) fn ending(&self) -> Option<Ending> {
        let stage = self.draft.as_ref().map(|draft| &draft.stage);
        match self.state() {
            State::Draft | State::Open => None,
            State::Executed => Some(Ending::Executed),
            State::Expired => Some(Ending::Expired),
            State::Rejected if stage == Some(&Stage::Erased) => Some(Ending::Erased),
            State::Rejected if self.is_withdrawn() => Some(Ending::Withdrawn),
            State::Rejected => Some(Ending::Rejected),
        }
    }

    fn is_withdrawn(&self) -> bool {
        let Some(closed_by) = &self.sealed.closed_by else {
            return matches!(&self.draft, Some(draft) if draft.stage == Stage::Withdrawn);
        };

        // A member can withdraw for its client.
        let proposer = self.sealed.proposer.signer.as_deref().unwrap_or_default();
        [Some(proposer), proposer.split('/').next()].contains(&closed_by.signer.as_deref())
    }

    /// Returns the time from its loading until its deadline.
    pub(super) fn seconds_left(&self) -> u32 {
        let seconds = (self.sealed.deadline_us / 1_000_000).saturating_sub(self.now_s);
        u32::try_from(seconds).unwrap_or(u32::MAX)
    }

    pub(crate) fn is_undecided(&self) -> bool {
        matches!(self.state(), State::Draft | State::Open)
    }
}

/// Returns whether `caller` has `right` in each of the `spaces`.
pub(crate) fn may(
    caller: &Caller,
    right: Right,
    rulebook: &ActiveRulebook,
    spaces: &BTreeSet<String>,
) -> bool {
    spaces.iter().all(|name| caller.may(right, rulebook, name))
}

impl Desk {
    /// Returns the agreement or the draft `id`, if the caller may see all fields of its spaces, and
    /// the rulebook in effect.
    pub(crate) async fn case(
        &self,
        caller: &Caller,
        id: Digest,
    ) -> Result<(Case, Arc<ActiveRulebook>), Problem> {
        // A copy that lags could miss the erasure of a value that the terms contain.
        self.current().await?;
        let rulebook = self.mirror.rulebook();
        let found = self.load(id, &rulebook).await?;
        let readable = found.filter(|case| may(caller, Right::ReadWhole, &rulebook, &case.spaces));
        let Some(case) = readable else {
            return Err(Code::NotFound.because("there is no such agreement that you may read"));
        };
        Ok((case, rulebook))
    }

    pub(crate) async fn load(
        &self,
        mut id: Digest,
        rulebook: &ActiveRulebook,
    ) -> Result<Option<Case>, Problem> {
        if let Some(draft) = self.draft(&id)? {
            match draft.stage {
                Stage::Sent { id: sent } => id = sent,
                Stage::Unknown => return Err(outcome_unknown()),
                Stage::Waiting
                | Stage::Sending { .. }
                | Stage::Written
                | Stage::Rejected
                | Stage::Withdrawn
                | Stage::Erased => {
                    let mut case = self.case_of_draft(draft, rulebook)?;
                    Box::pin(self.hide_if_erased(&mut case, rulebook)).await?;
                    return Ok(Some(case));
                }
            }
        }

        let Some(mut case) = Box::pin(self.load_unchecked(id, rulebook)).await? else {
            return Ok(None);
        };
        if case.opened.is_ok()
            && case.sealed.state == AgreementState::Open
            && let Err(error) = Box::pin(self.entries.refuse_erased_terms(&case.sealed)).await
        {
            case.opened = Err(reason_to_hide(error)?);
        }
        Ok(Some(case))
    }

    /// Returns the agreement `id` without checking for erasures, which takes a request per record.
    pub(super) async fn load_unchecked(
        &self,
        id: Digest,
        rulebook: &ActiveRulebook,
    ) -> Result<Option<Case>, Problem> {
        let mut page = self.client.agreement(id).await?;
        let Some(sealed) = page.answer.agreements.pop() else {
            return Ok(None);
        };

        self.entries.include(page.height);
        let opened = match self.entries.open_agreement(&sealed).await {
            Ok(opened) => Ok(opened),
            Err(error) => Err(reason_to_hide(error)?),
        };
        Ok(Some(Case {
            spaces: spaces_of(&sealed, rulebook),
            sealed,
            opened,
            draft: None,
            now_s: self.store.corrected_now_s(),
        }))
    }

    pub(crate) fn case_of_draft(
        &self,
        draft: Draft,
        rulebook: &ActiveRulebook,
    ) -> Result<Case, Problem> {
        let mut agreement = Agreement::draft(
            draft.id,
            draft.proposal()?,
            self.client.public(),
            self.signer.clone(),
            draft.created_s * 1_000_000,
        );
        agreement.proposer.person = Some(draft.author.person.clone());
        if draft.is_write {
            agreement.parties.clear();
        }

        // The draft may have a copy of the erased value, and signing it would restore that.
        let opened = if !draft.is_purged && self.erased_among(&agreement).is_subset(&draft.erased) {
            Ok(agreement.clone())
        } else {
            Err(ERASED.to_owned())
        };
        Ok(Case {
            spaces: spaces_of(&agreement, rulebook),
            opened,
            sealed: agreement,
            draft: Some(draft),
            now_s: self.store.corrected_now_s(),
        })
    }

    /// Returns the digests of the keys that `agreement` changes, and that have erased values.
    fn erased_among(&self, agreement: &Agreement) -> BTreeSet<Digest> {
        let mut erased = BTreeSet::new();
        for (key, _) in &agreement.outline().changes {
            if self
                .mirror
                .last_known_row(key)
                .is_some_and(|row| row.has_erasure())
            {
                erased.insert(sha256(&[key]));
            }
        }
        erased
    }

    /// Notes the present state of the records for which a new `draft` may have erasable values.
    pub(super) async fn watch_erasable(
        &self,
        draft: &mut Draft,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        let agreement = self.case_of_draft(draft.clone(), rulebook)?.sealed;
        let is_erasable = |key: &Bytes, set: Option<&FieldSet>| {
            let Some(space) = rulebook.space_of(key) else {
                return false;
            };
            let is_named = |name: &str| {
                set.is_none_or(|set| set.fields.contains(name) || set.expected.contains(name))
            };
            let mut fields = space.fields.iter();
            space.settings.is_forgettable
                || fields.any(|field| field.is_erasable && is_named(&field.name))
        };

        let changes = agreement.ordinary_terms().changes.iter();
        let mut keys = Vec::from_iter(changes.map(|(key, _)| (key, None)));
        for set in agreement.sets() {
            keys.extend(set.keys.iter().map(|key| (key, Some(set))));
        }
        keys.retain(|(key, set)| is_erasable(key, *set));

        if !keys.is_empty() {
            let current = self.current().await?;
            for keys in keys.chunks(READS_AT_ONCE) {
                let reads = keys.iter().map(|(key, _)| self.see(key, current, rulebook));
                let found = try_join_all(reads).await?;
                draft.erasable.extend(found.into_iter().flatten());
            }
        }

        draft.erased = self.erased_among(&agreement);
        for seen in draft.erasable.iter().filter(|seen| seen.erasure_count > 0) {
            draft.erased.insert(sha256(&[&seen.key]));
        }
        Ok(())
    }

    /// Returns the state of a record, if it exists.
    async fn see(
        &self,
        key: &[u8],
        current: Current,
        rulebook: &ActiveRulebook,
    ) -> Result<Option<Seen>, Problem> {
        let Some(space) = rulebook.space_of(key) else {
            return Ok(None);
        };
        let mut row = self.mirror.last_known_row(key);
        if row.is_none() && !self.mirror.covers(current, key) {
            let entry = self.read_existing(key).await?;
            row = entry.map(|entry| Arc::new(Row::of(entry, space)));
        }
        Ok(row.map(|row| Seen::of(&row, space)))
    }

    /// Hides the terms of a draft whose record may have been erased.
    pub(crate) async fn hide_if_erased(
        &self,
        case: &mut Case,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        if let Some(draft) = &case.draft
            && self.may_any_be_erased(&draft.erasable, rulebook).await?
        {
            case.opened = Err(ERASED.to_owned());
        }
        Ok(())
    }

    pub(super) async fn may_any_be_erased(
        &self,
        records: &[Seen],
        rulebook: &ActiveRulebook,
    ) -> Result<bool, Problem> {
        for seen in records {
            // A key that the desk cannot read must not keep people from rejecting the draft.
            if unless_refused(self.may_be_erased_since(seen, rulebook).await)?.unwrap_or(true) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the record may have been erased since it was `seen`. If it has been deleted
    /// or written again, only its history shows that.
    async fn may_be_erased_since(
        &self,
        seen: &Seen,
        rulebook: &ActiveRulebook,
    ) -> Result<bool, Problem> {
        let space = rulebook.space_of(&seen.key);
        let Some(space) = space.filter(|space| seen.is_traceable_in(space)) else {
            return Ok(true);
        };

        // The erasure of a hidden key leaves its old row until the space has been listed again.
        let is_loaded = self.mirror.last_known().is_loaded(&space.name);
        if let Some(row) = self.mirror.last_known_row(&seen.key) {
            if seen.may_be_erased_in(&row) {
                return Ok(true);
            }
            if is_loaded && row.changed_at_us() == seen.time_us {
                return Ok(false);
            }
        }

        let mut versions = self
            .versions(&seen.key, None, SEARCHED_VERSIONS_MAX)
            .await?;
        if versions.iter().all(|entry| entry.time_us > seen.time_us) {
            return Ok(true);
        }

        versions.retain(|entry| entry.time_us >= seen.time_us);
        let mut rows = versions.into_iter().map(|entry| Row::of(entry, space));
        Ok(rows.any(|row| seen.may_be_erased_in(&row)))
    }

    pub(crate) fn draft(&self, id: &Digest) -> Result<Option<Draft>, Problem> {
        // In the other order, both reads could miss a draft that `save_draft` moves meanwhile.
        let undecided = self.store.get(Shelf::Draft, id)?;
        let decided = self.store.get(Shelf::DecidedDraft, id)?;
        Ok(decided.or(undecided))
    }

    /// Moves a draft that has been decided out of the inbox's way.
    pub(crate) async fn save_draft(&self, draft: &Draft) -> Result<(), Problem> {
        // The note of the request that has made the draft must not be lost without it.
        self.log.save(Vec::new()).await?;

        let store = &self.store;
        let mut decided = draft.clone();
        match draft.stage {
            Stage::Waiting | Stage::Sending { .. } => {
                // If it expires, it must outlast the note that has its title.
                let lifetime = RETENTION + DECIDED_RETENTION;
                return store.put(Shelf::Draft, &draft.id, draft, lifetime).await;
            }
            // The terms may have a value that is erased later.
            Stage::Sent { .. } | Stage::Unknown => {
                decided.operation.clear();
                decided.erasable.clear();
                decided.quotes.clear();
                decided.sources.clear();
            }
            Stage::Written => self.drop_terms(&mut decided)?,
            Stage::Rejected | Stage::Withdrawn | Stage::Erased => {}
        }

        store
            .put(Shelf::DecidedDraft, &draft.id, &decided, DECIDED_RETENTION)
            .await?;
        store.remove(Shelf::Draft, &draft.id).await
    }

    /// Returns whether the desk's key can answer for `party`.
    pub(crate) fn answers_for(&self, party: &Who) -> bool {
        [&self.company, &self.signer].contains(&&party.to_string())
    }

    /// Returns whether the ledger waits for the desk's acceptance of `agreement`.
    pub(crate) fn is_awaited(&self, agreement: &Agreement) -> bool {
        let is_proposer = agreement.proposer.client == self.client.public();

        // An acceptance lapses if the desk's key is replaced.
        let has_lapsed = |stamp: &Stamp| {
            stamp.signer.as_ref() == Some(&self.signer) && stamp.client != self.client.public()
        };
        let mut ours = agreement
            .parties
            .iter()
            .filter(|party| self.answers_for(&party.who));
        !is_proposer && ours.any(|party| party.acceptance.as_ref().is_none_or(has_lapsed))
    }

    pub(super) fn is_our_turn(&self, case: &Case) -> bool {
        case.is_undecided() && (case.draft.is_some() || self.is_awaited(&case.sealed))
    }

    /// Returns the proposal or the acceptance that the desk's key has signed.
    pub(super) fn own_stamp<'a>(&self, agreement: &'a Agreement) -> Option<&'a Stamp> {
        let acceptances = agreement.parties.iter().flat_map(|party| &party.acceptance);
        let mut stamps = acceptances.chain([&agreement.proposer]);
        stamps.find(|stamp| stamp.client == self.client.public())
    }

    /// Returns the person who has proposed `agreement`, if they have done so with the desk's key.
    pub(super) fn author_of(&self, agreement: &Agreement) -> Option<String> {
        if agreement.proposer.client != self.client.public() {
            return None;
        }
        agreement.proposer.person.clone()
    }

    /// Returns whether `caller` may reject the agreement, or withdraw it if it is ours. Both take
    /// a signature, so the right to write is enough only for a draft.
    pub(crate) fn may_reject(
        &self,
        caller: &Caller,
        rulebook: &ActiveRulebook,
        case: &Case,
    ) -> bool {
        let agreement = &case.sealed;
        let is_ours = agreement.proposer.signer.as_ref() == Some(&self.signer);
        let is_party = agreement
            .parties
            .iter()
            .any(|party| self.answers_for(&party.who));

        let has = |right| may(caller, right, rulebook, &case.spaces);
        (is_ours || is_party) && has(Right::Approve) || case.draft.is_some() && has(Right::Write)
    }

    /// Waits until no other request decides on the agreement `id`.
    pub(crate) async fn lock_case(&self, id: &Digest) -> impl Sized + use<> {
        self.lock(sha256(&[b"case\0", id.as_bytes()])).await
    }
}

/// Returns why terms cannot be shown, or fails if `error` may be temporary.
fn reason_to_hide(error: Error) -> Result<String, Problem> {
    if let Error::Record { message, .. } = error {
        return Ok(message);
    }

    let problem = Problem::from(error);
    if problem.code.is_inconclusive() {
        return Err(problem);
    }
    Ok(problem.message)
}

fn erasable_fields(space: &Space) -> Vec<String> {
    let erasable = space.fields.iter().filter(|field| field.is_erasable);
    erasable.map(|field| field.name.clone()).collect()
}

fn spaces_of(agreement: &Agreement, rulebook: &ActiveRulebook) -> BTreeSet<String> {
    let all = agreement.outline().into_owned();
    let all = all.without_title().without_people();
    let name = |key: &Bytes| {
        rulebook
            .name_for(record_of_part(key).unwrap_or(key))
            .to_owned()
    };
    let changed = BTreeSet::from_iter(all.changes.iter().map(|(key, _)| name(key)));

    // Whoever may approve a task's change needs no further right for what has opened the task.
    let mut spaces = changed.clone();
    for (key, condition) in &all.conditions {
        let is_premise = matches!(condition, Condition::Version(_))
            && changed
                .iter()
                .any(|space| may_be_premise(key, space, rulebook));
        if !is_premise && !is_erasure_count(key) {
            spaces.insert(name(key));
        }
    }
    spaces
}
