//! Manages the lifecycle of a member's consensus keys across views.
//!
//! The block that selects the next committee also requests keys from its members. This request is
//! named a *call*, and each member answers it with a fresh key. When the next view starts, that key
//! replaces the old one, which is erased. An attacker who later compromises the member therefore
//! cannot sign for past views (as in SmartChain, Bessani et al., 2020).
//!
//! Invariants:
//! - The newest call is always answered with the same key, even after a restart. Tested by
//!   `one_key_answers_one_call_also_after_a_restart`.
//! - A secret key is erased before the next view starts, unless that view reuses it or the key is
//!   still waiting for admission. Tested by
//!   `a_seat_that_is_lost_or_carried_over_leaves_one_key_or_none`. Asserted in `enter`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use consortium_blocks::{Call, NextKey};
use consortium_committee::{KeyProof, MemberId, View};
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_membership::register::Register;
use consortium_replica::Command;
use consortium_storage::StoreId;

use super::{Consensus, KeyError, succession};
use crate::keys;

/// The consensus keys of one member.
#[derive(Debug)]
pub struct SeatKeys {
    dir: PathBuf,
    me: MemberId,
    /// Our next or previous identity, during a replacement. We keep the key of its seat, but never
    /// vote for it.
    other_identity: Option<MemberId>,
    store: StoreId,
    /// The key for the current view.
    present: Option<Consensus>,
    /// The key for the next view.
    next: Option<Consensus>,
    /// The keys that were generated since this process started. An earlier run of the member cannot
    /// have signed anything with them.
    made: BTreeSet<PublicKey>,
}

impl SeatKeys {
    /// Loads this member's keys from `dir`. `store` is the id of the data directory for new keys.
    pub fn open(dir: &Path, me: MemberId, store: StoreId) -> Result<Self, KeyError> {
        let [present, next] = keys::held(dir)?;
        let other = succession::next(dir)?.or(succession::previous(dir)?);

        Ok(Self {
            dir: dir.into(),
            me,
            other_identity: other.map(|secret| MemberId::of(&secret.public())),
            store,
            present,
            next,
            made: BTreeSet::new(),
        })
    }

    /// Keeps the consensus key of `next`, which will be this member's identity.
    pub fn keep_for(&mut self, next: MemberId) {
        self.other_identity = Some(next);
    }

    /// Returns the secret key with which we vote in `view`, or `None` if we are not on its
    /// committee or have lost the key.
    pub fn secret(&self, view: &View) -> Option<SecretKey> {
        let key = self.wanted(view)?;
        let held = self.present.iter().chain(&self.next);
        let mut secrets = held.map(|key| &key.secret);
        secrets.find(|secret| secret.public() == key).cloned()
    }

    /// Returns the public halves of our consensus keys. A key is included only if it was created
    /// for this data directory, because only then does our log record its votes.
    pub fn publics(&self) -> BTreeSet<PublicKey> {
        let held = self.present.iter().chain(&self.next);
        let ours = held.filter(|key| key.is_bound && key.store == self.store);
        ours.map(|key| key.secret.public()).collect()
    }

    /// Returns the key with which we applied to join, if it has not been used on a committee yet.
    pub fn admission(&self) -> Option<PublicKey> {
        let unused = self.present.as_ref().filter(|key| !key.is_bound);
        unused.map(|key| key.secret.public())
    }

    /// Returns the secret key that we generated for `call`, the ledger's request for the next
    /// view's keys, if we generated one.
    pub fn called(&self, call: &Call) -> Option<SecretKey> {
        let next = self.next.as_ref().filter(|next| next.call == Some(*call));
        next.map(|next| next.secret.clone())
    }

    /// Responds to `call`, the ledger's request for the next view's keys. The key is fresh, unless
    /// we have responded to the same request before.
    pub fn answer(
        &mut self,
        chain: &Digest,
        identity: &SecretKey,
        call: Call,
    ) -> Result<Command, KeyError> {
        let secret = match self.called(&call) {
            Some(secret) => secret,
            None => self.make(call)?,
        };

        let proof = KeyProof::make(chain, call.next, &call.assemble, identity, &secret);
        Ok(Command::Key(Box::new(NextKey {
            call,
            identity: identity.public(),
            proof,
        })))
    }

    /// Returns whether we may generate a key for the next view, given the membership state in
    /// `register`.
    ///
    /// If we have applied to join with a new key, we must wait until the ledger lists that key and
    /// shows that we have caught up. Until then, a committee can include us only because we were a
    /// member once before. A key that we generated for such a committee would differ from the key
    /// that the ledger certifies later.
    pub fn may_answer(&self, register: &Register) -> bool {
        let Some(waiting) = self.present.as_ref().filter(|key| !key.is_bound) else {
            return true;
        };
        let Some(own) = register.get(&self.me) else {
            return false;
        };

        own.consensus() == Some(waiting.secret.public()) && own.status.is_ready()
    }

    fn make(&mut self, call: Call) -> Result<SecretKey, KeyError> {
        self.next = None;
        let held = self.present.as_ref().map(|key| key.secret.public());
        self.made.retain(|made| Some(*made) == held);

        let secret = keys::make_next(&self.dir, self.store, call)?;
        self.made.insert(secret.public());
        self.next = Some(Consensus {
            secret: secret.clone(),
            store: self.store,
            is_bound: true,
            call: Some(call),
        });
        Ok(secret)
    }

    /// Starts `view`, and erases the keys that it makes obsolete. If this fails, the view must not
    /// start.
    pub fn enter(&mut self, view: &View) -> Result<Command, KeyError> {
        let (is_present, is_next) = self.seated(view);
        if is_next {
            self.take_next()?;
        } else {
            if self.next.take().is_some() {
                keys::erase(&self.dir.join(keys::NEXT_FILE))?;
            }
            if !is_present {
                self.erase_used()?;
            }
        }

        let (is_reused, _) = self.seated(view);
        let has_used_key = self.present.as_ref().is_some_and(|key| key.is_bound);
        assert!(is_reused || !has_used_key, "an obsolete key must be gone");

        self.bind(view)?;
        Ok(self.entered(view))
    }

    /// Prepares the keys for a member that starts in `view`, and completes any key replacement that
    /// a crash interrupted. A key for a future view is kept, because other members may already have
    /// its public key.
    ///
    /// Fails with [`KeyError::Missing`] if our voting key for this view is gone and the `rejoin`
    /// command has not created a replacement. The member must not vote after an error.
    pub fn resume(&mut self, view: &View) -> Result<(), KeyError> {
        let is_fresh = self.present.as_ref().is_some_and(|key| !key.is_bound);
        if self.wanted(view).is_some() && self.secret(view).is_none() && !is_fresh {
            let path = self.dir.join(keys::CONSENSUS_FILE);
            return Err(KeyError::Missing { path });
        }

        let (is_present, is_next) = self.seated(view);
        if is_next {
            self.take_next()?;
        } else if !is_present {
            self.erase_used()?;
        }

        // The next key may be obsolete, because restoring a snapshot can skip the view that the key
        // was created for.
        let is_past = |key: &Consensus| key.call.is_some_and(|call| call.next <= view.id());
        if self.next.take_if(|key| is_past(key)).is_some() {
            keys::erase(&self.dir.join(keys::NEXT_FILE))?;
        }

        self.bind(view)
    }

    /// Records that our voting key for `view` must never be used without this data directory's log.
    /// This must happen before the key votes.
    fn bind(&mut self, view: &View) -> Result<(), KeyError> {
        let (is_present, _) = self.seated(view);
        if let Some(present) = &mut self.present
            && is_present
            && !present.is_bound
        {
            keys::bind(&self.dir)?;
            present.is_bound = true;
        }

        Ok(())
    }

    /// Erases the current key, which the new view no longer uses. A key that has never been on a
    /// committee is kept, because it is still waiting for admission.
    fn erase_used(&mut self) -> Result<(), KeyError> {
        if self.present.as_ref().is_some_and(|key| key.is_bound) {
            self.present = None;
            keys::erase(&self.dir.join(keys::CONSENSUS_FILE))?;
        }
        Ok(())
    }

    fn take_next(&mut self) -> Result<(), KeyError> {
        self.present = self.next.take();
        keys::take_next(&self.dir)
    }

    fn entered(&self, view: &View) -> Command {
        let secret = self.secret(view);
        let is_fresh = secret
            .as_ref()
            .is_some_and(|secret| self.made.contains(&secret.public()));
        Command::Enter(view.id(), secret.map(Box::new), is_fresh)
    }

    /// Returns the public key that `view` lists for us, if we are on its committee.
    fn wanted(&self, view: &View) -> Option<PublicKey> {
        view.seat_of(&self.me).and_then(|seat| view.key(seat))
    }

    /// Returns whether `view` lists our current key, and whether it lists our next key.
    fn seated(&self, view: &View) -> (bool, bool) {
        let of_other = || view.key(view.seat_of(&self.other_identity?)?);
        let wanted = self.wanted(view).or_else(of_other);

        let has = |key: &Option<Consensus>| {
            key.as_ref()
                .is_some_and(|key| Some(key.secret.public()) == wanted)
        };
        (has(&self.present), has(&self.next))
    }
}
