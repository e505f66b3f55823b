//! The approvals that an agreement has collected within the company.
//!
//! The store only names the approvers. Whether an approval still counts is decided whenever it is
//! loaded, from the person's current record.

use std::collections::{BTreeMap, BTreeSet};

use consortium_crypto::Digest;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::case::{RETENTION, may};
use super::people_of;
use super::two_people::require_known;
use crate::access::caller::{Caller, Identity};
use crate::access::rights::Right;
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;
use crate::store::Shelf;

#[derive(Default)]
pub(super) struct Approvals {
    /// The digest of the terms that the approvers were shown.
    pub(super) digest: Option<Digest>,
    pub(super) by: Vec<Caller>,
    /// Those who had approved before a record changed, and have not approved again. These are
    /// their names on the ledger, so that an erased person's real name is not kept here.
    pub(super) lapsed: BTreeSet<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct Saved {
    digest: Option<Digest>,
    by: Vec<Identity>,
    /// How often each approver had been signed out by the operator, by their subjects.
    sign_outs: BTreeMap<String, u64>,
    #[serde(default)]
    lapsed_people: BTreeSet<String>,
    /// Present if an earlier release has stored the real names of those people.
    #[serde(default, skip_serializing)]
    lapsed: Option<IgnoredAny>,
}

/// Returns whether `caller` can be one of the `needed` approvers.
pub(super) fn may_approve(
    caller: &Caller,
    rulebook: &ActiveRulebook,
    spaces: &BTreeSet<String>,
    needed: usize,
) -> bool {
    (caller.is_person() || needed == 1) && may(caller, Right::Approve, rulebook, spaces)
}

impl Approvals {
    /// Returns whether `caller` can approve now. Once the approvals are complete, anybody with the
    /// right can make the desk try again to sign.
    pub(super) fn awaits(
        &self,
        caller: &Caller,
        rulebook: &ActiveRulebook,
        spaces: &BTreeSet<String>,
        needed: usize,
    ) -> bool {
        may_approve(caller, rulebook, spaces, needed)
            && (self.by.len() >= needed || !self.has(caller))
    }

    fn has(&self, caller: &Caller) -> bool {
        let is_caller = |approver: &Caller| approver.identity.subject == caller.identity.subject;
        self.by.iter().any(is_caller)
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.by.iter().map(|person| person.name.clone()).collect()
    }

    /// Adds the caller's approval, unless they have given it or the `needed` number is reached.
    pub(super) fn add(&mut self, caller: &Caller, needed: usize) {
        if self.by.len() >= needed || self.has(caller) {
            return;
        }

        // The person with a link may be the one who has approved through the provider.
        self.by
            .retain(|earlier| earlier.identity.is_comparable_with(&caller.identity));
        self.by.push(caller.clone());
        self.lapsed.remove(&caller.identity.person);
    }

    /// Lets these approvals lapse unless they were given for the terms with `digest`.
    pub(super) fn keep_only_for(&mut self, digest: Digest) {
        if self.digest.is_some_and(|approved| approved != digest) {
            let people = self.by.drain(..).map(|approver| approver.identity.person);
            self.lapsed.extend(people);
        }
    }
}

impl Desk {
    /// Returns the approvals of the people who may still approve in the agreement's `spaces`.
    pub(super) fn approvals(
        &self,
        id: &Digest,
        rulebook: &ActiveRulebook,
        spaces: &BTreeSet<String>,
    ) -> Result<Approvals, Problem> {
        let saved: Saved = self.store.get(Shelf::Approvals, id)?.unwrap_or_default();

        let mut by = Vec::new();
        for identity in &saved.by {
            if let Some(sign_outs) = saved.sign_outs.get(&identity.subject)
                && let Some(approver) = self.files.person(identity, *sign_outs, &self.config)?
                && may(&approver, Right::Approve, rulebook, spaces)
            {
                by.push(approver);
            }
        }
        Ok(Approvals {
            digest: saved.digest,
            by,
            lapsed: saved.lapsed_people,
        })
    }

    /// Adds the caller's approval of a closing or an erasure in `space`, whose case must be locked.
    /// Returns the people who have approved it, and how many more must.
    pub(crate) async fn approve_step(
        &self,
        caller: &Caller,
        id: Digest,
        space: &str,
        rulebook: &ActiveRulebook,
    ) -> Result<(String, usize), Problem> {
        let spaces = BTreeSet::from([space.to_owned()]);
        let needed = self.approvers_max(space, rulebook);
        require_known(self.config.two_people_names(), rulebook)?;
        if !may_approve(caller, rulebook, &spaces, needed) {
            return Err(Code::Forbidden.because("two people must approve this"));
        }

        self.confirm(caller)?;
        let mut approvals = self.approvals(&id, rulebook, &spaces)?;
        approvals.add(caller, needed);
        let people = people_of(&approvals.by);
        let missing = needed.saturating_sub(approvals.by.len());
        if missing > 0 {
            self.save_approvals(&id, approvals).await?;
        }
        Ok((people, missing))
    }

    /// Deletes the approvals of erased people, because a subject can be a real name.
    pub(crate) async fn remove_erased_approvers(&self) -> Result<(), Problem> {
        for (id, mut saved) in self.store.all::<Saved>(Shelf::Approvals)? {
            if !self.drop_erased(&mut saved)? {
                continue;
            }

            let _turn = self.lock_case(&id).await;
            if let Some(mut saved) = self.store.get(Shelf::Approvals, &id)? {
                self.drop_erased(&mut saved)?;
                self.store
                    .put(Shelf::Approvals, &id, &saved, RETENTION)
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns whether `saved` must be stored again.
    fn drop_erased(&self, saved: &mut Saved) -> Result<bool, Problem> {
        let count = saved.by.len();
        for identity in std::mem::take(&mut saved.by) {
            if self.files.is_erased(&identity)? {
                saved.sign_outs.remove(&identity.subject);
            } else {
                saved.by.push(identity);
            }
        }
        Ok(saved.by.len() < count || saved.lapsed.is_some())
    }

    pub(super) async fn save_approvals(&self, id: &Digest, all: Approvals) -> Result<(), Problem> {
        let mut saved = Saved {
            digest: all.digest,
            lapsed_people: all.lapsed,
            ..Saved::default()
        };
        for approver in all.by {
            let subject = approver.identity.subject.clone();
            saved.sign_outs.insert(subject, approver.sign_outs);
            saved.by.push(approver.identity);
        }
        self.store
            .put(Shelf::Approvals, id, &saved, RETENTION)
            .await
    }
}
