//! The `share` and `apply` commands, which publish PostgreSQL tables on the ledger and copy shared
//! tables into PostgreSQL. This file handles their options, and the `postgres` module does the
//! work.
//!
//! Messages never contain the connection string, because it can include a password. See
//! `docs/use/postgres.md`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{self, Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgGroup, Args};
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shared::signers::note_unknown_signers;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, say, table};
use consortium_cli::shell::signals::Signals;
use consortium_cli::shell::signing::{client_key, identity};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::{lists, packaged};
use consortium_client::confidential::Keyring;
use consortium_client::{Client, Options};
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::member_dir;
use consortium_postgres::apply::{self, Checked, SqlOptions};
use consortium_postgres::share::{self, Choice};
use consortium_postgres::{Address, Halt, LedgerReader};
use consortium_records as records;

use crate::commands::tables::audience::AudienceArgs;
use crate::commands::tables::report::Reporter;
use crate::shared::confidential;
use crate::shared::explain::{Explain, Explained};
use crate::shared::remote_job::Remote;

/// The arguments that both commands share.
#[derive(Debug, Args)]
struct DatabaseArgs {
    /// The database, as for psql: postgres://USER@HOST/NAME, key=value pairs, or a name.
    database: String,
    /// Serve Prometheus metrics on this address.
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<SocketAddr>,
}

#[derive(Debug, Args)]
pub(crate) struct ShareArgs {
    #[command(flatten)]
    at: DatabaseArgs,
    /// Tables to share, separated by commas. A table that you later omit keeps its last rows on the
    /// ledger, and is marked as no longer shared.
    #[arg(
        long,
        value_delimiter = ',',
        required_unless_present_any = ["schema", "all_tables", "publication", "end", "check"]
    )]
    #[arg(value_parser = lists::item::<String>)]
    tables: Vec<String>,
    /// Share all tables of these schemas. Tables that appear later wait for --widen.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    schema: Vec<String>,
    /// Share all tables of the database. Tables that appear later wait for --widen.
    #[arg(long)]
    all_tables: bool,
    /// Share the tables of this existing publication, with its column lists and row filters.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["tables", "schema", "all_tables"])]
    publication: Option<String>,
    #[command(flatten)]
    audience: AudienceArgs,
    /// If a row exceeds 16 MiB, omit its longest values instead of no longer sharing its table.
    #[arg(long)]
    leave_out: bool,
    /// Drop the replication slot once it retains this much write-ahead log.
    #[arg(long, value_name = "MIB", default_value_t = 10_240)]
    keep_mib: u32,
    /// The pause between background comparisons of the tables with the ledger; 0 turns them off.
    #[arg(long, value_name = "TIME", default_value = "1h")]
    #[arg(value_parser = humantime::parse_duration)]
    compare_every: Duration,
    /// Compare the tables with the ledger and exit, with code 4 if they differ.
    #[arg(long, conflicts_with_all = ["again", "end"])]
    check: bool,
    /// Start from a new replication slot, and share the differences from the ledger.
    #[arg(long)]
    again: bool,
    /// Share new tables or columns, or data that was hidden before. Without this option, share
    /// lists them with the codes to give here.
    #[arg(long, value_name = "CODES", value_delimiter = ',', conflicts_with_all = ["check", "end"])]
    #[arg(value_parser = lists::item::<String>)]
    widen: Vec<String>,
    /// Do not warn of the new tables or columns with these codes, which stay private.
    #[arg(long, value_name = "CODES", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    withhold: Vec<String>,
    /// Drop the replication slot and the publication, and exit. Shared rows stay on the ledger.
    #[arg(long, conflicts_with = "again")]
    end: bool,
    #[command(flatten)]
    signing: Signing,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("sql").args(["rulebook", "spaces", "outbox"]).multiple(true))]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    at: DatabaseArgs,
    /// Record every version in consortium.history, for queries with consortium.as_of.
    #[arg(long)]
    history: bool,
    /// Skip the tables of these members, or of MEMBER/AUDIENCE, in addition to those of the member
    /// in --dir.
    #[arg(long, value_name = "MEMBERS", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    except: Vec<String>,
    /// Keep a member's tables in the schema NAME, instead of a schema with the member's name.
    #[arg(long, value_name = "MEMBER=NAME", value_delimiter = ',', value_parser = schema_choice)]
    schema: Vec<(String, String)>,
    /// Discard the values of dropped columns, and drop the copies of tables that are no longer
    /// shared. By default, both are kept.
    #[arg(long)]
    drop_removed: bool,
    /// Also keep the rulebook's spaces as tables with typed columns in the schema `ledger`.
    #[arg(long)]
    rulebook: bool,
    /// Also keep these spaces as tables in the schema `ledger`. Each is PREFIX or NAME=PREFIX.
    #[arg(long, value_name = "PREFIXES", value_delimiter = ',', value_parser = space_choice)]
    spaces: Vec<(String, String)>,
    /// Also copy the forgettable values of those spaces, and erase them when they are forgotten.
    #[arg(long, requires = "sql", env = "CONSORTIUM_APPLY_FORGETTABLE")]
    forgettable: bool,
    /// Send the writes that applications request with ledger.put and the other SQL functions.
    /// Without --spaces and --writes-under, this also keeps the rulebook's spaces.
    #[arg(long)]
    outbox: bool,
    /// Let the outbox also write under these prefixes, besides those of the tables. '*' allows
    /// every key.
    #[arg(
        long,
        value_name = "PREFIXES",
        value_delimiter = ',',
        requires = "outbox"
    )]
    #[arg(value_parser = writable_prefix)]
    writes_under: Vec<String>,
    /// How long the outbox keeps a settled request, and so recognises its id.
    #[arg(long, value_name = "TIME", default_value = "30days")]
    #[arg(value_parser = humantime::parse_duration)]
    keep_requests: Duration,
    /// First reload all copies from the certified state.
    #[arg(long)]
    again: bool,
    /// Compare the copies with the certified state and exit, with code 4 if they differ.
    #[arg(long, conflicts_with = "again")]
    check: bool,
    /// Decrypt and sign with this client key in $CONSORTIUM_HOME, instead of the key of the member
    /// in --dir.
    #[arg(long, value_name = "NAME")]
    key: Option<String>,
}

fn space_choice(text: &str) -> Result<(String, String), String> {
    apply::table_for(text.trim_ascii())
}

fn writable_prefix(text: &str) -> Result<String, &'static str> {
    match text.trim_ascii() {
        "" => Err("expected a prefix such as notes/, or '*' for every key"),
        "*" => Ok(String::new()),
        prefix => Ok(prefix.into()),
    }
}

fn schema_choice(text: &str) -> Result<(String, String), &'static str> {
    match text.trim_ascii().rsplit_once('=') {
        Some((member, name)) if !member.is_empty() && !name.is_empty() => {
            Ok((member.into(), name.into()))
        }
        Some(_) | None => Err("expected MEMBER=NAME, for example alice=from_alice"),
    }
}

/// Runs `act` on a single-threaded runtime. The work is sequential, so more threads would only add
/// context switches.
pub(super) fn on_one_thread<T>(
    act: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let built = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let none = |error| {
        Failure::refused(
            ErrorName::SystemError,
            format!("cannot start the runtime: {error}"),
            "raise the limit on open files (`ulimit -n`)",
        )
    };
    built.map_err(none)?.block_on(act)
}

pub(super) async fn share(common: &Common, args: &ShareArgs) -> Result<ExitCode, Failure> {
    let common = &args.signing.of_member(common)?;
    let address = args.at.address()?;
    if let Some(code) = args.widen.iter().find(|code| args.withhold.contains(code)) {
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            format!("the code {code} is given in both --widen and --withhold"),
            "remove it from one of them",
        ));
    }

    let (targets, mut ledger) = ledger(common)?;
    let audience = args.audience.name()?;
    let (dir, own) = own_member(common)?.unzip();
    if own.is_none() && args.signing.key.is_none() {
        let next =
            "name the member's directory with --dir, or sign as one of its clients with --key NAME";
        return Err(Failure::usage(
            ErrorName::NeedsMemberDir,
            "'share' needs to know which member shares these tables, but neither a member's \
             directory nor a client key was given",
            next,
        ));
    }

    let secret = args.signing.or_member(common, None)?;
    let mut owner = owner(&targets, secret.public(), own).await?;
    let mut title = address.database().to_owned();
    if let Some(audience) = &audience {
        owner += &format!("/{audience}");
        title += &format!(" for {audience}");
    }

    let remote = remote(&targets, &ledger, args.signing.key.as_deref())?;
    let report = Reporter::new(common, dir.as_deref(), remote, "share", &title);
    if args.end {
        say(
            if share::end(&address, &ledger, &owner, &report)
                .await
                .explained()?
            {
                "the replication slot and the publication were removed. The shared rows remain \
                     on the ledger"
            } else {
                "this database has no replication slot or publication for this member and \
                     ledger"
            },
        );
        report.retire().await;
        return Ok(ExitCode::SUCCESS);
    }

    let client = client(&targets, secret).await?;
    if audience.is_some() {
        ledger.set_keyring(confidential::keyring(&client)?);
        if !args.check {
            args.audience.prepare(common, &targets).await?;
        }
    }
    if !args.check {
        say(
            "note: shared rows can never be erased from the ledger, even if they are encrypted. \
             Do not share columns with personal data",
        );
    }

    let bounds = targets.need_genesis()?.parameters.bounds();
    let own = || Choice::Own {
        tables: args.tables.clone(),
        schemas: args.schema.clone(),
        has_all_tables: args.all_tables,
        restriction: args.audience.restriction(),
    };
    let plan = share::Plan {
        address,
        choice: args
            .publication
            .clone()
            .map_or_else(own, Choice::Publication),
        owner,
        readers: args.audience.readers.clone(),
        ledger,
        client,
        operation_bytes_max: bounds.transaction_bytes_max,
        leaves_out: args.leave_out,
        kept_bytes_max: u64::from(args.keep_mib) << 20,
        compare_every: args.compare_every,
        widening_codes: args.widen.clone(),
        withheld_codes: args.withhold.clone(),
        is_again: Cell::new(args.again),
        report: &report,
    };

    if args.check {
        return print_share_check(common, &share::check(&plan).await.explained()?);
    }
    args.at.until_ended(&report, share::run(&plan)).await
}

fn print_share_check(common: &Common, checked: &[share::Checked]) -> Result<ExitCode, Failure> {
    Output::new(common).document(&checked, |checked| {
        let mut rows = Vec::new();
        let mut details = String::new();
        for result in *checked {
            let name = result.table.escape_debug().to_string();
            for (key, how) in &result.differences {
                details += &format!("\n{name} {}: {how}", key.escape_debug());
            }
            rows.push(vec![
                name,
                result.rows.to_string(),
                result.differences_count.to_string(),
            ]);
        }
        table(&["table", "rows", "differences"], &rows) + &details
    })?;

    if checked.iter().all(|result| result.differences_count == 0) {
        Ok(ExitCode::SUCCESS)
    } else {
        Err(Failure::violation(
            ErrorName::TablesDiffer,
            "the tables in this database differ from their rows on the ledger",
            "a running share repairs differences in the background. To repair them now, restart it \
             with --again",
        ))
    }
}

pub(super) async fn apply(common: &Common, args: &ApplyArgs) -> Result<ExitCode, Failure> {
    let address = args.at.address()?;
    let (targets, mut ledger) = ledger(common)?;
    let members = args.except.iter().filter(|name| !name.contains('/'));
    note_unknown_signers(&targets, &Vec::from_iter(members.cloned())).await;

    let (dir, own) = own_member(common)?.unzip();
    if let Some(secret) = reader_key(args, dir.as_deref())? {
        let client = client(&targets, secret).await?;
        // Only a writer has to remember the spaces that it has seen.
        ledger.set_keyring(if args.outbox {
            confidential::keyring(&client)?
        } else {
            Keyring::new(&client, None)
        });
    } else if args.outbox {
        return Err(Failure::usage(
            ErrorName::MissingArgument,
            "--outbox needs a key to sign with",
            "name a client key with --key NAME, or a member's directory with --dir",
        ));
    }

    let mut sql = sql_options(args, own.clone())?;
    if sql.has_outbox {
        sql.keystore = path::absolute(packaged::keystore()?.folder())?;
        sql.ledger_arguments = ledger_arguments(common, args, dir.as_deref())?;
    }
    if sql.needs_schema() {
        targets.need_genesis()?;
    }

    let remote = remote(&targets, &ledger, args.key.as_deref())?;
    if dir.is_none() && remote.is_none() && !args.check {
        say("note: no member monitors this process, which needs --dir MEMBER_DIR or --key");
    }
    let report = Reporter::new(common, dir.as_deref(), remote, "apply", address.database());

    let plan = apply::Plan {
        address,
        ledger,
        excepted: args.except.iter().cloned().chain(own).collect(),
        schemas: args.schema.iter().cloned().collect(),
        drops_removed: args.drop_removed,
        has_history: args.history,
        is_again: Cell::new(args.again),
        sql,
        report: &report,
    };

    if args.check {
        return print(common, &apply::check(plan).await.explained()?);
    }
    args.at.until_ended(&report, apply::run(&plan)).await
}

fn sql_options(args: &ApplyArgs, member: Option<String>) -> Result<SqlOptions, Failure> {
    let mut spaces = BTreeMap::new();
    for (name, prefix) in &args.spaces {
        if let Some(other) = spaces.insert(name.clone(), prefix.clone())
            && other != *prefix
        {
            return Err(Failure::usage(
                ErrorName::TableNameTaken,
                format!("the spaces {other} and {prefix} would both have the table '{name}'"),
                format!("give one of them another name, as in --spaces NAME={prefix}"),
            ));
        }
    }

    Ok(SqlOptions {
        spaces,
        has_rulebook: args.rulebook,
        has_forgettable: args.forgettable,
        has_outbox: args.outbox,
        writes_under: args.writes_under.clone(),
        requests_kept_for: args.keep_requests,
        member,
        ..SqlOptions::default()
    })
}

/// Returns the arguments that select the ledger and the key of `apply` in any working directory.
fn ledger_arguments(
    common: &Common,
    args: &ApplyArgs,
    member_dir: Option<&Path>,
) -> Result<Vec<String>, Failure> {
    let mut arguments = Vec::new();
    for (option, file) in [
        ("--dir", member_dir.or(common.dir.as_deref())),
        ("--genesis", common.genesis.as_deref()),
        ("--credentials", common.credentials.as_deref()),
        ("--token-file", common.token_file.as_deref()),
        ("--client-cert", common.client_cert.as_deref()),
        ("--client-key", common.client_key.as_deref()),
        ("--ca", common.ca.as_deref()),
    ] {
        if let Some(file) = file {
            arguments.extend([option.into(), path::absolute(file)?.display().to_string()]);
        }
    }

    if !common.api.is_empty() {
        // A URL can contain a password, and these arguments appear in reports.
        let urls = common.api.join(",");
        let urls = if urls.contains('@') { "URL" } else { &urls };
        arguments.extend(["--api".into(), urls.into()]);
    }
    if let Some(name) = &args.key {
        arguments.extend(["--key".into(), name.clone()]);
    }
    Ok(arguments)
}

/// Returns the way to report over HTTP, if there is a client `key` to sign the reports.
fn remote(
    targets: &Targets,
    ledger: &LedgerReader,
    key: Option<&str>,
) -> Result<Option<Remote>, Failure> {
    let secret = key.map(client_key).transpose()?;
    Ok(secret.map(|secret| Remote::new(targets.apis(), *ledger.rules.chain(), secret)))
}

/// Returns the key with which `apply` decrypts, if it has one. `dir` is a member's directory.
fn reader_key(args: &ApplyArgs, dir: Option<&Path>) -> Result<Option<SecretKey>, Failure> {
    if let Some(name) = &args.key {
        return client_key(name).map(Some);
    }

    // The user that runs `apply` may have no access to the member's secret key.
    let unreadable = |failure: &Failure| {
        let why = &failure.what;
        say(format!(
            "note: tables that are shared with --for cannot be decrypted: {why}"
        ));
    };
    Ok(dir.and_then(|dir| identity(dir).inspect_err(unreadable).ok()))
}

async fn client(targets: &Targets, secret: SecretKey) -> Result<Client, Failure> {
    // The changes of a database must execute in order, which groups allow without waiting for each.
    let options = Options {
        limit: targets.limit,
        ..Options::grouping()
    };
    // `share` derives its keys from the tables, and seals them itself.
    Ok(targets
        .records_client_of(secret, options)
        .await?
        .without_lookups())
}

impl DatabaseArgs {
    fn address(&self) -> Result<Address, Failure> {
        Address::parse(&self.database).map_err(|why| {
            let next =
                "use postgres://USER@HOST/NAME, or postgres:///NAME for a database on this machine";
            Failure::usage(
                ErrorName::InvalidAddress,
                format!("invalid database address: {why}"),
                next,
            )
        })
    }

    /// Runs `work` until it fails or a signal arrives.
    async fn until_ended(
        &self,
        report: &Reporter<'_>,
        work: impl Future<Output = Halt>,
    ) -> Result<ExitCode, Failure> {
        let mut signals = Signals::listen()?;
        if let Some(address) = self.metrics {
            report.serve(address).await?;
        }

        let failure = tokio::select! {
            halt = work => Some(halt.explain()),
            () = signals.any() => None,
            never = report.keep_reporting() => match never {},
        };

        report
            .close(failure.as_ref().map(|failure| failure.what.clone()))
            .await;
        failure.map_or(Ok(ExitCode::SUCCESS), Err)
    }
}

fn ledger(common: &Common) -> Result<(Targets, LedgerReader), Failure> {
    let targets = Targets::find(common)?;
    let rules = targets.trust()?.clone();
    if targets.application() != records::PLUGIN.name {
        let what = format!(
            "this ledger runs {}, which does not support shared tables",
            targets.application()
        );
        return Err(Failure::refused(
            ErrorName::WrongApplication,
            what,
            "use a ledger that was created with --application records",
        ));
    }

    let ledger = LedgerReader::new(targets.records_asks(), rules);
    Ok((targets, ledger))
}

/// Returns the directory and name of the member in `--dir`, if that is a member's directory.
fn own_member(common: &Common) -> Result<Option<(PathBuf, String)>, Failure> {
    let dir = common.dir.clone().unwrap_or_else(|| ".".into());
    if member_dir::has_keys(&dir) {
        let name = member_dir::identify(&dir)?.name;
        Ok(Some((dir, name)))
    } else {
        Ok(None)
    }
}

/// Returns the name of the member that `key` belongs to. If the ledger is unreachable, returns
/// `own`, the name of the local member.
async fn owner(targets: &Targets, key: PublicKey, own: Option<String>) -> Result<String, Failure> {
    let named = match targets
        .first(async |api, limit| api.signers(limit).await)
        .await
    {
        Ok(named) => named,
        Err(error) => return Ok(own.ok_or(error)?),
    };

    let signer = named.signers.into_iter().find(|signer| signer.key == key);
    signer.map(|signer| signer.member).ok_or_else(|| {
        let next = "register it as a client with `consortium client add NAME KEY --dir MEMBER_DIR`";
        Failure::refused(
            ErrorName::UnnamedKey,
            format!("the key {key} does not belong to a member or to one of its clients"),
            next,
        )
    })
}

fn print(common: &Common, checked: &[Checked]) -> Result<ExitCode, Failure> {
    Output::new(common).document(&checked, |checked| {
        let heads = ["table", "height", "behind", "rows", "differences", "state"];
        let cells = |result: &Checked| {
            let numbers = [
                result.height,
                result.behind,
                result.rows,
                result.differences_count,
            ];
            let name = result.table.escape_debug().to_string();
            let state: &str = if result.state == apply::Condition::Current && result.behind > 0 {
                "behind"
            } else {
                result.state.into()
            };
            [name]
                .into_iter()
                .chain(numbers.map(|number| number.to_string()))
                .chain([state.into()])
                .collect()
        };
        let mut text = table(&heads, &checked.iter().map(cells).collect::<Vec<_>>());

        for result in *checked {
            let name = result.table.escape_debug();
            if let Some(problem) = &result.problem {
                text += &format!("\n{name}: {problem}");
            }
            for (key, how) in &result.differences {
                text += &format!("\n{name} {}: {how}", key.escape_debug());
            }
        }
        text
    })?;

    if checked.iter().any(|result| result.differences_count > 0) {
        return Err(Failure::violation(
            ErrorName::TablesDiffer,
            "the tables in this database differ from the ledger's certified state",
            "find out what changed them, then reload them by repeating this command with --again \
             instead of --check",
        ));
    }

    let is_incomplete = |result: &&Checked| result.state == apply::Condition::Incomplete;
    if let Some(result) = checked.iter().find(is_incomplete) {
        return Err(Failure::refused(
            ErrorName::TableIncomplete,
            format!("the table {} is incomplete", result.table.escape_debug()),
            "remove the cause that ledger.spaces names, and a running apply completes the table",
        ));
    }

    match checked.iter().find_map(|result| result.paused.as_ref()) {
        Some(why) => Err(Failure::refused(
            ErrorName::TablesPaused,
            format!("some copies are out of date, because their tables are paused: {why}"),
            "they resume by themselves once the cause is removed, while apply is running",
        )),
        None => Ok(ExitCode::SUCCESS),
    }
}

impl Explain for Halt {
    fn explain(self) -> Failure {
        match self {
            Halt::Passing(what) => Failure::refused(
                ErrorName::ConnectorInterrupted,
                what,
                "this is probably temporary, so try again",
            ),
            Halt::Stop(what, next) => Failure::refused(ErrorName::ConnectorStopped, what, next),
        }
    }
}
