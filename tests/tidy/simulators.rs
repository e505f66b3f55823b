//! Keeps the business simulator apart from the product that it tests.

use std::fs;

use crate::{SOURCES, fail, root};

/// The kernel has seeded randomness. If nothing else depends on it, no feature or option can
/// compile that into a release.
#[test]
fn only_the_business_simulator_links_the_virtual_kernel() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).expect("it is there");
    let dependents = |name: &str| {
        let packages = lock.split("[[package]]\nname = \"");
        let found = packages.filter(|package| package.contains(&format!("\n \"{name}\",")));
        Vec::from_iter(found.filter_map(|package| package.split('"').next()))
    };

    assert_eq!(dependents("consortium-kernel"), ["consortium-business"]);
    assert!(dependents("consortium-business").is_empty());
}

/// A model that shared code with the client would share its mistakes.
#[test]
fn the_business_model_uses_no_product_code() {
    let model = SOURCES
        .iter()
        .filter(|source| source.path.starts_with("src/business/lab/simulator/model/"));
    assert_ne!(model.clone().count(), 0);

    for source in model {
        let tokens = source.tokens.iter();
        let foreign =
            tokens.filter(|token| token.text.starts_with("consortium") || token.text == "world");
        fail(foreign.map(|token| format!("{}:{}: uses {}", source.path, token.line, token.text)));
    }
}
