//! Chooses names in PostgreSQL for the spaces and fields of a rulebook.

use consortium_tables::NAME_BYTES_MAX;

use crate::apply::copy::with_suffix;

/// Returns the names to try for `wanted`, in order: itself, then with one more underscore each
/// time. A name that is too long ends in a digest, so that it does not depend on the other names.
pub(super) fn candidates(wanted: &str) -> impl Iterator<Item = String> {
    (0..).map(move |underscores| {
        let name = format!("{wanted}{}", "_".repeat(underscores));
        if name.len() <= NAME_BYTES_MAX {
            return name;
        }

        let digest = &blake3::hash(name.as_bytes()).to_hex()[..8];
        with_suffix(wanted, &format!("_{digest}"))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn candidates_differ_and_fit_an_identifier() {
        let first = Vec::from_iter(candidates("time").take(3));
        assert_eq!(first, ["time", "time_", "time__"]);

        let long = "é".repeat(40);
        let wanted = [long.clone() + "a", long + "b", "x".repeat(NAME_BYTES_MAX)];
        let names = wanted.iter().flat_map(|name| candidates(name).take(3));
        let names = BTreeSet::from_iter(names);
        assert_eq!(names.len(), 9);
        assert!(names.iter().all(|name| name.len() <= NAME_BYTES_MAX));
    }
}
