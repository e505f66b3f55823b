//! Finds and decrypts a row that was shared for an audience, for the `row` command.

use bytes::Bytes;
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::say;
use consortium_cli::shell::target::Targets;
use consortium_client::Page;
use consortium_client::confidential::{Keyring, PRIVATE};
use consortium_records::{Moment, Query, Range, Version};
use consortium_tables::{Place, Schema, audience_of, schema_name, split_owner};

use crate::shared::entry_reader::ReadAs;
use crate::shared::explain::{Explain, Explained};
use crate::shared::reads::reader::Reader;

/// A table of an audience that the reader can decrypt.
pub(super) struct AudienceTable {
    pub(super) keyring: Keyring,
    /// The member and the audience, as `MEMBER/AUDIENCE`.
    pub(super) owner: String,
    pub(super) table: String,
    pub(super) schema: Schema,
}

/// Returns the prefixes of the spaces under `prefix`, or `None` if they cannot be read, for example
/// because a token does not allow it.
pub(super) async fn spaces(reader: &Reader, prefix: &str) -> Option<Vec<Bytes>> {
    let mut found = Vec::new();
    let mut next = Some(Query::Spaces(Range::of(prefix.to_owned())));
    while let Some(query) = next {
        let page = reader.query(query.clone()).await.ok()?;
        next = query.after(&page.answer);
        found.extend(page.answer.spaces.into_iter().map(|space| space.prefix));
    }
    Some(found)
}

/// Returns all audiences as `MEMBER/AUDIENCE`, or `None` if they cannot be read.
pub(super) async fn audiences(reader: &Reader) -> Option<Vec<String>> {
    let spaces = spaces(reader, PRIVATE).await?;
    Some(
        spaces
            .iter()
            .filter_map(|prefix| audience_of(prefix))
            .collect(),
    )
}

/// Returns the owner and the table's name for each of `audiences` that `name` can refer to.
fn candidates(audiences: &[String], name: &str) -> Vec<(String, String)> {
    let candidate = |owner: &String| {
        let member = split_owner(owner)?.0;
        let table = |start: &str| name.strip_prefix(start)?.strip_prefix('.');
        let table = [&owner[..], &schema_name(owner), member]
            .into_iter()
            .find_map(table)?;
        Some((owner.clone(), table.to_owned()))
    };
    audiences.iter().filter_map(candidate).collect()
}

/// Returns the state that was read, and the decrypted version that `query` finds first.
pub(super) async fn read(
    keyring: &Keyring,
    query: Query,
) -> Result<(Page, Option<Version>), Failure> {
    let stored = keyring.stored_query(query.clone()).await.explained()?;
    if stored == query {
        return Err(Failure::refused(
            ErrorName::InvalidAudience,
            "the audience's space is missing or does not hide its keys",
            "ask the member that shares the table to start share again",
        ));
    }

    let mut page = keyring.client().query(stored).await?;
    page.answer.entries.truncate(1);
    let mut answer = page.answer.clone();
    if let Some(unreadable) = keyring.open_answer(&mut answer).await.explained()?.pop() {
        let mut failure = unreadable.error.explain();
        let signer = unreadable.signer.unwrap_or_default();
        failure.what += &format!(" (signed by {})", signer.escape_debug());
        return Err(failure);
    }

    Ok((page, answer.entries.pop().and_then(|entry| entry.version)))
}

impl AudienceTable {
    /// Finds the table `name`, which starts with a member, `MEMBER/AUDIENCE` or the name of the
    /// schema that `apply` creates for an audience.
    pub(super) async fn find(
        common: &Common,
        targets: &Targets,
        reader: &ReadAs,
        audiences: &[String],
        name: &str,
        at: Option<Moment>,
    ) -> Result<Option<Self>, Failure> {
        let candidates = candidates(audiences, name);
        if candidates.is_empty() {
            return Ok(None);
        }

        let client = targets.records_client(reader.signing().or_member(common, None)?);
        let keyring = Keyring::new(&client.await?, None);

        let mut found = Vec::new();
        let mut failure = None;
        for (owner, table) in candidates {
            let key = Bytes::from(Place::Schema(&table).key(&owner));
            match read(&keyring, Query::Get(key, at)).await {
                Ok((_, version)) => {
                    let schema = version.and_then(|version| Schema::read(&version.value?).ok());
                    found.extend(schema.map(|schema| Self {
                        keyring: keyring.clone(),
                        owner,
                        table,
                        schema,
                    }));
                }
                Err(error) => failure = Some(error),
            }
        }

        if let [first, second, ..] = &found[..] {
            let name = |found: &Self| format!("{}.{}", found.owner, found.table.escape_debug());
            return Err(Failure::usage(
                ErrorName::Ambiguous,
                "this table is shared for several audiences that this key can read",
                format!("name one, such as {} or {}", name(first), name(second)),
            ));
        }
        if let Some(failure) = failure
            && found.is_empty()
        {
            say(format!(
                "note: the table may be shared for an audience, but {}",
                failure.what
            ));
        }

        Ok(found.pop())
    }
}
