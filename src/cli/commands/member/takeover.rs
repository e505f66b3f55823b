//! `member identity NEW_DIR`, which continues a member under a new key in a second process.
//!
//! The command only prepares the directory. `start` moves the seat.

use std::path::Path;

use consortium_datadir::shell_quoting::word;
use consortium_procedures::takeover::{self, Event, PrepareError};

use crate::shared::membership::own_folder;
use crate::shared::membership::submit_operation::OperationResult;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::say;
use crate::shell::target::Targets;

/// Prepares `dir` to take over from the member in `--dir`.
pub(crate) async fn prepare(
    common: &Common,
    targets: &Targets,
    dir: &Path,
    address: &str,
) -> Result<(), Failure> {
    let report = &mut |Event::SettingsCopied| {
        say("note: the settings, the certificate and the tokens were copied, with new ports");
    };
    let height = takeover::prepare(targets, &own_folder(common)?, dir, address, report).await?;

    let dir = word(dir);
    OperationResult::accepted("identity", height)
        .remaining(format!(
            "run `consortium start --dir {dir}`, which moves the seat. On another machine, add \
             --api URL"
        ))
        .remaining(format!(
            "run `consortium member identity --dir {dir}`, which waits for the seat and moves the \
             confidential spaces. Then stop the old member"
        ))
        .print(common)
}

impl From<PrepareError> for Failure {
    fn from(error: PrepareError) -> Self {
        match error {
            PrepareError::AlreadyMember { ref dir } => {
                let next = format!(
                    "to replace its key or finish doing so, run `consortium member identity --dir \
                     {}`",
                    word(dir)
                );
                Self::refused(ErrorName::AlreadyMember, error, next)
            }
            PrepareError::Unreachable(error) => Self::usage(
                ErrorName::InvalidAddress,
                error,
                "add --address HOST:PORT, or omit NEW_DIR to replace the key in place",
            ),
            PrepareError::Hindered(error) => error.into(),
            PrepareError::Settings(error) => error.into(),
            PrepareError::Request(error) => error.into(),
            PrepareError::Dir(error) => error.into(),
            PrepareError::File(error) => error.into(),
            PrepareError::Key(error) => error.into(),
            PrepareError::Config(error) => error.into(),
        }
    }
}
