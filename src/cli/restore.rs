//! The `restore` command, which creates a new ledger (a successor) to continue one that can no
//! longer commit.
//!
//! The command verifies one member's directory or an archive. It then writes the old ledger's last
//! state, and a new genesis file that names the old ledger's last block. Members do not vote on a
//! successor, so its founders must check by hand that they all have the same chain id. See
//! `docs/operate/recover.md`.
//!
//! Invariants:
//! - Nothing is written if the source fails verification, and no file is overwritten.
//! - The genesis file is written last, so it never exists without its state.

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;

use super::args::Common;
use super::failure::Failure;
use super::keys::{self, CreatedMember};
use super::output::{Output, pairs, say};
use super::verify::stored::Source;
use crate::blocks::{Clients, Founder, Genesis, Predecessor};
use crate::committee::Height;
use crate::crypto::Digest;
use crate::node::forgettable_successor::{self, Carried, Origin};
use crate::node::member_dir;
use crate::node::member_dir::read_genesis;
use crate::node::shell_quoting::word;
use crate::node::{Legacy, NodeError, PredecessorState};
use crate::storage::{Access, Objects};

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Public files of the new ledger's founders, from `key generate` in new directories.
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
fn advice_for_damage(source: Source<'_>) -> &'static str {
    match source {
        Source::Member(_) => {
            "nothing was created. Restore from another member's directory or from an archive"
        }
        Source::Archive { .. } => {
            "nothing was created. Restore from another archive or from a member's directory. If \
             you have neither, move the object that the error names and all later objects \
             (including tail files) out of the archive. Then repeat this command to restore the \
             earlier blocks"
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
    /// Whether the clients that a member names may submit although other keys may not.
    #[serde(skip)]
    is_closed: bool,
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
            Source::Archive {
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
            Source::Member(dir)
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
            "each founder creates new keys with `consortium key generate --dir NEW > NEW.json`. \
             Then list those files with --founder",
        ))
    } else {
        Ok(())
    }
}

/// Fails if either output file exists.
fn check_unused(out: &Path, state: &Path) -> Result<(), Failure> {
    let exists = |path: &Path| {
        format!(
            "{} already exists and will not be overwritten",
            path.display()
        )
    };
    match (out.exists(), state.exists()) {
        (true, _) => Err(Failure::refused(exists(out), "choose a different --out")),
        // The genesis file is written last, so a state file without it is from an interrupted run.
        (false, true) => Err(Failure::refused(
            exists(state),
            "this state file is left over from an interrupted restore, because no genesis file is \
             next to it. Delete it and try again",
        )),
        (false, false) => Ok(()),
    }
}

/// Prints what the operators must do next.
fn print_next_steps(
    args: &RestoreArgs,
    dir: Option<&Path>,
    source: Source<'_>,
    restored: &Restored,
) {
    let height = restored.successor_of.height;
    let lost = match source {
        Source::Member(_) => format!(
            "{source} ended at height {height}. If another surviving member has more blocks, \
             restore from that one instead"
        ),
        Source::Archive { .. } => format!(
            "The archive ended at height {height}, and later transactions are lost unless you \
             restore from a member's directory that has them"
        ),
    };
    say(format!(
        "note: no vote confirms a restored ledger, so before starting it, each founder must check \
         that their genesis file has the chain id shown above. {lost}"
    ));
    if restored.is_closed {
        say(
            "note: the successor is closed like the old ledger, but has no named clients. Each \
             member must name its applications again with `consortium client add`"
                .to_owned(),
        );
    }
    match (dir, args.founder.is_empty()) {
        (Some(dir), true) => say(format!(
            "next: run `consortium start --dir {}`. The successor has only one member and \
             tolerates no faults until others join (see `consortium member join --help`)",
            word(dir)
        )),
        (_, false) | (None, true) => say(format!(
            "next: copy {} and {} into each founder's new directory as genesis.json and \
             genesis.state, then run `consortium start --dir NEW`",
            word(&restored.genesis),
            word(&restored.state)
        )),
    }
}

/// Returns the new ledger's founders, as given by `--founder`. Without that option, the member in
/// `dir` is the only founder, and its keys are created if needed.
fn founders(args: &RestoreArgs, dir: Option<&Path>) -> Result<Vec<Founder>, Failure> {
    let Some(dir) = dir.filter(|_| args.founder.is_empty()) else {
        return keys::founders(&args.founder);
    };
    let name = member_dir::member_name(dir)?;
    let founder = if member_dir::has_keys(dir) {
        keys::public(dir, &name, "")?
    } else {
        keys::generate(dir, &name, "")?
    };
    Ok(vec![founder])
}

fn successor(
    common: &Common,
    args: &RestoreArgs,
    source: Source<'_>,
    old: &Genesis,
    out: PathBuf,
    state: PathBuf,
) -> Result<Restored, Failure> {
    let (report, legacy) = source.final_state(common, old)?;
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
    let name = args.name.as_ref().unwrap_or(&old.name);
    let founders = founders(args, common.dir.as_deref())?;
    let joined = keys::new_genesis(founders, name, legacy.parameters.clone())?;
    for founder in &joined.founders {
        let key = founder.consensus.map(|proof| proof.key);
        if key.is_some_and(|key| legacy.keys.contains(&key)) {
            return Err(Failure::refused(
                format!(
                    "founder '{}' reuses a consensus key of the old ledger",
                    founder.name
                ),
                "that founder must create new keys with `consortium key generate --dir NEW`",
            ));
        }
    }
    let genesis = Genesis {
        version: legacy.carried.format().unwrap_or(old.version),
        successor_of: Some(legacy.predecessor),
        ..joined
    };
    let next = "ask that founder for a corrected public file, or omit that file from the command";
    genesis
        .check()
        .map_err(|error| Failure::refused(error, next))?;
    if let Some(folder) = out.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        std::fs::create_dir_all(folder).map_err(|error| Failure::file(folder, &error))?;
    }
    carry_forgettable(source, &legacy, &out)?;
    // Write the state first, so that a genesis file never exists without it.
    legacy.carried.write(&state).map_err(NodeError::from)?;
    keys::write_new(&out, genesis.to_json().as_bytes())?;
    Ok(Restored {
        genesis: out,
        state,
        chain: genesis.chain(),
        name: genesis.name.clone(),
        members: keys::created_members(&genesis),
        successor_of: legacy.predecessor,
        certified: legacy.certified,
        is_closed: match &genesis.parameters.clients {
            Clients::Open => false,
            Clients::Listed(keys) => keys.contains(&Clients::MEMBERS),
        },
    })
}

/// Copies the old ledger's erasable (forgettable) values to a directory next to `out`, the new
/// genesis file. They need a separate copy because they are stored outside the state.
fn carry_forgettable(source: Source<'_>, legacy: &Legacy, out: &Path) -> Result<(), Failure> {
    let objects;
    let origin = match source {
        Source::Member(dir) => Origin::Member(dir),
        Source::Archive { url, .. } => {
            objects = Objects::open(url, Access::Read)?;
            Origin::Archive(&objects)
        }
    };
    let folder = forgettable_successor::folder(out);
    let carried = forgettable_successor::carry(&origin, legacy, out);
    let Carried { written, lacking } = carried.map_err(|error| Failure::file(&folder, &error))?;
    if written > 0 {
        say(format!(
            "note: {written} forgettable values were written to {}. Rename that directory to \
             genesis.forgettable, move it next to one founder's genesis.json, and keep no copy. \
             That founder imports and deletes it, and the other members fetch the values from \
             that founder",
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
        let members: Vec<&str> = self.members.iter().map(|m| m.name.as_str()).collect();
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
