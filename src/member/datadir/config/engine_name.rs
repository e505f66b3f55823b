//! Tells the name of a storage engine from the other values that `CONSORTIUM_TABLES` can have.

/// Returns whether `name` is a storage engine, even an optional one that this build lacks.
pub fn is_engine_name(name: &str) -> bool {
    name == "sled" || consortium_storage::engines().contains(&name)
}
