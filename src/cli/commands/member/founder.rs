//! `member join` for a founder, which checks the genesis file and installs it without a network.
//!
//! Another organisation wrote the file, and it is the root of trust for everything that follows.
//! Each founder checks its own entry, so founders that see the same chain id have checked them all.

use std::path::Path;

use consortium_blocks::{Clients, Founder, Genesis};
use consortium_crypto::Digest;
use consortium_datadir::shell_quoting::word;
use consortium_datadir::{keys, member_dir};
use consortium_procedures::setup::install_genesis;
use serde::Serialize;

use crate::shared::founders::{CreatedMember, created_members};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_member};
use crate::shell::options::Common;
use crate::shell::output::{Output, pairs, say};
use crate::shell::packaged;

/// The output of a founder's `member join`.
#[derive(Serialize)]
struct Joined {
    chain: Digest,
    name: String,
    members: Vec<CreatedMember>,
    is_closed: bool,
}

/// Returns the member's directory and the genesis file, if `member join` has no member to ask.
pub(crate) fn files(common: &Common) -> Option<(&Path, &Path)> {
    let dir = common.dir.as_deref()?;
    let genesis = common.genesis.as_deref()?;
    let is_new = member_dir::has_keys(dir) && !member_dir::has_started(dir);
    (is_new && !common.lists_members()).then_some((dir, genesis))
}

pub(crate) fn join(common: &Common, dir: &Path, file: &Path) -> Result<(), Failure> {
    let genesis = packaged::reading([file], || member_dir::read_genesis(file))?;
    let own = own_entry(dir, file, &genesis)?;
    let installed = member_dir::genesis_file(dir)?;
    if installed.exists() && member_dir::read_genesis(&installed)?.chain() != genesis.chain() {
        return Err(Failure::refused(
            ErrorName::OtherLedger,
            "this member already has the genesis file of another ledger",
            format!(
                "if that ledger was abandoned, delete {} and repeat this command",
                word(&installed)
            ),
        ));
    }

    install_genesis(dir, Some(file))?;
    member_dir::prepare_to_found(dir, file)?;

    let joined = Joined {
        chain: genesis.chain(),
        name: own.name.clone(),
        members: created_members(&genesis),
        is_closed: genesis.parameters.clients != Clients::Open,
    };
    Output::new(common).document(&joined, |joined| {
        let names: Vec<&str> = joined
            .members
            .iter()
            .map(|member| &member.name[..])
            .collect();
        let clients = if joined.is_closed {
            "only admitted keys may submit"
        } else {
            "any key may submit"
        };
        pairs(&[
            ("chain", joined.chain.to_string()),
            ("member", format!("{} at {}", own.name, own.address)),
            ("founders", names.join(" ")),
            ("clients", clients.into()),
        ])
    })?;

    say("next: compare the chain id with the other founders, and then start the member");
    Ok(())
}

/// Returns the founder that has the keys in `dir`.
fn own_entry<'a>(dir: &Path, file: &Path, genesis: &'a Genesis) -> Result<&'a Founder, Failure> {
    let identity = keys::identity(dir)?.public();
    for founder in &genesis.founders {
        if founder.identity == identity
            && *founder == keys::show(dir, &founder.name, &founder.address)?
        {
            return Ok(founder);
        }
    }

    Err(Failure::refused(
        ErrorName::NotAFounder,
        format!("no founder in {} has this member's keys", file.display()),
        next![
            "to join a running ledger, add --api with the URL of a member. To be a founder, have \
             `init` repeated with the output of ",
            on_member("key show"),
        ],
    ))
}
