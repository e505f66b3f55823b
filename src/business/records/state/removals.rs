//! The removals in progress, each of which is a row that says where to continue.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::quota::UNNAMED;

use super::draft::Draft;
use crate::encoding::rows::{REMOVAL, Version, first_segment};
use crate::encoding::space::Space;

/// A kind of removal. Its row key is `j`, this byte, and the prefix or the account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// Removes an account's spaces and entries. The body is the row key at which to continue.
    Account = b'a',
    /// Checks that a prefix has only strangers' entries, removes them, and then creates a space
    /// there. The body comes from [`claim_body`].
    Claim = b'c',
    /// Undoes the cancelled closing of a prefix. The body is empty, and the row goes with the
    /// closing.
    Reopen = b'r',
    /// Removes the entries of a space, and then the space. The body is empty, unless the space has
    /// closed keys. It is then the row key at which to continue.
    Space = b's',
    /// Drops the versions that a space no longer retains. The body is the row key at which to
    /// continue. With an empty prefix, it schedules the expiry of all old deletion markers.
    Trim = b't',
}

impl Kind {
    pub(crate) const ALL: [Self; 5] = [
        Self::Account,
        Self::Claim,
        Self::Reopen,
        Self::Space,
        Self::Trim,
    ];

    fn row(self, target: &[u8]) -> Bytes {
        [&[REMOVAL, self as u8], target].concat().into()
    }
}

/// The rows of the removals in progress. Cloning it takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Removals(Arc<BTreeMap<Bytes, Bytes>>);

impl Removals {
    /// Returns the body of each row by its key.
    pub(crate) fn rows(&self) -> &Arc<BTreeMap<Bytes, Bytes>> {
        &self.0
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn has(&self, kind: Kind, target: &[u8]) -> bool {
        !self.0.is_empty() && self.0.contains_key(&kind.row(target))
    }

    pub(crate) fn has_any(&self, kind: Kind) -> bool {
        let start = kind.row(&[]);
        let first = self.0.range(start.clone()..).next();
        first.is_some_and(|(row, _)| row.starts_with(&start))
    }

    /// Iterates over the prefixes that are being claimed, with the bodies of their rows.
    fn claims(&self) -> impl Iterator<Item = (&[u8], &Bytes)> {
        let start = &[REMOVAL, Kind::Claim as u8][..];
        let rows = self
            .0
            .range(Bytes::from_static(&[REMOVAL, Kind::Claim as u8])..);
        rows.map_while(move |(row, body)| Some((row.strip_prefix(start)?, body)))
    }

    /// Returns whether `key` lies under a prefix that is being claimed.
    fn is_claimed(&self, key: &[u8]) -> bool {
        self.claims().any(|(prefix, _)| key.starts_with(prefix))
    }

    /// Returns the future space of the claim that covers `key`, if its check has yet to pass.
    fn unchecked_claim(&self, key: &[u8]) -> Option<Space> {
        let (prefix, body) = self.claims().find(|(prefix, _)| key.starts_with(prefix))?;
        let (unchecked, space) = read_claim(prefix, body)?;
        (!unchecked.is_empty()).then_some(space)
    }

    /// Returns whether a claim keeps `account` from putting a value at `key`. A claim that may
    /// still fail does not stop other members, because an account could otherwise lock them out by
    /// repeating the claim.
    pub(crate) fn blocks_put(&self, key: &[u8], account: &str) -> bool {
        let yields = |space: Space| account != UNNAMED && account != space.first_account();
        self.is_claimed(key) && !self.unchecked_claim(key).is_some_and(yields)
    }

    /// Ends the claim that covers `key` if the new version of that key would make its check fail.
    /// The check itself may already be past the key.
    pub(crate) fn note_write(&mut self, draft: &mut Draft, key: &[u8], new: &Version) {
        if !self.0.is_empty()
            && let Some(space) = self.unchecked_claim(key)
            && !is_evicted(&space, new)
        {
            self.set(draft, Kind::Claim, &space.prefix, None);
        }
    }

    /// Returns whether a space with this prefix would overlap one that is being claimed.
    pub(crate) fn overlaps_claim(&self, prefix: &[u8]) -> bool {
        self.is_claimed(prefix) || self.claims().any(|(other, _)| other.starts_with(prefix))
    }

    /// Returns the prefix that `account` is claiming. It can claim only one at a time.
    pub(crate) fn claim_of(&self, account: &str) -> Option<Bytes> {
        let claims = self.claims();
        let mut claims = claims.filter_map(|(prefix, body)| read_claim(prefix, body));
        let (_, space) = claims.find(|(_, space)| space.owner.member() == Some(account))?;
        Some(space.prefix)
    }

    /// Adds a row that was loaded from storage.
    pub(crate) fn load(&mut self, row: Bytes, body: Bytes) {
        Arc::make_mut(&mut self.0).insert(row, body);
    }

    /// Starts or updates a removal, or ends it if `body` is `None`.
    pub(crate) fn set(
        &mut self,
        draft: &mut Draft,
        kind: Kind,
        target: &[u8],
        body: Option<Bytes>,
    ) {
        let row = kind.row(target);
        let all = Arc::make_mut(&mut self.0);
        match &body {
            Some(body) => all.insert(row.clone(), body.clone()),
            None => all.remove(&row),
        };
        draft.set(row, body);
    }
}

/// Encodes a claim as the length (u16) of `unchecked`, `unchecked` and the space. `unchecked` is
/// the row key at which the check of the prefix continues, and is empty once that check has passed.
pub(crate) fn claim_body(unchecked: &[u8], space: &Space) -> Bytes {
    let length = u16::try_from(unchecked.len()).expect("a row key's length must fit in u16");
    [&length.to_le_bytes(), unchecked, &space.to_body()]
        .concat()
        .into()
}

pub(crate) fn read_claim<'a>(prefix: &[u8], body: &'a [u8]) -> Option<(&'a [u8], Space)> {
    let (length, rest) = body.split_first_chunk()?;
    let (unchecked, space) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
    Some((unchecked, Space::from_body(prefix, space).ok()?))
}

/// Returns whether a claim for `space` removes a key with this newest version.
pub(crate) fn is_evicted(space: &Space, newest: &Version) -> bool {
    let owner = space.first_account();
    let is_own_prefix = first_segment(&space.prefix) == Some(owner);
    newest.value.is_none()
        || newest.is_by(UNNAMED)
        || is_own_prefix && !newest.is_voted() && !newest.is_by(owner)
}
