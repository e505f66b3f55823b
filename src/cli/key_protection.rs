//! The commands `key protect` and `key unprotect`, which have an HSM or KMS encrypt key files.

use std::path::PathBuf;

use consortium_keyfiles::protected::COMMAND_VARIABLE;
use consortium_node::keys::protection::{convert, member_key_files};

use super::args::Common;
use super::failure::Failure;
use super::output::{Output, say};
use crate::client::Keystore;
use crate::node::access::files::replace_private;

/// Converts the client key called `key`, or else the keys of the member in `--dir`.
pub(super) fn run(common: &Common, key: Option<&str>, protect: bool) -> Result<(), Failure> {
    let files = match key {
        Some(name) => vec![client_file(name)?],
        None => {
            let next = "add --dir MEMBER_DIR, or --key NAME for a client's key";
            member_key_files(common.need_dir("no key was selected", next)?)?
        }
    };
    for file in &files {
        convert::<Failure>(file, protect, |path, text| Ok(replace_private(path, text)?))?;
    }
    let state = if protect { "protected" } else { "unprotected" };
    let names: Vec<_> = files.iter().map(|it| it.display().to_string()).collect();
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

fn client_file(name: &str) -> Result<PathBuf, Failure> {
    let keystore = Keystore::from_environment()?;
    if !keystore.names().iter().any(|known| known == name) {
        return Err(Failure::refused(
            format!("there is no client key called {name:?}"),
            "check the name, and set CONSORTIUM_HOME to the directory that contains the key",
        ));
    }
    Ok(keystore.key_path(name))
}
