//! Keeps a client's [`Api`]s pointed at current members while the membership changes.
//!
//! An operation knows the members by their position in a list. Each position is a *slot*, which
//! passes to a member without one when its own member leaves or fails. A list never changes its
//! length. When a survey confirms other members, later operations get a new list from
//! [`successors`]. Surveys run in the background, so a request never waits for other members than
//! its own.
//!
//! Invariants:
//! - A member cannot answer through two slots within one operation, in which it would count as two
//!   witnesses. This relies on the operation ending within [`RESERVED_FOR`]. Tested by
//!   `a_member_that_lost_one_slot_does_not_get_another_at_once`.
//! - Only a complete survey leads to a new list, so faulty members cannot shorten it. Enforced by
//!   `survey_after`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_crypto::PublicKey;
use tokio::time::Instant;

use super::session::{Session, anonymous};
use super::survey::{Extent, Surveyor};
use crate::connect::http::ConnectionPool;
use crate::{Api, AskError, Asked, lock};

/// The interval between surveys while the client is in use, and the time that one may take.
const SURVEY_EVERY: Duration = Duration::from_secs(60);
/// The interval between surveys while a member fails.
const SURVEY_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// How long a member that has lost a slot cannot get a different one. It outlasts an operation.
const RESERVED_FOR: Duration = Duration::from_secs(300);

/// The member that holds each slot.
#[derive(Debug, Default)]
struct Holders {
    current: Vec<PublicKey>,
    /// The slot that each former holder had, and when it lost it.
    former: BTreeMap<PublicKey, (usize, Instant)>,
}

impl Holders {
    /// Gives `slot` to the one among `members` that has waited longest, if any may have it.
    fn pass_on(&mut self, slot: usize, members: impl Iterator<Item = PublicKey>, now: Instant) {
        self.former.retain(|_, (_, at)| now - *at < RESERVED_FOR);

        let free = members.filter(|member| !self.current.contains(member));
        let free =
            free.filter(|member| self.former.get(member).is_none_or(|(had, _)| *had == slot));
        if let Some(next) = free.min_by_key(|member| self.former.get(member).copied()) {
            let previous = std::mem::replace(&mut self.current[slot], next);
            self.former.insert(previous, (slot, now));
        }
    }
}

/// The members that accept keys, each with a pool that only serves to name it.
type Roster = Arc<[(PublicKey, ConnectionPool)]>;

/// What all lists of one discovery share.
struct Table {
    surveyor: Surveyor,
    /// The members that the user listed, which come first.
    first: Vec<PublicKey>,
    /// The result of the last complete survey.
    confirmed: Mutex<Roster>,
    /// When the last survey ended. It is locked while one runs.
    surveyed: Arc<tokio::sync::Mutex<Instant>>,
}

/// One list of slots.
struct List {
    /// The members that it began with.
    roster: Roster,
    holders: Mutex<Holders>,
}

/// One position in a client's list of members.
pub(crate) struct Slot {
    table: Arc<Table>,
    list: Arc<List>,
    index: usize,
    /// Makes concurrent requests share one greeting.
    opening: tokio::sync::Mutex<()>,
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "slot {}", self.index)
    }
}

/// Returns a client for each member that accepts keys, beginning with those in `first`.
pub(super) fn apis(surveyor: Surveyor, first: Vec<PublicKey>) -> Vec<Api> {
    let table = Arc::new(Table {
        surveyor,
        first,
        confirmed: Mutex::default(),
        surveyed: Arc::new(Instant::now().into()),
    });
    table.confirm();
    table.new_list()
}

/// Returns the list that replaces `apis`, if they are a whole list whose members have changed.
pub(crate) fn successors(apis: &[Api]) -> Option<Vec<Api>> {
    let Slot { table, list, .. } = apis.first()?.slot.as_deref()?;
    let is_in_list = |api: &Api| api.slot.iter().any(|slot| Arc::ptr_eq(&slot.list, list));
    let is_outdated = !Arc::ptr_eq(&list.roster, &lock(&table.confirmed));
    if is_outdated && apis.len() == list.roster.len() && apis.iter().all(is_in_list) {
        return Some(table.new_list());
    }
    None
}

impl Table {
    /// Records the known members after a complete survey.
    fn confirm(&self) {
        let pool = |(identity, url): (PublicKey, &String)| Some((identity, anonymous(url).ok()?));
        let mut members = Vec::from_iter(lock(&self.surveyor.known).reachable().filter_map(pool));
        members.sort_by_key(|(identity, _)| !self.first.contains(identity));

        let mut names = BTreeSet::new();
        for (index, (_, pool)) in members.iter_mut().enumerate() {
            // Callers drop duplicates, so a member could displace another by claiming its URL.
            if !names.insert(pool.base().to_owned()) {
                pool.distinguish(index);
            }
        }

        let mut confirmed = lock(&self.confirmed);
        let identities = members.iter().map(|(identity, _)| identity);
        let is_same = identities.eq(confirmed.iter().map(|(identity, _)| identity));
        if !is_same && !members.is_empty() {
            *confirmed = members.into();
        }
    }

    fn new_list(self: &Arc<Self>) -> Vec<Api> {
        let roster = Arc::clone(&lock(&self.confirmed));
        let holders = Mutex::new(Holders {
            current: roster.iter().map(|(identity, _)| *identity).collect(),
            ..Holders::default()
        });
        let list = Arc::new(List { roster, holders });

        let api = |(index, (_, pool)): (usize, &(PublicKey, ConnectionPool))| {
            let slot = Slot {
                table: Arc::clone(self),
                list: Arc::clone(&list),
                index,
                opening: Default::default(),
            };
            Api::of_pool(pool.clone(), Some(Arc::new(slot)))
        };
        list.roster.iter().enumerate().map(api).collect()
    }
}

impl Slot {
    /// Returns a session with the slot's member. The future is boxed because it makes requests
    /// itself, and the compiler cannot see that those use no slot.
    pub(crate) fn session(&self) -> Asked<'_, Arc<Session>> {
        Box::pin(async move {
            self.survey_after(SURVEY_EVERY);

            let _opening = self.opening.lock().await;
            let holder = self.holder();
            let opened = self.open(holder).await;
            if opened.is_ok() {
                return opened;
            }

            self.pass_on();
            match self.holder() {
                next if next == holder => opened,
                next => self.open(next).await,
            }
        })
    }

    /// Drops `session` after a failure. Returns whether it was opened before `start`, in which case
    /// the member may since have changed its certificate, its clock or its identity.
    pub(crate) fn discard(&self, session: &Arc<Session>, start: Instant) -> bool {
        let mut known = lock(&self.table.surveyor.known);
        known
            .sessions
            .retain(|_, other| !Arc::ptr_eq(other, session));
        session.opened < start
    }

    /// Returns whether the client's key may have narrow scopes, which a member's key does not.
    pub(crate) fn may_be_scoped(&self) -> bool {
        let surveyor = &self.table.surveyor;
        !lock(&surveyor.known).is_seated(&surveyor.options.key.public())
    }

    fn holder(&self) -> PublicKey {
        lock(&self.list.holders).current[self.index]
    }

    async fn open(&self, identity: PublicKey) -> Result<Arc<Session>, AskError> {
        let surveyor = &self.table.surveyor;
        let gone = || AskError::Broken("the member has moved, or has left the committee".into());
        let url = {
            let known = lock(&surveyor.known);
            if let Some(session) = known
                .sessions
                .get(&identity)
                .filter(|session| session.is_fresh())
            {
                return Ok(Arc::clone(session));
            }
            known.url(&identity).cloned().ok_or_else(gone)?
        };

        // Nobody has been authenticated yet, so an error must not count as a member's rejection.
        let session = surveyor.open(&url).await;
        let session =
            session.map_err(|error| AskError::Broken(crate::connect::denial::cause(&error)))?;
        if session.identity == identity && lock(&surveyor.known).learn_session(&session) {
            Ok(session)
        } else {
            Err(gone())
        }
    }

    fn pass_on(&self) {
        self.survey_after(SURVEY_AFTER_FAILURE);
        let known = lock(&self.table.surveyor.known);
        let members = known.reachable().map(|(identity, _)| identity);
        lock(&self.list.holders).pass_on(self.index, members, Instant::now());
    }

    /// Starts a survey, unless one is running or has ended within `interval`.
    fn survey_after(&self, interval: Duration) {
        let Ok(mut surveyed) = Arc::clone(&self.table.surveyed).try_lock_owned() else {
            return;
        };
        if surveyed.elapsed() < interval {
            return;
        }

        let table = Arc::clone(&self.table);
        tokio::spawn(async move {
            let deadline = Instant::now() + SURVEY_EVERY;
            let survey = table.surveyor.survey(Extent::All, deadline).await;
            if survey.is_complete() {
                table.confirm();
            }
            *surveyed = Instant::now();
        });
    }
}

#[cfg(test)]
mod tests {
    use consortium_api::statements::{ApiAddress, Statement};
    use consortium_blocks::testing;
    use consortium_crypto::Digest;

    use super::*;
    use crate::{Discovery, HttpTransport, Members, Transport, TrustRoot};

    /// Assigns an address to the first `count` members, and withdraws those of the others.
    fn publish(surveyor: &Surveyor, count: u8, serial: u64) {
        for n in 0..4 {
            let url = (n < count).then(|| format!("https://{n}.invalid"));
            let text = ApiAddress::new(url, serial).sign(&testing::identity(n), &surveyor.chain);
            lock(&surveyor.known).learn_address(&text).expect("valid");
        }
    }

    #[test]
    fn a_whole_list_grows_and_shrinks_after_a_complete_survey() {
        let genesis = testing::full_genesis();
        let trust = TrustRoot::of(&genesis).expect("a view");
        let surveyor = Surveyor::new(Discovery::new(&genesis, testing::client()), trust, vec![]);
        publish(&surveyor, 2, 1);
        let first = apis(surveyor, vec![]);
        let table = &first[0].slot.as_ref().expect("a slot").table;
        let members = Members::new(first.clone(), Duration::ZERO);
        let mut transport: Arc<dyn Transport> = Arc::new(HttpTransport(first.clone()));
        for (serial, count) in [(2, 4), (3, 1)] {
            publish(&table.surveyor, count, serial);
            assert!(transport.successor().is_none(), "it is not confirmed yet");
            table.confirm();
            transport = transport.successor().expect("another list");
            assert_eq!(transport.members_count(), usize::from(count));
            assert_eq!(members.current().apis.len(), usize::from(count));
            table.confirm();
            assert!(transport.successor().is_none(), "nothing has changed");
            assert!(successors(&first[..1]).is_none(), "the caller chose one");
        }
    }

    #[test]
    fn a_member_that_lost_one_slot_does_not_get_another_at_once() {
        let all @ [a, b, c] = [1, 2, 3].map(|it| PublicKey(Digest([it; 32])));
        let (mut holders, now) = (Holders::default(), Instant::now());
        holders.current = vec![a, b];
        for (slot, at, expected) in [
            (0, now, [c, b]),
            (1, now, [c, b]),
            (0, now, [a, b]),
            (1, now + RESERVED_FOR, [a, c]),
        ] {
            holders.pass_on(slot, all.into_iter(), at);
            assert_eq!(holders.current, expected);
        }
    }
}
