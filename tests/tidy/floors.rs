//! Keeps the engine free of the business ledger that is built on it.
//!
//! Cargo recompiles a crate if one of its dependencies or included files changes. These rules check
//! both, so a change in `src/business` recompiles nothing of the engine.

use std::path::{Component, Path, PathBuf};
use std::process::Command;

use crate::source::Source;
use crate::{check, fail, root};

const BUSINESS: &str = "src/business/";

/// The most packages that an application with its command line may compile, itself included.
const APPLICATION_PACKAGES_MAX: usize = 260;

#[test]
fn no_crate_of_the_engine_depends_on_the_business_ledger() {
    let selection = ["--workspace", "--all-features", "--no-dedupe", "--depth=1"];
    let tree = tree(&selection, "normal,build,dev");
    assert!(tree.contains(BUSINESS), "{tree}");
    fail(dependencies_on_business(&tree, root()).into_iter());
}

#[test]
fn no_file_of_the_engine_includes_one_of_the_business_ledger() {
    check(business_includes);
}

#[test]
fn an_application_compiles_only_the_engine() {
    let tree = tree(&["--package=counter"], "normal,build");
    let business = tree.lines().filter(|line| line.contains(BUSINESS));
    fail(business.map(|line| format!("the counter compiles {line}")));

    let mut packages: Vec<&str> = tree
        .lines()
        .filter_map(|line| line.trim_start_matches(char::is_numeric).split(" (").next())
        .collect();
    packages.sort_unstable();
    packages.dedup();
    assert!(packages.len() <= APPLICATION_PACKAGES_MAX, "{packages:#?}");
}

/// Returns one line for each package, such as `1consortium-fsm v0.6.0 (/DIRECTORY)`, which begins
/// with its depth in the tree.
fn tree(selection: &[&str], edges: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix=depth", "--edges", edges])
        .args(selection)
        .current_dir(root())
        .output()
        .expect("Cargo runs");

    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Reports each package of the engine in `tree` that depends on the business ledger, either
/// directly or through the top package.
fn dependencies_on_business(tree: &str, root: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut engine_package = None;
    for line in tree.lines() {
        let directory = line.split(['(', ')']).map(Path::new);
        let mut directory = directory.filter_map(|part| part.strip_prefix(root).ok());
        let Some(directory) = directory.next() else {
            continue;
        };

        if line.starts_with('0') {
            let is_engine = directory.starts_with("src") && !directory.starts_with(BUSINESS);
            engine_package = is_engine.then_some(directory);
        } else if let Some(package) = engine_package
            && (directory.starts_with(BUSINESS) || directory.as_os_str().is_empty())
        {
            found.push(format!("{} depends on {}", package.display(), &line[1..]));
        }
    }
    found
}

/// Reports the relative paths in a file of the engine that lead into the business ledger.
fn business_includes(source: &Source) -> Vec<String> {
    if !source.path.starts_with("src/") || source.path.starts_with(BUSINESS) {
        return Vec::new();
    }

    let mut found = Vec::new();
    for (index, line) in source.text.lines().enumerate() {
        let mut paths = line.split('"').filter(|text| text.starts_with("../"));
        if paths.any(|path| resolve(&source.path, path).starts_with(BUSINESS)) {
            let place = format!("{}:{}", source.path, index + 1);
            found.push(format!("{place}: names a file in {BUSINESS}"));
        }
    }
    found
}

/// Returns the path from the repository's root that `relative` stands for in `file`.
fn resolve(file: &str, relative: &str) -> PathBuf {
    let mut path = PathBuf::from(file);
    path.pop();
    for component in Path::new(relative).components() {
        if component == Component::ParentDir {
            path.pop();
        } else {
            path.push(component);
        }
    }
    path
}

#[test]
fn only_the_engine_may_not_depend_on_the_business_ledger() {
    for (package, dependency, faults) in [
        ("/src/api", "/src/business/rules", 1),
        ("/src/api", "", 1),
        ("/src/api", "/src/blocks", 0),
        ("/src/business/desk", "/src/business/rules", 0),
        ("", "/src/business/rules", 0),
        ("/examples/accounts", "", 0),
    ] {
        let tree = format!("0a v1 (/repo{package})\n1serde v1\n1b v1 (/repo{dependency}) (*)\n");
        let found = dependencies_on_business(&tree, Path::new("/repo"));
        assert_eq!(found.len(), faults, "{tree}");
    }
}

#[test]
fn an_included_file_of_the_business_ledger_is_found() {
    let text = "const A: &str = include_str!(\"../../business/desk/page/main.js\");";
    let count = |path| business_includes(&Source::new(path, text)).len();
    let paths = ["src/api/page/mod.rs", "src/business/cli/lib.rs"];
    assert_eq!(paths.map(count), [1, 0]);
}
