//! Starts a desk, for `desk start` and `dev --example`.

use std::path::Path;

use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::target::Targets;
use consortium_client::Keystore;
use consortium_crypto::SecretKey;
use consortium_desk::{CONFIG_FILE, Config, Server, Setup, StartError};
use consortium_procedures::Ledger;

pub(crate) fn read_config(dir: &Path) -> Result<Config, Failure> {
    Config::read(dir).map_err(|error| {
        let next = if dir.join(CONFIG_FILE).exists() {
            "correct the file. docs/operate/desk.md lists the settings"
        } else {
            "name the desk's directory with --desk-dir, or create it with `consortium desk start`"
        };
        Failure::usage(ErrorName::InvalidConfig, error, next)
    })
}

pub(crate) async fn bind(
    dir: &Path,
    targets: &Targets,
    key: SecretKey,
    keystore: Keystore,
) -> Result<Server, Failure> {
    targets.need_genesis()?;
    let setup = Setup {
        dir: dir.to_owned(),
        config: read_config(dir)?,
        ledger: Ledger::clone(targets),
        key,
        keystore,
    };

    Box::pin(Server::bind(setup)).await.map_err(|error| {
        let next = match error {
            StartError::Ledger(error) => return error.into(),
            StartError::NotClient(_) => "run `consortium client consent COMPANY/desk` with the \
                                         desk's key, and pass its line to `consortium desk setup \
                                         LINE` on the member's machine"
                .to_owned(),
            StartError::Rulebook(_) => "check the members with `consortium status`".into(),
            StartError::InUse(_) => "stop that desk, or choose another --desk-dir".into(),
            StartError::File { .. } => {
                "check that its disk has free space, and that this user may read and write it"
                    .into()
            }
            StartError::Listen(..) => format!("change `listen` in {CONFIG_FILE}"),
        };
        Failure::refused(ErrorName::DeskFailed, error, next)
    })
}
