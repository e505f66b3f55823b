//! Parses the items of comma-separated lists, which people often write as `"alice, bob"`.

use std::str::FromStr;

/// Parses one item without the spaces around it.
pub fn item<T: FromStr>(text: &str) -> Result<T, T::Err> {
    text.trim_ascii().parse()
}
