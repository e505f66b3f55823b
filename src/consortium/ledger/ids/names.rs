//! Lets an id protect a retry that is signed by the next key with the same name.
//!
//! A transaction does not contain its id, but only a hash of the id and the key. The ledger
//! therefore cannot see that two keys have used one id, and the derivation cannot change, because
//! a retry must get the same hash as its first attempt did. So whoever knows the id, which
//! is the client or the member that signs for it, looks it up under the name's earlier keys.
//!
//! From format 5, the ledger makes that lookup reliable in two ways. It rejects the further ids of
//! a *replaced* key, whose name has passed to another key, so an attempt that the lookup did not
//! find can never take effect. And a successor ledger inherits the keys of all names with its ids.
//! From format 6, `twins` also stops a retry whose signer has not made that lookup. From format 7,
//! `signers` keeps the keys that the register has dropped.
//!
//! Invariants:
//! - From format 5, no transaction of a replaced key reaches the application if it has an id.
//!   Tested by `from_format_5_the_further_ids_of_a_replaced_key_are_rejected`.
//! - A key is related only to keys that have had its own name, which each has requested, and
//!   never to a later one while it has no name. Tested by
//!   `another_member_gains_nothing_from_the_same_client_name_or_a_former_key`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consortium_blocks::{Feature, Transaction};
use consortium_committee::Height;
use consortium_crypto::PublicKey;

use super::chunk::{CHUNK_KEYS, IdChunk, InheritedKey};
use crate::contract::Verdict;
use crate::ledger::Ledger;

/// The most earlier keys that are listed. A signer that gets so many refuses to write with an id.
pub(super) const EARLIER_KEYS_MAX: usize = 8192;
/// The most earlier keys under which a probe is looked up, because any client can send probes.
const PROBED_KEYS_MAX: usize = 64;

/// A key that has had the name of another key before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EarlierKey {
    /// The public key.
    pub key: PublicKey,
    /// The height at which it lost the name, or 0 if that was on a predecessor ledger or the
    /// register has dropped it.
    pub until: Height,
    /// Whether the ledger still promises any key's id from before this one was replaced.
    pub may_have_ids: bool,
}

/// The name of a member, and that of its client unless the key is the member's own.
type SignerName<'a> = (&'a str, Option<&'a str>);

pub(super) fn full_name((member, client): SignerName<'_>) -> String {
    match client {
        Some(client) => format!("{member}/{client}"),
        None => member.to_owned(),
    }
}

/// A key that has or had a name, on this ledger or on a predecessor.
struct Holder<'a> {
    name: SignerName<'a>,
    key: &'a PublicKey,
    until: Height,
}

/// The replaced keys at the start of a block, which are found when the block first needs them.
#[derive(Default)]
pub(in crate::ledger) struct ReplacedKeys(Option<BTreeSet<PublicKey>>);

impl ReplacedKeys {
    /// Returns whether `key` has no name, and the last one that it had has passed to another key.
    pub(in crate::ledger) fn contains(&mut self, ledger: &Ledger, key: &PublicKey) -> bool {
        let register = &ledger.register;
        if !ledger.rules_in_effect().has(Feature::StableIds) || register.account_of(key).is_some() {
            return false;
        }

        if let Some(keys) = &self.0 {
            return keys.contains(key);
        }

        // Finding the keys visits every former name, which most keys without a name do not need.
        let has_inherited = ledger.inherited_keys().next().is_some();
        (has_inherited || register.lost_name(key).is_some())
            && self.0.insert(ledger.replaced_keys()).contains(key)
    }
}

impl Ledger {
    /// Returns the keys that have had the name of `key` before it, newest first.
    pub fn earlier_keys(&self, key: &PublicKey) -> Vec<EarlierKey> {
        let signer = self.register.signer(key, self.height().next());
        let name = signer.name();

        let holders = if let Some(name) = &name {
            let name = match name.split_once('/') {
                Some((member, client)) => (member, Some(client)),
                None => (name.as_str(), None),
            };
            let former = self.former_holders(|other| other == name);
            self.signers_of(name).chain(former).collect()
        } else {
            self.holders_before_restore(key)
        };

        let mut promised = self.ids.agreed.promised(self.id_retention());
        let oldest = promised.find_map(|chunk| chunk.records.first_height());

        // A key can have had the name several times.
        let mut seen = BTreeSet::from([key]);
        let distinct = holders
            .iter()
            .rev()
            .filter(|holder| seen.insert(holder.key));

        // A revoked key can go on using ids until the next one gets its name.
        let named = self.register.current_name(key);
        let mut replaced_by = named.map_or(Height(0), |named| named.since);
        let mut earlier = Vec::new();
        for holder in distinct.take(EARLIER_KEYS_MAX) {
            earlier.push(EarlierKey {
                key: *holder.key,
                until: holder.until,
                may_have_ids: holder.until == Height(0)
                    || oldest.is_some_and(|oldest| oldest <= replaced_by.max(holder.until)),
            });
            replaced_by = holder.until;
        }
        earlier
    }

    /// Returns the keys that had the name of `key` before it on a predecessor ledger. A client has
    /// no name on a successor until its member registers it again, and it may retry before that.
    fn holders_before_restore(&self, key: &PublicKey) -> Vec<Holder<'_>> {
        let mut holders = Vec::from_iter(self.inherited_holders());
        let Some(own) = holders.iter().rposition(|holder| holder.key == key) else {
            return Vec::new();
        };

        let name = holders[own].name;
        holders.truncate(own);
        holders.retain(|holder| holder.name == name);

        // The signers would include the later keys, if the name has had any.
        let last = self.former_holders(|other| other == name).pop();
        let is_last = last.is_some_and(|last| last.key == key)
            && self.register.key_named(name.0, name.1).is_none();
        if !is_last {
            return holders;
        }
        self.signers_of(name).chain(holders).collect()
    }

    /// Iterates over the keys that have used ids under `name` from format 7, oldest first.
    fn signers_of<'a>(&'a self, name: SignerName<'a>) -> impl Iterator<Item = Holder<'a>> {
        let keys = self.ids.agreed.signers_of(&full_name(name));
        keys.iter().map(move |key| Holder {
            name,
            key,
            until: Height(0),
        })
    }

    pub(super) fn inherited_keys(&self) -> impl DoubleEndedIterator<Item = &InheritedKey> {
        self.ids.agreed.inherited_keys(self.id_retention())
    }

    fn inherited_holders(&self) -> impl Iterator<Item = Holder<'_>> {
        self.inherited_keys().map(|inherited| Holder {
            name: (&inherited.member, inherited.client.as_deref()),
            key: &inherited.key,
            until: Height(0),
        })
    }

    /// Returns the earlier holders of the wanted names, in the order in which they lost them.
    fn former_holders(&self, is_wanted: impl Fn(SignerName<'_>) -> bool) -> Vec<Holder<'_>> {
        let own = self.register.former_holders();
        let mut own =
            Vec::from_iter(own.filter(|holder| is_wanted((holder.member, holder.client))));
        own.sort();

        let own = own.into_iter().map(|holder| Holder {
            name: (holder.member, holder.client),
            key: holder.key,
            until: holder.until,
        });
        let inherited = self.inherited_holders();
        let inherited = inherited.filter(|holder| is_wanted(holder.name));
        inherited.chain(own).collect()
    }

    /// Returns the keys that are not the last holder of the last name that they have lost.
    fn replaced_keys(&self) -> BTreeSet<PublicKey> {
        let mut replaced = BTreeSet::new();
        let mut last_holders = BTreeMap::new();
        let mut seen = BTreeSet::new();

        for holder in self.former_holders(|_| true).iter().rev() {
            let (member, client) = holder.name;
            let last_holder = *last_holders.entry(holder.name).or_insert_with(|| {
                let present = self.register.key_named(member, client);
                present.unwrap_or(*holder.key)
            });
            if seen.insert(holder.key) && last_holder != *holder.key {
                replaced.insert(*holder.key);
            }
        }
        replaced
    }

    /// Returns the chunks that tell a successor the keys of this ledger's names. They follow
    /// `last`, the newest chunk that it inherits, and expire with that.
    pub(super) fn key_chunks_after(&self, last: &IdChunk) -> Vec<Arc<IdChunk>> {
        let mut holders = Vec::from_iter(self.register.name_holders());
        holders.sort();

        let mut chunks = Vec::new();
        for (number, holders) in (last.number + 1..).zip(holders.chunks(CHUNK_KEYS)) {
            let keys = holders.iter().map(|holder| InheritedKey {
                key: *holder.key,
                member: holder.member.to_owned(),
                client: holder.client.map(str::to_owned),
            });
            chunks.push(Arc::new(IdChunk {
                last_us: last.last_us,
                keys: keys.collect(),
                ..IdChunk::new(number)
            }));
        }
        chunks
    }

    /// Answers a *probe* of `client` for an id of one of its earlier keys. A probe has the expiry
    /// 0, so it never executes. It lets a client compare a retry with an attempt whose block is
    /// gone, and whose key it no longer has.
    pub(in crate::ledger) fn recall_id_of_earlier_key(
        &self,
        client: &PublicKey,
        transaction: &Transaction,
    ) -> Option<Verdict> {
        if transaction.expiry != Height(0) {
            return None;
        }

        let mut keys = self.earlier_keys(client).into_iter().take(PROBED_KEYS_MAX);
        keys.find_map(|earlier| self.recall_id(&(earlier.key, transaction.sequence), transaction))
    }
}
