//! The commands `key protect` and `key unprotect`, which have an HSM or KMS encrypt key files.

use std::path::{Path, PathBuf};

use consortium_datadir::Config;
use consortium_datadir::access::files::replace_private;
use consortium_datadir::keys::protection::{convert, member_key_files};
use consortium_datadir::keys::succession;
use consortium_engine_client::Keystore;
use consortium_keyfiles::protected::COMMAND_VARIABLE;
use consortium_storage::Store;

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, say};

/// Converts the client key called `key`, or else the keys of the member in `--dir`.
pub(crate) fn run(common: &Common, key: Option<&str>, protect: bool) -> Result<(), Failure> {
    let files = match key {
        Some(name) => vec![client_file(name)?],
        None => {
            let next = "add --dir MEMBER_DIR, or --key NAME for a client's key";
            let dir = common.need_dir("no key was selected", next)?;
            check_settled(dir)?;
            member_key_files(dir)?
        }
    };

    for file in &files {
        convert::<Failure>(file, protect, |path, text| Ok(replace_private(path, text)?))?;
    }

    let state = if protect { "protected" } else { "unprotected" };
    let names: Vec<_> = files
        .iter()
        .map(|file| file.display().to_string())
        .collect();
    Output::new(common).document(&serde_json::json!({ state: names }), |_| {
        let lines = names.iter().map(|name| format!("{state} {name}"));
        lines.collect::<Vec<_>>().join("\n")
    })?;

    if protect {
        say(format!(
            "next: set {COMMAND_VARIABLE} for every service and command that uses these keys, and \
             replace the backups that contain the plain files"
        ));
    }
    Ok(())
}

/// Fails if the member may rename its next key to `identity.key` at any moment, because the
/// converted old key would then overwrite the only copy of the new one.
fn check_settled(dir: &Path) -> Result<(), Failure> {
    let is_running = Config::load(dir).is_ok_and(|config| Store::is_owned(&dir.join(config.data)));
    if is_running && (succession::is_offered(dir) || succession::next(dir)?.is_some()) {
        return Err(Failure::refused(
            ErrorName::ReplacementUnfinished,
            "this member is replacing its identity key",
            "finish that with `consortium member identity`, or stop the member first",
        ));
    }

    Ok(())
}

fn client_file(name: &str) -> Result<PathBuf, Failure> {
    let keystore = Keystore::from_environment()?;
    if !keystore.names().iter().any(|known| known == name) {
        return Err(Failure::refused(
            ErrorName::KeyNotFound,
            format!("there is no client key called {name:?}"),
            "check the name, and set CONSORTIUM_HOME to the directory that contains the key",
        ));
    }

    Ok(keystore.key_path(name))
}
