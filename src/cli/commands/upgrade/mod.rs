//! The `upgrade` commands, which move a running ledger to newer rules.

mod report;

use clap::Subcommand;
use consortium_blocks::{GENESIS_VERSION, LedgerRules};
use consortium_datadir::shell_quoting::word;
use consortium_procedures::upgrade;
use consortium_procedures::upgrade::consent::{self, Consent};
use consortium_procedures::upgrade::switch::{self, Switch};

use crate::shared::founding::newest_revision;
use crate::shared::membership::folders;
use crate::shell::failure::{ErrorName, Exit, Failure};
use crate::shell::next_step::{next, on_ledger, on_member};
use crate::shell::options::Common;
use crate::shell::output::{Output, say};
use crate::shell::target::Targets;

/// The advice for a member that cannot consent with the program that it runs.
const INSTALL_FIRST: &str = "install the new release on that member and start it, then repeat this \
                             command. Nothing was changed";

#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Show the format and revision in effect, and whose consent to an upgrade is missing.
    #[command(after_help = "Example:  consortium upgrade status --dir ledger")]
    Status,
    /// Let the running member in --dir consent to an upgrade. This cannot be withdrawn.
    ///
    /// The ledger switches as soon as all members have consented. From now on, programs that lack
    /// the new format or revision refuse to start on this member's data.
    #[command(after_help = "Example:  consortium upgrade consent --dir ledger/alice")]
    Consent {
        /// The ledger format to consent to [default: the newest that this program supports].
        #[arg(long, value_name = "VERSION")]
        format: Option<u8>,
        /// The application revision to consent to [default: the newest that this program supports].
        #[arg(long, value_name = "N")]
        revision: Option<u32>,
    },
    /// Switch with the consent of n − f members. The others pause until they are upgraded.
    #[command(after_help = "Example:  consortium upgrade now --dir ledger/alice")]
    Now,
}

pub(crate) async fn run(common: &Common, command: &UpgradeCommand) -> Result<(), Failure> {
    let targets = &Targets::find(common)?;
    let report = match command {
        UpgradeCommand::Status => upgrade::status(targets).await?,
        UpgradeCommand::Consent { format, revision } => {
            let wanted = LedgerRules::new(
                format.unwrap_or(GENESIS_VERSION),
                revision.unwrap_or_else(|| newest_revision(targets.application())),
            );
            let consent = Consent::new(targets, &folders(common)?, wanted).await?;
            consortium_procedures::run(consent, &mut drop).await?
        }
        UpgradeCommand::Now => {
            let folders = folders(common)?;
            let switch = Switch::new(targets, &folders).await?;
            consortium_procedures::run(switch, &mut drop).await?
        }
    };

    Output::new(common).document(&report, report::describe)?;
    report::advice(&report).into_iter().for_each(say);
    Ok(())
}

impl From<consent::Error> for Failure {
    fn from(error: consent::Error) -> Self {
        use consent::Error;

        let not_running = |place: &str| {
            let what = format!("the member in {place} is not running");
            Self::refused(ErrorName::MemberNotRunning, what, INSTALL_FIRST)
        };
        match error {
            Error::NoneRunning => not_running("--dir"),
            Error::NotRunning { dir } => not_running(&word(&dir)),
            Error::Unsupported {
                dir,
                supported,
                wanted,
            } => Self::refused(
                ErrorName::NeedsNewerProgram,
                format!(
                    "the member in {} runs a program that supports only {supported}, not {wanted}",
                    word(&dir)
                ),
                INSTALL_FIRST,
            ),
            Error::NoUpgrade { .. } => Self::refused(
                ErrorName::NeedsNewerFormat,
                error,
                "format 1 has no upgrade, and revisions of the application need format 3",
            ),
            Error::NotAMember => Self::refused(
                ErrorName::NotAMember,
                format!("{error}, and --dir does not belong to one"),
                "name the directory of a current member with --dir. An observer needs no consent",
            ),
            Error::TimedOut => timed_out(error),
            Error::Request(error) => error.into(),
            Error::Identity(error) => error.into(),
            Error::Config(error) => error.into(),
        }
    }
}

impl From<switch::Error> for Failure {
    fn from(error: switch::Error) -> Self {
        use switch::Error;

        match error {
            Error::TooFewConsents { report } => Self::refused(
                ErrorName::TooFewConsents,
                report::why_not(&report),
                next![
                    "each missing operator installs the release and runs ",
                    on_member("upgrade consent")
                ],
            ),
            Error::NotAccepted => Self::refused(
                ErrorName::UpgradeNotAccepted,
                error,
                next![
                    "check that --dir is the directory of a voting member. If it is, another \
                     switch may have come first or the membership may have changed; see ",
                    on_ledger("upgrade status")
                ],
            ),
            Error::TimedOut => timed_out(error),
            Error::Request(error) => error.into(),
        }
    }
}

fn timed_out(what: impl std::fmt::Display) -> Failure {
    let next = next![
        "the member keeps trying. Check that the ledger is ordering with ",
        on_ledger("status")
    ];
    Failure::new(Exit::TimedOut, ErrorName::TimedOut, what, next)
}
