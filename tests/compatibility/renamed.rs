//! What the first release offered in public is still there under its old names.
//!
//! Holds: each old name is the same thing as the new one. Elsewhere: whole programs of that time
//! (`compatibility.rs`), the names themselves (`src/renamed.rs`).
#![expect(deprecated, reason = "that is what it is for")]

use consortium::api::{Foyer, StartupHost};
use consortium::bootstrap::shelf::{ANSWER_SEGMENTS_BYTES, Shelf, anchor, answer};
use consortium::bootstrap::snapshot_source::{self, SnapshotSource};
use consortium::client::{Doors, Home, HttpTransport, Keystore, Rules, TrustRoot};
use consortium::consortium::{
    Consortium, DEFERRED_BYTES_MAX, Deferred, Ears, FrameChecker, Losses, LostSeats,
    PREFETCHED_BYTES_MAX, PrefetchedBlocks,
};
use consortium::mutants::{Mutant, UnknownMutant};
use consortium::node::{Carried, CarriedError, PredecessorState, PredecessorStateError};
use consortium::plant::{Plant, UnknownPlant};

#[test]
fn names_of_the_first_release_say_the_same_things() {
    let _: fn(Ears) -> FrameChecker = |same| same;
    let _: fn(&Consortium) -> FrameChecker = Consortium::ears;
    let _: fn(Deferred) -> PrefetchedBlocks = |same| same;
    let _: fn(Losses) -> LostSeats = |same| same;
    let _: fn(Home) -> Keystore = |same| same;
    let _: fn(Carried) -> PredecessorState = |same| same;
    let _: fn(CarriedError) -> PredecessorStateError = |same| same;
    let _: fn(Plant) -> Mutant = |same| same;
    let _: fn(UnknownPlant) -> UnknownMutant = |same| same;
    let _: fn(&dyn Foyer) -> &dyn StartupHost = |same| same;
    let _: fn(&dyn Shelf) -> &dyn SnapshotSource = |same| same;
    let _ = [answer, snapshot_source::answer];
    let _ = [anchor, snapshot_source::anchor];
    assert_eq!(
        ANSWER_SEGMENTS_BYTES,
        snapshot_source::ANSWER_SEGMENTS_BYTES
    );
    assert_eq!(DEFERRED_BYTES_MAX, PREFETCHED_BYTES_MAX);
}

#[test]
fn the_clients_old_names_work_as_types_constructors_and_patterns() {
    let _: fn(Rules) -> TrustRoot = |same| same;
    let _ = [Rules::of, TrustRoot::of];
    let transport: HttpTransport = Doors(Vec::new());
    let Doors(members) = transport;
    assert!(members.is_empty());
}
