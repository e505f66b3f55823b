//! The `rulebook` commands, which check, plan, propose and approve the file that declares a
//! consortium's spaces. See `docs/use/rulebook.md`.

mod approve;
mod check;
mod plan;
mod show;

use std::path::PathBuf;

use clap::Subcommand;
use consortium_business_procedures::rulebook::Records;
use consortium_cli::shared::neighbours::NeighboursOption;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::runtime::on_runtime;
use consortium_cli::shell::target::Targets;

use crate::shared::explain::Explained;

pub(crate) const HELP: &str = "\
Examples:
  consortium rulebook check rulebook.toml
  consortium rulebook plan rulebook.toml
  consortium rulebook propose rulebook.toml --as maker
  consortium rulebook approve rulebook.toml --as buyer";

#[derive(Debug, Subcommand)]
pub(crate) enum RulebookCommand {
    /// Check a rulebook and run its test cases, without a ledger.
    #[command(after_help = "Example:  consortium rulebook check rulebook.toml")]
    Check {
        /// The rulebook, which docs/reference/rulebook.md describes.
        file: PathBuf,
    },
    /// Show what a file or a proposed rulebook would change, and whose approval it needs.
    #[command(after_help = "Example:  consortium rulebook plan rulebook.toml")]
    Plan {
        /// A rulebook file, or the start of a proposed rulebook's id.
        #[arg(value_name = "FILE|ID")]
        which: PathBuf,
    },
    /// Propose a rulebook to the companies that it binds, and approve it for your own.
    #[command(after_help = "Example:  consortium rulebook propose rulebook.toml --as maker")]
    Propose {
        /// The rulebook.
        file: PathBuf,
        #[command(flatten)]
        signing: Signing,
    },
    /// Approve a proposed rulebook. The last approval puts it into effect.
    #[command(after_help = "Example:  consortium rulebook approve rulebook.toml --as buyer")]
    Approve {
        /// Your copy of the proposed rulebook, or the start of its id.
        #[arg(value_name = "FILE|ID")]
        which: PathBuf,
        #[command(flatten)]
        signing: Signing,
    },
    /// Reject a proposed rulebook, take back your approval, or withdraw one that you proposed.
    #[command(after_help = "Example:  consortium rulebook reject 5f0c91d27be4 --as buyer")]
    Reject {
        /// Your copy of the proposed rulebook, or the start of its id.
        #[arg(value_name = "FILE|ID")]
        which: PathBuf,
        #[command(flatten)]
        signing: Signing,
    },
    /// List the versions and the proposed rulebooks, or print one text.
    #[command(after_help = "Example:  consortium rulebook show 2 >rulebook.toml")]
    Show {
        /// Print the text of this version, or of the proposed rulebook whose id starts like this.
        #[arg(value_name = "VERSION|ID")]
        which: Option<String>,
    },
    /// Show which version of the rulebook governed a write, and prove it.
    #[command(after_help = "Example:  consortium rulebook prove invoices/1 --proof rules.proof")]
    Prove {
        /// The key that was written.
        #[arg(id = "entry", value_name = "KEY")]
        key: String,
        /// The version of the key [default: the newest].
        #[arg(long, value_name = "N")]
        version: Option<u64>,
        /// Write a proof for `consortium verify` to this file.
        #[arg(long, value_name = "FILE")]
        proof: Option<PathBuf>,
        #[command(flatten)]
        neighbours: NeighboursOption,
    },
    /// Print a rulebook that describes the ledger's spaces as they are now.
    #[command(after_help = "Example:  consortium rulebook export >rulebook.toml")]
    Export {
        /// Add the spaces under these prefixes to those of the rulebook in effect [default: all
        /// spaces if there is no rulebook yet, and otherwise none].
        #[arg(value_name = "PREFIX")]
        prefixes: Vec<String>,
    },
}

pub(crate) fn run(common: &Common, command: &RulebookCommand) -> Result<(), Failure> {
    if let RulebookCommand::Check { file } = command {
        return check::run(common, file);
    }
    on_runtime(with_ledger(common, command))
}

async fn with_ledger(common: &Common, command: &RulebookCommand) -> Result<(), Failure> {
    // A person must be able to verify a plan without trusting the member that answers.
    let targets = Targets::find(common)?;
    targets.need_genesis()?;
    let records = Records::open(&targets).await.explained()?;

    match command {
        RulebookCommand::Check { .. } => unreachable!("it needs no ledger"),
        RulebookCommand::Plan { which } => plan::run(common, &records, which).await,
        RulebookCommand::Propose { file, signing } => {
            approve::propose(common, &targets, &records, file, signing).await
        }
        RulebookCommand::Approve { which, signing } => {
            approve::approve(common, &targets, &records, which, signing).await
        }
        RulebookCommand::Reject { which, signing } => {
            approve::reject(common, &records, which, signing).await
        }
        RulebookCommand::Show { which: None } => show::overview(common, &records).await,
        RulebookCommand::Show { which: Some(which) } => show::text(common, &records, which).await,
        RulebookCommand::Prove {
            key,
            version,
            proof,
            neighbours,
        } => {
            let proof = proof.as_deref();
            show::governing(common, &records, key, *version, proof, neighbours.choice()).await
        }
        RulebookCommand::Export { prefixes } => show::export(common, &records, prefixes).await,
    }
}
