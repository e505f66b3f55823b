//! Lets each stamp renew earlier ones, and checks that an old stamp was renewed in time.
//!
//! The key of an expired certificate may leak unnoticed, and can then backdate tokens. An old token
//! therefore counts only if a newer one shows that it existed before the first certificate of
//! its chain expired. This is the idea of RFC 4998.
//!
//! Ten years have 87,600 hours, so following one renewal at a time would be slow. The renewals form
//! a skip list instead: stamp 14 renews 13, 12 and 8, and any path has a logarithmic length. A
//! stamp also renews the newest one of each other writer, so a chain outlasts the member that wrote
//! it.

use consortium_storage::ObjectsError;

use super::Policy;
use super::statement::{Renewal, StampId};
use super::stored::{Stamp, Stamps};

/// The most other writers whose stamps one statement renews.
const OTHER_WRITERS_MAX: usize = 128;

/// Returns the stamps that `writer` renews with the one that follows `previous`.
pub(super) fn to_renew(
    stamps: &Stamps<'_>,
    writer: &str,
    previous: Option<&Stamp>,
) -> Result<Vec<Renewal>, ObjectsError> {
    let mut renews = Vec::new();
    if let Some(previous) = previous {
        renews.clone_from(&previous.statement.renews);
        renews.retain(|renewal| renewal.id.writer == writer);
        push_renewal(&mut renews, previous.renewal());
    }

    let newest = stamps.by_writer().filter_map(<[StampId]>::last);
    let others = newest.filter(|id| id.writer != writer);
    for id in others.take(OTHER_WRITERS_MAX) {
        if let Ok(stamp) = stamps.read(id)? {
            renews.push(stamp.renewal());
        }
    }
    Ok(renews)
}

/// Appends `newest`, and keeps only the renewals whose numbers are divisible by a higher power of
/// two.
pub(super) fn push_renewal(renewals: &mut Vec<Renewal>, newest: Renewal) {
    let level = |renewal: &Renewal| renewal.id.number.trailing_zeros();
    renewals.retain(|renewal| level(renewal) > level(&newest));
    renewals.push(newest);
}

/// A trusted stamp that renews an earlier one.
struct Renewer {
    stamp: Stamp,
    expiry_seconds: u64,
}

/// Returns whether the trusted `stamp`, whose chain expires at `expiry_seconds`, is still valid, or
/// timely renewals lead to one that is.
pub(super) fn is_in_force(
    stamps: &Stamps<'_>,
    stamp: &Stamp,
    mut expiry_seconds: u64,
    policy: &Policy,
) -> Result<bool, ObjectsError> {
    // Each renewer expires later than the one before, so the loop ends.
    let mut newest = None;
    while expiry_seconds < policy.now_seconds {
        let current = newest.as_ref().unwrap_or(stamp);
        let Some(next) = renewer(stamps, current, expiry_seconds, policy)? else {
            return Ok(false);
        };
        expiry_seconds = next.expiry_seconds;
        newest = Some(next.stamp);
    }
    Ok(true)
}

/// Returns the trusted stamp that renewed `old` by `expiry_seconds`, and that lasts longest.
fn renewer(
    stamps: &Stamps<'_>,
    old: &Stamp,
    expiry_seconds: u64,
    policy: &Policy,
) -> Result<Option<Renewer>, ObjectsError> {
    let mut best: Option<Renewer> = None;
    for ids in stamps.by_writer() {
        let Some(stamp) = newest_until(stamps, ids, expiry_seconds)? else {
            continue;
        };

        let to_beat = best
            .as_ref()
            .map_or(expiry_seconds, |best| best.expiry_seconds);
        if let Ok(trusted) = policy.roots.verify(&stamp.token)
            && trusted.expiry_seconds > to_beat
            && renews(stamps, &stamp, old)?
        {
            best = Some(Renewer {
                stamp,
                expiry_seconds: trusted.expiry_seconds,
            });
        }
    }
    Ok(best)
}

/// Finds the newest of one writer's stamps that was made by `time_seconds`, by bisection.
fn newest_until(
    stamps: &Stamps<'_>,
    mut ids: &[StampId],
    time_seconds: u64,
) -> Result<Option<Stamp>, ObjectsError> {
    let mut found = None;
    while !ids.is_empty() {
        let (earlier, later) = ids.split_at(ids.len() / 2);

        // A damaged stamp has no time, so the next valid one stands in for it.
        let mut later = later.iter();
        let mut middle = None;
        while middle.is_none()
            && let Some(id) = later.next()
        {
            middle = stamps.read(id)?.ok();
        }

        match middle {
            Some(stamp) if stamp.token.time_seconds() <= time_seconds => {
                found = Some(stamp);
                ids = later.as_slice();
            }
            Some(_) | None => ids = earlier,
        }
    }
    Ok(found)
}

/// Returns whether digests lead from `new` to the token of `old`. The stamps in between need not be
/// trusted, because only their digests are used.
fn renews(stamps: &Stamps<'_>, new: &Stamp, old: &Stamp) -> Result<bool, ObjectsError> {
    let mut renewal = nearest(&new.statement.renews, &old.id).cloned();
    while let Some(next) = renewal {
        if next.id == old.id {
            return Ok(next == old.renewal());
        }

        renewal = match stamps.read(&next.id)? {
            Ok(stamp) if stamp.renewal() == next => {
                nearest(&stamp.statement.renews, &old.id).cloned()
            }
            Ok(_) | Err(_) => None,
        };
    }
    Ok(false)
}

/// Returns the renewal that leads closest to `target` without passing it.
pub(super) fn nearest<'a>(renewals: &'a [Renewal], target: &StampId) -> Option<&'a Renewal> {
    let renewals = renewals.iter();
    let ahead =
        renewals.filter(|renewal| renewal.id.writer == target.writer && renewal.id >= *target);
    ahead.min_by_key(|renewal| &renewal.id)
}
