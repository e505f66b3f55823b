//! Evaluates the queries about business rules, confidential spaces and agreements. As in `answer`,
//! the member and the verifier run the same code, so the order of the reads is part of the format.

use bytes::Bytes;
use consortium_crypto::{Digest, PublicKey};

use super::scan::each_row;
use super::versions::Newest;
use crate::encoding::agreement::Agreement;
use crate::encoding::form::FormError;
use crate::encoding::paid::{Paid, Stamp};
use crate::encoding::query::{Answer, Entry, Next, Range};
use crate::encoding::reader_rows::{
    AnnouncedKey, ConfidentialSpace, Signed, StoredGrant, StoredSignature,
};
use crate::encoding::rows::{self, AGREEMENT, CONFIDENTIAL, OPEN_AGREEMENT, READING_KEY, SPACE};
use crate::encoding::rule_rows::RuleVersion;
use crate::encoding::space::Space;
use crate::merkle::tree::{Missing, Reads};

/// A function that decodes a paid row from its key and its content.
type Read<T> = fn(&[u8], &[u8]) -> Result<T, FormError>;

fn decode<T>(row: &Bytes, body: &Bytes, read: Read<T>) -> Result<T, Missing> {
    let paid = Paid::read(row, body).or(Err(Missing))?;
    read(row, &paid.content).or(Err(Missing))
}

fn get<T>(tree: &dyn Reads, row: &Bytes, read: Read<T>) -> Result<Option<T>, Missing> {
    let body = tree.body(row)?;
    body.map(|body| decode(row, &body, read)).transpose()
}

/// Finds the newest rule set of `prefix` for which `is_early` is true.
pub(crate) fn rules(
    tree: &dyn Reads,
    prefix: &[u8],
    is_early: impl Fn(&Stamp) -> bool,
    page: &mut Answer,
) -> Result<(), Missing> {
    let start = rows::rule_sets(prefix);
    let first = tree.first_from(&start)?;
    let Some(row) = first.filter(|row| row.key().starts_with(&start)) else {
        return Ok(());
    };

    let newest = decode(row.key(), &row.body()?, RuleVersion::read)?;
    if is_early(&newest.stamp) {
        page.rules = Some(newest);
        return Ok(());
    }

    // Binary search for the first set that is too new, which is within `low..=high`. A dropped set
    // counts as early. The result is the set just before, so it is right even if there are gaps.
    let mut low = 1;
    let mut high = newest.number;
    while low < high {
        let middle = low + (high - low) / 2;
        let found = get(tree, &rows::rule_set(prefix, middle), RuleVersion::read)?;
        if found.as_ref().is_none_or(|set| is_early(&set.stamp)) {
            low = middle + 1;
            page.are_rules_dropped = found.is_none();
            page.rules = found;
        } else {
            high = middle;
        }
    }

    Ok(())
}

/// Finds one version of `key`, the key's space, and the rules that the version had to satisfy.
pub(crate) fn provenance(
    tree: &dyn Reads,
    key: &Bytes,
    number: Option<u64>,
    page: &mut Answer,
) -> Result<(), Missing> {
    let Some(head) = Newest::of_key(tree, key)? else {
        return Ok(());
    };

    let number = number.unwrap_or(head.version.number());
    if number == 0 || number > head.version.number() {
        return Ok(());
    }

    let entry = if number < head.oldest {
        let key = key.clone();
        Entry { key, version: None }
    } else {
        head.retained(tree, key, number)?.open(key)?
    };
    let time_us = entry.version.as_ref().map(|version| version.time_us);
    page.entries.push(entry);
    let Some(time_us) = time_us else {
        return Ok(());
    };

    // Creating a space removes all history under its prefix, so the version was written in it.
    for prefix in (1..=key.len()).map(|length| &key[..length]) {
        if let Some(body) = tree.body(&rows::row(SPACE, prefix))? {
            let space = Space::from_body(prefix, &body).or(Err(Missing))?;
            page.spaces.push(space);
            return rules(tree, prefix, |stamp| stamp.time_us < time_us, page);
        }
    }
    Ok(())
}

/// Returns the confidential space that contains `key`. Removed spaces can overlap others, so it
/// prefers the one that exists, and then the one that was created last.
pub(crate) fn confidential(
    tree: &dyn Reads,
    key: &[u8],
) -> Result<Option<ConfidentialSpace>, Missing> {
    let mut found = Vec::new();
    for length in 1..=key.len() {
        let row = rows::row(CONFIDENTIAL, &key[..length]);
        found.extend(get(tree, &row, ConfidentialSpace::read)?);
    }

    let found = found.into_iter();
    Ok(found.max_by_key(|space| (!space.is_removed, space.created_us)))
}

/// Lists the grants of `reader` in the space `id`, starting at the epoch `from`.
pub(crate) fn grants(
    tree: &dyn Reads,
    id: &[u8; 32],
    reader: &PublicKey,
    from: u32,
    limit: u16,
    found: &mut Vec<StoredGrant>,
) -> Result<Option<Next>, Missing> {
    let start = rows::grant(id, reader, from);
    let prefix = &start[..start.len() - size_of::<u32>()];
    let mut next = None;
    let scanned = tree.scan(&start, &mut |row| {
        let Some(epoch) = row.key().strip_prefix(prefix) else {
            return Ok(false);
        };
        if found.len() >= usize::from(limit) {
            next = Some(u32::from_be_bytes(epoch.try_into().or(Err(Missing))?));
            return Ok(false);
        }
        found.push(decode(row.key(), &row.body()?, StoredGrant::read)?);
        Ok(true)
    });

    if scanned.is_err() {
        next = found.last().ok_or(Missing)?.grant.epoch.checked_add(1);
    }

    Ok(next.map(|epoch| Next::Version(epoch.into())))
}

pub(crate) fn reading_keys(
    tree: &dyn Reads,
    keys: &[PublicKey],
) -> Result<Vec<AnnouncedKey>, Missing> {
    let rows = keys
        .iter()
        .map(|key| rows::row(READING_KEY, key.as_bytes()));
    let found = rows.map(|row| get(tree, &row, AnnouncedKey::read));
    found.filter_map(Result::transpose).collect()
}

pub(crate) fn signatures(
    tree: &dyn Reads,
    subjects: &[Digest],
) -> Result<Vec<StoredSignature>, Missing> {
    let rows =
        |subject: &Digest| [Signed::ReadingKey, Signed::Readers].map(|kind| kind.row(&subject.0));
    let rows = subjects.iter().flat_map(rows);
    let found = rows.map(|row| get(tree, &row, StoredSignature::read));
    found.filter_map(Result::transpose).collect()
}

pub(crate) fn agreement(tree: &dyn Reads, id: &Digest) -> Result<Option<Agreement>, Missing> {
    get(tree, &rows::row(AGREEMENT, id.as_bytes()), Agreement::read)
}

pub(crate) fn agreement_with_update(
    tree: &dyn Reads,
    id: &Digest,
) -> Result<Option<Agreement>, Missing> {
    let Some(mut agreement) = agreement(tree, id)? else {
        return Ok(None);
    };

    if let Some(row) = agreement.update_row()
        && let Some(body) = tree.body(&row)?
    {
        agreement.read_update(&body).or(Err(Missing))?;
    }
    Ok(Some(agreement))
}

/// Lists the open agreements of `member` and its clients.
pub(crate) fn agreements(
    tree: &dyn Reads,
    member: &str,
    from: &Bytes,
    limit: u16,
    found: &mut Vec<Agreement>,
) -> Result<Option<Next>, Missing> {
    let range = Range {
        prefix: format!("{member}/").into(),
        from: from.clone(),
        limit,
    };

    each_row(tree, OPEN_AGREEMENT, &range, |position, _| {
        let id = position.rsplit(|byte| *byte == b'/').next();
        let id = id.and_then(|id| str::from_utf8(id).ok()?.parse().ok());
        found.push(agreement(tree, &id.ok_or(Missing)?)?.ok_or(Missing)?);
        Ok(found.len())
    })
}
