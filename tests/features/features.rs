//! Checks that this package enables the same features as the workspace. `Cargo.toml` says why.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns one line for each package that the selection builds with features.
fn features(selection: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--prefix=none", "--format={p} [{f}]"])
        .arg(selection)
        .output()
        .expect("Cargo runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let tree = String::from_utf8_lossy(&output.stdout);
    let lines = tree.lines().map(|line| line.trim_end_matches(" (*)"));
    lines
        .filter(|line| !line.is_empty() && !line.ends_with("[]"))
        .map(str::to_owned)
        .collect()
}

#[test]
fn this_package_enables_every_feature_of_the_workspace() {
    let all = features("--workspace");
    let ours = features("--package=consortium-features");
    assert!(all.iter().any(|line| line.starts_with("tokio ")), "{all:?}");
    let missing: Vec<_> = all.difference(&ours).collect();
    assert!(
        missing.is_empty(),
        "add dependencies to tests/features/Cargo.toml that enable these features: {missing:#?}"
    );
}
