//! Finds the members on whose behalf a command acts.

pub mod lookup;
pub(crate) mod small;
pub(crate) mod submit_operation;
pub mod vote;

use std::path::{Path, PathBuf};

use clap::Args;
use consortium_admin::Cluster;
use consortium_bootstrap::Pin;
use consortium_datadir::shell_quoting::word;
use consortium_procedures::setup::OtherListener;

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::say;

pub(crate) fn start_step(dir: &Path) -> String {
    format!(
        "start this member's service, or run `consortium start --dir {}`. It gets its seat when it \
         has caught up",
        word(dir)
    )
}

/// The option that pins a root of trust that is later than the genesis file.
#[derive(Debug, Args)]
pub(crate) struct PinOption {
    /// Trust only a chain in which view (epoch) VIEW starts at block DIGEST. Saved in member.toml.
    #[arg(long, value_name = "VIEW:DIGEST")]
    pub(crate) pin: Option<Pin>,
}

/// Returns `--dir`, which must be the directory of a single member.
pub(crate) fn own_folder(common: &Common) -> Result<PathBuf, Failure> {
    match &common.dir {
        Some(dir) if Cluster::read(dir)?.is_none() => Ok(dir.clone()),
        Some(_) | None => Err(Failure::usage(
            ErrorName::NeedsMemberDir,
            "this command acts for one member, so it needs that member's directory",
            "add --dir MEMBER_DIR",
        )),
    }
}

/// Returns the directories of the members that will vote. This is the member in `--dir`, or every
/// member if `--dir` is a `dev` ledger.
pub fn folders(common: &Common) -> Result<Vec<PathBuf>, Failure> {
    let dir = common.dir_or_current();
    Ok(match Cluster::read(dir)? {
        Some(cluster) => cluster
            .members
            .into_iter()
            .map(|member| member.dir)
            .collect(),
        None => vec![dir.to_owned()],
    })
}

/// Says that the member in `dir` does not listen at its address on the ledger.
pub(crate) fn note_listener(dir: &Path, OtherListener { listed, listens }: &OtherListener) {
    say(format!(
        "note: the ledger lists this member at {listed:?}, but listen_p2p is {listens}; unless \
         that port is forwarded, change listen_p2p in member.toml or run `consortium member \
         address HOST:PORT --dir {} --api URL`",
        word(dir)
    ));
}
