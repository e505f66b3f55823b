//! The `get` command, which prints the value of a key.

use std::path::PathBuf;

use clap::Args;
use consortium_engine_client::Neighbours;

use crate::shared::error_probability;
use crate::shared::value::{self, Request};
use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::output::Output;
use crate::shell::target::Targets;
use crate::shell::values::key_of;

/// The options of `get`.
#[derive(Debug, Args)]
pub struct GetArgs {
    /// The key to read.
    pub key: String,
    /// Read KEY as hexadecimal.
    #[arg(long)]
    hex: bool,
    /// Fail if no genesis file is available. Values are always verified when there is one.
    #[arg(long)]
    certified: bool,
    /// Write a proof that can be verified offline to FILE (implies --certified).
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
}

pub(crate) async fn run(common: &Common, args: &GetArgs) -> Result<(), Failure> {
    let key = key_of(&args.key, args.hex)?;
    let request = Request {
        text: &args.key,
        key: &key,
        needs_proof: args.certified || args.proof.is_some(),
        proof: args.proof.as_deref(),
        neighbours: Neighbours::Refused,
    };

    let targets = Targets::find(common)?;
    let found = request.read(&targets, targets.asks()).await?;
    let chance = if Output::new(common).is_json() {
        error_probability::current(&targets).await
    } else {
        None
    };
    value::print(common, &found, &found, chance)?;

    match found.value {
        Some(_) => Ok(()),
        None => Err(request.absent(found.height, "check the spelling")),
    }
}
