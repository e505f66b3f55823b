//! The consensus keys of one simulated member, which a real member stores in files.
//!
//! A member generates a new key for each view, and erases it when the view ends. The exception is
//! the key in the member's request to join, which is retained until the member first joins a
//! committee. A repeated request for the next view's key returns the same key.

use std::collections::BTreeSet;

use consortium_blocks::Call;
use consortium_committee::{MemberId, View};
use consortium_crypto::{PublicKey, SecretKey};
use consortium_membership::register::Register;

/// The member's current consensus key. For a member that has not been on a committee yet, this is
/// the key with which it applied to join.
#[derive(Debug)]
struct Present {
    secret: SecretKey,
    /// Whether the key has been used on a committee, and so may have voted.
    is_bound: bool,
}

/// One member's consensus keys.
#[derive(Debug, Default)]
pub(crate) struct Keyring {
    present: Option<Present>,
    /// The member's key for the next view, together with the request that made the member generate
    /// it.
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

    /// Returns the key of the member `me` in the given view, or `None` if that member is not on the
    /// committee or has lost the key.
    pub(crate) fn secret(&self, view: &View, me: &MemberId) -> Option<&SecretKey> {
        let key = wanted(view, me)?;
        self.held().find(|secret| secret.public() == key)
    }

    /// Returns the public keys of [`Self::held`].
    pub(crate) fn publics(&self) -> BTreeSet<PublicKey> {
        self.held().map(SecretKey::public).collect()
    }

    /// Returns whether the member has erased all of its old keys. It may hold only its committee
    /// key for `view` and a key for a later view.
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

    /// Returns the key with which the member applies to join, calling `make` if there is none yet.
    /// Returns `None` if the current key has already been used on a committee.
    pub(crate) fn admission(&mut self, make: impl FnOnce() -> SecretKey) -> Option<SecretKey> {
        let present = self.present.get_or_insert_with(|| Present {
            secret: make(),
            is_bound: false,
        });
        (!present.is_bound).then(|| present.secret.clone())
    }

    /// Returns the key from the member's request to join, unless it has been used on a committee.
    pub(crate) fn unused(&self) -> Option<PublicKey> {
        let unused = self.present.as_ref().filter(|key| !key.is_bound);
        unused.map(|key| key.secret.public())
    }

    /// Returns the key for the next view that was generated for the request `call`, if any.
    pub(crate) fn called(&self, call: &Call) -> Option<&SecretKey> {
        let next = self.next.as_ref().filter(|(held, _)| held == call);
        next.map(|(_, secret)| secret)
    }

    /// Returns whether the member still holds the key from its request to join, and has not used
    /// that key on a committee yet.
    pub(crate) fn is_waiting(&self) -> bool {
        self.present.as_ref().is_some_and(|key| !key.is_bound)
    }

    /// Returns whether the member may respond to a request for its key for the next view. A member
    /// that is still waiting to join its first committee may respond only if the membership list
    /// `register` contains its current key and shows it as ready.
    pub(crate) fn may_answer(&self, register: &Register, me: &MemberId) -> bool {
        let Some(waiting_key) = self.unused() else {
            return true;
        };
        register
            .get(me)
            .is_some_and(|own| own.consensus() == Some(waiting_key) && own.status.is_ready())
    }

    /// Returns the next view's key for the request `call`. It calls `make` unless the request is a
    /// repeat.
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

    /// Enters `view`, and erases the keys that it makes obsolete. Returns the member's committee
    /// key, and whether this process generated it.
    pub(crate) fn enter(&mut self, view: &View, me: &MemberId) -> (Option<SecretKey>, bool) {
        if !self.take_next(view, me) {
            self.drop_next();
            self.erase_used(view, me);
        }
        self.bind(view, me);

        let secret = self.secret(view, me).cloned();
        let is_fresh = secret
            .as_ref()
            .is_some_and(|secret| self.made.contains(&secret.public()));
        (secret, is_fresh)
    }

    /// Completes an interrupted view change when the member restarts in `view`. Returns `false` if
    /// the member has lost its committee key and has no new key to rejoin with.
    pub(crate) fn resume(&mut self, view: &View, me: &MemberId) -> bool {
        let has_lost = wanted(view, me).is_some() && self.secret(view, me).is_none();
        let is_missing = has_lost && !self.is_waiting();

        if !self.take_next(view, me) {
            self.erase_used(view, me);
            // The member may have restarted from a snapshot that is several views ahead. The key
            // that it generated for its next view is then obsolete, because that view has already
            // ended.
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

    /// Promotes the key that was generated for the next view to be the current key, if `view` lists
    /// it as the member's committee key.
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

    /// Erases the current key if it was used on an earlier committee and `view` no longer lists it.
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

    /// Discards every key, as if the disk had been lost. Stores `secret` as the key for a new
    /// request to join.
    pub(crate) fn wipe(&mut self, secret: SecretKey) {
        self.drop_next();
        let is_bound = false;
        let before = self.present.replace(Present { secret, is_bound });
        self.bury(before.map(|before| before.secret));
        self.made.clear();
    }
}

/// Returns the public key of member `me` on the committee of `view`.
fn wanted(view: &View, me: &MemberId) -> Option<PublicKey> {
    view.seat_of(me).and_then(|seat| view.key(seat))
}
