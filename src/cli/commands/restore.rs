//! The `restore` command, which creates a new ledger (a successor) to continue one that can no
//! longer commit.
//!
//! Members do not vote on a successor, so its founders must check by hand that they all have the
//! same chain id. See `docs/operate/recover.md`.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use clap::Args;
use consortium_blocks::{Feature, Genesis, Predecessor, time};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::PredecessorState;
use consortium_datadir::member_dir::{self, read_genesis};
use consortium_datadir::shell_quoting::word;
use consortium_offline::Legacy;
use consortium_offline::forgettable_successor::Carried;
use consortium_procedures::restore::{
    Clock, Damage, Error, Event, FindLosses, Founders, ListError, Loss, OutputError, Request,
    Restore, Source, check_unused,
};
use serde::Serialize;

use crate::shared::founders::{self, CreatedMember};
use crate::shared::verification::stored::StoredLedger;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Meter, Output, pairs, say};
use crate::shell::{procedure, terminal};

/// A smaller state is written so quickly that it needs no progress report.
const LONG_WRITE_BYTES: u64 = 16 << 20;

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Public files of the new ledger's founders, from `key generate` in directories that hold
    /// only their saved identity.key.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    founder: Vec<PathBuf>,
    /// Where to write the genesis file. The state is written next to it [default: genesis.json].
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Name of the new ledger [default: the old ledger's name].
    #[arg(long)]
    name: Option<String>,
    /// Read this archive instead of a member. --dir is then the output directory, and without
    /// --founder it also becomes the only founder.
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    /// Restore even if the source lacks forgettable values, which are then lost.
    #[arg(long)]
    allow_missing_values: bool,
}

/// Returns advice for a source that fails verification.
fn advice_for_damage(damage: &Damage, source: StoredLedger<'_>) -> &'static str {
    if damage.is_of_value() {
        return "nothing was created, because too many forgettable values are damaged. Restore from \
                another archive or member. If you have none, move the values that `consortium \
                verify` names elsewhere, and repeat this command with \
                --allow-missing-values. Only those values are lost";
    }

    match source {
        StoredLedger::Member(_) => {
            "nothing was created. Restore from another member's directory or from an archive"
        }
        StoredLedger::Archive { .. } => {
            "nothing was created. Restore from another archive or from a member's directory. If \
             you have neither, move the object that the error names and all later objects \
             (including tails and checkpoints) out of the archive. Then repeat this command to \
             restore the earlier blocks"
        }
    }
}

/// The output of `restore`.
#[derive(Serialize)]
struct Restored {
    genesis: PathBuf,
    state: PathBuf,
    chain: Digest,
    name: String,
    members: Vec<CreatedMember>,
    successor_of: Predecessor,
    /// The height of the old ledger's last certified block.
    certified: Height,
    /// The successor's time, which is that of the old ledger's last block to within a second.
    time: String,
    /// The old ledger's named clients, which `client restore` brings back.
    clients: Vec<String>,
    /// The number of prefixes that are closed or being closed.
    closings: usize,
    losses: Vec<Loss>,
    /// Whether the successor knows the keys that have used the ids which it inherits.
    #[serde(skip)]
    inherits_keys: bool,
}

/// Examines the state that a successor inherits from an application.
#[derive(Clone, Copy)]
pub struct Inheritance {
    /// Finds what the successor loses.
    pub losses: FindLosses,
    /// Counts the prefixes that are closed or being closed.
    pub closings: fn(&Legacy) -> usize,
}

pub(crate) fn run(
    common: &Common,
    args: &RestoreArgs,
    inheritance: Option<Inheritance>,
) -> Result<(), Failure> {
    let out = match (&args.out, &args.archive, &common.dir) {
        (Some(out), _, _) => out.clone(),
        (None, Some(_), Some(dir)) => dir.join("genesis.json"),
        (None, _, _) => "genesis.json".into(),
    };

    let source = match (&args.archive, &common.dir, &common.genesis) {
        (Some(url), _, Some(genesis_file)) => StoredLedger::Archive { url, genesis_file },
        (Some(_), _, None) => {
            return Err(Failure::usage(
                ErrorName::NeedsGenesis,
                "--archive needs the old ledger's genesis file to verify against",
                "add --genesis FILE",
            ));
        }
        (None, Some(dir), _) => StoredLedger::Member(dir),
        (None, None, _) => {
            return Err(Failure::usage(
                ErrorName::MissingArgument,
                "'restore' needs a copy of the old ledger's data, but none was given",
                "give a surviving member's directory with --dir, or an archive with --archive URL",
            ));
        }
    };

    // Only a directory into which an archive is restored can become the sole founder.
    if args.founder.is_empty() && (args.archive.is_none() || common.dir.is_none()) {
        return Err(Failure::usage(
            ErrorName::MissingArgument,
            "no founders were given for the successor ledger",
            "each founder copies its saved identity.key into a new directory, and runs `consortium \
             key generate --name NAME --dir NEW > NEW.json`. Then list those files with --founder",
        ));
    }
    check_unused(&out)?;

    let old = match &common.genesis {
        Some(given) => read_genesis(given)?,
        None => read_genesis(&member_dir::genesis_file(common.dir_or_current())?)?,
    };
    let restored = successor(common, args, source, &old, out, inheritance)?;

    Output::new(common).document(&restored, Restored::table)?;
    print_next_steps(args, common.dir.as_deref(), source, &restored);
    Ok(())
}

/// Prints what the operators must do next.
fn print_next_steps(
    args: &RestoreArgs,
    dir: Option<&Path>,
    source: StoredLedger<'_>,
    restored: &Restored,
) {
    if !restored.inherits_keys {
        say(
            "warning: before format 5, a successor knows no former keys. If a key is replaced now, \
             or was in the old ledger's last 25 hours, a retry with an id that it used can execute \
             twice, so check whether such a write has executed before you repeat it",
        );
    }

    let height = restored.successor_of.height;
    let lost = match source {
        StoredLedger::Member(_) => format!(
            "{source} ended at height {height}. If another surviving member has more blocks, \
             restore from that one instead"
        ),
        StoredLedger::Archive { .. } => format!(
            "The archive ended at height {height}, and later transactions are lost unless you \
             restore from a member's directory that has them"
        ),
    };
    say(format!(
        "note: no ballot confirms a restored ledger, so before starting it, each founder must \
         check that their genesis file has the chain id shown above. {lost}"
    ));

    if restored.losses.iter().any(Loss::depends_on_founders) {
        say(
            "note: read the warnings above before you start the successor. A former member keeps \
             its spaces if it is a founder with its old name and its saved identity.key. To try \
             again, delete the files that this command wrote",
        );
    }

    match (dir, args.founder.is_empty()) {
        (Some(dir), true) => say(format!(
            "next: run `consortium start --dir {}`. The successor has only one member and \
             tolerates no faults until others join (see `consortium member join --help`)",
            word(dir)
        )),
        (_, false) | (None, true) => say(format!(
            "next: send {}, {} and {} to each founder, who installs them with `consortium member \
             join --genesis FILE --dir NEW`, and then runs `consortium start --dir NEW`",
            word(&restored.genesis),
            word(&restored.state),
            word(&PredecessorState::clients_path(&restored.genesis))
        )),
    }

    if restored.closings > 0 {
        say(
            "next: closed prefixes stay closed, and their books stay in the old archives. Each \
             member's `archive` job looks after them once it has run with the old archive. A \
             closing that was still copying needs every member's confirmation again",
        );
    }

    if !restored.clients.is_empty() {
        say(
            "next: once the successor runs, each member gives its clients their names back with \
             `consortium client restore --dir NEW`",
        );
    }
}

fn successor(
    common: &Common,
    args: &RestoreArgs,
    source: StoredLedger<'_>,
    old: &Genesis,
    out: PathBuf,
    inheritance: Option<Inheritance>,
) -> Result<Restored, Failure> {
    let request = Request {
        source: match source {
            StoredLedger::Member(dir) => Source::Member(dir),
            StoredLedger::Archive { url, .. } => Source::Archive { url },
        },
        founders: match &common.dir {
            Some(dir) if args.founder.is_empty() => Founders::Sole(dir),
            Some(_) | None => Founders::Listed(founders::founders(&args.founder)?),
        },
        name: args.name.as_ref().unwrap_or(&old.name),
        out: &out,
        allows_missing_values: args.allow_missing_values,
        show: terminal::bytes,
        find_losses: inheritance.map(|inheritance| inheritance.losses),
    };
    let closings_count = Cell::new(0);
    let verify = || -> Result<_, Failure> {
        let (report, legacy) = source.newest_state(common, old)?;
        // The advice for damage would make the user discard blocks that may be intact.
        if report.suspects_program {
            report.verdict()?;
        }

        closings_count.set(inheritance.map_or(0, |inheritance| (inheritance.closings)(&legacy)));
        let faults = report.faults.into_iter().map(|found| Damage {
            file: found.file,
            what: found.what,
        });
        Ok((legacy, faults.collect()))
    };

    let mut meter = None;
    let mut print = |event| print_event(common, source, &mut meter, event);
    let restored = Restore::new(request, &verify).run_blocking(&mut print);
    let restored =
        restored.map_err(|error| procedure::failure(error, |error| explain(error, source)))?;

    let genesis = restored.genesis;
    Ok(Restored {
        state: PredecessorState::path(&out),
        genesis: out,
        chain: genesis.chain(),
        inherits_keys: genesis.rules().has(Feature::StableIds),
        members: founders::created_members(&genesis),
        time: time::write(genesis.founded_us),
        name: genesis.name,
        successor_of: genesis.successor_of.expect("it is a successor"),
        certified: restored.certified,
        clients: restored.clients,
        closings: closings_count.get(),
        losses: restored.losses,
    })
}

fn print_event(common: &Common, source: StoredLedger<'_>, meter: &mut Option<Meter>, event: Event) {
    match event {
        Event::Loss(loss) => say(format!("warning: {}", terminal::line(&loss.what))),
        Event::Clock { clock, end_us } => warn_of_clock(clock, end_us),
        Event::Founder(event) => {
            let dir = common.dir.as_deref().expect("the only founder is in --dir");
            founders::print_event(dir, event);
        }
        Event::Writing { total, .. } if total < LONG_WRITE_BYTES => {}
        Event::Writing { done, total } => {
            let new = || Meter::new(common, "bytes of the new state file", total);
            meter.get_or_insert_with(new).set(done);
        }
        Event::StateWritten => *meter = None,
        Event::Copied { folder, values } => note_values(source, &folder, values),
        Event::SetAside { path } => say(format!(
            "note: another list of clients was in the way, and is now in {}",
            word(&path)
        )),
    }
}

fn warn_of_clock(clock: Clock, end_us: u64) {
    let end = time::write(end_us);
    say(match clock {
        Clock::Behind => format!(
            "warning: this machine's clock is behind the old ledger's last block, which is from \
             {end}. The successor keeps that time until its members' clocks reach it"
        ),
        Clock::FarAhead => format!(
            "warning: this machine's clock is months ahead of the old ledger's last block, which \
             is from {end}. Check the members' clocks before you start them, because the first \
             block takes their time, and agreements, ids and history expire by it"
        ),
    });
}

fn note_values(source: StoredLedger<'_>, folder: &Path, Carried { written, lacking }: Carried) {
    if written > 0 {
        say(format!(
            "note: {written} forgettable values were written to {}. One founder needs that \
             directory as genesis.forgettable next to its genesis.json. It imports and deletes \
             them, and the others fetch them from it. Keep no copy, because `forget` on the \
             successor erases neither a copy nor the values in {source}",
            word(folder)
        ));
        say(
            "note: a value that was erased after this state was saved has returned, so repeat \
             every `forget` since then",
        );
    }
    if lacking > 0 {
        say(format!(
            "warning: {source} lacks the contents of {lacking} forgettable values"
        ));
    }
}

fn explain(error: Error<Failure>, source: StoredLedger<'_>) -> Failure {
    match error {
        Error::Unverified(failure) => failure,
        Error::MissingValues { .. } => Failure::refused(
            ErrorName::Incomplete,
            format!("no genesis file was written, because {source} lacks forgettable values"),
            "restore from a member or an archive that has them, or add --allow-missing-values",
        ),
        Error::Running => Failure::refused(
            ErrorName::MemberRunning,
            format!("a member is still running in {source}"),
            "stop it first, so that its data does not change during the restore",
        ),
        Error::Damaged(ref damage) => Failure::violation(
            ErrorName::DataDamaged,
            &error,
            advice_for_damage(damage, source),
        ),
        Error::Values(_) => Failure::refused(
            ErrorName::FileError,
            error,
            format!("check that you can read {source}, and repeat this command"),
        ),
        Error::ReusedKey { .. } => Failure::refused(
            ErrorName::KeyUsed,
            error,
            "that founder must copy only its identity.key into a new directory, and run \
             `consortium key generate --name NAME --dir NEW`",
        ),
        Error::State(error) => Failure::refused(
            ErrorName::FileError,
            error,
            "give --out a writable directory with room for the whole state",
        ),
        Error::Output(error) => error.into(),
        Error::Founder(error) => error.into(),
        Error::Genesis(error) => error.into(),
        Error::Archive(error) => error.into(),
        Error::List(error) => error.into(),
        Error::File(error) => error.into(),
        Error::Rights(error) => error.into(),
    }
}

impl From<OutputError> for Failure {
    fn from(error: OutputError) -> Self {
        match error {
            OutputError::Reserved { .. } => Self::usage(
                ErrorName::WouldOverwrite,
                error,
                "give --out a name that ends in .json",
            ),
            OutputError::OtherLedger { .. } => Self::refused(
                ErrorName::OtherLedger,
                error,
                "give --dir a new directory that holds only the saved identity.key",
            ),
            OutputError::GenesisExists { .. } => {
                Self::refused(ErrorName::FileExists, error, "choose a different --out")
            }
            OutputError::StateExists { .. } => Self::refused(
                ErrorName::FileExists,
                error,
                "choose a different --out. Delete this state file only if it is left over from an \
                 interrupted restore, because a ledger that uses it cannot start without it",
            ),
        }
    }
}

impl From<ListError> for Failure {
    fn from(error: ListError) -> Self {
        match error {
            ListError::Unreadable { .. } => Self::refused(
                ErrorName::FileError,
                error,
                "copy the .clients file that `consortium restore` wrote to that path, or name \
                 each client with `consortium client add`",
            ),
            ListError::Unwritable(error) => error.into(),
            ListError::Unmovable(error) => error.into(),
        }
    }
}

impl Restored {
    fn table(&self) -> String {
        let members: Vec<&str> = self
            .members
            .iter()
            .map(|member| member.name.as_str())
            .collect();
        let old = &self.successor_of;
        pairs(&[
            ("genesis", self.genesis.display().to_string()),
            ("state", self.state.display().to_string()),
            ("chain", self.chain.to_string()),
            ("name", self.name.clone()),
            ("members", members.join(" ")),
            ("successor of", old.chain.to_string()),
            ("height", old.height.to_string()),
            ("certified", self.certified.to_string()),
            ("time", self.time.clone()),
            ("digest", old.digest.to_string()),
            ("state_digest", old.state_digest.to_string()),
        ])
    }
}
