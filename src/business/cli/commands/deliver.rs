//! The `deliver` command, which sends changes to a webhook or a program. This file handles its
//! options and reports, and the `deliver` crate does the work.

use std::ffi::OsString;
use std::ops::Range;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use consortium_admin::CLUSTER_FILE;
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shared::job::Job;
use consortium_cli::shared::reads::reach;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::say;
use consortium_cli::shell::signals::Signals;
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::{packaged, terminal};
use consortium_client::confidential::PRIVATE;
use consortium_client::feed::Position;
use consortium_datadir::member_dir::has_keys;
use consortium_deliver::{
    Command, ContentMode, DeliveryStatus, Halt, Plan, Receiver, Report, Selection, Store,
    StoreError, Webhook, WebhookError,
};
use consortium_records::{self as records, Who};
use consortium_tables::is_audience_name;

use crate::shared::entry_reader::ReadAs;
use crate::shared::parties::party;
use crate::shared::remote_job::Remote;

/// The subdirectory that has a directory for each delivery.
const FOLDER: &str = "deliveries";

pub(crate) const HELP: &str = "\
Examples:
  consortium deliver erp --prefix orders/ --to https://erp.example/hook --secret-file hook.secret
  consortium deliver bus --rows -- kcat -P -b broker -t ledger -p 0 -X acks=all -X max.in.flight=1
  consortium deliver erp --skip 17.gap";

/// The generated usage line would put the name last, where it would become part of the command.
const USAGE: &str =
    "consortium deliver <NAME> [OPTIONS] <--to <URL> | --skip <ID> | -- <COMMAND>...>";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("action").required(true)), override_usage = USAGE)]
pub(crate) struct DeliverArgs {
    /// The name under which the delivery saves its position and is monitored.
    #[arg(value_parser = delivery_name)]
    name: String,
    /// Post each event to this URL.
    #[arg(long, value_name = "URL", group = "action", requires = "secret_file")]
    to: Option<String>,
    /// File with the secrets that sign the requests, one on each line.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// File with further headers for the requests, one NAME: VALUE on each line.
    #[arg(long, value_name = "FILE", conflicts_with = "command")]
    headers_file: Option<PathBuf>,
    /// Post only an event's data, as application/json, and put its attributes into headers.
    #[arg(long, conflicts_with = "command")]
    binary_mode: bool,
    /// Send the values and columns that are JSON as JSON, instead of as strings.
    #[arg(long)]
    json_values: bool,
    /// Deliver only the events of keys that start with this prefix.
    #[arg(long)]
    prefix: Option<String>,
    /// Deliver only agreements from or for MEMBER or MEMBER/CLIENT, and answers to any agreement.
    #[arg(long, value_name = "WHO", value_parser = party)]
    party: Option<Who>,
    /// Deliver the changed rows of shared tables, with their old and new values.
    #[arg(long, conflicts_with = "party")]
    rows: bool,
    /// Start a new delivery at this sequence number or position [default: 0].
    #[arg(long, value_name = "SEQUENCE")]
    from: Option<Position>,
    /// Skip the event or gap that blocks the delivery or is warned of, and exit.
    #[arg(long, value_name = "ID", group = "action")]
    skip: Option<String>,
    #[command(flatten)]
    reader: ReadAs,
    /// Run this program for each batch, with one event on each line of its input.
    #[arg(last = true, value_name = "COMMAND", group = "action")]
    command: Vec<OsString>,
}

fn delivery_name(text: &str) -> Result<String, &'static str> {
    if !is_audience_name(text) {
        return Err("expected 1 to 63 letters, digits, '_' and '-'");
    }
    Ok(text.to_owned())
}

impl DeliverArgs {
    fn receiver(&self) -> Result<Receiver, Failure> {
        if let Some((program, arguments)) = self.command.split_first() {
            let program = program.clone();
            let arguments = arguments.to_vec();
            return Ok(Receiver::Command(Command { program, arguments }));
        }

        let (url, file) = self
            .to
            .as_deref()
            .zip(self.secret_file.as_deref())
            .expect("the grammar should require --to and --secret-file");
        let mode = if self.binary_mode {
            ContentMode::Binary
        } else {
            ContentMode::Structured
        };

        match Webhook::new(url, file, self.headers_file.as_deref(), mode) {
            Ok(webhook) => Ok(Receiver::Webhook(Box::new(webhook))),
            Err(error @ WebhookError::Url) => Err(Failure::usage(
                ErrorName::InvalidAddress,
                error,
                "give --to an address such as https://erp.example/hook",
            )),
            Err(error @ WebhookError::PlainHttp) => Err(Failure::usage(
                ErrorName::NeedsTls,
                error,
                "give --to an address that begins with https://",
            )),
            Err(WebhookError::Headers(error)) => Err(Failure::usage(
                ErrorName::InvalidCredentials,
                error,
                "give --headers-file a file that this user can read, with lines such as \
                 `Authorization: Bearer TOKEN`",
            )),
            Err(error @ (WebhookError::SecretFile(_) | WebhookError::Secret)) => {
                Err(Failure::usage(
                    ErrorName::InvalidCredentials,
                    format!("{}: {error}", file.display()),
                    "use the receiver's secret, or create one with `echo whsec_$(openssl rand \
                     -base64 32) > FILE`, and let this user read the file",
                ))
            }
        }
    }

    fn selection(&self, targets: &Targets) -> Result<Selection, Failure> {
        let selection = match &self.party {
            Some(party) => Selection::Agreements(party.clone()),
            None if self.rows => Selection::Rows,
            None => return Ok(Selection::Changes),
        };

        let application = targets.application();
        if application != records::PLUGIN.name {
            let what = format!("this ledger runs {application}, which has no tables or agreements");
            return Err(Failure::usage(
                ErrorName::WrongApplication,
                what,
                "leave out --rows and --party",
            ));
        }
        Ok(selection)
    }
}

pub(crate) async fn run(common: &Common, args: &DeliverArgs) -> Result<(), Failure> {
    let common = &common.caller.of_member(common)?;
    let home = home(common)?;
    let dir = home.join(FOLDER).join(&args.name);
    let explain = |error| store_failure(&dir, error);

    if let Some(id) = &args.skip {
        consortium_deliver::skip(&dir, id).map_err(explain)?;
        say(format!("the delivery {} will skip {id}", args.name));
        return Ok(());
    }

    let receiver = args.receiver()?;
    let targets = Targets::find(common)?;
    let members = targets.records_asks();
    let trust = targets.trust()?;
    let reader = args
        .reader
        .load(common, targets.genesis.as_ref(), PRIVATE.as_bytes())?;

    let member_dir = has_keys(&home).then_some(home.as_path());
    let remote = match &reader {
        Some(key) if member_dir.is_none() => {
            Some(Remote::new(targets.apis(), *trust.chain(), key.clone()))
        }
        Some(_) | None => None,
    };
    let job = Job::new(member_dir, "deliver", &args.name);
    let plan = Plan {
        members: &members,
        trust,
        selection: args.selection(&targets)?,
        prefix: args.prefix.clone().unwrap_or_default().into(),
        reader,
        has_json_values: args.json_values,
        receiver,
        report: &JobReporter(&job),
        health: job.health(),
    };

    let mut store = Store::open(&dir, *trust.chain()).map_err(explain)?;
    let from = match store.position() {
        Some(position) => position,
        None => first_position(&targets, args.from).await?,
    };

    if member_dir.is_none() && remote.is_none() {
        say("note: no member monitors this process, which needs --dir MEMBER_DIR or --key");
    }
    if args.from.is_some() && store.position().is_some() {
        say("note: --from is ignored, because this delivery has a position. Use another name");
    }
    let verb = if store.position().is_some() {
        "resumes"
    } else {
        "starts"
    };
    say(format!(
        "the delivery in {} {verb} at {from}",
        dir.display()
    ));

    let work = consortium_deliver::run(&plan, &mut store, from);
    match until_signal(&job, remote.as_ref(), work).await? {
        Some(Halt::Ledger(error)) => Err(error.into()),
        Some(Halt::Store(error)) => Err(explain(error)),
        None => store.save().map_err(explain),
    }
}

/// Returns where a delivery without a saved position starts. It may have lost that position with
/// its disk, so by default nothing is omitted.
async fn first_position(targets: &Targets, from: Option<Position>) -> Result<Position, Failure> {
    let Range { start, end } = reach::retained(targets).await?;
    let what = match from {
        None if start > 0 => {
            "this delivery has no saved position, and transaction 0 is pruned".into()
        }
        Some(from) if from.sequence() > end => format!("the ledger has only {end} transactions"),
        Some(_) | None => return Ok(from.unwrap_or_default()),
    };

    let next = format!(
        "use --from {start} to start at the oldest retained transaction, or --from {end} to start \
         at the next one"
    );
    Err(Failure::usage(ErrorName::OutOfRange, what, next))
}

/// Runs `work` and reports to the member. Returns `None` if a signal has ended it.
async fn until_signal(
    job: &Job,
    remote: Option<&Remote>,
    work: impl Future<Output = Halt>,
) -> Result<Option<Halt>, Failure> {
    let mut signals = Signals::listen()?;
    job.start();

    let reports = async {
        match remote {
            Some(remote) => remote.keep_reporting(job).await,
            None => std::future::pending().await,
        }
    };
    let halt = tokio::select! {
        halt = Box::pin(work) => Some(halt),
        () = signals.any() => None,
        never = reports => match never {},
    };

    job.stop();
    if let Some(remote) = remote {
        remote.report_end(job).await;
    }
    Ok(halt)
}

/// Returns the directory that has the deliveries: the selected one, or else the user's keystore.
fn home(common: &Common) -> Result<PathBuf, Failure> {
    let here = Path::new(".");
    let is_selected =
        !common.lists_members() && (has_keys(here) || here.join(CLUSTER_FILE).exists());
    Ok(match &common.dir {
        Some(dir) => dir.clone(),
        None if is_selected => here.into(),
        None => packaged::keystore()?.folder().into(),
    })
}

fn store_failure(dir: &Path, error: StoreError) -> Failure {
    let next = match &error {
        StoreError::File { path, error } => return Failure::file(path, error),
        StoreError::Locked => "stop that process, or choose another name".into(),
        StoreError::Damaged => {
            "remove this directory, and give --from the sequence number of the last event that the \
             receiver has"
                .into()
        }
        StoreError::OtherLedger => {
            "if the ledger was restored, let the receiver list its keys again, remove this \
             directory, and leave out --from"
                .into()
        }
        StoreError::NotBlocked { blocked: Some(id) } => {
            format!("use --skip {}", terminal::line(id))
        }
        StoreError::NotBlocked { blocked: None } => {
            "check the name and --dir, because nothing blocks a delivery there".to_owned()
        }
    };

    Failure::refused(
        ErrorName::DeliveryFailed,
        format!("{}: {error}", dir.display()),
        next,
    )
}

/// Reports the state of the delivery as that of a job.
struct JobReporter<'a>(&'a Job);

impl Report for JobReporter<'_> {
    fn note(&self, text: &str) {
        say(format!("note: {}", terminal::line(text)));
    }

    fn standing(&self, standing: &DeliveryStatus) {
        self.0.problem(standing.problem.clone());
        self.0
            .gauge("blocked_seconds", standing.blocked_for.as_secs());
        if let Some(count) = standing.lag_transactions {
            self.0.gauge("lag_transactions", count);
        }
    }
}
