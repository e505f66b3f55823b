//! The `restore` command, which creates a new ledger (a successor) to continue one that can no
//! longer commit.
//!
//! The command verifies one member's directory or an archive. It then writes the old ledger's last
//! state, and a new genesis file that names the old ledger's last block. Members do not vote on a
//! successor, so its founders must check by hand that they all have the same chain id. See
//! `docs/operate/backup.md`.
//!
//! Invariants:
//! - Nothing is written if the source fails verification. Enforced by `last_state`.
//! - No genesis file or state file is overwritten. Enforced by `check_unused`.
//! - An earlier list of clients is never lost. Enforced by `write_keeping`.
//! - The rights and agreements that the founders would lose are reported before anything is
//!   written. Enforced by `successor`.
//! - The genesis file is written last, so it never exists without its state. Enforced by
//!   `successor`.

mod losses;

use std::path::{Path, PathBuf};

use clap::Args;
use consortium_datadir::PredecessorState;
use consortium_datadir::member_dir::{self, read_genesis};
use consortium_datadir::shell_quoting::word;
use consortium_offline::Legacy;
use consortium_offline::forgettable_successor::{self, Carried, Origin};
use serde::Serialize;

use self::losses::{Loss, Succession};
use super::args::Common;
use super::failure::Failure;
use super::keys::{self, CreatedMember};
use super::member::FormerClients;
use super::output::{Meter, Output, pairs, say};
use super::verify::stored::StoredLedger;
use super::{packaged, terminal};
use crate::application::{Service, offers};
use crate::blocks::{Founder, Genesis, Predecessor};
use crate::committee::Height;
use crate::crypto::{Digest, PublicKey};
use crate::membership::register::Register;
use crate::storage::{Access, Objects};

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
}

/// Returns advice for a source that fails verification.
fn advice_for_damage(source: StoredLedger<'_>) -> &'static str {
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
    /// The old ledger's named clients, which `client restore` brings back.
    clients: Vec<String>,
    losses: Vec<Loss>,
}

pub(crate) fn run(common: &Common, args: &RestoreArgs) -> Result<(), Failure> {
    let out = match (&args.out, &args.archive, &common.dir) {
        (Some(out), _, _) => out.clone(),
        (None, Some(_), Some(dir)) => dir.join("genesis.json"),
        (None, _, _) => "genesis.json".into(),
    };
    let state = PredecessorState::path(&out);

    let document;
    let source = match (&args.archive, &common.dir, &common.genesis) {
        (Some(url), _, Some(given)) => {
            document = given.clone();
            StoredLedger::Archive {
                url,
                genesis_file: given,
            }
        }
        (Some(_), _, None) => {
            return Err(Failure::usage(
                "--archive needs the old ledger's genesis file to verify against",
                "add --genesis FILE",
            ));
        }
        (None, Some(dir), given) => {
            require_founders(args)?;
            check_unused(&out, &state)?;
            document = match given {
                Some(given) => given.clone(),
                None => member_dir::genesis_file(dir)?,
            };
            StoredLedger::Member(dir)
        }
        (None, None, _) => {
            return Err(Failure::usage(
                "'restore' needs a copy of the old ledger's data, but none was given",
                "give a surviving member's directory with --dir, or an archive with --archive URL",
            ));
        }
    };

    if common.dir.is_none() {
        require_founders(args)?;
    }
    check_unused(&out, &state)?;

    let old = read_genesis(&document)?;
    let restored = successor(common, args, source, &old, out, state)?;

    Output::new(common).document(&restored, Restored::table)?;
    print_next_steps(args, common.dir.as_deref(), source, &restored);
    Ok(())
}

fn require_founders(args: &RestoreArgs) -> Result<(), Failure> {
    if args.founder.is_empty() {
        Err(Failure::usage(
            "no founders were given for the successor ledger",
            "each founder copies its saved identity.key into a new directory, and runs `consortium \
             key generate --name NAME --dir NEW > NEW.json`. Then list those files with --founder",
        ))
    } else {
        Ok(())
    }
}

/// Fails if either output file exists, or if `out` is the name of a file that is written beside it.
fn check_unused(out: &Path, state: &Path) -> Result<(), Failure> {
    let clients = PredecessorState::clients_path(out);
    if out == state || out == clients || out == forgettable_successor::folder(out) {
        return Err(Failure::usage(
            format!(
                "'restore' needs the name {} for another file",
                out.display()
            ),
            "give --out a name that ends in .json",
        ));
    }

    let exists = |path: &Path| {
        format!(
            "{} already exists and will not be overwritten",
            path.display()
        )
    };
    match (out.exists(), state.exists()) {
        (true, _) => Err(Failure::refused(exists(out), "choose a different --out")),
        // Genesis files that differ only in their extension have the same state file.
        (false, true) => Err(Failure::refused(
            exists(state),
            "choose a different --out. Delete this state file only if it is left over from an \
             interrupted restore, because a ledger that uses it cannot start without it",
        )),
        (false, false) => Ok(()),
    }
}

/// Prints what the operators must do next.
fn print_next_steps(
    args: &RestoreArgs,
    dir: Option<&Path>,
    source: StoredLedger<'_>,
    restored: &Restored,
) {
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
        "note: no vote confirms a restored ledger, so before starting it, each founder must check \
         that their genesis file has the chain id shown above. {lost}"
    ));

    if !restored.losses.is_empty() {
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

    if !restored.clients.is_empty() {
        say(
            "next: once the successor runs, each member gives its clients their names back with \
             `consortium client restore --dir NEW`",
        );
    }
}

/// Returns the name of the only founder in `dir`, and its identity unless that will be new. A saved
/// identity without settings gets the name that it had on the old ledger.
fn sole_founder(dir: &Path, old: &Register) -> Result<(String, Option<PublicKey>), Failure> {
    let identity = member_dir::has_keys(dir).then(|| consortium_datadir::keys::identity(dir));
    let identity = identity.transpose()?.map(|secret| secret.public());

    let mut signers = old.named().into_iter().map(|named| named.signer);
    let former = signers
        .find(|signer| signer.key() == identity.as_ref())
        .and_then(|signer| signer.name());

    match former {
        Some(name) if !member_dir::has_settings(dir) => Ok((name, identity)),
        _ => Ok((member_dir::member_name(dir)?, identity)),
    }
}

/// Prints and returns what a successor with these `founders` loses.
fn report_losses(
    legacy: &Legacy,
    old: &Register,
    founders: impl IntoIterator<Item = (String, Option<PublicKey>)>,
) -> Vec<Loss> {
    let has_spaces = offers(legacy.parameters.application_name(), Service::Queries);
    let state = if has_spaces {
        legacy.carried.reader()
    } else {
        None
    };
    let losses = Succession::new(old, founders.into_iter().collect()).losses(state.as_deref());

    for loss in &losses {
        say(format!("warning: {}", terminal::line(&loss.what)));
    }
    losses
}

/// Returns the successor's genesis file.
fn new_genesis(
    founders: Vec<Founder>,
    name: &str,
    legacy: &Legacy,
    old: &Register,
) -> Result<Genesis, Failure> {
    let is_reused = |founder: &&Founder| {
        founder
            .consensus
            .is_some_and(|consensus| legacy.keys.contains(&consensus.key))
    };
    if let Some(Founder { name, .. }) = founders.iter().find(is_reused) {
        return Err(Failure::refused(
            format!("founder '{name}' reuses a consensus key of the old ledger"),
            "that founder must copy only its identity.key into a new directory, and run \
             `consortium key generate --name NAME --dir NEW`",
        ));
    }

    let genesis = Genesis {
        version: old.rules_in_effect().format(),
        successor_of: Some(legacy.predecessor),
        ..keys::new_genesis(founders, name, legacy.parameters.clone())?
    };

    let next = "ask that founder for a corrected public file, or omit that file from the command";
    genesis
        .check()
        .map_err(|error| Failure::refused(error, next))?;
    Ok(genesis)
}

/// Verifies `source`, and returns its last state.
fn last_state(common: &Common, source: StoredLedger<'_>, old: &Genesis) -> Result<Legacy, Failure> {
    let (report, legacy) = source.newest_state(common, old)?;
    if legacy.is_running {
        return Err(Failure::refused(
            format!("a member is still running in {source}"),
            "stop it first, so that its data does not change during the restore",
        ));
    }
    if let Some(found) = report.faults.first() {
        return Err(Failure::violation(
            format!("{}: {}", found.file, found.what),
            advice_for_damage(source),
        ));
    }

    Ok(legacy)
}

fn successor(
    common: &Common,
    args: &RestoreArgs,
    source: StoredLedger<'_>,
    old: &Genesis,
    out: PathBuf,
    state: PathBuf,
) -> Result<Restored, Failure> {
    // Read these first, so that a mistake in them does not waste a long verification.
    let mut founders = keys::founders(&args.founder)?;
    let legacy = last_state(common, source, old)?;
    let register = legacy.carried.register();
    let register = register.expect("a replayed ledger must have a membership list");

    let losses;
    if let Some(dir) = &common.dir
        && founders.is_empty()
    {
        let (name, identity) = sole_founder(dir, register)?;
        losses = report_losses(&legacy, register, [(name.clone(), identity)]);
        founders.push(packaged::as_owner(dir, || {
            if identity.is_none() || member_dir::is_from_backup(dir) {
                keys::generate(dir, &name, "")
            } else {
                keys::public(dir, &name, "")
            }
        })??);
    } else {
        // If two founders ask for one name, the first gets it.
        let named = founders
            .iter()
            .rev()
            .map(|founder| (founder.name.clone(), Some(founder.identity)));
        losses = report_losses(&legacy, register, named);
    }

    let name = args.name.as_ref().unwrap_or(&old.name);
    let genesis = new_genesis(founders, name, &legacy, register)?;
    let clients = FormerClients::of(register);

    packaged::writing(&out, || {
        if let Some(folder) = out.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            std::fs::create_dir_all(folder).map_err(|error| Failure::file(folder, &error))?;
        }
        write_state(common, &legacy.carried, &state)?;
        carry_forgettable(source, &legacy, &out)?;
        if let Some(aside) = clients.write_keeping(&PredecessorState::clients_path(&out))? {
            say(format!(
                "note: another list of clients was in the way, and is now in {}",
                word(&aside)
            ));
        }
        keys::write_new(&out, genesis.to_json().as_bytes())
    })??;

    Ok(Restored {
        genesis: out,
        state,
        chain: genesis.chain(),
        name: genesis.name.clone(),
        members: keys::created_members(&genesis),
        successor_of: legacy.predecessor,
        certified: legacy.certified,
        clients: clients.names(),
        losses,
    })
}

fn write_state(common: &Common, state: &PredecessorState, path: &Path) -> Result<(), Failure> {
    let mut done = 0;
    let total = state.bytes();
    let mut meter = (total >= LONG_WRITE_BYTES)
        .then(|| Meter::new(common, "bytes of the new state file", total));

    let written = state.write_reporting(path, &mut |bytes| {
        done = total.min(done + bytes);
        meter.iter_mut().for_each(|meter| meter.set(done));
    });
    written.map_err(|error| {
        Failure::refused(
            error,
            "give --out a writable directory with room for the whole state",
        )
    })
}

/// Copies the old ledger's erasable (forgettable) values to a directory next to `out`, the new
/// genesis file. They need a separate copy because they are stored outside the state.
fn carry_forgettable(source: StoredLedger<'_>, legacy: &Legacy, out: &Path) -> Result<(), Failure> {
    let objects;
    let origin = match source {
        StoredLedger::Member(dir) => Origin::Member(dir),
        StoredLedger::Archive { url, .. } => {
            objects = Objects::open(url, Access::Read)?;
            Origin::Archive(&objects)
        }
    };

    let folder = forgettable_successor::folder(out);
    let carried = forgettable_successor::carry(&origin, legacy, out);
    let Carried { written, lacking } = carried.map_err(|error| Failure::file(&folder, &error))?;

    if written > 0 {
        say(format!(
            "note: {written} forgettable values were written to {}. One founder needs that \
             directory as genesis.forgettable next to its genesis.json. It imports and deletes \
             them, and the others fetch them from it. Keep no copy, because `forget` on the \
             successor erases neither a copy nor the values in {source}",
            word(&folder)
        ));
    }
    if lacking > 0 {
        say(format!(
            "warning: {} lacks the contents of {lacking} forgettable values. Another surviving \
             member may have them",
            source
        ));
    }
    Ok(())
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
            ("digest", old.digest.to_string()),
            ("state_digest", old.state_digest.to_string()),
        ])
    }
}
