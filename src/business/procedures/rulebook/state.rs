//! Reads the rulebook, its proposals and the spaces, all with proofs.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_api::Signers;
use consortium_client::confidential::{is_private, is_signed};
use consortium_crypto::Digest;
use consortium_records::unstable::{Admission, DECLARATIONS};
use consortium_records::{
    Declarations, Entry, LIMIT_MAX, MissingApprovals, OpenRulebook, Query, RULEBOOK,
    RULEBOOK_PARTIES, RULEBOOK_PROPOSALS, Range, RulebookAnswer, RulebookParties, RulebookProposal,
    Space, SpaceTerms, SpaceTransition, Version, Who,
};
use consortium_rulebook::Rulebook;
use futures_util::future::try_join_all;

use super::Error;
use crate::agreements::now_us;
use crate::ledger::{Ledger, Scan};
use crate::survey;

/// One version of the rulebook.
#[derive(Clone, Debug)]
pub struct Adopted {
    pub number: u64,
    pub height: u64,
    pub time_us: u64,
    pub proposer: String,
    pub parties: RulebookParties,
    pub text: String,
}

/// A proposal that has not expired, with the answers that count.
#[derive(Clone, Debug)]
pub struct Proposed {
    pub open: OpenRulebook,
    pub proposed_us: u64,
    pub approved: BTreeSet<String>,
    pub rejected: BTreeSet<String>,
    pub missing: MissingApprovals,
    /// Whether the rulebook, a declared space or the members have changed, so that it cannot take
    /// effect.
    pub is_outdated: bool,
}

/// A declared space compared with the ledger.
pub(super) struct Standing {
    pub(super) transition: SpaceTransition,
    /// A space with another prefix that is in the way.
    pub(super) overlapping: Option<Space>,
}

/// The rulebook's records on one ledger.
pub struct Records<'a> {
    pub(super) ledger: &'a Ledger,
    pub(super) scan: Scan<'a>,
    pub(super) names: Signers,
}

impl Adopted {
    /// Combines the versions of the two entries that a rulebook writes.
    pub(super) fn of(text: &Version, parties: &Version) -> Result<Self, Error> {
        let parties = parties
            .value
            .as_deref()
            .and_then(RulebookParties::from_value);
        let value = text.value.as_deref().ok_or(Error::Unreadable)?;

        Ok(Self {
            number: text.number,
            height: text.height,
            time_us: text.time_us,
            proposer: text.signer.clone().unwrap_or_default(),
            parties: parties.ok_or(Error::Unreadable)?,
            text: String::from_utf8_lossy(value).into_owned(),
        })
    }
}

impl<'a> Records<'a> {
    pub async fn open(ledger: &'a Ledger) -> Result<Self, Error> {
        let (scan, names) = tokio::try_join!(Scan::start(ledger), ledger.signers())?;
        Ok(Self {
            ledger,
            scan,
            names,
        })
    }

    /// Returns the names of the voting members.
    pub fn voters(&self) -> BTreeSet<&str> {
        let voters = self.names.signers.iter().filter(|signer| signer.has_vote());
        voters.map(|signer| signer.member.as_str()).collect()
    }

    /// Returns the names of all companies, including those without a vote.
    pub(super) fn companies(&self) -> BTreeSet<&str> {
        let signers = self.names.signers.iter();
        signers.map(|signer| signer.member.as_str()).collect()
    }

    /// Returns the declarations of the rulebook in effect, if that has edition 2.
    pub(super) async fn declarations(&self) -> Result<Option<Declarations>, Error> {
        let mut admission = Admission::default();
        if let Some(value) = self.scan.value(DECLARATIONS).await? {
            let added = admission.add(DECLARATIONS.as_bytes(), &value);
            added.or(Err(Error::Unreadable))?;
        }
        Ok(admission.in_effect().cloned())
    }

    pub(super) fn is_company(&self, name: &str) -> bool {
        self.names.key_of(name).is_some()
    }

    /// Returns the version that is in effect.
    pub async fn current(&self) -> Result<Option<Adopted>, Error> {
        // The two entries are adjacent, so one page has both from the same state.
        let query = Query::List(Range::of(RULEBOOK), None).limited(2);
        let answer = self.scan.answer(query).await?;

        let version = |key: &str| {
            let mut entries = answer.entries.iter();
            entries.find(|entry| entry.key == key)?.version.as_ref()
        };
        match (version(RULEBOOK), version(RULEBOOK_PARTIES)) {
            (Some(text), Some(parties)) => Adopted::of(text, parties).map(Some),
            (None, None) => Ok(None),
            (Some(_), None) | (None, Some(_)) => Err(Error::Unreadable),
        }
    }

    /// Returns all versions, newest first.
    pub async fn versions(&self) -> Result<Vec<Adopted>, Error> {
        let history = |key: &'static str| Query::History {
            key: key.into(),
            from: None,
            limit: LIMIT_MAX,
        };
        let texts = self.entries(history(RULEBOOK)).await?;
        let parties = self.entries(history(RULEBOOK_PARTIES)).await?;

        // A version may have been added between the two reads, so they are paired oldest first.
        let oldest_first =
            |entries: Vec<Entry>| entries.into_iter().rev().flat_map(|entry| entry.version);
        let mut versions = Vec::new();
        for (text, parties) in oldest_first(texts).zip(oldest_first(parties)) {
            versions.push(Adopted::of(&text, &parties)?);
        }
        versions.reverse();
        Ok(versions)
    }

    /// Returns the entries that store proposals, each with the time at which it was read.
    async fn stored_proposals(&self) -> Result<Vec<(Version, u64)>, Error> {
        let mut stored = Vec::new();
        let query = Query::List(Range::of(RULEBOOK_PROPOSALS), None);
        self.scan
            .each_page(query, |page| {
                let versions = page.answer.versions();
                stored.extend(versions.map(|version| (version.clone(), now_us(page))));
            })
            .await?;
        Ok(stored)
    }

    /// Returns the proposals that have expired. Their proposers pay for them until they withdraw or
    /// replace them.
    pub async fn expired_proposals(&self) -> Result<Vec<OpenRulebook>, Error> {
        let mut expired = Vec::new();
        for (version, now_us) in self.stored_proposals().await? {
            let open = OpenRulebook::from_version(&version).or(Err(Error::Unreadable))?;
            expired.extend(open.filter(|open| open.deadline_us <= now_us));
        }
        Ok(expired)
    }

    /// Returns the proposals that have not expired, in the order of their proposers' names.
    pub async fn proposals(&self) -> Result<Vec<Proposed>, Error> {
        let stored = self.stored_proposals().await?;
        if stored.is_empty() {
            return Ok(Vec::new());
        }

        let number = self.current().await?.map_or(0, |current| current.number);
        let mut proposals = Vec::new();
        for (version, now_us) in stored {
            let open = OpenRulebook::from_version(&version).or(Err(Error::Unreadable))?;
            if let Some(open) = open.filter(|open| open.deadline_us > now_us) {
                proposals.push(self.with_answers(open, version.time_us, number).await?);
            }
        }
        Ok(proposals)
    }

    async fn with_answers(
        &self,
        open: OpenRulebook,
        proposed_us: u64,
        number: u64,
    ) -> Result<Proposed, Error> {
        let prefix = RulebookAnswer::prefix_for(&open.proposer);
        let query = Query::List(Range::of(prefix), None);

        let mut approved = BTreeSet::new();
        let mut rejected = BTreeSet::new();
        for entry in self.entries(query).await? {
            let Some(Version {
                value: Some(value),
                signer: Some(member),
                client,
                ..
            }) = entry.version
            else {
                continue;
            };

            let answer = RulebookAnswer::from_value(&value).or(Err(Error::Unreadable))?;
            if answer.id != open.id || self.names.key_of(&member) != Some(client) {
                continue;
            }
            if answer.is_approval {
                approved.insert(member);
            } else {
                rejected.insert(member);
            }
        }

        let mut named = open.needed.required.iter().chain(&open.needed.affected);
        let has_one_left = named.any(|company| !self.is_company(company));
        let is_outdated = open.replaces != number || has_one_left || {
            let standings = self.standings(&open.proposal.spaces).await?;
            basis_of(number, &standings) != open.proposal.basis
        };

        Ok(Proposed {
            missing: open.needed.missing(&approved, &self.voters()),
            open,
            proposed_us,
            approved,
            rejected,
            is_outdated,
        })
    }

    /// Compares each of the `declared` spaces with the ledger.
    pub(super) async fn standings(&self, declared: &[SpaceTerms]) -> Result<Vec<Standing>, Error> {
        try_join_all(declared.iter().map(|declared| self.standing(declared))).await
    }

    async fn standing(&self, declared: &SpaceTerms) -> Result<Standing, Error> {
        let prefix = &declared.prefix;
        let query = Query::Spaces(Range::of(prefix.clone())).limited(1);
        let mut standing = Standing {
            transition: SpaceTransition::new(declared.clone(), None),
            overlapping: self.scan.answer(query).await?.spaces.pop(),
        };
        let Some(space) = standing.overlapping.take_if(|space| space.prefix == prefix) else {
            return Ok(standing);
        };

        let (current, may_owners_weaken) = self.terms(&space).await?;
        let transition = &mut standing.transition;
        transition.may_owners_weaken = may_owners_weaken;
        transition.current = Some(current);
        if transition.is_change() {
            transition.is_unused = self.is_unused(prefix).await?;
        }
        Ok(standing)
    }

    /// Returns the terms of `space`, and whether its owners may weaken its rules without a vote.
    pub(super) async fn terms(&self, space: &Space) -> Result<(SpaceTerms, bool), Error> {
        let query = Query::Rules(space.prefix.clone(), None);
        let rules = self.scan.answer(query).await?.rules;
        let confidential = if is_private(&space.prefix) {
            survey::containing(&self.scan, space.prefix.clone()).await?
        } else {
            None
        };

        let has_joint_right = rules.as_ref().is_some_and(|set| set.joint_owners.is_some());
        let rule_set = rules.map(|set| set.rule_set);
        let terms = SpaceTerms::of(space, rule_set, confidential.as_ref());
        let may_owners_weaken = has_joint_right || !terms.has_rules();
        Ok((terms, may_owners_weaken))
    }

    /// Returns whether no key under `prefix` has a version. Unlike the ledger, a client cannot tell
    /// whether keys have expired there, so the ledger can still ask for a vote.
    async fn is_unused(&self, prefix: &Bytes) -> Result<bool, Error> {
        if self.scan.closing(prefix).await?.is_some() {
            return Ok(false);
        }

        let versions = Query::histories(prefix.clone(), None).limited(1);
        let page = self.scan.first(versions).await?;
        Ok(page.is_some_and(|page| page.answer.entries.is_empty()))
    }

    /// Returns the readers of the spaces in `rulebook` that have no grant yet, for the spaces whose
    /// owner is `member`. A rulebook adds a reader first, and the owner then gives it the secrets.
    pub async fn ungranted(
        &self,
        rulebook: &Rulebook,
        member: &str,
    ) -> Result<Vec<(Bytes, Vec<Who>)>, Error> {
        let identity = self.names.key_of(member);
        let mut found = Vec::new();
        for space in rulebook.spaces() {
            let Some(declared) = &space.readers else {
                continue;
            };
            if space.owner.accounts().all(|owner| owner != member) {
                continue;
            }

            let Some(stored) = survey::containing(&self.scan, space.prefix.clone()).await? else {
                continue;
            };
            let own = identity.and_then(|key| stored.readers.get(&key));
            if own.is_none_or(|own| own.first_epoch == 0) {
                continue;
            }

            let readers = stored.readers.values();
            let waiting = readers.filter(|reader| reader.first_epoch == 0);
            let waiting = waiting.map(|reader| reader.who.clone());
            let waiting = Vec::from_iter(waiting.filter(|who| declared.contains(who)));
            if waiting.is_empty() {
                continue;
            }

            // An owner signs the list to which a rulebook adds a reader. After a restore, it leaves
            // a removed reader without a grant on purpose, and does not sign that list.
            let query = Query::Signatures(vec![Digest(stored.id)]);
            if is_signed(&stored, &self.scan.answer(query).await?.signatures) {
                found.push((space.prefix.clone(), waiting));
            }
        }
        Ok(found)
    }

    async fn entries(&self, query: Query) -> Result<Vec<Entry>, Error> {
        Ok(self.scan.all(query, |answer| &answer.entries).await?)
    }
}

/// Returns the digest that binds a proposal to the state in `standings`.
pub(super) fn basis_of(number: u64, standings: &[Standing]) -> consortium_crypto::Digest {
    let existing = standings.iter();
    let mut existing = Vec::from_iter(existing.flat_map(|standing| &standing.transition.current));
    existing.sort_by_key(|terms| &terms.prefix);
    RulebookProposal::basis_of(number, existing)
}
