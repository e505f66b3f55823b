//! Decides what a change or a closing means for a copy of the ledger's spaces.
//!
//! The desk, `apply` and `deliver` store their copies differently, but they must agree on what is
//! outdated. They therefore match on a [`Meaning`], and never on the cause of a reload or on the
//! result of an operation. The enum is exhaustive, so that a new case reaches all of them.
//!
//! A reader's new key appears here as the grants that it receives. The old key stops before those,
//! as `read::replaced_key` explains.

use bytes::Bytes;
use consortium_records::{Phase, RULEBOOK};

use super::change::Detail;
use super::{Cause, Change, Kind};

/// Something that a follower has learned from the ledger.
#[derive(Clone, Copy, Debug)]
pub enum News<'a> {
    /// An item of the feed.
    Change(&'a Change),
    /// The phase of a closing, which advances without a transaction and so is not in the feed.
    Closing(Phase),
}

/// The action that a copy must take for [`News`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// The key has a new version, which may be a deletion or be unreadable.
    Store,
    /// All values of the key must go, including those of its earlier versions.
    EraseRecord,
    /// The erasable fields of all versions of exactly this key must go, unless they can still be
    /// read.
    EraseFields,
    /// Some keys must be listed again.
    Reload(Reload),
    /// Another rulebook is in effect, so spaces may have other names, fields and kinds.
    NewRulebook,
    /// The records of the closing are unchanged, but only its book has them now. A stored copy
    /// keeps them. A copy that is rebuilt at each start lists them again, so that it does not show
    /// what it would lack after a restart.
    Closed,
    /// An agreement has taken a step. Its writes are separate changes.
    Agreement,
    /// No space has changed.
    Nothing,
}

/// The extent of a [`Meaning::Reload`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reload {
    /// The keys that are concerned begin with this.
    pub prefix: Bytes,
    /// Whether only private fields are concerned.
    pub is_for_fields: bool,
    /// Whether versions from before this transaction may have become readable.
    pub opens_history: bool,
    /// Whether the rulebook must be read again too.
    pub may_change_rulebook: bool,
    /// Whether the feed may have left out steps of agreements.
    pub may_hide_agreements: bool,
    /// Whether the feed has skipped transactions.
    pub is_gap: bool,
}

impl Reload {
    /// Returns the prefix of the keys to list again in the space at `space`, if there are any.
    pub fn within(&self, space: &[u8], may_have_private_fields: bool) -> Option<Bytes> {
        if self.is_for_fields && !may_have_private_fields {
            return None;
        }
        if space.starts_with(&self.prefix) {
            return Some(Bytes::copy_from_slice(space));
        }
        self.prefix.starts_with(space).then(|| self.prefix.clone())
    }
}

/// Returns what `news` means for a copy.
pub fn meaning(news: News<'_>) -> Meaning {
    let change = match news {
        News::Change(change) => change,
        News::Closing(phase) if phase >= Phase::Dropping => return Meaning::Closed,
        News::Closing(_) => return Meaning::Nothing,
    };

    match change.kind {
        Kind::Put | Kind::Delete | Kind::Unreadable => return Meaning::Store,
        Kind::Forget => return Meaning::EraseRecord,
        Kind::Proposed | Kind::Accepted | Kind::Executed | Kind::Rejected => {
            return Meaning::Agreement;
        }
        Kind::Reload => {}
    }

    let is_for_fields = match change.detail {
        Some(Detail::ErasedFields) => return Meaning::EraseFields,
        Some(Detail::RulebookInEffect) => return Meaning::NewRulebook,
        Some(Detail::RulebookPending) => return Meaning::Nothing,
        Some(Detail::GrantedFields) => true,
        None => false,
    };
    Meaning::Reload(Reload {
        prefix: change.key.clone(),
        is_for_fields,
        opens_history: change.cause == Some(Cause::Grant),
        may_change_rulebook: !is_for_fields && RULEBOOK.as_bytes().starts_with(&change.key),
        may_hide_agreements: matches!(change.cause, Some(Cause::Pruned | Cause::Unknown)),
        is_gap: change.cause == Some(Cause::Pruned),
    })
}

#[cfg(test)]
mod tests {
    use consortium_committee::Height;
    use consortium_crypto::SecretKey;

    use super::super::effects::Interest;
    use super::*;

    fn change(kind: Kind) -> Change {
        Change::new(kind, 7, Height(3), 1)
    }

    fn reload(cause: Cause, prefix: &'static str) -> Change {
        change(Kind::Put).reload(cause, &prefix.into())
    }

    fn under(prefix: &'static str) -> Reload {
        Reload {
            prefix: prefix.into(),
            ..Reload::default()
        }
    }

    fn granted(prefix: &'static str) -> Reload {
        Reload {
            opens_history: true,
            ..under(prefix)
        }
    }

    #[test]
    fn each_change_has_one_meaning() {
        let all = Reload {
            may_change_rulebook: true,
            ..under("")
        };
        let unknown = Reload {
            may_hide_agreements: true,
            ..all.clone()
        };
        let gap = Reload {
            is_gap: true,
            ..unknown.clone()
        };
        let fields = Reload {
            is_for_fields: true,
            ..granted("")
        };
        let erasure = reload(Cause::Erasure, "a/1").with(Detail::ErasedFields);
        let new_key = reload(Cause::Grant, "").with(Detail::GrantedFields);

        for (change, want) in [
            (change(Kind::Put), Meaning::Store),
            (change(Kind::Delete), Meaning::Store),
            (change(Kind::Unreadable), Meaning::Store),
            (change(Kind::Forget), Meaning::EraseRecord),
            (change(Kind::Proposed), Meaning::Agreement),
            (change(Kind::Executed), Meaning::Agreement),
            (erasure, Meaning::EraseFields),
            (new_key, Meaning::Reload(fields)),
            (
                reload(Cause::Grant, "_private/a/"),
                Meaning::Reload(granted("_private/a/")),
            ),
            (reload(Cause::Eviction, "a/"), Meaning::Reload(under("a/"))),
            (reload(Cause::Vote, ""), Meaning::Reload(all.clone())),
            (reload(Cause::Unknown, ""), Meaning::Reload(unknown)),
            (reload(Cause::Pruned, ""), Meaning::Reload(gap)),
            // The end of a removal widens the reload of its transaction, but keeps the cause.
            (reload(Cause::Erasure, ""), Meaning::Reload(all.clone())),
            (reload(Cause::Rulebook, ""), Meaning::Reload(all)),
        ] {
            assert_eq!(meaning(News::Change(&change)), want, "{change:?}");
        }
    }

    #[test]
    fn a_rulebook_counts_once_it_is_in_effect_and_may_then_open_confidential_spaces() {
        let reader = Some(SecretKey::from_seed([1; 32]).public());
        let opens = |prefix| Meaning::Reload(granted(prefix));
        let passed = "in effect as version 2";

        for (prefix, reader, result, want) in [
            ("", reader, "waiting for bob", vec![Meaning::Nothing]),
            ("", None, passed, vec![Meaning::NewRulebook]),
            (
                "",
                reader,
                passed,
                vec![Meaning::NewRulebook, opens("_private/")],
            ),
            ("_private/a/", reader, passed, vec![opens("_private/a/")]),
            ("_private/a/", reader, "", vec![]),
            ("a/", reader, passed, vec![]),
        ] {
            let interest = Interest {
                prefix: prefix.into(),
                reader,
            };
            let changes = interest.rulebook_step(&change(Kind::Put), result.as_bytes());
            let found = Vec::from_iter(changes.iter().map(News::Change).map(meaning));
            assert_eq!(found, want, "{prefix}: {result}");
        }
    }

    #[test]
    fn a_closing_counts_once_the_members_drop_its_records() {
        for (phase, want) in [
            (Phase::Sealing, Meaning::Nothing),
            (Phase::Copying, Meaning::Nothing),
            (Phase::Dropping, Meaning::Closed),
            (Phase::Closed, Meaning::Closed),
        ] {
            assert_eq!(meaning(News::Closing(phase)), want, "{phase:?}");
        }
    }

    #[test]
    fn a_reload_concerns_the_part_of_a_space_that_it_overlaps() {
        for (prefix, is_for_fields, has_fields, want) in [
            ("", false, false, Some("a/")),
            ("a/1", false, false, Some("a/1")),
            ("b/", false, true, None),
            ("", true, true, Some("a/")),
            ("", true, false, None),
        ] {
            let reload = Reload {
                is_for_fields,
                ..under(prefix)
            };
            assert_eq!(
                reload.within(b"a/", has_fields),
                want.map(Bytes::from),
                "{reload:?}"
            );
        }
    }
}
