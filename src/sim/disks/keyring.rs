//! The consensus keys of one simulated member, which a real member stores in files.
//!
//! A member generates a new key for each view, and erases it when the view ends. The key with which
//! it applied for admission is the exception: that one is retained until it first gets a seat. A
//! repeated call for a key returns the same key.

use std::collections::BTreeSet;

use crate::blocks::Call;
use crate::committee::{MemberId, View};
use crate::crypto::{PublicKey, SecretKey};
use crate::membership::register::Register;

/// The key that currently votes, or that is waiting for its first seat.
#[derive(Debug)]
struct Present {
    secret: SecretKey,
    /// Whether it has had a seat, and so may have voted.
    is_bound: bool,
}

/// One member's consensus keys.
#[derive(Debug, Default)]
pub(crate) struct Keyring {
    present: Option<Present>,
    /// The key for the next view, with the call that requested it.
    next: Option<(Call, SecretKey)>,
    /// The keys generated since the process started. No earlier process can have signed with them.
    made: BTreeSet<PublicKey>,
    /// The erased keys. Byzantine members keep using them, and tests use them to show what erasure
    /// prevents.
    erased: Vec<SecretKey>,
}

impl Keyring {
    /// Returns a keyring with one key that has not voted yet.
    pub(crate) fn of(secret: SecretKey) -> Self {
        let is_bound = false;
        Self {
            present: Some(Present { secret, is_bound }),
            ..Self::default()
        }
    }

    /// Iterates over the keys that have not been erased.
    pub(crate) fn held(&self) -> impl Iterator<Item = &SecretKey> {
        let present = self.present.iter().map(|present| &present.secret);
        present.chain(self.next.iter().map(|(_, secret)| secret))
    }

    /// Returns the erased keys.
    pub(crate) fn erased(&self) -> &[SecretKey] {
        &self.erased
    }

    /// Returns the key of `me` in `view`, or `None` if it has no seat or has lost the key.
    pub(crate) fn secret(&self, view: &View, me: &MemberId) -> Option<&SecretKey> {
        let key = wanted(view, me)?;
        self.held().find(|secret| secret.public() == key)
    }

    /// Returns the public keys of [`Self::held`].
    pub(crate) fn publics(&self) -> BTreeSet<PublicKey> {
        self.held().map(SecretKey::public).collect()
    }

    /// Returns whether all keys are erased, except that of the seat in `view` and one for a later
    /// view.
    pub(crate) fn is_clean(&self, view: &View, me: &MemberId) -> bool {
        let key = wanted(view, me);
        let is_seat = |present: &Present| Some(present.secret.public()) == key;
        let is_ahead = |(call, _): &(Call, SecretKey)| call.next > view.id();
        self.present.as_ref().is_none_or(is_seat) && self.next.as_ref().is_none_or(is_ahead)
    }

    /// Notes that the member's process has restarted.
    pub(crate) fn restart(&mut self) {
        self.made.clear();
    }

    /// Returns the key for an admission, calling `make` if there is none yet. Returns `None` if the
    /// current key has already had a seat.
    pub(crate) fn admission(&mut self, make: impl FnOnce() -> SecretKey) -> Option<SecretKey> {
        let present = self.present.get_or_insert_with(|| Present {
            secret: make(),
            is_bound: false,
        });
        (!present.is_bound).then(|| present.secret.clone())
    }

    /// Returns the key that was generated for `call`, if any.
    pub(crate) fn called(&self, call: &Call) -> Option<&SecretKey> {
        let next = self.next.as_ref().filter(|(held, _)| held == call);
        next.map(|(_, secret)| secret)
    }

    /// Returns whether an admission key is still waiting for its first seat.
    pub(crate) fn is_waiting(&self) -> bool {
        self.present.as_ref().is_some_and(|key| !key.is_bound)
    }

    /// Returns whether the member may answer a call for a key. While it has an unused admission
    /// key, it may do so only once `register` lists that key and shows the member as ready.
    pub(crate) fn may_answer(&self, register: &Register, me: &MemberId) -> bool {
        let waits = self.present.as_ref().filter(|key| !key.is_bound);
        waits.is_none_or(|waits| {
            let own = register.get(me);
            let own = own.filter(|own| own.consensus() == Some(waits.secret.public()));
            own.is_some_and(|own| own.status.is_ready())
        })
    }

    /// Returns the key for `call`, calling `make` if this call is new.
    pub(crate) fn answer(&mut self, call: Call, make: impl FnOnce() -> SecretKey) -> SecretKey {
        if let Some((_, secret)) = self.next.as_ref().filter(|(held, _)| *held == call) {
            return secret.clone();
        }
        self.drop_next();
        let secret = make();
        self.made.insert(secret.public());
        self.next = Some((call, secret.clone()));
        secret
    }

    /// Enters `view`, and erases the keys that it makes obsolete. Returns the key of the member's
    /// seat, and whether this process generated it.
    pub(crate) fn enter(&mut self, view: &View, me: &MemberId) -> (Option<SecretKey>, bool) {
        if !self.take_next(view, me) {
            self.drop_next();
            self.erase_used(view, me);
        }
        self.bind(view, me);
        let secret = self.secret(view, me).cloned();
        let is_fresh = |secret: &SecretKey| self.made.contains(&secret.public());
        (secret.clone(), secret.as_ref().is_some_and(is_fresh))
    }

    /// Completes an interrupted view change after a start in `view`. Returns `false` if the key of
    /// the member's seat is lost and no admission key is waiting to replace it.
    pub(crate) fn resume(&mut self, view: &View, me: &MemberId) -> bool {
        let has_lost = wanted(view, me).is_some() && self.secret(view, me).is_none();
        let is_missing = has_lost && !self.is_waiting();
        if !self.take_next(view, me) {
            self.erase_used(view, me);
            // The member may have skipped that key's view by starting from a later snapshot.
            let is_past = |(call, _): &(Call, SecretKey)| call.next <= view.id();
            if self.next.as_ref().is_some_and(is_past) {
                self.drop_next();
            }
        }
        self.bind(view, me);
        !is_missing
    }

    fn bind(&mut self, view: &View, me: &MemberId) {
        let key = wanted(view, me);
        if let Some(present) = &mut self.present {
            present.is_bound |= Some(present.secret.public()) == key;
        }
    }

    /// Makes the next key the current one, if it has the member's seat in `view`.
    fn take_next(&mut self, view: &View, me: &MemberId) -> bool {
        let key = wanted(view, me);
        let next = self.next.take_if(|(_, next)| Some(next.public()) == key);
        let Some((_, secret)) = next else {
            return false;
        };
        let is_bound = true;
        let before = self.present.replace(Present { secret, is_bound });
        self.bury(before.map(|before| before.secret));
        true
    }

    /// Erases the current key if it had a seat and has none in `view`.
    fn erase_used(&mut self, view: &View, me: &MemberId) {
        let key = wanted(view, me);
        let used = self
            .present
            .take_if(|present| present.is_bound && Some(present.secret.public()) != key);
        self.bury(used.map(|used| used.secret));
    }

    fn drop_next(&mut self) {
        let next = self.next.take();
        self.bury(next.map(|(_, secret)| secret));
    }

    fn bury(&mut self, secret: Option<SecretKey>) {
        self.erased.extend(secret);
    }

    /// Loses every key together with the disk, and stores `secret` for a new admission.
    pub(crate) fn wipe(&mut self, secret: SecretKey) {
        self.drop_next();
        let is_bound = false;
        let before = self.present.replace(Present { secret, is_bound });
        self.bury(before.map(|before| before.secret));
        self.made.clear();
    }
}

/// Returns the public key of the seat of `me` in `view`.
fn wanted(view: &View, me: &MemberId) -> Option<PublicKey> {
    view.seat_of(me).and_then(|seat| view.key(seat))
}
