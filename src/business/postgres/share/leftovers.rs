//! Tells the operator about the slots and publications that other runs of `share` have left.
//!
//! They are never dropped automatically, because another ledger or member may still need them.

use std::collections::BTreeMap;

use consortium_records::{Query, Range};
use consortium_tables::{audience_of, split_owner};

use super::super::Halt;
use super::super::compare::{LedgerReader, State};
use super::source::SourceSession;
use crate::statements::Statements;

/// Selects the names that no running `share` has locked, and whether each has a slot.
const UNUSED: &str = "SELECT name, bool_or(is_slot) FROM ( \
        SELECT slot_name::text, true FROM pg_replication_slots WHERE database = current_database() \
        UNION ALL SELECT regexp_replace(pubname, '_inserts$', ''), false FROM pg_publication \
    ) found(name, is_slot) \
    WHERE name ~ '^consortium_[0-9a-f]{16}$' AND NOT EXISTS (SELECT FROM pg_locks \
        WHERE locktype = 'advisory' AND (classid::int8 << 32 | objid::int8) \
            = hashtextextended('consortium share ' || name, 0)) \
    GROUP BY name ORDER BY name";

pub(super) fn member_of(owner: &str) -> &str {
    split_owner(owner).map_or(owner, |(member, _)| member)
}

/// Returns all audiences of the member of `owner`, as `MEMBER/AUDIENCE`.
pub(super) async fn audiences(ledger: &LedgerReader, owner: &str) -> Result<Vec<String>, Halt> {
    let prefix = format!("_private/{}/_tables/", member_of(owner));
    let mut found = Vec::new();
    let mut next = Some(Query::Spaces(Range::of(prefix)));
    while let Some(query) = next {
        let answer = ledger.page(&query, State::Since(0)).await?.answer;
        next = query.after(&answer);
        found.extend(
            answer
                .spaces
                .iter()
                .filter_map(|space| audience_of(&space.prefix)),
        );
    }
    Ok(found)
}

/// Returns a note for each leftover. `audiences` is `None` if the ledger is unavailable.
pub(super) async fn notes(
    source: &SourceSession,
    owner: &str,
    audiences: Option<&[String]>,
) -> Result<Vec<String>, Halt> {
    let owners = audiences.into_iter().flatten().map(String::as_str);
    let owners = owners.chain([member_of(owner)]);
    let owners: BTreeMap<String, &str> =
        owners.map(|owner| (source.slot_of(owner), owner)).collect();

    let rows = source.client.rows(UNUSED, &[]).await?;
    let notes = rows.iter().filter_map(|row| {
        let name: &str = row.get(0);
        let user = match owners.get(name) {
            Some(owner) => User::Sibling(owner),
            None if audiences.is_some() => User::Stranger,
            None => User::Unknown,
        };
        note(name, row.get(1), user)
    });
    Ok(notes.collect())
}

/// Whom a slot or publication was created for.
#[derive(Clone, Copy)]
enum User<'a> {
    /// Our member, or this one of its audiences.
    Sibling(&'a str),
    Stranger,
    Unknown,
}

fn note(name: &str, has_slot: bool, user: User<'_>) -> Option<String> {
    let drop = format!("DROP PUBLICATION IF EXISTS {name}, {name}_inserts;");
    Some(match (user, has_slot) {
        (User::Sibling(_), false) => return None,
        (User::Sibling(owner), true) => {
            format!("share is not running for {owner}, whose slot retains WAL until it runs again")
        }
        (User::Stranger, true) => format!(
            "an inactive slot of another ledger or member is also retaining WAL. If you no longer \
             need it, run: SELECT pg_drop_replication_slot('{name}'); {drop}"
        ),
        (User::Stranger, false) => format!(
            "publications without a slot remain from before a restore, or from another ledger or \
             member. If you no longer need them, run: {drop}"
        ),
        (User::Unknown, _) => format!(
            "another run of share has left a slot or publications ({name}, {name}_inserts). Repeat \
             this command when the ledger is available, to see whether they are still needed"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_is_advised_only_for_what_is_known_not_to_be_ours() {
        for has_slot in [false, true] {
            let advises = |user| note("name", has_slot, user).is_some_and(|it| it.contains("DROP"));
            let users = [User::Sibling("alice/bob"), User::Unknown, User::Stranger];
            assert_eq!(users.map(advises), [false, false, true]);
        }
    }
}
