//! Tests of the settings, keys and snapshots in a member's directory.

mod concurrent;
mod files;
mod seat_keys;
mod snapshot_store;
