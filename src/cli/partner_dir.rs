//! Lets `--dir` name the directory of a partner, which has no member that a command could contact.

use consortium_datadir::member_dir::{genesis_file, has_settings};
use consortium_datadir::partner::PartnerSettings;

use crate::args::{Cli, Command};
use crate::commands::member::MemberCommand;
use crate::extension::Extension;
use crate::shell::failure::Failure;

/// Takes the members' addresses and the genesis file from the partner in `--dir`, unless the user
/// has given others.
pub(crate) fn apply<E: Extension>(cli: &mut Cli<E>) -> Result<(), Failure> {
    let common = &mut cli.common;
    let Some(dir) = common.dir.clone() else {
        return Ok(());
    };

    // A partner that starts a member uses that one, except to ask for its admission.
    let is_joining = matches!(cli.command, Command::Member(MemberCommand::Join(_)));
    if has_settings(&dir) && !is_joining {
        return Ok(());
    }
    let Some(partner) = PartnerSettings::load(&dir)? else {
        return Ok(());
    };

    if !common.lists_members() {
        common.api = partner.api;
    }
    if common.genesis.is_none() {
        common.genesis = Some(genesis_file(&dir)?);
    }
    Ok(())
}
