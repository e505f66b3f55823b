//! Finds the commit that `--version` prints, and makes the program of the tests start quickly.
//!
//! The script reads Git's files instead of running Git, which `cargo install --git` does not need.
//! It tells Cargo to watch only those files, so an edit never reruns it, and a commit rebuilds only
//! this package and the examples that depend on it. It therefore cannot notice uncommitted changes.
//!
//! Only the profile `release` looks at the checkout. In the profiles for testing and measuring, a
//! commit must not cause a rebuild.

use std::path::{Path, PathBuf};
use std::{env, fs};

/// Overrides the commit, for a build that has no `.git`, such as that of `deploy/Dockerfile`.
const VARIABLE: &str = "CONSORTIUM_BUILD_COMMIT";

/// `git archive` replaces this with the commit, as `.gitattributes` requests.
const ARCHIVED: &str = "$Format:%H$";

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let commit = env::var(VARIABLE)
        .ok()
        .filter(|given| !given.is_empty())
        .or_else(|| hash(ARCHIVED))
        .or_else(|| is_release().then(checked_out).flatten());
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=SOURCE_COMMIT={commit}");

    // The loader must relocate 300,000 addresses in an unoptimised position-independent program,
    // which costs more than most commands do. The tests run tens of thousands of commands.
    let is_unoptimised = env::var("OPT_LEVEL").is_ok_and(|level| level == "0");
    let is_linux_gnu = env::var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu"));
    if is_unoptimised && is_linux_gnu {
        println!("cargo::rustc-link-arg=-no-pie");
    }
}

/// Cargo's variable `PROFILE` is also `release` in a profile that inherits from it, so this reads
/// the profile's name from the output directory, which is `PROFILE/build/PACKAGE/out`.
fn is_release() -> bool {
    let output = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    let build = output.ancestors().find(|path| path.ends_with("build"));
    build.is_some_and(|path| path.ends_with("release/build"))
}

/// Returns the commit of the checkout in the package's own directory. A repository further up would
/// belong to a project that merely contains a copy of this one.
fn checked_out() -> Option<String> {
    // In a worktree or a submodule, `.git` is a file that names the real directory.
    let git = match read(Path::new(".git")) {
        Some(link) => PathBuf::from(link.strip_prefix("gitdir: ")?),
        None => PathBuf::from(".git"),
    };
    let head = read_and_watch(&git.join("HEAD"))?;
    let Some(branch) = head.strip_prefix("ref: ") else {
        return hash(&head);
    };
    let common = git.join(read(&git.join("commondir")).unwrap_or_default());
    if let Some(commit) = read_and_watch(&common.join(branch)) {
        return hash(&commit);
    }
    // The branch is packed, and its next commit will create a file in this directory.
    watch(&common.join("refs/heads"));
    let packed = read_and_watch(&common.join("packed-refs"))?;
    let mut entries = packed.lines().filter_map(|line| line.split_once(' '));
    hash(entries.find(|(_, name)| *name == branch)?.0)
}

fn hash(text: &str) -> Option<String> {
    let is_hash = text.len() >= 40 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| text.to_owned())
}

fn read(path: &Path) -> Option<String> {
    Some(fs::read_to_string(path).ok()?.trim().to_owned())
}

fn read_and_watch(path: &Path) -> Option<String> {
    watch(path);
    read(path)
}

fn watch(path: &Path) {
    // Cargo would rerun the script on every build if the path were missing.
    if path.exists() {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}
