//! The command `space close`. See `docs/use/closing.md`.
//!
//! The work is done by `consortium_business_procedures::closing`.

mod advice;
mod companions;

use std::mem;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use consortium_admin::{CLUSTER_FILE, Cluster};
use consortium_blocks::time;
use consortium_business_procedures::closing::{
    Close, Companions, Contents, Event, Member, Options, Outcome, Signers, Step, Task, Turn,
};
use consortium_business_procedures::effects::Effect;
use consortium_cli::shared::membership::folders;
use consortium_cli::shared::membership::vote::{Preview, print_vote};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Meter, Output, confirm, say};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::values::key_of;
use consortium_cli::shell::{procedure, signing, terminal};
use consortium_crypto::SecretKey;
use consortium_node::jobs;
use consortium_procedures::{Observer, RunError};
use consortium_records::{CLOSING_WAIT_SECONDS, Closing, ClosingRequest};
use serde_json::{Value, json};

use crate::shared::closing::{listing, subject};
use crate::shared::effects;
use crate::shared::text::joined;

pub(crate) const HELP: &str = "\
The owner of the space runs this once. Each company that this concerns consents once, with this
command or at its desk, and any write before the last consent ends the request. The `archive` jobs
do the rest, including private fields and documents. With the directory of a `dev` ledger and
--archive, one run does everything. It is safe to interrupt and to repeat.

Example:  consortium space close invoices/2026/ --as alice";

#[derive(Debug, Args)]
pub(crate) struct CloseArgs {
    /// The prefix of a space, or a longer one inside it that ends with '/'.
    prefix: String,
    /// Copy the book to the member's archive now [default: leave it to the `archive` job].
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    /// Accept a copy that lacks forgettable values which no member has.
    #[arg(long)]
    allow_missing_values: bool,
    /// Put the closing to a ballot, instead of signing as the owner.
    #[arg(long)]
    vote: bool,
    /// Cancel the closing before its records are dropped, or decline the request for it.
    #[arg(long, conflicts_with = "dry_run")]
    cancel: bool,
    /// Proceed even if the prefix is empty.
    #[arg(long)]
    force: bool,
    /// Also take longer values of a field in the key, such as the order HQ/2026/01 under HQ/.
    #[arg(long)]
    include_nested: bool,
    #[command(flatten)]
    preview: Preview,
    /// Read PREFIX as hexadecimal.
    #[arg(long)]
    hex: bool,
    #[command(flatten)]
    signing: Signing,
}

impl CloseArgs {
    pub(super) fn written_archive(&self) -> Option<&str> {
        if self.cancel || self.preview.dry_run {
            return None;
        }
        self.archive.as_deref()
    }
}

pub(crate) async fn close(common: &Common, args: &CloseArgs) -> Result<(), Failure> {
    let prefix = key_of(&args.prefix, args.hex)?;
    let targets = Targets::find(common)?;
    targets.trust()?;

    // A credential that may not read the rulebook can still close its records.
    let found = Companions::of(&targets, &prefix).await.unwrap_or_default();

    if let Some(record) = &found.open_record
        && !args.cancel
    {
        companions::warn_of_open_record(record);
    }

    let options = options_of(common, args, prefix)?;
    if options.is_test_ledger && options.members.len() > 1 {
        say("note: this directory has every member's keys, so the command answers for all");
    }
    let (records, outcome) = run(common, &targets, options.clone(), &args.signing, None).await?;

    // A failure in one of the further closings must neither stop nor hide the others.
    let mut failures = Vec::new();
    let mut all = Vec::new();
    match found.documents(&targets, &options, &outcome).await {
        Ok(documents) => all.extend(documents),
        Err(error) => failures.push(Failure::from(error)),
    }
    match found.parts(&targets, &options, &outcome).await {
        Ok(parts) => all.extend(parts),
        Err(error) => failures.push(Failure::from(error)),
    }

    let mut further = Vec::new();
    for companion in &all {
        if companion.turn != Turn::Now {
            continue;
        }

        // Parts belong to the company that wrote them, even if another one signed the records.
        let is_documents = companion.contents == Contents::Pieces;
        let signing = if is_documents || options.members.is_empty() {
            args.signing.clone()
        } else {
            Signing {
                key: None,
                member: Some(companion.owner.clone()),
            }
        };
        let options = Options {
            prefix: companion.prefix.clone(),
            ..options.clone()
        };
        match run(
            common,
            &targets,
            options,
            &signing,
            Some(companion.contents),
        )
        .await
        {
            Ok(closed) => further.push(closed),
            Err(mut failure) => {
                let prefix = subject::of(&companion.prefix);
                failure.what = format!("in the closing of {prefix}: {}", failure.what);
                failures.push(failure);
            }
        }
    }

    records.print(&outcome, &further)?;
    note_next_steps(args, &outcome);
    companions::note(&all);

    let Some(last) = failures.pop() else {
        return Ok(());
    };
    for failure in failures {
        say(format!("warning: {}", failure.what));
    }
    Err(last)
}

fn options_of(common: &Common, args: &CloseArgs, prefix: Bytes) -> Result<Options, Failure> {
    let members = signing::members(common)?.into_iter();
    let members = Vec::from_iter(members.map(|(name, dir)| Member { name, dir }));
    let job_archives = members
        .iter()
        .flat_map(|member| jobs::archive_names(&member.dir));
    let has_test_members = members
        .iter()
        .all(|member| member.dir.join("..").join(CLUSTER_FILE).exists());
    Ok(Options {
        prefix,
        archive: args.written_archive().map(str::to_owned),
        job_archives: job_archives.collect(),
        allows_missing_values: args.allow_missing_values,
        is_by_vote: args.vote,
        is_cancellation: args.cancel,
        is_dry_run: args.preview.dry_run,
        is_forced: args.force,
        includes_nested: args.include_nested,
        members,
        has_test_members,
        is_test_ledger: Cluster::read(common.dir.as_deref().unwrap_or(Path::new(".")))?.is_some(),
    })
}

/// Takes the steps that are left in the closing of the records, or in that of a `companion`.
async fn run<'a>(
    common: &'a Common,
    targets: &'a Targets,
    options: Options,
    signing: &Signing,
    companion: Option<Contents>,
) -> Result<(Printer<'a>, Outcome), Failure> {
    let prefix = options.prefix.clone();
    let is_dry_run = options.is_dry_run;
    let signers = ChosenSigners { common, signing };
    let close = Close::new(targets, options, signers);
    let close = close.map_err(|error| advice::of_access(targets, error))?;

    let mut printer = Printer {
        common,
        prefix,
        is_dry_run,
        companion,
        effect: None,
        must_ask: false,
        meter: None,
        vote: None,
    };
    let result = consortium_procedures::run(close, &mut printer).await;
    printer.meter = None;

    printer.vote.clone().transpose()?;
    let outcome = match result {
        Err(RunError::Stopped) => {
            let next = "to decline a request or to end a closing that has begun, add --cancel";
            return Err(Failure::refused(
                ErrorName::NotConfirmed,
                "no consent was given",
                next,
            ));
        }
        result => result.map_err(|error| {
            procedure::failure(error, |error| advice::of_closing(targets, error))
        })?,
    };
    Ok((printer, outcome))
}

fn note_next_steps(args: &CloseArgs, outcome: &Outcome) {
    match outcome {
        Outcome::WaitingForBallot if !args.cancel => {
            say("next: once the others have approved, repeat this command");
        }
        Outcome::WaitingForWriters(request) => note_missing_writers(request),
        Outcome::WaitingForMembers(closing) => note_missing_members(closing),
        Outcome::Cancelled => say(
            "note: if members have made copies for this closing, their `archive` jobs remove them",
        ),
        Outcome::WaitingForBallot
        | Outcome::Reviewed
        | Outcome::Done(_)
        | Outcome::NothingToCancel => {}
    }

    let is_unconfirmed = match outcome {
        Outcome::WaitingForBallot | Outcome::WaitingForWriters(_) => true,
        Outcome::WaitingForMembers(closing) => closing.confirmations.is_empty(),
        Outcome::Reviewed | Outcome::Done(_) | Outcome::Cancelled | Outcome::NothingToCancel => {
            false
        }
    };
    if args.include_nested && is_unconfirmed {
        say(
            "note: nested records stay until a voting member has run this command with \
             --include-nested and --archive once the prefix is frozen",
        );
    }
}

/// The keys that the options select.
struct ChosenSigners<'a> {
    common: &'a Common,
    signing: &'a Signing,
}

impl Signers for ChosenSigners<'_> {
    type Error = Failure;

    fn owner(&self, account: &str) -> Result<SecretKey, Failure> {
        self.signing.or_member(self.common, Some(account))
    }

    fn voters(&self) -> Result<Vec<PathBuf>, Failure> {
        folders(&self.signing.of_member(self.common)?)
    }

    fn submitter(&self) -> Result<SecretKey, Failure> {
        self.signing.secret(self.common)
    }
}

/// Prints the events of a run, and asks before it agrees to the closing.
struct Printer<'a> {
    common: &'a Common,
    prefix: Bytes,
    is_dry_run: bool,
    companion: Option<Contents>,
    effect: Option<Box<Effect>>,
    /// Whether the effect has been shown, and the person has yet to decide.
    must_ask: bool,
    meter: Option<(Task, Meter)>,
    /// The result of printing a vote, if there was one.
    vote: Option<Result<(), Failure>>,
}

impl Printer<'_> {
    /// Prints `outcome`, together with those of the `further` closings.
    fn print(&self, outcome: &Outcome, further: &[(Printer<'_>, Outcome)]) -> Result<(), Failure> {
        // The result of a vote takes the place of the outcome, because the output is one document.
        if self.vote.is_some() {
            return Ok(());
        }

        let (mut document, mut text) = self.describe(outcome);
        let mut parts = Vec::new();
        for (printer, outcome) in further {
            let is_documents = printer.companion == Some(Contents::Pieces);
            let (other_document, other_text) = printer.describe(outcome);

            // Each writer and set of readers has a closing, so tables would fill many screens.
            text = if !is_documents
                && let Outcome::WaitingForMembers(closing) | Outcome::Done(closing) = outcome
            {
                let prefix = subject::of(&closing.prefix);
                let agreed = closing.confirmations.iter();
                let agreed = agreed.map(|agreed| terminal::bytes(agreed.member.as_bytes()));
                let agreed = joined(agreed, ",");
                let phase = closing.phase.name();
                format!(
                    "{}\n{prefix}: {phase}, confirmed: {agreed}",
                    text.trim_end()
                )
            } else {
                format!("{}\n\n{other_text}", text.trim_end())
            };
            if is_documents {
                document["documents"] = other_document;
            } else {
                parts.push(other_document);
            }
        }
        if !parts.is_empty() {
            document["private_fields"] = Value::Array(parts);
        }
        Output::new(self.common).document(&document, |_| text)
    }

    /// Returns `outcome` as JSON and as text.
    fn describe(&self, outcome: &Outcome) -> (Value, String) {
        let prefix = subject::of(&self.prefix);
        let with = |name: &str, value: Value| {
            let mut document = effects::prefix_json(&self.prefix);
            document[name] = value;
            document
        };
        let (mut document, text) = match outcome {
            Outcome::Reviewed => {
                let effect = self.effect.as_deref();
                (json!({}), effect.map(effects::describe).unwrap_or_default())
            }
            Outcome::WaitingForBallot => (
                effects::prefix_json(&self.prefix),
                format!("{prefix} is not frozen yet"),
            ),
            Outcome::WaitingForWriters(request) => (
                request.to_json(),
                listing::requests_table(std::slice::from_ref(&**request)),
            ),
            Outcome::WaitingForMembers(closing) | Outcome::Done(closing) => (
                closing.to_json(),
                listing::closings_table(std::slice::from_ref(&**closing)),
            ),
            Outcome::Cancelled => (
                with("cancelled", true.into()),
                format!("the closing of {prefix} is cancelled, and its keys can be written"),
            ),
            Outcome::NothingToCancel => (
                with("cancelled", false.into()),
                format!("{prefix} has no closing to cancel, so its keys can be written"),
            ),
        };

        if let Some(effect) = &self.effect {
            document["effect"] = effects::to_json(effect);
        }
        (document, text)
    }

    fn show_progress(&mut self, task: Task, bytes: u64, total_bytes: u64) {
        self.meter.take_if(|(shown, _)| *shown != task);
        let what = match task {
            Task::Copying => "bytes copied",
            Task::Verifying => "bytes verified",
        };

        if self.meter.is_none() {
            let meter = Meter::on_terminal(self.common, what, total_bytes);
            self.meter = meter.map(|meter| (task, meter));
        }
        if let Some((_, meter)) = &mut self.meter {
            meter.set(bytes);
        }
    }
}

impl Observer<Close<'_, ChosenSigners<'_>>> for Printer<'_> {
    fn before_step(&mut self, _: &Step) -> ControlFlow<()> {
        self.meter = None;

        let question = format!("Consent to closing {}?", subject::of(&self.prefix));
        let is_declined = mem::take(&mut self.must_ask) && !confirm(&question);
        if is_declined || matches!(self.vote, Some(Err(_))) {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Effect(effect) => {
                // The consent to the records covers all but their erasable fields.
                self.must_ask = matches!(self.companion, None | Some(Contents::ErasableParts));
                if self.must_ask && !self.is_dry_run {
                    effects::show(&effect);
                }
                self.effect = Some(effect);
            }
            Event::NoRecords => say("warning: the prefix has no records, and could never get any"),
            Event::ArchiveNotNoted { dir, error } => say(format!(
                "warning: cannot note the archive in {}: {error}. The member will serve this \
                 copy only if its `archive` job writes to the same archive",
                dir.display()
            )),
            Event::Voted { name, decision } => {
                let effect = self.effect.as_deref();
                self.vote = Some(print_vote(
                    self.common,
                    name,
                    decision,
                    effect.map(effects::to_json),
                ));
            }
            Event::Progress {
                task,
                bytes,
                total_bytes,
            } => self.show_progress(task, bytes, total_bytes),
            Event::Repairing(error) => {
                self.meter = None;
                say(format!("warning: {error}, so the copy is being repaired"));
            }
            Event::Incomplete(missing) => say(format!("warning: {}", advice::describe(&missing))),
        }
    }
}

fn note_missing_writers(request: &ClosingRequest) {
    say(format!(
        "note: nothing is frozen yet. The closing is waiting for {} to consent with the same \
         command or at the desk, or to decline with --cancel. Any write under the prefix ends the \
         request",
        terminal::line(&request.awaited.join(","))
    ));
}

fn note_missing_members(closing: &Closing) {
    let command = match subject::of_companion(&closing.prefix) {
        Some(_) => "the same command".into(),
        None => companions::command(&closing.prefix),
    };
    say(format!(
        "note: the records stay on the members until the `archive` jobs have made their copies. A \
         member without that job runs {command} with --archive URL"
    ));

    if let Some(ready_us) = closing.ready_us {
        let time = time::write(ready_us.saturating_add(CLOSING_WAIT_SECONDS * 1_000_000));
        say(format!(
            "note: enough members have their copies, so the wait ends at {time} at the latest"
        ));
    }
}
