//! The `row` command, which prints one verified row of a shared table.
//!
//! The ledger stores a renamed column under its first name, keeps the values of dropped columns,
//! and splits large rows. `row` undoes all three with the help of the table's schema. A proof
//! covers the row as it is stored, and carries the pieces of a large one. If the table was shared
//! for an audience, the proof is a disclosure of that one row.
//!
//! Invariants:
//! - Unless the ledger is known to have no audience, a request contains a table's name or a row's
//!   key only after that table has been found among those that all members can read. Enforced by
//!   `is_listed`.

use std::path::PathBuf;
use std::process::ExitCode;

use bytes::Bytes;
use clap::Args;
use consortium_cli::shared::neighbours::NeighboursOption;
use consortium_cli::shared::reads::proved;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::packaged;
use consortium_client::Page;
use consortium_procedures::ledger::Progress;
use consortium_records::{LIMIT_MAX, Moment, Query, Range, TABLES};
use consortium_tables::{LargeRow, Place, Row, Schema, join_key, space_of, split_owner};
use serde_json::json;

use crate::commands::tables::audience_row::{AudienceTable, audiences, read, spaces};
use crate::commands::tables::large_row;
use crate::shared::entry_advice::of_entries;
use crate::shared::entry_reader::ReadAs;
use crate::shared::page_tables;
use crate::shared::reads::reader::Reader;
use crate::shared::value::{self, GetArgs};
use crate::shared::verification::attachment;

#[derive(Debug, Args)]
pub(crate) struct RowArgs {
    /// The table, after the name of the member that shares it, or after MEMBER/AUDIENCE.
    #[arg(value_name = "MEMBER.TABLE")]
    table: String,
    /// The value of each primary key column, as psql prints it.
    #[arg(required = true, allow_negative_numbers = true)]
    key: Vec<String>,
    /// Read the row as of this block height or time (UTC unless it has an offset).
    #[arg(long, value_name = "HEIGHT|TIME")]
    at: Option<Moment>,
    /// Write a proof of the row, or of its absence, to FILE.
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
    #[command(flatten)]
    neighbours: NeighboursOption,
    #[command(flatten)]
    reader: ReadAs,
}

/// Reads keys with proofs, at the moment that the arguments name.
struct RowReader<'a> {
    args: &'a RowArgs,
    members: Reader,
    progress: Progress,
}

pub(super) async fn row(common: &Common, args: &RowArgs) -> Result<ExitCode, Failure> {
    let unnamed = || {
        Failure::usage(
            ErrorName::InvalidValue,
            "the table name must start with the name of the member that shares the table",
            "write it as MEMBER.TABLE",
        )
    };
    let (mut owner, mut table) = args.table.rsplit_once('.').ok_or_else(unnamed)?;

    let members = Reader::find(common, true).await?;
    let reader = RowReader {
        args,
        progress: Progress::ask(&members.targets).await?,
        members,
    };

    let audiences = audiences(&reader.members).await;
    let may_be_secret = audiences.as_ref().is_none_or(|all| !all.is_empty());
    let mut schema = None;
    // The names of both the member and the table can contain dots.
    for (dot, _) in args.table.rmatch_indices('.') {
        let member = &args.table[..dot];
        let name = &args.table[dot + 1..];
        if split_owner(member).is_some() || may_be_secret && !reader.is_listed(member, name).await?
        {
            continue;
        }

        let page = reader.get(Place::Schema(name).key(member)).await?;
        schema = value(&page).and_then(|json| Schema::read(json).ok());
        if schema.is_some() {
            owner = member;
            table = name;
            break;
        }
    }

    let row_key = join_key(args.key.iter().map(String::as_str));
    if schema.is_none() && (may_be_secret || split_owner(owner).is_some()) {
        let targets = &reader.members.targets;
        let audiences = &audiences.unwrap_or_default();
        let found = AudienceTable::find(
            common,
            targets,
            &args.reader,
            audiences,
            &args.table,
            args.at,
        );
        let found = found.await?.ok_or_else(|| {
            Failure::refused(
                ErrorName::NoTable,
                format!("this key can read no table {}", args.table.escape_debug()),
                "check the name, and choose a reader of the audience with --as or --key",
            )
        })?;
        reader.print_decrypted(common, &found, &row_key).await?;
        return Ok(ExitCode::SUCCESS);
    }

    let key = Place::Row(table, &row_key).key(owner);
    if let Some(schema) = &schema {
        note_state(&args.table, schema);
        if reader.print_converted(common, owner, schema, &key).await? {
            return Ok(ExitCode::SUCCESS);
        }
    }

    let get = GetArgs {
        key,
        hex: false,
        at: args.at,
        certified: true,
        proof: args.proof.clone(),
        neighbours: args.neighbours,
        ..GetArgs::default()
    };
    let absent = match value::look_up(common, &get).await {
        Err(failure) if *failure.name == ErrorName::Absent => failure,
        printed => return printed.map(|()| ExitCode::SUCCESS),
    };

    let rows = Place::Row(table, "").key(owner);
    let rows = shlex::try_quote(&rows).unwrap_or_default();
    let next = next![
        "list the rows of the table with ",
        on_ledger(format!("list {rows}"))
    ];
    Err(Failure::refused(ErrorName::Absent, absent.what, next))
}

fn note_state(table: &str, schema: &Schema) {
    if let Some(reason) = &schema.ended {
        say(format!(
            "note: {table} is no longer shared ({}), so this is its last shared state",
            reason.escape_debug()
        ));
    } else if schema.copied.is_none() {
        say(format!(
            "note: {table} is being compared with its source, so the row may be out of date"
        ));
    }
}

/// Returns the `text` of a proof, with the `pieces` of its row if that is large.
fn with_pieces(text: String, pieces: Option<Vec<u8>>) -> String {
    match pieces {
        Some(pieces) => attachment::attach(&text, &pieces),
        None => text,
    }
}

fn print(common: &Common, key: &str, row: &str, page: &Page) -> Result<(), Failure> {
    let output = Output::new(common);
    if !output.is_json() {
        return output.value(row.as_bytes());
    }

    let document = json!({
        "key": key, "value": row, "encoding": "utf8", "height": page.height.0, "certified": true,
    });
    output.document(&document, |_| String::new())
}

fn value(page: &Page) -> Option<&Bytes> {
    page_tables::stored(page.answer.entries.first()?)
}

impl RowReader<'_> {
    async fn get(&self, key: String) -> Result<Page, Failure> {
        self.read(&Query::Get(key.into(), self.args.at)).await
    }

    async fn read(&self, query: &Query) -> Result<Page, Failure> {
        query.to_bytes().map_err(|why| {
            Failure::usage(
                ErrorName::InvalidKey,
                why,
                "check the name of the table and the values of its key",
            )
        })?;
        let read = || self.members.query(query.clone());
        let page = self.progress.read(read).await;
        page.map_err(|error| proved::failure(&self.members.targets, &error))
    }

    /// Returns whether `member` shares `table` with all members, without sending the table's name.
    async fn is_listed(&self, member: &str, table: &str) -> Result<bool, Failure> {
        if !self.is_public(member).await? {
            return Ok(false);
        }

        let key = Place::Schema(table).key(member);
        let schemas = Range::of(Place::Schema("").key(member));
        let mut next = Some(Query::List(schemas, self.args.at).limited(LIMIT_MAX));
        while let Some(query) = next {
            let answer = self.read(&query).await?.answer;
            if answer
                .entries
                .iter()
                .any(|entry| entry.key == key.as_bytes())
            {
                return Ok(true);
            }
            next = query.after(&answer);
        }
        Ok(false)
    }

    /// Returns whether `member` may be sent. What follows its first dot could be part of a table's
    /// name, unless there really is such a member.
    async fn is_public(&self, member: &str) -> Result<bool, Failure> {
        let founders = &self.members.targets.need_genesis()?.founders;
        if !member.contains('.') || founders.iter().any(|founder| founder.name == member) {
            return Ok(true);
        }
        let spaces = spaces(&self.members, TABLES).await;
        Ok(spaces.is_some_and(|all| all.contains(&space_of(member).into())))
    }

    /// Prints the row `key` if it reads differently from its stored form. Returns whether it did.
    async fn print_converted(
        &self,
        common: &Common,
        owner: &str,
        schema: &Schema,
        key: &str,
    ) -> Result<bool, Failure> {
        let targets = &self.members.targets;
        let page = self.get(key.into()).await?;
        let Some(stored) = value(&page) else {
            return Ok(false);
        };

        let mut whole = stored.clone();
        let mut pieces = None;
        if let Some(head) = LargeRow::of(stored) {
            let version = async |query: Query| {
                let entry = self.read(&query).await?.answer.entries.pop();
                Ok(entry.and_then(|entry| entry.version))
            };
            let joined = large_row::fetch(&head, owner, version).await?;
            whole = joined.json.into();
            pieces = Some(joined.pieces);
        }

        let named = Row::read(schema, &whole).map(|row| row.by_name());
        let Some(named) = named.filter(|named| named.as_bytes() != stored) else {
            return Ok(false);
        };

        if let Some(path) = &self.args.proof {
            let neighbours = self.args.neighbours.choice();
            let text = attachment::proof_text(&page.proof, neighbours, targets).await?;
            packaged::write_file(path, with_pieces(text, pieces))?;
        }
        print(common, key, &named, &page)?;
        Ok(true)
    }

    /// Prints the row of an audience's table whose key columns have the values `row_key`.
    async fn print_decrypted(
        &self,
        common: &Common,
        found: &AudienceTable,
        row_key: &str,
    ) -> Result<(), Failure> {
        note_state(&self.args.table, &found.schema);

        let key = Place::Row(&found.table, row_key).key(&found.owner);
        let query = Query::Get(key.clone().into(), self.args.at);
        let (page, version) = read(&found.keyring, query).await?;
        let Some((number, mut stored)) =
            version.and_then(|version| Some((version.number, version.value?)))
        else {
            let owner = found.owner.escape_debug();
            return Err(Failure::refused(
                ErrorName::Absent,
                format!(
                    "the audience {owner} has no such row at height {}",
                    page.height
                ),
                "check the key, or use --at to read a row that has left the audience",
            ));
        };

        let mut pieces = None;
        if let Some(head) = LargeRow::of(&stored) {
            let version = async |query| Ok(read(&found.keyring, query).await?.1);
            let joined = large_row::fetch(&head, &found.owner, version).await?;
            stored = joined.json.into();
            pieces = Some(joined.pieces);
        }
        let row = Row::read(&found.schema, &stored).ok_or_else(|| {
            let next = "ask the member that shares the table to correct it";
            Failure::refused(
                ErrorName::InvalidRow,
                "the stored value is not a valid row",
                next,
            )
        })?;

        if let Some(path) = &self.args.proof {
            let entries = found.keyring.client().entries();
            let entries = entries.with_neighbours(self.args.neighbours.choice());
            let file = entries.disclose(key.as_bytes(), Some(number)).await;
            let file =
                file.map_err(|error| of_entries(error, Some(&self.members.targets), None))?;
            packaged::write_secret_file(path, with_pieces(file.to_json(), pieces))?;
            say(format!(
                "note: anyone who has {} can read this version of the row",
                path.display()
            ));
        }
        print(common, &key, &row.by_name(), &page)
    }
}
