//! Consents to closings or declines them, with the rights and approvals that an agreement needs.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_api::NamedMember;
use consortium_blocks::time;
use consortium_business_procedures::closing::{
    can_be_in_breach, in_breach, is_voted, nested, unfinished,
};
use consortium_business_procedures::effects;
use consortium_business_procedures::pending::{self, Matter};
use consortium_committee::MemberId;
use consortium_crypto::{Digest, sha256};
use consortium_records::{Operation, Stamp};
use tokio::sync::Mutex;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api::{self, ClosingDecided, ClosingEffect, Inbox, InboxItem, ItemKind, Subject};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;

/// Finding the waiting closings lists all closings, so the inboxes share the result until the next
/// transaction. A closing also advances without one, so they do that for at most this long.
const LIST_AGE_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Cache(Mutex<Option<Cached>>);

#[derive(Clone)]
struct Cached {
    read_at: Instant,
    /// The number of transactions that the desk's copy had before the read.
    sequence: u64,
    all: Vec<Waiting>,
}

#[derive(Clone)]
struct Waiting {
    prefix: Bytes,
    asked_by: Stamp,
    /// The digest that a consent names.
    contents: Digest,
    /// A closing that the members have voted for does not expire, and cannot be declined.
    expires_us: Option<u64>,
    is_confirmed: bool,
}

impl Waiting {
    /// Returns `None` if no person has to decide, or the records are still being examined.
    fn of(matter: &Matter) -> Option<Self> {
        if let Matter::ClosingRequest(request) = matter {
            return Some(Self {
                contents: request.contents()?,
                prefix: request.prefix.clone(),
                asked_by: request.requested_by.clone(),
                expires_us: Some(request.expires_us),
                is_confirmed: false,
            });
        }
        let Matter::Closing(closing) = matter else {
            return None;
        };
        if !is_voted(&closing.closed_by) {
            return None;
        }
        Some(Self {
            contents: closing.content?,
            prefix: closing.prefix.clone(),
            asked_by: closing.closed_by.clone(),
            expires_us: None,
            is_confirmed: !closing.confirmations.is_empty(),
        })
    }

    /// A later request for the same prefix has another id, and needs its own approvals.
    fn id(&self) -> Digest {
        sha256(&[
            b"closing",
            &self.asked_by.time_us.to_le_bytes(),
            self.contents.as_bytes(),
            &self.prefix,
        ])
    }

    fn to_item(&self, shown: &api::Closing, own_company: &str) -> InboxItem {
        let title = match shown.prefix.as_str() {
            "" => format!("Close all {}", shown.space),
            prefix => format!("Close the {} whose keys begin with {prefix}", shown.space),
        };
        let signer = shown.asked_by.as_deref();
        let company = signer.and_then(|name| name.split('/').next());
        let partner = company.filter(|name| *name != own_company);

        InboxItem {
            id: shown.id,
            kind: ItemKind::Closing,
            title,
            subject: Subject {
                space: Some(shown.space.clone()),
                parties: BTreeSet::from_iter(partner.map(str::to_owned)),
                ..Subject::default()
            },
            action: None,
            proposal: None,
            since: Some(time::write(self.asked_by.time_us)),
            due: self.expires_us.map(time::write),
            due_date: None,
            due_s: self
                .expires_us
                .map(|time_us| (time_us / 1_000_000).cast_signed()),
            obstacle: None,
            may_act: shown.may_decide,
            is_private: false,
        }
    }

    fn is_for(&self, caller: &Caller, rulebook: &ActiveRulebook) -> bool {
        let space = rulebook.space_of(&self.prefix);
        space.is_some_and(|space| caller.may(Right::Approve, rulebook, &space.name))
    }
}

/// Returns whether `matter` is a closing that the caller can decide at the desk.
pub(crate) fn is_listed(matter: &Matter, caller: &Caller, rulebook: &ActiveRulebook) -> bool {
    Waiting::of(matter).is_some_and(|closing| closing.is_for(caller, rulebook))
}

impl Desk {
    pub(crate) async fn add_closings(
        &self,
        inbox: &mut Inbox,
        caller: &Caller,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        for closing in self.closings_for(caller, rulebook, LIST_AGE_MAX).await? {
            let space = rulebook.name_for(&closing.prefix).to_owned();
            let spaces = BTreeSet::from([space.clone()]);
            let needed = self.approvers_max(&space, rulebook);
            let approvals = self.approvals(&closing.id(), rulebook, &spaces)?;
            let shown = api::Closing {
                id: closing.id(),
                space,
                prefix: rulebook.short_key(&closing.prefix),
                asked_by: closing.asked_by.signer.clone(),
                may_decide: approvals.awaits(caller, rulebook, &spaces, needed),
                may_decline: closing.expires_us.is_some(),
                approved_by: approvals.names(),
            };
            inbox.items.push(closing.to_item(&shown, &self.company));
            inbox.closings.push(shown);
        }
        Ok(())
    }

    pub(crate) async fn closing_effect(
        &self,
        caller: &Caller,
        id: Digest,
    ) -> Result<ClosingEffect, Problem> {
        let rulebook = self.current_rulebook().await?;
        let closing = self.find_closing(caller, &rulebook, id).await?;
        let effect = Box::pin(effects::of_closing(&self.ledger, &closing.prefix)).await?;

        let reading = effect
            .reading_spaces
            .iter()
            .filter_map(|prefix| rulebook.space_of(prefix));
        let mut reading_spaces = Vec::from_iter(reading.map(|space| space.name.clone()));
        reading_spaces.retain(|name| caller.may(Right::Read, &rulebook, name));
        Ok(ClosingEffect {
            records: effect.entries.total(),
            reading_spaces,
            agreements: effect.agreements.len(),
            is_complete: effect.gaps.is_empty(),
            obstacle: self.find_obstacle(&closing, &rulebook).await?,
        })
    }

    pub(crate) async fn consent_to_closing(
        &self,
        caller: &Caller,
        id: Digest,
    ) -> Result<ClosingDecided, Problem> {
        let _turn = self.lock_case(&id).await;
        let rulebook = self.current_rulebook().await?;
        let closing = self.find_closing(caller, &rulebook, id).await?;
        if let Some(reason) = self.find_obstacle(&closing, &rulebook).await? {
            return Err(Code::Rule.because(reason));
        }

        let space = rulebook.name_for(&closing.prefix);
        let (people, approvals_missing) = self.approve_step(caller, id, space, &rulebook).await?;
        if approvals_missing == 0 {
            let consent = Operation::AdvanceClosing {
                prefix: closing.prefix,
                consent: Some(closing.contents),
            };
            self.answer_closing(&consent, &people, &rulebook).await?;
        }
        Ok(ClosingDecided { approvals_missing })
    }

    pub(crate) async fn decline_closing(
        &self,
        caller: &Caller,
        id: Digest,
    ) -> Result<ClosingDecided, Problem> {
        let rulebook = self.current_rulebook().await?;
        let closing = self.find_closing(caller, &rulebook, id).await?;
        if closing.expires_us.is_none() {
            return Err(Code::Closed.because("the members have voted for this closing"));
        }

        self.confirm(caller)?;
        let refusal = Operation::CancelClosing(closing.prefix);
        self.answer_closing(&refusal, &caller.identity.person, &rulebook)
            .await?;
        Ok(ClosingDecided {
            approvals_missing: 0,
        })
    }

    async fn answer_closing(
        &self,
        answer: &Operation,
        people: &str,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        self.sign_answer(answer, rulebook).await?;

        // These operations have no room for a person on the ledger.
        tracing::info!(?answer, people, "answered a closing");
        Ok(())
    }

    async fn find_obstacle(
        &self,
        closing: &Waiting,
        rulebook: &ActiveRulebook,
    ) -> Result<Option<String>, Problem> {
        if closing.is_confirmed {
            return Ok(None);
        }

        // After a vote, a consent is a confirmation, and the first one releases nested records.
        let rulebook = rulebook.parsed.as_ref();
        let prefix = &closing.prefix;
        if is_voted(&closing.asked_by) {
            let found = Box::pin(nested(&self.ledger, rulebook, prefix)).await;
            let found = found.map_err(|error| Code::NotCurrent.because(error))?;
            let advice = "an operator must confirm that with `space close --include-nested`";
            return Ok(found.map(|record| format!("{record}, and {advice}")));
        }

        let mut found = Box::pin(unfinished(&self.ledger, rulebook, prefix)).await;
        if matches!(found, Ok(None)) && can_be_in_breach(rulebook, prefix) {
            found = Box::pin(in_breach(&self.entries, prefix)).await;
        }
        let found = found.map_err(|error| Code::NotCurrent.because(error))?;
        Ok(found.map(|records| records.to_string()))
    }

    async fn find_closing(
        &self,
        caller: &Caller,
        rulebook: &ActiveRulebook,
        id: Digest,
    ) -> Result<Waiting, Problem> {
        let all = self.closings_for(caller, rulebook, Duration::ZERO).await;
        let all = all.map_err(Problem::of_read)?;
        let found = all.into_iter().find(|closing| closing.id() == id);
        found.ok_or_else(|| Code::NotFound.because("no such closing waits for your decision"))
    }

    async fn closings_for(
        &self,
        caller: &Caller,
        rulebook: &ActiveRulebook,
        age_max: Duration,
    ) -> Result<Vec<Waiting>, Problem> {
        let cached = self.waiting_closings.0.lock().await.clone();
        let sequence = self.mirror.last_known().next_sequence;
        let mut all = match cached {
            Some(cached) if cached.sequence == sequence && cached.read_at.elapsed() < age_max => {
                cached.all
            }
            Some(_) | None => Box::pin(self.read_closings(sequence)).await?,
        };
        all.retain(|closing| closing.is_for(caller, rulebook));
        Ok(all)
    }

    async fn read_closings(&self, sequence: u64) -> Result<Vec<Waiting>, Problem> {
        let mut all = Vec::new();
        if let Some(identity) = self.ledger.signers().await?.key_of(&self.company) {
            let own = [NamedMember::new(
                MemberId::of(&identity),
                self.company.clone(),
            )];
            let items = pending::closings(&self.ledger, &own).await?.into_iter();
            all.extend(items.filter_map(|item| Waiting::of(&item.matter)));
        }

        *self.waiting_closings.0.lock().await = Some(Cached {
            read_at: Instant::now(),
            sequence,
            all: all.clone(),
        });
        Ok(all)
    }
}
