//! A temporary switch that turns scheduling rules off, so that one build can measure each of them.

use std::sync::LazyLock;

static OFF: LazyLock<Vec<String>> = LazyLock::new(|| {
    let names = std::env::var("RULES_OFF").unwrap_or_default();
    names.split_terminator(',').map(String::from).collect()
});

/// Returns whether `rule` applies.
pub fn on(rule: &str) -> bool {
    !OFF.iter().any(|name| name == rule)
}
