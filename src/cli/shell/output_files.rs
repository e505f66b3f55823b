//! Keeps a command from writing two outputs to one file, or an output over a file that it reads.
//!
//! The check runs before the command, on its parsed arguments. It compares where paths lead and not
//! how they are spelled, so it sees through `..` and links, and it works for files that do not
//! exist yet. Devices and pipes lose nothing if they are written twice, so they never conflict.
//!
//! `init` and `restore` are left out, because they refuse to write to any file that exists.
//!
//! Invariants:
//! - Every argument that is a path counts as an input unless it is known to be an output, and no
//!   output is unknown. Tested by `every_path_is_known_as_an_input_or_an_output`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

use clap::{ArgMatches, Command};
use consortium_admin::Cluster;
use consortium_datadir::config::Config;
use consortium_datadir::member_dir;
use serde_json::Value;

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::packaged;

/// The number of links and missing directories that a path may pass. It ends a cycle of links.
const STEPS_MAX: usize = 64;
/// The files that commands read in the directory of a member or a test ledger, apart from keys and
/// the files that the settings name.
const LEDGER_FILES: [&str; 8] = [
    "api-auto.crt",
    "api-served.txt",
    "cluster.json",
    "genesis.json",
    "member.toml",
    "members.json",
    "operator.token",
    "tokens.toml",
];

/// Returns whether `--option` names a file that the top-level `command` writes.
pub fn is_output(command: &str, option: &str) -> bool {
    match option {
        "csv" | "profile" | "save" | "save-certificate" | "save-layout" | "svg" => true,
        "out" => !matches!(command, "init" | "restore"),
        "proof" => command != "verify",
        _ => false,
    }
}

/// A file that a command uses.
#[derive(Debug)]
struct UsedFile {
    path: PathBuf,
    /// How a message refers to the file, such as `--genesis g.json`.
    shown: String,
}

impl UsedFile {
    fn new(role: &str, path: PathBuf) -> Self {
        let shown = format!("{role} {}", path.display());
        Self { path, shown }
    }

    /// Returns the file that the shell may have connected to a standard stream.
    fn stream(name: &str, device: &str) -> Self {
        Self {
            path: device.into(),
            shown: format!("the file of standard {name}"),
        }
    }
}

/// The files that the arguments of a command name.
#[derive(Debug, Default)]
pub struct NamedFiles {
    outputs: Vec<UsedFile>,
    inputs: Vec<UsedFile>,
}

impl NamedFiles {
    /// Collects the paths in `matches`, which the grammar `command` has parsed.
    pub(crate) fn of(mut command: &Command, mut matches: &ArgMatches) -> Self {
        let name = matches.subcommand_name().unwrap_or_default();
        while let Some((inner, values)) = matches.subcommand()
            && let Some(found) = command.find_subcommand(inner)
        {
            command = found;
            matches = values;
        }

        let mut files = Self::default();
        for arg in command.get_arguments() {
            let Ok(Some(paths)) = matches.try_get_many::<PathBuf>(arg.get_id().as_str()) else {
                continue;
            };
            let option = arg.get_long();
            let role = option.map_or_else(|| "the input".into(), |option| format!("--{option}"));

            for path in paths {
                let file = UsedFile::new(&role, path.clone());
                if option.is_some_and(|option| is_output(name, option)) {
                    files.outputs.push(file);
                } else if path.as_os_str() != "-" {
                    files.inputs.push(file);
                }
            }
        }
        files
    }

    pub(crate) fn has_outputs(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// Fails if an output is the same file as another output, or as anything that the command may
    /// read.
    pub fn check(&self, common: &Common) -> Result<(), Failure> {
        if !self.has_outputs() {
            return Ok(());
        }

        let mut implied = vec![UsedFile::stream("input", "/dev/stdin")];
        implied.extend(ledger_files(common));
        implied.extend(client_keys(common));
        implied.extend(common.credentials.iter().flat_map(|file| secrets_in(file)));
        let printed = UsedFile::stream("output", "/dev/stdout");

        for (position, output) in self.outputs.iter().enumerate() {
            if output.path.as_os_str() == "-" {
                return Err(Failure::usage(
                    ErrorName::InvalidValue,
                    format!("{} does not write to standard output", output.shown),
                    "name a file. If you mean a file called -, write ./-",
                ));
            }

            let mut others = Vec::from_iter(&self.outputs[..position]);
            others.extend(&self.inputs);
            others.extend(&implied);
            if !names_a_stream(&output.path) {
                others.push(&printed);
            }

            let is_same = |other: &&UsedFile| is_same_file(&output.path, &other.path);
            if let Some(other) = others.into_iter().find(is_same) {
                return Err(conflict(&output.shown, &other.shown));
            }
        }
        Ok(())
    }
}

/// Returns the failure for an `output` that is the same file as `other`.
pub(crate) fn conflict(output: &str, other: &str) -> Failure {
    Failure::usage(
        ErrorName::WouldOverwrite,
        format!("{output} would overwrite {other}, because they are the same file"),
        "choose another file for the output",
    )
}

/// Returns whether writing to the path `one` would change or create the regular file at `other`.
pub(crate) fn is_same_file(one: &Path, other: &Path) -> bool {
    let location = Location::of(one);
    location.is_some() && location == Location::of(other)
}

/// Returns whether `path` asks for an open stream, wherever that has been redirected to.
fn names_a_stream(path: &Path) -> bool {
    let streams = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"];
    streams.iter().any(|stream| path.starts_with(stream))
}

/// The file that a path refers to.
#[derive(PartialEq, Eq)]
struct Location {
    device: u64,
    /// The inode of the file, or else of the innermost directory on its path that exists.
    inode: u64,
    /// The rest of the path below that directory, which is empty if the file exists.
    missing: PathBuf,
}

impl Location {
    /// Returns `None` if `path` is not a regular file and cannot become one.
    fn of(path: &Path) -> Option<Self> {
        let mut path = path::absolute(path).ok()?;
        let mut missing = PathBuf::new();

        for _ in 0..STEPS_MAX {
            if let Ok(found) = fs::metadata(&path) {
                let exists = missing.as_os_str().is_empty();
                if exists && !found.is_file() {
                    return None;
                }
                return Some(Self {
                    device: found.dev(),
                    inode: found.ino(),
                    missing,
                });
            }

            // A write through a dangling link creates the link's target.
            if let Ok(target) = fs::read_link(&path) {
                path.pop();
                path.push(target);
            } else {
                missing = Path::new(path.file_name()?).join(missing);
                path.pop();
            }
        }
        None
    }
}

/// Returns the settings, keys and genesis files of the member or test ledger that is selected. An
/// invalid directory is left to the command, which reports it.
fn ledger_files(common: &Common) -> Vec<UsedFile> {
    let selected = common.dir_or_current();
    let mut dirs = vec![selected.to_owned()];
    if let Ok(Some(cluster)) = Cluster::read(selected) {
        // The paths in `cluster.json` are stale if the directory was moved.
        let members = cluster.members.iter();
        let names = members.filter_map(|member| member.dir.file_name());
        dirs.extend(names.map(|name| selected.join(name)));
    }

    let mut paths = Vec::new();
    for dir in &dirs {
        paths.extend(LEDGER_FILES.map(|name| dir.join(name)));
        paths.extend(member_dir::genesis_file(dir));
        if let Ok(settings) = Config::load(dir) {
            paths.extend([settings.api_certificate, settings.api_key].map(|name| dir.join(name)));
        }

        if member_dir::has_keys(dir) {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            let files = entries.map(|entry| entry.path());
            paths.extend(files.filter(|path| path.extension() == Some("key".as_ref())));
        }
    }

    paths.retain(|path| path.exists());
    let files = paths.into_iter();
    Vec::from_iter(files.map(|path| UsedFile::new("the ledger's file", path)))
}

/// Returns the keys in the keystore, and the one that the command would create there.
fn client_keys(common: &Common) -> Vec<UsedFile> {
    let Ok(keystore) = packaged::keystore() else {
        return Vec::new();
    };

    let mut names = keystore.names();
    names.push(common.caller.key.as_deref().unwrap_or("default").into());
    let paths = names.iter().map(|name| keystore.key_path(name));
    Vec::from_iter(paths.map(|path| UsedFile::new("the key", path)))
}

/// Returns the tokens, certificates and keys that the file of `--credentials` refers to.
fn secrets_in(credentials: &Path) -> Vec<UsedFile> {
    // A pipe can be read only once, and the command needs its contents.
    if !credentials.is_file() {
        return Vec::new();
    }
    let text = member_dir::read_text(credentials).unwrap_or_default();
    let document: Value = serde_json::from_str(&text).unwrap_or_default();
    let folder = credentials.parent().unwrap_or(Path::new("."));

    let mut files = Vec::new();
    for member in document["members"].as_array().into_iter().flatten() {
        for field in ["token_file", "ca", "certificate", "key"] {
            if let Some(name) = member[field].as_str() {
                files.push(UsedFile::new("the credential", folder.join(name)));
            }
        }
    }
    files
}

#[cfg(test)]
mod tests {

    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn paths_are_compared_by_where_they_lead() {
        let dir = tempfile::tempdir().expect("a directory");
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("sub/deep")).expect("created");
        fs::write(at("old"), "x").expect("written");
        fs::write(at("equal"), "x").expect("written");
        fs::hard_link(at("old"), at("hard")).expect("linked");
        for (link, target) in [
            ("soft", "old"),
            ("dangling", "new"),
            ("shortcut", "sub/deep"),
            ("cycle", "cycle"),
        ] {
            symlink(target, at(link)).expect("linked");
        }

        for (one, other, is_same) in [
            ("old", "./old", true),
            ("old", "hard", true),
            ("old", "soft", true),
            ("old", "equal", false),
            ("new", "sub/../new", true),
            ("new", "dangling", true),
            ("new", "newer", false),
            ("new", "sub/new", false),
            ("sub/new", "shortcut/../new", true),
            ("new", "shortcut/../new", false),
            ("later/new", "sub/../later/new", true),
            ("cycle", "cycle", false),
            ("sub", "sub", false),
            ("/dev/null", "/dev/null", false),
        ] {
            assert_eq!(is_same_file(&at(one), &at(other)), is_same, "{one} {other}");
        }
    }
}
