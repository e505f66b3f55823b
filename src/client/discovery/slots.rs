//! Keeps a fixed list of [`Api`]s pointed at current members while the membership changes.
//!
//! The rest of the client numbers its members once. Each number is a *slot*, which passes to a
//! member without one when its own member leaves or fails. Surveys run in the background, so a
//! request never waits for other members than its own.
//!
//! Invariant: a member cannot answer through two slots within one operation, in which it would
//! count as two witnesses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_crypto::PublicKey;
use tokio::time::Instant;

use super::session::{Session, anonymous};
use super::survey::{Extent, Surveyor};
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
        let free = members.filter(|it| !self.current.contains(it));
        let free = free.filter(|it| self.former.get(it).is_none_or(|(had, _)| *had == slot));
        if let Some(next) = free.min_by_key(|it| self.former.get(it).copied()) {
            let previous = std::mem::replace(&mut self.current[slot], next);
            self.former.insert(previous, (slot, now));
        }
    }
}

struct Table {
    surveyor: Surveyor,
    holders: Mutex<Holders>,
    /// When the last survey ended. It is locked while one runs.
    surveyed: Arc<tokio::sync::Mutex<Instant>>,
}

/// One position in a client's list of members.
pub(crate) struct Slot {
    table: Arc<Table>,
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
pub(super) fn apis(surveyor: Surveyor, first: &[PublicKey]) -> Vec<Api> {
    let pool = |(identity, url): (PublicKey, &String)| Some((identity, anonymous(url).ok()?));
    let mut members: Vec<_> = lock(&surveyor.known).reachable().filter_map(pool).collect();
    members.sort_by_key(|(identity, _)| !first.contains(identity));
    let table = Arc::new(Table {
        surveyor,
        holders: Mutex::new(Holders {
            current: members.iter().map(|(identity, _)| *identity).collect(),
            ..Holders::default()
        }),
        surveyed: Arc::new(Instant::now().into()),
    });
    let mut names = BTreeSet::new();
    let apis = members
        .into_iter()
        .enumerate()
        .map(|(index, (_, mut pool))| {
            // Callers drop duplicates, so a member could displace another by claiming its URL.
            if !names.insert(pool.base().to_owned()) {
                pool.distinguish(index);
            }
            let (table, opening) = (Arc::clone(&table), Default::default());
            Api::of_pool(
                pool,
                Some(Arc::new(Slot {
                    table,
                    index,
                    opening,
                })),
            )
        });
    apis.collect()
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
        known.sessions.retain(|_, it| !Arc::ptr_eq(it, session));
        session.opened < start
    }

    /// Returns whether the client's key may have narrow scopes, which a member's key does not.
    pub(crate) fn may_be_scoped(&self) -> bool {
        let surveyor = &self.table.surveyor;
        !lock(&surveyor.known).is_seated(&surveyor.options.key.public())
    }

    fn holder(&self) -> PublicKey {
        lock(&self.table.holders).current[self.index]
    }

    async fn open(&self, identity: PublicKey) -> Result<Arc<Session>, AskError> {
        let surveyor = &self.table.surveyor;
        let gone = || AskError::Broken("the member has moved, or has left the committee".into());
        let url = {
            let known = lock(&surveyor.known);
            if let Some(session) = known.sessions.get(&identity).filter(|it| it.is_fresh()) {
                return Ok(Arc::clone(session));
            }
            known.url(&identity).cloned().ok_or_else(gone)?
        };
        // Nobody has been authenticated yet, so an error must not count as a member's rejection.
        let session = surveyor.open(&url).await;
        let session = session.map_err(|error| AskError::Broken(crate::denial::cause(&error)))?;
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
        lock(&self.table.holders).pass_on(self.index, members, Instant::now());
    }

    /// Starts a survey, unless one is running or has ended within `interval`.
    fn survey_after(&self, interval: Duration) {
        let idle = Arc::clone(&self.table.surveyed).try_lock_owned().ok();
        if let Some(mut surveyed) = idle.filter(|it| it.elapsed() >= interval) {
            let table = Arc::clone(&self.table);
            tokio::spawn(async move {
                table
                    .surveyor
                    .survey(Extent::All, Instant::now() + SURVEY_EVERY)
                    .await;
                *surveyed = Instant::now();
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::Digest;

    use super::*;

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
