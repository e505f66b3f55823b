//! The command `space close`. See `docs/use/closing.md`.
//!
//! The work is done by `consortium_procedures::closing`.

use std::io::{self, IsTerminal};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use consortium_admin::Cluster;
use consortium_procedures::closing::{Close, Event, Member, Options, Outcome, Signers, Step, Task};
use consortium_procedures::{Observer, RunError};

use crate::application::records::{CLOSING_WAIT_SECONDS, Closing};
use crate::blocks::time;
use crate::cli::shared::closing::{advice, listing};
use crate::cli::shared::membership::application_ballot::print_vote;
use crate::cli::shared::membership::folders;
use crate::cli::shared::reads::proved;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::{Common, Signing};
use crate::cli::shell::output::{Meter, Output, say};
use crate::cli::shell::target::Targets;
use crate::cli::shell::values::key_of;
use crate::cli::shell::{procedure, signing, terminal};
use crate::crypto::SecretKey;

pub(crate) const HELP: &str = "\
The owner of the space runs this first, and then each member runs it with its own archive. With the
directory of a `dev` ledger, one run does everything. It is safe to interrupt and to repeat.

Example:  consortium space close invoices/2026/ --archive s3://books/ledger --as alice";

/// Warns of a risk that cannot be prevented once the members have dropped the keys.
const OLD_CLIENTS: &str = "Clients from before format 4 do not know closed keys. A dishonest \
    member can prove to their `get` that such a key is absent, and their lists fail at this prefix \
    unless the members serve it from an archive. Upgrade the clients that read these keys";

#[derive(Debug, Args)]
pub(crate) struct CloseArgs {
    /// The prefix of a space, or a longer one inside it.
    prefix: String,
    /// Copy the entries to this directory, or to s3://…, gs://… or az://….
    #[arg(long, value_name = "URL", required_unless_present = "no_copy")]
    archive: Option<String>,
    /// Agree as a member without making a copy.
    #[arg(long)]
    no_copy: bool,
    /// Accept a copy that lacks forgettable values which no member has.
    #[arg(long)]
    allow_missing_values: bool,
    /// Put the closing to a vote of the members, instead of signing as the owner.
    #[arg(long)]
    vote: bool,
    /// Read PREFIX as hexadecimal.
    #[arg(long)]
    hex: bool,
    #[command(flatten)]
    signing: Signing,
}

pub(crate) async fn close(common: &Common, args: &CloseArgs) -> Result<(), Failure> {
    let prefix = key_of(&args.prefix, args.hex)?;
    let targets = Targets::find(common)?;
    targets.trust()?;

    let members = signing::members(common)?.into_iter();
    let options = Options {
        prefix: prefix.clone(),
        archive: if args.no_copy {
            None
        } else {
            args.archive.clone()
        },
        allows_missing_values: args.allow_missing_values,
        is_by_vote: args.vote,
        members: members.map(|(name, dir)| Member { name, dir }).collect(),
        is_test_ledger: Cluster::read(common.dir.as_deref().unwrap_or(Path::new(".")))?.is_some(),
    };
    let signers = ChosenSigners {
        common,
        signing: &args.signing,
    };
    let close = Close::new(&targets, options, signers);
    let close = close.map_err(|error| advice::of_access(&targets, error))?;

    let mut printer = Printer {
        common,
        targets: &targets,
        prefix,
        meter: None,
        vote: None,
    };
    let result = consortium_procedures::run(close, &mut printer).await;
    printer.meter = None;

    // The result of a vote takes the place of the closing, because the output is one document.
    let has_printed = printer.vote.transpose()?.is_some();
    let outcome = match result {
        Err(RunError::Stopped) => return Err(Failure::refused("nothing was closed", "")),
        result => result.map_err(|error| {
            procedure::failure(error, |error| advice::of_closing(&targets, error))
        })?,
    };

    let print = |closing: &Closing| {
        if has_printed {
            return Ok(());
        }
        let table = |_: &_| listing::closings_table(std::slice::from_ref(closing));
        Output::new(common).document(&closing.to_json(), table)
    };
    match outcome {
        Outcome::WaitingForApproval { owners } => note_missing_approval(&owners),
        Outcome::WaitingForMembers(closing) => {
            print(&closing)?;
            note_missing_members(&closing);
        }
        Outcome::Done(closing) => print(&closing)?,
    }
    Ok(())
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

/// Prints the events of a run, and asks before it freezes the prefix.
struct Printer<'a> {
    common: &'a Common,
    targets: &'a Targets,
    prefix: Bytes,
    meter: Option<(Task, Meter)>,
    /// The result of printing a vote, if there was one.
    vote: Option<Result<(), Failure>>,
}

impl Printer<'_> {
    fn show_progress(&mut self, task: Task, bytes: u64, total_bytes: u64) {
        self.meter.take_if(|(shown, _)| *shown != task);
        let what = match task {
            Task::Copying => "bytes copied",
            Task::Verifying => "bytes verified",
        };

        let start = || (task, Meter::new(self.common, what, total_bytes));
        self.meter.get_or_insert_with(start).1.set(bytes);
    }
}

impl Observer<Close<'_, ChosenSigners<'_>>> for Printer<'_> {
    fn before_step(&mut self, step: &Step) -> ControlFlow<()> {
        self.meter = None;

        let is_irreversible = matches!(step, Step::Freeze { .. } | Step::Vote);
        if matches!(self.vote, Some(Err(_))) || is_irreversible && !may_freeze(&self.prefix) {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::OldClientsAtRisk => say(format!("warning: {OLD_CLIENTS}")),
            Event::Stale {
                height,
                age,
                reason,
            } => proved::note_stale(self.targets, height, age, reason),
            Event::Voted { name, decision } => {
                self.vote = Some(print_vote(self.common, name, decision, None));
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

/// Lets a person at a terminal stop before the step that cannot be undone.
fn may_freeze(prefix: &[u8]) -> bool {
    let prefix = terminal::bytes(prefix);
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        say(format!(
            "note: no key under {prefix} can ever be written again"
        ));
        return true;
    }

    say(format!(
        "No key under {prefix} can ever be written again. Close it? [y/N]"
    ));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim(), "y" | "yes")
}

fn note_missing_approval(owners: &[String]) {
    if !owners.is_empty() {
        say(format!(
            "note: the space is owned jointly, and nothing is closed yet. It is waiting for {} to \
             run the same command",
            terminal::line(&owners.join(","))
        ));
    }
    say("next: once the others have approved, repeat this command to make the copy");
}

fn note_missing_members(closing: &Closing) {
    say(
        "next: each member that is not listed runs `consortium space close PREFIX --archive URL \
         --dir MEMBER_DIR` with its own archive. The entries stay on the members until then",
    );

    if let Some(ready_us) = closing.ready_us {
        let time = time::write(ready_us.saturating_add(CLOSING_WAIT_SECONDS * 1_000_000));
        say(format!(
            "note: enough members have agreed, so the wait ends at {time} at the latest"
        ));
    }
}
