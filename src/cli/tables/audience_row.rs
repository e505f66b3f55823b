//! Finds and decrypts a row that was shared for an audience, for the `row` command.

use bytes::Bytes;
use clap::Args;

use super::super::args::Common;
use super::super::failure::Failure;
use super::super::output::say;
use super::super::signing::Signing;
use super::super::target::Targets;
use crate::application::records::{Moment, Query, Range, Version};
use crate::client::confidential::{Keyring, PRIVATE};
use crate::client::{Options, Page, Rules};
use crate::tables::{LargeRow, Place, Schema, audience_of, schema_name, split_owner};

/// The options that name the reader of an audience's tables.
#[derive(Debug, Args)]
pub(super) struct ReaderArgs {
    /// Decrypt with the identity key of this member [default: the member in --dir].
    #[arg(long = "as", value_name = "MEMBER")]
    reader: Option<String>,
    /// Decrypt with this client key in $CONSORTIUM_HOME.
    #[arg(long = "key", value_name = "NAME", conflicts_with = "reader")]
    reader_key: Option<String>,
}

/// A table of an audience that the reader can decrypt.
pub(super) struct AudienceTable {
    pub(super) keyring: Keyring,
    /// The member and the audience, as `MEMBER/AUDIENCE`.
    pub(super) owner: String,
    pub(super) table: String,
    pub(super) schema: Schema,
}

/// Returns the owner and the table's name for each audience that `name` can refer to.
async fn candidates(targets: &Targets, rules: &Rules, name: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut next = Some(Query::Spaces(Range::of(PRIVATE)));
    // A token may not allow this query. The row is then looked up among the plain tables.
    while let Some(query) = next
        && let Ok(page) = targets.asks().query(query.clone(), rules).await
    {
        next = query.after(&page.answer);
        let spaces = page.answer.spaces.iter();
        for owner in spaces.filter_map(|space| audience_of(&space.prefix)) {
            let member = split_owner(&owner).unwrap_or_default().0;
            let table = |start: &str| name.strip_prefix(start)?.strip_prefix('.');
            let table = [&owner, &schema_name(&owner), member]
                .into_iter()
                .find_map(table);
            found.extend(table.map(|table| (owner.clone(), table.to_owned())));
        }
    }
    found
}

/// Returns the state that was read, and the decrypted version that `query` finds first.
async fn read(keyring: &Keyring, query: Query) -> Result<(Page, Option<Version>), Failure> {
    let page = keyring.client().query(keyring.stored_query(query).await?);
    let mut page = page.await?;
    page.answer.entries.truncate(1);
    let mut answer = page.answer.clone();
    if let Some(unreadable) = keyring.open_answer(&mut answer).await?.pop() {
        let mut failure = Failure::from(unreadable.error);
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
        reader: &ReaderArgs,
        name: &str,
        at: Option<Moment>,
    ) -> Result<Option<Self>, Failure> {
        let candidates = candidates(targets, &Rules::of(targets.need_genesis()?)?, name).await;
        if candidates.is_empty() {
            return Ok(None);
        }
        let signing = Signing {
            key: reader.reader_key.clone(),
            member: reader.reader.clone(),
        };
        let options = Options {
            limit: targets.limit,
            ..Options::default()
        };
        let client = targets.client_of(signing.or_member(common, None)?, options);
        let keyring = Keyring::new(&client.await?, None);
        let (mut found, mut failure) = (Vec::new(), None);
        for (owner, table) in candidates {
            let key = Bytes::from(Place::Schema(&table).key(&owner));
            match read(&keyring, Query::Get(key, at)).await {
                Ok((_, version)) => {
                    let schema = version.and_then(|it| Schema::read(&it.value?).ok());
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
            let name = |it: &Self| format!("{}.{}", it.owner, it.table.escape_debug());
            return Err(Failure::usage(
                "this table is shared for several audiences that this key can read",
                format!("name one, such as {} or {}", name(first), name(second)),
            ));
        }
        if let Some(failure) = failure.filter(|_| found.is_empty()) {
            say(format!(
                "note: the table may be shared for an audience, but {}",
                failure.what
            ));
        }
        Ok(found.pop())
    }

    /// Returns the state that was read, and the version of `key` in it unless that has no value.
    pub(super) async fn get(
        &self,
        key: &str,
        at: Option<Moment>,
    ) -> Result<(Page, Option<Version>), Failure> {
        let (page, version) = read(&self.keyring, Query::Get(key.to_owned().into(), at)).await?;
        Ok((page, version.filter(|it| it.value.is_some())))
    }

    /// Joins the pieces of a large row. Returns `None` if they are invalid or no longer retained.
    pub(super) async fn fetch(&self, head: &LargeRow) -> Result<Option<String>, Failure> {
        let version = |key, from| async move {
            let limit = 1;
            Ok(read(&self.keyring, Query::History { key, from, limit })
                .await?
                .1)
        };
        head.fetch_with(&self.owner, version).await
    }
}
