//! Collects everything that waits for a company's decision.
//!
//! Each source is read on its own, so that one which fails does not hide the others.

mod closings;
mod rulebooks;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_api::{Ballots, NamedMember, OpenBallot, Signers};
use consortium_application::words;
use consortium_blocks::LedgerRules;
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_procedures::pending::{self, AwaitedBallot, AwaitedUpgrade};
use consortium_records::{
    self as records, Agreement, AgreementState, Closing, ClosingRequest, Stamp, Who,
};
use futures_util::future::join_all;

pub use self::closings::closings;
use crate::agreements::now_us;
use crate::agreements::with_update;
use crate::effects::{self, Effect};
use crate::ledger::{Ledger, RequestError, Scan};
use crate::prospects::Prospects;
use crate::rulebook::{self, Plan, Proposed};
use crate::survey::{self, Blocked};

/// Longer values in an agreement are abbreviated. `agreement accept` shows them in full.
const VALUE_CHARS_MAX: usize = 40;
/// A longer description of an agreement is abbreviated.
const AGREEMENT_CHARS_MAX: usize = 200;
/// The number of items whose effect is worked out. Each can read many entries, and any member can
/// open ballots. The command that decides an item shows its effect in any case.
const EFFECTS_MAX: usize = 8;

/// What waits for the selected members.
#[derive(Debug, Default)]
pub struct Pending {
    pub items: Vec<Item>,
    /// The sources that could not be read. Their items are missing.
    pub failures: Vec<(Source, RequestError)>,
}

#[derive(Debug)]
pub struct Item {
    pub matter: Matter,
    /// Those of the selected members that have yet to act. It is never empty.
    pub waiting_for: Vec<NamedMember>,
    /// What agreeing would freeze or remove, if it would and that is known.
    pub effect: Option<Effect>,
}

#[derive(Debug)]
pub enum Matter {
    /// A proposal of a member, or a company's application to join.
    Ballot(OpenBallot),
    /// An upgrade to which other members have consented.
    Upgrade {
        to: LedgerRules,
        consenting: Vec<NamedMember>,
    },
    Agreement {
        id: Digest,
        proposer: Stamp,
        deadline_us: u64,
        /// Its quoted title, and the beginning of its transaction in words.
        summary: String,
        /// Why it cannot execute. It then waits for its proposer, and not for its parties.
        obstacle: Option<String>,
    },
    BlockedSpace(Blocked),
    /// An operation on a jointly owned space for which other owners have asked.
    OwnerRequest {
        prefix: Bytes,
        asked_by: Vec<String>,
    },
    /// A closing that has frozen nothing yet, and to which the member has not agreed.
    ClosingRequest(ClosingRequest),
    /// A frozen prefix that the member has not confirmed.
    Closing(Closing),
    /// Dropped records whose documents or private fields wait for the member.
    Companions(Closing),
    /// A rulebook that the member has not answered. Its plan is missing if there are too many.
    Rulebook {
        proposed: Box<Proposed>,
        plan: Option<Result<Box<Plan>, rulebook::Error>>,
    },
    /// Readers that the rulebook has added to a confidential space, and that lack its secrets.
    UngrantedReaders {
        prefix: Bytes,
        readers: Vec<Who>,
        /// The number of the rulebook in effect.
        version: u64,
    },
}

/// Where items come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The ballots and the requests of joint owners, which are in one response.
    Ballots,
    Upgrades,
    /// The members' names, without which the following sources cannot be read.
    Names,
    Agreements,
    BlockedSpaces,
    Closings,
    Rulebooks,
}

impl Matter {
    /// Returns the prefix that a consent to this would freeze or drop.
    fn closed_prefix(&self) -> Option<&Bytes> {
        let (Self::ClosingRequest(ClosingRequest { prefix, .. })
        | Self::Closing(Closing { prefix, .. })) = self
        else {
            return None;
        };
        Some(prefix)
    }
}

impl Pending {
    fn add(&mut self, source: Source, found: Result<Vec<Item>, RequestError>) {
        match found {
            Ok(items) => {
                let items = items.into_iter();
                self.items
                    .extend(items.filter(|item| !item.waiting_for.is_empty()));
            }
            Err(error) => self.failures.push((source, error)),
        }
    }
}

impl Item {
    pub(crate) fn new(matter: Matter, waiting_for: Vec<NamedMember>) -> Self {
        Self {
            matter,
            waiting_for,
            effect: None,
        }
    }
}

/// Returns what waits for any of the members `own`.
///
/// # Errors
///
/// Fails only if no source can be read, for example because no member responds.
pub async fn collect(ledger: &Ledger, own: &BTreeSet<MemberId>) -> Result<Pending, RequestError> {
    let (ballots, upgrades, names) = tokio::join!(
        ledger.ballots(false),
        upgrades(ledger, own),
        ledger.signers()
    );
    if let (Err(error), Err(_)) = (&ballots, &names)
        && !upgrades.as_ref().is_ok_and(|items| !items.is_empty())
    {
        return Err(error.clone());
    }

    let mut pending = Pending::default();
    let listed = ballots.as_ref().map_err(Clone::clone);
    pending.add(Source::Ballots, listed.map(|all| open_ballots(all, own)));
    pending.add(Source::Upgrades, upgrades);

    match names {
        Ok(names) => add_by_name(&mut pending, ledger, own, &names, ballots.ok()).await,
        Err(error) => pending.failures.push((Source::Names, error)),
    }

    add_effects(ledger, &mut pending.items).await;
    Ok(pending)
}

/// Adds the items of the application, which knows the members only by their names.
async fn add_by_name(
    pending: &mut Pending,
    ledger: &Ledger,
    own: &BTreeSet<MemberId>,
    names: &Signers,
    ballots: Option<Ballots>,
) {
    let mut members = Vec::new();
    for signer in &names.signers {
        let id = MemberId::of(&signer.key);
        if signer.client.is_none() && own.contains(&id) {
            members.push(NamedMember::new(id, signer.member.clone()));
        }
    }

    let (agreements, spaces, closings, rulebooks) = tokio::join!(
        agreements(ledger, &members, names),
        blocked_spaces(ledger, &members, names),
        Box::pin(closings(ledger, &members)),
        Box::pin(rulebooks::pending(ledger, &members)),
    );
    pending.add(Source::Agreements, agreements);
    pending.add(Source::BlockedSpaces, spaces);
    if let Some(ballots) = ballots {
        pending.add(Source::Ballots, Ok(owner_requests(ballots, &members)));
    }
    pending.add(Source::Closings, closings);
    pending.add(Source::Rulebooks, rulebooks);
}

/// Returns those of `members` whose names satisfy `is_awaited`.
pub(crate) fn awaited(
    members: &[NamedMember],
    is_awaited: impl Fn(&str) -> bool,
) -> Vec<NamedMember> {
    let found = members.iter().filter(|member| is_awaited(&member.name));
    found.cloned().collect()
}

fn open_ballots(ballots: &Ballots, own: &BTreeSet<MemberId>) -> Vec<Item> {
    let item = |open: AwaitedBallot| Item::new(Matter::Ballot(open.ballot), open.waiting_for);
    pending::ballots(ballots, own)
        .into_iter()
        .map(item)
        .collect()
}

async fn upgrades(ledger: &Ledger, own: &BTreeSet<MemberId>) -> Result<Vec<Item>, RequestError> {
    let item = |upgrade: AwaitedUpgrade| {
        let AwaitedUpgrade {
            to,
            consenting,
            waiting_for,
        } = upgrade;
        Item::new(Matter::Upgrade { to, consenting }, waiting_for)
    };
    let found = pending::upgrades(ledger, own).await?;
    Ok(found.into_iter().map(item).collect())
}

async fn agreements(
    ledger: &Ledger,
    members: &[NamedMember],
    names: &Signers,
) -> Result<Vec<Item>, RequestError> {
    let scan = Scan::start(ledger).await?;
    let mut found = BTreeMap::new();
    let mut blocked = Vec::new();
    let mut prospects = Prospects::new(names.clone());
    for member in members {
        let mut next = scan.first(crate::agreements::query(&member.name)).await?;
        while let Some(page) = next {
            let space_of = async |key| survey::containing(&scan, key).await;
            for agreement in prospects.waiting(&page, &member.name, space_of).await? {
                let entry = found.entry((agreement.proposer.time_us, agreement.id));
                let item =
                    entry.or_insert_with(|| Item::new(summarised(agreement, None), Vec::new()));
                item.waiting_for.push(member.clone());
            }

            for listed in &page.answer.agreements {
                let is_open = listed.state_at(now_us(&page)) == AgreementState::Open;
                if !is_open || !is_proposed_by(listed, &member.name) {
                    continue;
                }

                let whole = with_update(&scan, listed).await?;
                let space_of = async |key| survey::containing(&scan, key).await;
                let obstacle = prospects.obstacle(&whole, page.height, space_of).await?;
                if obstacle.is_some() {
                    blocked.push(Item::new(
                        summarised(listed, obstacle),
                        vec![member.clone()],
                    ));
                }
            }
            next = scan.next(&page).await?;
        }
    }

    Ok(found.into_values().chain(blocked).collect())
}

/// Returns whether `member` or one of its clients has proposed `agreement`.
fn is_proposed_by(agreement: &Agreement, member: &str) -> bool {
    let signer = agreement.proposer.signer.as_deref();
    signer.is_some_and(|name| name.split('/').next() == Some(member))
}

/// Keeps only a summary of the transaction, because each can have 64 KiB.
fn summarised(agreement: &Agreement, obstacle: Option<String>) -> Matter {
    let mut summary = if agreement.lacks_update() {
        format!(
            "set fields of records ({} changes)",
            agreement.changes_count()
        )
    } else {
        let mut transaction = agreement.transaction.clone().without_title();
        transaction
            .changes
            .retain(|(key, _)| !records::is_for_fields(key));
        let operation = records::Operation::Transact(transaction.without_people()).to_json();
        words::describe(records::PLUGIN.name, &operation, VALUE_CHARS_MAX)
    };
    if let Some((end, _)) = summary.char_indices().nth(AGREEMENT_CHARS_MAX) {
        summary.replace_range(end.., "…");
    }
    if let Some(title) = agreement.title() {
        summary = format!("{}: {summary}", serde_json::Value::from(title));
    }

    Matter::Agreement {
        id: agreement.id,
        proposer: agreement.proposer.clone(),
        deadline_us: agreement.deadline_us,
        summary,
        obstacle,
    }
}

async fn blocked_spaces(
    ledger: &Ledger,
    members: &[NamedMember],
    names: &Signers,
) -> Result<Vec<Item>, RequestError> {
    let owners = Vec::from_iter(members.iter().map(|member| member.name.as_str()));
    let spaces = survey::users_spaces(ledger, Some(&owners)).await?;

    let item = |blocked: Blocked| {
        let is_owner = |name: &str| blocked.owner.accounts().any(|owner| owner == name);
        let waiting_for = awaited(members, is_owner);
        Item::new(Matter::BlockedSpace(blocked), waiting_for)
    };
    let blocked = spaces.iter().filter_map(|space| space.blocked(names));
    Ok(blocked.map(item).collect())
}

fn owner_requests(ballots: Ballots, members: &[NamedMember]) -> Vec<Item> {
    let mut items = Vec::new();
    for request in ballots.owner_requests {
        let Ok(prefix) = hex::decode(&request.prefix) else {
            continue;
        };

        let is_missing = |name: &str| request.waiting_for.iter().any(|owner| owner == name);
        let waiting_for = awaited(members, is_missing);
        let matter = Matter::OwnerRequest {
            prefix: prefix.into(),
            asked_by: request.asked_by,
        };
        items.push(Item::new(matter, waiting_for));
    }
    items
}

async fn add_effects(ledger: &Ledger, items: &mut [Item]) {
    let may_have_effect = |item: &&mut Item| {
        matches!(&item.matter, Matter::Ballot(ballot) if ballot.kind == "application")
            || item.matter.closed_prefix().is_some()
    };
    let chosen = items.iter_mut().filter(may_have_effect).take(EFFECTS_MAX);
    join_all(chosen.map(async |item| item.effect = effect_of(ledger, &item.matter).await)).await;
}

/// A failure is not reported, because the item is still listed.
async fn effect_of(ledger: &Ledger, matter: &Matter) -> Option<Effect> {
    let Matter::Ballot(ballot) = matter else {
        return effects::of_closing(ledger, matter.closed_prefix()?)
            .await
            .ok();
    };

    let list = ledger.membership(false).await.ok()?;
    let entry = list.ballots.iter().find(|entry| entry.id == ballot.id)?;
    effects::of_ballot(ledger, entry).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    #[test]
    fn a_failed_source_hides_no_other_and_only_awaited_items_are_listed() {
        let item = |waiting_for| {
            let prefix = Bytes::new();
            let asked_by = Vec::new();
            Item::new(Matter::OwnerRequest { prefix, asked_by }, waiting_for)
        };
        let bob = NamedMember::new(id(1), "bob".into());

        let mut pending = Pending::default();
        pending.add(Source::Agreements, Err(RequestError::NoGenesis));
        let found = vec![item(Vec::new()), item(vec![bob.clone()])];
        pending.add(Source::Ballots, Ok(found));

        assert!(matches!(
            pending.failures[..],
            [(Source::Agreements, RequestError::NoGenesis)]
        ));
        assert_eq!(pending.items.len(), 1);
        assert_eq!(pending.items[0].waiting_for, [bob]);
    }
}
