//! Counts the entries that a step covers, one page at a time.

use bytes::Bytes;
use consortium_records::unstable::is_total_key;
use consortium_records::{LIMIT_MAX, Next, Query, RULEBOOK, Range, Version};

use super::catalog::Catalog;
use super::prefixes::{Prefixes, end_of};
use super::{Effect, Reason, Subject, Tally, Writer, check_room};
use crate::ledger::Scan;

/// Counts the entries of `effect`, and adds to `changed` the prefixes under which rules and
/// agreements will see a difference.
pub(super) async fn count(
    scan: &Scan<'_>,
    catalog: &Catalog,
    effect: &mut Effect,
    changed: &mut Prefixes,
) -> Result<(), Reason> {
    for prefix in &effect.spaces {
        changed.insert(prefix);
    }

    match effect.subject.clone() {
        Subject::Closing(prefix) => {
            changed.insert(&prefix);
            let dropped = catalog.closings.iter().filter(|closing| closing.is_final);
            let dropped = dropped.map(|closing| &closing.prefix).collect();
            tally(scan, &prefix, &dropped, &mut effect.entries).await
        }
        Subject::History(prefix) => {
            let frozen = frozen(catalog, effect);
            each_entry(scan, &prefix, &frozen, |_, version| {
                if version.number > 1 {
                    effect.entries.add(Writer::of(version));
                }
                Ok(())
            })
            .await
        }
        Subject::Space(prefix) => {
            let frozen = frozen(catalog, effect);
            tally(scan, &prefix, &frozen, &mut effect.entries).await
        }
        Subject::SpaceWithEntries(_) | Subject::Account(_) => {
            count_removed(scan, catalog, effect, changed).await?;
            count_books(scan, effect).await;
            Ok(())
        }
        Subject::Values(key) => count_values(scan, key, effect).await,
    }
}

/// Returns the prefixes that stay frozen, and that a removal therefore skips.
fn frozen(catalog: &Catalog, effect: &Effect) -> Prefixes {
    let cancelled = Prefixes::from_iter(&effect.cancelled_closings);
    let all = catalog.closings.iter().map(|closing| &closing.prefix);
    all.filter(|prefix| cancelled.around(prefix).is_none())
        .collect()
}

/// Counts the entries that the removal of a space or of an account takes away.
async fn count_removed(
    scan: &Scan<'_>,
    catalog: &Catalog,
    effect: &mut Effect,
    changed: &mut Prefixes,
) -> Result<(), Reason> {
    let mut skipped = frozen(catalog, effect);
    let subject = effect.subject.clone();

    // The cleared spaces come first. They have other writers' entries, which matter most if the
    // time does not suffice for everything.
    for prefix in &effect.spaces {
        let space = catalog.space_of(prefix);
        let Some(space) = space.filter(|space| catalog.clears(&subject, space)) else {
            continue;
        };

        each_entry(scan, prefix, &skipped, |_, version| {
            effect.entries.add(Writer::of(version));
            if space.rules.is_forgettable && !version.is_forgotten {
                effect.erased.add(Writer::of(version));
            }
            Ok(())
        })
        .await?;
        skipped.insert(prefix);
    }

    let Subject::Account(account) = &subject else {
        return Ok(());
    };
    for prefix in &effect.spared {
        skipped.insert(prefix);
    }

    let writer = Writer::of_account(account);
    each_entry(scan, &Bytes::new(), &skipped, |key, version| {
        // The entries of the rulebook and of its totals are not records.
        let is_internal = key.starts_with(RULEBOOK.as_bytes()) || is_total_key(key);
        if Writer::of(version) != writer || is_internal {
            return Ok(());
        }

        check_room(changed.len())?;
        let space = catalog.space_of(key);
        changed.insert(space.map_or(key, |space| &space.prefix));
        if space.is_some_and(|space| space.rules.is_forgettable)
            && !effect.spared.is_empty()
            && !version.is_forgotten
        {
            effect.erased.add(writer.clone());
        }
        effect.entries.add(writer.clone());
        Ok(())
    })
    .await
}

/// Finds out whose values the erased books have. Members usually do not serve closed keys, so a
/// failure does not count as a gap, and the other books are not tried after it.
async fn count_books(scan: &Scan<'_>, effect: &mut Effect) {
    for book in &mut effect.erased_books {
        let mut entries = Tally::default();
        let counted = tally(scan, &book.prefix, &Prefixes::default(), &mut entries).await;
        if counted.is_err() {
            return;
        }
        book.entries = Some(entries);
    }
}

/// Counts the versions of `key` that still have their value.
async fn count_values(scan: &Scan<'_>, key: Bytes, effect: &mut Effect) -> Result<(), Reason> {
    let history = Query::History {
        key,
        from: None,
        limit: LIMIT_MAX,
    };

    scan.each_page(history, |page| {
        let entries = page.answer.entries.iter();
        for version in entries.filter_map(|entry| entry.version.as_ref()) {
            if version.value.is_some() && !version.is_forgotten {
                effect.entries.add(Writer::of(version));
                effect.erased.add(Writer::of(version));
            }
        }
    })
    .await?;
    Ok(())
}

async fn tally(
    scan: &Scan<'_>,
    prefix: &Bytes,
    skipped: &Prefixes,
    entries: &mut Tally,
) -> Result<(), Reason> {
    each_entry(scan, prefix, skipped, |_, version| {
        entries.add(Writer::of(version));
        Ok(())
    })
    .await
}

/// Calls `visit` for each key under `prefix` that has a value, except for those under `skipped`.
async fn each_entry(
    scan: &Scan<'_>,
    prefix: &Bytes,
    skipped: &Prefixes,
    mut visit: impl FnMut(&Bytes, &Version) -> Result<(), Reason>,
) -> Result<(), Reason> {
    let mut next = Some(prefix.clone());
    while let Some(from) = next.take_if(|from| from.starts_with(prefix)) {
        // A page ends where dropped keys begin, and a page that began there would be refused.
        if let Some(around) = skipped.around(&from) {
            next = end_of(around);
            continue;
        }

        let range = Range {
            prefix: prefix.clone(),
            from,
            limit: LIMIT_MAX,
        };
        let Some(page) = scan.first(Query::List(range, None)).await? else {
            return Ok(());
        };

        for entry in &page.answer.entries {
            if let Some(version) = &entry.version
                && skipped.around(&entry.key).is_none()
            {
                visit(&entry.key, version)?;
            }
        }
        if let Some(Next::Key(key)) = page.answer.next {
            next = Some(key);
        }
    }
    Ok(())
}
