//! Shares a fixed number of connections or event streams fairly between callers. Each connection or
//! stream occupies one *slot*.
//!
//! A fixed quota for each IP address would throttle a reverse proxy, whose clients all arrive from
//! one address. Instead, a caller may take every free slot. When a request finds no free slot, it
//! gets the newest slot of the caller that has the most. A caller can take slots in this way only
//! until the two callers have equal shares.
//!
//! Addresses are cheap, so a member that requires credentials first gives away the connections that
//! have not shown one. See [`Slots::make_room`]. For the same reason, all slots that the keys of
//! one company use count as those of one caller.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::watch;

use super::lock;

/// The source of a request: an IPv4 address or an IPv6 /64 network. A /64 counts as one caller
/// because a single machine often owns all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Caller(IpAddr);

impl From<IpAddr> for Caller {
    fn from(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address @ IpAddr::V4(_) => address,
        })
    }
}

/// A fixed number of slots.
#[derive(Debug)]
pub(super) struct Slots {
    capacity: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next_id: u64,
    /// The slots of each caller by id. Dropping an entry revokes its slot.
    by_caller: BTreeMap<Caller, BTreeMap<u64, Entry>>,
}

#[derive(Debug)]
struct Entry {
    _revoke_on_drop: watch::Sender<()>,
    authenticated: Authenticated,
}

/// Whether the last request on a connection that needed a credential had a valid one.
#[derive(Clone, Debug, Default)]
pub(super) struct Authenticated(Arc<Shown>);

#[derive(Debug, Default)]
struct Shown {
    is_valid: AtomicBool,
    /// The number of the member that named the caller's key, if the credential was such a key.
    company: Mutex<Option<u32>>,
}

/// The party whose share a slot belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Address(Caller),
    Company(u32),
}

impl Authenticated {
    pub(super) fn set(&self, is_authenticated: bool) {
        self.0.is_valid.store(is_authenticated, Ordering::Relaxed);
    }

    pub(super) fn set_company(&self, company: Option<u32>) {
        *lock(&self.0.company) = company;
    }

    fn owner(&self, caller: Caller) -> Owner {
        let company = *lock(&self.0.company);
        company.map_or(Owner::Address(caller), Owner::Company)
    }

    fn get(&self) -> bool {
        self.0.is_valid.load(Ordering::Relaxed)
    }
}

impl State {
    /// Returns the id and the caller of each owner's slots.
    fn shares(&self) -> BTreeMap<Owner, Vec<(u64, Caller)>> {
        let mut shares = BTreeMap::<_, Vec<_>>::new();
        for (caller, slots) in &self.by_caller {
            for (id, entry) in slots {
                let owner = entry.authenticated.owner(*caller);
                shares.entry(owner).or_default().push((*id, *caller));
            }
        }
        shares
    }

    fn count(&self) -> usize {
        self.by_caller.values().map(BTreeMap::len).sum()
    }
}

/// One slot, which is released when it is dropped.
#[derive(Debug)]
pub(super) struct Slot {
    slots: Arc<Slots>,
    caller: Caller,
    id: u64,
    revoked: watch::Receiver<()>,
    authenticated: Authenticated,
}

impl Slots {
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { capacity, state })
    }

    /// Returns the number of free slots.
    pub(super) fn free(&self) -> usize {
        self.capacity - lock(&self.state).count()
    }

    /// If no slot is free, revokes the oldest unauthenticated slot of the caller that has the most
    /// of them. A new connection thus has as much time as possible to show its credential.
    pub(super) fn make_room(&self) {
        let mut state = lock(&self.state);
        if state.count() < self.capacity {
            return;
        }

        let candidates = state.by_caller.values_mut().filter_map(|slots| {
            let mut unauthenticated = slots.iter().filter(|(_, entry)| !entry.authenticated.get());
            let oldest = *unauthenticated.next()?.0;
            let others = unauthenticated.count();
            Some((others, oldest, slots))
        });

        let chosen = candidates.max_by_key(|(others, oldest, _)| (*others, Reverse(*oldest)));
        if let Some((_, oldest, slots)) = chosen {
            slots.remove(&oldest);
        }
    }

    /// Returns a slot, unless none is free and `caller` already has its fair share.
    pub(super) fn take(self: &Arc<Self>, caller: Caller) -> Option<Slot> {
        self.take_for(caller, None)
    }

    /// Like [`Slots::take`], for a caller that may have shown the key of a `company`.
    pub(super) fn take_for(self: &Arc<Self>, caller: Caller, company: Option<u32>) -> Option<Slot> {
        let authenticated = Authenticated::default();
        authenticated.set_company(company);

        let mut state = lock(&self.state);
        if state.count() == self.capacity {
            let shares = state.shares();
            let own = shares.get(&authenticated.owner(caller)).map_or(0, Vec::len);
            let largest = shares.values().max_by_key(|slots| slots.len())?;

            // Take a slot from another caller only if that caller holds at least two more slots
            // than this caller. Otherwise the two would keep taking the same slot from each other.
            if largest.len() <= own + 1 {
                return None;
            }

            let (newest, holder) = largest.iter().max()?;
            state.by_caller.get_mut(holder)?.remove(newest);
        }
        assert!(
            state.count() < self.capacity,
            "a slot must be free before it is taken"
        );

        let id = state.next_id;
        state.next_id += 1;
        let (sender, revoked) = watch::channel(());
        let entry = Entry {
            _revoke_on_drop: sender,
            authenticated: authenticated.clone(),
        };
        state.by_caller.entry(caller).or_default().insert(id, entry);

        Some(Slot {
            slots: Arc::clone(self),
            caller,
            id,
            revoked,
            authenticated,
        })
    }
}

impl Slot {
    pub(super) fn caller(&self) -> Caller {
        self.caller
    }

    pub(super) fn authenticated(&self) -> Authenticated {
        self.authenticated.clone()
    }

    /// Completes when the slot has been given to another caller.
    pub(super) async fn revoked(&mut self) {
        while self.revoked.changed().await.is_ok() {}
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = lock(&self.slots.state);
        if let Some(slots) = state.by_caller.get_mut(&self.caller) {
            slots.remove(&self.id);
            if slots.is_empty() {
                state.by_caller.remove(&self.caller);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn caller(address: &str) -> Caller {
        address.parse::<IpAddr>().expect("an address").into()
    }

    #[test]
    fn a_company_gets_one_share_however_many_addresses_it_has() {
        let slots = Slots::new(4);
        let take =
            |host, company| slots.take_for(caller(&format!("192.0.2.{host}")), Some(company));
        let first: Vec<_> = (1..=5).filter_map(|host| take(host, 0)).collect();
        let second: Vec<_> = (1..=5).filter_map(|_| take(1, 1)).collect();
        assert_eq!((first.len(), second.len()), (4, 2));
    }

    #[test]
    fn one_caller_may_use_every_slot_until_another_asks_for_its_share() {
        let slots = Slots::new(5);
        let take_all = |address| Vec::from_iter(std::iter::from_fn(|| slots.take(caller(address))));
        let mut first = take_all("192.0.2.1");
        let second = take_all("192.0.2.2");
        assert_eq!((first.len(), second.len()), (5, 2));
        let is_revoked = |slot: &mut Slot| slot.revoked().now_or_never().is_some();
        let revoked: Vec<bool> = first.iter_mut().map(is_revoked).collect();
        assert_eq!(revoked, [false, false, false, true, true]);
        first.truncate(3);
        assert_eq!(slots.free(), 0, "a revoked slot is not released twice");
        drop((first, second));
        assert_eq!(slots.free(), 5);
        assert!(lock(&slots.state).by_caller.is_empty());
    }

    #[test]
    fn callers_without_a_credential_only_displace_each_other() {
        let slots = Slots::new(5);
        let take = |host: u8| {
            slots.make_room();
            let slot = slots.take(IpAddr::from([192, 0, 2, host]).into());
            slot.expect("a slot")
        };
        let is_revoked = |slot: &mut Slot| slot.revoked().now_or_never().is_some();
        let mut valid = [take(1), take(1)];
        valid.iter().for_each(|slot| slot.authenticated().set(true));
        let mut many: Vec<Slot> = (1..=10).map(take).collect();
        assert_eq!(many.iter_mut().position(|it| !is_revoked(it)), Some(7));
        let mut newcomer = take(20);
        let _flood: Vec<Slot> = [10; 10].into_iter().map(take).collect();
        assert!(!is_revoked(&mut newcomer));
        assert!(!valid.iter_mut().any(is_revoked));
    }

    #[test]
    fn the_addresses_of_one_ipv6_network_are_one_caller() {
        assert_eq!(caller("2001:db8::1"), caller("2001:db8::ffff:2"));
        assert_ne!(caller("2001:db8::1"), caller("2001:db8:0:1::1"));
        assert_eq!(caller("::ffff:192.0.2.1"), caller("192.0.2.1"));
        assert_ne!(caller("::ffff:192.0.2.1"), caller("::ffff:192.0.2.2"));
    }
}
